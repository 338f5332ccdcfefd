import type * as api from "./api.js";
import type { CallOptions } from "./node.js";
import { type Json } from "./values.js";
declare const RULES: readonly ["whole", "set", "counter"];
export type MergeRule = (typeof RULES)[number];
export interface Conflict {
    path: string;
    value?: Json;
    endpointIdPrefix: string;
    written?: Date;
}
export declare function conflicts(node: api.NodeClient, collection: string, docId: string, options: CallOptions): Promise<Conflict[]>;
export declare function setRules(sidecar: api.PeatSidecarClient, collection: string, rules: Record<string, MergeRule | null>, options: CallOptions): Promise<void>;
export declare function setIndexes(sidecar: api.PeatSidecarClient, collection: string, fields: (string | string[])[], options: CallOptions): Promise<void>;
export {};
