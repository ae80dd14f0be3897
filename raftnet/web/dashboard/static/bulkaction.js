// An action on all messages that a filter selects. It collects their ids before it changes
// anything, so the user confirms the exact number, and a message that arrives or fails again
// meanwhile is left alone.

import {caveatsOf, isForDeadLetters, SKIPPED, sendAction} from "./actions.js";
import {get} from "./ask.js";
import {sure} from "./confirm.js";
import {h} from "./dom.js";
import {say} from "./notices.js";
import {withCursor} from "./pages.js";
import {count, number} from "./text.js";

const BATCH = 500; // ids per request; nginx limits a URL to 8 KiB by default
const ORIGINS_MAX = 5; // queues that a question names
const EFFECTS = {
  redrive: "Each goes back to the queue in which it failed.",
  promote: "They no longer wait until they are due.",
  cancel: "They are removed for good. This cannot be undone.",
};

export const progressLine = (text, share, button) =>
  h(
    "p",
    {key: "progress", class: "working"},
    h("progress", {value: Math.min(share, 0.99), "aria-label": "Progress"}),
    text,
    button,
  );

// --- The question. `origins` has the number of dead letters from each queue, by its name.

function otherQueuesWarning(origins, queueName) {
  if ([...origins.keys()].every(origin => origin === queueName)) return null;
  const named = [...origins]
    .sort(([, a], [, b]) => b - a)
    .slice(0, ORIGINS_MAX)
    .map(([origin, messages]) => `${number(messages)} from ${origin}`);
  const unnamed = origins.size - named.length;
  const more = unnamed > 0 ? `, and more from ${count(unnamed, "queue")}` : "";
  return `This includes dead letters of other queues. There are ${named.join(", ")}${more}.`;
}

function ordinaryMessagesWarning(origins, total) {
  const deadLetters = [...origins.values()].reduce((sum, messages) => sum + messages, 0);
  if (total <= deadLetters) return null;
  const one = "message that is not a dead letter";
  const many = "messages that are not dead letters";
  return `This includes ${count(total - deadLetters, one, many)}.`;
}

function askToConfirm(action, {queueName, noun, description}, {ids, origins, classes, unfit}) {
  const lines = [
    description,
    unfit > 0 && `This leaves out ${number(unfit)}: ${action.unfit}.`,
    otherQueuesWarning(origins, queueName),
    isForDeadLetters(action) && ordinaryMessagesWarning(origins, ids.length),
    action.effect ?? EFFECTS[action.route],
    ...caveatsOf(action, classes),
  ];
  return sure({
    title: `${action.verb} ${count(ids.length, noun)}?`,
    text: lines.filter(Boolean).map(line => h("span", {class: "sentence-line"}, line)),
    name: action.isFinal && ids.length > 1 && queueName,
    button: `${action.verb} ${number(ids.length)}`,
    no: "Go back",
    isSafe: !action.isFinal,
  });
}

// --- The action

export class BulkAction {
  text = "Finding messages"; // describes the progress
  share = 0; // the progress, from 0 to 1
  isConfirmed = false;
  isStopped = false; // by the user, or by an error
  #action;
  #selection;
  #redraw;
  #sent = 0;
  #done = 0;
  #caveats = [];
  #skipped = new Map(); // the number of messages, by the key of SKIPPED

  // `selection` has the `url` that lists the ids, and the `queueName`, a `noun` for one message and
  // a `description` of the filter, for the question.
  constructor(action, selection, redraw) {
    this.#action = action;
    this.#selection = selection;
    this.#redraw = redraw;
  }

  stop() {
    this.isStopped = true;
  }

