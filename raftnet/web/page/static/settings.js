// The form for a queue's settings. Fields follow the cluster until they are edited, and only the
// edited ones are saved.

import {act} from "./acting.js";
import {problemOf} from "./ask.js";
import {draw, h} from "./dom.js";
import {FIELD_GROUPS, jsonMember, placeholder, storedText} from "./settingfields.js";

// The form of the queue that was shown last. It outlives the view, so unsaved edits are kept.
let currentForm = null;

class SettingsForm {
  #queue;
  #canAct = false;
  #edits = new Map(); // the typed texts, by field
  #error = "";
  #element = null;

  constructor(path) {
    this.path = path;
  }

  draw(queue, canAct, reloadQueue) {
    this.#queue = queue;
    this.#canAct = canAct;
    const props = {
      class: "settings",
      onsubmit: event => this.#save(event, reloadQueue),
      made: element => {
        this.#element = element;
      },
    };
    const form = h("form", props, this.#drawContent());
    return h("details", {key: "settings"}, h("summary", {}, "Settings"), form);
  }

  #redraw() {
    if (this === currentForm) draw(this.#element, this.#drawContent());
  }

  #textOf(field) {
    return this.#edits.get(field) ?? storedText(field, this.#queue);
  }

  // --- Editing

  #edit(field, text) {
    if (text === storedText(field, this.#queue)) this.#edits.delete(field);
    else this.#edits.set(field, text);
    if (!this.#edits.size) this.#error = "";
    this.#redraw();
  }

  #discard() {
    this.#edits.clear();
    this.#error = "";
    this.#redraw();
  }

  async #save(event, reloadQueue) {
    event.preventDefault();
    const sent = [...this.#edits];
    const members = sent.map(([field, text]) => jsonMember(field, text));
    const response = await act("Save settings", "PUT", `queues/${this.path}`, {
      body: `{${members.join(",")}}`,
      done: () => "The settings were saved.",
      refused: () => true, // the form shows the error
    });
    if (!response) return;
    if (response.ok) {
      this.#error = "";
      await reloadQueue();
      // The user may have edited a field again meanwhile.
      for (const [field, text] of sent) {
        if (this.#edits.get(field) === text) this.#edits.delete(field);
      }
    } else {
      this.#error = `Not saved: ${await problemOf(response)}`;
    }
    this.#redraw();
  }

  // --- Drawing

  #drawContent() {
    const isUnchanged = this.#edits.size === 0;
    const discard = () => this.#discard();
    return [
      Object.entries(FIELD_GROUPS).map(([title, fields]) => this.#drawGroup(title, fields)),
      this.#error && h("p", {key: "error", class: "error", role: "alert"}, this.#error),
      h(
        "p",
        {class: "buttons"},
        h("button", {class: "main", disabled: !this.#canAct || isUnchanged}, "Save settings"),
        h("button", {type: "button", disabled: isUnchanged, onclick: discard}, "Discard changes"),
      ),
    ];
  }

  #drawGroup(title, fields) {
    const supported = fields.filter(field => field.option in this.#queue.settings);
    const drawn = supported.map(field => this.#drawField(field));
    return h("fieldset", {}, h("legend", {}, title), drawn);
  }

  #drawField(field) {
    const id = `setting-${field.option}`;
    return h(
      "div",
      {key: field.option},
      h("label", {for: id}, field.label, this.#edits.has(field) && h("b", {}, "edited")),
      this.#drawControl(field, id),
      h("p", {id: `${id}-hint`, class: "about"}, field.hint),
    );
  }

  #drawControl(field, id) {
    const props = {
      id,
      value: this.#textOf(field),
      disabled: !this.#canAct,
      "aria-describedby": `${id}-hint`,
      oninput: event => this.#edit(field, event.target.value),
    };
    if (field.choices) {
      const choices = Object.entries(field.choices);
      const options = choices.map(([value, label]) => h("option", {value}, label));
      return h("select", props, options);
    }
    return h("input", {
      ...props,
      placeholder: placeholder(field, this.#queue),
      autocomplete: "off",
      autocapitalize: "off",
      spellcheck: "false",
    });
  }
}

export function settings(queue, canAct, reloadQueue) {
  if (currentForm?.path !== queue.path) currentForm = new SettingsForm(queue.path);
  return currentForm.draw(queue, canAct, reloadQueue);
}
