// One stream for all tabs of a browser, which has six connections for each server. A tab gets the
// next moment when it has taken the last one, so nothing piles up at one that the browser froze.

import {follow, SHARD_QUERY} from "./stream.js";

const tabs = new Set(); // port, what it was told last, whether it has taken that
let last;

function tell(tab) {
  if (!tab.isReady || tab.told === last) return;
  [tab.isReady, tab.told] = [false, last];
  tab.port.postMessage(last);
}

self.onconnect = ({ports: [port]}) => {
  const tab = {port, told: undefined, isReady: true};
  tabs.add(tab);
  port.onmessage = ({data}) => {
    if (data === "closed") return tabs.delete(tab);
    tab.isReady = true;
    tell(tab);
  };
  tell(tab);
};

follow(new URL(`stream${SHARD_QUERY}`, self.location), moment => {
  last = moment;
  tabs.forEach(tell);
});
