// What every node has written, newest first. Where nodes differ, each says what it has.

import {feed} from "./ask.js";
import {h} from "./dom.js";
import {termFill} from "./nodes.js";
import {number} from "./text.js";

const LIMIT = 100;

export function open(_, redraw) {
  let find = "",
    node = "",
    pages = [""];
  const url = () =>
    `page/log?${new URLSearchParams({
      limit: LIMIT,
      find,
      node,
      ...(pages.at(-1) && {before: pages.at(-1)}),
    })}`;
  const log = feed(url(), redraw);
  const ask = change => {
    change();
    log.ask(url());
    redraw();
  };
  const first = change =>
    ask(() => {
      change();
      pages = [""];
    });

  const entry = ({index, term, lines, absent, others}) =>
    h(
      "tr",
      {key: index, class: others.length ? "differs" : ""},
      h("th", {scope: "row", class: "number"}, number(index)),
      h("td", {}, h("span", {class: `term ${termFill(term)}`}, term)),
      h(
        "td",
        {},
        lines.map(line => h("code", {dir: "auto"}, line)),
        absent.length > 0 && h("p", {class: "about"}, `Not yet on ${absent.join(", ")}`),
        others.map(other =>
          h(
            "div",
            {key: other.nodes.join(), class: "other"},
            h("p", {}, `Different on ${other.nodes.join(", ")} (term ${other.term}):`),
            other.lines.map(line => h("code", {dir: "auto"}, line)),
          ),
        ),
      ),
    );

  return {
    title: "Log",
    look: moment => pages.length === 1 && log.look({index: moment.index}),
    end: log.end,
    draw: moment => [
      h(
        "div",
        {class: "tools"},
        h("h1", {}, "Log"),
        h("input", {
          type: "search",
          id: "search",
          placeholder: "Search ( / )",
          "aria-label": "Search the log",
          dir: "auto",
          value: find,
          oninput: event =>
            first(() => {
              find = event.target.value;
            }),
        }),
        h(
          "label",
          {},
          "Node ",
          h(
            "select",
            {
              onchange: event =>
                first(() => {
                  node = event.target.value;
                }),
            },
            h("option", {value: "", selected: !node}, "all nodes, compared"),
            moment.nodes.map(({address}) =>
              h("option", {key: address, value: address, selected: node === address}, address),
            ),
          ),
        ),
      ),
      log.error && h("p", {class: "error", role: "alert"}, log.error),
      log.data &&
        log.data.silent.length > 0 &&
        h("p", {class: "about"}, `No reply from ${log.data.silent.join(", ")}.`),
      !log.data
        ? !log.error && h("p", {class: "empty"}, "Loading …")
        : h(
            "div",
            {class: "wide", tabindex: 0},
            h(
              "table",
              {class: "log"},
              h(
                "thead",
                {},
                h(
                  "tr",
                  {},
                  h("th", {scope: "col", class: "number"}, "Entry"),
                  h("th", {scope: "col"}, "Term"),
                  h("th", {scope: "col"}, "Commands"),
                ),
              ),
              h("tbody", {}, log.data.entries.map(entry)),
            ),
          ),
      log.data &&
        !log.data.entries.length &&
        h("p", {class: "empty"}, find ? "No match in the entries searched." : "The log is empty."),
      log.data?.searched && h("p", {class: "about"}, log.data.searched),
      log.data &&
        h(
          "p",
          {class: "pager"},
          h(
            "button",
            {disabled: pages.length === 1, onclick: () => ask(() => pages.pop())},
            "Newer",
          ),
          log.data.before &&
            find &&
            h("span", {}, `searched back to entry ${number(log.data.before)}`),
          h(
            "button",
            {disabled: !log.data.before, onclick: () => ask(() => pages.push(log.data.before))},
            "Older",
          ),
        ),
    ],
  };
}
