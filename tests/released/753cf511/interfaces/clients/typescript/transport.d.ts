export declare const DEFAULT_API = "http://127.0.0.1:50051";
export type Content = Uint8Array | Blob | AsyncIterable<Uint8Array>;
export interface Request {
    method: string;
    path: string;
    body?: string | Content;
    headers: Record<string, string>;
    signal: AbortSignal;
    onSend: () => void;
}
export interface Response {
    status: number;
    header: (name: string) => string;
    pieces: () => AsyncIterable<string>;
    bytes: () => AsyncIterable<Uint8Array>;
}
export interface Transport {
    readonly api: string;
    send(request: Request): Promise<Response>;
}
export interface Address {
    isTls: boolean;
    host: string;
    port?: string;
    socketPath?: string;
}
export declare function parseAddress(api: string): Address;
export declare function checkPrivate(option: string, { isTls, host }: Pick<Address, "isTls" | "host">): void;
export declare function isToken(text: string): boolean;
