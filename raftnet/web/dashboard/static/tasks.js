// The Tasks view: each task's figures, the running jobs, and a search, for all shards.

import {command} from "./command.js";
import {h} from "./dom.js";
import {FirstRow} from "./firstrow.js";
import {errorAlert, loading, missing} from "./parts.js";
import {runningJobs, scrollToRunningJobs} from "./runningjobs.js";
import {search} from "./search.js";
import {queuesToSearch} from "./searchscope.js";
import {taskTable} from "./tasktable.js";
import {figure} from "./text.js";

// If a shard's figures could not be read, a sum is a lower limit, or unknown.
function summary({pools, busy, slots, is_partial: isPartial}) {
  const shown = value => (isPartial && !pools ? figure(null) : [figure(value), isPartial && "+"]);
  const entry = (noun, value) =>
    h("div", {}, h("dt", {}, noun, value !== 1 && "s"), h("dd", {}, shown(value)));
  return h(
    "dl",
    {class: "figures"},
    entry("pool", pools),
    entry("running job", busy),
    entry("free slot", Math.max(0, slots - busy)),
  );
}

const tools = (data, onSearch, firstRow) =>
  h(
    "div",
    {class: "tools job-search", ...firstRow.listeners},
    h("input", {
      type: "search",
      id: "search",
      placeholder: "Task, job id, argument or reason ( / )",
      dir: "auto",
      "aria-label": "Search by task, job id, argument or reason",
      oninput: event => onSearch(event.target.value.trim()),
    }),
    data?.busy > 0 &&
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
  const tasks = taskTable(redraw);
  const running = runningJobs(redraw);
  const matches = search(redraw, queuesToSearch);
  const firstRow = new FirstRow(redraw);
  const {list} = tasks;
  const current = () => (list.error ? null : list.data);

  function onSearch(text) {
    tasks.search(text);
    running.search(text);
    matches.ask(text);
  }

  function content(data, moment, canAct) {
    if (!data.queues.length) return !data.missing.length && noPoolsYet(moment.program);
    return [tasks.draw(), running.draw(canAct)];
  }

  return {
    title: "Tasks",
    // A moment does not cover other shards, so the figures are reloaded even if it shows no change.
    look() {
      list.poll();
      running.list.poll();
    },
    end() {
      list.end();
      running.list.end();
      matches.end();
    },
    draw(moment, canAct) {
      firstRow.follow(tasks.firstAddress(), matches.firstAddress());
      return [
        h("h1", {}, "Tasks"),
        current() && summary(list.data),
        tools(current(), onSearch, firstRow),
        list.error ? errorAlert(list.error) : !list.data && loading(),
        current() && [missing(list.data), content(list.data, moment, canAct)],
        matches.draw("Matching jobs", "No job matches."),
      ];
    },
  };
}
