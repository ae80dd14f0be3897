// One search for jobs in all states, among dead letters and finished jobs, and by id.

import {h} from "./dom.js";
import {FINISHED, QUEUES, Run, STATES} from "./finder.js";
import {PENDING} from "./firstrow.js";
import {address, idMatch} from "./parts.js";
import {clock, name, number, moment as time, visible} from "./text.js";

const EACH = 5; // matches in one state of one queue
const MORE = 50; // further matches of each, for each click
const NAMED_MAX = 3; // queues in a note about histories
const TYPING_MS = 300;
const TEXT_MAX = 300; // characters
const COLOURS = {retrying: "bound", dead: "error", failed: "error"}; // classes, by state

const jobAddress = ({queue, id}) => address(queue, `jobs/${id}`);

// Draws the jobs that a Run has found. `find` is the text that it has searched for.
export function jobList(jobs, find = "") {
  const item = ({queue, id, task, state, text, call, last, waits, ended, reason}) =>
    h(
      "li",
      {key: `${queue.path}/${id}`},
      h("a", {href: jobAddress({queue, id})}, `#${id}`, task && [" ", name(visible(task))]),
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

// `queues(run)` is an async function that returns the queues to search.
export function search(redraw, queues) {
  let run = new Run({}, redraw);

  function restart(find, skipped, delayMs) {
    run.isStopped = true;
    const next = new Run({find, skipped, limit: EACH}, redraw);
    if (find) setTimeout(() => next.start(queues), delayMs);
    run = next;
    redraw();
  }

  function ask(find, skipped) {
    if (find !== run.find || skipped !== run.skipped) restart(find, skipped, TYPING_MS);
  }

  function note(nothing) {
    if (!run.isDone) return "Looking …";
    if (run.hasMore([QUEUES])) return "Not all queues have been searched yet.";
    return !run.jobs.size && !run.error && nothing;
  }

  function moreButton(label, states) {
    const onclick = () => {
      run.limit = states.includes(QUEUES) ? EACH : MORE;
      run.more(states);
    };
    return run.hasMore(states) && h("button", {key: label, onclick}, label);
  }

  // A search may read whole queues, so only the user repeats it.
  function age() {
    const onclick = () => restart(run.find, run.skipped, 0);
    const button = h("button", {class: "plain", onclick}, "Refresh");
    return h("p", {class: "about"}, `As of ${clock(run.startedAt)}. `, button);
  }

  return {
    ask,
    end: () => ask(""),
    // The first match, for a FirstRow.
    firstAddress() {
      const [first] = run.jobs.values();
      if (first) return jobAddress(first);
      return run.find && !run.isDone && PENDING;
    },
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
        moreButton("Show more jobs", [...STATES, FINISHED]),
        text && h("p", {class: "about"}, text),
        moreButton("Search more queues", [QUEUES]),
        run.isDone && !hasMatch && historyNotes(run),
        run.isDone &&
          run.searched &&
          h("p", {class: "about"}, `A search of finished jobs ${run.searched}.`),
        run.error && h("p", {class: "bound"}, run.error),
        run.isDone && age(),
      );
    },
  };
}
