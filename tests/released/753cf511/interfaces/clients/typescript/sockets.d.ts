import { type Request, type Response, type Transport } from "./transport.js";
export interface Options {
    api?: string;
    ca?: string;
    cert?: string;
    key?: string;
    tokenFile?: string;
    timeoutMs?: number;
}
export declare class Sockets implements Transport {
    #private;
    readonly api: string;
    constructor(options: Options);
    send({ method, path, body, headers, signal, onSend }: Request): Promise<Response>;
}
