// Programs that use the recipes of queues/other-languages.md, for long_other_languages.py, which
// saves the page's files beside this one. `node probes.mjs NAME ARGUMENT...` runs one of them.
// Each prints its events as lines of JSON, and finishes when its standard input ends.

import {mkdirSync, rmdirSync} from "node:fs";
import {text} from "node:stream/consumers";
import {setTimeout as sleep} from "node:timers/promises";
import {aborted} from "node:util";
import {consume} from "./consume.mjs";
import {withLock} from "./lock.mjs";
import {send} from "./send.mjs";
import {watch} from "./watch.mjs";

function report(event, value = true) {
  console.log(JSON.stringify([event, value]));
}

// Run `step` again and again, until the standard input ends.
async function repeat(step, pauseMs) {
  let isOver = false;
  text(process.stdin).then(() => {
    isOver = true;
  });
  for (let turn = 0; !isOver; turn++) {
    await step(turn);
    await sleep(pauseMs);
  }
}

// Work until the standard input ends. Throw if `lost` is aborted first.
async function workLong(lost) {
  await Promise.race([text(process.stdin), aborted(lost, process)]);
  if (lost.aborted) report("lost", lost.reason.message);
  lost.throwIfAborted();
}

// This takes the place of the job in mailer.mjs.
export async function job(message, lost) {
  report("started", message);
  if (message.text === "slow") await workLong(lost);
  if (message.text === "failing" && message.deliveries === 1) throw new Error("a & b #1 failed");
  report("done", message);
}

const programs = {
  produce: queue =>
    repeat(async turn => report("confirmed", [await send(queue, `${turn} é`), `${turn} é`]), 50),

  async follow(prefix) {
    for await (const keys of watch(prefix)) report("copy", Object.fromEntries(keys));
  },

  // The folder exists while somebody is inside the lock, so a second holder cannot create it.
  takeTurns(name, folder) {
    async function work(_lost, number) {
      mkdirSync(folder);
      report("number", number);
      await sleep(100);
      rmdirSync(folder);
    }
    return repeat(() => Promise.all([withLock(name, work), withLock(name, work)]), 300);
  },

  async tryEach(name) {
    const never = new AbortController().signal;
    const calls = [send(name, ""), consume(name, job, never), watch(name).next(), withLock(name)];
    for (const {reason} of await Promise.allSettled(calls)) report("status", reason.status);
  },

  hold: name =>
    withLock(name, async (lost, number) => {
      report("number", number);
      await workLong(lost).catch(() => {}); // withLock must throw by itself
    }),
};

if (import.meta.main) {
  const [name, ...values] = process.argv.slice(2);
  await programs[name](...values);
} else {
  // If mailer.mjs has no listener for a signal, the signal must still end the process.
  for (const signal of ["SIGTERM", "SIGINT"]) {
    process.prependOnceListener(signal, () => {
      report("signal");
      if (!process.listenerCount(signal)) process.kill(process.pid, signal);
    });
  }
}
