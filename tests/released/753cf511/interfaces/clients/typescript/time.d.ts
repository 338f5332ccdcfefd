export declare function pauses(longest: number): Generator<number, never>;
export declare function sleep(ms: number, signal?: AbortSignal): Promise<void>;
export declare class Timer {
    #private;
    readonly signal: AbortSignal;
    constructor(parent?: AbortSignal);
    start(ms: number): void;
    stop(): void;
    readonly abort: () => void;
}
export declare function now(): number;
