/** Files, which a node serves over plain HTTP on the address of its API. */

import { seconds } from "./documents.js";
import { Aborted, checkOptions, invalid, NotFound, PeatError, Unavailable } from "./errors.js";
import { CALL_OPTIONS, type CallOptions, type Node, PROGRESS_HEADER } from "./node.js";
import { sleep } from "./time.js";
import type { Content } from "./transport.js";

/** For so long the node holds a request while it fetches a file. */
const WAIT_MS = 1000;

/** How much of a file the node has. */
export interface FileProgress {
  state: "here" | "fetching" | "searching" | "elsewhere" | "no-space" | "disk-error" | "invalid";
  bytesHere: number;
  size: number;
}

/** A file as one node sees it. */
export interface FileInfo extends FileProgress {
  name: string;
  /** In hexadecimal. Empty if the node cannot decrypt the file. */
  sha256: string;
  contentType: string;
  priority: string;
  targets: string[];
  /** It was put on this node, and no node that keeps all files has reported a copy. */
  unconfirmed: boolean;
}

export interface PutFileOptions extends CallOptions {
  /** Default: the type of a `Blob`. */
  contentType?: string;
  priority?: "bulk" | "low" | "routine" | "priority" | "critical";
  /** The nodes that fetch the file in advance. */
  targets?: string[];
  /** The file expires after this time. */
  ttlSeconds?: number;
  /** The hash that the content must have, in hexadecimal. */
  sha256?: string;
  /** Time for the whole transfer. Default: no limit. */
  timeoutMs?: number;
}

export interface GetFileOptions extends CallOptions {
  /** The first byte to read. */
  offset?: number;
  /** The maximum number of bytes to read. */
  length?: number;
  /** The hash that the whole file must have, so that several ranges are of the same content. */
  sha256?: string;
  /** Called about once a second while the node fetches the file, and when it has it. */
  onProgress?: (progress: FileProgress) => void;
  /** The longest time without bytes. Default: no limit. */
  timeoutMs?: number;
}

/** Refuses the names that the node refuses. A browser would turn some into the name of another file. */
function path(name: string): string {
  const parts = name.split("/");
  const isLong = new TextEncoder().encode(name).length > 1024;
  if (isLong || /[\p{Cc}\p{Cs}]/u.test(name) || parts.some((part) => ["", ".", ".."].includes(part))) {
    const rule = "it needs up to 1024 bytes of UTF-8, no control character, and no part that is empty, . or ..";
    throw invalid(`file name ${JSON.stringify(name)}: ${rule}`);
  }
  return `/files/${parts.map(encodeURIComponent).join("/")}`;
}

export async function put(node: Node, name: string, content: Content, options: PutFileOptions): Promise<FileInfo> {
  checkOptions(options, ["contentType", "priority", "targets", "ttlSeconds", "sha256", ...CALL_OPTIONS]);
  if (!(content instanceof Uint8Array || content instanceof Blob || Symbol.asyncIterator in Object(content))) {
    throw invalid("content: it must be a Uint8Array, a Blob or an asynchronous iterable of Uint8Array");
  }
  const { priority = "", targets = [], sha256 = "", signal, timeoutMs = Infinity } = options;
  const query = new URLSearchParams({ priority, sha256, ttl: `${seconds(options.ttlSeconds) || ""}` });
  for (const target of targets) query.append("to", target);
  const type = options.contentType ?? (content instanceof Blob ? content.type : "");
  const request = { method: "PUT", path: `${path(name)}?${query}`, headers: { "content-type": type } };
  if (content instanceof Uint8Array || content instanceof Blob) {
    return (await node.send({ ...request, body: content }, { signal }, timeoutMs)).json();
  }
  // Reading begins at once: a stream of Node.js that fails without a reader ends the process.
  const chunks = content[Symbol.asyncIterator]();
  const first = chunks.next();
  first.catch(() => {});
  async function* body(): AsyncGenerator<Uint8Array> {
    for (let next = first; ; next = chunks.next()) {
      const { done, value } = await next.catch((cause) => {
        throw invalid(`content cannot be read: ${cause}`, cause);
      });
      if (done) return;
      yield value;
    }
  }
  try {
    return await (await node.send({ ...request, body: body() }, { signal }, timeoutMs)).json();
  } finally {
    chunks.return?.().catch(() => {});
  }
}

