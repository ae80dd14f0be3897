// The Tasks view: each task's figures, the running jobs, and a search, for all shards.

import {feed, get} from "./ask.js";
import {command} from "./command.js";
import {h} from "./dom.js";
import {errorAlert, loading, missing} from "./parts.js";
import {runningJobs, scrollToRunningJobs} from "./runningjobs.js";
import {search} from "./search.js";
import {taskTable} from "./tasktable.js";
import {encode, figure} from "./text.js";

// Returns the queues that pools serve, followed by the longest other queues.
async function queuesToSearch() {
  const [served, {queues}] = await Promise.all([get("page/tasks?find="), get("page/queues")]);
  const others = queues.filter(({path}) => !served.queues.some(queue => queue.path === path));
  return [...served.queues, ...others];
}

function summary({pools, busy, slots}) {
  const entry = (noun, value) =>
    h("div", {}, h("dt", {}, noun, value !== 1 && "s"), h("dd", {}, figure(value)));
  return h(
    "dl",
    {class: "figures"},
    entry("pool", pools),
    entry("running job", busy),
    entry("free slot", Math.max(0, slots - busy)),
  );
}

const tools = (data, onSearch) =>
  h(
    "div",
    {class: "tools job-search"},
    h("input", {
      type: "search",
      id: "search",
      placeholder: "Task, job id, argument or reason ( / )",
      dir: "auto",
      "aria-label": "Search by task, job id, argument or reason",
      oninput: event => onSearch(event.target.value.trim()),
    }),
    data?.running.length > 0 &&
      h("button", {class: "plain", onclick: scrollToRunningJobs}, "Go to the running jobs"),
  );

const noPoolsYet = program =>
  h(
    "div",
    {class: "empty"},
    h("p", {}, "No pool has reported an app in the last hour. To start one, run:"),
    command(`${program} work jobs:app`),
  );

export function open(_, redraw) {
  let find = "";
  const list = feed("page/tasks?find=", redraw);
  const tasks = taskTable(redraw);
  const running = runningJobs();
  const matches = search(redraw, queuesToSearch);

  function onSearch(text) {
    find = text;
    list.ask(`page/tasks?find=${encode(find)}`);
    matches.ask(find);
  }

  function content(data, moment, canAct) {
    if (!data.queues.length) return !data.missing.length && noPoolsYet(moment.program);
    return [tasks.draw(data.tasks), running.draw(data, Boolean(find), canAct)];
  }

  return {
    title: "Tasks",
    // A moment does not cover other shards, so the figures are reloaded even if it shows no change.
    look() {
      if (!list.isBusy()) list.again();
    },
    end() {
      list.end();
      matches.end();
    },
    draw: (moment, canAct) => [
      h("h1", {}, "Tasks"),
      list.data && summary(list.data),
      tools(list.data, onSearch),
      list.error ? errorAlert(list.error) : !list.data && loading(),
      list.data && [missing(list.data), content(list.data, moment, canAct)],
      matches.draw(
        "Matching jobs",
        "No job matches in the queues of pools, or in the 100 longest.",
      ),
    ],
  };
}
