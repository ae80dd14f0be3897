// The moments of the cluster, as they come. `told` gets each, and each outage of the stream.

import {follow, SHARD_QUERY} from "./stream.js";

export function listen(told) {
  if (!window.SharedWorker) {
    listenAlone(told);
    return;
  }
  const policy = window.trustedTypes?.createPolicy("raftnet", {createScriptURL: url => url});
  const url = new URL(`worker.js${SHARD_QUERY}`, import.meta.url).href;
  let port;
  const begin = () => {
    const worker = new SharedWorker(policy ? policy.createScriptURL(url) : url, {type: "module"});
    worker.onerror = () => listenAlone(told);
    port = worker.port;
    port.onmessage = event => {
      told(event.data);
      port.postMessage("taken");
    };
  };
  begin();
  addEventListener("pagehide", () => port.postMessage("closed"));
  addEventListener("pageshow", event => event.persisted && begin());
}

// A hidden tab lets its connection go, so that the others have one.
function listenAlone(told) {
  const url = new URL(`stream${SHARD_QUERY}`, import.meta.url);
  let end = null;
  const look = () => {
    if (!document.hidden && !end) end = follow(url, told);
    else if (document.hidden && end) end = end();
  };
  document.addEventListener("visibilitychange", look);
  look();
}
