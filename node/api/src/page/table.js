// The documents of a collection as a table of their fields, and the search in it.

import { call, login } from "./api.js";
import { count, element, fill, number, setText, setTime, timeElement } from "../../../../lib/serve/src/page/elements.js";
import { members } from "./json.js";

/** Rows that are read at a time. */
const PAGE = 200;

/** Most columns of fields, and most characters of a cell. The document itself has the rest. */
const COLUMNS = 30;
const CHARACTERS = 200;

const CONDITION = /^([^!<>=]+?)\s*(!=|<=|>=|==?|<|>| contains )\s*(.+)$/;
const COMPARISONS = { "<": "lt", "<=": "le", ">": "gt", ">=": "ge" };

const $ = (id) => document.getElementById(id);

/** What the reader asks for. It is replaced, so that a search can tell that it is out of date. */
let wanted = { collection: undefined, text: "", size: PAGE };
/** What the last search found. */
let found;
/** Whether a document has changed since that search began. */
let isStale = false;
/** The fields that the collection has shown, in the order of their columns. */
let names = new Set();

export function markChanged(collection) {
  isStale ||= collection === wanted.collection;
}

/** The query of a condition such as `position.lat>59`. None if the text is no condition on a known field. */
function queryOf(text) {
  const [, field, operator, value] = text.match(CONDITION) ?? [];
  const unescaped = (name) => name.replaceAll("~1", "/").replaceAll("~0", "~");
  const nested = field?.startsWith("/") ? field.slice(1).split("/").map(unescaped) : field?.split(".");
  const parts = names.has(field) ? [field] : nested;
  if (!names.has(parts?.[0])) return undefined;
  const path = parts.map((name) => `/${name.replaceAll("~", "~0").replaceAll("/", "~1")}`).join("");
  // As for `peat-node doc list --where`, 7 is a number or the text of one.
  const values = [JSON.stringify(value.replace(/^"(.*)"$/, "$1"))];
  if (/^(-?(0|[1-9]\d*)(\.\d+)?|true|false|null)$/.test(value)) values.unshift(value);
  if (operator === " contains ") return { or: { clauses: values.map((value) => ({ contains: { path, value } })) } };
  if (operator in COMPARISONS) return { [COMPARISONS[operator]]: { path, value: values[0] } };
  return operator === "!=" ? { not: { in: { path, values } } } : { in: { path, values } };
}

/** Reads pages until it has enough rows. The node evaluates a condition; a text is looked for here. */
async function search(asked) {
  const query = queryOf(asked.text);
  const text = query ? "" : asked.text.toLowerCase();
  const request = { collection: asked.collection, query, includeDocuments: true, pageSize: text ? 1000 : PAGE };
  const rows = [];
  let pageToken;
  do {
    const page = await call("node.v1.Node/List", { ...request, pageToken });
    if (asked !== wanted) return undefined;
    for (const { docId, jsonData } of page.documents ?? []) {
      const fields = members(jsonData);
      if (![docId, ...fields.values()].some((value) => value.toLowerCase().includes(text))) continue;
      for (const name of fields.keys()) names.add(name);
      rows.push({ id: docId, cells: new Map([...fields].map(([name, value]) => [name, value.slice(0, CHARACTERS)])) });
    }
    pageToken = page.nextPageToken;
  } while (pageToken && rows.length < asked.size);
  return { rows: rows.slice(0, asked.size), hasMore: Boolean(pageToken) || rows.length > asked.size, query };
}

/** The time before which changes of documents cause no search: a busy node spends little on this page. */
let restUntil = 0;

/** Searches again if that is due. Returns whether it did. */
export async function refreshTable() {
  const [asked, began] = [wanted, performance.now()];
  if (!asked.collection || (found?.asked === asked && (!isStale || began < restUntil))) return false;
  isStale = false;
  try {
    const result = await search(asked);
    if (result) found = { ...result, asked };
  } catch (error) {
    if (error.code === "unauthenticated") await login(error.token);
    const isRefused = error.code === "invalid_argument";
    if (asked === wanted) found = isRefused ? { rows: [], problem: error.message, asked } : { rows: [], ...found, asked };
    isStale ||= !isRefused;
  }
  restUntil = performance.now() + Math.max(500, 5 * (performance.now() - began));
  return true;
}

/** Shows the first rows of a collection from now on, or none. */
export function chooseCollection(collection) {
  [wanted, found, names] = [{ collection, text: "", size: PAGE }, undefined, new Set()];
  $("filter").value = "";
}

function emptyText({ problem, query, asked }) {
  if (problem) return problem;
  if (query) return `No document meets the condition “${asked.text}”.`;
  return asked.text ? `No id and no value contains “${asked.text}”.` : "This collection has no documents.";
}

/** `written`: id → when the document was last written. `address` gives the link of an id. */
export function drawTable(written, chosen, address) {
  const rows = found?.rows ?? [];
  const isCurrent = found?.asked === wanted;
  const matches = isCurrent && wanted.text ? `${number.format(rows.length)}${found.hasMore ? "+" : ""} of ` : "";
  setText($("count"), isCurrent ? `${matches}${count(written.size, "document")}` : "Reading…");
  $("table").hidden = rows.length === 0;
  $("more").hidden = !found?.hasMore;
  $("nothing").hidden = !isCurrent || rows.length > 0;
  if (isCurrent) setText($("nothing"), emptyText(found));

  const columns = chosen ? [] : [...names].slice(0, COLUMNS);
  const heads = ["Id", ...columns, "Written"].map((name, index) => ({ name, key: `${index} ${name}` }));
  const head = ({ name }) => element("th", { scope: "col" }, name);
  fill($("fields"), heads, ({ key }) => key, head);
  const newRow = ({ id }) => {
    const link = element("th", { scope: "row" }, element("a", { href: address(id) }, id));
    return element("tr", {}, link, element("td", {}, timeElement(written.get(id) ?? Date.now())));
  };
  const drawRow = (row, { id, cells }) => {
    while (row.cells.length > heads.length) row.deleteCell(1);
    while (row.cells.length < heads.length) row.insertCell(1);
    for (const [index, name] of columns.entries()) setText(row.cells[index + 1], cells.get(name) ?? "");
    if (written.has(id)) setTime(row.lastChild.firstChild, written.get(id));
    row.querySelector("a").ariaCurrent = id === chosen ? "true" : null;
  };
  fill($("documents"), rows, ({ id }) => address(id), newRow, drawRow);
}

$("filter").addEventListener("input", ({ target }) => {
  wanted = { ...wanted, text: /** @type {HTMLInputElement} */ (target).value.trim(), size: PAGE };
});
$("more").addEventListener("click", () => {
  wanted = { ...wanted, size: 2 * wanted.size };
});
