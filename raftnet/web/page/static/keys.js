// The Keys view: the keys as folders, split at their slashes, beside the editor of one key.

import {feed} from "./ask.js";
import {h} from "./dom.js";
import {KeyEditor} from "./keyeditor.js";
import {keySearch} from "./keysearch.js";
import {Pages} from "./pages.js";
import {errorAlert, loading} from "./parts.js";
import {count, encode, name, readable} from "./text.js";

// Links to the folder and to each folder above it.
function breadcrumbs(folder) {
  const parts = readable(folder).split("/").slice(0, -1);
  const links = parts.map((part, at) => {
    const path = encode(`${parts.slice(0, at + 1).join("/")}/`);
    return [" / ", h("a", {key: at, href: `#/keys/${path}`}, name(part || "(empty)"))];
  });
  const root = h("a", {href: "#/keys"}, "All keys");
  return h("nav", {class: "way", "aria-label": "Folders"}, root, links);
}

const folderRow = folder =>
  h(
    "li",
    {key: `/${folder.path}`, class: "folder"},
    h("a", {href: `#/keys/${folder.path}`}, name(`${folder.name}/`)),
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
  #pages = new Pages();
  #list;
  #search;
  #openKey;
  #editor = null;

  constructor(folder, key, redraw) {
    this.#folder = folder;
    this.#redraw = redraw;
    this.#list = feed(this.#url(), redraw);
    this.#search = keySearch(folder, redraw);
    this.#edit(key);
  }

  get back() {
    return this.#openKey ? `#/keys/${this.#folder}` : "#/keys";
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
      errorAlert(this.#list.error),
      h(
        "div",
        {class: this.#editor ? "columns with-editor" : ""},
        h(
          "section",
          {"aria-label": "Keys in this folder"},
          this.#search.field(),
          this.#search.results(key => this.#drawKey(key)) ?? this.#drawFolder(),
          newKeyForm(this.#folder, canAct),
        ),
        this.#editor?.draw(moment, canAct),
      ),
    ];
  }

  #edit(key) {
    const onChange = text => {
      this.#list.again();
      this.#search.update(key, text);
    };
    this.#editor?.end();
    this.#openKey = key;
    this.#editor = key ? new KeyEditor(key, this.#redraw, onChange) : null;
  }

  #url() {
    const parameters = new URLSearchParams();
    if (this.#pages.cursor) parameters.set("after", this.#pages.cursor);
    return `page/keys?${parameters}&in=${this.#folder}`;
  }

  #previousPage() {
    this.#pages.previous();
    this.#list.ask(this.#url());
  }

  #nextPage(cursor) {
    this.#pages.next(cursor);
    this.#list.ask(this.#url());
  }

  #drawFolder() {
    if (!this.#list.data) return !this.#list.error && loading();
    const {folders, keys, more} = this.#list.data;
    const rows = [...folders.map(folderRow), ...keys.map(key => this.#drawKey(key))];
    return [
      rows.length === 0 && h("p", {class: "empty"}, "There are no keys here yet."),
      h("ul", {class: "tree"}, rows),
      this.#drawPager(more),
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
        name(key.name),
        h("span", {class: "value"}, key.text ?? count(key.size, "byte")),
      ),
    );
  }

  #drawPager(nextCursor) {
    const {isFirst} = this.#pages;
    if (isFirst && !nextCursor) return null;
    return h(
      "p",
      {class: "pager"},
      h("button", {disabled: isFirst, onclick: () => this.#previousPage()}, "Previous"),
      h("button", {disabled: !nextCursor, onclick: () => this.#nextPage(nextCursor)}, "Next"),
    );
  }
}

export const open = ([folder = "", key], redraw) => new KeysView(folder, key, redraw);
