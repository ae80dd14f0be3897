// The table of queues: searched and sorted by the server, a page at a time.

import {command, feed, outdated} from "./ask.js";
import {h} from "./dom.js";
import {aboutTotals, consumers, oldest, seeTasks} from "./figures.js";
import {pastPlots, spans, spark} from "./plot.js";
import {count, encode, figure, name, number, pausedMark, rate} from "./text.js";

// Each has its field, its title, a hint, and the queue's tab that lists its messages.
const COLUMNS = [
  ["ready", "Ready", "Messages that can be delivered now", "ready"],
  ["oldest_ready_ms", "Oldest", "Age of the oldest ready message"],
  ["leased", "Running", "Leased: delivered but not yet acknowledged", "running"],
  ["delayed", "Delayed", "Scheduled, retrying or waiting", "delayed"],
  ["behind", "Behind", "Waiting for earlier messages of the same group", "behind"],
  ["waiting", "Consumers", "Sorts by the number of idle consumers"],
  ["in", "In/s"],
  ["acknowledged", "Acknowledged", "Messages acknowledged or dequeued: total and rate"],
  ["returned", "Failed", "Failed attempts: total and rate"],
  ["dead_letters", "Dead", "Messages in this queue's dead-letter queue", "dead"],
  ["line", "Last 15 min"],
];
const UNSORTED = ["line", "in"];
const RATES = {acknowledged: "out", returned: "failing"};

function cell(queue, [column, title, , tab], lines) {
  let value = queue[column],
    shown;
  if (column === "line") return h("td", {class: "line"}, spark(value, lines));
  if (column === "waiting") [value, shown] = [queue.pool, consumers(queue)];
  else if (column === "returned" && queue.celery) [value, shown] = [true, seeTasks()];
  else if (column === "oldest_ready_ms") shown = oldest(queue);
  else if (column === "in") shown = figure(value, rate(value));
  else if (value && column in RATES)
    shown = [number(value), h("small", {}, `${rate(queue[RATES[column]])}/s`)];
  else if (value) shown = h("a", {href: `#/queues/${queue.path}/${tab}`}, figure(value));
  else shown = figure(value);
  return h(
    "td",
    {class: `${column} ${value ? "" : "none"}`, "data-label": title.toLowerCase()},
    shown,
  );
}

const totals = data =>
  aboutTotals(
    data,
    data.queues.some(each => each.celery),
  );

const row = (queue, columns, lines) =>
  h(
    "tr",
    {key: queue.path},
    h(
      "th",
      {scope: "row"},
      h("a", {href: `#/queues/${queue.path}`}, name(queue.name), pausedMark(queue)),
    ),
    columns.map(column => cell(queue, column, lines)),
  );

// While pointer or focus is among the rows, they keep their places.
function steady(queues, table) {
  const shown = table?.querySelector("tbody");
  if (!shown || !(shown.matches(":hover") || shown.contains(document.activeElement))) return queues;
  const places = new Map([...shown.children].map((each, at) => [each.drawn.props.key, at]));
  const place = queue => places.get(queue.path) ?? places.size;
  return [...queues].sort((a, b) => place(a) - place(b));
}

