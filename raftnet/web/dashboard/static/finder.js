// Finds jobs by a text or by their task. It asks each source of jobs in each queue, in turn.

import {get} from "./ask.js";

export const FINISHED = "finished"; // stands for all outcomes in `hasMore` and `more`
export const QUEUES = "queues"; // stands for the queues that have not been searched, likewise
const PAGE_MAX = 100; // messages in one response
export const STATES = ["running", "retrying", "waiting", "dead", "ready", "scheduled", "behind"];

function read({path, shard}, route, query = {}, encodedQuery = "") {
  const parameters = new URLSearchParams(query);
  if (shard) parameters.set("shard", shard);
  return get(`page/queues/${path}${route}?${parameters}${encodedQuery}`);
}

// --- The sources. Each calls `run.add` for a job, and `run.offerMore` if it stops at `run.limit`.

async function byId(run, queue) {
  if (!/^[1-9]\d{0,18}$/.test(run.find)) return;
  const {state, message, result, record} = await read(queue, `/jobs/${run.find}`);
  if (state === "unknown") return;
  run.add({queue, state, id: run.find, text: result, ...message, ...record});
}

async function inTabs(run, queue) {
  const {tabs, celery} = await read(queue, "");
  queue.celery ||= celery;
  for (const tab of STATES) {
    if (tabs[tab] && tab !== run.skipped) await inTab(run, queue, tab, "");
  }
}

async function inTab(run, queue, tab, after) {
  // Another queue may have a task with the same name, and share the dead-letter queue.
  const origin = run.task && tab === "dead" ? `&origin=${queue.path}` : "";
  let left = run.limit;
  while (after !== null && left > 0 && !run.isStopped) {
    const query = {tab, find: run.find, task: run.task, after, limit: Math.min(left, PAGE_MAX)};
    const page = await read(queue, "/messages", query, origin);
    for (const message of page.messages) {
      // A dead letter is ready in its dead-letter queue.
      run.add({queue, state: message.origin && tab === "ready" ? "dead" : tab, ...message});
    }
    after = page.after;
    left -= page.messages.length;
  }
  if (after === null) return;
  run.offerMore(tab, `The ${tab} jobs of ${queue.name} were`, () => inTab(run, queue, tab, after));
}

async function inHistory(run, queue, after) {
  if (queue.celery) return; // its workers keep no history
  let left = run.limit;
  do {
    const query = {find: run.find, task: run.task, limit: Math.min(left, PAGE_MAX)};
    if (after) query.after = after;
    const page = await read(queue, "/history", query);
    for (const record of page.jobs) {
      // A dead letter has a record too, and a job that was redriven may have several.
      if (!run.has(queue, record.id)) run.add({...record, queue, state: record.outcome});
    }
    after = page.after;
    left -= page.jobs.length;
    if (page.searched) run.searched = page.searched;
    if (!after) run.periods.set(queue.name, page.period);
  } while (after && left > 0 && !run.isStopped);
  if (!after) return;
  const subject = `The finished jobs of ${queue.name} were`;
  run.offerMore(FINISHED, subject, () => inHistory(run, queue, after));
}

const SOURCES = [byId, inTabs, inHistory];

// --- One search

export class Run {
  jobs = new Map(); // by queue and id, in the order in which they were found
  periods = new Map(); // by queue: how far back its history goes, or undefined if it has none
  searched = null; // which parts of a finished job the search covers, if a queue has a history
  startedAt = 0; // in seconds since 1970
  isStopped = false;
  #offers = [];
  #errors = new Map(); // by subject: why it was not searched
  #covered = new Set(); // the paths of the queues that were searched
  #reads = 0; // calls of `start` and `more` that have not ended
  #redraw;

  // `limit` is for one state of one queue. `skipped` is a state that the caller lists itself.
  constructor({find = "", task = "", limit, skipped}, redraw) {
    Object.assign(this, {find, task, limit, skipped});
    this.#redraw = redraw;
  }

  get isDone() {
    return this.startedAt > 0 && this.#reads === 0;
  }

  get error() {
    const [first = ""] = this.#errors.values();
    return this.#errors.size > 1 ? `${first} (${this.#errors.size - 1} more errors)` : first;
  }

  // `queues(run)` is an async function that returns the queues to search.
  async start(queues) {
    if (this.isStopped) return;
    this.startedAt = Date.now() / 1000;
    this.#reads += 1;
    await this.attempt("The queues were", async () => this.searchIn(await queues(this)));
    this.#reads -= 1;
    this.#redraw();
  }

  covers(queue) {
    return this.#covered.has(queue.path);
  }

  // Searches those of the queues that it has not searched yet.
  async searchIn(queues) {
    const fresh = [];
    for (const queue of queues) {
      if (!this.covers(queue)) fresh.push(queue);
      this.#covered.add(queue.path);
    }
    for (const source of SOURCES) {
      for (const queue of fresh) {
        await this.attempt(`The queue ${queue.name} was`, () => source(this, queue));
      }
    }
  }

  // Returns the result of the async function `read`. If that fails, notes the error instead.
  async attempt(subject, read) {
    if (this.isStopped) return;
    try {
      return await read();
    } catch (error) {
      const cause = error.message.replace(" Retrying automatically.", ""); // a search does not
      this.#errors.set(subject, `${subject} not searched: ${cause}`);
    }
  }

  has(queue, id) {
    return this.jobs.has(`${queue.path}/${id}`);
  }

  add(job) {
    if (job.state === this.skipped) return;
    const queue = {...job.queue, ...job.origin};
    this.jobs.set(`${queue.path}/${job.id}`, {...job, queue});
    this.#redraw();
  }

  // `readMore` is an async function that adds the next jobs in this state.
  offerMore(state, subject, readMore) {
    this.#offers.push({state, subject, readMore});
  }

  // Returns whether one of these states may have more jobs.
  hasMore(states) {
    return this.#offers.some(offer => states.includes(offer.state));
  }

  async more(states) {
    const taken = this.#offers.filter(offer => states.includes(offer.state));
    this.#offers = this.#offers.filter(offer => !taken.includes(offer));
    this.#reads += 1;
    this.#redraw();
    for (const offer of taken) {
      this.#errors.delete(offer.subject);
      await this.attempt(offer.subject, offer.readMore);
      if (this.#errors.has(offer.subject)) this.#offers.push(offer); // the user may try again
    }
    this.#reads -= 1;
    this.#redraw();
  }
}
