// The dialog that asks the user to confirm an action.

import {draw, h} from "./dom.js";

// A field can't hold line feeds, and makes spaces of them.
const typeable = text => text.replace(/[\s\p{Cc}]/gu, "");

// Asks before something is lost. With `name`, that must be typed. Resolves to true or false.
// `no` labels the button that declines. With `isSafe`, nothing is lost and nothing is red.
export function sure({title, text, name, button, no = "Cancel", isSafe = false}) {
  const dialog = document.getElementById("question");
  return new Promise(resolve => {
    let typed = "";
    const isSure = () => !name || typeable(typed) === typeable(name);
    const end = answer => {
      dialog.onclose = null;
      dialog.close();
      draw(dialog);
      resolve(answer);
    };
    const redraw = () =>
      draw(
        dialog,
        h(
          "form",
          {
            onsubmit: event => {
              event.preventDefault();
              if (isSure()) end(true);
            },
          },
          h("h2", {id: "question-title"}, title),
          h("p", {}, text),
          name &&
            h(
              "label",
              {},
              h("span", {}, "To confirm, type ", h("bdi", {class: "exact"}, name)),
              h("input", {
                autocomplete: "off",
                spellcheck: "false",
                autofocus: true,
                dir: "auto",
                oninput: event => {
                  typed = event.target.value;
                  redraw();
                },
              }),
            ),
          h(
            "p",
            {class: "buttons"},
            h("button", {type: "button", onclick: () => end(false)}, no),
            h("button", {class: isSafe ? "main" : "danger", disabled: !isSure()}, button),
          ),
        ),
      );
    redraw();
    dialog.setAttribute("aria-labelledby", "question-title");
    dialog.onclose = () => dialog.open || end(false); // if open, an earlier question was closed
    dialog.showModal();
  });
}
