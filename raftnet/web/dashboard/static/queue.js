// The view of one queue: its figures, messages, history and settings.

import {feed, outdated} from "./ask.js";
import {deleteButton, deletionNote} from "./deletion.js";
import {h} from "./dom.js";
import {enqueueForm} from "./enqueueform.js";
import {figures, isCurrent} from "./figures.js";
import {JobLists, limits} from "./jobs.js";
import {errorAlert, loading} from "./parts.js";
import {pauseButton, pausedNote} from "./pausing.js";
import {pastPlots} from "./plot.js";
import {PlotFeed} from "./plotfeed.js";
import {Purge} from "./purging.js";
import {SettingsForm} from "./settings.js";
import {MessageTabs} from "./tabs.js";
import {pausedMark, readable} from "./text.js";

class QueueView {
  back = "#/queues";
  #details;
  #past;
  #messages;
  #lists;
  #settings;
  #purge;
  #mayRedirect; // without a tab in the address, NAME.dead leads to the Dead tab of NAME
  #hasGroups = false; // stays true, so that the figures do not jump

  constructor(path, tab, redraw) {
    this.title = readable(path);
    this.#details = feed(`page/queues/${path}`, redraw);
    this.#past = new PlotFeed(`page/queues/${path}/plot`, redraw);
    this.#messages = new MessageTabs(path, tab, redraw, this.#details.again);
    this.#lists = new JobLists(redraw);
    this.#settings = new SettingsForm(path);
    this.#purge = new Purge(redraw, this.#details.again);
    this.#mayRedirect = !tab;
  }

  get hasDraft() {
    return this.#settings.hasDraft;
  }

  move([, tab]) {
    this.#mayRedirect = !tab;
    this.#messages.show(tab);
    return true;
  }

  look(moment) {
    this.#details.look(moment);
    this.#past.look(moment);
    this.#messages.look(moment);
    this.#lists.look(moment);
  }

  end() {
    this.#details.end();
    this.#past.end();
    this.#messages.end();
    this.#lists.end();
    this.#purge.end();
  }

  draw(moment, canAct) {
    const {data: queue, error} = this.#details;
    const heading = this.#drawHeading(moment, canAct);
    const owner = this.#mayRedirect && queue?.owner;
    if (owner) location.replace(`#/queues/${owner.path}/dead`);
    if (!queue || owner) return [heading, !error && loading()];
    this.#mayRedirect = false;
    this.#hasGroups ||= queue.groups > 0;
    return [
      heading,
      pausedNote(queue),
      figures(queue, this.#hasGroups, !error && isCurrent(moment, queue.now)),
      limits(queue),
      this.#messages.draw(queue, moment.time, canAct),
      // Celery reads only the messages that it has published.
      !queue.celery && enqueueForm(queue, canAct, this.#details.again),
      this.#lists.draw(queue),
      this.#drawHistory(queue, moment),
      this.#settings.draw(queue, canAct, this.#details.again),
      this.#drawDangerZone(queue, canAct),
    ];
  }

  #drawHeading(moment, canAct) {
    const {data: queue, error} = this.#details;
    return [
      h(
        "div",
        {class: "tools"},
        h("a", {href: "#/queues", class: "back"}, "Queues"),
        h("h1", {}, h("bdi", {}, this.title)),
        queue && [pausedMark(queue), pauseButton(queue, canAct, this.#details.again)],
      ),
      error ? errorAlert(error) : queue && outdated(moment, queue.now),
    ];
  }

  #drawDangerZone(queue, canAct) {
    return h(
      "section",
      {key: "danger", class: "danger-zone"},
      h("h2", {}, "Danger zone"),
      h("p", {}, "These actions cannot be undone."),
      deletionNote(queue),
      h(
        "p",
        {class: "buttons"},
        this.#purge.drawButton(queue, canAct),
        deleteButton(queue, canAct, this.#details.again),
      ),
      this.#purge.drawProgress(),
    );
  }

  #drawHistory(queue, moment) {
    const past = this.#past.dataAt(moment);
    if (!past) return null;
    return h(
      "section",
      {key: "plots"},
      h("div", {class: "tools"}, h("h2", {}, "History"), this.#past.drawRanges()),
      pastPlots(past, {hasFailures: !queue.celery}),
    );
  }
}

export const open = ([path, tab], redraw) => new QueueView(path, tab, redraw);
