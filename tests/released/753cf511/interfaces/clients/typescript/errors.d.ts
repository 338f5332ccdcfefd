export declare class PeatError extends Error {
    readonly code: string;
    constructor(code: string, message: string, cause?: unknown);
}
export declare class NotFound extends PeatError {
}
export declare class Aborted extends PeatError {
}
export declare class Unavailable extends PeatError {
}
export declare class BatchError extends PeatError {
    readonly results: (string | PeatError)[];
    constructor(code: string, message: string, results: (string | PeatError)[]);
}
export declare function failure({ code, message }: {
    code?: string;
    message?: string;
}): PeatError;
export declare function invalid(message: string, cause?: unknown): PeatError;
export declare function checkOptions(options: object, known: string[]): void;
