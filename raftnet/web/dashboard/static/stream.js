// The server's stream of moments; ended and begun again until it works. Used by worker.js for all
// tabs, and by live.js where a browser has no shared workers.

const SILENT_MS = 5000; // the server says something every second
const AGAIN_MS = 1000;
const UNAUTHORIZED = 401;

// The query that selects the shard of this page or worker; empty for that of the web process.
const shard = new URLSearchParams(self.location.search).get("shard");
export const SHARD_QUERY = /^\d+$/.test(shard) ? `?shard=${shard}` : "";

// An EventSource does not report why it has failed, so this requests a file beside the stream.
async function findOutage(url) {
  try {
    const options = {cache: "no-store", signal: AbortSignal.timeout(SILENT_MS)};
    const response = await fetch(new URL("icon.svg", url), options);
    if (response.status === UNAUTHORIZED) return {isLoggedOut: true};
    return {problem: (await response.json()).detail};
  } catch {
    return {};
  }
}

// `tell` gets each moment, whole, and {outage} when the stream is down. Returns what ends it.
export function follow(url, tell) {
  let source;
  let timer;
  let moment;
  let outage = {};
  const wait = (next, ms) => {
    clearTimeout(timer);
    timer = setTimeout(next, ms);
  };
  const lost = async () => {
    source.close();
    tell({outage});
    wait(begin, AGAIN_MS);
    outage = await findOutage(url); // for the next failure, if the stream stays down
  };
  const begin = () => {
    moment = {};
    source = new EventSource(url);
    source.onerror = lost;
    source.addEventListener("login", event => {
      moment.login = JSON.parse(event.data);
    });
    source.onmessage = event => {
      outage = {};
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
