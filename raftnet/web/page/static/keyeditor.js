// The editor of one key. It keeps the user's draft, and shows a conflict if another client changes
// the key meanwhile.

import {ofShard} from "./ask.js";
import {sure} from "./confirm.js";
import {h} from "./dom.js";
import {errorAlert, loading} from "./parts.js";
import {StoredKey} from "./storedkey.js";
import {readable, size} from "./text.js";

function describe({value, node}) {
  if (value.version) return `Version ${value.version}, ${size(value.size)}`;
  if (node) return "This key does not exist on this node.";
  return "This key does not exist yet. Save to create it.";
}

export class KeyEditor {
  #path;
  #redraw;
  #onChange;
  #stored;
  #draft = null; // the typed text, or null if the user has not changed the value
  #baseVersion = 0; // the version that the draft replaces

  // `path` is the escaped key. `onChange` gets the text that was saved, or null after a deletion.
  constructor(path, redraw, onChange) {
    this.#path = path;
    this.#redraw = redraw;
    this.#onChange = onChange;
    this.#stored = new StoredKey(path, redraw, value => this.#dropDraftIfEqual(value.text));
  }

  look(moment) {
    this.#stored.look(moment);
  }

  end() {
    this.#stored.end();
  }

  draw(moment, canAct) {
    const {value, error} = this.#stored;
    return h(
      "section",
      {key: this.#path, class: "editor"},
      h("h2", {}, h("bdi", {}, readable(this.#path))),
      h("label", {}, "Read from ", this.#drawNodeChoice(moment.nodes)),
      errorAlert(error),
      value ? this.#drawForm(canAct) : !error && loading(),
    );
  }

  // --- Editing

  get #text() {
    return this.#draft ?? this.#stored.value.text;
  }

  get #hasConflict() {
    return this.#draft !== null && this.#stored.value.version !== this.#baseVersion;
  }

  get #canSave() {
    if (this.#draft === null) return this.#stored.value.version === 0; // creates an empty key
    return !this.#hasConflict;
  }

  #type(text) {
    if (this.#draft === null) this.#baseVersion = this.#stored.value.version;
    this.#draft = text;
    this.#redraw();
  }

  #dropDraftIfEqual(storedText) {
    if (this.#draft === storedText) this.#draft = null;
  }

  #useTheirs() {
    this.#draft = null;
    this.#redraw();
  }

  #keepMine() {
    this.#baseVersion = this.#stored.value.version;
    this.#redraw();
  }

  async #save(event) {
    event.preventDefault();
    const text = this.#text;
    const version = this.#draft === null ? this.#stored.value.version : this.#baseVersion;
    const isSaved = await this.#stored.save(text, version);
    if (isSaved) {
      this.#baseVersion = this.#stored.value.version;
      this.#dropDraftIfEqual(text); // the user may have typed more meanwhile
      this.#onChange(text);
    }
    this.#stored.reload();
  }

  async #delete() {
    const isConfirmed = await sure({
      title: "Delete this key?",
      name: readable(this.#path),
      button: "Delete",
      text: "The key and its value will be deleted permanently.",
    });
    if (!isConfirmed) return;
    const isDeleted = await this.#stored.delete();
    this.#stored.reload();
    if (isDeleted) this.#onChange(null);
  }

  // --- Drawing

  #drawNodeChoice(nodes) {
    const chosen = this.#stored.node;
    const option = ({address}) =>
      h("option", {key: address, value: address, selected: address === chosen}, address);
    return h(
      "select",
      {onchange: event => this.#stored.readFrom(event.target.value)},
      h("option", {value: "", selected: !chosen}, "the cluster"),
      nodes.filter(node => !node.error).map(option),
    );
  }

  // A single node's copy of the key cannot be edited.
  #drawForm(canAct) {
    const {value, node} = this.#stored;
    return h(
      "form",
      {onsubmit: event => this.#save(event)},
      h("p", {class: "about"}, describe(this.#stored)),
      value.text === null ? this.#drawDownload() : this.#drawTextArea(canAct && !node),
      this.#hasConflict && this.#drawConflict(value),
      !node && this.#drawButtons(value, canAct),
    );
  }

  #drawTextArea(isEditable) {
    const area = h("textarea", {
      rows: 12,
      dir: "auto",
      class: "value",
      value: this.#text,
      readonly: !isEditable,
      oninput: event => this.#type(event.target.value),
    });
    return h("label", {}, h("span", {}, "Value"), area);
  }

  #drawDownload() {
    const fileName = readable(this.#path).split("/").at(-1);
    const link = h("a", {href: ofShard(this.#stored.readUrl), download: fileName}, "Download");
    return h("p", {class: "empty"}, "This value is binary data. ", link);
  }

  #drawConflict({version, text}) {
    const title = version
      ? `Another client saved version ${version} while you were editing:`
      : "Another client deleted the key while you were editing.";
    return h(
      "div",
      {class: "conflict", role: "alert"},
      h("p", {}, h("b", {}, title)),
      version > 0 && h("p", {class: "text", dir: "auto"}, text ?? "(binary data)"),
      h(
        "p",
        {class: "buttons"},
        h("button", {type: "button", onclick: () => this.#useTheirs()}, "Use theirs"),
        h("button", {type: "button", onclick: () => this.#keepMine()}, "Keep mine"),
      ),
    );
  }

  #drawButtons({version, text}, canAct) {
    const save = {class: "main", disabled: !canAct || !this.#canSave};
    const remove = {
      type: "button",
      class: "danger",
      disabled: !canAct,
      onclick: () => this.#delete(),
    };
    return h(
      "p",
      {class: "buttons"},
      text !== null && h("button", save, "Save"),
      version > 0 && h("button", remove, "Delete"),
    );
  }
}
