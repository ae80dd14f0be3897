// The figures at the top of a queue's view, and their parts that the table of queues shares.

import {isLed} from "./ask.js";
import {h} from "./dom.js";
import {duration, figure, moment, rate} from "./text.js";

const CURRENT_S = 30; // data is reloaded well within this time
const POOLS = {
  idle: "Consumers are waiting for a message",
  busy: "Consumers hold messages, and none is waiting for more",
  active: "Consumers have taken messages within the last minute",
  none: "Messages are ready, but no consumer is taking them",
};

// Returns whether data that was loaded at `time` describes the present.
export const isCurrent = (moment, time) =>
  isLed(moment) && moment.findings[0].kind !== "lost" && moment.time - time < CURRENT_S;

// A queue's last known counts stay on the screen, but its other figures claim to describe the
// present.
export const withoutRates = queue => ({
  ...queue,
  in: null,
  out: null,
  failing: null,
  pool: null,
  oldest_ready_ms: null,
});

// The state of a queue's consumers. The Workers view counts them: a pool may wait several times.
export function consumers({pool}) {
  if (!pool) return figure(0, "–");
  const props = {class: `pool-${pool}`, title: POOLS[pool]};
  return pool === "idle" || pool === "busy"
    ? h("a", {...props, href: "#/workers"}, pool)
    : h("span", props, pool);
}

// The age of the oldest ready message.
export function oldest({oldest_ready_ms: ms, ready}) {
  if (!ready || ms === null) return figure(0, "–");
  return ms < 1000 ? "< 1 s" : duration(ms / 1000);
}

// In place of the failures of a queue of Celery, most of which the queue cannot count.
export const seeTasks = () => h("a", {href: "#/tasks", class: "see-tasks"}, "see Tasks");

// The leader's start is an estimate, so it is shown without seconds.
export const aboutTotals = ({totals_since: since}, hasCelery) =>
  h(
    "p",
    {class: "about totals"},
    "In/s includes dead letters and redrives. ",
    "Failed counts attempts: nacks, rejects and expired leases. Totals are since ",
    since
      ? `the leader's process started (${moment(since).slice(0, -3)}) or installed a snapshot.`
      : "the cluster was created; a leader that restarts counts from 0 again.",
    hasCelery && " Celery also acknowledges tasks that fail or retry. The Tasks view counts those.",
  );

export function figures(queue, hasGroups, isLive) {
  const data = isLive ? queue : withoutRates(queue);
  const shown = [
    ["ready", h("a", {href: `#/queues/${data.path}/ready`}, figure(data.ready))],
    ["oldest ready", oldest(data)],
    ["consumers", consumers(data)],
    hasGroups && ["groups", figure(data.groups)],
    ["in/s", figure(data.in, rate(data.in))],
    ["acknowledged", figure(data.acknowledged), data.out],
    data.celery ? ["failed", seeTasks()] : ["failed", figure(data.returned), data.failing],
  ];
  return [
    h(
      "dl",
      {class: "figures"},
      shown
        .filter(Boolean)
        .map(([title, value, speed]) =>
          h(
            "div",
            {key: title},
            h("dt", {}, title, speed !== undefined && `, ${rate(speed)}/s`),
            h("dd", {}, value),
          ),
        ),
    ),
    aboutTotals(data, data.celery),
  ];
}
