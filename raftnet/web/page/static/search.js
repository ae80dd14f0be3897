// One search for jobs in all states, among dead letters and finished jobs, and by id.

import {h} from "./dom.js";
import {FINISHED, Run, STATES} from "./finder.js";
import {address, idMatch} from "./parts.js";
import {name, number, moment as time, visible} from "./text.js";

const EACH = 5; // matches in one state of one queue
const MORE = 50; // further finished jobs of each queue, for each click
const NAMED_MAX = 3; // queues in a note about histories
const TYPING_MS = 300;
const TEXT_MAX = 300; // characters
const COLOURS = {retrying: "bound", dead: "error", failed: "error"}; // classes, by state

// Draws the jobs that a Run has found. `find` is the text that it has searched for.
export function jobList(jobs, find = "") {
  const item = ({queue, id, task, state, text, call, last, waits, ended, reason}) =>
    h(
      "li",
      {key: `${queue.path}/${id}`},
      h("a", {href: address(queue, `jobs/${id}`)}, `#${id}`, task && [" ", name(visible(task))]),
      [" ", h("b", {class: COLOURS[state]}, state), " in ", name(queue.name)],
      ended && `, ended ${time(ended)}`,
      String(id) === find && idMatch(),
      waits && h("p", {class: "about", dir: "auto"}, visible(waits)),
      last?.failed &&
        state !== "waiting" &&
        h("p", {class: COLOURS[state], dir: "auto"}, visible(last.reason)),
      reason ? h("p", {class: "error", dir: "auto"}, visible(reason)) : null,
      h("code", {dir: "auto"}, visible((call ?? text).slice(0, TEXT_MAX))),
    );
  return h("ol", {}, jobs.map(item));
}

// Says how far back the histories go that a Run has searched to their end, and which are off.
export function historyNotes({periods}) {
  const note = (...parts) => h("p", {class: "about history-note"}, parts);
  const kept = [...periods.keys()].filter(queue => periods.get(queue));
  const off = [...periods.keys()].filter(queue => !periods.get(queue));
  const notes = kept.map(queue =>
    note("The history of finished jobs in ", name(visible(queue)), ` ${periods.get(queue)}.`),
  );
  if (!off.length) return notes;
  const named = off.slice(0, NAMED_MAX).map((queue, at) => [at > 0 && ", ", name(visible(queue))]);
  const others = off.length > NAMED_MAX && ` and ${number(off.length - NAMED_MAX)} more`;
  const advice = ". To keep one, run the pools with --history 7d.";
  return [
    ...notes,
    note("The history of finished jobs is off or empty in ", named, others, advice),
  ];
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
    if (run.hasMore(STATES))
      return `Up to ${EACH} are shown for each state. The queue's tabs have all matches.`;
    if (!run.jobs.size && !run.error) return nothing;
    return "";
  }

  function showMoreFinished() {
    run.limit = MORE;
    run.more([FINISHED]);
  }

  return {
    ask,
    end: () => ask(""),
    draw(title, nothing) {
      if (!run.find) return null;
      const text = note(nothing);
      // The job whose id is the searched number may have nothing to do with the search.
      const hasMatch = [...run.jobs.values()].some(job => String(job.id) !== run.find);
      return h(
        "section",
        {key: "matches", class: "matches"},
        h("h2", {}, title),
        jobList([...run.jobs.values()], run.find),
        run.hasMore([FINISHED]) &&
          h("button", {onclick: showMoreFinished}, "Show more finished jobs"),
        text && h("p", {class: "about"}, text),
        run.isDone && !hasMatch && historyNotes(run),
        run.isDone &&
          run.searched &&
          h("p", {class: "about"}, `A search of finished jobs ${run.searched}.`),
        run.error && h("p", {class: "bound"}, run.error),
      );
    },
  };
}