  // Asks the user, applies the action, and reports the result in a notice.
  async run() {
    const warnBeforeLeaving = event => event.preventDefault();
    try {
      const found = await this.#collect();
      if (this.isStopped) return;
      if (!found.ids.length) {
        const {unfit} = this.#action;
        say(found.unfit ? `Nothing was changed: each is ${unfit}.` : "No messages match any more.");
        return;
      }
      this.isConfirmed = await askToConfirm(this.#action, this.#selection, found);
      if (!this.isConfirmed) return;
      addEventListener("beforeunload", warnBeforeLeaving);
      await this.#apply(found);
    } catch (error) {
      this.stop();
      this.#report(error.message);
    } finally {
      removeEventListener("beforeunload", warnBeforeLeaving);
    }
  }

  // The server's first response fixes `until`, which excludes the messages that arrive later.
  async #collect(until = 0) {
    const ids = [];
    const classes = []; // the facts of the messages on which the action works
    const unfitIds = new Set();
    const origins = new Map();
    let page = {after: "", until};
    while (page.after !== null && !this.isStopped) {
      const {queue} = page;
      page = await get(withCursor(`${this.#selection.url}&until=${page.until}`, page.after));
      if (queue && queue.path !== page.queue.path) {
        throw new Error("The dead-letter queue was changed meanwhile. Try again.");
      }
      ids.push(...page.ids);
      for (const each of page.classes) {
        if (this.#action.works?.(each) ?? true) classes.push(each);
        else for (const id of each.ids) unfitIds.add(id);
      }
      for (const [origin, messages] of page.origins) {
        origins.set(origin, messages + (origins.get(origin) ?? 0));
      }
      this.#showProgress(`Found ${count(ids.length, "message")}`, this.share + page.share);
    }
    const fitIds = [...new Set(ids)].filter(id => !unfitIds.has(id));
    const {queue} = page;
    return {ids: fitIds, unfit: unfitIds.size, classes, origins, queue, until: page.until};
  }

  async #apply(found) {
    // A message keeps its id if it became due or failed again while the question was open.
    const current = await this.#collect(found.until);
    const stillSelected = new Set(current.ids);
    const ids = this.isStopped ? found.ids : found.ids.filter(id => stillSelected.has(id));
    if (ids.length < found.ids.length) this.#skipped.set("changed", found.ids.length - ids.length);
    // Removing the first message of a group would hand the next one to a waiting consumer.
    if (this.#action.isFinal) ids.reverse();
    this.#caveats = caveatsOf(this.#action, found.classes);
    let failure = null;
    while (this.#sent < ids.length && !this.isStopped) {
      failure = await this.#sendBatch(found.queue, ids);
    }
    const unsent = ids.length - this.#sent;
    this.#report(unsent > 0 && `Stopped before the other ${number(unsent)}.`, failure);
  }

  // Returns the text of a failure, which also stops the action.
  async #sendBatch(queue, ids) {
    const text = `${this.#action.done} ${number(this.#done)} of ${number(ids.length)}`;
    this.#showProgress(text, this.#sent / ids.length);
    const batch = ids.slice(this.#sent, this.#sent + BATCH);
    try {
      for (const outcome of await sendAction(this.#action, queue.path, batch)) this.#count(outcome);
    } catch (error) {
      this.stop();
      if (error.isRefusal) return error.message;
      this.#sent += batch.length;
      return `The outcome is unknown for ${number(batch.length)}. ${error.message}`;
    }
    this.#sent += batch.length;
  }

  #count(outcome) {
    if (outcome in SKIPPED) this.#skipped.set(outcome, (this.#skipped.get(outcome) ?? 0) + 1);
    else this.#done++;
  }

  #showProgress(text, share) {
    this.text = text;
    this.share = share;
    this.#redraw();
  }

  #report(...failures) {
    const result = `${this.#action.done} ${count(this.#done, this.#selection.noun)}.`;
    const results = this.#done ? [result, ...this.#caveats] : [];
    const skips = [...this.#skipped].map(
      ([reason, skipped]) => `Skipped ${number(skipped)}: ${SKIPPED[reason]}.`,
    );
    const problems = [...skips, ...failures.filter(Boolean)];
    say([...results, ...problems].join(" "), problems.length > 0);
  }
}
