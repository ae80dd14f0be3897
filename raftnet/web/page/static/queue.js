// The view of one queue: its figures, messages, history and settings.

import {act, feed, outdated, say, sure} from "./ask.js";
import {h} from "./dom.js";
import {figures} from "./figures.js";
import {limits, schedules, subscriptions} from "./jobs.js";
import {pastPlots} from "./plot.js";
import {PlotFeed} from "./plotfeed.js";
import {settings} from "./settings.js";
import {MessageTabs} from "./tabs.js";
import {count, pausedMark, readable} from "./text.js";

const purgeable = ({ready, delayed, behind}) => ready + delayed + behind;
const isDeletable = found => found.configured || !(purgeable(found) || found.leased);

export function open([path, tab], redraw) {
  const api = `queues/${path}`;
  let hasGroups = false; // stays true, so that the figures do not jump
  const data = feed(`page/${api}`, redraw);
  const past = new PlotFeed(`page/${api}/plot`, redraw);
  const messages = new MessageTabs(path, tab, redraw, data.again);
  let mayRedirect = !tab; // NAME.dead leads to the Dead tab of NAME

  // --- actions

  async function send(event) {
    event.preventDefault();
    const form = event.target,
      {message, priority, delay} = form.elements;
    const query = new URLSearchParams();
    if (+priority.value) query.set("priority", priority.value);
    if (delay.value) query.set("delay", delay.value);
    const found = await act("POST", `${api}?${query}`, {
      body: message.value,
      done: id => `Enqueued message ${id.trim()}.`,
    });
    if (found?.ok) form.reset();
    data.again();
  }

  const sending = canAct =>
    h(
      "form",
      {class: "send", onsubmit: send},
      h(
        "label",
        {class: "grows"},
        h("span", {}, "New message"),
        h("textarea", {name: "message", rows: 2, dir: "auto", required: true, disabled: !canAct}),
      ),
      h(
        "label",
        {},
        h("span", {}, "Priority"),
        h("input", {
          name: "priority",
          type: "number",
          min: 0,
          max: 7,
          defaultValue: "0",
          disabled: !canAct,
        }),
      ),
      h(
        "label",
        {},
        h("span", {}, "Delay (e.g. 10s, 5m)"),
        h("input", {name: "delay", size: 6, placeholder: "none", disabled: !canAct}),
      ),
      h("button", {class: "main", disabled: !canAct}, "Enqueue"),
    );

  async function pause(paused) {
    await act("PUT", api, {
      body: JSON.stringify({paused}),
      done: () => (paused ? "The queue was paused." : "The queue was unpaused."),
    });
    data.again();
  }

  // Older nodes do not have the setting.
  const pausing = ({paused, settings: all}, canAct) =>
    "paused" in all &&
    h(
      "button",
      {
        class: paused ? "pause main" : "pause",
        disabled: !canAct,
        // The second click of a double click would undo the first.
        onclick: event => event.detail < 2 && pause(!paused),
      },
      paused ? "Unpause" : "Pause",
    );

  async function purge(found) {
    if (
      !(await sure({
        title: "Purge this queue?",
        name: found.name,
        button: "Purge",
        text:
          `${count(purgeable(found), "message")} will be deleted. ` + "Leased messages are kept.",
      }))
    )
      return;
    await act("DELETE", `${api}/messages`, {done: () => "The queue was purged."});
    data.again();
  }

  async function forget(found) {
    if (
      !(await sure({
        title: "Delete this queue?",
        name: found.name,
        button: "Delete",
        text:
          "The queue's settings will be deleted. The queue must be empty." +
          (found.paused ? " New messages will be delivered, because the pause ends too." : ""),
      }))
    )
      return;
    // An emptied queue without settings does not exist any more, but its row leaves only now.
    const refused = ({status}) => status === 404;
    const answer = await act("DELETE", api, {refused});
    if (!answer || !(answer.ok || refused(answer))) return;
    say("The queue was deleted.");
    location.hash = "#/queues";
  }

  const danger = (found, canAct) =>
    h(
      "section",
      {key: "danger", class: "danger-zone"},
      h("h2", {}, "Danger zone"),
      h("p", {}, "These actions cannot be undone."),
      h(
        "p",
        {class: "buttons"},
        h(
          "button",
          {
            class: "danger",
            disabled: !canAct || !purgeable(found),
            onclick: () => purge(found),
          },
          "Purge messages",
        ),
        h(
          "button",
          {class: "danger", disabled: !canAct || !isDeletable(found), onclick: () => forget(found)},
          "Delete queue",
        ),
      ),
    );

  const plots = found =>
    past.data &&
    h(
      "section",
      {key: "plots"},
      h("div", {class: "tools"}, h("h2", {}, "History"), past.drawRanges()),
      pastPlots(past.data, !found.celery),
    );

  return {
    title: readable(path),
    back: "#/queues",
    move: ([, wanted]) => {
      mayRedirect = !wanted;
      messages.show(wanted);
      return true;
    },
    look: moment => {
      data.look(moment);
      past.look(moment);
      messages.look(moment);
    },
    end: () => {
      data.end();
      past.end();
      messages.end();
    },
    draw: (moment, canAct) => {
      const found = data.data;
      const heading = [
        h(
          "div",
          {class: "tools"},
          h("a", {href: "#/queues", class: "back"}, "Queues"),
          h("h1", {}, h("bdi", {}, readable(path))),
          found && [pausedMark(found), pausing(found, canAct)],
        ),
        data.error
          ? h("p", {class: "error", role: "alert"}, data.error)
          : found && outdated(moment, found.now),
      ];
      const owner = mayRedirect && found?.owner;
      if (owner) location.replace(`#/queues/${owner.path}/dead`);
      if (!found || owner) return [heading, !data.error && h("p", {class: "empty"}, "Loading …")];
      mayRedirect = false;
      hasGroups ||= found.groups > 0;
      return [
        heading,
        found.paused &&
          h(
            "p",
            {key: "paused", class: "bound"},
            "This queue is paused, and delivers no messages. " +
              "Enqueues, running jobs and times to live continue.",
          ),
        figures(found, hasGroups),
        limits(found),
        messages.draw(found, moment.time, canAct),
        !found.celery && sending(canAct), // Celery reads only the messages that it has published
        subscriptions(found),
        schedules(found),
        plots(found),
        settings(found, canAct, data.again),
        danger(found, canAct),
      ];
    },
  };
}
