// The Schedules view: the schedules of all shards, and a button that enqueues a message now.

import {command} from "./command.js";
import {h} from "./dom.js";
import {PagedFeed} from "./pagedfeed.js";
import {errorAlert, loading, pagePosition} from "./parts.js";
import {runSchedule} from "./runschedule.js";
import {count, duration, isUnnameable, name, number, moment as time} from "./text.js";

// A tick's time, and below it how far away that is.
function tick(label, seconds, now, late) {
  if (!seconds) return h("td", {class: "zero", "data-label": label}, "none yet");
  const apart = duration(Math.max(1, Math.abs(seconds - now)));
  let distance = "due";
  if (late) distance = `${duration(late)} late`;
  else if (label === "Last tick") distance = `${apart} ago`;
  else if (seconds > now) distance = `in ${apart}`;
  return h(
    "td",
    {"data-label": label},
    time(seconds),
    " ",
    h("small", {class: late ? "error" : "about"}, distance),
  );
}

function row(each, moment, canAct) {
  const shard = each.shard && each.shard !== moment.shard ? `?shard=${each.shard}` : "";
  const isOdd = isUnnameable(each.path) || isUnnameable(each.queue.path);
  return h(
    "tr",
    {key: `${each.queue.path}/${each.path}`},
    h("th", {scope: "row"}, name(each.name)),
    h(
      "td",
      {"data-label": "Queue"},
      h("a", {href: `${shard}#/queues/${each.queue.path}`}, name(each.queue.name)),
    ),
    h(
      "td",
      {"data-label": "Rule"},
      h("code", {}, each.rule),
      !each.rule.startsWith("every ") && [" ", h("small", {class: "about"}, name(each.zone))],
    ),
    tick("Next tick", each.next, moment.time, each.late),
    tick("Last tick", each.last, moment.time),
    h(
      "td",
      {class: "action"},
      h(
        "button",
        {
          disabled: !canAct || isOdd,
          title: isOdd && 'Browsers cannot request the names "." and ".."',
          "aria-label": `Enqueue now: ${each.name} of ${each.queue.name}`,
          onclick: () => runSchedule(each),
        },
        "Enqueue now",
      ),
    ),
  );
}

const table = (schedules, moment, canAct) =>
  h(
    "table",
    {class: "schedules"},
    h(
      "thead",
      {},
      h(
        "tr",
        {},
        ["Schedule", "Queue", "Rule", "Next tick", "Last tick", "Action"].map(title =>
          h("th", {scope: "col"}, title),
        ),
      ),
    ),
    h(
      "tbody",
      {},
      schedules.map(each => row(each, moment, canAct)),
    ),
  );

const missing = ({unreachable}) =>
  unreachable.map(shard =>
    h("p", {class: "error left-out"}, `Shard ${shard} is unavailable: its schedules are missing.`),
  );

// In the next two functions, `changeQuery` gets the fields of the query that the user has changed.
function tools(data, changeQuery) {
  const search = h("input", {
    type: "search",
    id: "search",
    placeholder: "Schedule or queue ( / )",
    dir: "auto",
    "aria-label": "Search by schedule or queue",
    oninput: event => changeQuery({find: event.target.value}),
  });
  const onlyLate = h("input", {
    type: "checkbox",
    onchange: event => changeQuery({onlyLate: event.target.checked}),
  });
  const isPartial = data?.unreachable.length > 0;
  const lateCount = data?.late > 0 && h("b", {class: "error"}, `(${number(data.late)})`);
  return h(
    "div",
    {class: "tools"},
    search,
    h("label", {}, onlyLate, "Only late", lateCount),
    data && h("span", {class: "total"}, count(data.count, "schedule"), isPartial && " or more"),
  );
}

const noSchedulesYet = program =>
  h(
    "div",
    {class: "empty"},
    h("p", {}, "There are no schedules yet. To enqueue a message every hour, run:"),
    command(`${program} schedule -q jobs hourly hello --every 1h`),
  );

function url({find, onlyLate}) {
  const parameters = new URLSearchParams({find});
  if (onlyLate) parameters.set("late", "");
  return `page/schedules?${parameters}`;
}

export function open(_, redraw) {
  let query = {find: "", onlyLate: false};
  const list = new PagedFeed(url(query), redraw, data => !data.schedules.length);

  function changeQuery(changes) {
    query = {...query, ...changes};
    list.ask(url(query));
  }

  function content(data, moment, canAct) {
    if (data.count) {
      return [
        table(data.schedules, moment, canAct),
        list.drawPager(pagePosition(data, data.schedules)),
        h("p", {class: "about footnote"}, "Ticks are shown in your browser's time zone."),
      ];
    }
    if (query.find || query.onlyLate) return h("p", {class: "empty"}, "No matching schedules.");
    return !data.unreachable.length && noSchedulesYet(moment.program);
  }

  return {
    title: "Schedules",
    // A moment does not cover other shards, and a tick becomes late without a log entry.
    look: () => list.poll(),
    end: () => list.end(),
    draw(moment, canAct) {
      const data = list.error ? null : list.data; // the ticks of an old listing are not current
      return [
        h("h1", {}, "Schedules"),
        h(
          "section",
          {"aria-label": "All schedules"},
          tools(data, changeQuery),
          data
            ? [missing(data), content(data, moment, canAct)]
            : errorAlert(list.error) || loading(),
        ),
      ];
    },
  };
}
