// One search for jobs in all states, among dead letters, and by id among stored results.

import {h} from "./dom.js";
import {get} from "./ask.js";
import {address} from "./parts.js";
import {name, visible} from "./text.js";

const EACH = 5; // matches in one state of one queue
const TYPING_MS = 300;
const STATES = ["running", "retrying", "waiting", "dead", "ready", "scheduled", "behind"];

// `queues` is an async function that returns the queues to search.
export function search(redraw, queues) {
  let current = {find: ""};

  const read = ({path, shard}, route, query = {}) =>
    get(`page/queues/${path}${route}?${new URLSearchParams({...query, ...(shard && {shard})})}`);

  function add(run, match) {
    const queue = {...match.queue, ...match.origin};
    if (match.state !== run.skipped) run.found.set(`${queue.path}/${match.id}`, {...match, queue});
    redraw();
  }

  async function byId(run, queue) {
    const {state, message, result} = await read(queue, `/jobs/${run.find}`);
    if (state !== "unknown") add(run, {queue, state, id: run.find, text: result, ...message});
  }

  async function byText(run, queue) {
    const {tabs, limited} = await read(queue, "");
    if (limited) throw new Error("Upgrade all nodes to search.");
    for (const tab of STATES.filter(each => tabs[each] && each !== run.skipped)) {
      let [after, left] = ["", EACH];
      while (after !== null && left > 0 && run === current) {
        const page = await read(queue, "/messages", {tab, find: run.find, after, limit: left});
        for (const message of page.messages) add(run, {queue, state: tab, ...message});
        [after, left] = [page.after, left - page.messages.length];
      }
      run.isCut ||= after !== null;
    }
  }

  async function start(run) {
    const fail = what => error => void (run.error = `${what} not searched: ${error.message}`);
    const all = (run === current && (await queues().catch(fail("The queues were")))) || [];
    for (const step of /^[1-9]\d{0,18}$/.test(run.find) ? [byId, byText] : [byText])
      for (const queue of all)
        if (run === current) await step(run, queue).catch(fail(`The queue ${queue.name} was`));
    run.isDone = true;
    redraw();
  }

  const item = ([key, {queue, id, task, state, text, call, last}]) =>
    h(
      "li",
      {key},
      h("a", {href: address(queue, `jobs/${id}`)}, `#${id}`, task && [" ", name(task)]),
      [" ", h("b", {}, state), " in ", name(queue.name)],
      last?.failed && state !== "waiting" && h("p", {dir: "auto"}, visible(last.reason)),
      h("code", {dir: "auto"}, visible((call ?? text).slice(0, 200))),
    );

  return {
    // `skipped` is a state that the caller lists itself.
    ask(find, skipped) {
      if (find === current.find && skipped === current.skipped) return;
      current = {find, skipped, found: new Map()};
      if (find) setTimeout(start, TYPING_MS, current);
    },
    end: () => (current = {find: ""}),
    draw(title, nothing) {
      const {find, found, isDone, isCut, error} = current;
      if (!find) return null;
      const note = !isDone
        ? "Looking …"
        : isCut
          ? `Up to ${EACH} are shown for each state. The queue's tabs have all matches.`
          : !found.size && !error && nothing;
      return h(
        "section",
        {key: "matches", class: "matches"},
        h("h2", {}, title),
        h("ol", {}, [...found].map(item)),
        note && h("p", {class: "about"}, note),
        error && h("p", {class: "bound"}, error),
      );
    },
  };
}
