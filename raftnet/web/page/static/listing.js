// One page of a tab's messages. A search continues over as many requests as it needs.

import {get, isLed, question} from "./ask.js";

const SHOWN = 25;
// A search is repeated after REST times its duration, and at most once in REST_MS.
const REST = 20;
const REST_MS = 5000;

// `page` is the last result, and `isNew` is true until there is one for the current `url`.
// `progress` is the share that has been searched, while the user waits for a search.
export function listing(redraw) {
  let url,
    isSearch,
    cursors = [], // the start of each page after the first, and the number of messages before it
    isWatched = false,
    isEnded = false,
    restUntil = 0,
    index = null, // of the log, at the last look
    isDue = false;
  const self = {page: null, isNew: true, progress: null, error: "", ask, turn, again, look, end};

  async function load(isOld) {
    const began = performance.now(),
      start = cursors.at(-1) ?? {after: "", before: 0};
    const page = {...start, messages: [], began, isFirst: !cursors.length};
    let share = 0;
    for (let requests = 1; ; requests++) {
      const found = await get(`${url}&after=${page.after}&limit=${SHOWN - page.messages.length}`);
      if (isOld() || isEnded) return;
      const messages = [...page.messages, ...found.messages];
      Object.assign(page, found, {messages, elsewhere: page.elsewhere ?? found.elsewhere});
      if (page.isFirst && messages.length >= page.total) page.after = null;
      if (page.after === null || messages.length >= SHOWN) {
        const took = performance.now() - began;
        page.searched = requests > 1 && Date.now() / 1000;
        restUntil = began + (isSearch || requests > 1 ? Math.max(REST_MS, REST * took) : 2 * took);
        break;
      }
      share += found.share;
      if (isWatched) Object.assign(self, {page: {...page}, isNew: false, progress: share});
      redraw();
    }
    if (!page.messages.length && !page.isFirst && !isWatched) return turn(-1); // it became empty
    Object.assign(self, {page, isNew: false, progress: null, error: ""});
    isWatched = false;
  }

  const asked = question(
    isOld =>
      load(isOld).catch(error => {
        if (isOld()) return;
        Object.assign(self, {error: error.message, progress: null});
        isDue = !error.isFinal;
      }),
    redraw,
  );

  function restart() {
    Object.assign(self, {isNew: true, progress: null, error: ""});
    isWatched = true;
    asked.load();
    redraw();
  }

  function ask(wanted, hasText) {
    if (wanted === url) return;
    [url, cursors, isSearch] = [wanted, [], hasText];
    restart();
  }

  function turn(step, from) {
    if (step > 0) cursors.push({after: from.after, before: from.before + from.messages.length});
    else cursors.pop();
    restart();
  }

  // With `isRestart`, goes to the first page and shows the progress.
  function again(isRestart) {
    if (!isRestart) return asked.load();
    cursors = [];
    restart();
  }

  // The leader may apply an entry after another node, so one more load follows the last change.
  let hasChanged = false;
  function look(moment) {
    isDue ||= hasChanged;
    hasChanged = moment.index !== index;
    isDue ||= hasChanged;
    index = moment.index;
    if (!url || !isDue || !isLed(moment) || asked.busy || performance.now() < restUntil) return;
    isDue = false;
    asked.load();
  }

  function end() {
    isEnded = true;
    asked.end();
  }
  return self;
}
