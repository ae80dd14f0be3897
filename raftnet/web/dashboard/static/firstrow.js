// Enter in a search field opens the first row of that search, as soon as its result has arrived.

export const PENDING = Symbol("the search has no row yet, but is still running");

export class FirstRow {
  #isWanted = false;
  listeners; // the properties for an element around the search field

  constructor(redraw) {
    this.listeners = {
      onkeydown: ({key, target, isComposing}) => {
        if (key !== "Enter" || target.id !== "search" || isComposing) return;
        this.#isWanted = true;
        redraw();
      },
      oninput: () => {
        this.#isWanted = false;
      },
    };
  }

  // Call this in each drawing. For each list of results, in the order on the screen, pass the address
  // of its first row, or PENDING, or nothing if the list is empty.
  follow(...addresses) {
    const first = addresses.find(Boolean);
    if (!this.#isWanted || first === PENDING) return;
    this.#isWanted = false;
    if (first) location.assign(first);
  }
}
