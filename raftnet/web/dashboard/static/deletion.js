// The button that deletes a queue. If something keeps the queue in use, only its settings go.

import {act} from "./acting.js";
import {sure} from "./confirm.js";
import {h} from "./dom.js";
import {say} from "./notices.js";
import {held, readAfter, readBefore} from "./queuestate.js";
import {count} from "./text.js";

const ACTION = "Delete queue";
const AND = new Intl.ListFormat("en");

const counted = (amount, noun) => amount > 0 && count(amount, noun);

// The list of queues shows such a dead-letter queue in the row of its queue.
const hasOwnDeadQueue = ({dead, path}) => dead?.path === `${path}.dead`;

// Names the things that a deletion leaves, and that keep the queue in the list. May be empty.
function remains(queue) {
  const {schedules, subscribers, topics, dead} = queue;
  const parts = [
    counted(schedules.count, "schedule"),
    counted(subscribers.count, "subscriber"),
    counted(topics.count, "subscription"),
  ];
  if (hasOwnDeadQueue(queue)) {
    const deadLetters = counted(dead.count + dead.unlisted, "dead letter");
    parts.push(deadLetters || (dead.configured && `settings for ${dead.name}`));
  }
  return AND.format(parts.filter(Boolean));
}

// Returns why the queue cannot be deleted now, or null.
function obstacle(queue) {
  if (held(queue)) return "Only an empty queue can be deleted.";
  if (queue.waiting) return "The queue cannot be deleted while consumers wait for messages.";
  if (queue.configured || !remains(queue)) return null;
  return `The queue cannot be deleted while it has ${remains(queue)}.`;
}

// The lines of the question.
function effects(queue) {
  const {own_settings: settings, dead} = queue;
  const isDeadQueueKept = dead && !hasOwnDeadQueue(queue) && dead.count + dead.unlisted > 0;
  return [
    settings.length > 0 && `These settings will be deleted: ${settings.join(", ")}.`,
    "The queue will forget its deduplication ids.",
    queue.paused && "New messages will be delivered, because the pause ends too.",
    remains(queue) && `The queue remains with default settings, and keeps ${remains(queue)}.`,
    isDeadQueueKept && `The dead letters in ${dead.name} remain.`,
  ].filter(Boolean);
}

// Returns the queue's details if they are still as the user has confirmed them, or else null.
async function recheck(confirmed) {
  try {
    const queue = await readBefore(ACTION, confirmed.path);
    if (`${effects(queue)}` === `${effects(confirmed)}`) return queue;
    say("Nothing was deleted, because the queue was changed meanwhile. Check it again.", true);
  } catch (error) {
    say(error.message, true);
  }
  return null;
}

async function confirmAndDelete(queue) {
  const isConfirmed = await sure({
    title: remains(queue) ? "Delete this queue's settings?" : "Delete this queue?",
    name: queue.name,
    button: "Delete",
    text: effects(queue).map(line => h("span", {class: "sentence-line"}, line)),
  });
  if (!isConfirmed || !(await recheck(queue))) return;
  const address = location.hash;
  // An emptied queue without settings no longer exists, but this request still removes its row.
  const isMissing = response => response.status === 404;
  const response = await act("Delete queue", "DELETE", `queues/${queue.path}`, {
    refused: isMissing,
  });
  if (!response || !(response.ok || isMissing(response))) return;
  const kept = remains((await readAfter(ACTION, queue.path)) ?? queue);
  if (kept) {
    say(`The queue now has default settings. It remains, because it has ${kept}.`);
    return;
  }
  say(response.ok ? "The queue was deleted." : "The queue was unused, and is no longer listed.");
  if (location.hash === address) location.hash = "#/queues";
}

export const deletionNote = queue =>
  obstacle(queue) && h("p", {key: "obstacle", class: "about"}, obstacle(queue));

// `reload` reads the queue again.
export function deleteButton(queue, canAct, reload) {
  const onclick = async () => {
    await confirmAndDelete(queue);
    reload();
  };
  const label = queue.configured && remains(queue) ? "Delete settings" : "Delete queue";
  const disabled = !canAct || Boolean(obstacle(queue));
  return h("button", {class: "danger", disabled, onclick}, label);
}
