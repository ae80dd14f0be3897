// One key as the cluster or one node stores it: reads its value, and saves or deletes it. Each write
// names the version that it replaces, so the server refuses it if another client has changed the key.

import {act, waitFor} from "./acting.js";
import {get, question} from "./ask.js";
import {say} from "./notices.js";
import {editable} from "./valuetext.js";

const PRECONDITION_FAILED = 412;

const versionOf = response => Number(response.headers.get("ETag").replaceAll('"', ""));

// Returns a function for the option `refused` of `act`.
const conflictReporter = outcome => response => {
  if (response.status !== PRECONDITION_FAILED) return false;
  const reason = versionOf(response)
    ? "another client changed the key. Check its new value and retry."
    : "the key has been deleted, or has expired.";
  say(`${outcome}: ${reason}`, true);
  return true;
};

export class StoredKey {
  value = null; // the response of page/key, with the fields `form` and `expires`
  error = "";
  #path;
  #nodeQuery;
  #onLoad;
  #loader;
  #logIndex;

  // `path` is the escaped key. `node` is the address of the node to read from, or "" for the
  // cluster. `onLoad` is called with the value after each successful read.
  constructor(path, node, redraw, onLoad) {
    this.node = node;
    this.#path = path;
    this.#nodeQuery = node && `node=${encodeURIComponent(node)}`;
    this.#onLoad = onLoad;
    this.#loader = question(isOld => this.#load(isOld), redraw);
    this.reload();
  }

  get downloadUrl() {
    return `kv/${this.#path}${this.node && `?${this.#nodeQuery}`}`;
  }

  reload() {
    this.#loader.load();
  }

  // A node may apply a change after the moment that has announced it, so it is always read again.
  look(moment) {
    const isCurrent = moment.index === this.#logIndex && !this.error && !this.node;
    if (isCurrent || this.#loader.busy) return;
    this.#logIndex = moment.index;
    this.reload();
  }

  end() {
    this.#loader.end();
  }

  // Replaces the value `base`, and keeps its time of expiry. Returns the new value, or null.
  async save(text, base) {
    const query = await this.#ttlQuery(base);
    if (query === null) return null;
    const response = await act("Save key", "PUT", `kv/${this.#path}${query}`, {
      body: text,
      headers: base.version ? {"If-Match": `"${base.version}"`} : {"If-None-Match": "*"},
      done: version => `Saved: version ${version.trim()}.`,
      refused: conflictReporter("Not saved"),
    });
    if (!response?.ok) return null;
    const size = new Blob([text]).size;
    this.value = {...base, version: versionOf(response), text, size, form: editable(text)};
    return this.value;
  }

  // Returns whether the key was deleted.
  async delete(version) {
    const response = await act("Delete key", "DELETE", `kv/${this.#path}`, {
      headers: {"If-Match": `"${version}"`},
      done: () => "The key was deleted.",
      refused: conflictReporter("Not deleted"),
    });
    return Boolean(response?.ok);
  }

  // A write takes a time to live, not a time of expiry. So this reads the remaining time just before
  // the write. If the key has changed meanwhile, the write is refused anyway.
  async #ttlQuery(base) {
    if (!base.expires) return "";
    try {
      const {ttl_s} = await waitFor("Save key", this.#read(base));
      return ttl_s ? `?ttl=${ttl_s}s` : "";
    } catch (error) {
      say(`Not saved: ${error.message}`, true);
      return null;
    }
  }

  // The response has no text if the key still has the version of `known`.
  #read(known) {
    const knownQuery = known && `known=${known.version}`;
    const parts = [`name=${this.#path}`, this.#nodeQuery, knownQuery].filter(Boolean);
    return get(`page/key?${parts.join("&")}`);
  }

  async #load(isOld) {
    try {
      const known = this.value;
      const found = await this.#read(known);
      if (isOld()) return;
      const expires = found.ttl_s && Date.now() / 1000 + found.ttl_s;
      const form = "text" in found ? editable(found.text) : known.form;
      this.value = {...known, ...found, expires, form};
      this.error = "";
      this.#onLoad?.(this.value);
    } catch (error) {
      this.error = error.message;
    }
  }
}
