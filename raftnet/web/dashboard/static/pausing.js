// The button that pauses a queue, and the note that says what a pause does not stop.

import {act} from "./acting.js";
import {h} from "./dom.js";
import {isOnlyTopic, isTopic} from "./queuestate.js";
import {count} from "./text.js";

const COPIES =
  "Subscribers still get their copies. To stop those deliveries, pause each subscriber.";

async function setPaused(queue, paused, reload) {
  const pausedText = isTopic(queue) ? `The queue was paused. ${COPIES}` : "The queue was paused.";
  await act("Pause or unpause", "PUT", `queues/${queue.path}`, {
    body: JSON.stringify({paused}),
    done: () => (paused ? pausedText : "The queue was unpaused."),
  });
  reload();
}

// `reload` reads the queue again.
export function pauseButton(queue, canAct, reload) {
  const {paused} = queue;
  if (!paused && isOnlyTopic(queue)) return null;
  const onclick = event => {
    // The second click of a double click would undo the first.
    if (event.detail < 2) setPaused(queue, !paused, reload);
  };
  const props = {class: paused ? "pause main" : "pause", disabled: !canAct, onclick};
  return h("button", props, paused ? "Unpause" : "Pause");
}

function pausedSentences(queue) {
  if (isOnlyTopic(queue)) return ["This topic is paused, which has no effect.", COPIES];
  const {leased, celery} = queue;
  return [
    "This queue is paused, and its consumers get no new messages.",
    "Enqueues and times to live continue.",
    leased > 0 && `The pause does not stop ${count(leased, "message")} in flight.`,
    leased > 0 && celery && "Celery workers still start the tasks that they have prefetched.",
    queue.holds_dead && "Dead letters can still be retried.",
    isTopic(queue) && COPIES,
  ];
}

export const pausedNote = queue =>
  queue.paused &&
  h("p", {key: "paused", class: "bound"}, pausedSentences(queue).filter(Boolean).join(" "));
