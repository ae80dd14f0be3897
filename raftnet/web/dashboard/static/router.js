// Opens the view that the address names, such as #/queues/mail/dead.
//
// The module of a view exports `open(parts, redraw)`, where `parts` are the parts of the address
// after the section. It returns an object with these members:
//
// title                 the title of the browser's tab
// look(moment)          is called for each new moment, and reloads data that may have changed
// draw(moment, canAct)  returns the view's elements
// end()                 stops the view's requests
// move(parts)           optional: returns true if the view has switched to the new address itself
// hasDraft              optional: true while it has unsaved changes, so that leaving.js asks
// back                  optional: the address that the Escape key opens
// keys                  optional: handlers of keys, by the name of the key

import {open as cluster} from "./cluster.js";
import {open as workers} from "./consumers.js";
import {h} from "./dom.js";
import {open as job} from "./job.js";
import {open as keys} from "./keys.js";
import {open as log} from "./log.js";
import {open as overview} from "./overview.js";
import {open as queue} from "./queue.js";
import {open as queues} from "./queues.js";
import {open as schedules} from "./schedules.js";
import {open as task} from "./task.js";
import {open as tasks} from "./tasks.js";
import {isUnnameable} from "./text.js";

// `role` is the lowest role for the actions of a section, if that is not "write".
export const SECTIONS = [
  {path: "", title: "Overview", open: overview, role: "read", hasFullHeadline: true},
  {path: "queues", title: "Queues", open: queues},
  {path: "tasks", title: "Tasks", open: tasks},
  {path: "workers", title: "Workers", open: workers, role: "read"},
  {path: "schedules", title: "Schedules", open: schedules},
  {path: "cluster", title: "Cluster", open: cluster, role: "admin", hasFullHeadline: true},
  {path: "log", title: "Log", open: log, role: "read"},
  {path: "keys", title: "Keys", open: keys},
];

const unnameableView = name => ({
  title: name,
  look() {},
  end() {},
  draw: () =>
    h("p", {class: "empty"}, `Browsers cannot request the name "${name}". Use the command line.`),
});

// In the result, `name` is the name that the view puts into its requests, and `subject` identifies
// the queue or job that it shows.
function parseAddress(hash) {
  const [path, ...parts] = hash.replace(/^#\/?/, "").split("/");
  const section = SECTIONS.find(each => each.path === path) ?? SECTIONS[0];
  const route = {section, parts, open: section.open, name: parts.at(-1), subject: null};
  if (path === "tasks" && parts[0] && parts[1]) return {...route, open: task};
  if (path !== "queues" || !parts[0]) return route;
  if (parts[1] === "jobs") return {...route, open: job, name: parts[0], subject: parts.join("/")};
  return {...route, open: queue, name: parts[0], subject: parts[0]};
}

export class Router {
  section = SECTIONS[0];
  view = null;
  #subject = null;
  #redraw;

  constructor(redraw) {
    this.#redraw = redraw;
  }

  // Returns whether going to this address would lose unsaved changes. A queue keeps them when only
  // its tab changes.
  dropsDraft(hash) {
    const {subject} = parseAddress(hash);
    const isTabChange = subject !== null && subject === this.#subject;
    return Boolean(this.view.hasDraft) && !isTabChange;
  }

  // Returns whether it has opened a new view, and whether only a queue's tab has changed.
  go(hash) {
    const {section, parts, open, name, subject} = parseAddress(hash);
    const isTabChange = subject !== null && subject === this.#subject;
    const mayStay = section === this.section && subject === this.#subject && !isUnnameable(name);
    this.section = section;
    this.#subject = subject;
    if (mayStay && this.view?.move?.(parts)) return {isNewView: false, isTabChange};
    this.view?.end();
    this.view = isUnnameable(name) ? unnameableView(name) : open(parts, this.#redraw);
    return {isNewView: true, isTabChange};
  }
}
