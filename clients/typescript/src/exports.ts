/** The exports that Node.js and browsers share. */

export { Agent, type Deployment } from "./agent.js";
export type * as api from "./api.js";
export type { Handler } from "./commands.js";
export {
  type BatchOptions,
  type Changes,
  type DeleteOptions,
  Document,
  type Edit,
  type ElementEdit,
  type ElementKey,
  type Patch,
  type WriteOptions,
} from "./documents.js";
export { Aborted, BatchError, NotFound, PeatError, Unavailable } from "./errors.js";
export type { FileInfo, FileProgress, GetFileOptions, PutFileOptions } from "./files.js";
export type { Command, FleetMember, Result } from "./fleet.js";
export type { Conflict, KeyedRule, MergeRule } from "./merges.js";
export type { CallOptions } from "./node.js";
export { type AggregateOptions, and, type Field, field, type Group, type ListOptions, not, or, type Query } from "./query.js";
export type { NotAtHub, Peer, SyncState, UnsentOptions, UnsentReason } from "./sync.js";
export type { Json } from "./values.js";
export type { ViewState } from "./view.js";
export {
  type ConnectionEvent,
  type Deleted,
  type Event,
  type SnapshotComplete,
  Upserted,
  type WatchOptions,
} from "./watch.js";
