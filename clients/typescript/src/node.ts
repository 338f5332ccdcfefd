/** Calls a node by Connect with JSON, over a transport. */

import { failure, invalid, PeatError, Unavailable } from "./errors.js";
import { pauses, sleep, Timer } from "./time.js";
import type { Request, Response, Transport } from "./transport.js";
import { encode, type Json } from "./values.js";

/** The node sends a space every 30 seconds when it has nothing else to send. */
const MAX_SILENCE_MS = 75_000;
/** An edit with only these fields has the same effect if it is made twice. */
const REPEATABLE = ["collection", "docId", "putJson", "mergeJson", "delete", "element", "ttlSecs", "keepTtl", "onlyChanges"];

export interface CallOptions {
  /** Cancels the call, which then throws the signal's reason. A write may still have been applied. */
  signal?: AbortSignal;
  /** Replaces the client's `timeoutMs`. Streams have it only to begin. */
  timeoutMs?: number;
}

export const CALL_OPTIONS = ["signal", "timeoutMs"];
export const PROGRESS_HEADER = "peat-file-progress";

/** A response about files. It needs one call of `json` or `close`. */
export interface Answer extends Omit<Response, "pieces"> {
  /** Also ends if the connection breaks or is silent, so the reader must count the bytes. */
  bytes: () => AsyncIterable<Uint8Array>;
  json: () => Promise<Json>;
  close: () => void;
}

/** A node's API. */
export class Node {
  readonly #transport: Transport;
  readonly timeoutMs: number;

  constructor(transport: Transport, timeoutMs = 10_000) {
    this.#transport = transport;
    this.timeoutMs = timeoutMs;
  }

