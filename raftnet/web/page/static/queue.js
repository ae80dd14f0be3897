// The view of one queue: its figures, messages, history and settings.

import {feed, outdated} from "./ask.js";
import {h} from "./dom.js";
import {figures} from "./figures.js";
import {limits, schedules, subscriptions} from "./jobs.js";
import {errorAlert, loading} from "./parts.js";
import {pastPlots} from "./plot.js";
import {PlotFeed} from "./plotfeed.js";
import {QueueActions} from "./queueactions.js";
import {settings} from "./settings.js";
import {MessageTabs} from "./tabs.js";
import {pausedMark, readable} from "./text.js";

const pausedNote = () =>
  h(
    "p",
    {key: "paused", class: "bound"},
    "This queue is paused, and delivers no messages. " +
      "Enqueues, running jobs and times to live continue.",
  );

class QueueView {
  back = "#/queues";
  #details;
  #past;
  #messages;
  #actions;
  #mayRedirect; // without a tab in the address, NAME.dead leads to the Dead tab of NAME
  #hasGroups = false; // stays true, so that the figures do not jump

  constructor(path, tab, redraw) {
    this.title = readable(path);
    this.#details = feed(`page/queues/${path}`, redraw);
    this.#past = new PlotFeed(`page/queues/${path}/plot`, redraw);
    this.#messages = new MessageTabs(path, tab, redraw, this.#details.again);
    this.#actions = new QueueActions(path, this.#details.again);
    this.#mayRedirect = !tab;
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
  }

  end() {
    this.#details.end();
    this.#past.end();
    this.#messages.end();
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
      queue.paused && pausedNote(),
      figures(queue, this.#hasGroups),
      limits(queue),
      this.#messages.draw(queue, moment.time, canAct),
      // Celery reads only the messages that it has published.
      !queue.celery && this.#actions.drawEnqueueForm(canAct),
      subscriptions(queue),
      schedules(queue),
      this.#drawHistory(queue),
      settings(queue, canAct, this.#details.again),
      this.#actions.drawDangerZone(queue, canAct),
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
        queue && [pausedMark(queue), this.#actions.drawPauseButton(queue, canAct)],
      ),
      error ? errorAlert(error) : queue && outdated(moment, queue.now),
    ];
  }

  #drawHistory(queue) {
    if (!this.#past.data) return null;
    return h(
      "section",
      {key: "plots"},
      h("div", {class: "tools"}, h("h2", {}, "History"), this.#past.drawRanges()),
      pastPlots(this.#past.data, !queue.celery),
    );
  }
}

export const open = ([path, tab], redraw) => new QueueView(path, tab, redraw);
