// The form for a queue's settings. Fields follow the cluster until they are edited, and only the
// edited ones are saved, unless another client has changed them meanwhile.

import {act} from "./acting.js";
import {problemOf} from "./ask.js";
import {draw, h} from "./dom.js";
import {say} from "./notices.js";
import {readAfter, readBefore} from "./queuestate.js";
import {FIELD_GROUPS, jsonMember, placeholder, storedText} from "./settingfields.js";

const NEED_DEAD_QUEUE = ["delivery-limit", "overflow"];

function storedValue(field, queue) {
  const text = storedText(field, queue);
  return `${field.label}: ${field.choices?.[text] ?? (text || placeholder(field, queue))}.`;
}

// `queue` has the settings that are stored now, or is null if they could not be read.
function savedText(fields, queue) {
  const sentences = ["The settings were saved."];
  for (const field of queue ? fields : []) {
    sentences.push(storedValue(field, queue));
    if (!queue.dead && NEED_DEAD_QUEUE.includes(field.option)) {
      sentences.push("It has no effect until you name a dead-letter queue.");
    }
  }
  return sentences.join(" ");
}

export class SettingsForm {
  #queue;
  #canAct = false;
  #edits = new Map(); // the typed texts, by field
  #seen = new Map(); // for each edited field, the stored text that the user knows
  #isSaving = false;
  #error = "";
  #element = null;

  constructor(path) {
    this.path = path;
  }

  get hasDraft() {
    return this.#edits.size > 0;
  }

  draw(queue, canAct, reloadQueue) {
    this.#queue = queue;
    this.#canAct = canAct;
    const props = {
      class: "settings",
      onsubmit: event => this.#submit(event, reloadQueue),
      made: element => {
        this.#element = element;
      },
    };
    const form = h("form", props, this.#drawContent());
    return h("details", {key: "settings"}, h("summary", {}, "Settings"), form);
  }

  #redraw() {
    draw(this.#element, this.#drawContent());
  }

  #textOf(field) {
    return this.#edits.get(field) ?? storedText(field, this.#queue);
  }

  // --- Editing

  #edit(field, text) {
    if (!this.#edits.has(field)) this.#seen.set(field, storedText(field, this.#queue));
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

  async #submit(event, reloadQueue) {
    event.preventDefault();
    if (this.#isSaving) return;
    this.#isSaving = true;
    this.#error = await this.#save([...this.#edits]).catch(error => error.message);
    this.#isSaving = false;
    this.#redraw();
    reloadQueue();
  }

  // Returns the error to show in the form, or "".
  async #save(edits) {
    const fields = edits.map(([field]) => field);
    const conflict = this.#findConflict(fields, await readBefore("Save settings", this.path));
    if (conflict) return conflict;
    const members = edits.map(([field, text]) => jsonMember(field, text));
    const response = await act("Save settings", "PUT", `queues/${this.path}`, {
      body: `{${members.join(",")}}`,
      refused: () => true, // the form shows the error
    });
    if (!response) return "";
    if (!response.ok) return `Not saved: ${await problemOf(response)}`;
    const saved = await readAfter("Save settings", this.path);
    this.#queue = saved ?? this.#queue;
    for (const [field, text] of edits) {
      this.#seen.set(field, storedText(field, this.#queue));
      // The user may have edited the field again meanwhile.
      if (this.#edits.get(field) === text) this.#edits.delete(field);
    }
    say(savedText(fields, saved));
    return "";
  }

  // Describes the fields that another client has changed, which then count as seen. May be empty.
  #findConflict(fields, queue) {
    const changed = fields.filter(field => storedText(field, queue) !== this.#seen.get(field));
    if (!changed.length) return "";
    for (const field of changed) this.#seen.set(field, storedText(field, queue));
    const values = changed.map(field => storedValue(field, queue)).join(" ");
    return `Not saved: another client has set ${values} Save again to overwrite that.`;
  }

  // --- Drawing

  #drawContent() {
    const isUnchanged = this.#edits.size === 0;
    const discard = () => this.#discard();
    // The second click of a double click would overwrite a conflict before the user has read it.
    const onclick = event => event.detail > 1 && event.preventDefault();
    return [
      Object.entries(FIELD_GROUPS).map(([title, fields]) => this.#drawGroup(title, fields)),
      this.#error && h("p", {key: "error", class: "error", role: "alert"}, this.#error),
      h(
        "p",
        {class: "buttons"},
        h(
          "button",
          {class: "main", disabled: !this.#canAct || isUnchanged, onclick},
          "Save settings",
        ),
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
