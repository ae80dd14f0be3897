// The page: the bar, one view at a time, keys, and what happens when the stream is down.

import {open as cluster} from "./cluster.js";
import {open as workers} from "./consumers.js";
import {draw, h} from "./dom.js";
import {open as job} from "./job.js";
import {open as keys} from "./keys.js";
import {listen} from "./live.js";
import {open as log} from "./log.js";
import {open as overview, sentence} from "./overview.js";
import {open as queue} from "./queue.js";
import {open as queues} from "./queues.js";
import {open as schedules} from "./schedules.js";
import {open as task} from "./task.js";
import {open as tasks} from "./tasks.js";
import {clock, isUnnameable} from "./text.js";

const VIEWS = [
  ["", "Overview", overview],
  ["queues", "Queues", queues],
  ["tasks", "Tasks", tasks],
  ["workers", "Workers", workers],
  ["schedules", "Schedules", schedules],
  ["cluster", "Cluster", cluster],
  ["log", "Log", log],
  ["keys", "Keys", keys],
];
const bar = document.getElementById("bar"),
  main = document.getElementById("main");
const live = document.getElementById("live"),
  question = document.getElementById("question");

let moment = null; // the newest
let isLive = false;
let place = ""; // of VIEWS
let view = null;
let waits = false; // for the next frame

function redraw() {
  if (waits || document.hidden) return;
  waits = true;
  requestAnimationFrame(() => {
    waits = false;
    drawAll();
  });
}

function state() {
  if (isLive) return `live, ${clock(moment.time)}`;
  return moment ? `Stale since ${clock(moment.time)}, reconnecting` : "Connecting";
}

// Hidden tabs have one too, which tells of problems.
function drawTitle() {
  // Advice below a green headline, such as to add nodes, is no problem.
  const findings = !moment || moment.findings[0].level === "well" ? [] : moment.findings;
  const wrong = findings.filter(each => each.level !== "well").length;
  const title = view.title === "Overview" ? "raftnet" : `${view.title} – raftnet`;
  document.title = (moment && !isLive ? "(stale) " : wrong ? `(${wrong}) ` : "") + title;
}

// In the place of what is wrong, while nobody knows.
const lost = () => ({
  ...moment,
  news: null,
  findings: [
    {
      kind: "lost",
      level: "lost",
      headline: `No updates since ${clock(moment.time)}.`,
      steps: [
        ["The web process is not responding. The dashboard will reconnect automatically."],
        ...(moment.login ? [["If your token was revoked or has expired, reload to log in."]] : []),
      ],
    },
  ],
});

// What is wrong, where a view is about something else.
const brief = ({findings: [first]}) =>
  first.level !== "well" &&
  h("p", {class: `sentence ${first.level}`}, h("a", {href: "#/"}, h("b", {}, first.headline)));

function drawAll() {
  document.documentElement.classList.toggle("stale", !isLive && moment !== null);
  draw(
    bar,
    h("b", {}, moment?.shard ? `raftnet shard ${moment.shard}` : "raftnet"),
    h(
      "nav",
      {"aria-label": "Views"},
      VIEWS.map(([path, name]) =>
        h(
          "a",
          {key: path, href: `#/${path}`, "aria-current": path === place ? "page" : null},
          name,
        ),
      ),
    ),
    h(
      "span",
      {class: `state ${isLive ? "live" : ""}`},
      h("i", {
        made: node => {
          beat.dot = node;
        },
      }),
      state(),
    ),
  );
  const shown = isLive || !moment ? moment : lost();
  draw(live, shown?.findings[0].headline);
  if (!moment) return draw(main, h("p", {class: "empty"}, "Loading …"));
  const canAct = isLive && !moment.read_only;
  draw(
    main,
    moment.page !== page &&
      h(
        "p",
        {class: "notice"},
        "raftnet web was updated. ",
        h("button", {onclick: () => location.reload()}, "Reload"),
      ),
    moment.read_only && h("p", {class: "about"}, "This dashboard is read-only."),
    ["", "cluster"].includes(place) ? sentence(shown) : brief(shown),
    view.draw(shown, canAct),
  );
}

function beat() {
  if (!matchMedia("(prefers-reduced-motion: reduce)").matches) {
    beat.dot?.animate([{transform: "scale(1.6)"}, {transform: "none"}], 300);
  }
}

// --- where we are

const unnameable = name => ({
  title: name,
  look() {},
  end() {},
  draw: () =>
    h("p", {class: "empty"}, `Browsers cannot request the name "${name}". Use the command line.`),
});

let subject = null; // the path of the queue or job that is shown

// Shows the view for the address. A view with a method `move` is kept if that returns true for the
// new address. Returns whether only a queue's tab has changed.
function go() {
  question.close(); // it was about something else
  const [path = "", ...rest] = location.hash.replace(/^#\/?/, "").split("/");
  const known = VIEWS.find(([each]) => each === path) || VIEWS[0];
  const queueName = (path === "queues" && rest[0]) || null;
  const isJob = queueName !== null && rest[1] === "jobs";
  const wanted = isJob ? rest.join("/") : queueName;
  const isTab = wanted !== null && wanted === subject;
  const name = queueName ?? rest.at(-1);
  const mayStay = known[0] === place && wanted === subject && !isUnnameable(name);
  [place, subject] = [known[0], wanted];
  if (!(mayStay && view?.move?.(rest))) {
    view?.end();
    let open = isJob ? job : queueName ? queue : known[2];
    if (path === "tasks" && rest[0] && rest[1]) open = task;
    view = isUnnameable(name) ? unnameable(name) : open(rest, redraw);
    if (!isTab) draw(main);
    if (moment) view.look(moment);
  }
  drawTitle();
  redraw();
  if (!isTab) scrollTo(0, 0);
  return isTab;
}

// --- what comes

let page = null; // which version of it this is

listen(news => {
  isLive = news !== null;
  if (news) {
    moment = news;
    page ??= news.page;
    if (!document.hidden) view.look(moment);
    beat();
  }
  drawTitle();
  redraw();
});

document.addEventListener("visibilitychange", () => {
  if (!document.hidden && moment) view.look(moment);
  redraw();
});

// --- keys

addEventListener("keydown", event => {
  if (event.ctrlKey || event.metaKey || event.altKey || question.open) return;
  const types = event.target.matches("input, textarea, select");
  const search = document.getElementById("search");
  if (event.key === "/" && !types && search) {
    event.preventDefault();
    search.focus();
    search.select();
  } else if (event.key === "Escape") {
    if (event.target === search && search.value) {
      event.preventDefault();
      search.value = "";
      search.dispatchEvent(new Event("input"));
    } else if (types) event.target.blur();
    else if (view.back) location.hash = view.back;
  } else view.keys?.[event.key]?.(event);
});

document.querySelector(".skip").onclick = event => {
  event.preventDefault();
  main.focus();
};
addEventListener("hashchange", () => {
  if (!go()) main.focus({preventScroll: true}); // so that a screen reader begins there
});
go();
