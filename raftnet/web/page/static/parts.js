// Parts that the views of tasks and jobs share.

import {h} from "./dom.js";

// The address of a place in a queue's view, on the dashboard of the queue's shard.
export const address = ({path, shard}, rest) =>
  `${shard ? `?shard=${shard}` : ""}#/queues/${path}/${rest}`;

export const missing = data =>
  data.missing.map(text =>
    h("p", {class: "bound left-out text"}, `${text[0].toUpperCase()}${text.slice(1)}.`),
  );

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
    h("tbody", {}, rows.map(({cells, ...props}) => h("tr", props, cells.map(cell)))),
  );
}
