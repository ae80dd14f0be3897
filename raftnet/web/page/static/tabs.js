// A queue's messages: a tab for each state, with search, paging and actions.

import {actionsFor, actOnAll, actOnOne, isCeleryTask} from "./actions.js";
import {act, feed, sure} from "./ask.js";
import {h} from "./dom.js";
import {listing} from "./listing.js";
import {expand, row} from "./message.js";
import {reasonList, storage} from "./reasons.js";
import {search as searchAll} from "./search.js";
import {clock, count, figure, number} from "./text.js";

// The title, the text for an empty tab, and an explanation.
const TABS = {
  ready: ["Ready", "No messages are ready.", "In the order of delivery."],
  scheduled: [
    "Scheduled",
    "No messages are scheduled.",
    "Enqueued with a delay, the next due first.",
  ],
  retrying: [
    "Retrying",
    "No messages are waiting for a retry.",
    "Waiting for the next attempt, the next due first.",
  ],
  waiting: ["Waiting", "No jobs are waiting.", "Waiting uses no attempt. Next due first."],
  running: [
    "Running",
    "No messages are running.",
    "Leased by a consumer, the longest running first.",
  ],
  behind: ["Behind", "No messages are behind.", "Waiting for earlier messages of the same group."],
  dead: [
    "Dead",
    "No dead letters. Messages that fail too often appear here.",
    "Dead letters, in the order of delivery.",
  ],
  groups: ["Groups", "No message has a group.", "The messages of one group, in all states."],
};
const TYPING_MS = 200;
const TOUCH_MS = 10000; // a finger does not hover, so rows stay for this long after a touch

