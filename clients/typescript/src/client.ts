/** Reads and writes documents, finds agents and sends them commands. */

import { NodeClient, PeatSidecarClient } from "./api.js";
import {
  type BatchOptions,
  type Changes,
  type DeleteOptions,
  type Document,
  EDIT_OPTIONS,
  type Edit,
  type ElementEdit,
  type ElementKey,
  type Patch,
  read,
  seconds,
  transact,
  type WriteOptions,
  write,
} from "./documents.js";
import { BatchError, checkOptions, NotFound, PeatError } from "./errors.js";
import * as files from "./files.js";
import {
  COMMANDS,
  type Command,
  DEPLOYMENTS,
  type FleetMember,
  KEPT,
  members,
  PLATFORMS,
  RESULTS,
  type Result,
} from "./fleet.js";
import { type Conflict, conflicts, isKeyed, type KeyedRule, type MergeRule, setIndexes, setRules } from "./merges.js";
import { CALL_OPTIONS, type CallOptions, Node } from "./node.js";
import { type AggregateOptions, aggregate, type Group, type ListOptions, list } from "./query.js";
import { awaitFirstSync, type SyncState, syncState, type UnsentOptions, unsent } from "./sync.js";
import { now, sleep } from "./time.js";
import type { Content, Transport } from "./transport.js";
import { encode, type Json } from "./values.js";
import { type ViewState, view } from "./view.js";
import { type ConnectionEvent, type Event, type WatchOptions, watch } from "./watch.js";

/** The first API revision with keyed lists. */
const KEYED_REVISION = 3;

/** A client over any transport. Methods take the type of the documents as an argument: `get<Task>(…)`. */
export class BaseClient {
  /** Every call of `peat.node.v1.Node`. */
  readonly node: NodeClient;
  /** Every call of `peat.sidecar.v1.PeatSidecar`. */
  readonly sidecar: PeatSidecarClient;
  readonly #caller: Node;
  #hasKeyedLists = false;

