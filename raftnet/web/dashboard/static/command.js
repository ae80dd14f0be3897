// A command for the terminal, with a button that copies it.

import {h} from "./dom.js";
import {say} from "./notices.js";

// Copies a command; without the right to (a page over plain HTTP), selects it.
async function copy(event) {
  const button = event.currentTarget;
  const code = button.previousElementSibling;
  try {
    await navigator.clipboard.writeText(code.textContent);
    say("Copied.");
  } catch {
    getSelection().selectAllChildren(code);
    say("Press Ctrl-C to copy the selected command.");
  }
}

export const command = text =>
  h(
    "p",
    {class: "command"},
    h("code", {}, text),
    h("button", {onclick: copy, "aria-label": `Copy: ${text}`}, "Copy"),
  );
