// The actions on messages, such as Cancel and Retry: which states have them, and their requests.

import {send} from "./acting.js";
import {get, problemOf} from "./ask.js";
import {sure} from "./confirm.js";
import {h} from "./dom.js";
import {say} from "./notices.js";
import {TABS} from "./tabbar.js";

const NOT_EXECUTED = [503, 507]; // statuses

// verb     starts questions and the labels of bulk actions
// label    the button for one message
// done     reports the result
// route    the last part of the API's path; `query` is added to its query string
// isFinal  the action cannot be undone
// effect   explains the action in a question; `caveat` is added to questions and results
// works    decides by a message's facts (messagefacts.py) whether the action is offered
// unfit    describes the other messages
const CANCEL = {
  verb: "Cancel",
  label: "Cancel",
  done: "Cancelled",
  route: "cancel",
  isFinal: true,
  works: ({tab}) => tab !== "running",
  unfit: "already running",
};
const DELETE = {...CANCEL, verb: "Delete", label: "Delete", done: "Deleted"};
const RUN = {
  verb: "Run",
  label: "Run now",
  done: "Ended the delay of",
  route: "promote",
  works: ({waits, held}) => !waits && !held,
  unfit: "waiting for a database transaction to commit",
};
const RETRY = {...RUN, verb: "Retry", label: "Retry now"};
const WAKE = {
  ...RUN,
  caveat: "A workflow only checks its sleep, event or children, and then waits again.",
};
const REDRIVE = {
  verb: "Retry",
  label: "Retry now",
  done: "Retried",
  route: "redrive",
  works: ({has_origin}) => has_origin,
  unfit: "not a dead letter",
};
export const STOP = {
  verb: "Stop",
  label: "Stop",
  done: "Stopping",
  route: "cancel",
  query: "&running=true",
  isFinal: true,
  effect: "A worker pool stops the job and its children, without a retry. This cannot be undone.",
  // No other consumer reads the request to stop. A running job has these two facts as well.
  works: ({pool, celery}) => Boolean(pool) && !celery,
  unfit: "not running in a worker pool of raftnet",
};
export const ACTIONS = {
  ready: [CANCEL],
  scheduled: [RUN, CANCEL],
  retrying: [RETRY, CANCEL],
  waiting: [WAKE, CANCEL],
  running: [STOP],
  behind: [CANCEL],
  groups: [CANCEL],
  dead: [REDRIVE, DELETE],
};

// The reasons for which an action leaves a message unchanged.
export const SKIPPED = {
  leased: "already running",
  unknown: "no longer in the queue",
  ready: "already ready",
  behind: "already waiting for a turn in the group",
  changed: "no longer selected",
  unmoved: "no longer waiting as a dead letter",
};

export const isForDeadLetters = action => ACTIONS.dead.includes(action);

// Returns the actions of a kind of tab that work on any of the messages, or all if there are none.
export const actionsFor = (kind, messages) =>
  ACTIONS[kind].filter(action => !messages.length || messages.some(action.works));

// Returns sentences about what the action leaves as it is.
export function caveatsOf(action, messages) {
  const isTask = ({is_celery}) => is_celery;
  const mayHaveChildren = ({tab, is_celery}) => tab === "waiting" && !is_celery;
  const lacksTurn = ({tab, has_group}) => tab === "scheduled" && has_group;
  return [
    action.caveat,
    action.isFinal &&
      messages.some(isTask) &&
      "Celery is not told, so a result.get() that still waits ends only at its timeout.",
    action === CANCEL &&
      messages.some(mayHaveChildren) &&
      "A workflow's children continue, unless you use Stop in the view of its job.",
    action.route === "promote" &&
      messages.some(lacksTurn) &&
      "A message of a group still waits for its turn.",
  ].filter(Boolean);
}

export const actionButton = (action, content, props) =>
  h("button", {key: action.label, class: action.isFinal ? "danger" : null, ...props}, content);

// Returns an outcome for each message, which is a key of SKIPPED if it was left unchanged. Throws
// if the request failed. The error has `isRefusal` if it is certain that nothing was changed.
export async function sendAction({label, route, query = ""}, path, ids) {
  const url = `queues/${path}/${route}?ids=${ids}${query}`;
  const response = await send(label, "POST", url, {headers: {Accept: "application/json"}});
  const result = await response
    .clone()
    .json()
    .catch(() => null);
  if (!response.ok && !result?.outcomes) {
    const isRefusal = response.status < 500 || NOT_EXECUTED.includes(response.status);
    throw Object.assign(new Error(`Failed: ${await problemOf(response)}`), {isRefusal});
  }
  if (result === null) throw new Error(`${label}: the response of the web process was cut off.`);
  if (route === "redrive") return ids.map((_, at) => (at < result ? "moved" : "unmoved"));
  return result.outcomes.map(each => each.outcome);
}

// Reads a message again after a question, and describes how it has changed, if it has.
async function changeOf(action, path, seen) {
  const shard = seen.shard ? `?shard=${seen.shard}` : "";
  let current;
  try {
    current = await get(`page/queues/${path}/messages/${seen.id}${shard}`);
  } catch (error) {
    if (error.isFinal) return null; // the action's own response says that the message is gone
    throw new Error(`Nothing was changed: ${error.message}`);
  }
  const isUnfit = current.tab === "running" && !action.works(current);
  if (isUnfit) return `is ${action.unfit}`;
  if (action === STOP) return null; // it is meant for the job, in whichever attempt
  if (current.tab !== seen.tab) return `is now in ${TABS[current.tab].title}`;
  return current.version === seen.version ? null : "has failed again";
}

// Reports the outcome, and returns the word for the message's row if the message has changed.
function reportOne(action, message, outcome) {
  const {id} = message;
  if (outcome === "unknown" && action === STOP) {
    say(`Message ${id} is no longer in the queue. If a pool still runs it, it stops now.`);
    return null;
  }
  if (outcome in SKIPPED) {
    say(`Nothing was changed: message ${id} is ${SKIPPED[outcome]}.`, true);
    return null;
  }
  const {done} = action === STOP && outcome === "cancelled" ? CANCEL : action;
  const result =
    outcome === "moved" ? `Moved message ${id} back to its queue.` : `${done} message ${id}.`;
  say([result, ...(action === WAKE ? [] : caveatsOf(action, [message]))].join(" "));
  return outcome === "promoted" ? "Delay ended" : done;
}

// `seen` is the message's row, and its `shard` if needed. A pool's own report of a job has none.
// Returns the word to show in the message's row, or nothing if the message is unchanged.
export async function actOnOne(action, path, id, seen) {
  const message = seen ?? {id};
  const effect = action.effect ?? "The message is removed for good. This cannot be undone.";
  const question = {
    title: `${action.verb} message ${id}?`,
    text: [effect, ...caveatsOf(action, [message])].join(" "),
    button: `${action.verb} message`,
    no: "Keep it",
  };
  if (action.isFinal && !(await sure(question))) return;
  try {
    const change = action.isFinal && seen && (await changeOf(action, path, seen));
    if (change) throw new Error(`Nothing was changed: message ${id} ${change}.`);
    const [outcome] = await sendAction(action, path, [id]);
    return reportOne(action, message, outcome);
  } catch (error) {
    say(error.message, true);
  }
}
