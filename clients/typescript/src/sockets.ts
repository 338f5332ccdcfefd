/** The transport for Node.js: TCP, TLS or a Unix socket, with credentials from files. */

import { once } from "node:events";
import { readFileSync } from "node:fs";
import http from "node:http";
import https from "node:https";
import { Readable } from "node:stream";
import { createSecureContext, type SecureContextOptions } from "node:tls";
import { invalid, PeatError } from "./errors.js";
import {
  type Address,
  checkPrivate,
  DEFAULT_API,
  isToken,
  parseAddress,
  type Request,
  type Response,
  type Transport,
} from "./transport.js";

/** Which node to call, and how both sides authenticate. An empty value counts as none. */
export interface Options {
  /** `http://HOST:PORT`, `https://HOST:PORT` or `unix:///PATH`. Default: `PEAT_NODE_API`, or port 50051 on loopback. */
  api?: string;
  /** PEM file with the CA of the node's certificate. Default: `PEAT_NODE_API_CA`. */
  ca?: string;
  /** PEM file with the certificate to present. Default: `PEAT_NODE_API_CERT`. */
  cert?: string;
  /** PEM file with the key of `cert`. Default: `PEAT_NODE_API_KEY`. */
  key?: string;
  /** File with the token to send. Default: `PEAT_NODE_API_TOKEN_FILE`. */
  tokenFile?: string;
  /** The timeout of a call, which includes waiting for a node that is starting. Default: 10,000. */
  timeoutMs?: number;
}

/** Each call has a connection of its own. */
export class Sockets implements Transport {
  readonly api: string;
  readonly #address: Address;
  readonly #ca: string;
  readonly #cert: string;
  readonly #key: string;
  readonly #tokenFile: string;

  constructor(options: Options) {
    const { env } = process;
    this.api = options.api || env.PEAT_NODE_API || DEFAULT_API;
    this.#address = parseAddress(this.api);
    this.#ca = options.ca || env.PEAT_NODE_API_CA || "";
    this.#cert = options.cert || env.PEAT_NODE_API_CERT || "";
    this.#key = options.key || env.PEAT_NODE_API_KEY || "";
    this.#tokenFile = options.tokenFile || env.PEAT_NODE_API_TOKEN_FILE || "";
    if (this.#tokenFile) checkPrivate("tokenFile", this.#address);
    // Files that cannot be used are reported here, not with the first call.
    this.#authorization();
    try {
      createSecureContext(this.#tls());
    } catch (cause) {
      throw cause instanceof PeatError ? cause : invalid(`ca, cert or key cannot be used: ${cause}`, cause);
    }
  }

  async send({ method, path, body, headers, signal, onSend }: Request): Promise<Response> {
    const { isTls, host, port, socketPath } = this.#address;
    const target = { host, port, socketPath, ...this.#tls(), agent: false, method, path, signal };
    const isFile = typeof body === "object";
    // Without these, a node that refuses a file closes the connection, and its answer is lost in the failed write.
    const expectContinue = isFile && { connection: "keep-alive", expect: "100-continue" };
    const length = body instanceof Uint8Array && { "content-length": body.length };
    const all = { ...headers, ...expectContinue, ...length, ...this.#authorization() };
    const request = (isTls ? https : http).request({ ...target, headers: all });
    request.on("socket", (socket) => socket.once(isTls ? "secureConnect" : "connect", onSend));
    // Once the response has begun, its reader gets the error too.
    request.on("error", () => {});
    if (!isFile) request.end(body);
    else {
      request.once("continue", () => {
        const chunks = body instanceof Blob ? body.stream() : body instanceof Uint8Array ? [body] : body;
        const source = Readable.from(chunks, { objectMode: false });
        source.on("error", (error) => request.destroy(error)).pipe(request);
        request.on("close", () => source.destroy());
      });
    }
    const [response] = (await once(request, "response")) as [http.IncomingMessage];
    return {
      status: response.statusCode ?? 0,
      header: (name) => `${response.headers[name] ?? ""}`,
      pieces: () => response.setEncoding("utf8"),
      bytes: () => response,
    };
  }

  /** The header with the first token of the file, which may change at any time. */
  #authorization(): http.OutgoingHttpHeaders {
    if (!this.#tokenFile) return {};
    const lines = read("tokenFile", this.#tokenFile).toString().split("\n");
    const token = lines.map((line) => line.trim()).find((line) => line && !line.startsWith("#")) ?? "";
    if (!isToken(token)) throw invalid(`tokenFile: ${this.#tokenFile} does not begin with a valid token`);
    return { authorization: `Bearer ${token}` };
  }

  /** Trusts only the CAs in the file. All files may change at any time. */
  #tls(): SecureContextOptions {
    if (!this.#address.isTls) return {};
    if (!this.#ca) {
      throw invalid("ca: needed with https://: name the PEM file of the CA that signed the node's certificate");
    }
    const cert = this.#cert ? read("cert", this.#cert) : undefined;
    const key = this.#key ? read("key", this.#key) : undefined;
    return { ca: read("ca", this.#ca), cert, key };
  }
}

function read(option: string, path: string): Buffer {
  try {
    return readFileSync(path);
  } catch (cause) {
    throw invalid(`${option}: ${path} cannot be used: ${cause}`, cause);
  }
}
