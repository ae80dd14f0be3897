// Asks the user before a view with unsaved changes is left: by a link, the Escape key, the browser's
// history, a reload, or the closing of the tab.

import {sure} from "./confirm.js";

const QUESTION = {
  title: "Discard your changes?",
  text: "Your changes have not been saved, and will be lost if you leave.",
  button: "Discard",
  no: "Keep editing",
};

// `key` identifies the entry of the browser's history. Old browsers have none.
const currentPlace = () => ({hash: location.hash, key: window.navigation?.currentEntry?.key});

function returnTo({hash, key}) {
  if (location.hash === hash) return;
  if (key) navigation.traverseTo(key);
  else location.hash = hash;
}

// Calls `show` after each change of the address, unless the user chooses to stay. A browser need
// not let a page cancel its Back button, so the address changes first, and is restored.
export function followAddress(router, show) {
  let shown = currentPlace();
  addEventListener("hashchange", async () => {
    if (router.dropsDraft(location.hash)) {
      if (location.hash === shown.hash) {
        document.getElementById("question").close();
        return;
      }
      if (!(await sure(QUESTION))) {
        returnTo(shown);
        return;
      }
    }
    shown = currentPlace();
    show();
  });
  addEventListener("beforeunload", event => {
    if (router.view.hasDraft) event.preventDefault();
  });
}
