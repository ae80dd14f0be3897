// The headline above each view: whether the cluster is healthy, and what to do if it is not.

import {command} from "./command.js";
import {h} from "./dom.js";
import {clock, number} from "./text.js";

const title = ({link, headline}) => (link ? h("a", {href: link}, headline) : headline);

// Each step of the advice has a text, a command to copy, or both.
const advice = finding =>
  finding.steps.map(([text, typed]) => [text && h("p", {}, text), typed && command(typed)]);

// The queues of a finding that applies to several.
const affectedQueues = ({queues, more}) =>
  queues &&
  h(
    "p",
    {class: "named"},
    queues.map(({name, link, fact}) => [
      h("span", {key: link}, h("a", {href: link}, h("bdi", {}, name)), ` ${fact}`),
      " ",
    ]),
    more > 0 && h("span", {}, `and ${number(more)} more`),
  );

const otherFinding = finding =>
  h(
    "li",
    {key: finding.kind + finding.headline, class: `${finding.level} ${finding.link ? "note" : ""}`},
    h("b", {}, title(finding)),
    advice(finding),
    affectedQueues(finding),
  );

// All findings with their advice, for the views of the whole cluster.
export function fullHeadline({findings, news}) {
  const [first, ...others] = findings;
  return h(
    "section",
    {class: `sentence ${first.level}`, "aria-label": "Cluster status"},
    h("h1", {}, title(first)),
    advice(first),
    affectedQueues(first),
    news && h("p", {}, `${clock(news.time)}: ${news.text}.`),
    others.length > 0 && h("ul", {class: "findings"}, others.map(otherFinding)),
  );
}

// Only the most important problem, for the other views.
export function briefHeadline({findings: [first]}) {
  if (first.level === "well") return null;
  const link = h("a", {href: "#/"}, h("b", {}, first.headline));
  return h("p", {class: `sentence ${first.level}`}, link);
}

// Returns the moment with its outdated findings replaced by one that says that the stream is down.
export function asDisconnected(moment, {isLoggedOut, problem}) {
  let headline = `No updates since ${clock(moment.time)}.`;
  const cause = problem
    ? `The web process reports: ${problem}.`
    : "The web process is not responding.";
  let advice = `${cause} The dashboard will reconnect automatically.`;
  if (isLoggedOut) {
    headline = "Your token was revoked or has expired.";
    advice = "Reload the page to log in with another token.";
  }
  const steps = [[advice]];
  return {...moment, news: null, findings: [{kind: "lost", level: "lost", headline, steps}]};
}

export function problemCount({findings}) {
  // Advice below a green headline, such as to add nodes, is not a problem.
  if (findings[0].level === "well") return 0;
  return findings.filter(finding => finding.level !== "well").length;
}
