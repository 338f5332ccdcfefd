/**
 * Every call of a node's API, with messages in the JSON form of Protocol Buffers.
 *
 * Answers leave out fields that are 0, false or empty. They have 64-bit integers as text, and bytes in base64.
 * Generated from the protos by `go generate ./...` in clients/go. Do not edit.
 */

import type { CallOptions, Node as Caller } from "./node.js";

/** Reads and writes many documents in a call, and inspects the node. A node with --hold answers
 * FAILED_PRECONDITION for a document that it does not hold, and for a list, digest or watch if it holds
 * none of their documents. Every node answers so for a document that is quarantined or lost, unless the
 * call does not depend on its content. */
export class NodeClient {
  readonly #node: Caller;

  constructor(node: Caller) {
    this.#node = node;
  }

  /** Makes up to 1,000 edits, each under its own condition. An edit that fails has an error in its result. It
   * does not affect the others, unless the request is atomic. */
  write(request: WriteRequest = {}, options: CallOptions = {}): Promise<WriteResponse> {
    return this.#node.call("/peat.node.v1.Node/Write", request, options);
  }

  /** Reads up to 1,000 documents with their versions, as they all were at one moment. */
  read(request: ReadRequest = {}, options: CallOptions = {}): Promise<ReadResponse> {
    return this.#node.call("/peat.node.v1.Node/Read", request, options);
  }

  /** Streams every stored document, or what changed since a token, then every change. FAILED_PRECONDITION:
   * the node cannot resume from this token; call again without one. The stream ends with UNAVAILABLE, and
   * its tokens become invalid, when `partial` changes. That of a mirror goes on. */
  watch(request: WatchRequest = {}, options: CallOptions = {}): AsyncGenerator<WatchEvent, void> {
    return this.#node.stream("/peat.node.v1.Node/Watch", request, options);
  }

  /** Lists a collection page by page, or those of its documents that have a prefix or match a query. Pages
   * stay below the 4 MiB that gRPC clients accept by default, unless a single document is larger. */
  list(request: ListRequest = {}, options: CallOptions = {}): Promise<ListResponse> {
    return this.#node.call("/peat.node.v1.Node/List", request, options);
  }

  /** Counts the documents of a collection that match a query, and adds up their fields. Reads all documents
   * with the prefix. RESOURCE_EXHAUSTED if there are more than about 10,000 groups. */
  aggregate(request: AggregateRequest = {}, options: CallOptions = {}): Promise<AggregateResponse> {
    return this.#node.call("/peat.node.v1.Node/Aggregate", request, options);
  }

  /** Lists the documents that were written or deleted on this node, and that no peer has confirmed since.
   * UNAVAILABLE while the node is still finding those that a peer has lost. */
  listUnsent(request: ListUnsentRequest = {}, options: CallOptions = {}): Promise<ListUnsentResponse> {
    return this.#node.call("/peat.node.v1.Node/ListUnsent", request, options);
  }

  /** Lists the writes of this site that its hub does not let it make, with their documents. UNAVAILABLE as
   * for ListUnsent. */
  listRefused(request: ListRefusedRequest = {}, options: CallOptions = {}): Promise<ListRefusedResponse> {
    return this.#node.call("/peat.node.v1.Node/ListRefused", request, options);
  }

  /** Removes such writes from all connected nodes of the site. That is no delete: nothing reaches the hub,
   * and the site gets the hub's version of a document again if it may read that. All watches must begin
   * again. */
  discardRefused(request: DiscardRefusedRequest = {}, options: CallOptions = {}): Promise<DiscardRefusedResponse> {
    return this.#node.call("/peat.node.v1.Node/DiscardRefused", request, options);
  }

  /** Counts the documents of a collection and hashes them, to compare two nodes. Reads the whole collection. */
  digest(request: DigestRequest = {}, options: CallOptions = {}): Promise<DigestResponse> {
    return this.#node.call("/peat.node.v1.Node/Digest", request, options);
  }

  /** Lists every peer that this node knows or is connected to, with its connection or the reason why there is
   * none. Also says whether the node has had its first sync, and how many of its writes are unsent. */
  peers(request: PeersRequest = {}, options: CallOptions = {}): Promise<PeersResponse> {
    return this.#node.call("/peat.node.v1.Node/Peers", request, options);
  }

  /** Waits until a node with a new store has the documents of the mesh. When the wait is over, the call
   * returns the present state without an error. */
  awaitFirstSync(request: AwaitFirstSyncRequest = {}, options: CallOptions = {}): Promise<AwaitFirstSyncResponse> {
    return this.#node.call("/peat.node.v1.Node/AwaitFirstSync", request, options);
  }

  /** Waits until a connected peer has acknowledged that it stores every document and file of this node, as a
   * node does before it stops. DEADLINE_EXCEEDED: the message says what is missing. */
  drain(request: DrainRequest = {}, options: CallOptions = {}): Promise<DrainResponse> {
    return this.#node.call("/peat.node.v1.Node/Drain", request, options);
  }

  /** Changes the log filter of the node until it restarts. FAILED_PRECONDITION if the node runs within a
   * program that has a logger of its own. */
  setLogLevel(request: SetLogLevelRequest = {}, options: CallOptions = {}): Promise<SetLogLevelResponse> {
    return this.#node.call("/peat.node.v1.Node/SetLogLevel", request, options);
  }

  /** Begins or ends a radio silence, in which the node sends nothing but on the paths of --unmetered. It
   * outlasts a restart. FAILED_PRECONDITION for a pod, which follows spec.join.radioSilence of its PeatMesh. */
  setRadioSilence(request: SetRadioSilenceRequest = {}, options: CallOptions = {}): Promise<SetRadioSilenceResponse> {
    return this.#node.call("/peat.node.v1.Node/SetRadioSilence", request, options);
  }

  /** On a gateway of a hub: asks a site for its state, its metrics and the end of its log. UNAVAILABLE if the
   * site is not connected to this node. A site of an earlier release does not answer. */
  getSiteBundle(request: GetSiteBundleRequest = {}, options: CallOptions = {}): Promise<GetSiteBundleResponse> {
    return this.#node.call("/peat.node.v1.Node/GetSiteBundle", request, options);
  }

  /** Streams a consistent backup of the store: documents, deletes and histories. `peat-node restore` reads
   * it. */
  backup(request: BackupRequest = {}, options: CallOptions = {}): AsyncGenerator<BackupPiece, void> {
    return this.#node.stream("/peat.node.v1.Node/Backup", request, options);
  }
}

/** Reads and writes the documents of the mesh through the node beside the application. Calls that come
 * while the store of the node opens wait for it. Calls that list documents return all of them in one
 * message, which gRPC clients refuse above 4 MiB (about 100,000 ids) unless their limit is raised: use
 * peat.node.v1.Node/List, which has pages. */
export class PeatSidecarClient {
  readonly #node: Caller;

  constructor(node: Caller) {
    this.#node = node;
  }

  /** Returns the node's name, endpoint id, phase and number of connected peers. Cheap enough to poll, and
   * answered at once, also while the node starts. */
  getStatus(request: GetStatusRequest = {}, options: CallOptions = {}): Promise<GetStatusResponse> {
    return this.#node.call("/peat.sidecar.v1.PeatSidecar/GetStatus", request, options);
  }

  /** Connects to a peer and returns when it is authenticated. The node stays connected to it until it
   * restarts; --peer names a peer permanently. Ends a DisconnectPeer for the same peer. */
  connectPeer(request: ConnectPeerRequest = {}, options: CallOptions = {}): Promise<ConnectPeerResponse> {
    return this.#node.call("/peat.sidecar.v1.PeatSidecar/ConnectPeer", request, options);
  }

  /** Closes the connection to a peer and refuses new ones, until ConnectPeer names the peer or the node
   * restarts. Together with ConnectPeer it can add at most 1,024 peers that the node does not otherwise
   * know. */
  disconnectPeer(request: DisconnectPeerRequest = {}, options: CallOptions = {}): Promise<DisconnectPeerResponse> {
    return this.#node.call("/peat.sidecar.v1.PeatSidecar/DisconnectPeer", request, options);
  }

  /** Lists the connected peers. */
  listPeers(request: ListPeersRequest = {}, options: CallOptions = {}): Promise<ListPeersResponse> {
    return this.#node.call("/peat.sidecar.v1.PeatSidecar/ListPeers", request, options);
  }

  /** Creates or replaces a document. It is durable on this node when the call returns. An application that
   * read the document earlier, changed it and puts it back undoes what others wrote since. To change some
   * fields, send only those, as Edit.merge_json of peat.node.v1.Node/Write. */
  putDocument(request: PutDocumentRequest = {}, options: CallOptions = {}): Promise<PutDocumentResponse> {
    return this.#node.call("/peat.sidecar.v1.PeatSidecar/PutDocument", request, options);
  }

