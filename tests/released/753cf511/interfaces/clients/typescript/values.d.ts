export type Json = any;
export declare function encode(value: unknown, path?: (string | number)[]): string;
export declare function pointer(name: string): string;
export declare function decode(text: string): Json;
