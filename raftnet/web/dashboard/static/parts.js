// Small elements and links that several views share.

import {h} from "./dom.js";
import {encode, number} from "./text.js";

export const loading = () => h("p", {class: "empty"}, "Loading …");

// Draws nothing if the text is empty.
export const errorAlert = text => text && h("p", {class: "error", role: "alert"}, text);

// The address of a place in a queue's view, on the dashboard of the queue's shard.
export const address = ({path, shard}, rest) =>
  `${shard ? `?shard=${shard}` : ""}#/queues/${path}/${rest}`;

// The address of the view of a task's jobs in a queue.
export function taskAddress({path, shard}, task) {
  const query = shard ? `?shard=${shard}` : "";
  return `${query}#/tasks/${path}/${encode(task)}`;
}

// Marks the job whose id is the searched number, which may be unrelated to an order 4711.
export const idMatch = () => [" ", h("span", {class: "id-match"}, "matched by job id")];

export const missing = data =>
  data.missing.map(text =>
    h("p", {class: "bound left-out text"}, `${text[0].toUpperCase()}${text.slice(1)}.`),
  );

// The place of a page's rows in their whole list, for a pager.
export const pagePosition = ({start, count}, rows) =>
  `${number(start + 1)} to ${number(start + rows.length)} of ${number(count)}`;

// A table whose rows become cards on a phone. A head with `onclick` sorts it.
export function table(kind, heads, rows) {
  const align = ({isNumber}) => (isNumber ? "number" : null);
  const head = each =>
    h(
      "th",
      {scope: "col", class: align(each), "aria-sort": each.sorted},
      each.onclick ? h("button", {onclick: each.onclick}, each.title) : each.title,
    );
  const cell = (content, at) =>
    at
      ? h("td", {class: align(heads[at]), "data-label": heads[at].title}, content || null)
      : h("th", {scope: "row"}, content);
  return h(
    "table",
    {key: kind, class: `cards ${kind}`},
    h("thead", {}, h("tr", {}, heads.map(head))),
    h(
      "tbody",
      {},
      rows.map(({cells, ...props}) => h("tr", props, cells.map(cell))),
    ),
  );
}
