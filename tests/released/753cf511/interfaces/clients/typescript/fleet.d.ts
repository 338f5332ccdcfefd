import { type Document } from "./documents.js";
import type { Json } from "./values.js";
export declare const PLATFORMS = "platforms";
export declare const DEPLOYMENTS = "deployments";
export declare const COMMANDS = "commands";
export declare const RESULTS = "command_results";
export declare const KEPT: number;
export interface FleetMember {
    name: string;
    ageSeconds: number;
    heartbeat: Json;
    deployments: Json[];
}
export interface Command {
    target: string;
    type: string;
    payload?: Json;
    ttlSeconds: number;
    id?: string;
}
export interface Result {
    state: string;
    reason: string;
    output?: Json;
}
export declare function members(platforms: AsyncIterable<Document>, deployments: AsyncIterable<Document>): Promise<FleetMember[]>;
