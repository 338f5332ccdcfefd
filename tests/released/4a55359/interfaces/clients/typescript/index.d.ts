export { Agent, type Deployment } from "./agent.js";
export { Client, type Command, type DeleteOptions, type FleetMember, type Result, type WriteOptions, } from "./client.js";
export type { Handler } from "./commands.js";
export { Aborted, type Json, NotFound, type Options, PeatError, Unavailable } from "./node.js";
export { type Deleted, Document, type Event, type SnapshotComplete, Upserted, type WatchOptions } from "./watch.js";