  /** Reads one document. */
  getDocument(request: GetDocumentRequest = {}, options: CallOptions = {}): Promise<GetDocumentResponse> {
    return this.#node.call("/peat.sidecar.v1.PeatSidecar/GetDocument", request, options);
  }

  /** Deletes a document here and on every peer. Succeeds if there is none. FAILED_PRECONDITION in a
   * collection whose policy is IMMUTABLE. */
  deleteDocument(request: DeleteDocumentRequest = {}, options: CallOptions = {}): Promise<DeleteDocumentResponse> {
    return this.#node.call("/peat.sidecar.v1.PeatSidecar/DeleteDocument", request, options);
  }

  /** Lists the ids of a collection, in ascending order of their bytes. All are in one message, which gRPC
   * clients refuse above 4 MiB unless their limit is raised. RESOURCE_EXHAUSTED if the answer exceeds the
   * node's memory budget, which also applies to the typed lists below. peat.node.v1.Node/List has pages. */
  listDocuments(request: ListDocumentsRequest = {}, options: CallOptions = {}): Promise<ListDocumentsResponse> {
    return this.#node.call("/peat.sidecar.v1.PeatSidecar/ListDocuments", request, options);
  }

  /** Stores a platform in the collection `platforms`, under its id. */
  putPlatform(request: PutPlatformRequest = {}, options: CallOptions = {}): Promise<PutPlatformResponse> {
    return this.#node.call("/peat.sidecar.v1.PeatSidecar/PutPlatform", request, options);
  }

  /** Lists the documents of `platforms` and `nodes`; if both have an id, the one in `platforms`. */
  getPlatforms(request: GetPlatformsRequest = {}, options: CallOptions = {}): Promise<GetPlatformsResponse> {
    return this.#node.call("/peat.sidecar.v1.PeatSidecar/GetPlatforms", request, options);
  }

  /** Stores a node in the collection `nodes`, under its id. */
  putNode(request: PutNodeRequest = {}, options: CallOptions = {}): Promise<PutNodeResponse> {
    return this.#node.call("/peat.sidecar.v1.PeatSidecar/PutNode", request, options);
  }

  /** Lists the documents of `nodes` and `platforms`; if both have an id, the one in `nodes`. */
  getNodes(request: GetNodesRequest = {}, options: CallOptions = {}): Promise<GetNodesResponse> {
    return this.#node.call("/peat.sidecar.v1.PeatSidecar/GetNodes", request, options);
  }

  /** Stores a cell in the collection `cells`, under its id. */
  putCell(request: PutCellRequest = {}, options: CallOptions = {}): Promise<PutCellResponse> {
    return this.#node.call("/peat.sidecar.v1.PeatSidecar/PutCell", request, options);
  }

  /** Lists the documents of `cells`. */
  getCells(request: GetCellsRequest = {}, options: CallOptions = {}): Promise<GetCellsResponse> {
    return this.#node.call("/peat.sidecar.v1.PeatSidecar/GetCells", request, options);
  }

  /** Stores a track in the collection `tracks`, under its id. */
  putTrack(request: PutTrackRequest = {}, options: CallOptions = {}): Promise<PutTrackResponse> {
    return this.#node.call("/peat.sidecar.v1.PeatSidecar/PutTrack", request, options);
  }

  /** Lists the documents of `tracks`. */
  getTracks(request: GetTracksRequest = {}, options: CallOptions = {}): Promise<GetTracksResponse> {
    return this.#node.call("/peat.sidecar.v1.PeatSidecar/GetTracks", request, options);
  }

  /** Stores a command in the collection `commands`, under its id. Nodes send this collection before others. */
  putCommand(request: PutCommandRequest = {}, options: CallOptions = {}): Promise<PutCommandResponse> {
    return this.#node.call("/peat.sidecar.v1.PeatSidecar/PutCommand", request, options);
  }

  /** Lists the documents of `commands`. */
  getCommands(request: GetCommandsRequest = {}, options: CallOptions = {}): Promise<GetCommandsResponse> {
    return this.#node.call("/peat.sidecar.v1.PeatSidecar/GetCommands", request, options);
  }

  /** Streams every stored document, then every change, until the caller or the node ends it. A slow reader
   * falls behind but misses no document. To resume a stream, use peat.node.v1.Node/Watch. */
  subscribe(request: SubscribeRequest = {}, options: CallOptions = {}): AsyncGenerator<DocumentChange, void> {
    return this.#node.stream("/peat.sidecar.v1.PeatSidecar/Subscribe", request, options);
  }

  /** Starts to exchange documents with peers, after StopSync or --auto-sync=false. */
  startSync(request: StartSyncRequest = {}, options: CallOptions = {}): Promise<StartSyncResponse> {
    return this.#node.call("/peat.sidecar.v1.PeatSidecar/StartSync", request, options);
  }

  /** Stops exchanging documents with peers until StartSync or a restart. Connections stay open. */
  stopSync(request: StopSyncRequest = {}, options: CallOptions = {}): Promise<StopSyncResponse> {
    return this.#node.call("/peat.sidecar.v1.PeatSidecar/StopSync", request, options);
  }

  /** Returns whether the node exchanges documents, and its traffic with peers. */
  getSyncStats(request: GetSyncStatsRequest = {}, options: CallOptions = {}): Promise<GetSyncStatsResponse> {
    return this.#node.call("/peat.sidecar.v1.PeatSidecar/GetSyncStats", request, options);
  }

  /** Sets the policy of a collection on every node of the mesh. If two nodes change one setting or rule, the
   * later call wins. Changes of different ones both stay. */
  setCollectionConfig(request: SetCollectionConfigRequest = {}, options: CallOptions = {}): Promise<SetCollectionConfigResponse> {
    return this.#node.call("/peat.sidecar.v1.PeatSidecar/SetCollectionConfig", request, options);
  }

  /** Returns the policy that was set for a collection, and how the node treats its documents. */
  getCollectionConfig(request: GetCollectionConfigRequest = {}, options: CallOptions = {}): Promise<GetCollectionConfigResponse> {
    return this.#node.call("/peat.sidecar.v1.PeatSidecar/GetCollectionConfig", request, options);
  }

  /** Lists the policies that were set, and the collections whose documents the node treats unlike others. */
  listCollectionConfigs(request: ListCollectionConfigsRequest = {}, options: CallOptions = {}): Promise<ListCollectionConfigsResponse> {
    return this.#node.call("/peat.sidecar.v1.PeatSidecar/ListCollectionConfigs", request, options);
  }

  /** Sends files below an `--attachment-root` to the inboxes of other nodes: all of them, or none if one is
   * refused. It returns when they are stored on this node. Without a root, this and the next three calls are
   * UNIMPLEMENTED. */
  sendAttachments(request: SendAttachmentsRequest = {}, options: CallOptions = {}): Promise<SendAttachmentsResponse> {
    return this.#node.call("/peat.sidecar.v1.PeatSidecar/SendAttachments", request, options);
  }

  /** The status of a file that this node has sent. */
  getAttachmentDistribution(request: GetAttachmentDistributionRequest = {}, options: CallOptions = {}): Promise<GetAttachmentDistributionResponse> {
    return this.#node.call("/peat.sidecar.v1.PeatSidecar/GetAttachmentDistribution", request, options);
  }

  /** Withdraws a file from the nodes that do not have it yet. */
  cancelAttachmentDistribution(request: CancelAttachmentDistributionRequest = {}, options: CallOptions = {}): Promise<CancelAttachmentDistributionResponse> {
    return this.#node.call("/peat.sidecar.v1.PeatSidecar/CancelAttachmentDistribution", request, options);
  }

  /** The status of each file of a bundle, and then every change. It ends when all have a final status. */
  subscribeAttachmentBundle(request: SubscribeAttachmentBundleRequest = {}, options: CallOptions = {}): AsyncGenerator<AttachmentProgress, void> {
    return this.#node.stream("/peat.sidecar.v1.PeatSidecar/SubscribeAttachmentBundle", request, options);
  }
}

export interface WriteRequest {
  /** At most 1,000. The node makes edits of one document in this order, and edits of different documents
   * concurrently. */
  edits?: Edit[];
  /** Which peers must have stored the edits before the call returns. Absent: the call returns when they are
   * durable on this node. */
  concern?: Concern;
  /** The node makes all edits in one commit, in their order, or none. If one fails, the others have the error
   * ABORTED. Their documents may have 8 MiB together. Other nodes may get the documents one by one, and mark
   * them as incomplete meanwhile. */
  atomic?: boolean;
}

/** A write concern. A peer counts once it has acknowledged that the written state of the document, or a
 * later one, is durable there. Only peers that are connected to this node can acknowledge. The node does
 * not wait for edits that failed. */
export interface Concern {
  /** At least so many peers. */
  peers?: number;
  /** Each of these peers, by endpoint id: 64 hexadecimal digits. At most 64. */
  endpointIds?: string[];
  /** How long to wait. When it is over, the call returns without an error. Absent: nine tenths of the call's
   * deadline. */
  wait?: string;
  /** Only peers with a volume count: a node with --ephemeral, such as a sidecar without one, does not. */
  volumesOnly?: boolean;
}

