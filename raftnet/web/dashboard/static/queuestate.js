// What a queue's details mean for its actions, and reading them again for an action.

import {waitFor} from "./acting.js";
import {get} from "./ask.js";

export const unleased = ({ready, delayed, behind}) => ready + delayed + behind;

export const held = queue => unleased(queue) + queue.leased;

export const isTopic = queue => queue.subscribers.count > 0;

// Such a topic only copies messages, so it has no deliveries that a pause could stop.
export const isOnlyTopic = queue => isTopic(queue) && !held(queue) && !queue.topics.count;

// Returns the details before an action. Throws if they cannot be read.
export async function readBefore(action, path) {
  try {
    return await waitFor(action, get(`page/queues/${path}`));
  } catch (error) {
    throw new Error(`${action}: nothing was changed. ${error.message}`);
  }
}

// Returns the details after an action, or null if they cannot be read.
export const readAfter = (action, path) => readBefore(action, path).catch(() => null);
