// The dashboard's entry point. It receives moments, which are snapshots of the cluster's state,
// and draws the bar, the headline and the current view.

import {drawBar, pulse} from "./bar.js";
import {draw, h} from "./dom.js";
import {asDisconnected, briefHeadline, fullHeadline, problemCount} from "./headline.js";
import {followAddress} from "./leaving.js";
import {listen} from "./live.js";
import {loading} from "./parts.js";
import {restriction} from "./rights.js";
import {Router} from "./router.js";
import {handleShortcut} from "./shortcuts.js";

const main = document.getElementById("main");
const announcement = document.getElementById("live"); // for screen readers
const dialog = document.getElementById("question");
const router = new Router(redraw);

let moment = null; // the latest one
let outage = {}; // why the stream of moments is down, or null while it is connected
let loadedVersion = null; // of the dashboard's files
let isDrawScheduled = false;

const isStale = () => moment !== null && outage !== null;

// --- Drawing

function redraw() {
  if (isDrawScheduled || document.hidden) return;
  isDrawScheduled = true;
  requestAnimationFrame(() => {
    isDrawScheduled = false;
    drawAll();
  });
}

function updateNotice() {
  const button = h("button", {onclick: () => location.reload()}, "Reload");
  return h("p", {class: "notice"}, "raftnet web was updated. ", button);
}

function drawAll() {
  document.documentElement.classList.toggle("stale", isStale());
  drawBar(router.section, moment, outage);
  if (!moment) {
    draw(main, loading());
    return;
  }
  const shown = outage ? asDisconnected(moment, outage) : moment;
  const whyDisabled = restriction(moment, router.section);
  const canAct = !outage && !whyDisabled;
  draw(announcement, shown.findings[0].headline);
  draw(
    main,
    moment.page !== loadedVersion && updateNotice(),
    whyDisabled && h("p", {class: "about"}, whyDisabled),
    router.section.hasFullHeadline ? fullHeadline(shown) : briefHeadline(shown),
    router.view.draw(shown, canAct),
  );
}

function titlePrefix() {
  if (isStale()) return "(stale) ";
  const problems = moment ? problemCount(moment) : 0;
  return problems ? `(${problems}) ` : "";
}

// The title is updated in hidden tabs too, so that they show problems.
function updateTitle() {
  const {title} = router.view;
  document.title = titlePrefix() + (title === "Overview" ? "raftnet" : `${title} – raftnet`);
}

// --- Events

// Shows the view for the current address. Returns whether only a queue's tab has changed.
function navigate() {
  dialog.close(); // its question was about the previous view
  const {isNewView, isTabChange} = router.go(location.hash);
  if (isNewView && !isTabChange) draw(main);
  if (isNewView && moment) router.view.look(moment);
  updateTitle();
  redraw();
  if (!isTabChange) scrollTo(0, 0);
  return isTabChange;
}

// `received` is a moment, or has only the field `outage` if the stream is down.
function onMoment(received) {
  outage = received.outage ?? null;
  if (!outage) {
    moment = received;
    loadedVersion ??= moment.page;
    if (!document.hidden) router.view.look(moment);
    pulse();
  }
  updateTitle();
  redraw();
}

listen(onMoment);

document.addEventListener("visibilitychange", () => {
  if (!document.hidden && moment) router.view.look(moment);
  redraw();
});

addEventListener("keydown", event => {
  if (!dialog.open) handleShortcut(event, router.view);
});

followAddress(router, () => {
  const isTabChange = navigate();
  if (!isTabChange) main.focus({preventScroll: true}); // so that a screen reader starts there
});

document.querySelector(".skip").onclick = event => {
  event.preventDefault();
  main.focus();
};

navigate();
