// Actions on messages: on one, or on all that a tab's filters select.

import {get, problemOf, say, sure} from "./ask.js";
import {h} from "./dom.js";
import {count, number} from "./text.js";

const BATCH = 500; // ids per request; nginx limits a URL to 8 KiB by default
const action = (verb, done, route, one, isFinal) => ({verb, done, route, one, isFinal});
const CANCEL = action("Cancel", "Cancelled", "cancel", "Cancel", true);
const STOP = {
  ...action("Stop", "Stopping", "cancel", "Stop", true),
  query: "&running=true",
  effect: "A worker pool stops the job and its children, without a retry. This cannot be undone.",
};
const STILL_WAITING = "A workflow only checks its sleep, event or children, and then waits again.";
export const ACTIONS = {
  ready: [CANCEL],
  scheduled: [action("Run", "Made ready", "promote", "Run now"), CANCEL],
  retrying: [action("Retry", "Made ready", "promote", "Retry now"), CANCEL],
  waiting: [{...action("Run", "Made ready", "promote", "Run now"), caveat: STILL_WAITING}, CANCEL],
  running: [STOP],
  behind: [CANCEL],
  groups: [CANCEL],
  dead: [
    action("Retry", "Retried", "redrive", "Retry now"),
    action("Delete", "Deleted", "cancel", "Delete", true),
  ],
};
export const isCeleryTask = message => "task_id" in message;
// Promoting does not end the wait of a workflow, or of a call that is held until a commit. Only
// Celery can stop one of its tasks.
export const actionsFor = (kind, mustWait, isCelery) =>
  ACTIONS[kind]
    .filter(({route}) => !mustWait || route !== "promote")
    .filter(each => !isCelery || each !== STOP);
const EFFECTS = {
  redrive: "Each goes back to the queue in which it failed.",
  promote: "They become ready without waiting until they are due.",
  cancel: "They are removed for good. This cannot be undone.",
};
const SKIPPED = {
  leased: "already running",
  unknown: "no longer in the queue",
  ready: "already ready",
  behind: "already waiting for a turn in the group",
  changed: "no longer selected",
  unmoved: "no longer waiting as a dead letter",
};

// Returns the outcome of each message for which the action failed. Throws if the request failed.
async function send({route, query = ""}, path, ids) {
  const headers = {Accept: "application/json"};
  const response = await fetch(`queues/${path}/${route}?ids=${ids}${query}`, {
    method: "POST",
    headers,
  }).catch(() => {
    throw new Error("No response. The action may have succeeded, so check before you retry.");
  });
  const found = await response
    .clone()
    .json()
    .catch(() => null);
  if (!response.ok && !found?.outcomes) throw new Error(`Failed: ${await problemOf(response)}`);
  if (route === "redrive") return Array(Math.max(0, ids.length - found)).fill("unmoved");
  return found.outcomes.map(each => each.outcome).filter(word => word in SKIPPED);
}

// Returns the word to show in the message's row, or nothing if the message is unchanged.
export async function actOnOne(action, path, id) {
  const question = {
    title: `${action.verb} message ${id}?`,
    text: action.effect ?? "The message is removed for good. This cannot be undone.",
    button: `${action.verb} message`,
    no: "Keep it",
  };
  if (action.isFinal && !(await sure(question))) return;
  try {
    const [skipped] = await send(action, path, [id]);
    if (skipped === "unknown" && action === STOP)
      return say(`Message ${id} is no longer in the queue. If a pool still runs it, it stops now.`);
    if (skipped) return say(`Nothing was changed: message ${id} is ${SKIPPED[skipped]}.`, true);
    if (action.route === "redrive") say(`Moved message ${id} back to its queue.`);
    else say(action.isFinal ? `${action.done} message ${id}.` : `Message ${id} is ready now.`);
    return action.done;
  } catch (error) {
    say(error.message, true);
  }
}

