// The table of queues: searched and sorted by the server, a page at a time.

import {h} from "./dom.js";
import {command, feed, outdated} from "./ask.js";
import {pastPlots, spans, spark} from "./plot.js";
import {count, encode, figure, name, number, rate} from "./text.js";

const COLUMNS = [
  ["ready", "Ready"],
  ["leased", "Leased"],
  ["delayed", "Delayed"],
  ["behind", "Behind"],
  ["waiting", "Waiting"],
  ["in", "In/s"],
  ["out", "Out/s"],
  ["", "Last 15 min"],
  ["dead_letters", "Dead letters"],
];
const UNSORTED = ["", "in", "out"];
const HINTS = {
  waiting: "Consumers waiting for a message",
  leased: "In flight: delivered but not yet acknowledged",
  behind: "Waiting for earlier messages of the same group",
};

function cell(queue, column, title) {
  const value = queue[column];
  if (!column) return h("td", {class: "line"}, spark(queue.line));
  const text = column === "in" || column === "out" ? rate(value) : number(value);
  const shown =
    column === "dead_letters" && value
      ? h("a", {href: `#/queues/${queue.path}`, class: "dead-letters"}, figure(value, text))
      : figure(value, text);
  const label = column === "dead_letters" && value === 1 ? "dead letter" : title.toLowerCase();
  return h("td", {class: `${column} ${value ? "" : "none"}`, "data-label": label}, shown);
}

const row = (queue, columns) =>
  h(
    "tr",
    {key: queue.path},
    h("th", {scope: "row"}, h("a", {href: `#/queues/${queue.path}`}, name(queue.name))),
    columns.map(([column, title]) => cell(queue, column, title)),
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

  function head([column, title]) {
    if (UNSORTED.includes(column)) return h("th", {class: column || "line", scope: "col"}, title);
    return h(
      "th",
      {scope: "col", class: column, "aria-sort": column === order ? "descending" : null},
      h(
        "button",
        {
          title: HINTS[column],
          onclick: () =>
            first(() => {
              order = column;
            }),
        },
        title,
      ),
    );
  }

  function rows({queues, behind}) {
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
      h("tbody", {}, steady(queues, table).map(queue => row(queue, columns))),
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
    if (data.queues.length) return [rows(data), pager(data)];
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
