// The Keys view: the keys as folders, split at their slashes, beside the editor of one key.

import {outdated} from "./ask.js";
import {h} from "./dom.js";
import {KeyEditor} from "./keyeditor.js";
import {KeySearch} from "./keysearch.js";
import {PagedFeed} from "./pagedfeed.js";
import {errorAlert, loading} from "./parts.js";
import {count, encode, name, readable, visible} from "./text.js";

const SLASH = "%2F";

const partName = text => name(visible(text) || "(empty)");

// Links to the folder and to each folder above it. The addresses are cut from the escaped folder,
// because its readable form has lost any bytes that are not UTF-8.
function breadcrumbs(folder) {
  const parts = folder.split(new RegExp(SLASH, "i")).slice(0, -1);
  const links = parts.map((part, at) => {
    const path = parts.slice(0, at + 1).join(SLASH) + SLASH;
    return [" / ", h("a", {key: at, href: `#/keys/${path}`}, partName(readable(part)))];
  });
  const root = h("a", {href: "#/keys"}, "All keys");
  return h("nav", {class: "way", "aria-label": "Folders"}, root, links);
}

const folderRow = folder =>
  h(
    "li",
    {key: `/${folder.path}`, class: "folder"},
    h("a", {href: `#/keys/${folder.path}`}, partName(`${folder.name}/`)),
  );

// The form only opens the editor. Saving there creates the key.
function newKeyForm(folder, canAct) {
  const onsubmit = event => {
    event.preventDefault();
    location.hash = `#/keys/${folder}/${folder}${encode(event.target.elements.key.value)}`;
  };
  const disabled = !canAct;
  const input = h("input", {
    name: "key",
    required: true,
    dir: "auto",
    autocomplete: "off",
    disabled,
  });
  return h(
    "form",
    {class: "send", onsubmit},
    h("label", {class: "grows"}, h("span", {}, "New key in this folder"), input),
    h("button", {disabled}, "Create"),
  );
}

class KeysView {
  title = "Keys";
  #folder; // escaped, like #openKey
  #redraw;
  #list;
  #search;
  #openKey;
  #editor = null;

  constructor(folder, key, redraw) {
    this.#folder = folder;
    this.#redraw = redraw;
    const isEmpty = ({folders, keys}) => folders.length + keys.length === 0;
    this.#list = new PagedFeed(`page/keys?in=${folder}`, redraw, isEmpty);
    this.#search = new KeySearch(folder, redraw);
    this.#edit(key);
  }

  get back() {
    return this.#openKey ? `#/keys/${this.#folder}` : "#/keys";
  }

  get hasDraft() {
    return this.#editor?.hasDraft;
  }

  // Opening another key of this folder keeps the page of the list and the search.
  move([folder = "", key]) {
    if (folder !== this.#folder) return false;
    this.#edit(key);
    return true;
  }

  look(moment) {
    this.#list.look(moment);
    this.#editor?.look(moment);
  }

  end() {
    this.#list.end();
    this.#search.end();
    this.#editor?.end();
  }

  draw(moment, canAct) {
    return [
      h("div", {class: "tools"}, h("h1", {}, "Keys"), breadcrumbs(this.#folder)),
      moment.shard > 0 &&
        h("p", {class: "about"}, `Only the keys of shard ${moment.shard} are listed.`),
      errorAlert(this.#list.error),
      h(
        "div",
        {class: this.#editor ? "columns with-editor" : ""},
        h(
          "section",
          {"aria-label": "Keys in this folder"},
          this.#search.drawField(),
          this.#search.drawResults(key => this.#drawKey(key)) ?? this.#drawFolder(moment),
          newKeyForm(this.#folder, canAct),
        ),
        this.#editor?.draw(moment, canAct),
      ),
    ];
  }

  #edit(key) {
    const onChange = text => {
      this.#list.reload();
      this.#search.update(key, text);
    };
    this.#editor?.end();
    this.#openKey = key;
    this.#editor = key ? new KeyEditor(key, this.#redraw, onChange) : null;
  }

  #drawFolder(moment) {
    if (!this.#list.data) return !this.#list.error && loading();
    const {folders, keys, time} = this.#list.data;
    const rows = [...folders.map(folderRow), ...keys.map(key => this.#drawKey(key))];
    return [
      !this.#list.error && outdated(moment, time),
      rows.length === 0 && h("p", {class: "empty"}, "There are no keys here yet."),
      h("ul", {class: "tree"}, rows),
      this.#list.drawPager(`Page ${this.#list.index + 1}`),
    ];
  }

  #drawKey(key) {
    const isOpen = key.path === this.#openKey;
    return h(
      "li",
      {key: key.path},
      h(
        "a",
        {href: `#/keys/${this.#folder}/${key.path}`, "aria-current": isOpen && "true"},
        partName(key.name),
        h(
          "span",
          {class: "value"},
          key.text === null ? count(key.size, "byte") : visible(key.text.replaceAll("\r\n", "\n")),
        ),
      ),
    );
  }
}

export const open = ([folder = "", key], redraw) => new KeysView(folder, key, redraw);