  constructor(transport: Transport, timeoutMs?: number) {
    this.#caller = new Node(transport, timeoutMs);
    this.node = new NodeClient(this.#caller);
    this.sidecar = new PeatSidecarClient(this.#caller);
  }

  /** Reads a document. Throws `NotFound` if there is none. */
  async get<T = Json>(collection: string, id: string, options: CallOptions = {}): Promise<Document<T>> {
    const [document] = await this.getMany<T>(collection, [id], options);
    if (!document) throw new NotFound("NOT_FOUND", `there is no document ${collection}/${id}`);
    return document;
  }

  /** Reads any number of documents in few calls. The result has undefined for each id without a document. */
  getMany<T = Json>(
    collection: string,
    ids: string[],
    options: CallOptions = {},
  ): Promise<(Document<T> | undefined)[]> {
    return read(this.node, collection, ids, options);
  }

  /**
   * Sets some fields of a document and removes those that are null; undefined leaves a field as it is. Creates the
   * document if there is none. `fields` can also be JSON text. Returns the new version.
   */
  merge<T = unknown>(
    collection: string,
    id: string,
    fields: Patch<T> | string,
    options: WriteOptions = {},
  ): Promise<string> {
    return this.#write({ collection, id, merge: fields }, options);
  }

  /** Creates a document or replaces it, including concurrent changes. Otherwise like `merge`. */
  put<T extends object = object>(
    collection: string,
    id: string,
    value: T | string,
    options: WriteOptions = {},
  ): Promise<string> {
    return this.#write({ collection, id, put: value }, options);
  }

  /**
   * Merges fields, adds to counters and appends to lists: all or none, and without a read. The update is sent only
   * once: after `Unavailable` it may or may not have been applied.
   */
  update(
    collection: string,
    id: string,
    changes: Changes,
    options: Omit<WriteOptions, "asDefault" | "ifAbsent"> = {},
  ): Promise<string> {
    return this.#write({ collection, id, update: changes }, options);
  }

  /**
   * As `merge`, for the element with this key in a list that has a `KeyedRule`. The list is named as for `field`. Fails
   * if it has no such element: `update` appends one.
   */
  mergeElement<T = unknown>(
    collection: string,
    id: string,
    list: string,
    key: ElementKey,
    fields: Patch<T> | string,
    options: Omit<WriteOptions, "asDefault" | "ifAbsent"> = {},
  ): Promise<string> {
    return this.#write({ collection, id, element: { list, key, merge: fields } }, options);
  }

  /** Removes the element with this key from a list that has a `KeyedRule`. Succeeds if there is none. */
  removeElement(
    collection: string,
    id: string,
    list: string,
    key: ElementKey,
    options: Omit<WriteOptions, "asDefault" | "ifAbsent" | "onlyChanges"> = {},
  ): Promise<string> {
    return this.#write({ collection, id, element: { list, key, remove: true } }, options);
  }

  /** Deletes a document on every node. Succeeds if there is none. */
  async delete(collection: string, id: string, options: DeleteOptions = {}): Promise<void> {
    await this.#write({ collection, id, delete: true }, options);
  }

  /** One answer is enough: a node that is downgraded later refuses keyed lists too, only less clearly. */
  async #requireKeyedLists({ signal, timeoutMs }: CallOptions): Promise<void> {
    if (this.#hasKeyedLists) return;
    const { apiRevision = 0 } = await this.sidecar.getStatus({}, { signal, timeoutMs });
    if (apiRevision < KEYED_REVISION) {
      throw new PeatError("UNIMPLEMENTED", "the node runs an earlier release, which has no keyed lists");
    }
    this.#hasKeyedLists = true;
  }

  async #write(edit: Edit | ElementEdit, options: WriteOptions): Promise<string> {
    checkOptions(options, [...EDIT_OPTIONS, "storedBy", "volumesOnly", ...CALL_OPTIONS]);
    const { storedBy, volumesOnly, signal, timeoutMs, ...ofEdit } = options;
    if ("element" in edit) await this.#requireKeyedLists(options);
    const [result] = await write(this.node, [{ ...edit, ...ofEdit }], { storedBy, volumesOnly, signal, timeoutMs });
    if (result instanceof PeatError) throw result;
    return result;
  }

  /**
   * Applies any number of edits in few calls, and returns their versions. Not atomic: an edit that fails does not stop
   * the others. `BatchError` then has the result of each.
   */
  async writeMany(edits: (Edit | ElementEdit)[], options: BatchOptions = {}): Promise<string[]> {
    if (edits.some((edit) => "element" in edit)) await this.#requireKeyedLists(options);
    const results = await write(this.node, edits, options);
    const errors = results.filter((result) => result instanceof PeatError);
    if (errors.length === 0) return results as string[];
    const [{ code, message }, { collection, id }] = [errors[0], edits[results.indexOf(errors[0])]];
    const reason = `${errors.length} of ${edits.length} edits failed, first ${collection}/${id}: ${message}`;
    throw new BatchError(code, reason, results);
  }

  /**
   * Applies up to 1,000 edits in one commit, or none of them, and returns their versions. Throws the error of the edit
   * that has failed. Conditions are checked on this node only, and other nodes may get the documents one by one.
   * Until they have all, those have `isIncomplete`.
   */
  async transaction(edits: (Edit | ElementEdit)[], options: BatchOptions = {}): Promise<string[]> {
    if (edits.some((edit) => "element" in edit)) await this.#requireKeyedLists(options);
    return transact(this.node, edits, options);
  }

  /**
   * Sets merge rules of a collection on every node, and removes those that are null. Its other rules stay. Fields are
   * named as for `field`, with `*` for any one name.
   */
  async setMergeRules(
    collection: string,
    rules: Record<string, MergeRule | KeyedRule | null>,
    options: CallOptions = {},
  ): Promise<void> {
    if (Object.values(rules).some(isKeyed)) await this.#requireKeyedLists(options);
    return setRules(this.sidecar, collection, rules, options);
  }

  /**
   * Replaces the indexes of a collection on every node, and keeps its other settings. An index is a field, or a list of
   * up to four: first those that queries compare with `eq`, `in` or `contains`, and last the one that they sort by or
   * give a range of. A new node replaces those of the mesh too.
   */
  setIndexes(collection: string, indexes: (string | string[])[], options: CallOptions = {}): Promise<void> {
    return setIndexes(this.sidecar, collection, indexes, options);
  }

  /** Reads the concurrent writes that lost in a document. A merge that names a field settles its conflicts. */
  conflicts(collection: string, id: string, options: CallOptions = {}): Promise<Conflict[]> {
    return conflicts(this.node, collection, id, options);
  }

  /**
   * Waits until a new node has the documents of the mesh. Returns false if `timeoutMs` passes first. A node without
   * peers never completes its initial sync.
   */
  async waitFirstSync(timeoutMs: number, options: CallOptions = {}): Promise<boolean> {
    return (await awaitFirstSync(this.node, timeoutMs, options)) === "FIRST_SYNC_DONE";
  }

  /** Reports the node's unsent writes, and whether its peers are up to date. */
  syncState(options: CallOptions = {}): Promise<SyncState> {
    return syncState(this.node, options);
  }

  /** Yields the documents that were written or deleted on the node, and that no peer has confirmed. */
  unsent(options: UnsentOptions = {}): AsyncGenerator<{ collection: string; id: string }, void> {
    return unsent(this.node, options);
  }

  /**
   * Counts the documents that `list` would yield, and adds up fields. The result has one group, or one for each value
   * of `groupBy`. The node reads all documents with the prefix.
   */
  aggregate(collection: string, options: AggregateOptions = {}): Promise<Group[]> {
    return aggregate(this.node, collection, options);
  }

  /** Yields the documents of a collection, or those that `options` select. */
  list<T = Json>(collection: string, options: ListOptions = {}): AsyncGenerator<Document<T>, void> {
    return list(this.node, collection, options);
  }

  /**
   * Yields the whole result of `list`, and again whenever it has changed, until you leave the loop or `signal` aborts.
   * A slow reader gets only the latest. With a limit of up to 10,000, it keeps only so many documents in memory.
   */
  view<T = Json>(collection: string, options: Omit<ListOptions, "onlyConflicts"> = {}): AsyncGenerator<ViewState<T>, void> {
    return view(this.#caller, collection, options);
  }

  /**
   * Yields every stored document of some collections (none: of all), then `snapshotComplete`, then every change, until
   * you leave the loop or `signal` aborts. If the node cannot resume, it yields all documents again, and those that are
   * gone as deleted. On a node with a new store, the deletes and `snapshotComplete` wait for the initial sync.
   *
   * To continue after a restart of your program, save the `token` of the last event that you have handled, and pass it
   * as `after`. If you get `snapshotComplete` then, the node could not resume: forget documents that you have saved and
   * did not get again.
   */
  watch<T = Json>(
    collections: string[],
    options: WatchOptions & { connectionEvents: true },
  ): AsyncGenerator<Event<T> | ConnectionEvent, void>;
  watch<T = Json>(collections: string[], options?: WatchOptions): AsyncGenerator<Event<T>, void>;
  watch(collections: string[], options: WatchOptions = {}): AsyncGenerator<Event | ConnectionEvent, void> {
    return watch(this.#caller, collections, options);
  }

  /**
   * Stores a file or replaces it, and returns when it is on the disk of the node. If `content` fails, nothing is
   * stored. In Node.js it can be a stream, such as that of `createReadStream`.
   */
  putFile(name: string, content: Content, options: files.PutFileOptions = {}): Promise<files.FileInfo> {
    return files.put(this.#caller, name, content, options);
  }

  /**
   * Waits until the node has the whole file, and yields its bytes. An interrupted transfer resumes where it
   * stopped, or throws `Aborted` if the file was replaced meanwhile.
   */
  getFile(name: string, options: files.GetFileOptions = {}): AsyncGenerator<Uint8Array, void> {
    return files.get(this.#caller, name, options);
  }

  /** Yields the files whose names begin with `prefix`, in the order of their names. */
  listFiles(prefix = "", options: CallOptions = {}): AsyncGenerator<files.FileInfo, void> {
    return files.list(this.#caller, prefix, options);
  }

  /** Describes a file without making the node fetch it. Throws `NotFound` if there is none. */
  fileInfo(name: string, options: CallOptions = {}): Promise<files.FileInfo> {
    return files.info(this.#caller, name, options);
  }

  /** Deletes a file on every node. Throws `NotFound` if there is none. */
  deleteFile(name: string, options: CallOptions = {}): Promise<void> {
    return files.remove(this.#caller, name, options);
  }

  /** Reads all agents that have sent a heartbeat, with their deployments. */
  fleet(options: CallOptions = {}): Promise<FleetMember[]> {
    return members(this.list(PLATFORMS, options), this.list(DEPLOYMENTS, options));
  }

  /** Sends a command and returns its id. */
  async sendCommand(command: Command, options: CallOptions = {}): Promise<string> {
    checkOptions(command, ["target", "type", "payload", "ttlSeconds", "id"]);
    const [id, ttl, createdAt] = [command.id || commandId(command.target), seconds(command.ttlSeconds), now()];
    const document = {
      target_id: command.target,
      command_type: command.type,
      payload_json: encode(command.payload === undefined ? {} : command.payload),
      created_at: createdAt,
      expires_at: ttl && createdAt + ttl,
    };
    await this.put(COMMANDS, id, document, { ...options, ttlSeconds: ttl && ttl + KEPT });
    return id;
  }

  /** Reads the outcome of a command on an agent. Throws `NotFound` if the agent has not begun. */
  async result(agent: string, id: string, options: CallOptions = {}): Promise<Result> {
    const { state = "", reason = "", output } = (await this.get(RESULTS, `${agent}:${id}`, options)).value;
    return { state, reason, output };
  }

  /** Waits until an agent has completed a command, or failed. */
  async waitResult(agent: string, id: string, timeoutMs: number, options: CallOptions = {}): Promise<Result> {
    const deadline = Date.now() + timeoutMs;
    do {
      try {
        const result = await this.result(agent, id, options);
        if (!["PENDING", "EXECUTING"].includes(result.state)) return result;
      } catch (error) {
        if (!(error instanceof NotFound)) throw error;
      }
      await sleep(100, options.signal);
    } while (Date.now() < deadline);
    throw new PeatError("DEADLINE_EXCEEDED", `${agent} has not finished the command ${id} within ${timeoutMs} ms`);
  }
}

/** A site that is a partial replica receives the ids that begin with its name, and those without a `:`. */
function commandId(target: string): string {
  const isForOne = typeof target === "string" && !["*", ""].includes(target) && !target.startsWith("label:");
  return (isForOne ? `${target.split(":")[0]}:` : "") + randomUuid();
}

/** Pages without HTTPS have no `crypto.randomUUID`. */
function randomUuid(): string {
  const digits = crypto.getRandomValues(new Uint8Array(36));
  const digit = (place: string, index: number) => (place === "x" ? digits[index] & 15 : 8 | (digits[index] & 3));
  return "xxxxxxxx-xxxx-4xxx-yxxx-xxxxxxxxxxxx".replace(/[xy]/g, (place, index) => digit(place, index).toString(16));
}
