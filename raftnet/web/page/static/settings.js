// A queue's settings.

import {h} from "./dom.js";
import {command} from "./ask.js";

export const settings = ({settings: all, path}) =>
  h(
    "details",
    {},
    h("summary", {}, "Settings"),
    h(
      "p",
      {class: "about"},
      "For delivery-limit, group-limit, ttl, rate and the max- settings, 0 means unlimited.",
    ),
    h(
      "dl",
      {class: "settings"},
      Object.entries(all).map(([key, value]) =>
        h("div", {key}, h("dt", {}, key), h("dd", {}, value)),
      ),
    ),
    h("p", {}, "To change a setting:"),
    command(
      `curl -X PUT -d '{"delivery-limit": 5}' ` +
        `${new URL(`queues/${path}`, location.href.split("#")[0])}`,
    ),
  );
