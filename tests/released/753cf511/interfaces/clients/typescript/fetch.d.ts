import { type Request, type Response, type Transport } from "./transport.js";
export interface Options {
    api?: string;
    token?: string | (() => string | Promise<string>);
    timeoutMs?: number;
}
export declare class Fetch implements Transport {
    #private;
    readonly api: string;
    constructor(options: Options);
    send({ method, path, body, headers, signal, onSend }: Request): Promise<Response>;
}
