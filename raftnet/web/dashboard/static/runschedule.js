// The action that enqueues a schedule's message now, and only the message that it has shown.

import {act} from "./acting.js";
import {get} from "./ask.js";
import {sure} from "./confirm.js";
import {h} from "./dom.js";
import {say} from "./notices.js";
import {count, visible} from "./text.js";

const exact = text => h("bdi", {class: "exact"}, text);
const PAUSED = "The queue is paused, so the message waits.";

function question({name, queue}, {text, subscribers, paused, may_be_skipped: mayBeSkipped}) {
  const copies = `This topic copies it to ${count(subscribers, "subscriber")}. `;
  return {
    title: "Enqueue this schedule's message now?",
    text: [
      ["The message of ", exact(name), " goes to ", exact(queue.name), ". "],
      subscribers ? copies : paused && `${PAUSED} `,
      mayBeSkipped && "A worker may skip it if a newer tick comes before it starts. ",
      "The next tick does not change.",
      h("code", {class: "scheduled-message", dir: "auto"}, visible(text) || "(empty)"),
    ],
    button: "Enqueue",
    isSafe: true,
  };
}

// A topic's copies have ids of their own.
function result(id, {subscribers, paused}) {
  if (subscribers)
    return `Enqueued a copy for each subscriber of the topic: ${subscribers} in all.`;
  return paused ? `Enqueued message ${id}. ${PAUSED}` : `Enqueued message ${id}.`;
}

export async function runSchedule(schedule) {
  const {queue, path} = schedule;
  const view = location.hash;
  const read = () => get(`page/schedules/${queue.path}/${path}`);
  const shown = await read().catch(error => say(`Failed: ${error.message}`, true));
  // The user may have left the view, or clicked twice, before the response came.
  if (!shown || location.hash !== view || document.querySelector("dialog[open]")) return;
  if (!(await sure(question(schedule, shown)))) return;
  const url = `queues/${queue.path}/schedules/${path}/run?sha256=${shown.sha256}`;
  const response = await act("Run schedule", "POST", url);
  if (!response?.ok) return;
  const id = (await response.text()).trim();
  // The queue may have been paused, or have become a topic, while the dialog was open.
  say(result(id, await read().catch(() => shown)));
}
