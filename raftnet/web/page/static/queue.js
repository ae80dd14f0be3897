// One queue: what it holds, who works on it, what failed, and what can be done about it. Looking
// takes nothing out.

import {h} from "./dom.js";
import {act, command, feed, get, outdated, say, sure} from "./ask.js";
import {pastPlots, spans} from "./plot.js";
import {
  count,
  duration,
  figure,
  moment as time,
  name,
  number,
  rate,
  readable,
  size,
} from "./text.js";

const FIGURES = [
  ["ready", "ready"],
  ["leased", "leased"],
  ["delayed", "delayed"],
  ["waiting", "consumers wait"],
  ["in", "in/s"],
  ["out", "out/s"],
  ["dead_letters", "dead letters"],
];

function figures(data) {
  return h(
    "dl",
    {class: "figures"},
    FIGURES.map(([key, title]) =>
      h(
        "div",
        {key},
        h("dt", {}, title),
        h("dd", {}, figure(data[key], key === "in" || key === "out" ? rate(data[key]) : undefined)),
      ),
    ),
  );
}

export function open([path], redraw) {
  const api = `queues/${path}`;
  const whole = new Map(); // the texts that were asked for in full, by message
  let span = 900;
  const data = feed(`page/${api}`, redraw);
  const past = feed(`page/${api}/plot?span=${span}`, redraw);

  // --- messages

  async function all(message, from) {
    try {
      whole.set(message.id, (await get(`page/queues/${from}/messages/${message.id}`)).text);
    } catch (error) {
      say(error.message, true);
    }
    redraw();
  }

  function text(message, from) {
    if (message.size === 0) return h("p", {class: "text empty"}, "(no bytes)");
    const found = whole.get(message.id);
    return [
      h("p", {class: found ? "text" : "text short", dir: "auto"}, found ?? message.text),
      message.cut &&
        !found &&
        h(
          "button",
          {class: "plain", onclick: () => all(message, from)},
          `Show all ${size(message.size)}`,
        ),
    ];
  }

  const letter = (message, from, canAct) =>
    h(
      "li",
      {key: message.id, class: "message"},
      h(
        "div",
        {},
        message.reason &&
          h("p", {class: message.origin ? "reason" : "about", dir: "auto"}, message.reason),
        text(message, from),
        h(
          "p",
          {class: "about"},
          [
            `Message ${message.id}`,
            message.sent && `sent ${time(message.sent)}`,
            message.deliveries > 0 && `delivered ${count(message.deliveries, "time")}`,
            message.priority > 0 && `priority ${message.priority}`,
            message.expires && `until ${time(message.expires)}`,
          ]
            .filter(Boolean)
            .join(" · "),
          message.consumer && [" · last at ", name(message.consumer)],
        ),
      ),
      message.origin &&
        h(
          "button",
          {
            disabled: !canAct,
            onclick: () => redrive(from, message),
            "aria-label": `Send back message ${message.id}`,
          },
          "Send back",
        ),
    );

  async function redrive(from, message) {
    await act("POST", `queues/${from}/redrive${message ? `?ids=${message.id}` : ""}`, {
      done: moved =>
        message
          ? `Message ${message.id} was sent back.`
          : `${count(Number(moved), "dead letter")} sent back.`,
    });
    data.again();
  }

  // A title, with the way back for so many dead letters.
  const above = (title, from, letters, canAct) =>
    h(
      "div",
      {class: "tools"},
      h("h2", {}, title),
      letters > 0 &&
        h(
          "button",
          {disabled: !canAct, onclick: () => redrive(from)},
          letters === 1 ? "Send it back" : `Send all ${number(letters)} back`,
        ),
    );

  function messages(found, canAct) {
    const {messages: first, ready} = found;
    return h(
      "section",
      {},
      above("First messages", path, first.some(each => each.origin) ? ready : 0, canAct),
      first.length
        ? h(
            "ol",
            {class: "messages"},
            first.map(each => letter(each, path, canAct)),
          )
        : h("p", {class: "empty"}, "Nothing is ready."),
      ready > first.length &&
        h("p", {class: "more"}, `${number(ready - first.length)} more behind these`),
    );
  }

  function deadLetters({dead}, canAct) {
    if (!dead) return null;
    return h(
      "section",
      {},
      above("Dead letters", dead.path, dead.count, canAct),
      dead.messages.length
        ? h(
            "ol",
            {class: "messages"},
            dead.messages.map(each => letter(each, dead.path, canAct)),
          )
        : h("p", {class: "empty"}, "None. Messages that fail too often come here."),
      dead.count > 0 &&
        h(
          "p",
          {class: "more"},
          "They are in the queue ",
          h("a", {href: `#/queues/${dead.path}`}, name(dead.name)),
          ".",
        ),
    );
  }

  function leases({leases: held}, now) {
    if (!held.length) return null;
    return h(
      "section",
      {key: "leases"},
      h("h2", {}, "Leased now"),
      h(
        "div",
        {class: "wide", tabindex: 0},
        h(
          "table",
          {class: "plain"},
          h(
            "thead",
            {},
            h(
              "tr",
              {},
              ["Consumer", "Message", "For", "Ends in", "Delivery"].map((each, at) =>
                h("th", {scope: "col", class: at ? "number" : null}, each),
              ),
            ),
          ),
          h(
            "tbody",
            {},
            held.map(lease =>
              h(
                "tr",
                {key: lease.receipt},
                h("td", {}, name(lease.consumer)),
                h("td", {class: "number"}, lease.id),
                h("td", {class: "number"}, duration(Math.max(0, now - lease.since))),
                h("td", {class: "number"}, duration(Math.max(0, lease.until - now))),
                h("td", {class: "number"}, lease.deliveries),
              ),
            ),
          ),
        ),
      ),
    );
  }

  // --- actions

  async function send(event) {
    event.preventDefault();
    const form = event.target,
      {message, priority, delay} = form.elements;
    const query = new URLSearchParams();
    if (+priority.value) query.set("priority", priority.value);
    if (delay.value) query.set("delay", delay.value);
    const found = await act("POST", `${api}?${query}`, {
      body: message.value,
      done: id => `Sent: message ${id.trim()}.`,
    });
    if (found?.ok) form.reset();
    data.again();
  }

  const sending = canAct =>
    h(
      "form",
      {class: "send", onsubmit: send},
      h(
        "label",
        {class: "grows"},
        h("span", {}, "New message"),
        h("textarea", {name: "message", rows: 2, dir: "auto", required: true, disabled: !canAct}),
      ),
      h(
        "label",
        {},
        h("span", {}, "Priority"),
        h("input", {
          name: "priority",
          type: "number",
          min: 0,
          max: 7,
          defaultValue: "0",
          disabled: !canAct,
        }),
      ),
      h(
        "label",
        {},
        h("span", {}, "Delay, as 10s or 5m"),
        h("input", {name: "delay", size: 6, placeholder: "none", disabled: !canAct}),
      ),
      h("button", {class: "main", disabled: !canAct}, "Send"),
    );

  async function purge(found) {
    if (
      !(await sure({
        title: "Remove all messages?",
        name: found.name,
        button: "Remove them",
        text: `${count(found.ready + found.delayed, "message")} will be gone. Leased ones stay.`,
      }))
    )
      return;
    await act("DELETE", `${api}/messages`, {done: () => "The messages were removed."});
    data.again();
  }

  async function forget(found) {
    if (
      !(await sure({
        title: "Delete this queue?",
        name: found.name,
        button: "Delete it",
        text: "Its settings are forgotten. It must be empty.",
      }))
    )
      return;
    const answer = await act("DELETE", api, {done: () => "The queue was deleted."});
    if (answer?.ok) location.hash = "#/queues";
  }

  const danger = (found, canAct) =>
    h(
      "section",
      {key: "danger", class: "danger-zone"},
      h("h2", {}, "Danger"),
      h("p", {}, "What is removed here is gone for good."),
      h(
        "p",
        {class: "buttons"},
        h(
          "button",
          {
            class: "danger",
            disabled: !canAct || !(found.ready + found.delayed),
            onclick: () => purge(found),
          },
          "Remove all messages",
        ),
        h(
          "button",
          {class: "danger", disabled: !canAct || !found.configured, onclick: () => forget(found)},
          "Delete the queue",
        ),
      ),
    );

  const settings = ({settings: all}) =>
    h(
      "details",
      {},
      h("summary", {}, "Settings"),
      h("p", {class: "about"}, "Times are in milliseconds. 0: no limit."),
      h(
        "dl",
        {class: "settings"},
        Object.entries(all).map(([key, value]) =>
          h("div", {key}, h("dt", {}, key), h("dd", {}, value)),
        ),
      ),
      h("p", {}, "Change them with:"),
      command(
        `curl -X PUT -d '{"delivery_limit": 5}' ${new URL(api, location.href.split("#")[0])}`,
      ),
    );

  const choose = wanted => {
    span = wanted;
    past.ask(`page/${api}/plot?span=${span}`);
    redraw();
  };

  const plots = () =>
    past.data &&
    h(
      "section",
      {key: "plots"},
      h("div", {class: "tools"}, h("h2", {}, "The last hours"), spans(span, choose)),
      pastPlots(past.data),
    );

  return {
    title: readable(path),
    back: "#/queues",
    look: moment => {
      data.look(moment);
      past.look(moment);
    },
    end: () => {
      data.end();
      past.end();
    },
    draw: (moment, canAct) => {
      const found = data.data;
      const heading = [
        h(
          "div",
          {class: "tools"},
          h("a", {href: "#/queues", class: "back"}, "Queues"),
          h("h1", {}, h("bdi", {}, readable(path))),
        ),
        data.error
          ? h("p", {class: "error", role: "alert"}, data.error)
          : found && outdated(moment, found.now),
      ];
      if (!found) return [heading, !data.error && h("p", {class: "empty"}, "Asking …")];
      return [
        heading,
        figures(found),
        sending(canAct),
        h(
          "div",
          {class: "columns"},
          messages(found, canAct),
          (found.dead || found.leases.length > 0) &&
            h("div", {}, deadLetters(found, canAct), leases(found, moment.time)),
        ),
        plots(),
        settings(found),
        danger(found, canAct),
      ];
    },
  };
}