export function queueTable(redraw, limit, heading) {
  let find = "",
    order = "ready",
    backlog = false,
    hasBehind = false, // stays true, so that the columns do not jump
    table = null,
    pages = [""];
  const url = () =>
    `page/queues?${new URLSearchParams({
      find,
      order,
      limit,
      ...(backlog && {backlog: ""}),
      ...(pages.at(-1) && {after: pages.at(-1)}),
    })}`;
  const list = feed(url(), redraw);
  const ask = change => {
    change();
    list.ask(url());
    redraw();
  };
  const first = change =>
    ask(() => {
      change();
      pages = [""];
    });

  function head([column, title, hint]) {
    if (UNSORTED.includes(column)) return h("th", {class: column, scope: "col"}, title);
    return h(
      "th",
      {scope: "col", class: column, "aria-sort": column === order ? "descending" : null},
      h(
        "button",
        {
          title: hint,
          onclick: () =>
            first(() => {
              order = column;
            }),
        },
        title,
      ),
    );
  }

  function rows({queues, behind, lines}) {
    hasBehind ||= behind > 0;
    const columns = COLUMNS.filter(([column]) => hasBehind || column !== "behind");
    return h(
      "table",
      {
        class: "queues",
        made: node => {
          table = node;
        },
      },
      h(
        "thead",
        {},
        h(
          "tr",
          {},
          h(
            "th",
            {scope: "col", "aria-sort": order === "name" ? "ascending" : null},
            h(
              "button",
              {
                onclick: () =>
                  first(() => {
                    order = "name";
                  }),
              },
              "Queue",
            ),
          ),
          columns.map(head),
        ),
      ),
      h(
        "tbody",
        {},
        steady(queues, table).map(queue => row(queue, columns, lines)),
      ),
    );
  }

  function pager({more, count: all}) {
    if (!more && pages.length === 1) return null;
    const from = (pages.length - 1) * limit;
    return h(
      "p",
      {class: "pager"},
      h(
        "button",
        {disabled: pages.length === 1, onclick: () => ask(() => pages.pop())},
        "Previous",
      ),
      h("span", {}, `${number(from + 1)} to ${number(Math.min(all, from + limit))}`),
      h("button", {disabled: !more, onclick: () => ask(() => pages.push(more))}, "Next"),
    );
  }

  function content(data) {
    if (data.queues.length) return [rows(data), pager(data), totals(data)];
    if (find || backlog)
      return h(
        "p",
        {class: "empty"},
        "No matching queues. ",
        h(
          "button",
          {
            onclick: () =>
              first(() => {
                [find, backlog] = ["", false];
              }),
          },
          "Show all",
        ),
      );
    return h(
      "div",
      {class: "empty"},
      h("p", {}, "There are no queues yet. To enqueue a first message, run:"),
      command(`curl -d hello ${new URL("queues/jobs", location.href.split("#")[0])}`),
    );
  }

  return {
    look: list.look,
    end: list.end,
    keys: {ArrowDown: event => step(event, 1), ArrowUp: event => step(event, -1)},
    draw: moment =>
      h(
        "section",
        {"aria-label": "Queues"},
        h(
          "div",
          {class: "tools"},
          heading && h("h2", {}, heading),
          h("input", {
            type: "search",
            id: "search",
            placeholder: "Search ( / )",
            value: find,
            dir: "auto",
            "aria-label": "Search queues",
            oninput: event =>
              first(() => {
                find = event.target.value;
              }),
            onkeydown: event => event.key === "Enter" && table?.querySelector("tbody a")?.click(),
          }),
          h(
            "label",
            {},
            h("input", {
              type: "checkbox",
              checked: backlog,
              onchange: event =>
                first(() => {
                  backlog = event.target.checked;
                }),
            }),
            "Only with ready messages",
          ),
          list.data && h("span", {class: "total"}, count(list.data.count, "queue")),
        ),
        list.error && h("p", {class: "error", role: "alert"}, list.error),
        list.data && !list.error && outdated(moment, list.data.time),
        list.data ? content(list.data) : !list.error && h("p", {class: "empty"}, "Loading …"),
      ),
  };

  function step(event, by) {
    const links = [...(table?.querySelectorAll("tbody th a") || [])];
    const at = links.indexOf(document.activeElement);
    if (at < 0 && event.target.id !== "search") return;
    event.preventDefault();
    (links[at + by] || document.getElementById("search")).focus();
  }
}

// --- the view

function openNamed(event) {
  event.preventDefault();
  location.hash = `#/queues/${encode(event.target.elements.queue.value)}`;
}

export function open(_, redraw) {
  const table = queueTable(redraw, 100, "");
  let span = 900;
  const path = () => `page/plot?span=${span}`;
  const past = feed(path(), redraw);
  const choose = wanted => {
    span = wanted;
    past.ask(path());
    redraw();
  };
  return {
    title: "Queues",
    keys: table.keys,
    look: moment => {
      table.look(moment);
      past.look(moment);
    },
    end: () => {
      table.end();
      past.end();
    },
    draw: moment => [
      h("div", {class: "tools"}, h("h1", {}, "Queues"), spans(span, choose)),
      past.data && pastPlots(past.data),
      table.draw(moment),
      h(
        "form",
        {class: "send", onsubmit: openNamed},
        h(
          "label",
          {},
          h("span", {}, "Open a new or existing queue"),
          h("input", {name: "queue", required: true, dir: "auto", autocomplete: "off"}),
        ),
        h("button", {}, "Open"),
      ),
    ],
  };
}
