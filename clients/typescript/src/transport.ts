/** What the transports for Node.js and for browsers have in common. */

import { invalid } from "./errors.js";

export const DEFAULT_API = "http://127.0.0.1:50051";
const ADDRESS = /^(?:(https?):\/\/(\[[\da-f:.]+\]|[^\s/:@?#[\]]+):(\d{1,5})\/?|unix:\/\/(\/.+))$/i;

/** The bytes of a file. A browser cannot send an iterable. */
export type Content = Uint8Array | Blob | AsyncIterable<Uint8Array>;

export interface Request {
  method: string;
  path: string;
  body?: string | Content;
  headers: Record<string, string>;
  signal: AbortSignal;
  /** To be called before the node can receive anything. */
  onSend: () => void;
}

/** A response that has begun. Its body is read either as text or as bytes. */
export interface Response {
  status: number;
  /** Empty if there is no such header. */
  header: (name: string) => string;
  pieces: () => AsyncIterable<string>;
  bytes: () => AsyncIterable<Uint8Array>;
}

/** Sends HTTP requests to one node. */
export interface Transport {
  readonly api: string;
  send(request: Request): Promise<Response>;
}

export interface Address {
  isTls: boolean;
  host: string;
  port?: string;
  socketPath?: string;
}

export function parseAddress(api: string): Address {
  const match = ADDRESS.exec(api);
  if (!match || Number(match[3] ?? 0) > 65535) {
    throw invalid(`api: '${api}' is not one of http://HOST:PORT, https://HOST:PORT or unix:///PATH`);
  }
  const [, scheme = "", name = "localhost", port, socketPath] = match;
  return { isTls: scheme.toLowerCase() === "https", host: name.replace(/^\[|\]$/g, ""), port, socketPath };
}

/** Refuses to send the token of `option` where others can read it. */
export function checkPrivate(option: string, { isTls, host }: Pick<Address, "isTls" | "host">): void {
  if (!isTls && !/^(localhost|\[?::1\]?|127(\.\d{1,3}){3})$/.test(host)) {
    throw invalid(`${option}: a token is not sent in clear text: use https://, a socket or loopback`);
  }
}

export function isToken(text: string): boolean {
  return /^[\w.~+/-]+=*$/.test(text);
}