/** A change of one document. If it has a condition, the node checks that and makes the edit in one step; if
 * the condition does not hold, the result has the error ABORTED. A condition is checked on this node only:
 * concurrent edits on other nodes merge. */
export interface Edit {
  collection?: string;
  docId?: string;
  /** A JSON object that creates or replaces the document. If it comes from an earlier read, it undoes what
   * others wrote since: use merge_json, or set if_version to have such an edit refused. */
  putJson?: string;
  /** A merge patch (RFC 7396): a JSON object whose fields are set, and removed where they are null. All other
   * fields keep their present values, so this is the edit for documents that several applications write.
   * Creates the document if there is none. */
  mergeJson?: string;
  /** Deletes the document. */
  delete?: Delete;
  /** Increments counters and appends to lists, without a read. Creates the document if there is none. */
  update?: Update;
  /** Changes or removes one element of a keyed list, without a read. Needs API revision 3. */
  element?: ElementEdit;
  /** The document must not exist. Before its first sync a node cannot know that, and writes it as a default. */
  ifAbsent?: Absent;
  /** The document must still have this version. */
  ifVersion?: string;
  /** The document must exist. */
  ifExists?: Exists;
  /** The document expires so many seconds after this write, on every node, unless it is written again; at
   * most 4294967295. 0: the policy of the collection decides. Not allowed with `delete`, nor in a collection
   * that is IMMUTABLE. */
  ttlSecs?: string;
  /** If an earlier write has set ttl_secs, the document still expires at that time. Otherwise this edit's
   * ttl_secs applies. On a document that has expired, the edit fails with FAILED_PRECONDITION, unless
   * ttl_secs or the collection gives a lifetime. Not allowed with `delete`. */
  keepTtl?: boolean;
  /** A merge patch writes each field that it names, and so beats earlier writes of other nodes. With this
   * option it writes only the values that differ on this node, as a put does. Set it if you merge the same
   * values again and again. */
  onlyChanges?: boolean;
}

/** Changes of one document, made all or none, in the order of these fields. FAILED_PRECONDITION if a field
 * has another type, or the node encrypts documents. */
export interface Update {
  /** A merge patch, as Edit.merge_json. Empty: none. */
  mergeJson?: string;
  /** At most 1,000 together with the appends. */
  increments?: Increment[];
  appends?: Append[];
}

/** Adds to a counter. The increments of all nodes add up. */
export interface Increment {
  /** JSON Pointer (RFC 6901) of a field that has the merge rule COUNTER in the collection's policy. A missing
   * field is 0. */
  path?: string;
  /** May be negative. */
  by?: string;
}

/** Adds an element to the end of a list, unless that has the merge rule SET and contains it already. */
export interface Append {
  /** JSON Pointer (RFC 6901) of the list. A missing one is created. */
  path?: string;
  /** The element: any JSON value. */
  json?: string;
}

/** A change of one element of a list that has the merge rule KEYED. To add an element, use an Append; to
 * move one, use a put. FAILED_PRECONDITION if this node does not have that rule, or encrypts documents. */
export interface ElementEdit {
  /** JSON Pointer (RFC 6901) of the list. */
  path?: string;
  /** The key of the element, as JSON: a string or an integer. `17` and `"17"` are different keys. */
  keyJson?: string;
  /** A merge patch for the element, as Edit.merge_json. FAILED_PRECONDITION if the list has no such element. */
  mergeJson?: string;
  /** Removes the element. Succeeds if there is none, and creates no document. */
  remove?: Delete;
}

export type Delete = Record<string, never>;

export type Exists = Record<string, never>;

export interface Absent {
  /** Writes a default, also after the first sync: it loses, whole, against anything that was written or
   * deleted under this id on any node, and against an earlier default. ABORTED also if the document was
   * deleted. */
  asDefault?: boolean;
}

export interface WriteResponse {
  /** One for each edit, in the order of the request. */
  results?: WriteResult[];
}

export interface WriteResult {
  /** The document's version after the edit: 16 bytes. Empty after an error, and after a delete or a removal
   * of an element that found no document. */
  version?: string;
  /** Set if the edit was not made. */
  error?: Error;
  /** Number of peers that have acknowledged the document. 0 if the request has no concern. */
  storedBy?: number;
  /** Whether the concern was met in time. If not, the edit stays and still reaches the peers: do not repeat
   * it. */
  concernMet?: boolean;
}

/** Why one item of a call failed. */
export interface Error {
  /** Name of a gRPC status code, such as ABORTED. */
  code?: string;
  /** Explanation for people. */
  message?: string;
}

export interface ReadRequest {
  /** At most 1,000. */
  documents?: Reference[];
  /** Whether to return the concurrent writes that lost. This reads the history of each document, and is
   * slower. */
  includeConflicts?: boolean;
}

/** Names a document. */
export interface Reference {
  collection?: string;
  docId?: string;
}

export interface ReadResponse {
  /** One for each reference, in the order of the request. */
  results?: ReadResult[];
}

export interface ReadResult {
  /** Whether the document exists. */
  found?: boolean;
  /** Canonical JSON. */
  jsonData?: string;
  /** 16 bytes, for Edit.if_version. */
  version?: string;
  /** Set if the document could not be read. RESOURCE_EXHAUSTED: the answer was full (twice
   * --max-document-bytes of JSON, but no more than 3 MiB in several documents); ask for this document again.
   * FAILED_PRECONDITION: the node does not hold it, or it is quarantined or lost, so the node cannot say
   * whether it exists. */
  error?: Error;
  /** If the request has include_conflicts: by path, then by time. */
  conflicts?: Conflict[];
  /** The Edit.ttl_secs that applies. An edit that has neither ttl_secs nor keep_ttl cancels that expiry. */
  ttlSecs?: string;
  /** An atomic write has edited this document, and not all of its edits have arrived. Also set if it is not
   * found. */
  incomplete?: boolean;
}

/** A write of a field that lost against a concurrent one. A write that changes the field, or a merge that
 * names it, settles it. In a keyed list, the path has the present index of the element: /items/3/price. A
 * list without a rule keeps both versions of an element that two nodes have edited, and the earlier one is
 * a conflict at /items/INDEX. It also keeps an element that one node has edited and another has removed;
 * that conflict has no json. Both end when the list no longer has the element or has only one version of
 * it, or when a merge patch names the list. */
export interface Conflict {
  /** JSON Pointer (RFC 6901) of the field or element. */
  path?: string;
  /** The value that lost, as JSON. Absent: the write removed the field or element. */
  json?: string;
  /** The first ten digits of the writer's endpoint id. Empty if an earlier release wrote, or the history was
   * compacted. */
  endpointIdPrefix?: string;
  /** By the writer's clock. */
  written?: string;
}

export interface WatchRequest {
  /** Collections to watch. Empty: all. */
  collections?: string[];
  /** Which documents to report. Absent: all. Deletes match every query. */
  query?: SubscriptionQuery;
  /** Token of the last event that the caller has handled, to resume after it. Use the same collections, query
   * and id_prefix as before. Empty: start with every stored document. */
  after?: string;
  /** Leaves json_data out of the events, for callers that need only to know which documents there are. */
  omitDocuments?: boolean;
  /** Only documents whose id begins with this text. With `collections`, the snapshot reads no others. */
  idPrefix?: string;
  /** Sends CHANGE_TYPE_UNMATCHED, without json_data, for each document that changes after the snapshot and
   * does not match the query. The caller drops it from its view. The node does not know whether the document
   * matched before. */
  reportUnmatched?: boolean;
  /** Follows a sorted list of one collection. It implies report_unmatched. */
  view?: View;
  /** For a caller that keeps a copy of the documents. The snapshot also has the deleted ones, its events have
   * tokens, and the node reports progress. Not allowed with a query or a view. */
  mirror?: boolean;
  /** What the copy of one collection has already, for a mirror whose token is missing or refused. The
   * snapshot leaves out each range in which this node has the same documents. In ascending order; at most
   * 20,000. */
  known?: KnownRange[];
}

/** The ids after the previous range, up to and including last_id. Ids are in the order of their bytes. */
export interface KnownRange {
  lastId?: string;
  /** 16 bytes: the XOR of the hashes of the documents that exist in the range. A document's hash is the first
   * half of the SHA-256 of its id followed by its version. */
  digest?: string;
}

/** How far a mirror has read. */
export interface Progress {
  /** Changes that the node has not yet looked at for this stream, counting those of all collections. 0: it is
   * up to date. */
  behind?: string;
}

/** The order and the length of a list that a watch keeps up to date. The caller keeps the upserted
 * documents, drops the deleted and unmatched ones, sorts them by sort_key, and shows the first `limit`. */
