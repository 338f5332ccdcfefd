import { type Client } from "./client.js";
import { type Json } from "./node.js";
export type Handler = (payload: Json) => Json;
export declare class CommandLoop {
    #private;
    constructor(client: Client, agent: string, labels: Record<string, string>, handlers: Record<string, Handler>, signal?: AbortSignal);
    run(): Promise<void>;
}
