// Shows JSON as indented rows.

import { count, element } from "../../../../lib/serve/src/page/elements.js";

/** Characters of a value that are shown. Browsers need seconds for the layout of a text of 1 MB. */
const LONGEST = 10_000;

/** A string, a short list of numbers such as a position, a mark, or another value. */
const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|\[[^"[\]{}]{1,60}\]|[{}[\],:]|[^"{}[\],:]+/g;

const textOf = ({ tokens }) => tokens.join("");

/**
 * Splits JSON into indented rows. It is not parsed, since numbers would lose digits. Rows that `before` has not are
 * marked as new, if it has any.
 */
export function layout(json, before) {
  let row = { index: 0, depth: 0, tokens: [] };
  const rows = [row];
  let depth = 0;
  let previous = "";
  // A document that is encrypted with another key is no JSON.
  for (const token of json.startsWith("{") ? json.match(TOKEN) : [json]) {
    const closes = token === "}" || token === "]";
    const isFirst = previous === "{" || previous === "[";
    if (closes) depth--;
    if (closes !== isFirst || previous === ",") {
      row = { index: rows.length, depth, tokens: [] };
      rows.push(row);
    }
    if (token === "{" || token === "[") depth++;
    row.tokens.push(token === ":" ? ": " : token);
    previous = token;
  }
  const old = new Set(before.map(textOf));
  if (old.size) for (const row of rows) row.isNew = !old.has(textOf(row));
  return rows;
}

/** The top-level fields of a document, each with its value as text. None for ciphertext. */
export function members(json) {
  const found = new Map();
  let [depth, tokens] = [0, []];
  for (const token of json.startsWith("{") ? json.match(TOKEN).slice(1) : []) {
    if (depth === 0 && (token === "," || token === "}") && tokens.length) {
      const value = tokens.slice(2).join("");
      found.set(JSON.parse(tokens[0]), value.startsWith('"') ? JSON.parse(value) : value);
      tokens = [];
      continue;
    }
    if (token === "{" || token === "[") depth++;
    if (token === "}" || token === "]") depth--;
    tokens.push(token);
  }
  return found;
}

/** For `fill`: a row that changes is drawn anew. */
export function keyOf(row) {
  row.key ??= `${row.index} ${row.depth} ${textOf(row)}`;
  return row.key;
}

export function drawRow(row) {
  const item = element("li", { className: row.isNew ? "new" : "" }, ...row.tokens.map(drawToken));
  item.style.setProperty("--depth", row.depth);
  row.isNew = false;
  return item;
}

function drawToken(token, index, tokens) {
  const rest = token.length - LONGEST;
  if (rest > 0) return `${token.slice(0, LONGEST)}… and ${count(rest, "more character")}`;
  if (tokens[index + 1] === ": ") return element("span", { className: "key" }, token);
  if (/^[-\dtfn]/.test(token)) return element("span", { className: "word" }, token);
  return token.startsWith("[") ? token.replaceAll(",", ", ") : token;
}