export interface View {
  /** As in ListRequest. */
  orderBy?: string;
  descending?: boolean;
  /** From 1 to 10,000: the node reports only this window of the list. It sends the documents that enter it
   * before those that leave it, and a resumed stream begins with a snapshot too. Otherwise it reports all
   * matches. */
  limit?: number;
  /** As in ListRequest. */
  ignoreCase?: boolean;
}

export interface WatchEvent {
  collection?: string;
  docId?: string;
  changeType?: ChangeType;
  /** The whole document as canonical JSON. Only in an upsert, and not if the request has omit_documents. */
  jsonData?: string;
  /** The document's version: 16 bytes, for Edit.if_version. */
  version?: string;
  /** For WatchRequest.after. Empty in events of the initial snapshot, unless the request has `mirror`. */
  token?: string;
  /** Marks the end of the initial snapshot: the caller now has every document that was stored when the stream
   * began. This event has only a token, `partial`, `index` and `first_sync`. Sent once, and not in a stream
   * that resumes after it. */
  snapshotComplete?: boolean;
  /** When the document was last written or deleted, by the clock of the node that did it. An edit that keeps
   * an earlier ttl_secs counts only in a last-writer-wins collection. */
  written?: string;
  /** With snapshot_complete or progress: as in ListResponse. */
  partial?: boolean;
  /** In an upsert of a view: ASCII text whose ascending order is that of the list. */
  sortKey?: string;
  /** With snapshot_complete: as in ListResponse. */
  index?: string;
  /** True if only applications on this node made the change, and false if it came from a peer or is an
   * expiry. Absent in a snapshot, in the window of a view, and for a reader that is over 1 MiB behind or
   * resumes after a node restart. */
  local?: boolean;
  /** As in ReadResult. The document is reported again when it is complete. */
  incomplete?: boolean;
  /** In a delete: the document has reached the end of its lifetime, and nobody has deleted it. */
  expired?: boolean;
  /** With snapshot_complete: the state of the node when the snapshot began. Unless that is DONE, the mesh may
   * have documents that the snapshot lacks, so do not take a missing one for deleted. */
  firstSync?: FirstSync;
  /** Set in an event of a mirror that has only this, `partial` and a token. It follows each group of changes
   * after the snapshot, and each change of `partial`. */
  progress?: Progress;
  /** In an upsert: when the document expires because of Edit.ttl_secs. Absent if only its collection sets a
   * lifetime. */
  expires?: string;
}

export interface ListRequest {
  collection?: string;
  /** Most documents of a page. 0: 100. At most 1,000. */
  pageSize?: number;
  /** next_page_token of the previous page of the same list. Empty: the first page. */
  pageToken?: string;
  /** Whether to return the documents too, not only ids and versions. A page then ends early when the answer
   * is full. */
  includeDocuments?: boolean;
  /** Only documents whose id begins with this text. The node reads no others. */
  idPrefix?: string;
  /** Only documents that match. Without an index or order_by, a page reads at most 10,000 documents, so it
   * may be short or empty and still have a next_page_token. */
  query?: SubscriptionQuery;
  /** Reverses the order, which is ascending: by the ids' bytes, or by order_by and then by id. */
  descending?: boolean;
  /** Orders by a field: a top-level name, or a JSON Pointer such as `/position/lat`. Types are in the order
   * null, false, true, numbers, strings, lists, objects. Documents without the field come last in both
   * directions. Without an index, each page reads all documents with id_prefix. */
  orderBy?: string;
  /** Gives a list with order_by next pages. Otherwise it has only one page, with left_out, and fails with
   * RESOURCE_EXHAUSTED if that does not fit into one answer. */
  paged?: boolean;
  /** Sorts the strings in order_by as if they were in lower case. No index has that order. */
  ignoreCase?: boolean;
  /** Only documents with conflicts. The node reads the history of each match, so a page may be short or empty
   * and still have a next_page_token. With order_by it needs `paged`. */
  onlyConflicts?: boolean;
}

export interface ListResponse {
  documents?: ListedDocument[];
  /** For the next page; empty after the last one. It does not expire, and every node of the mesh accepts it. */
  nextPageToken?: string;
  /** Documents that the node read for this page, deleted ones included. If it is 0 although the page has
   * documents, the node is of a release that ignores id_prefix, query, descending and order_by. */
  scanned?: string;
  /** With order_by, unless `paged` is set: how many more documents match. */
  leftOut?: string;
  /** With query or order_by: documents that the node could not decrypt. They count as documents without
   * fields. */
  undecrypted?: string;
  /** The mesh may have further documents in the range, or later versions of listed ones. The node holds only
   * some partitions (--hold), or a document is quarantined or lost. Peers names such documents. */
  partial?: boolean;
  /** The paths of the index that the node has used, joined by commas. Empty: it has scanned the collection. */
  index?: string;
}

export interface ListedDocument {
  docId?: string;
  /** 16 bytes, for Edit.if_version. */
  version?: string;
  /** Canonical JSON, if the request has include_documents. */
  jsonData?: string;
  /** As in ReadResult. */
  incomplete?: boolean;
}

export interface AggregateRequest {
  collection?: string;
  /** As in ListRequest. */
  idPrefix?: string;
  /** Only documents that match. */
  query?: SubscriptionQuery;
  /** Up to 16 fields to add up: top-level names, or JSON Pointers such as `/lines/* /price`. Only numbers
   * count. */
  sum?: string[];
  /** Makes a group for each value of this field. Empty: there is one group. */
  groupBy?: string;
}

export interface AggregateResponse {
  /** In the order of their values, as in ListRequest.order_by. */
  groups?: Group[];
  /** As in ListResponse. */
  undecrypted?: string;
  /** As in ListResponse. */
  partial?: boolean;
}

/** The matching documents with one value. */
export interface Group {
  /** As JSON. Absent without group_by, and for the documents that lack the field. */
  value?: string;
  /** The number of documents. */
  count?: string;
  /** A JSON number for each field of the request. A sum of integers is exact. */
  sums?: string[];
}

export interface ListUnsentRequest {
  /** Empty: all collections, also those of files and settings. */
  collection?: string;
  /** Lists the writes of the node's site that the hub has not confirmed instead. A node without a hub has
   * none. */
  notAtHub?: boolean;
  /** Most documents of a page. 0: 100. At most 1,000. */
  pageSize?: number;
  /** next_page_token of the previous page. Empty: the first page. */
  pageToken?: string;
}

export interface ListUnsentResponse {
  /** In ascending order of collection and id. A page may be short or empty and still have a next one. */
  documents?: Reference[];
  /** Empty after the last page. */
  nextPageToken?: string;
}

export interface ListRefusedRequest {
  /** Empty: all collections, also those of files and settings. */
  collection?: string;
  /** next_page_token of the previous page. Empty: the first page. */
  pageToken?: string;
}

export interface ListRefusedResponse {
  /** In ascending order of collection and id. A page may be short or empty and still have a next one. */
  writes?: RefusedWrite[];
  /** Empty after the last page. */
  nextPageToken?: string;
}

/** A document as the site has it, and as the hub does not accept it. */
export interface RefusedWrite {
  collection?: string;
  docId?: string;
  version?: string;
  /** Absent if the site has deleted the document. */
  jsonData?: string;
}

export interface DiscardRefusedRequest {
  /** At most 1,000, as ListRefused has returned them. They need no json_data. */
  writes?: RefusedWrite[];
}

export interface DiscardRefusedResponse {
  /** How many were removed. The others have another version by now, or the hub accepts them. */
  discarded?: number;
}

export interface GetSiteBundleRequest {
  /** The name of its PeatPeer. */
  site?: string;
}

export interface GetSiteBundleResponse {
  files?: BundleFile[];
}

/** A file of a support bundle, as the site has sent it. */
export interface BundleFile {
  name?: string;
  text?: string;
}

export interface DigestRequest {
  collection?: string;
}

export interface DigestResponse {
  /** Number of documents in the collection. */
  documentCount?: string;
  /** Total length of their canonical JSON. */
  jsonBytes?: string;
  /** SHA-256 over id and canonical JSON of each document, ascending by id, each text after its length in
   * bytes (32 bits, big endian). Equal on two nodes exactly when their applications read the same documents. */
  digest?: string;
  /** How new documents of the collection merge on this node. */
  kind?: Kind;
  /** As in ListResponse. Only a node that lacks the same documents has the same digest. */
  partial?: boolean;
}

export type PeersRequest = Record<string, never>;

