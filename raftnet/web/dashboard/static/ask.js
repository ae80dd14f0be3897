// Reads over HTTP. A read is repeated only after its response has arrived, so requests never pile up
// at a slow server.

import {h} from "./dom.js";
import {SHARD_QUERY} from "./stream.js";
import {clock} from "./text.js";

const QUIET_MOMENTS = 4; // so long rates are asked for after the last change
const OLD_MOMENTS = 10; // plots go on, too, when nothing happens
const ANSWER_MS = 40000; // more than the server takes

// What the server says of a refusal (problem+json), or why there was no answer.
export async function problemOf(response) {
  try {
    const {detail, title} = await response.json();
    return (detail || title).replace(/^[A-Z_]+: /, ""); // a code for programs
  } catch {
    return `the server returned ${response.status} ${response.statusText}`;
  }
}

export const isLed = ({nodes}) => !nodes || nodes.some(node => node.leads);

// Figures of that time are shown, and nobody tells newer ones.
export const outdated = (moment, time) =>
  !isLed(moment) &&
  h("p", {class: "error"}, `Last updated at ${clock(time)}. The cluster has no leader.`);

// Directs a request to the shard that is shown, unless it names one or covers all shards.
export const ofShard = path =>
  /^page\/(schedules|tasks)\?|[?&]shard=/.test(path)
    ? path
    : path + (path.includes("?") ? SHARD_QUERY.replace("?", "&") : SHARD_QUERY);

export async function read(path, headers) {
  try {
    return await fetch(ofShard(path), {headers, signal: AbortSignal.timeout(ANSWER_MS)});
  } catch {
    throw new Error("The web process is not responding.");
  }
}

export async function get(path) {
  const response = await read(path, {Accept: "application/json"});
  if (!response.ok) {
    const isFinal = response.status < 500; // the same question would get the same answer
    throw Object.assign(new Error(await problemOf(response)), {isFinal});
  }
  return response.json();
}

// Runs the async function `ask` for each `load`, one at a time. If `load` is called while `ask` is
// running, `ask` runs once more afterwards, and its argument `isOld()` returns true until then.
export function question(ask, redraw) {
  let again = false;
  let ended = false;
  const self = {
    busy: false,
    load: async () => {
      again = true;
      if (self.busy) return;
      self.busy = true;
      while (again && !ended) {
        again = false;
        await ask(() => again);
        if (!ended) redraw();
      }
      self.busy = false;
    },
    end: () => {
      ended = true;
    },
  };
  return self;
}

// Keeps the JSON of a path up to date, as `data` or `error`. `ask` changes the path, and `again`
// reloads it. `look` is called with each moment, and reloads if the data may have changed.
export function feed(path, redraw) {
  let mayPass = false; // the error may be temporary
  let loadedPath; // the path that `data` came from
  let index; // of the log, in the latest moment
  let quiet = 0; // moments since the index has changed
  const asked = question(async isOld => {
    try {
      const data = await get(path);
      if (!isOld()) [self.data, self.error, mayPass, loadedPath] = [data, "", false, path];
    } catch (error) {
      [self.error, mayPass] = [error.message, !error.isFinal];
    }
  }, redraw);
  const self = {data: null, error: "", ask, look, again: asked.load, end: asked.end};
  self.isBusy = () => asked.busy;
  self.isCurrent = () => loadedPath === path;
  function ask(wanted) {
    if (wanted !== path) {
      path = wanted;
      asked.load();
    }
  }
  function look(moment) {
    quiet = moment.index === index ? quiet + 1 : 0;
    index = moment.index;
    const isDue = self.error ? mayPass : quiet < QUIET_MOMENTS || quiet % OLD_MOMENTS === 0;
    if (isLed(moment) && isDue && !asked.busy) asked.load();
  }
  asked.load();
  return self;
}
