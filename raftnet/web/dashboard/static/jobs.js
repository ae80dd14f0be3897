// A queue's limits, subscriptions and schedules. A queue that has none shows nothing of this.

import {h} from "./dom.js";
import {PagedFeed} from "./pagedfeed.js";
import {errorAlert} from "./parts.js";
import {count, duration, name, number, moment as time} from "./text.js";

export const limits = ({limits: all, bound}) =>
  (all.length > 0 || bound) &&
  h(
    "p",
    {key: "limits", class: "limits"},
    all.length > 0 && `Limits: ${all.join(", ")}. `,
    bound && h("b", {class: "bound"}, `The ${bound} limit is holding back ready messages.`),
  );

const link = ({path, name: text}) =>
  h("li", {key: path}, h("a", {href: `#/queues/${path}`}, name(text)));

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

const aboutSchedules = ({late}) => [
  late > 0 && h("b", {class: "error"}, `${count(late, "schedule is", "schedules are")} late. `),
  "Ticks are shown in your browser's time zone. ",
  h("a", {href: "#/schedules"}, "All schedules"),
];

// By the field of the queue's details, which is also the last part of the list's route.
const LISTS = {
  subscribers: {
    title: "Subscribers",
    about: () => "This is a topic: new messages go to each of these queues, which you can pause.",
    item: link,
  },
  topics: {
    title: "Topics",
    about: () => "This queue gets a copy of each message enqueued to these topics.",
    item: link,
  },
  schedules: {title: "Schedules", about: aboutSchedules, item: schedule},
};

// The queue's details have the first page of each list, so only a longer list needs a feed.
export class JobLists {
  #redraw;
  #feeds = new Map();

  constructor(redraw) {
    this.#redraw = redraw;
  }

  look(moment) {
    for (const feed of this.#feeds.values()) feed.look(moment);
  }

  end() {
    for (const feed of this.#feeds.values()) feed.end();
  }

  draw(queue) {
    const subscriptions = [this.#drawList(queue, "subscribers"), this.#drawList(queue, "topics")];
    return [
      h("div", {key: "subscriptions", class: "columns"}, subscriptions),
      this.#drawList(queue, "schedules"),
    ];
  }

  #feedOf(queue, kind) {
    if (queue[kind].more && !this.#feeds.has(kind)) {
      const url = `page/queues/${queue.path}/lists?kind=${kind}`;
      this.#feeds.set(kind, new PagedFeed(url, this.#redraw, page => !page.items.length));
    }
    return this.#feeds.get(kind);
  }

  #drawList(queue, kind) {
    if (!queue[kind].count) return null;
    const {title, about, item} = LISTS[kind];
    const feed = this.#feedOf(queue, kind);
    const page = feed?.data ?? queue[kind];
    const shown = `${number(page.start + 1)} to ${number(page.start + page.items.length)}`;
    return h(
      "section",
      {key: kind, "aria-label": title},
      h("h2", {}, title),
      h("p", {class: "about"}, about(page)),
      feed?.error ? errorAlert(feed.error) : null,
      h("ul", {class: item === link ? "links" : null}, page.items.map(item)),
      feed?.data && feed.drawPager(`${shown} of ${number(page.count)}`),
    );
  }
}