export interface PeersResponse {
  /** In ascending order of their endpoint ids. */
  peers?: Peer[];
  /** Peers with the shared key that have dialled this node, and are away now. They have only id, name and
   * last_seen. */
  absentPeers?: Peer[];
  firstSync?: FirstSync;
  /** Documents that were written or deleted on this node, and that no peer has confirmed since. After a
   * restart, also those that a peer may have confirmed to the last process. */
  unsentDocuments?: string;
  /** When the oldest of those writes was made. */
  oldestUnsent?: string;
  /** The entries of --hold. Empty: the node holds everything. */
  hold?: string[];
  /** Whether a connected peer holds all that this node holds. */
  covered?: boolean;
  /** Documents that the node holds no longer. They stay on its disk until a peer that holds them has
   * confirmed them. */
  leftoverDocuments?: string;
  /** Why there are unsent documents. */
  unsentReason?: UnsentReason;
  /** Set if the node belongs to a site: the writes of that site which the hub has not confirmed. A copy on
   * another node of the site does not count. */
  notAtHub?: NotAtHub;
  /** Files whose content may be only on this node. Their descriptions count as documents. */
  unsentFiles?: string;
  /** The disk space at which the node refuses puts, and how much of it is used. That counts documents,
   * histories, files, journals, and the space that the store needs to compact its tables. */
  diskBudgetBytes?: string;
  diskUsedBytes?: string;
  /** The URL of --relay. Empty: the node has none. */
  relayUrl?: string;
  /** Why peers cannot meet the node there. Empty: they can. */
  relayProblem?: string;
  /** What the node knows about the clock of its machine. */
  clock?: ClockState;
  /** Why the node refuses all writes: its disk is read-only, or fails. Empty: it accepts them. */
  readOnlyReason?: string;
  /** Damage on the disk that no peer has repaired, each as a sentence. At most 100. */
  damage?: string[];
  /** The time by which it dates and expires documents. It is that of the clock, unless that is wrong. */
  time?: string;
  /** The limit of its control group, or the memory of its machine. */
  memoryLimitBytes?: string;
  /** The memory of keys at which the node refuses new images and attachments, and how much of it is used. */
  memoryBudgetBytes?: string;
  memoryUsedBytes?: string;
  /** Quarantined documents, each as a sentence. They need too much memory, or have a format that is off. At
   * most 100. */
  oversized?: string[];
  /** Refines unsent_reason: the peer's memory is full, or too small for one of the documents. */
  peerLacksMemory?: boolean;
  /** Refines unsent_reason: the site is over its budget at the hub. */
  overBudget?: boolean;
  /** Refines unsent_reason: the monthly budget of a metered link is used up. */
  linkBudget?: boolean;
  /** Set if the node has metered paths. */
  metered?: MeteredUse;
  /** Whether the node keeps radio silence. */
  radioSilence?: boolean;
  /** Whether the node's data is lost with its pod or container (--ephemeral). */
  ephemeral?: boolean;
  /** The format in which it writes large documents and keyed lists: 1 or 2 (--document-format). */
  documentFormat?: number;
  /** Why that is 1, and what to do. */
  documentFormatReason?: string;
  /** The seconds until the radio silence ends by itself, or 0. */
  radioSilenceSecs?: string;
}

/** The traffic on the metered paths of a node in the present month. */
export interface MeteredUse {
  /** In both directions, with the headers of IP. */
  bytes?: string;
  /** The value of --metered-budget, or 0. */
  budgetBytes?: string;
  allowance?: Allowance;
}

/** Writes and deletes of a site that its hub has not confirmed. */
export interface NotAtHub {
  /** The number of documents. */
  documents?: string;
  /** When the oldest of those writes was made. */
  oldest?: string;
  reason?: UnsentReason;
  /** Refines the reason: the hub's memory is full, or too small for one of the documents. */
  peerLacksMemory?: boolean;
  /** Refines the reason: the site is over its budget at the hub. */
  overBudget?: boolean;
  /** Refines the reason: the monthly budget of a metered link is used up. */
  linkBudget?: boolean;
}

export interface AwaitFirstSyncRequest {
  /** How long to wait; zero asks for the present state. Absent: nine tenths of the call's deadline. */
  wait?: string;
}

export interface AwaitFirstSyncResponse {
  state?: FirstSync;
  /** The state is only about the part that the node holds (--hold), or some documents are quarantined or
   * lost. */
  partial?: boolean;
}

/** A peer that this node knows or is connected to. */
export interface Peer {
  /** 64 lower-case hexadecimal digits. */
  endpointId?: string;
  state?: PeerState;
  /** What asked this node to connect to the peer. Empty if only the peer dials. */
  sources?: PeerSource[];
  /** Addresses that this node was given for the peer: HOST:PORT. */
  addresses?: string[];
  /** Set while the peer is connected. */
  connection?: Connection;
  /** Documents that wait to be sent to the peer. */
  backlog?: string;
  /** Consecutive failed dials and connections that ended soon. */
  failures?: number;
  /** Why the last dial failed; empty if it succeeded. */
  lastFailure?: string;
  /** When the node dials the peer next, in state WAITING. */
  nextDial?: string;
  /** Bytes under way: the rest of the large documents whose transfer has begun, and what the peer has not
   * acknowledged. */
  backlogBytes?: string;
  /** Bytes exchanged with the peer since this node started: both directions, all connections and dials, with
   * the headers of UDP and IP. What the relay adds is not counted. */
  bytesSpent?: string;
  /** The peer's --node-id, as it says itself. Empty if it was never connected, or is of an earlier release. */
  name?: string;
  /** Whether the peer answers, both had the same documents on this connection, and it has confirmed every
   * later change. */
  upToDate?: boolean;
  /** When the peer was last connected and answering. */
  lastSeen?: string;
  /** Whether two nodes with this endpoint id have taken turns within the last ten minutes: copies of one
   * disk. */
  hasClone?: boolean;
  /** Whether it is connected, and holds only a part (--hold). */
  partial?: boolean;
  /** The entries of that part. */
  hold?: string[];
  /** How far the peer's clock is ahead of this node's clock, in whole seconds; negative if it is behind. The
   * delay of the link counts as being behind. Absent unless the peer is connected. */
  clockOffset?: string;
}

/** An authenticated connection to a peer. */
export interface Connection {
  /** IP:PORT from which the peer's packets come, or the URL of the relay that forwards them. */
  remoteAddress?: string;
  direction?: Direction;
  connectedSince?: string;
  /** Smoothed estimate of the round-trip time. */
  roundTrip?: string;
  /** UDP payload bytes sent on this connection. */
  bytesSent?: string;
  /** UDP payload bytes received on this connection. */
  bytesReceived?: string;
  /** Version of the mesh protocol that both nodes use. */
  protocolVersion?: number;
  /** The certificate with which the peer authenticated. Absent in a mesh with a shared key. */
  certificate?: Certificate;
  /** Measured rate towards the peer. 0 until this node has once had more to send than the link carries. */
  bitsPerSecond?: string;
  /** Share of the last 200 or so packets to the peer that were lost, from 0 to 1. */
  loss?: number;
  /** Set during an outage: how long the peer has not answered. On a slow link the connection outlasts two
   * minutes of it. */
  silentFor?: string;
  /** Whether this node counts its bytes as metered. */
  metered?: boolean;
  /** What may cross it, by the budgets of both nodes. */
  allowance?: Allowance;
}

/** A node's certificate in a mesh of the operator. */
export interface Certificate {
  /** spiffe://<mesh UID>/ns/<namespace>/sa/<service account>/pod/<name> */
  spiffeId?: string;
  notBefore?: string;
  notAfter?: string;
}

export type BackupRequest = Record<string, never>;

export interface BackupPiece {
  /** The next bytes of the file. `peat-node restore` detects a file that was cut short. */
  data?: string;
}

export interface DrainRequest {
  /** How long to wait. Absent: nine tenths of the call's deadline. */
  wait?: string;
}

export type DrainResponse = Record<string, never>;

export interface SetLogLevelRequest {
  /** As for --log-level: error, warn, info, debug, trace, or a filter such as info,peat=debug. */
  level?: string;
}

export interface SetLogLevelResponse {
  /** The filter that was in effect before. */
  previous?: string;
}

export interface SetRadioSilenceRequest {
  /** False ends it. */
  on?: boolean;
  /** The silence ends when the node has run for so many seconds. 0: only a call ends it. */
  forSecs?: string;
}

export type SetRadioSilenceResponse = Record<string, never>;

export type GetStatusRequest = Record<string, never>;

export interface GetStatusResponse {
  /** Name of the node, for people: --node-id. */
  nodeId?: string;
  /** Endpoint id of the node: 64 lower-case hexadecimal digits, without an address. Another node takes it as
   * ConnectPeerRequest.endpoint_id. */
  endpointAddr?: string;
  /** Whether the node exchanges documents with peers. */
  syncActive?: boolean;
  /** Number of authenticated peers with a live connection. */
  connectedPeers?: number;
  /** Whether the node is starting, running or stopping. */
  phase?: NodePhase;
  /** Whether the node serves its application: true in the phases READY and SYNCING. */
  ready?: boolean;
  /** Which options the node knows; over gRPC, it ignores those of later revisions. Revision 1 has atomic
   * writes, if_exists, keep_ttl, ignore_case, only_conflicts, undo_secs and `*` in queries. Revision 2 has
   * mirrors, and the collections of peat-bridge. Revision 3 has keyed lists. Earlier releases have 0. */
  apiRevision?: number;
  /** When `peat-node restore` made the node's data directory, in milliseconds since 1970, or 0 if it did not.
   * A document from before that time may have a later version on a node that is offline. */
  restoredAtMs?: string;
}

