// The button that purges a queue.

import {act} from "./acting.js";
import {caveatsOf} from "./actions.js";
import {BulkAction, progressLine} from "./bulkaction.js";
import {sure} from "./confirm.js";
import {h} from "./dom.js";
import {unleased} from "./queuestate.js";
import {count, number} from "./text.js";

const BY_ID_MAX = 10000; // a longer queue is purged without listing its messages first
const PURGE = {
  verb: "Purge",
  label: "Purge messages",
  done: "Deleted",
  route: "cancel",
  isFinal: true,
  effect: "A purge cannot be undone.",
};

function keptText({celery}) {
  const prefetched = celery ? " and prefetched" : "";
  return `Running${prefetched} messages are kept, and so is the dead-letter queue.`;
}

export class Purge {
  #redraw;
  #reload;
  #running = null; // the BulkAction

  // `reload` reads the queue again.
  constructor(redraw, reload) {
    this.#redraw = redraw;
    this.#reload = reload;
  }

  // A purge that was confirmed continues while the user is in another view.
  end() {
    if (this.#running && !this.#running.isConfirmed) this.#running.stop();
  }

  drawButton(queue, canAct) {
    const props = {
      class: "danger",
      disabled: !canAct || !unleased(queue),
      "aria-disabled": this.#running && "true", // a disabled button would lose the focus
      onclick: () => this.#purge(queue),
    };
    return h("button", props, "Purge messages");
  }

  drawProgress() {
    const running = this.#running;
    if (!running) return null;
    const stopButton = h("button", {onclick: () => running.stop()}, "Stop");
    return progressLine(running.text, running.share, stopButton);
  }

  async #purge(queue) {
    if (this.#running) return;
    if (unleased(queue) > BY_ID_MAX) await this.#purgeWhole(queue);
    else await this.#purgeById(queue);
    this.#reload();
  }

  async #purgeById(queue) {
    const selection = {
      url: `page/queues/${queue.path}/ids?tab=unleased`,
      queueName: queue.name,
      noun: "message",
      description: `${keptText(queue)} Messages that arrive later are kept too.`,
    };
    this.#running = new BulkAction(PURGE, selection, this.#redraw);
    this.#redraw();
    await this.#running.run();
    this.#running = null;
    this.#redraw();
  }

  async #purgeWhole(queue) {
    const lines = [
      `${number(unleased(queue))} messages will be deleted, and also all messages that arrive ` +
        "before you confirm.",
      keptText(queue),
      PURGE.effect,
      ...caveatsOf(PURGE, [{is_celery: queue.celery}]),
    ];
    const isConfirmed = await sure({
      title: "Purge this queue?",
      name: queue.name,
      button: "Purge",
      text: lines.map(line => h("span", {class: "sentence-line"}, line)),
    });
    if (!isConfirmed) return;
    await act("Purge messages", "DELETE", `queues/${queue.path}/messages`, {
      done: (_, headers) => `Deleted ${count(Number(headers.get("Removed")), "message")}.`,
    });
  }
}
