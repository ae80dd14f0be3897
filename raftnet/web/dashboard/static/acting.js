// Sends the requests that change the cluster. Each names its action, such as "Purge messages".

import {ofShard, problemOf} from "./ask.js";
import {say, sayMeanwhile} from "./notices.js";

const SLOW_MS = 500; // after this time, a notice says that the action is waiting
const UNKNOWN_OUTCOME = 504;
const CHECK_FIRST = "The action may have succeeded, so check before you retry.";

const pending = new Set();

// Returns the promise's result, and shows a notice while that takes long.
export async function waitFor(name, promise) {
  let endNotice = () => {};
  const timer = setTimeout(() => {
    endNotice = sayMeanwhile(`${name}: waiting for the cluster …`);
  }, SLOW_MS);
  try {
    return await promise;
  } finally {
    clearTimeout(timer);
    endNotice();
  }
}

// Returns the response. Throws if it is unknown whether the cluster has executed the request.
export async function send(name, method, path, {body, headers} = {}) {
  const url = path.startsWith("cluster/") ? ofShard(path) : path;
  const response = await waitFor(name, fetch(url, {method, body, headers})).catch(() => null);
  if (!response) throw new Error(`${name}: no response from the web process. ${CHECK_FIRST}`);
  if (response.status === UNKNOWN_OUTCOME) {
    throw new Error(`${name}: no response from the cluster. ${CHECK_FIRST}`);
  }
  return response;
}

// Sends the request, and reports the result in a notice. A double click sends it once. Returns the
// response, or null if there is none.
//
// done(text, headers)  returns the notice of a success, for the response
// refused(response)    returns true if the caller reports this refusal itself
export async function act(name, method, path, {body, headers, done, refused} = {}) {
  const request = `${method} ${path} ${body}`;
  if (pending.has(request)) return null;
  pending.add(request);
  try {
    const response = await send(name, method, path, {body, headers});
    if (response.ok) {
      if (done) say(done(await response.text(), response.headers));
    } else if (!refused?.(response)) {
      say(`Failed: ${await problemOf(response)}`, true);
    }
    return response;
  } catch (error) {
    say(error.message, true);
    return null;
  } finally {
    pending.delete(request);
  }
}