/** Needs an address in `addresses`, one that the node knows from earlier, or this node's own relay. */
export interface ConnectPeerRequest {
  /** Endpoint id of the peer: 64 hexadecimal digits, as `peat-node id` prints it. INVALID_ARGUMENT if it is
   * no public key. */
  endpointId?: string;
  /** Where to reach the peer: at most 16 HOST:PORT, or the URL of this node's own --relay. */
  addresses?: string[];
  /** URL of this node's own --relay, where both can meet. The node ignores any other relay. Empty: none. */
  relayUrl?: string;
}

export type ConnectPeerResponse = Record<string, never>;

export interface DisconnectPeerRequest {
  /** Endpoint id of the peer: 64 hexadecimal digits. */
  endpointId?: string;
}

export type DisconnectPeerResponse = Record<string, never>;

export type ListPeersRequest = Record<string, never>;

export interface ListPeersResponse {
  /** Connected peers only. peat.node.v1.Node/Peers also lists the others. */
  peers?: PeerInfo[];
}

/** A connected peer. */
export interface PeerInfo {
  /** 64 lower-case hexadecimal digits. */
  endpointId?: string;
  /** First the address that the connection uses: IP:PORT, or the URL of the relay. Then the addresses that
   * this node was given for the peer. */
  addresses?: string[];
  /** Always true. */
  connected?: boolean;
}

export interface PutDocumentRequest {
  /** 1 to 255 bytes of UTF-8 without control characters and `:`. `peat.collections`, `peat.addresses`,
   * `peat.files`, `peat.receipts`, `peat.deliveries` and `peat.stores` are reserved. */
  collection?: string;
  /** 1 to 1,024 bytes of UTF-8 without NUL. */
  docId?: string;
  /** A JSON object. It replaces the whole document as this node has it now: keys that it lacks are removed.
   * At most --max-document-bytes. */
  jsonData?: string;
}

export type PutDocumentResponse = Record<string, never>;

export interface GetDocumentRequest {
  collection?: string;
  docId?: string;
}

export interface GetDocumentResponse {
  /** Canonical JSON: no white space, keys in byte order, 64-bit integers exact, other numbers as doubles.
   * Absent if there is no such document. */
  jsonData?: string;
}

export interface DeleteDocumentRequest {
  collection?: string;
  docId?: string;
}

export type DeleteDocumentResponse = Record<string, never>;

export interface ListDocumentsRequest {
  collection?: string;
}

export interface ListDocumentsResponse {
  /** In ascending order of their bytes. */
  docIds?: string[];
  /** The mesh may have further documents: the node holds only some partitions (--hold), or one is quarantined
   * or lost. */
  partial?: boolean;
}

/** A platform, which is a Node under an earlier name. Peat does not act on its fields. It stores them as
 * keys of the document, with enums as integers and null for an absent optional field. */
export interface Platform {
  /** Id of the document. */
  id?: string;
  platformType?: string;
  name?: string;
  status?: PlatformStatus;
  latitude?: number;
  longitude?: number;
  /** In metres. */
  altitudeM?: number;
  readiness?: number;
  capabilities?: string[];
  unitId?: string;
  callsign?: string;
}

export interface PutPlatformRequest {
  platform?: Platform;
}

export type PutPlatformResponse = Record<string, never>;

export type GetPlatformsRequest = Record<string, never>;

export interface GetPlatformsResponse {
  /** In ascending order of their ids. Documents that are encrypted with another key are left out. */
  platforms?: Platform[];
  /** As in ListDocumentsResponse. */
  partial?: boolean;
}

/** A vehicle, sensor or other unit, not a node of the mesh. Peat does not act on its fields. It stores them
 * as keys of the document, with enums as integers and null for an absent optional field. */
export interface Node {
  /** Id of the document. */
  id?: string;
  nodeType?: string;
  name?: string;
  status?: NodeStatus;
  latitude?: number;
  longitude?: number;
  /** In metres. */
  altitudeM?: number;
  readiness?: number;
  capabilities?: string[];
  unitId?: string;
  callsign?: string;
}

export interface PutNodeRequest {
  node?: Node;
}

export type PutNodeResponse = Record<string, never>;

export type GetNodesRequest = Record<string, never>;

export interface GetNodesResponse {
  /** In ascending order of their ids. Documents that are encrypted with another key are left out. */
  nodes?: Node[];
  /** As in ListDocumentsResponse. */
  partial?: boolean;
}

/** A group of nodes. Peat does not act on its fields. It stores them as keys of the document, with enums as
 * integers and null for an absent optional field. */
export interface Cell {
  /** Id of the document. */
  id?: string;
  name?: string;
  status?: CellStatus;
  nodeCount?: number;
  centerLatitude?: number;
  centerLongitude?: number;
  capabilities?: string[];
  formationId?: string;
  leaderId?: string;
}

export interface PutCellRequest {
  cell?: Cell;
}

export type PutCellResponse = Record<string, never>;

export type GetCellsRequest = Record<string, never>;

export interface GetCellsResponse {
  /** In ascending order of their ids. Documents that are encrypted with another key are left out. */
  cells?: Cell[];
  /** As in ListDocumentsResponse. */
  partial?: boolean;
}

/** An observed object and its position. Peat does not act on its fields. It stores them as keys of the
 * document, with enums as integers and null for an absent optional field. */
export interface Track {
  /** Id of the document. */
  id?: string;
  /** The node that reports the track. */
  sourceNode?: string;
  cellId?: string;
  formationId?: string;
  latitude?: number;
  longitude?: number;
  /** In metres. */
  altitudeM?: number;
  /** Circular error probable of the position, in metres. */
  cepM?: number;
  /** In degrees. */
  headingDeg?: number;
  /** In metres per second. */
  speedMps?: number;
  classification?: string;
  confidence?: number;
  category?: TrackCategory;
}

export interface PutTrackRequest {
  track?: Track;
}

export type PutTrackResponse = Record<string, never>;

export type GetTracksRequest = Record<string, never>;

export interface GetTracksResponse {
  /** In ascending order of their ids. Documents that are encrypted with another key are left out. */
  tracks?: Track[];
  /** As in ListDocumentsResponse. */
  partial?: boolean;
}

/** A command from one application to another. Peat does not act on its fields. It stores them as keys of
 * the document, with enums as integers and null for an absent optional field. */
export interface Command {
  /** Id of the document. */
  id?: string;
  /** Who is to carry it out. */
  targetId?: string;
  commandType?: string;
  status?: CommandStatus;
  createdAt?: string;
  /** For the application that carries it out. Nodes do not delete the command then: use Edit.ttl_secs of
   * peat.node.v1. */
  expiresAt?: string;
  payloadJson?: string;
}

export interface PutCommandRequest {
  command?: Command;
}

export type PutCommandResponse = Record<string, never>;

export type GetCommandsRequest = Record<string, never>;

export interface GetCommandsResponse {
  /** In ascending order of their ids. Documents that are encrypted with another key are left out. */
  commands?: Command[];
  /** As in ListDocumentsResponse. */
  partial?: boolean;
}

export interface SubscribeRequest {
  /** Collections to watch. Empty: all. */
  collections?: string[];
  /** Which documents to report. Absent: all. */
  query?: SubscriptionQuery;
}

/** A condition on the fields of a document, nested at most 16 deep. Deletes match every query. A document
 * that the node cannot decrypt counts as one without fields. Only peat.node.v1.Node/Watch can report that
 * a document stopped matching. */
export interface SubscriptionQuery {
  /** The field exists and equals the value. Numbers compare by value, and times such as
   * "2026-05-01T14:00:00+02:00" by their instant. */
  eq?: QueryEq;
  /** The field is less than the value. Two numbers, or two strings by their bytes; false for any other pair.
   * A time compares as its text in UTC. */
  lt?: QueryCmp;
  /** The field is greater than the value, compared as for `lt`. */
  gt?: QueryCmp;
  /** All clauses match; true without clauses. */
  and?: QueryAnd;
  /** At least one clause matches; false without clauses. */
  or?: QueryOr;
  /** The query does not match. */
  not?: SubscriptionQuery;
  /** Every document matches. */
  all?: QueryAll;
  /** The field is less than or equal to the value, compared as for `lt`. */
  le?: QueryCmp;
  /** The field is greater than or equal to the value, compared as for `lt`. */
  ge?: QueryCmp;
  /** The field exists and equals one of the values. */
  in?: QueryIn;
  /** The field exists, with any value: null too. */
  exists?: QueryExists;
  /** The field is a list, and one of its elements equals the value. */
  contains?: QueryContains;
}