export async function* get(node: Node, name: string, options: GetFileOptions): AsyncGenerator<Uint8Array, void> {
  checkOptions(options, ["offset", "length", "sha256", "onProgress", ...CALL_OPTIONS]);
  const { length = Number.MAX_SAFE_INTEGER, onProgress, signal, timeoutMs = Infinity } = options;
  let { offset = 0, sha256 } = options;
  if (!Number.isSafeInteger(offset) || !Number.isSafeInteger(length) || offset < 0 || length < 1) {
    throw invalid("offset must be a non-negative integer, and length a positive integer");
  }
  let [end, deadline] = [offset + length, Date.now() + timeoutMs];
  while (true) {
    const remaining = Math.max(Math.ceil(deadline - Date.now()), 0);
    const headers = { range: `bytes=${offset}-${end - 1}`, ...(sha256 && { "if-match": `"${sha256}"` }) };
    const request = { method: "GET", path: `${path(name)}?wait=${Math.min(remaining, WAIT_MS)}ms`, headers };
    const limit = Math.min(remaining + WAIT_MS, node.timeoutMs);
    const { status, header, bytes, close } = await node.send(request, { signal, timeoutMs: limit }, limit + WAIT_MS);
    const [bytesHere, size] = header(PROGRESS_HEADER).split("/").map(Number);
    const state = header("peat-file-state") as FileProgress["state"];
    try {
      if (status === 200) throw new PeatError("UNKNOWN", "not the answer of a node: it ignores the range");
      onProgress?.({ state, bytesHere, size });
      if (status === 412) {
        throw new Aborted("ABORTED", `the file ${name} does not have the hash ${sha256}: it was replaced`);
      }
      if (status === 416 && offset > size) {
        throw new PeatError("OUT_OF_RANGE", `the file ${name} has only ${size} bytes`);
      }
      if (status !== 503) {
        [sha256, end] = [header("etag").replaceAll('"', ""), Math.min(end, size)];
        for await (const chunk of bytes()) {
          offset += chunk.length;
          yield chunk;
          deadline = Date.now() + timeoutMs;
        }
        if (offset >= end) return;
      }
    } finally {
      close();
    }
    signal?.throwIfAborted();
    if (Date.now() >= deadline) {
      const reason = `no bytes of ${name} came for ${timeoutMs} ms: the node has ${bytesHere} of ${size} (${state})`;
      throw new Unavailable("DEADLINE_EXCEEDED", reason);
    }
    await sleep(100, signal);
  }
}

export async function* list(node: Node, prefix: string, options: CallOptions, limit = 1000): AsyncGenerator<FileInfo> {
  checkOptions(options, CALL_OPTIONS);
  for (let after = ""; after !== undefined; ) {
    const path = `/files/?${new URLSearchParams({ prefix, after, limit: `${limit}` })}`;
    const page = await (await node.send({ method: "GET", path, headers: {} }, options)).json();
    yield* page.files;
    after = page.next;
  }
}

export async function info(node: Node, name: string, options: CallOptions): Promise<FileInfo> {
  path(name);
  // A name is the first of all that begin with it.
  const { value } = await list(node, name, options, 1).next();
  if (value?.name !== name) throw new NotFound("NOT_FOUND", `there is no file ${name}`);
  return value;
}

export async function remove(node: Node, name: string, options: CallOptions): Promise<void> {
  (await node.send({ method: "DELETE", path: path(name), headers: {} }, options)).close();
}
