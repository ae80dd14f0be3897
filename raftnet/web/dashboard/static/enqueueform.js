// The form that enqueues a message.

import {act} from "./acting.js";
import {h} from "./dom.js";
import {say} from "./notices.js";
import {isTopic, readAfter} from "./queuestate.js";
import {count} from "./text.js";

function overflowNote(queue) {
  const {settings, dead} = queue;
  const hasMaximum = settings["max-messages"] !== "0" || settings["max-bytes"] !== "0";
  if (!hasMaximum || settings.overflow !== "dead-letter" || !dead) return null;
  return "If the queue is full, its oldest messages become dead letters to make room.";
}

// A topic's id is only that of the first copy, which is in another queue.
function resultText(queue, id) {
  if (!queue) return `Enqueued message ${id}.`;
  if (isTopic(queue)) {
    return `Enqueued a copy for each subscriber: ${count(queue.subscribers.count, "queue")}.`;
  }
  return [`Enqueued message ${id}.`, overflowNote(queue)].filter(Boolean).join(" ");
}

async function enqueue(event, path, reload) {
  event.preventDefault();
  const form = event.target;
  const {message, priority, delay} = form.elements;
  const query = new URLSearchParams();
  if (Number(priority.value)) query.set("priority", Number(priority.value));
  if (delay.value.trim()) query.set("delay", delay.value.trim());
  const body = message.value;
  const response = await act("Enqueue", "POST", `queues/${path}?${query}`, {body});
  reload();
  if (!response?.ok) return;
  if (message.value === body) form.reset(); // else the user is typing the next message
  const id = (await response.text()).trim();
  say(resultText(await readAfter("Enqueue", path), id));
}

// `reload` reads the queue again.
export function enqueueForm(queue, canAct, reload) {
  const disabled = !canAct;
  const field = (label, control, props = {}) => h("label", props, h("span", {}, label), control);
  const message = {name: "message", rows: 2, dir: "auto", required: true, disabled};
  const priority = {name: "priority", type: "number", min: 0, max: 7, defaultValue: "0", disabled};
  const delay = {name: "delay", size: 6, placeholder: "none", disabled};
  const note = !isTopic(queue) && overflowNote(queue);
  return [
    h(
      "form",
      {class: "send", onsubmit: event => enqueue(event, queue.path, reload)},
      field("New message", h("textarea", message), {class: "grows"}),
      field("Priority", h("input", priority)),
      field("Delay (e.g. 10s, 5m)", h("input", delay)),
      h("button", {class: "main", disabled}, "Enqueue"),
    ),
    note && h("p", {key: "overflow", class: "about"}, note),
  ];
}
