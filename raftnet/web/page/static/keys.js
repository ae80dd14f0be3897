// Keys as a tree, by their slashes; and one key. Saving names the version that was read, so it is
// refused where somebody else was faster.

import {act, feed, ofShard, problemOf, question, read as request, say, sure} from "./ask.js";
import {h} from "./dom.js";
import {keySearch} from "./keysearch.js";
import {count, encode, name, readable, size} from "./text.js";

// --- one key

const versionOf = response => +response.headers.get("ETag").replaceAll('"', "");

// `path` is the escaped key. `changed` gets the value that was saved, or null after a deletion.
function editor(path, redraw, changed) {
  let read = null,
    typed = null,
    node = "",
    error = "",
    index;
  const url = () => `kv/${path}${node && `?node=${encodeURIComponent(node)}`}`;

  const asked = question(async isOld => {
    try {
      const headers = read?.version ? {"If-None-Match": `"${read.version}"`} : {};
      const response = await request(url(), headers);
      if (!response.ok && ![304, 404].includes(response.status))
        throw new Error(await problemOf(response));
      const bytes = await response.arrayBuffer();
      if (isOld()) return;
      if (response.status !== 304) read = found(response, bytes);
      error = "";
      if (typed === read.text) typed = null;
    } catch (failure) {
      error = failure.message;
    }
  }, redraw);
  const load = asked.load;

  function found(response, bytes) {
    if (!response.ok) return {version: 0, text: "", size: 0};
    const version = versionOf(response);
    try {
      return {
        version,
        text: new TextDecoder("utf-8", {fatal: true, ignoreBOM: true}).decode(bytes),
        size: bytes.byteLength,
      };
    } catch {
      return {version, text: null, size: bytes.byteLength};
    }
  }

  let base = 0; // the version that was there when typing began

  async function save(event) {
    event.preventDefault();
    const sent = typed ?? read.text;
    const condition = base ? {"If-Match": `"${base}"`} : {"If-None-Match": "*"};
    const answer = await act("PUT", `kv/${path}`, {
      body: sent,
      headers: condition,
      done: version => `Saved: version ${version.trim()}.`,
      refused: ({status}) => {
        if (status === 412)
          say("Not saved: another client changed the key. Compare the values and retry.", true);
        return status === 412;
      },
    });
    if (answer?.ok) {
      base = versionOf(answer);
      read = {...read, version: base, text: sent};
      if (typed === sent) typed = null; // else there is more by now
      changed(sent);
    }
    load();
  }

  async function remove() {
    if (
      !(await sure({
        title: "Delete this key?",
        name: readable(path),
        button: "Delete",
        text: "The key and its value will be deleted permanently.",
      }))
    )
      return;
    const answer = await act("DELETE", `kv/${path}`, {
      headers: {"If-Match": `"${read.version}"`},
      done: () => "The key was deleted.",
    });
    load();
    if (answer?.ok) changed(null);
  }

  function type(event) {
    if (typed === null) base = read.version;
    typed = event.target.value;
    redraw();
  }

  function conflict() {
    if (typed === null || read.version === base) return null;
    return h(
      "div",
      {class: "conflict", role: "alert"},
      h(
        "p",
        {},
        h(
          "b",
          {},
          read.version
            ? `Another client saved version ${read.version} while you were editing:`
            : "Another client deleted the key while you were editing.",
        ),
      ),
      read.version > 0 && h("p", {class: "text", dir: "auto"}, read.text ?? "(binary data)"),
      h(
        "p",
        {class: "buttons"},
        h(
          "button",
          {
            type: "button",
            onclick: () => {
              typed = null;
              redraw();
            },
          },
          "Use theirs",
        ),
        h(
          "button",
          {
            type: "button",
            onclick: () => {
              base = read.version;
              redraw();
            },
          },
          "Keep mine",
        ),
      ),
    );
  }

  function form(canAct) {
    const isText = read.text !== null,
      isOwn = !node;
    return h(
      "form",
      {onsubmit: save},
      h(
        "p",
        {class: "about"},
        read.version
          ? `Version ${read.version}, ${size(read.size)}`
          : node
            ? "This key does not exist on this node."
            : "This key does not exist yet. Save to create it.",
      ),
      isText
        ? h(
            "label",
            {},
            h("span", {}, "Value"),
            h("textarea", {
              rows: 12,
              dir: "auto",
              class: "value",
              value: typed ?? read.text,
              readonly: !isOwn || !canAct,
              oninput: type,
            }),
          )
        : h(
            "p",
            {class: "empty"},
            "This value is binary data. ",
            h("a", {href: ofShard(url()), download: readable(path).split("/").at(-1)}, "Download"),
          ),
      conflict(),
      isOwn &&
        h(
          "p",
          {class: "buttons"},
          isText &&
            h(
              "button",
              {
                class: "main",
                disabled:
                  !canAct ||
                  (typed === null && read.version > 0) ||
                  (typed !== null && base !== read.version),
              },
              "Save",
            ),
          read.version > 0 &&
            h(
              "button",
              {type: "button", class: "danger", disabled: !canAct, onclick: remove},
              "Delete",
            ),
        ),
    );
  }

  load();
  return {
    end: asked.end,
    look: moment => {
      if ((moment.index === index && !error) || asked.busy) return;
      index = moment.index;
      load();
    },
    draw: (moment, canAct) =>
      h(
        "section",
        {key: path, class: "editor"},
        h("h2", {}, h("bdi", {}, readable(path))),
        h(
          "label",
          {},
          "Read from ",
          h(
            "select",
            {
              onchange: event => {
                node = event.target.value;
                load();
              },
            },
            h("option", {value: "", selected: !node}, "the cluster"),
            moment.nodes
              .filter(each => !each.error)
              .map(({address}) =>
                h("option", {key: address, value: address, selected: node === address}, address),
              ),
          ),
        ),
        error && h("p", {class: "error", role: "alert"}, error),
        read ? form(canAct) : !error && h("p", {class: "empty"}, "Loading …"),
      ),
  };
}

