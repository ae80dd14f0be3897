// One key as the cluster stores it: reads its value, and saves or deletes it. Each write names the
// version that it replaces, so the server refuses it if another client has changed the key.

import {act} from "./acting.js";
import {problemOf, question, read} from "./ask.js";
import {say} from "./notices.js";

const NOT_MODIFIED = 304;
const NOT_FOUND = 404;
const PRECONDITION_FAILED = 412;

const versionOf = response => Number(response.headers.get("ETag").replaceAll('"', ""));

// Returns null if the bytes are not UTF-8.
function decode(bytes) {
  try {
    return new TextDecoder("utf-8", {fatal: true, ignoreBOM: true}).decode(bytes);
  } catch {
    return null;
  }
}

function parseValue(response, bytes) {
  if (response.status === NOT_FOUND) return {version: 0, text: "", size: 0};
  return {version: versionOf(response), text: decode(bytes), size: bytes.byteLength};
}

function reportConflict({status}) {
  if (status !== PRECONDITION_FAILED) return false;
  say("Not saved: another client changed the key. Compare the values and retry.", true);
  return true;
}

export class StoredKey {
  value = null; // {version, text, size}; a missing key has version 0, and binary data has no text
  node = ""; // the address of the node to read from, or "" for the cluster
  error = "";
  #path;
  #onLoad;
  #loader;
  #logIndex;

  // `path` is the escaped key. `onLoad` is called with the value after each successful read.
  constructor(path, redraw, onLoad) {
    this.#path = path;
    this.#onLoad = onLoad;
    this.#loader = question(isOld => this.#load(isOld), redraw);
    this.reload();
  }

  get readUrl() {
    const query = this.node && `?node=${encodeURIComponent(this.node)}`;
    return `kv/${this.#path}${query}`;
  }

  readFrom(node) {
    this.node = node;
    this.reload();
  }

  reload() {
    this.#loader.load();
  }

  look(moment) {
    const isCurrent = moment.index === this.#logIndex && !this.error;
    if (isCurrent || this.#loader.busy) return;
    this.#logIndex = moment.index;
    this.reload();
  }

  end() {
    this.#loader.end();
  }

  // Returns whether the text was saved.
  async save(text, replacedVersion) {
    const response = await act("Save key", "PUT", `kv/${this.#path}`, {
      body: text,
      headers: replacedVersion ? {"If-Match": `"${replacedVersion}"`} : {"If-None-Match": "*"},
      done: version => `Saved: version ${version.trim()}.`,
      refused: reportConflict,
    });
    if (!response?.ok) return false;
    this.value = {...this.value, version: versionOf(response), text};
    return true;
  }

  // Returns whether the key was deleted.
  async delete() {
    const response = await act("Delete key", "DELETE", `kv/${this.#path}`, {
      headers: {"If-Match": `"${this.value.version}"`},
      done: () => "The key was deleted.",
    });
    return Boolean(response?.ok);
  }

  async #load(isOld) {
    try {
      const version = this.value?.version;
      const response = await read(this.readUrl, version ? {"If-None-Match": `"${version}"`} : {});
      if (!response.ok && ![NOT_MODIFIED, NOT_FOUND].includes(response.status)) {
        throw new Error(await problemOf(response));
      }
      const bytes = await response.arrayBuffer();
      if (isOld()) return;
      if (response.status !== NOT_MODIFIED) this.value = parseValue(response, bytes);
      this.error = "";
      this.#onLoad(this.value);
    } catch (error) {
      this.error = error.message;
    }
  }
}
