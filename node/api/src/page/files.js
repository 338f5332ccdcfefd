// The files of the mesh: their list, uploads, downloads and deletes.

import { ApiError, authorization, login, request, TIMEOUT } from "./api.js";
import { count, element, fill, setText, size } from "../../../../lib/serve/src/page/elements.js";

/** Rows that are added at a time. */
const PAGE = 50;

const MARKS = { here: "good", elsewhere: "off", fetching: "busy", searching: "busy" };

const $ = (id) => document.getElementById(id);

let files = [];
let hasMore = false;
/** What the reader asks for. It is replaced, so that a reading can tell that it is out of date. */
let wanted = { prefix: "", size: PAGE };

/** Slashes are escaped too, so that the browser resolves no `..` in a name. */
const address = (name) => `/files/${encodeURIComponent(name)}`;

const part = (bytes, all) => `${size(bytes)} of ${size(all)}`;

async function list(query) {
  const signal = AbortSignal.timeout(TIMEOUT);
  return (await request(`/files/?${new URLSearchParams(query)}`, { signal })).response.json();
}

/** Reads the list again while the overview is visible. */
export async function refreshFiles() {
  const [asked, found] = [wanted, []];
  if ($("overview").hidden) return;
  let after = "";
  try {
    do {
      const page = await list({ prefix: asked.prefix, after, limit: asked.size - found.length });
      found.push(...page.files);
      after = page.next;
    } while (after && found.length < asked.size);
  } catch (error) {
    if (error.code === "unauthenticated") await login(error.token);
    return;
  }
  if (asked !== wanted) return;
  [files, hasMore] = [found, Boolean(after)];
  if (files.length && !$("files").wasOpened) Object.assign($("files"), { open: true, wasOpened: true });
  drawFiles();
}

function drawFiles() {
  setText($("file-count"), files.length ? `${hasMore ? "more than " : ""}${count(files.length, "file")}` : "");
  $("file-table").hidden = files.length === 0;
  $("file-prefix").hidden = files.length === 0 && !wanted.prefix;
  $("more-files").hidden = !hasMore;
  const create = ({ name }) => {
    const button = (text, onclick) => element("button", { ariaLabel: `${text} ${name}`, onclick }, text);
    const actions = [button("Download", () => download(name)), " ", button("Delete", () => remove(name))];
    const cells = [[], [element("span")], [element("progress")], actions].map((cell) => element("td", {}, ...cell));
    return element("tr", {}, element("th", { scope: "row", title: name }, name), ...cells);
  };
  const refresh = (row, file) => {
    const [mark, bar] = row.querySelectorAll("span, progress");
    const isPartial = file.state !== "here" && (file.state !== "elsewhere" || file.bytesHere > 0);
    setText(row.cells[1], isPartial ? part(file.bytesHere, file.size) : size(file.size));
    mark.dataset.state = MARKS[file.state] ?? "bad";
    setText(mark, file.unconfirmed ? `${file.state}, unconfirmed` : file.state);
    Object.assign(bar, { hidden: !isPartial, value: file.bytesHere / (file.size || 1), ariaLabel: "On this node" });
  };
  fill($("file-rows"), files, ({ name }) => name, create, refresh);
}

/** Uploads wait for each other, since a browser opens only six connections to a node. */
let uploads = Promise.resolve();

/** Shows a line with the progress of `work` while it runs, and with its error until the reader closes it. */
async function transfer(title, work) {
  const [cancel, text, bar] = [new AbortController(), element("span"), element("progress", { ariaLabel: title })];
  const button = element("button", { onclick: () => line.remove() }, "Cancel");
  const line = element("li", {}, text, bar, button);
  button.addEventListener("click", () => cancel.abort());
  const report = (step, bytes, all) => {
    setText(text, `${title}: ${step}${all ? `, ${part(bytes, all)}` : ""}`);
    if (all) bar.value = bytes / all;
  };
  report("waiting");
  $("transfers").append(line);
  try {
    await work(report, cancel.signal);
    line.remove();
  } catch (error) {
    if (error.code === "unauthenticated") login(error.token);
    Object.assign(text, { role: "alert" }).dataset.state = "bad";
    report(error instanceof ApiError ? error.message : "the transfer broke off");
    setText(button, "Close");
    bar.remove();
  }
  await refreshFiles();
}

function upload(file) {
  transfer(`Upload ${file.name}`, (report, signal) => {
    const done = uploads.then(() => put(file, report, signal));
    uploads = done.catch(() => {});
    return done;
  });
}

async function put(file, report, signal) {
  const exists = (await list({ prefix: file.name, limit: 1 })).files[0]?.name === file.name;
  if (signal.aborted || (exists && !confirm(`Replace ${file.name} on all nodes?`))) return;
  // `fetch` does not report the progress of an upload.
  const [call, { token, headers }] = [new XMLHttpRequest(), authorization()];
  call.open("PUT", address(file.name));
  for (const [name, value] of Object.entries(headers)) call.setRequestHeader(name, value);
  call.responseType = "json";
  call.upload.onprogress = ({ loaded, total }) => report("sending", loaded, total);
  signal.onabort = () => call.abort();
  await new Promise((done) => {
    call.onloadend = done;
    call.send(file);
  });
  if (call.status !== 200) throw call.response ? new ApiError(call.response, token) : new Error("no answer");
}

function download(name) {
  return transfer(`Download ${name}`, async (report, signal) => {
    const { response, token } = await fetched(name, report, signal);
    const save = (href) => element("a", { href, download: name.split("/").at(-1) }).click();
    if (!token) {
      // The browser writes a link straight to the disk. But a link cannot carry a token.
      await response.body.cancel();
      return save(address(name));
    }
    let bytes = 0;
    const counter = new TransformStream({
      transform(chunk, next) {
        bytes += chunk.length;
        report("receiving", bytes, Number(response.headers.get("content-length")));
        next.enqueue(chunk);
      },
    });
    // With the file's own type, a browser could show it as a page of the node.
    const headers = { "content-type": "application/octet-stream" };
    const url = URL.createObjectURL(await new Response(response.body.pipeThrough(counter), { headers }).blob());
    setTimeout(() => URL.revokeObjectURL(url), 60_000);
    return save(url);
  });
}

/** Asks for a file until the node has it. Between requests other transfers get the connection. */
async function fetched(name, report, signal) {
  for (;;) {
    try {
      return await request(`${address(name)}?wait=200ms`, { signal, cache: "no-store" });
    } catch (error) {
      const progress = error.code === "unavailable" && error.headers.get("peat-file-progress");
      if (!progress) throw error;
      report(error.headers.get("peat-file-state"), ...progress.split("/").map(Number));
      await new Promise((done) => setTimeout(done, 800));
    }
  }
}

function remove(name) {
  if (!confirm(`Delete ${name} on all nodes?`)) return;
  transfer(`Delete ${name}`, (_, signal) => request(address(name), { method: "DELETE", signal }));
}

$("upload").addEventListener("click", () => $("chosen-files").click());
$("chosen-files").addEventListener("change", () => {
  for (const file of $("chosen-files").files) upload(file);
  $("chosen-files").value = "";
});
$("file-prefix").addEventListener("input", () => {
  wanted = { prefix: $("file-prefix").value, size: PAGE };
  refreshFiles();
});
$("more-files").addEventListener("click", () => {
  wanted = { ...wanted, size: 2 * wanted.size };
  refreshFiles();
});