// `changed` is called after an action.
export function tabs(path, wanted, redraw, changed) {
  const api = `page/queues/${path}`;
  const list = listing(redraw);
  const others = searchAll(redraw, async () => [{path, name: found.name}]);
  const opened = new Map(), // by id: the parts of a message that are expanded
    outcomes = new Map(); // by id: the `text` and the `time` of an action's result
  let tab = Object.hasOwn(TABS, wanted ?? "") ? wanted : "ready",
    found, // the queue's details
    typed = "",
    find = "",
    typing,
    reason = null, // the chosen group
    isOwn = false, // only this queue's dead letters
    summary = null, // the feed of reasons
    shown = null, // the page on the screen, which may be older than list.page
    touched = -Infinity,
    job = null, // a bulk action
    hasBehind = false,
    hasGroups = false,
    hasWaiting = false,
    holdsDead = false;

  // The ready messages of a dead-letter queue are shown like a Dead tab.
  const kind = () => (tab === "ready" && holdsDead ? "dead" : tab);
  const source = () => `tab=${tab}${isOwn ? `&origin=${found.path}` : ""}`;
  const query = () =>
    tab === "groups"
      ? `${source()}&group=${reason?.key}&${new URLSearchParams({find})}`
      : `${source()}&${new URLSearchParams({find, reason: reason?.key ?? ""})}`;
  const hasList = () => tab !== "groups" || reason !== null;
  const reasons = reasonList(group => {
    reason = group;
    redraw();
  });

  function ask() {
    const url =
      tab === "groups"
        ? `${api}/groups`
        : kind() === "dead" && !found.limited && `${api}/reasons?${source()}`;
    if (url !== (summary?.url ?? false)) {
      summary?.end();
      summary = url ? Object.assign(feed(url, redraw), {url}) : null;
    }
    if (tab === "groups") reason ??= summary.data?.groups[0] ?? null;
    if (hasList()) list.ask(`${api}/messages?${query()}`, Boolean(find));
    others.ask(tab === "groups" ? "" : find, tab);
  }

  // Changes the address without opening the view again, so that the focus and the search stay.
  const link = (key, props, ...kids) =>
    h(
      "a",
      {
        ...props,
        href: `#/queues/${path}/${key}`,
        onclick: event => {
          if (event.ctrlKey || event.metaKey || event.shiftKey) return;
          event.preventDefault();
          if (key !== tab) history.pushState(null, "", event.currentTarget.href);
          [tab, reason, isOwn] = [key, null, false];
          redraw();
        },
      },
      kids,
    );

  // --- actions

  function refresh() {
    changed();
    summary?.again();
    redraw();
  }

  async function one(action, {id}) {
    if (outcomes.has(id)) return;
    outcomes.set(id, {text: "", time: Infinity});
    const outcome = await actOnOne(action, shown.queue.path, id);
    if (outcome) {
      outcomes.set(id, {text: outcome, time: performance.now()});
      opened.delete(id);
      const item = document.getElementById(`message-${id}`);
      if (item?.contains(document.activeElement)) item.focus({preventScroll: true});
    } else outcomes.delete(id);
    if (!shown.searched) list.again();
    refresh();
  }

  async function all(action) {
    const url = query(),
      nouns = {dead: "dead letter", behind: "held-back message", groups: "message"},
      noun = nouns[kind()] ?? `${tab} message`;
    if (found.limited) {
      const [{queue}, some] = [shown, found.tabs[tab]];
      const title = `Retry ${count(some, noun)}?`,
        text = `These are all in ${queue.name}, from any queue that uses it.`;
      if (!(await sure({title, text, button: "Retry", no: "Go back", isSafe: true}))) return;
      await act("POST", `queues/${queue.path}/redrive?limit=${some}`, {
        done: moved => `Retried ${count(Number(moved), noun)}.`,
      });
    } else {
      const filters = [
        reason &&
          `the ${tab === "groups" ? "group" : "reason"} "${reason.label}"` +
            (reason.merged ? " in any variant" : ""),
        find && `a match for "${find}"`,
      ].filter(Boolean);
      const scope = filters.length
        ? `Selected: all with ${filters.join(" and ")}.`
        : `Selected: ${isOwn ? "all from this queue" : "the whole tab"}.`;
      const its = (job = {text: "Finding messages", share: 0});
      redraw();
      await actOnAll(action, `${api}/ids?${url}`, {name: found.name, noun, scope}, job, redraw);
      job = null;
      if (!its.isConfirmed) return redraw();
      // No message has that reason now. Another group is not chosen, to prevent a wrong click.
      if (!its.isStopped && url === query() && tab !== "groups") reason = null;
    }
    list.again(true);
    refresh();
  }

  async function toggle(id, part) {
    const parts = opened.get(id) ?? {};
    await expand(parts, part, shown.queue, id);
    if (Object.keys(parts).length) opened.set(id, parts);
    else opened.delete(id);
    redraw();
  }

  // --- the list

  // Rows stay as they are while the user points at them or reads one.
  function settle() {
    const page = list.page;
    if (list.isNew || shown?.source === page) return;
    const isPointed =
      document.querySelector(".rows:hover, .rows :focus-visible") ||
      performance.now() - touched < TOUCH_MS;
    const isSame = shown && !shown.isOver && shown.messages.length > 0;
    if (isSame && list.progress === null && !shown.isPartial) {
      if (opened.size || (isPointed && page.messages.length)) return;
    }
    if (!isSame) opened.clear();
    for (const [id, outcome] of outcomes) if (outcome.time < page.began) outcomes.delete(id);
    shown = {...page, source: page, kind: kind(), isPartial: list.progress !== null};
  }

  // Keeps the rows in place if something above them appears or grows.
  function anchor() {
    const rows = document.querySelector(".rows:hover");
    const top = rows?.getBoundingClientRect().top;
    if (rows)
      queueMicrotask(() => rows.isConnected && scrollBy(0, rows.getBoundingClientRect().top - top));
  }

  const isAllowed = (action, canAct) => canAct && (!found.limited || action.route === "redrive");

  function rows(now, canAct) {
    const current = new Set(list.page.messages.map(each => each.id));
    const item = message => {
      const {id} = message;
      const gone =
        outcomes.get(id)?.text || (!shown.isOver && !current.has(id) && "No longer on this page");
      const button = action =>
        h(
          "button",
          {
            key: action.one,
            class: action.isFinal ? "danger" : null,
            disabled: !isAllowed(action, canAct) || (action.route === "redrive" && !message.origin),
            "aria-label": `${action.one}: message ${id}`,
            onclick: () => one(action, message),
          },
          action.one,
        );
      return row(message, {
        kind: shown.kind,
        path: found.path,
        now,
        opened: opened.get(id) ?? {},
        toggle: part => toggle(id, part),
        buttons: gone || actionsFor(shown.kind, message.waits, isCeleryTask(message)).map(button),
        isGone: gone,
        isLimited: found.limited,
        find,
      });
    };
    return h(
      "ol",
      {
        class: "rows",
        inert: shown.isOver,
        onpointerdown: event => event.pointerType === "touch" && (touched = performance.now()),
      },
      shown.messages.map(item),
    );
  }

  // The number of messages that the filters select, or null if it is not known.
  function selected() {
    const counted = summary?.data;
    if (!find && !reason && !isOwn) return found.tabs[tab];
    if (list.isNew || list.progress !== null) return null;
    const {isFirst, after, messages} = list.page;
    if (isFirst && after === null) return messages.length;
    if (find || !counted?.complete) return null;
    return reason
      ? (counted.groups.find(each => each.key === reason.key)?.count ?? null)
      : counted.count;
  }

  const progress = (text, share, ...more) =>
    h(
      "p",
      {key: "progress", class: "working"},
      h("progress", {value: Math.min(share, 0.99), "aria-label": "Progress"}),
      text,
      more,
    );

  function search(event) {
    typed = event.target.value;
    clearTimeout(typing);
    typing = setTimeout(() => {
      find = typed.trim();
      redraw();
    }, TYPING_MS);
    redraw();
  }

  function tools(canAct) {
    const some = selected();
    const areWorkflows = list.page?.messages.length && list.page.messages.every(it => it.waits);
    const hasCeleryTasks = list.page?.messages.some(isCeleryTask);
    const isReady = some !== 0 && !list.isNew && !list.error && typed.trim() === find;
    const button = action =>
      h(
        "button",
        {
          key: action.one,
          class: action.isFinal ? "danger" : null,
          disabled: !isReady || !isAllowed(action, canAct),
          "aria-disabled": job && "true", // not disabled, to keep the focus
          onclick: () => job || all(action),
        },
        `${action.verb} all${some === null && !found.limited ? " matches" : some ? ` ${number(some)}` : ""}`,
        action.route === "promote" && " now",
      );
    return h(
      "div",
      {class: "tools"},
      h("input", {
        id: "search",
        type: "search",
        placeholder: "Search by body, reason or id",
        "aria-label": "Search by body, reason or id",
        autocomplete: "off",
        disabled: found.limited,
        value: typed,
        oninput: search,
      }),
      h("p", {class: "actions"}, actionsFor(kind(), areWorkflows, hasCeleryTasks).map(button)),
    );
  }

  function pager() {
    const {before, messages, isFirst, after, searched} = shown;
    const isBusy = shown.isOver || list.progress !== null;
    const some = selected(),
      ids = page => String(page.messages.map(each => each.id));
    // Continues after the rows on the screen. The buttons stay enabled to keep the focus.
    const button = (label, step, isOff) =>
      h(
        "button",
        {
          key: label,
          "aria-disabled": String(isOff || isBusy),
          onclick: () => {
            if (isOff || isBusy || list.isNew) return;
            list.turn(step, shown);
            const top = document.querySelector(".tabs");
            if (top.getBoundingClientRect().top < 0) top.scrollIntoView();
          },
        },
        label,
      );
    const note = (text, label, onclick) =>
      h("span", {key: label, class: "about"}, text, h("button", {class: "plain", onclick}, label));
    const resume = () => {
      shown.isOver = true;
      redraw();
    };
    return h(
      "div",
      {class: "pager"},
      (!isFirst || after !== null) && [
        button("Previous", -1, isFirst),
        button("Next", 1, after === null),
      ],
      messages.length > 0 &&
        h(
          "span",
          {},
          `${number(before + 1)} to ${number(before + messages.length)}`,
          some >= before + messages.length && ` of ${number(some)}`,
        ),
      !isBusy &&
        (ids(shown) !== ids(list.page)
          ? note("Updates are paused while you use the list. ", "Update now", resume)
          : searched &&
            note(`Searched at ${clock(searched)}. `, "Search again", () => list.again(true))),
    );
  }

  function results(now, canAct) {
    if (shown && list.isNew) shown.isOver = true;
    settle();
    const isSearching = list.progress !== null;
    const stop = h("button", {onclick: () => (job.isStopped = true)}, "Stop");
    const elsewhere = !list.isNew && list.page.elsewhere;
    const isFiltered = find || reason || isOwn;
    return [
      job && progress(job.text, job.share, stop),
      list.error && h("p", {class: "error", role: "alert"}, list.error),
      elsewhere &&
        h(
          "p",
          {class: "elsewhere"},
          `Message ${find} is in `,
          link(elsewhere, {}, TABS[elsewhere][0]),
          ".",
        ),
      isSearching &&
        !job &&
        progress(
          `Searching: about ${Math.min(99, Math.round(100 * list.progress))} % done`,
          list.progress,
        ),
      shown
        ? [
            rows(now, canAct),
            !shown.messages.length &&
              !shown.isOver &&
              !isSearching &&
              !(found.limited && found.tabs[tab] !== 0) &&
              h(
                "p",
                {class: "empty"},
                !shown.isFirst
                  ? "No more messages."
                  : isFiltered
                    ? "No messages match."
                    : TABS[kind()][1],
              ),
            pager(),
          ]
        : !list.error && h("p", {class: "empty"}, "Loading …"),
    ];
  }

  const bar = () =>
    h(
      "nav",
      {class: "tabs", "aria-label": "Messages by state"},
      Object.entries(TABS)
        .filter(
          ([key]) => ({waiting: hasWaiting, behind: hasBehind, groups: hasGroups})[key] ?? true,
        )
        .filter(([key]) => key !== "dead" || found.dead !== null)
        .map(([key, [title]]) =>
          link(
            key,
            {key, class: `tab-${key}`, "aria-current": key === tab ? "page" : null},
            `${title} `,
            key === "groups" ? found.groups > 0 && figure(found.groups) : figure(found.tabs[key]),
          ),
        ),
    );

  function draw(details, now, canAct) {
    if (!found && wanted === "delayed")
      tab = ["retrying", "waiting"].find(key => details.tabs[key]) ?? "scheduled";
    found = details;
    if (tab === "dead" && !found.dead) tab = "ready";
    hasBehind ||= found.behind > 0 || tab === "behind"; // stays true, so that the tabs do not jump
    hasGroups ||= found.groups > 0 || tab === "groups" || !!shown?.messages.some(it => it.group);
    hasWaiting ||= found.tabs.waiting > 0 || tab === "waiting";
    holdsDead = found.holds_dead || (holdsDead && !found.ready);
    ask();
    anchor();
    const setOwn = value => {
      [isOwn, reason] = [value, null];
      redraw();
    };
    return h(
      "section",
      {key: "messages", class: "by-state"},
      h("h2", {class: "unseen"}, "Messages"),
      bar(),
      tab === "dead"
        ? storage(found, summary?.data, isOwn, setOwn)
        : h("p", {class: "about storage"}, TABS[kind()][2]),
      tab === "dead" &&
        found.dead.unlisted > 0 &&
        h(
          "p",
          {class: "bound"},
          `The dead-letter queue also has ${count(found.dead.unlisted, "leased or delayed message")}. `,
          h("a", {href: `#/queues/${found.dead.path}/running`}, "Open it"),
        ),
      found.limited &&
        h(
          "p",
          {class: "bound"},
          "Some nodes run an older version of raftnet, so only the first ready, running and dead " +
            `messages are listed. ${count(found.delayed, "message is", "messages are")} delayed. ` +
            "Upgrade all nodes to page, search, cancel or delete, and to list the other states.",
        ),
      h(
        "div",
        {class: "panel"},
        summary &&
          (found.tabs[tab] > 0 || reason) &&
          reasons(summary.data, summary.error, reason, tab === "groups"),
        hasList()
          ? h("div", {key: "list", class: "list"}, tools(canAct), results(now, canAct))
          : h("p", {class: "empty"}, summary.error || (summary.data ? TABS[tab][1] : "Counting …")),
      ),
      others.draw("Matches in other states", "There are none."),
    );
  }

  return {
    draw,
    show: key => {
      [tab, reason, isOwn] = [Object.hasOwn(TABS, key ?? "") ? key : "ready", null, false];
    },
    look: moment => {
      list.look(moment);
      summary?.look(moment);
    },
    // A bulk action that was confirmed continues in another view.
    end: () => {
      list.end();
      others.end();
      summary?.end();
      if (job && !job.isConfirmed) job.isStopped = true;
    },
  };
}