// --- the tree

export function open([folder = "", key], redraw) {
  let after = [""];
  const url = () =>
    `page/keys?${new URLSearchParams({...(after.at(-1) && {after: after.at(-1)})})}&in=${folder}`;
  const list = feed(url(), redraw);
  const search = keySearch(folder, redraw);
  const edit = path =>
    path &&
    editor(path, redraw, text => {
      list.again();
      search.update(path, text);
    });
  let one = edit(key) || null;
  const turn = change => {
    change();
    list.ask(url());
  };

  // Each folder above this one, and where it leads.
  function way() {
    const parts = readable(folder).split("/").slice(0, -1);
    return h(
      "nav",
      {class: "way", "aria-label": "Folders"},
      h("a", {href: "#/keys"}, "All keys"),
      parts.map((part, at) => [
        " / ",
        h(
          "a",
          {key: at, href: `#/keys/${encode(parts.slice(0, at + 1).join("/") + "/")}`},
          name(part || "(empty)"),
        ),
      ]),
    );
  }

  function create(event) {
    event.preventDefault();
    location.hash = `#/keys/${folder}/${folder}${encode(event.target.elements.key.value)}`;
  }

  const row = each =>
    h(
      "li",
      {key: each.path},
      h(
        "a",
        {href: `#/keys/${folder}/${each.path}`, "aria-current": each.path === key ? "true" : null},
        name(each.name),
        h("span", {class: "value"}, each.text ?? count(each.size, "byte")),
      ),
    );

  const tree = ({folders, keys, more}) => [
    folders.length + keys.length === 0 && h("p", {class: "empty"}, "There are no keys here yet."),
    h(
      "ul",
      {class: "tree"},
      folders.map(each =>
        h(
          "li",
          {key: `/${each.path}`, class: "folder"},
          h("a", {href: `#/keys/${each.path}`}, name(`${each.name}/`)),
        ),
      ),
      keys.map(row),
    ),
    (more || after.length > 1) &&
      h(
        "p",
        {class: "pager"},
        h(
          "button",
          {disabled: after.length === 1, onclick: () => turn(() => after.pop())},
          "Previous",
        ),
        h("button", {disabled: !more, onclick: () => turn(() => after.push(more))}, "Next"),
      ),
  ];

  return {
    title: "Keys",
    get back() {
      return key ? `#/keys/${folder}` : "#/keys";
    },
    // Opening another key of this folder keeps the page of the list and the search.
    move: ([next = "", nextKey]) => {
      if (next !== folder) return false;
      one?.end();
      key = nextKey;
      one = edit(key) || null;
      return true;
    },
    look: moment => {
      list.look(moment);
      one?.look(moment);
    },
    end: () => {
      list.end();
      search.end();
      one?.end();
    },
    draw: (moment, canAct) => [
      h("div", {class: "tools"}, h("h1", {}, "Keys"), way()),
      list.error && h("p", {class: "error", role: "alert"}, list.error),
      h(
        "div",
        {class: one ? "columns with-editor" : ""},
        h(
          "section",
          {"aria-label": "Keys in this folder"},
          search.field(),
          search.results(row) ??
            (list.data ? tree(list.data) : !list.error && h("p", {class: "empty"}, "Loading …")),
          h(
            "form",
            {class: "send", onsubmit: create},
            h(
              "label",
              {class: "grows"},
              h("span", {}, "New key in this folder"),
              h("input", {
                name: "key",
                required: true,
                dir: "auto",
                autocomplete: "off",
                disabled: !canAct,
              }),
            ),
            h("button", {disabled: !canAct}, "Create"),
          ),
        ),
        one?.draw(moment, canAct),
      ),
    ],
  };
}
