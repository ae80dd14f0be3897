// The parts of a key's editor that show a value. `stored` is a StoredKey, and `path` the escaped key.

import {ofShard} from "./ask.js";
import {h} from "./dom.js";
import {duration, moment, name, readable, size, visible} from "./text.js";

const about = (...parts) => h("p", {class: "about"}, parts);

function describe({version, size: bytes, expires}) {
  const stored = `Version ${version}, ${size(bytes)}.`;
  if (!expires) return `${stored} No TTL.`;
  const left = duration(Math.max(expires - Date.now() / 1000, 0));
  return `${stored} TTL: expires in ${left} (${moment(expires)}).`;
}

export function drawFacts(value) {
  const {version, reserved_for: queue} = value;
  if (!queue) {
    return about(version ? describe(value) : "This key does not exist yet. Save to create it.");
  }
  return [
    about(version ? describe(value) : "This key does not exist."),
    about("The key is reserved for the queue ", name(queue), ", so you cannot write it."),
  ];
}

// It is read-only without `oninput`.
export function textArea(text, note, oninput) {
  const props = {rows: 12, dir: "auto", class: "value", value: text, readonly: !oninput, oninput};
  return [h("label", {}, h("span", {}, "Value"), h("textarea", props)), note && about(note)];
}

export function drawUneditable(stored, path) {
  const {text} = stored.value;
  const fileName = readable(path).split("/").at(-1);
  const link = h("a", {href: ofShard(stored.downloadUrl), download: fileName}, "Download");
  if (text === null) return h("p", {class: "empty"}, "This value is binary data. ", link);
  return [
    textArea(visible(text)),
    about("This value has control characters, so it cannot be edited here. ", link),
  ];
}

// A single node's copy of the key, which cannot be edited.
export function drawCopy(stored, path, hasDraft) {
  const {version, form} = stored.value;
  return h(
    "form",
    {key: "copy"},
    about(version ? describe(stored.value) : "This key does not exist on this node."),
    version > 0 && (form ? textArea(form.text, form.note) : drawUneditable(stored, path)),
    hasDraft && about("To return to your unsaved changes, read from the cluster."),
  );
}
