// One search for jobs in all states, among dead letters, and by id among stored results.

import {h} from "./dom.js";
import {Run} from "./finder.js";
import {address, idMatch} from "./parts.js";
import {name, visible} from "./text.js";

const EACH = 5; // matches in one state of one queue
const TYPING_MS = 300;
const TEXT_MAX = 300; // characters
const COLOURS = {retrying: "bound", dead: "error", failed: "error"}; // classes, by state

// Draws the jobs that a Run has found. `find` is the text that it has searched for.
export function jobList(jobs, find = "") {
  const item = ({queue, id, task, state, text, call, last, waits}) =>
    h(
      "li",
      {key: `${queue.path}/${id}`},
      h("a", {href: address(queue, `jobs/${id}`)}, `#${id}`, task && [" ", name(visible(task))]),
      [" ", h("b", {class: COLOURS[state]}, state), " in ", name(queue.name)],
      String(id) === find && idMatch(),
      waits && h("p", {class: "about", dir: "auto"}, visible(waits)),
      last?.failed &&
        state !== "waiting" &&
        h("p", {class: COLOURS[state], dir: "auto"}, visible(last.reason)),
      h("code", {dir: "auto"}, visible((call ?? text).slice(0, TEXT_MAX))),
    );
  return h("ol", {}, jobs.map(item));
}

// `queues` is an async function that returns the queues to search.
export function search(redraw, queues) {
  let run = new Run({}, redraw);

  function ask(find, skipped) {
    if (find === run.find && skipped === run.skipped) return;
    run.isStopped = true;
    const next = new Run({find, skipped, limit: EACH}, redraw);
    if (find) setTimeout(() => next.start(queues), TYPING_MS);
    run = next;
  }

  function note(nothing) {
    if (!run.isDone) return "Looking …";
    if (run.hasMore())
      return `Up to ${EACH} are shown for each state. The queue's tabs have all matches.`;
    if (!run.jobs.size && !run.error) return nothing;
    return "";
  }

  return {
    ask,
    end: () => ask(""),
    draw(title, nothing) {
      if (!run.find) return null;
      const text = note(nothing);
      return h(
        "section",
        {key: "matches", class: "matches"},
        h("h2", {}, title),
        jobList([...run.jobs.values()], run.find),
        text && h("p", {class: "about"}, text),
        run.error && h("p", {class: "bound"}, run.error),
      );
    },
  };
}