// Collects all ids before it changes anything, so the user confirms the exact number, and a message
// that arrives or fails again meanwhile is left alone.
async function collect(url, job, redraw, until = 0) {
  const all = {ids: [], origins: new Map()};
  let found = {after: "", until};
  while (found.after !== null && !job.isStopped) {
    found = await get(`${url}&after=${found.after}&until=${found.until}`);
    if (all.queue && all.queue.path !== found.queue.path)
      throw new Error("The dead-letter queue was changed meanwhile. Try again.");
    all.queue = found.queue;
    all.ids.push(...found.ids);
    for (const [name, some] of found.origins)
      all.origins.set(name, some + (all.origins.get(name) ?? 0));
    job.text = `Found ${count(all.ids.length, "message")}`;
    job.share += found.share;
    redraw();
  }
  return {...all, until: found.until, ids: [...new Set(all.ids)]};
}

function confirm(action, {ids, origins}, {name, noun, scope}) {
  const from = [...origins]
    .sort((a, b) => b[1] - a[1])
    .map(([queue, some]) => `${number(some)} from ${queue}`);
  const isShared = [...origins.keys()].some(queue => queue !== name);
  const others = from.length > 5 ? `, and more from ${count(from.length - 5, "queue")}` : "";
  const ordinary = ids.length - [...origins.values()].reduce((sum, some) => sum + some, 0);
  return sure({
    title: `${action.verb} ${count(ids.length, noun)}?`,
    text: [
      scope,
      isShared &&
        "This includes dead letters of other queues. " +
          `There are ${from.slice(0, 5).join(", ")}${others}.`,
      ACTIONS.dead.includes(action) &&
        ordinary > 0 &&
        `This includes ${count(ordinary, "message that is not a dead letter", "messages that are not dead letters")}.`,
      action.effect ?? EFFECTS[action.route],
      action.caveat,
    ]
      .filter(Boolean)
      .map(line => h("span", {class: "sentence-line"}, line)),
    name: action.isFinal && ids.length > 1 && name,
    button: `${action.verb} ${number(ids.length)}`,
    no: "Go back",
    isSafe: !action.isFinal,
  });
}

// `job` has the progress (`text`, `share`), and the caller may set its `isStopped`.
export async function actOnAll(action, url, about, job, redraw) {
  const skipped = {};
  const warn = event => event.preventDefault();
  let done = 0,
    sent = 0,
    problem = "";
  try {
    const all = await collect(url, job, redraw);
    let {ids} = all;
    if (job.isStopped) return;
    if (!ids.length) return say("No messages match any more.");
    if (!(await confirm(action, all, about))) return;
    job.isConfirmed = true;
    addEventListener("beforeunload", warn);
    if (action.isFinal) {
      // A message keeps its id if it became due or failed again while the question was open.
      const current = new Set((await collect(url, job, redraw, all.until)).ids);
      if (job.isStopped) return;
      ids = ids.filter(id => current.has(id));
      if (ids.length < all.ids.length) skipped.changed = all.ids.length - ids.length;
    }
    while (sent < ids.length && !job.isStopped) {
      job.text = `${action.done} ${number(done)} of ${number(ids.length)}`;
      job.share = sent / ids.length;
      redraw();
      const some = ids.slice(sent, sent + BATCH);
      const failed = await send(action, all.queue.path, some);
      for (const word of failed) skipped[word] = (skipped[word] ?? 0) + 1;
      sent += some.length;
      done += some.length - failed.length;
    }
    if (sent < ids.length) problem = `Stopped before the other ${number(ids.length - sent)}.`;
  } catch (error) {
    problem = error.message;
    job.isStopped = true; // the caller keeps the selection, for another try
  } finally {
    removeEventListener("beforeunload", warn);
  }
  const notes = Object.entries(skipped).map(
    ([word, some]) => `Skipped ${number(some)}: ${SKIPPED[word]}.`,
  );
  if (problem) notes.push(problem);
  const some = count(done, about.noun);
  const result = action.route === "promote" ? `Made ${some} ready.` : `${action.done} ${some}.`;
  say(
    [...(sent ? [result, action.caveat].filter(Boolean) : []), ...notes].join(" "),
    notes.length > 0,
  );
}