/** Equality of a field and a value. */
export interface QueryEq {
  /** Name of a top-level field. Set this or `path`. List refuses a name that looks like a path, with a dot or
   * a leading slash: write it as `path`. */
  field?: string;
  /** As JSON text: a string needs quotes. */
  value?: string;
  /** A field at any depth, as a JSON Pointer (RFC 6901): `/position/lat`, `/crew/0/name`. A `*` stands for
   * each member of an object or element of a list, as in `/lines/* /part`; the clause matches if one of them
   * does. */
  path?: string;
}

/** Comparison of a field with a value. */
export interface QueryCmp {
  /** As in QueryEq. */
  field?: string;
  /** A number or a string, as JSON text: a string needs quotes. */
  value?: string;
  /** As in QueryEq. */
  path?: string;
}

/** Equality of a field and one of several values. */
export interface QueryIn {
  /** As in QueryEq. */
  field?: string;
  /** Each as JSON text: a string needs quotes. Without values, no document matches. */
  values?: string[];
  /** As in QueryEq. */
  path?: string;
}

/** An element of a list or a set. */
export interface QueryContains {
  /** As in QueryEq. */
  field?: string;
  /** As JSON text: a string needs quotes. */
  value?: string;
  /** As in QueryEq. */
  path?: string;
}

/** Presence of a field. */
export interface QueryExists {
  /** As in QueryEq. */
  field?: string;
  /** As in QueryEq. */
  path?: string;
}

export interface QueryAnd {
  clauses?: SubscriptionQuery[];
}

export interface QueryOr {
  clauses?: SubscriptionQuery[];
}

export type QueryAll = Record<string, never>;

/** One document that was stored, changed or deleted. */
export interface DocumentChange {
  collection?: string;
  docId?: string;
  changeType?: ChangeType;
  /** The whole document as canonical JSON. Absent for a delete. */
  jsonData?: string;
}

export type StartSyncRequest = Record<string, never>;

export type StartSyncResponse = Record<string, never>;

export type StopSyncRequest = Record<string, never>;

export type StopSyncResponse = Record<string, never>;

export type GetSyncStatsRequest = Record<string, never>;

export interface GetSyncStatsResponse {
  /** Whether the node exchanges documents with peers. */
  syncActive?: boolean;
  /** Number of authenticated peers with a live connection. */
  connectedPeers?: number;
  /** Bytes in QUIC packets to peers since the node started. */
  bytesSent?: string;
  /** Bytes in QUIC packets from peers since the node started. */
  bytesReceived?: string;
}

export interface SetCollectionConfigRequest {
  config?: CollectionConfig;
  /** Takes only these settings from `config`, and keeps the others: `deletion_policy` (with
   * soft_delete_ttl_secs), `tombstone_ttl_secs`, `priority`, `indexes`, or the path of a merge rule. A rule
   * that `config` lacks is removed. Empty: all settings. */
  settings?: string[];
  /** If the call shortens the life of documents, the existing ones stay for so many seconds, in which it can
   * be undone. Absent: a day, but not for documents of the last minute that are younger than their new
   * lifetime. */
  undoSecs?: string;
}

export type SetCollectionConfigResponse = Record<string, never> & {
  /** Set if the call has shortened the life of documents. */
  expiring?: Expiring;
};

/** The existing documents on this node that a shorter life deletes, at the latest when its undo time ends. */
export interface Expiring {
  documents?: string;
  /** There may be more: the node holds only a part, or has stopped counting after a million documents. */
  atLeast?: boolean;
}

export interface GetCollectionConfigRequest {
  collection?: string;
  /** Asks what would be deleted within a day if documents expired after so many seconds. */
  tryExpirySecs?: string;
}

export interface GetCollectionConfigResponse {
  /** The policy that was set. Absent if there is none. */
  config?: CollectionConfig;
  /** What is in force, with or without such a policy. */
  effective?: EffectiveConfig;
  /** The answer to try_expiry_secs. */
  expiring?: Expiring;
}

export type ListCollectionConfigsRequest = Record<string, never>;

export interface ListCollectionConfigsResponse {
  /** The policies that were set, in ascending order of their collections. */
  configs?: CollectionConfig[];
  /** What is in force in these collections, and in those that have a merge kind or policy of their own by
   * their names alone, such as `beacons`. In ascending order of their names. */
  effective?: EffectiveConfig[];
}

/** How a node treats the documents of a collection. */
export interface EffectiveConfig {
  collection?: string;
  /** How concurrent writes of a new document merge. */
  mergeKind?: MergeKind;
  deletionPolicy?: DeletionPolicy;
  /** Documents expire so many seconds after their last write. Absent: they stay, unless a write sets
   * Edit.ttl_secs. */
  expiresAfterSecs?: string;
  /** How long nodes keep a full tombstone of a delete. */
  tombstoneTtlSecs?: string;
  priority?: CollectionPriority;
  /** How far this node is with each index. */
  indexes?: IndexStatus[];
  /** For so many more seconds, a change of expires_after_secs spares the documents that existed before it. */
  undoSecs?: string;
}

/** An index on one node. Queries give the same answers in every state, but read the whole collection unless
 * it is READY. */
export interface IndexStatus {
  /** As in Index. */
  paths?: string[];
  state?: IndexState;
  /** What it takes of the disk budget. */
  diskBytes?: string;
}

/** How documents leave a collection. Without one, `beacons` has IMPLICIT_TTL with 3,600 s. `tracks` (3,600
 * s), `alerts` (14,400 s), `nodes`, `platforms` and `cells` (86,400 s) have TOMBSTONE with that
 * tombstone_ttl_secs. All others have SOFT_DELETE. */
export interface CollectionConfig {
  collection?: string;
  deletionPolicy?: DeletionPolicy;
  /** Under IMPLICIT_TTL: a document expires after so many seconds without a write; 0 or absent is 3,600, at
   * most 136 years. Under SOFT_DELETE: how long nodes keep a full tombstone of a delete; 0 or absent is
   * --tombstone-ttl-hours. */
  softDeleteTtlSecs?: string;
  /** Under any other policy than SOFT_DELETE: how long nodes keep a full tombstone of a delete. 0 or absent:
   * --tombstone-ttl-hours. Whatever the value, a deleted document does not come back. */
  tombstoneTtlSecs?: string;
  /** When its documents are sent while others wait too. Absent: by the name of the collection. */
  priority?: CollectionPriority;
  /** How concurrent writes of these fields merge. At most 64, and none for a field inside another that has
   * one. FAILED_PRECONDITION if documents of the collection are replaced whole, or the node encrypts them. */
  mergeRules?: MergeRule[];
  /** The indexes that every node builds for its queries. At most 8. */
  indexes?: Index[];
}

/** Lets queries find and sort documents by some fields, without reading the others. */
export interface Index {
  /** One to four JSON Pointers (RFC 6901). First the fields that queries compare with `eq`, `in` or
   * `contains`, and last the one that they sort by or give a range of. */
  paths?: string[];
}

/** How concurrent writes of one field merge. */
export interface MergeRule {
  /** JSON Pointer (RFC 6901), in which `*` stands for any one name: /crew/* /dose. */
  path?: string;
  kind?: MergeRuleKind;
  /** Only for KEYED: the JSON Pointer of the key within each element, such as /sku. If `path` has a keyed
   * rule already, a rule without a key and with the kind KEYED or UNSPECIFIED keeps it. So an earlier client
   * can write back what it read. */
  key?: string;
}

/** A file to send. */
export interface FileSpec {
  /** The NAME of an `--attachment-root`. */
  rootName?: string;
  /** Not absolute, and without `..`. Links may not lead out of the root. */
  relativePath?: string;
  /** The size that the file must have. */
  sizeBytes?: string;
  /** The hash that it must have: 32 raw bytes, in JSON as base64. */
  sha256?: string;
  contentType?: string;
  /** Its path in an inbox, in place of `relative_path`. */
  displayName?: string;
}

/** The receivers of files. */
export interface DistributionScopeSpec {
  allNodes?: AllNodesScope;
  nodeList?: NodeListScope;
  formation?: FormationScope;
  capable?: CapableScope;
}

/** Every other node with an inbox. */
export type AllNodesScope = Record<string, never>;

/** These nodes. */
export interface NodeListScope {
  /** Node ids, endpoint ids, or at least the first ten digits of these. */
  nodeIds?: string[];
}

/** Refused with FAILED_PRECONDITION. */
export interface FormationScope {
  formationId?: string;
}

/** Refused with FAILED_PRECONDITION. */
export type CapableScope = Record<string, never>;

/** A bundle of files. */
export interface SendAttachmentsRequest {
  files?: FileSpec[];
  scope?: DistributionScopeSpec;
  priority?: AttachmentPriority;
  /** A repeated request gets the same handles, unless the bundle has failed or was cancelled. Default: a
   * random id. */
  bundleId?: string;
}

/** The handles of a bundle. */
export interface SendAttachmentsResponse {
  bundleId?: string;
  handles?: AttachmentHandle[];
}

/** One file of a bundle: a distribution. */
export interface AttachmentHandle {
  fileIndex?: number;
  /** The SHA-256 of the file in hex. */
  blobToken?: string;
  distributionId?: string;
}

