// The editor of one key. It keeps the user's draft, and shows a conflict if another client changes
// the key meanwhile. Each action gets the value that was drawn, because a newer one is still unseen.

import {sure} from "./confirm.js";
import {h} from "./dom.js";
import {drawCopy, drawFacts, drawUneditable, textArea} from "./keyvalue.js";
import {errorAlert, loading} from "./parts.js";
import {StoredKey} from "./storedkey.js";
import {readable, visible} from "./text.js";

const FOR_JOBS =
  " raftnet stores the state of jobs in keys with such names. An unfinished job that needs this " +
  "key may repeat its work, or never finish.";

export class KeyEditor {
  #path;
  #redraw;
  #onChange;
  #stored;
  #copy = null; // the key on the node that is chosen in "Read from"
  #draft = null; // the typed `text`, the `form` that converts it, and the `base` that it replaces
  #isSaving = false;

  // `path` is the escaped key. `onChange` gets the text that was saved, or null after a deletion.
  constructor(path, redraw, onChange) {
    this.#path = path;
    this.#redraw = redraw;
    this.#onChange = onChange;
    this.#stored = new StoredKey(path, "", redraw, value => this.#dropDraftIfEqual(value));
  }

  get hasDraft() {
    return this.#draft !== null;
  }

  look(moment) {
    this.#stored.look(moment);
    this.#copy?.look(moment);
  }

  end() {
    this.#stored.end();
    this.#copy?.end();
  }

  draw(moment, canAct) {
    return h(
      "section",
      {key: this.#path, class: "editor"},
      h("h2", {}, h("bdi", {}, visible(readable(this.#path)))),
      this.#drawContent(moment, canAct),
    );
  }

  // --- Editing

  get #hasConflict() {
    return this.hasDraft && this.#stored.value.version !== this.#draft.base.version;
  }

  #type(text, value) {
    this.#draft = {form: value.form, base: value, ...this.#draft, text};
    if (!this.#isSaving) this.#dropDraftIfEqual(this.#stored.value);
    this.#redraw();
  }

  // An absent key has an empty text.
  #dropDraftIfEqual({text}) {
    if (this.hasDraft && this.#draft.form.toValue(this.#draft.text) === text) this.#draft = null;
  }

  #useTheirs() {
    this.#draft = null;
    this.#redraw();
  }

  #keepMine(theirs) {
    if (this.hasDraft) this.#draft.base = theirs;
    this.#redraw();
  }

  #readFrom(node) {
    this.#copy?.end();
    this.#copy = node ? new StoredKey(this.#path, node, this.#redraw) : null;
    this.#redraw();
  }

  // Without a draft, it creates an empty key.
  async #save(event, value) {
    event.preventDefault();
    if (this.#isSaving) return;
    this.#isSaving = true;
    const text = this.hasDraft ? this.#draft.form.toValue(this.#draft.text) : value.text;
    const saved = await this.#stored.save(text, this.#draft?.base ?? value);
    this.#isSaving = false;
    if (saved) {
      if (this.hasDraft) this.#draft.base = saved;
      this.#onChange(text);
    }
    this.#dropDraftIfEqual(this.#stored.value); // the user may have typed more meanwhile
    this.#stored.reload();
    this.#redraw();
  }

  async #delete({version, is_for_jobs}) {
    const draft = this.hasDraft ? " Your unsaved changes will be lost." : "";
    const jobs = is_for_jobs ? FOR_JOBS : "";
    const isConfirmed = await sure({
      title: "Delete this key?",
      name: visible(readable(this.#path)),
      button: "Delete",
      text: `The key and its value (version ${version}) will be deleted permanently.${draft}${jobs}`,
    });
    if (!isConfirmed) return;
    if (await this.#stored.delete(version)) {
      this.#draft = null;
      this.#onChange(null);
    }
    this.#stored.reload();
  }

  // --- Drawing

  #drawContent(moment, canAct) {
    // This dashboard neither lists nor follows the keys of other shards.
    const shard = this.#stored.value?.shard;
    if (shard && moment.shard && shard !== moment.shard) {
      const link = h("a", {href: `?shard=${shard}${location.hash}`}, `Open it on shard ${shard}`);
      return h("p", {class: "empty"}, "This key belongs to another shard. ", link);
    }
    const {value, error} = this.#copy ?? this.#stored;
    const choice = h("label", {}, "Read from ", this.#drawNodeChoice(moment.nodes));
    if (!value) return [choice, errorAlert(error) || loading()];
    const content = this.#copy
      ? drawCopy(this.#copy, this.#path, this.hasDraft)
      : this.#drawForm(value, canAct);
    return [choice, errorAlert(error), content];
  }

  // The chosen node stays in the list if it becomes unreachable.
  #drawNodeChoice(nodes) {
    const chosen = this.#copy?.node;
    const reachable = nodes.filter(node => !node.error).map(node => node.address);
    const addresses = [...new Set([...reachable, chosen])].filter(Boolean);
    const option = address =>
      h("option", {key: address, value: address, selected: address === chosen}, address);
    return h(
      "select",
      {onchange: event => this.#readFrom(event.target.value)},
      h("option", {value: "", selected: !chosen}, "the cluster"),
      addresses.map(option),
    );
  }

  #drawForm(value, canAct) {
    const canEdit = canAct && !value.reserved_for;
    const form = this.#draft?.form ?? value.form;
    const oninput = canEdit ? event => this.#type(event.target.value, value) : null;
    const canSave = this.hasDraft ? !this.#hasConflict : value.version === 0;
    const save = {class: "main", disabled: !canEdit || !canSave};
    const onclick = () => this.#delete(value);
    const remove = {type: "button", class: "danger", disabled: !canAct, onclick};
    return h(
      "form",
      {onsubmit: event => this.#save(event, value)},
      drawFacts(value),
      form
        ? textArea(this.#draft?.text ?? form.text, form.note, oninput)
        : drawUneditable(this.#stored, this.#path),
      this.#hasConflict && this.#drawConflict(value),
      h(
        "p",
        {class: "buttons"},
        form && !value.reserved_for && h("button", {key: "save", ...save}, "Save"),
        value.version > 0 && h("button", {key: "delete", ...remove}, "Delete"),
      ),
    );
  }

  #drawConflict(theirs) {
    const {version, text, form} = theirs;
    const title = version
      ? `Another client saved version ${version} while you were editing:`
      : "The key was deleted, or expired, while you were editing.";
    const shown = form?.text ?? visible(text ?? "(binary data)");
    return h(
      "div",
      {class: "conflict", role: "alert"},
      h("p", {}, h("b", {}, title)),
      version > 0 && h("p", {class: "text", dir: "auto"}, shown),
      h(
        "p",
        {class: "buttons"},
        h("button", {type: "button", onclick: () => this.#useTheirs()}, "Use theirs"),
        h("button", {type: "button", onclick: () => this.#keepMine(theirs)}, "Keep mine"),
      ),
    );
  }
}
