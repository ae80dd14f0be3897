// A queue's limits, subscriptions and schedules. A queue that has none shows nothing of this.

import {h} from "./dom.js";
import {duration, name, number, moment as time} from "./text.js";

const more = ({first, count}) =>
  count > first.length && h("p", {class: "more"}, `and ${number(count - first.length)} more`);

export const limits = ({limits: all, bound}) =>
  (all.length > 0 || bound) &&
  h(
    "p",
    {key: "limits", class: "limits"},
    all.length > 0 && `Limits: ${all.join(", ")}. `,
    bound && h("b", {class: "bound"}, `The ${bound} limit is holding back ready messages.`),
  );

const links = (title, about, queues) =>
  queues.count > 0 &&
  h(
    "section",
    {key: title},
    h("h2", {}, title),
    h("p", {class: "about"}, about),
    h(
      "ul",
      {class: "links"},
      queues.first.map(({path, name: text}) =>
        h("li", {key: path}, h("a", {href: `#/queues/${path}`}, name(text))),
      ),
    ),
    more(queues),
  );

export const subscriptions = ({subscribers, topics}) =>
  h(
    "div",
    {key: "subscriptions", class: "columns"},
    links("Subscribers", "This is a topic: new messages go to each of these queues.", subscribers),
    links("Topics", "This queue gets a copy of each message enqueued to these topics.", topics),
  );

const schedule = each =>
  h(
    "li",
    {key: each.name, class: "message"},
    h(
      "div",
      {},
      h("p", {}, name(each.name), " · ", h("code", {}, each.rule), " · ", name(each.zone)),
      h(
        "p",
        {class: "about"},
        each.last ? `Last tick ${time(each.last)}` : "No tick yet",
        each.next ? ` · next tick ${time(each.next)} ` : " · next tick not planned yet",
        each.late && h("b", {class: "error"}, `(${duration(each.late)} late)`),
      ),
    ),
  );

export const schedules = ({schedules: all}) =>
  all.count > 0 &&
  h(
    "section",
    {key: "schedules"},
    h("h2", {}, "Schedules"),
    h(
      "p",
      {class: "about"},
      "Ticks are shown in your browser's time zone. ",
      h("a", {href: "#/schedules"}, "All schedules"),
    ),
    h("ul", {}, all.first.map(schedule)),
    more(all),
  );