  /** Makes a call, and repeats it while the node is starting. An update or a conditional write is sent once. */
  async call(path: string, request: Json, { signal, timeoutMs = this.timeoutMs }: CallOptions): Promise<Json> {
    const body = encode(request);
    const deadline = Date.now() + timeoutMs;
    const tries = pauses(1000);
    while (true) {
      signal?.throwIfAborted();
      let isSent = false;
      const timer = new Timer(signal);
      try {
        const remaining = Math.min(Math.max(Math.ceil(deadline - Date.now()), 1), 2 ** 31);
        timer.start(remaining);
        const response = await this.#post(path, body, { "connect-timeout-ms": `${remaining}` }, timer, () => {
          isSent = true;
        });
        return JSON.parse(await text(response));
      } catch (cause) {
        signal?.throwIfAborted();
        const error = this.#transportError(cause, timer);
        const pause = tries.next().value;
        const isLate = error.code === "DEADLINE_EXCEEDED" || Date.now() + pause > deadline;
        if (!(error instanceof Unavailable) || isLate || (isSent && !isRepeatable(request))) throw error;
        await sleep(pause, signal);
      } finally {
        timer.abort();
      }
    }
  }

  /** Yields the messages of a stream. With `reportsOpen`, it first yields undefined once the node has answered. */
  async *stream(path: string, request: Json, options: CallOptions, reportsOpen = false): AsyncGenerator<Json, void> {
    const timer = new Timer(options.signal);
    try {
      timer.start(options.timeoutMs ?? this.timeoutMs);
      const response = await this.#post(path, encode(request), { accept: "application/x-ndjson" }, timer, () => {});
      timer.stop();
      if (reportsOpen) yield undefined;
      timer.start(MAX_SILENCE_MS);
      let rest = "";
      for await (const piece of response) {
        // A slow reader is no silence of the node.
        timer.stop();
        const lines = piece.split("\n");
        lines[0] = rest + lines[0];
        rest = lines.pop() ?? "";
        for (const line of lines) {
          options.signal?.throwIfAborted();
          const message = JSON.parse(line);
          // The field `error` of a message is a text.
          if (typeof message.error === "object") throw failure(message.error);
          yield message;
        }
        timer.start(MAX_SILENCE_MS);
      }
    } catch (cause) {
      options.signal?.throwIfAborted();
      throw this.#transportError(cause, timer);
    } finally {
      timer.abort();
    }
  }

  /**
   * Makes a request about files. Only a GET is repeated once the node may have received it. `limitMs` replaces the
   * timeout for a request that has reached the node.
   */
  async send(request: Omit<Request, "signal" | "onSend">, options: CallOptions, limitMs?: number): Promise<Answer> {
    for (const [name, value] of Object.entries(request.headers)) {
      if (/[^ -~]/.test(value)) throw invalid(`${name}: ${JSON.stringify(value)} is not printable ASCII`);
    }
    const { signal, timeoutMs = this.timeoutMs } = options;
    const [deadline, tries] = [Date.now() + Math.min(timeoutMs, limitMs ?? Infinity), pauses(1000)];
    while (true) {
      signal?.throwIfAborted();
      let isSent = false;
      const timer = new Timer(signal);
      const onSend = () => {
        isSent = true;
        if (limitMs !== undefined) timer.start(limitMs);
      };
      try {
        timer.start(Math.max(deadline - Date.now(), 1));
        const response = await this.#transport.send({ ...request, signal: timer.signal, onSend });
        const isAboutContent = [412, 416, 503].includes(response.status) && response.header(PROGRESS_HEADER);
        if (response.status >= 300 && !isAboutContent) throw await this.#refusal(response);
        const json = async () => {
          try {
            return JSON.parse(await text(response.pieces()));
          } catch (cause) {
            signal?.throwIfAborted();
            throw this.#transportError(cause, timer);
          } finally {
            timer.abort();
          }
        };
        const bytes = () => untilBroken(response.bytes(), timer, limitMs ?? timeoutMs);
        return { ...response, json, bytes, close: timer.abort };
      } catch (cause) {
        const [error, pause] = [this.#transportError(cause, timer), tries.next().value];
        timer.abort();
        signal?.throwIfAborted();
        const isLate = Date.now() + pause > deadline;
        if (!(error instanceof Unavailable) || isLate || (isSent && request.method !== "GET")) throw error;
        await sleep(pause, signal);
      }
    }
  }

  /** Sends a request, and returns the body of its response once that has begun. */
  async #post(
    path: string,
    body: string,
    extra: Record<string, string>,
    { signal }: Timer,
    onSend: () => void,
  ): Promise<AsyncIterable<string>> {
    const headers = { "content-type": "application/json", ...extra };
    const response = await this.#transport.send({ method: "POST", path, body, headers, signal, onSend });
    if (response.status === 200) return response.pieces();
    throw await this.#refusal(response);
  }

  async #refusal({ status, pieces }: Response): Promise<PeatError> {
    const answer = await text(pieces());
    try {
      const { code, message } = JSON.parse(answer);
      return failure({ code: code.toUpperCase(), message });
    } catch {
      // A proxy answers so while it does not reach the node.
      const code = [502, 503, 504].includes(status) ? "UNAVAILABLE" : "UNKNOWN";
      return failure({ code, message: `${this.#transport.api} is not the API of a node: HTTP ${status}` });
    }
  }

  /** The error of a call for one of its connection. */
  #transportError(cause: Json, timer: Timer): PeatError {
    if (cause instanceof PeatError) return cause;
    const { code = "", message } = cause;
    const reason = timer.signal.aborted ? "it took too long" : message || code;
    const text = `no answer from ${this.#transport.api}: ${reason}`;
    if (/CERT|SIGNATURE|SSL|EPROTO/.test(code)) return new PeatError("UNAUTHENTICATED", text, cause);
    return new Unavailable("UNAVAILABLE", text, cause);
  }
}

function isRepeatable({ edits = [] }: { edits?: object[] }): boolean {
  return edits.flatMap(Object.entries).every(([name, value]) => value === undefined || REPEATABLE.includes(name));
}

async function* untilBroken<T>(chunks: AsyncIterable<T>, timer: Timer, maxSilenceMs: number): AsyncGenerator<T> {
  try {
    for await (const chunk of chunks) {
      // A slow reader is no silence of the node.
      timer.stop();
      yield chunk;
      timer.start(maxSilenceMs);
    }
  } catch {
    // The next request reports why, if that lasts.
  }
}

async function text(pieces: AsyncIterable<string>): Promise<string> {
  let whole = "";
  for await (const piece of pieces) whole += piece;
  return whole;
}
