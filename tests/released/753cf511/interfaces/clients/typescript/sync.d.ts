import type * as api from "./api.js";
import { type CallOptions } from "./node.js";
export interface Peer {
    name: string;
    endpointId: string;
    isConnected: boolean;
    isUpToDate: boolean;
    lastSeen?: Date;
    hasClone: boolean;
}
export type UnsentReason = "IN_TRANSIT" | "OFFLINE" | "SYNC_OFF" | "REFUSED_BY_POLICY" | "NOT_HELD" | "PEER_DISK_FULL" | "PEER_DISK_FAILED" | "CLOCK" | "EARLIER_RELEASE";
export interface NotAtHub {
    documents: number;
    ageSeconds: number;
    reason?: UnsentReason;
}
export interface SyncState {
    firstSync: "ALONE" | "WAITING" | "RUNNING" | "DONE";
    unsent: number;
    unsentAgeSeconds: number;
    unsentReason?: UnsentReason;
    notAtHub?: NotAtHub;
    peers: Peer[];
    hold: string[];
    isCovered: boolean;
}
export declare function awaitFirstSync(node: api.NodeClient, timeoutMs: number, options: CallOptions): Promise<api.FirstSync | undefined>;
export declare function syncState(node: api.NodeClient, options: CallOptions): Promise<SyncState>;
export interface UnsentOptions extends CallOptions {
    collection?: string;
    notAtHub?: boolean;
}
export declare function unsent(node: api.NodeClient, options: UnsentOptions): AsyncGenerator<{
    collection: string;
    id: string;
}, void>;
