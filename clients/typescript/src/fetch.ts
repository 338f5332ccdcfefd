/** The transport for browsers. */

import { checkOptions, invalid } from "./errors.js";
import { checkPrivate, DEFAULT_API, isToken, type Request, type Response, type Transport } from "./transport.js";

/** Which node to call. Its `--api-cors-origin` must name the origin of the page. */
export interface Options {
  /** An `http://` or `https://` URL, which may have the path of a proxy. Default: port 50051 on loopback. */
  api?: string;
  /** The token to send, or a function that returns the present one. */
  token?: string | (() => string | Promise<string>);
  /** The timeout of a call, which includes waiting for a node that is starting. Default: 10,000. */
  timeoutMs?: number;
}

export class Fetch implements Transport {
  readonly api: string;
  readonly #token: Options["token"];

  constructor(options: Options) {
    checkOptions(options, ["api", "token", "timeoutMs"]);
    this.api = (options.api || DEFAULT_API).replace(/\/$/, "");
    this.#token = options.token;
    if (!/^https?:\/\/[^@?#]+$/.test(this.api) || !URL.canParse(this.api)) {
      throw invalid("api: a browser needs an http:// or https:// URL without user or query");
    }
    const { protocol, hostname } = new URL(this.api);
    if (this.#token) checkPrivate("token", { isTls: protocol === "https:", host: hostname });
  }

  async send({ method, path, body, headers, signal, onSend }: Request): Promise<Response> {
    if (Symbol.asyncIterator in Object(body)) throw invalid("content: a browser needs a Blob or Uint8Array");
    const token = typeof this.#token === "function" ? await this.#token() : this.#token;
    if (token && !isToken(token)) throw invalid("token: it has characters that a token cannot have");
    const authorized = token ? { ...headers, authorization: `Bearer ${token}` } : headers;
    // A browser does not show whether it has connected, nor why not.
    onSend();
    const request = { method, headers: authorized, signal, redirect: "error", cache: "no-store" } as const;
    const response = await fetch(this.api + path, { ...request, body: body as BodyInit }).catch((cause) => {
      throw new Error("it is unreachable, or its --api-cors-origin does not allow this page", { cause });
    });
    return {
      status: response.status,
      header: (name) => response.headers.get(name) ?? "",
      pieces: () => pieces(response.body?.pipeThrough(new TextDecoderStream())),
      bytes: () => pieces(response.body),
    };
  }
}

/** Not every browser can iterate over a stream. */
async function* pieces<T>(stream?: ReadableStream<T> | null): AsyncGenerator<T> {
  const reader = stream?.getReader();
  for (let piece = await reader?.read(); piece && !piece.done; piece = await reader?.read()) yield piece.value;
}
