// The reasons of a queue's dead letters, or its largest groups, as filters with counts.

import {h} from "./dom.js";
import {clock, name, number} from "./text.js";

// The groups keep their places while the pointer or the keyboard focus is among them.
function steady(groups, before, chosen) {
  const isHeld = document.querySelector(".reasons:hover, .reasons :focus-visible");
  const kept = isHeld ? before : chosen && !groups.some(is(chosen)) ? [chosen] : [];
  const counted = kept.map(each => groups.find(is(each)) ?? {...each, count: null});
  return [...counted, ...groups.filter(each => !kept.some(is(each)))];
}

const is = group => other => other.key === group.key;

export function reasonList(choose) {
  let shown = [];
  const button = (group, label, some, chosen) =>
    h(
      "li",
      {key: group?.key ?? ""},
      h(
        "button",
        {"aria-pressed": String(group?.key === chosen?.key), onclick: () => choose(group)},
        h(
          "span",
          {dir: "auto", title: label},
          label,
          group?.merged && h("i", {}, " (several variants)"),
        ),
        h("b", {}, number(some)),
      ),
    );
  return (summary, error, chosen, areGroups) => {
    shown = summary ? steady(summary.groups, shown, chosen) : [];
    const about = text => h("p", {class: "about"}, text);
    return h(
      "div",
      {key: "reasons", class: "reasons", role: "group", "aria-labelledby": "reasons-title"},
      h("h3", {id: "reasons-title"}, areGroups ? "Largest groups" : "Reasons"),
      summary
        ? [
            h(
              "ul",
              {},
              !areGroups && button(null, "All reasons", summary.count, chosen),
              shown.map(each => button(each, each.label, each.count, chosen)),
            ),
            summary.others > 0 && about(`${number(summary.others)} more have other reasons.`),
            !summary.complete &&
              about(`Only the first ${number(summary.scanned)} dead letters were counted.`),
            summary.stale && about(`Counted at ${clock(summary.time)}.`),
          ]
        : about(error || "Counting …"),
    );
  };
}

// Says where the dead letters are stored, and whether other queues use that place too.
export function storage({path, dead}, summary, isOwn, setOwn) {
  const others = summary?.origins.filter(each => each.path !== path) ?? [];
  const own = summary?.origins.find(each => each.path === path)?.count ?? 0;
  return h(
    "p",
    {key: "storage", class: "about storage"},
    h(
      "span",
      {},
      "Dead letters are stored in the queue ",
      h("a", {href: `#/queues/${dead.path}/ready`}, name(dead.name)),
      others.length > 0 && [
        ", which is shared. It also has ",
        others
          .slice(0, 3)
          .map((each, at) => [at > 0 && ", ", `${number(each.count)} from `, name(each.name)]),
        others.length > 3 && " and others",
      ],
      ".",
    ),
    (summary?.scanned > own || isOwn) &&
      h(
        "label",
        {},
        h("input", {
          type: "checkbox",
          checked: isOwn,
          onchange: event => setOwn(event.target.checked),
        }),
        "Only from this queue",
      ),
  );
}