/** Names a distribution. */
export interface GetAttachmentDistributionRequest {
  distributionId?: string;
}

/** The state of a distribution. */
export interface GetAttachmentDistributionResponse {
  status?: DistributionStatus;
  /** The mean of the receivers. */
  bytesTransferred?: string;
  bytesTotal?: string;
  perNode?: NodeTransferState[];
  /** Why it is pending, or why a receiver has failed. */
  error?: string;
}

/** The state of a distribution at one receiver, as it has reported it. */
export interface NodeTransferState {
  nodeId?: string;
  status?: DistributionStatus;
  bytesTransferred?: string;
}

/** Names a distribution. */
export interface CancelAttachmentDistributionRequest {
  distributionId?: string;
}

/** The result of a cancellation. */
export interface CancelAttachmentDistributionResponse {
  /** False if its status was final already. */
  wasCancelled?: boolean;
}

/** Names a bundle. */
export interface SubscribeAttachmentBundleRequest {
  bundleId?: string;
}

/** The state of one distribution of a bundle. */
export interface AttachmentProgress {
  distributionId?: string;
  blobToken?: string;
  status?: DistributionStatus;
  bytesTransferred?: string;
  bytesTotal?: string;
  /** A receiver whose state has changed since the last message. */
  changedNode?: NodeTransferState;
  error?: string;
}

/** How concurrent writes of one document merge. --latest-collections chooses it for new documents. */
export type Kind =
  | "KIND_UNSPECIFIED"
  | "KIND_FULL"
  | "KIND_LATEST";

/** What may cross a link. The orders of a hub and their reports always may. */
export type Allowance =
  | "ALLOWANCE_UNSPECIFIED"
  | "ALLOWANCE_NO_BULK"
  | "ALLOWANCE_URGENT_ONLY";

/** What a node knows about the clock of its machine. */
export type ClockState =
  | "CLOCK_STATE_UNSPECIFIED"
  | "CLOCK_STATE_STEADY"
  | "CLOCK_STATE_SYNCHRONIZED"
  | "CLOCK_STATE_CONFIRMED"
  | "CLOCK_STATE_UNCONFIRMED"
  | "CLOCK_STATE_WRONG";

/** Why writes are not confirmed. If they have different reasons, it is one that waiting does not remove. */
export type UnsentReason =
  | "UNSENT_REASON_UNSPECIFIED"
  | "UNSENT_REASON_IN_TRANSIT"
  | "UNSENT_REASON_OFFLINE"
  | "UNSENT_REASON_SYNC_OFF"
  | "UNSENT_REASON_REFUSED_BY_POLICY"
  | "UNSENT_REASON_NOT_HELD"
  | "UNSENT_REASON_PEER_DISK_FULL"
  | "UNSENT_REASON_PEER_DISK_FAILED"
  | "UNSENT_REASON_CLOCK"
  | "UNSENT_REASON_EARLIER_RELEASE";

/** Whether a node has got the documents of the mesh since its store was new. */
export type FirstSync =
  | "FIRST_SYNC_UNSPECIFIED"
  | "FIRST_SYNC_ALONE"
  | "FIRST_SYNC_WAITING"
  | "FIRST_SYNC_RUNNING"
  | "FIRST_SYNC_DONE";

export type PeerState =
  | "PEER_STATE_UNSPECIFIED"
  | "PEER_STATE_IDLE"
  | "PEER_STATE_WAITING"
  | "PEER_STATE_DIALING"
  | "PEER_STATE_CONNECTED"
  | "PEER_STATE_BANNED";

/** What asked a node to connect to a peer. */
export type PeerSource =
  | "PEER_SOURCE_UNSPECIFIED"
  | "PEER_SOURCE_FLAG"
  | "PEER_SOURCE_API"
  | "PEER_SOURCE_MEMBERSHIP"
  | "PEER_SOURCE_MDNS"
  | "PEER_SOURCE_DNS"
  | "PEER_SOURCE_GOSSIP";

/** Which node opened a connection. */
export type Direction =
  | "DIRECTION_UNSPECIFIED"
  | "DIRECTION_OUT"
  | "DIRECTION_IN";

/** Whether a node is starting, running or stopping. */
export type NodePhase =
  | "NODE_PHASE_UNSPECIFIED"
  | "NODE_PHASE_INITIALIZING"
  | "NODE_PHASE_READY"
  | "NODE_PHASE_SYNCING"
  | "NODE_PHASE_SHUTTING_DOWN";

export type PlatformStatus =
  | "PLATFORM_STATUS_UNSPECIFIED"
  | "PLATFORM_STATUS_READY"
  | "PLATFORM_STATUS_BUSY"
  | "PLATFORM_STATUS_DEGRADED"
  | "PLATFORM_STATUS_OFFLINE";

export type NodeStatus =
  | "NODE_STATUS_UNSPECIFIED"
  | "NODE_STATUS_READY"
  | "NODE_STATUS_BUSY"
  | "NODE_STATUS_DEGRADED"
  | "NODE_STATUS_OFFLINE";

export type CellStatus =
  | "CELL_STATUS_UNSPECIFIED"
  | "CELL_STATUS_ACTIVE"
  | "CELL_STATUS_INACTIVE"
  | "CELL_STATUS_OFFLINE";

export type TrackCategory =
  | "TRACK_CATEGORY_UNSPECIFIED"
  | "TRACK_CATEGORY_PERSON"
  | "TRACK_CATEGORY_VEHICLE"
  | "TRACK_CATEGORY_GROUND"
  | "TRACK_CATEGORY_AIR"
  | "TRACK_CATEGORY_UNKNOWN";

export type CommandStatus =
  | "COMMAND_STATUS_UNSPECIFIED"
  | "COMMAND_STATUS_PENDING"
  | "COMMAND_STATUS_EXECUTING"
  | "COMMAND_STATUS_COMPLETED"
  | "COMMAND_STATUS_FAILED"
  | "COMMAND_STATUS_CANCELLED";

export type ChangeType =
  | "CHANGE_TYPE_UNSPECIFIED"
  | "CHANGE_TYPE_UPSERT"
  | "CHANGE_TYPE_DELETE"
  | "CHANGE_TYPE_UNMATCHED";

export type IndexState =
  | "INDEX_STATE_UNSPECIFIED"
  | "INDEX_STATE_BUILDING"
  | "INDEX_STATE_READY"
  | "INDEX_STATE_NO_SPACE"
  | "INDEX_STATE_FAILED"
  | "INDEX_STATE_OVER_LIMIT";

/** How concurrent writes of one document merge. --latest-collections chooses it for new documents. */
export type MergeKind =
  | "MERGE_KIND_UNSPECIFIED"
  | "MERGE_KIND_FULL"
  | "MERGE_KIND_LATEST";

/**
 * A rule that has a key has the kind "MERGE_RULE_KIND_KEYED". This type leaves it out, so that programs for earlier
 * releases still compile. Set such a rule with Client.setMergeRules.
 */
export type MergeRuleKind =
  | "MERGE_RULE_KIND_UNSPECIFIED"
  | "MERGE_RULE_KIND_WHOLE"
  | "MERGE_RULE_KIND_SET"
  | "MERGE_RULE_KIND_COUNTER";

/** Decides which documents go first on a busy link. */
export type CollectionPriority =
  | "COLLECTION_PRIORITY_UNSPECIFIED"
  | "COLLECTION_PRIORITY_URGENT"
  | "COLLECTION_PRIORITY_HIGH"
  | "COLLECTION_PRIORITY_NORMAL"
  | "COLLECTION_PRIORITY_BULK";

/** What a delete does, and whether documents expire. */
export type DeletionPolicy =
  | "DELETION_POLICY_UNSPECIFIED"
  | "DELETION_POLICY_SOFT_DELETE"
  | "DELETION_POLICY_TOMBSTONE"
  | "DELETION_POLICY_IMPLICIT_TTL"
  | "DELETION_POLICY_IMMUTABLE";

/** Nodes fetch files of a higher priority first. Unspecified is `--attachment-default-priority`. */
export type AttachmentPriority =
  | "ATTACHMENT_PRIORITY_UNSPECIFIED"
  | "ATTACHMENT_PRIORITY_BULK"
  | "ATTACHMENT_PRIORITY_LOW"
  | "ATTACHMENT_PRIORITY_ROUTINE"
  | "ATTACHMENT_PRIORITY_PRIORITY"
  | "ATTACHMENT_PRIORITY_CRITICAL";

/** The last four are final. */
export type DistributionStatus =
  | "DISTRIBUTION_STATUS_UNSPECIFIED"
  | "DISTRIBUTION_STATUS_PENDING"
  | "DISTRIBUTION_STATUS_IN_PROGRESS"
  | "DISTRIBUTION_STATUS_COMPLETED"
  | "DISTRIBUTION_STATUS_PARTIAL"
  | "DISTRIBUTION_STATUS_FAILED"
  | "DISTRIBUTION_STATUS_CANCELLED";
