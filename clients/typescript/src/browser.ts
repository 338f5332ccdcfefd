/** A client of a Peat node in a web page or worker. Browsers load this module with or without a bundler. */

import { BaseClient } from "./client.js";
import { Fetch, type Options } from "./fetch.js";

export * from "./exports.js";
export type { Options };

/** A client of a node that allows the origin of this page. */
export class Client extends BaseClient {
  constructor(options: Options = {}) {
    super(new Fetch(options), options.timeoutMs);
  }
}
