// The bar at the top of the dashboard: links to the sections, the login, and the state of the connection.

import {draw, h} from "./dom.js";
import {SECTIONS} from "./router.js";
import {clock} from "./text.js";

const bar = document.getElementById("bar");

function connectionText(moment, outage) {
  if (!outage) return `live, ${clock(moment.time)}`;
  if (outage.isLoggedOut) return "Logged out";
  return moment ? `Stale since ${clock(moment.time)}, reconnecting` : "Connecting";
}

const loginText = ({name, role}) =>
  h("span", {class: "login", title: `Logged in as ${name}`}, `${name} (${role})`);

function sectionLink({path, title}, current) {
  const props = {key: path, href: `#/${path}`, "aria-current": path === current.path && "page"};
  return h("a", props, title);
}

export function drawBar(currentSection, moment, outage) {
  const links = SECTIONS.map(section => sectionLink(section, currentSection));
  draw(
    bar,
    h("b", {}, moment?.shard ? `raftnet shard ${moment.shard}` : "raftnet"),
    h("nav", {"aria-label": "Views"}, links),
    h(
      "span",
      {class: `state ${outage ? "" : "live"}`},
      moment?.login && !outage?.isLoggedOut && loginText(moment.login),
      h("i"),
      connectionText(moment, outage),
    ),
  );
}

// Makes the dot in the bar pulse once.
export function pulse() {
  if (matchMedia("(prefers-reduced-motion: reduce)").matches) return;
  bar.querySelector(".state i")?.animate([{transform: "scale(1.6)"}, {transform: "none"}], 300);
}
