import { type CallOptions, type Node } from "./node.js";
import type { Content } from "./transport.js";
export interface FileProgress {
    state: "here" | "fetching" | "searching" | "elsewhere" | "no-space" | "disk-error" | "invalid";
    bytesHere: number;
    size: number;
}
export interface FileInfo extends FileProgress {
    name: string;
    sha256: string;
    contentType: string;
    priority: string;
    targets: string[];
    unconfirmed: boolean;
}
export interface PutFileOptions extends CallOptions {
    contentType?: string;
    priority?: "bulk" | "low" | "routine" | "priority" | "critical";
    targets?: string[];
    ttlSeconds?: number;
    sha256?: string;
    timeoutMs?: number;
}
export interface GetFileOptions extends CallOptions {
    offset?: number;
    length?: number;
    sha256?: string;
    onProgress?: (progress: FileProgress) => void;
    timeoutMs?: number;
}
export declare function put(node: Node, name: string, content: Content, options: PutFileOptions): Promise<FileInfo>;
export declare function get(node: Node, name: string, options: GetFileOptions): AsyncGenerator<Uint8Array, void>;
export declare function list(node: Node, prefix: string, options: CallOptions, limit?: number): AsyncGenerator<FileInfo>;
export declare function info(node: Node, name: string, options: CallOptions): Promise<FileInfo>;
export declare function remove(node: Node, name: string, options: CallOptions): Promise<void>;
