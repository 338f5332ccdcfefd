import type { Document } from "./documents.js";
import type { Node } from "./node.js";
import { type ListOptions } from "./query.js";
import type { Json } from "./values.js";
export interface ViewState<T = Json> {
    documents: Document<T>[];
    isCurrent: boolean;
    isPartial?: true;
}
export declare function view(node: Node, collection: string, options: ListOptions): AsyncGenerator<ViewState, void>;
