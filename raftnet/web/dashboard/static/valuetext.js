// Converts between a key's value and the text in its editor. A text area turns every line end into a
// line feed, and hides control characters, so it cannot hold all values as they are.

const BOM = "\ufeff";
const CR_SIGN = "\u21b5";
const CONTROL = /(?![\t\n\r])\p{Cc}/u;
const NOT_CRLF = /\r(?!\n)|(?<!\r)\n/;

// Each has a part of a value, the text that stands for it in the editor, and a note for the user.
const LF = {stored: "\n", shown: "\n", note: ""};
const CRLF = {stored: "\r\n", shown: "\n", note: "Lines end in CRLF."};
const MIXED = {stored: "\r", shown: CR_SIGN, note: `${CR_SIGN} stands for a carriage return.`};

function lineEndsOf(value) {
  if (!value.includes("\r")) return LF;
  return NOT_CRLF.test(value) ? MIXED : CRLF;
}

// Returns the editor's `text`, a `note`, and `toValue`, which converts an edited text back. Returns
// null if the value is not text, or if an edit could change other parts of it.
export function editable(value) {
  if (value === null || CONTROL.test(value)) return null;
  const bom = value.startsWith(BOM) ? BOM : "";
  const {stored, shown, note} = lineEndsOf(value);
  const text = value.slice(bom.length).replaceAll(stored, shown);
  const toValue = edited => bom + edited.replaceAll(shown, stored);
  if (toValue(text) !== value) return null; // it has both a carriage return and its sign
  return {text, toValue, note: bom ? `${note} The value starts with a byte order mark.` : note};
}
