// The Schedules view: the schedules of all shards, and a button that enqueues a message now.

import {act, command, feed, sure} from "./ask.js";
import {h} from "./dom.js";
import {count, duration, isUnnameable, name, number, moment as time} from "./text.js";

const exact = text => h("bdi", {class: "exact"}, text);

async function run(each) {
  const question = {
    title: "Enqueue this schedule's message now?",
    text: [
      ["The message of ", exact(each.name), " goes to ", exact(each.queue.name), ". "],
      "The next tick does not change.",
    ],
    button: "Enqueue",
    isSafe: true,
  };
  if (await sure(question))
    await act("POST", `queues/${each.queue.path}/schedules/${each.path}/run`, {
      done: id => `Enqueued message ${id.trim()}.`,
    });
}

// A tick's time, and below it how far away that is.
function tick(label, seconds, now, late) {
  if (!seconds) return h("td", {class: "zero", "data-label": label}, "none yet");
  const apart = duration(Math.max(1, Math.abs(seconds - now)));
  let distance = label === "Last tick" ? `${apart} ago` : seconds > now ? `in ${apart}` : "due";
  if (late) distance = `${duration(late)} late`;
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
          onclick: () => run(each),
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

export function open(_, redraw) {
  let wanted = {find: "", late: false, start: 0};
  const url = ({late, ...rest}) =>
    `page/schedules?${new URLSearchParams({...rest, ...(late && {late: ""})})}`;
  const list = feed(url(wanted), redraw);
  const ask = change => {
    wanted = {...wanted, start: 0, ...change};
    list.ask(url(wanted));
    redraw();
  };

  function pager({start, limit, count: all}) {
    const turn = (text, to) =>
      h("button", {disabled: to < 0 || to >= all, onclick: () => ask({start: to})}, text);
    return (
      all > limit &&
      h(
        "p",
        {class: "pager"},
        turn("Previous", start - limit),
        h("span", {}, `${number(start + 1)} to ${number(Math.min(all, start + limit))}`),
        turn("Next", start + limit),
      )
    );
  }

  function content(data, moment, canAct) {
    if (data.count)
      return [
        table(data.schedules, moment, canAct),
        pager(data),
        h("p", {class: "about footnote"}, "Ticks are shown in your browser's time zone."),
      ];
    if (wanted.find || wanted.late) return h("p", {class: "empty"}, "No matching schedules.");
    return (
      !data.unreachable.length &&
      h(
        "div",
        {class: "empty"},
        h("p", {}, "There are no schedules yet. To enqueue a message every hour, run:"),
        command(`${moment.program} schedule -q jobs hourly hello --every 1h`),
      )
    );
  }

  const tools = data =>
    h(
      "div",
      {class: "tools"},
      h("input", {
        type: "search",
        id: "search",
        placeholder: "Schedule or queue ( / )",
        dir: "auto",
        "aria-label": "Search by schedule or queue",
        oninput: event => ask({find: event.target.value}),
      }),
      h(
        "label",
        {},
        h("input", {type: "checkbox", onchange: event => ask({late: event.target.checked})}),
        "Only late",
        data?.late > 0 && h("b", {class: "error"}, `(${number(data.late)})`),
      ),
      data && h("span", {class: "total"}, count(data.count, "schedule")),
    );

  return {
    title: "Schedules",
    // The moment tells nothing about other shards, and a tick becomes late without a log entry.
    look: () => list.isBusy() || list.again(),
    end: list.end,
    draw: (moment, canAct) => [
      h("h1", {}, "Schedules"),
      h(
        "section",
        {"aria-label": "All schedules"},
        tools(list.data),
        list.error
          ? h("p", {class: "error", role: "alert"}, list.error)
          : !list.data && h("p", {class: "empty"}, "Loading …"),
        list.data && [missing(list.data), content(list.data, moment, canAct)],
      ),
    ],
  };
}
