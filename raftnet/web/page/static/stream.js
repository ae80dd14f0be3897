// The server's stream of moments; ended and begun again until it works. Used by worker.js for all
// tabs, and by live.js where a browser has no shared workers.

const SILENT_MS = 5000; // the server says something every second
const AGAIN_MS = 1000;

// The query that selects the shard of this page or worker; empty for that of the web process.
const shard = new URLSearchParams(self.location.search).get("shard");
export const SHARD_QUERY = /^\d+$/.test(shard) ? `?shard=${shard}` : "";

// `tell` gets each moment, whole, and null when the stream is down. Returns what ends it.
export function follow(url, tell) {
  let source;
  let timer;
  let moment;
  const wait = (next, ms) => {
    clearTimeout(timer);
    timer = setTimeout(next, ms);
  };
  const lost = () => {
    source.close();
    tell(null);
    wait(begin, AGAIN_MS);
  };
  const begin = () => {
    moment = {};
    source = new EventSource(url);
    source.onerror = lost;
    source.onmessage = event => {
      wait(lost, SILENT_MS);
      moment = {...moment, ...JSON.parse(event.data)}; // only what has changed is sent
      tell(moment);
    };
    wait(lost, SILENT_MS);
  };
  begin();
  return () => {
    clearTimeout(timer);
    source.close();
  };
}
