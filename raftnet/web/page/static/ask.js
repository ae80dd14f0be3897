// Reads and actions over HTTP, and the notices and confirmations of actions. A read is repeated only
// after its response has arrived, so requests never pile up at a slow server.

import {draw, h} from "./dom.js";
import {SHARD_QUERY} from "./stream.js";
import {clock} from "./text.js";

const NOTICE_MS = 10000;
const QUIET_MOMENTS = 4; // so long rates are asked for after the last change
const OLD_MOMENTS = 10; // plots go on, too, when nothing happens
const ANSWER_MS = 40000; // more than the server takes

// What the server says of a refusal (problem+json), or why there was no answer.
export async function problemOf(response) {
  try {
    const {detail, title} = await response.json();
    return (detail || title).replace(/^[A-Z_]+: /, ""); // a code for programs
  } catch {
    return `the server returned ${response.status} ${response.statusText}`;
  }
}

export const isLed = ({nodes}) => !nodes || nodes.some(node => node.leads);

// Figures of that time are shown, and nobody tells newer ones.
export const outdated = (moment, time) =>
  !isLed(moment) &&
  h("p", {class: "error"}, `Last updated at ${clock(time)}. The cluster has no leader.`);

// Directs a request to the shard that is shown, unless it names one or covers all shards.
export const ofShard = path =>
  /^page\/(schedules|tasks)\?|[?&]shard=/.test(path)
    ? path
    : path + (path.includes("?") ? SHARD_QUERY.replace("?", "&") : SHARD_QUERY);

export async function read(path, headers) {
  try {
    return await fetch(ofShard(path), {headers, signal: AbortSignal.timeout(ANSWER_MS)});
  } catch {
    throw new Error("The web process is not responding.");
  }
}

export async function get(path) {
  const response = await read(path, {Accept: "application/json"});
  if (!response.ok) {
    const isFinal = response.status < 500; // the same question would get the same answer
    throw Object.assign(new Error(await problemOf(response)), {isFinal});
  }
  return response.json();
}

// Runs the async function `ask` for each `load`, one at a time. If `load` is called while `ask` is
// running, `ask` runs once more afterwards, and its argument `isOld()` returns true until then.
export function question(ask, redraw) {
  let again = false;
  let ended = false;
  const self = {
    busy: false,
    load: async () => {
      again = true;
      if (self.busy) return;
      self.busy = true;
      while (again && !ended) {
        again = false;
        await ask(() => again);
        if (!ended) redraw();
      }
      self.busy = false;
    },
    end: () => {
      ended = true;
    },
  };
  return self;
}

// Keeps the JSON of a path up to date, as `data` or `error`. `ask` changes the path, and `again`
// reloads it. `look` is called with each moment, and reloads if the data may have changed.
export function feed(path, redraw) {
  let mayPass = false; // the error may be temporary
  let index; // of the log, in the latest moment
  let quiet = 0; // moments since the index has changed
  const asked = question(async isOld => {
    try {
      const data = await get(path);
      if (!isOld()) [self.data, self.error, mayPass] = [data, "", false];
    } catch (error) {
      [self.error, mayPass] = [error.message, !error.isFinal];
    }
  }, redraw);
  const self = {data: null, error: "", ask, look, again: asked.load, end: asked.end};
  self.isBusy = () => asked.busy;
  function ask(wanted) {
    if (wanted !== path) {
      path = wanted;
      asked.load();
    }
  }
  function look(moment) {
    quiet = moment.index === index ? quiet + 1 : 0;
    index = moment.index;
    const isDue = self.error ? mayPass : quiet < QUIET_MOMENTS || quiet % OLD_MOMENTS === 0;
    if (isLed(moment) && isDue && !asked.busy) asked.load();
  }
  asked.load();
  return self;
}

// --- what came of an action

let notices = [];

function drawNotices() {
  draw(
    document.getElementById("notices"),
    notices.map(notice =>
      h(
        "p",
        {key: notice.key, class: notice.isBad ? "notice bad" : "notice"},
        h("span", {}, notice.text),
        h("button", {class: "plain", onclick: () => drop(notice)}, "Close"),
      ),
    ),
  );
}

function drop(notice) {
  notices = notices.filter(each => each !== notice);
  drawNotices();
}

export function say(text, isBad = false) {
  const notice = {key: Math.random(), text, isBad};
  notices = [...notices.slice(-2), notice];
  drawNotices();
  if (!isBad) setTimeout(drop, NOTICE_MS, notice);
}

const underWay = new Set();

// Sends it, and says how it ended. `done` makes a text of the answer's text. Returns the response,
// or null where there was none. Who presses a button twice does it once.
export async function act(method, path, {body, headers, done, refused} = {}) {
  const what = `${method} ${path} ${body}`;
  if (underWay.has(what)) return null;
  underWay.add(what);
  let response;
  try {
    response = await fetch(path.startsWith("cluster/") ? ofShard(path) : path, {
      method,
      body,
      headers,
    });
  } catch {
    say("No response. The action may have succeeded, so check before you retry.", true);
    return null;
  } finally {
    underWay.delete(what);
  }
  if (response.ok) {
    if (done) say(done(await response.text()));
  } else if (!refused?.(response)) say(`Failed: ${await problemOf(response)}`, true);
  return response;
}

// A field can't hold line feeds, and makes spaces of them.
const typeable = text => text.replace(/[\s\p{Cc}]/gu, "");

// Asks before something is lost. With `name`, that must be typed. Resolves to true or false.
// `no` labels the button that declines. With `isSafe`, nothing is lost and nothing is red.
export function sure({title, text, name, button, no = "Cancel", isSafe = false}) {
  const dialog = document.getElementById("question");
  return new Promise(resolve => {
    let typed = "";
    const isSure = () => !name || typeable(typed) === typeable(name);
    const end = answer => {
      dialog.onclose = null;
      dialog.close();
      draw(dialog);
      resolve(answer);
    };
    const redraw = () =>
      draw(
        dialog,
        h(
          "form",
          {
            onsubmit: event => {
              event.preventDefault();
              if (isSure()) end(true);
            },
          },
          h("h2", {id: "question-title"}, title),
          h("p", {}, text),
          name &&
            h(
              "label",
              {},
              h("span", {}, "To confirm, type ", h("bdi", {class: "exact"}, name)),
              h("input", {
                autocomplete: "off",
                spellcheck: "false",
                autofocus: true,
                dir: "auto",
                oninput: event => {
                  typed = event.target.value;
                  redraw();
                },
              }),
            ),
          h(
            "p",
            {class: "buttons"},
            h("button", {type: "button", onclick: () => end(false)}, no),
            h("button", {class: isSafe ? "main" : "danger", disabled: !isSure()}, button),
          ),
        ),
      );
    redraw();
    dialog.setAttribute("aria-labelledby", "question-title");
    dialog.onclose = () => dialog.open || end(false); // if open, an earlier question was closed
    dialog.showModal();
  });
}

// Copies a command; without the right to (a page over plain HTTP), selects it.
export async function copy(event) {
  const button = event.currentTarget;
  const code = button.previousElementSibling;
  try {
    await navigator.clipboard.writeText(code.textContent);
    say("Copied.");
  } catch {
    getSelection().selectAllChildren(code);
    say("Press Ctrl-C to copy the selected command.");
  }
}

export const command = text =>
  h(
    "p",
    {class: "command"},
    h("code", {}, text),
    h("button", {onclick: copy, "aria-label": `Copy: ${text}`}, "Copy"),
  );
