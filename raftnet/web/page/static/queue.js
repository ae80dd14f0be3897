// One queue: what it holds, who works on it, what failed, and what can be done about it. Looking
// takes nothing out.

import {h} from "./dom.js";
import {act, feed, get, outdated, say, sure} from "./ask.js";
import {figures} from "./figures.js";
import {limits, schedules, subscriptions} from "./jobs.js";
import {pastPlots, spans} from "./plot.js";
import {settings} from "./settings.js";
import {
  count,
  duration,
  moment as time,
  name,
  number,
  readable,
  size,
} from "./text.js";

const purgeable = ({ready, delayed, behind}) => ready + delayed + behind;

export function open([path], redraw) {
  const api = `queues/${path}`;
  const whole = new Map(); // the texts that were asked for in full, by message
  let span = 900;
  let hasGroups = false; // stays true, so that the figures do not jump
  const data = feed(`page/${api}`, redraw);
  const past = feed(`page/${api}/plot?span=${span}`, redraw);

  // --- messages

  async function all(message, from) {
    try {
      whole.set(message.id, (await get(`page/queues/${from}/messages/${message.id}`)).text);
    } catch (error) {
      say(error.message, true);
    }
    redraw();
  }

  function text(message, from) {
    if (message.size === 0) return h("p", {class: "text empty"}, "(empty)");
    const found = whole.get(message.id);
    return [
      h("p", {class: found ? "text" : "text short", dir: "auto"}, found ?? message.text),
      message.cut &&
        !found &&
        h(
          "button",
          {class: "plain", onclick: () => all(message, from)},
          `Show all ${size(message.size)}`,
        ),
    ];
  }

  const letter = (message, from, canAct) =>
    h(
      "li",
      {key: message.id, class: "message"},
      h(
        "div",
        {},
        message.reason &&
          h("p", {class: message.origin ? "reason" : "about", dir: "auto"}, message.reason),
        text(message, from),
        h(
          "p",
          {class: "about"},
          [
            `Message ${message.id}`,
            message.sent && `enqueued ${time(message.sent)}`,
            message.deliveries > 0 && `delivered ${count(message.deliveries, "time")}`,
            message.priority > 0 && `priority ${message.priority}`,
            message.expires && `expires ${time(message.expires)}`,
          ]
            .filter(Boolean)
            .join(" · "),
          message.group && [" · group ", name(message.group)],
          message.consumer && [" · last consumer ", name(message.consumer)],
        ),
      ),
      message.origin &&
        h(
          "button",
          {
            disabled: !canAct,
            onclick: () => redrive(from, message),
            "aria-label": `Retry message ${message.id}`,
          },
          "Retry",
        ),
    );

  async function redrive(from, message) {
    await act("POST", `queues/${from}/redrive${message ? `?ids=${message.id}` : ""}`, {
      done: moved =>
        message
          ? `Moved message ${message.id} back to its queue.`
          : `Moved ${count(Number(moved), "dead letter")} back for a retry.`,
    });
    data.again();
  }

  // A title, with the way back for so many dead letters.
  const above = (title, from, letters, canAct) =>
    h(
      "div",
      {class: "tools"},
      h("h2", {}, title),
      letters > 0 &&
        h(
          "button",
          {disabled: !canAct, onclick: () => redrive(from)},
          letters === 1 ? "Retry all" : `Retry all ${number(letters)}`,
        ),
    );

  function messages(found, canAct) {
    const {messages: first, ready, behind} = found;
    return h(
      "section",
      {},
      above("Next messages", path, first.some(each => each.origin) ? ready : 0, canAct),
      first.length
        ? h(
            "ol",
            {class: "messages"},
            first.map(each => letter(each, path, canAct)),
          )
        : h("p", {class: "empty"}, "No messages are ready."),
      ready > first.length &&
        h("p", {class: "more"}, `and ${number(ready - first.length)} more`),
      behind > 0 &&
        h(
          "p",
          {class: "more"},
          `${count(behind, "message is", "messages are")} behind: ` +
            "waiting for earlier messages of the same group.",
        ),
    );
  }

  function deadLetters({dead}, canAct) {
    if (!dead) return null;
    return h(
      "section",
      {},
      above("Dead letters", dead.path, dead.count, canAct),
      dead.messages.length
        ? h(
            "ol",
            {class: "messages"},
            dead.messages.map(each => letter(each, dead.path, canAct)),
          )
        : h("p", {class: "empty"}, "No dead letters. Messages that fail too often appear here."),
      dead.count > 0 &&
        h(
          "p",
          {class: "more"},
          "Dead letters are stored in the queue ",
          h("a", {href: `#/queues/${dead.path}`}, name(dead.name)),
          ".",
        ),
    );
  }

  function leases({leases: held}, now) {
    if (!held.length) return null;
    return h(
      "section",
      {key: "leases"},
      h("h2", {}, "Leased messages"),
      h(
        "div",
        {class: "wide", tabindex: 0},
        h(
          "table",
          {class: "plain"},
          h(
            "thead",
            {},
            h(
              "tr",
              {},
              ["Consumer", "Message", "Held for", "Expires in", "Deliveries"].map((each, at) =>
                h("th", {scope: "col", class: at ? "number" : null}, each),
              ),
            ),
          ),
          h(
            "tbody",
            {},
            held.map(lease =>
              h(
                "tr",
                {key: lease.receipt},
                h("td", {}, name(lease.consumer)),
                h("td", {class: "number"}, lease.id),
                h("td", {class: "number"}, duration(Math.max(0, now - lease.since))),
                h("td", {class: "number"}, duration(Math.max(0, lease.until - now))),
                h("td", {class: "number"}, lease.deliveries),
              ),
            ),
          ),
        ),
      ),
    );
  }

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

  async function purge(found) {
    if (
      !(await sure({
        title: "Purge this queue?",
        name: found.name,
        button: "Purge",
        text:
          `${count(purgeable(found), "message")} will be deleted. ` +
          "Leased messages are kept.",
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
        text: "The queue's settings will be deleted. The queue must be empty.",
      }))
    )
      return;
    const answer = await act("DELETE", api, {done: () => "The queue was deleted."});
    if (answer?.ok) location.hash = "#/queues";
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
          {class: "danger", disabled: !canAct || !found.configured, onclick: () => forget(found)},
          "Delete queue",
        ),
      ),
    );

  const choose = wanted => {
    span = wanted;
    past.ask(`page/${api}/plot?span=${span}`);
    redraw();
  };

  const plots = () =>
    past.data &&
    h(
      "section",
      {key: "plots"},
      h("div", {class: "tools"}, h("h2", {}, "History"), spans(span, choose)),
      pastPlots(past.data),
    );

  return {
    title: readable(path),
    back: "#/queues",
    look: moment => {
      data.look(moment);
      past.look(moment);
    },
    end: () => {
      data.end();
      past.end();
    },
    draw: (moment, canAct) => {
      const found = data.data;
      const heading = [
        h(
          "div",
          {class: "tools"},
          h("a", {href: "#/queues", class: "back"}, "Queues"),
          h("h1", {}, h("bdi", {}, readable(path))),
        ),
        data.error
          ? h("p", {class: "error", role: "alert"}, data.error)
          : found && outdated(moment, found.now),
      ];
      if (!found) return [heading, !data.error && h("p", {class: "empty"}, "Loading …")];
      hasGroups ||= found.groups > 0;
      return [
        heading,
        figures(found, hasGroups),
        limits(found),
        subscriptions(found),
        sending(canAct),
        h(
          "div",
          {class: "columns"},
          messages(found, canAct),
          (found.dead || found.leases.length > 0) &&
            h("div", {}, deadLetters(found, canAct), leases(found, moment.time)),
        ),
        schedules(found),
        plots(),
        settings(found, canAct, data.again),
        danger(found, canAct),
      ];
    },
  };
}
