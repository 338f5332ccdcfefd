import type { BaseClient } from "./client.js";
import { type Handler } from "./commands.js";
import { type Json } from "./values.js";
export interface Deployment {
    package: string;
    version?: string;
    status?: string | number;
    flavor?: string;
    namespaceOverride?: string;
    annotations?: Record<string, string>;
}
export declare class Agent {
    #private;
    constructor(client: BaseClient, name: string, labels?: Record<string, string>);
    heartbeat(state?: Record<string, Json>): Promise<void>;
    reportDeployment({ namespaceOverride, ...deployment }: Deployment): Promise<void>;
    removeDeployment(name: string, namespaceOverride?: string): Promise<void>;
    commands(handlers: Record<string, Handler>, signal?: AbortSignal): Promise<void>;
}
