import { BaseClient } from "./client.js";
import { type Options } from "./sockets.js";
export * from "./exports.js";
export type { Options };
export declare class Client extends BaseClient {
    constructor(options?: Options);
}
