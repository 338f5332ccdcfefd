import type { BaseClient } from "./client.js";
import { type Json } from "./values.js";
export type Handler = (payload: Json) => Json;
export declare class CommandLoop {
    #private;
    constructor(client: BaseClient, agent: string, labels: Record<string, string>, handlers: Record<string, Handler>, signal?: AbortSignal);
    run(): Promise<void>;
}
