// Elements out of plain descriptions. Of what is there only the differences are changed, so focus,
// selection and typed text stay. All text becomes text nodes: nothing here ever reads markup.

const SVG = "http://www.w3.org/2000/svg";

// Properties: `key` keeps an element with its subject in a list; `made` is called once with the new
// element; on... are functions.
export function h(tag, props, ...kids) {
  return {tag, props: props || {}, kids: listed(kids)};
}

export function draw(parent, ...kids) {
  fill(parent, listed(kids), parent.namespaceURI === SVG);
}

function listed(kids) {
  return kids
    .flat(Infinity)
    .filter(kid => kid !== null && kid !== undefined && kid !== false)
    .map(kid => (typeof kid === "object" ? kid : String(kid)));
}

// An element without a key goes on as the next one of its kind, so that what comes and goes beside
// it leaves it alone.
function fill(parent, kids, isSvg) {
  const left = [...parent.childNodes];
  const chosen = kids.map(kid => {
    const key = kid.props?.key;
    const at = left.findIndex(node =>
      kid.tag
        ? node.drawn?.tag === kid.tag && node.drawn.props.key === key
        : node.nodeType === Node.TEXT_NODE,
    );
    if (at >= 0) return left.splice(at, 1)[0];
    return kid.tag ? make(kid, isSvg) : document.createTextNode("");
  });
  for (const node of left) node.remove();
  let place = parent.firstChild;
  chosen.forEach((node, at) => {
    if (node === place) place = place.nextSibling;
    else parent.insertBefore(node, place);
    change(node, kids[at]);
  });
}

function make({tag, props}, isSvg) {
  const node =
    isSvg || tag === "svg" ? document.createElementNS(SVG, tag) : document.createElement(tag);
  node.drawn = {tag, props: {key: props.key}};
  props.made?.(node);
  return node;
}

function change(node, kid) {
  if (!kid.tag) {
    if (node.data !== kid) node.data = kid;
    return;
  }
  const before = node.drawn.props;
  node.drawn = kid;
  fill(node, kid.kids, node.namespaceURI === SVG);
  for (const name of new Set([...Object.keys(before), ...Object.keys(kid.props)])) {
    if (before[name] !== kid.props[name]) set(node, name, kid.props[name]);
  }
}

function set(node, name, value) {
  if (name === "key" || name === "made") return;
  if (name.startsWith("on")) {
    // One that gives false would cancel the event: a key that is typed, for one.
    node[name] = value ? event => void value(event) : null;
  } else if (["value", "defaultValue", "checked"].includes(name)) node[name] = value;
  else if (value === undefined || value === null || value === false) node.removeAttribute(name);
  else node.setAttribute(name, value === true ? "" : value);
}
