// Numbers, times and names as people read them.

import {h} from "./dom.js";

const grouped = new Intl.NumberFormat("en");

export const number = value =>
  value === null || value === undefined ? "–" : grouped.format(value);

export const count = (value, one, many = `${one}s`) =>
  `${number(value)} ${value === 1 ? one : many}`;

// A slow rate gets decimals, and is shown as 0 only if it is 0.
export function rate(value) {
  if (value === null || value === undefined) return "–";
  if (value === 0 || value >= 10) return number(Math.round(value));
  return String(Number(Math.max(0.01, value).toFixed(value < 1 ? 2 : 1)));
}

export const clock = seconds => new Date(seconds * 1000).toLocaleTimeString("en-GB");

// Includes the day and the year only if they differ from today's.
export function moment(seconds) {
  const time = new Date(seconds * 1000);
  const isToday = time.toDateString() === new Date().toDateString();
  const year = time.getFullYear() === new Date().getFullYear() ? undefined : "numeric";
  const day = time.toLocaleDateString("en-GB", {day: "numeric", month: "short", year});
  return isToday ? clock(seconds) : `${day}, ${clock(seconds)}`;
}

export function duration(seconds) {
  if (seconds < 1) return `${Math.round(seconds * 1000)} ms`;
  if (seconds < 100) return `${Math.round(seconds)} s`;
  for (const [size, unit] of [
    [86400, "days"],
    [3600, "h"],
    [60, "min"],
  ]) {
    if (seconds >= 2 * size || unit === "min") return `${Math.floor(seconds / size)} ${unit}`;
  }
}

// A duration with two digits, so that short ones can be compared.
export function precise(seconds) {
  if (seconds === null) return "–";
  const short = Number((seconds < 1 ? 1000 * seconds : seconds).toPrecision(2));
  return seconds < 10 ? `${short} ${seconds < 1 ? "ms" : "s"}` : duration(seconds);
}

export function size(bytes) {
  if (bytes === null || bytes === undefined) return "–";
  if (bytes < 1000) return count(bytes, "byte");
  for (const unit of ["kB", "MB", "GB", "TB"]) {
    bytes /= 1000;
    if (bytes < 999.5 || unit === "TB")
      return `${bytes < 10 ? bytes.toFixed(1) : Math.round(bytes)} ${unit}`;
  }
}

// A name as one part of an address, as the server writes it; and back.
export const encode = text =>
  encodeURIComponent(text).replace(
    /[!'()*]/g,
    each => `%${each.charCodeAt(0).toString(16).toUpperCase()}`,
  );

export const readable = path =>
  path.replace(/%[CD].%[89AB].|%E.(%[89AB].){2}|%F.(%[89AB].){3}|%../gi, character => {
    try {
      return decodeURIComponent(character);
    } catch {
      return character.replaceAll("%", "\\x").toLowerCase(); // bytes that are no UTF-8
    }
  });

// A name may be in any script and as long as it likes: it never changes the order of what is
// around it.
export const name = text => h("bdi", {class: "name", title: text}, text);

// Control characters would be invisible, or change the order of the text around them.
export const visible = text =>
  text.replace(/(?![\n\t])[\p{Cc}\p{Bidi_Control}]/gu, each => {
    const code = each.charCodeAt(0).toString(16);
    return code.length > 2 ? `\\u${code.padStart(4, "0")}` : `\\x${code.padStart(2, "0")}`;
  });

export const pausedMark = ({paused}) =>
  paused &&
  h("span", {class: "paused", title: "This queue's own consumers get no messages"}, "paused");

// Browsers take these names for folders, wherever they are in an address.
export const isUnnameable = text => text === "." || text === "..";

// A figure in a table: a zero is dim, so that the others stand out.
export const figure = (value, text = number(value)) =>
  h("span", {class: value ? null : "zero"}, text);
