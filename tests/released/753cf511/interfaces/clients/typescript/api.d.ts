import type { CallOptions, Node as Caller } from "./node.js";
export declare class NodeClient {
    #private;
    constructor(node: Caller);
    write(request?: WriteRequest, options?: CallOptions): Promise<WriteResponse>;
    read(request?: ReadRequest, options?: CallOptions): Promise<ReadResponse>;
    watch(request?: WatchRequest, options?: CallOptions): AsyncGenerator<WatchEvent, void>;
    list(request?: ListRequest, options?: CallOptions): Promise<ListResponse>;
    aggregate(request?: AggregateRequest, options?: CallOptions): Promise<AggregateResponse>;
    listUnsent(request?: ListUnsentRequest, options?: CallOptions): Promise<ListUnsentResponse>;
    listRefused(request?: ListRefusedRequest, options?: CallOptions): Promise<ListRefusedResponse>;
    discardRefused(request?: DiscardRefusedRequest, options?: CallOptions): Promise<DiscardRefusedResponse>;
    digest(request?: DigestRequest, options?: CallOptions): Promise<DigestResponse>;
    peers(request?: PeersRequest, options?: CallOptions): Promise<PeersResponse>;
    awaitFirstSync(request?: AwaitFirstSyncRequest, options?: CallOptions): Promise<AwaitFirstSyncResponse>;
    drain(request?: DrainRequest, options?: CallOptions): Promise<DrainResponse>;
    setLogLevel(request?: SetLogLevelRequest, options?: CallOptions): Promise<SetLogLevelResponse>;
    setRadioSilence(request?: SetRadioSilenceRequest, options?: CallOptions): Promise<SetRadioSilenceResponse>;
    getSiteBundle(request?: GetSiteBundleRequest, options?: CallOptions): Promise<GetSiteBundleResponse>;
    backup(request?: BackupRequest, options?: CallOptions): AsyncGenerator<BackupPiece, void>;
}
export declare class PeatSidecarClient {
    #private;
    constructor(node: Caller);
    getStatus(request?: GetStatusRequest, options?: CallOptions): Promise<GetStatusResponse>;
    connectPeer(request?: ConnectPeerRequest, options?: CallOptions): Promise<ConnectPeerResponse>;
    disconnectPeer(request?: DisconnectPeerRequest, options?: CallOptions): Promise<DisconnectPeerResponse>;
    listPeers(request?: ListPeersRequest, options?: CallOptions): Promise<ListPeersResponse>;
    putDocument(request?: PutDocumentRequest, options?: CallOptions): Promise<PutDocumentResponse>;
    getDocument(request?: GetDocumentRequest, options?: CallOptions): Promise<GetDocumentResponse>;
    deleteDocument(request?: DeleteDocumentRequest, options?: CallOptions): Promise<DeleteDocumentResponse>;
    listDocuments(request?: ListDocumentsRequest, options?: CallOptions): Promise<ListDocumentsResponse>;
    putPlatform(request?: PutPlatformRequest, options?: CallOptions): Promise<PutPlatformResponse>;
    getPlatforms(request?: GetPlatformsRequest, options?: CallOptions): Promise<GetPlatformsResponse>;
    putNode(request?: PutNodeRequest, options?: CallOptions): Promise<PutNodeResponse>;
    getNodes(request?: GetNodesRequest, options?: CallOptions): Promise<GetNodesResponse>;
    putCell(request?: PutCellRequest, options?: CallOptions): Promise<PutCellResponse>;
    getCells(request?: GetCellsRequest, options?: CallOptions): Promise<GetCellsResponse>;
    putTrack(request?: PutTrackRequest, options?: CallOptions): Promise<PutTrackResponse>;
    getTracks(request?: GetTracksRequest, options?: CallOptions): Promise<GetTracksResponse>;
    putCommand(request?: PutCommandRequest, options?: CallOptions): Promise<PutCommandResponse>;
    getCommands(request?: GetCommandsRequest, options?: CallOptions): Promise<GetCommandsResponse>;
    subscribe(request?: SubscribeRequest, options?: CallOptions): AsyncGenerator<DocumentChange, void>;
    startSync(request?: StartSyncRequest, options?: CallOptions): Promise<StartSyncResponse>;
    stopSync(request?: StopSyncRequest, options?: CallOptions): Promise<StopSyncResponse>;
    getSyncStats(request?: GetSyncStatsRequest, options?: CallOptions): Promise<GetSyncStatsResponse>;
    setCollectionConfig(request?: SetCollectionConfigRequest, options?: CallOptions): Promise<SetCollectionConfigResponse>;
    getCollectionConfig(request?: GetCollectionConfigRequest, options?: CallOptions): Promise<GetCollectionConfigResponse>;
    listCollectionConfigs(request?: ListCollectionConfigsRequest, options?: CallOptions): Promise<ListCollectionConfigsResponse>;
    sendAttachments(request?: SendAttachmentsRequest, options?: CallOptions): Promise<SendAttachmentsResponse>;
    getAttachmentDistribution(request?: GetAttachmentDistributionRequest, options?: CallOptions): Promise<GetAttachmentDistributionResponse>;
    cancelAttachmentDistribution(request?: CancelAttachmentDistributionRequest, options?: CallOptions): Promise<CancelAttachmentDistributionResponse>;
    subscribeAttachmentBundle(request?: SubscribeAttachmentBundleRequest, options?: CallOptions): AsyncGenerator<AttachmentProgress, void>;
}
export interface WriteRequest {
    edits?: Edit[];
    concern?: Concern;
    atomic?: boolean;
}
export interface Concern {
    peers?: number;
    endpointIds?: string[];
    wait?: string;
    volumesOnly?: boolean;
}
export interface Edit {
    collection?: string;
    docId?: string;
    putJson?: string;
    mergeJson?: string;
    delete?: Delete;
    update?: Update;
    ifAbsent?: Absent;
    ifVersion?: string;
    ifExists?: Exists;
    ttlSecs?: string;
    keepTtl?: boolean;
    onlyChanges?: boolean;
}
export interface Update {
    mergeJson?: string;
    increments?: Increment[];
    appends?: Append[];
}
export interface Increment {
    path?: string;
    by?: string;
}
export interface Append {
    path?: string;
    json?: string;
}
export type Delete = Record<string, never>;
export type Exists = Record<string, never>;
export interface Absent {
    asDefault?: boolean;
}
export interface WriteResponse {
    results?: WriteResult[];
}
export interface WriteResult {
    version?: string;
    error?: Error;
    storedBy?: number;
    concernMet?: boolean;
}
export interface Error {
    code?: string;
    message?: string;
}
export interface ReadRequest {
    documents?: Reference[];
    includeConflicts?: boolean;
}
export interface Reference {
    collection?: string;
    docId?: string;
}
export interface ReadResponse {
    results?: ReadResult[];
}
export interface ReadResult {
    found?: boolean;
    jsonData?: string;
    version?: string;
    error?: Error;
    conflicts?: Conflict[];
    ttlSecs?: string;
    incomplete?: boolean;
}
export interface Conflict {
    path?: string;
    json?: string;
    endpointIdPrefix?: string;
    written?: string;
}
export interface WatchRequest {
    collections?: string[];
    query?: SubscriptionQuery;
    after?: string;
    omitDocuments?: boolean;
    idPrefix?: string;
    reportUnmatched?: boolean;
    view?: View;
    mirror?: boolean;
    known?: KnownRange[];
}
export interface KnownRange {
    lastId?: string;
    digest?: string;
}
export interface Progress {
    behind?: string;
}
export interface View {
    orderBy?: string;
    descending?: boolean;
    limit?: number;
    ignoreCase?: boolean;
}
export interface WatchEvent {
    collection?: string;
    docId?: string;
    changeType?: ChangeType;
    jsonData?: string;
    version?: string;
    token?: string;
    snapshotComplete?: boolean;
    written?: string;
    partial?: boolean;
    sortKey?: string;
    index?: string;
    local?: boolean;
    incomplete?: boolean;
    expired?: boolean;
    firstSync?: FirstSync;
    progress?: Progress;
}
export interface ListRequest {
    collection?: string;
    pageSize?: number;
    pageToken?: string;
    includeDocuments?: boolean;
    idPrefix?: string;
    query?: SubscriptionQuery;
    descending?: boolean;
    orderBy?: string;
    paged?: boolean;
    ignoreCase?: boolean;
    onlyConflicts?: boolean;
}
export interface ListResponse {
    documents?: ListedDocument[];
    nextPageToken?: string;
    scanned?: string;
    leftOut?: string;
    undecrypted?: string;
    partial?: boolean;
    index?: string;
}
export interface ListedDocument {
    docId?: string;
    version?: string;
    jsonData?: string;
    incomplete?: boolean;
}
export interface AggregateRequest {
    collection?: string;
    idPrefix?: string;
    query?: SubscriptionQuery;
    sum?: string[];
    groupBy?: string;
}
export interface AggregateResponse {
    groups?: Group[];
    undecrypted?: string;
    partial?: boolean;
}
export interface Group {
    value?: string;
    count?: string;
    sums?: string[];
}
export interface ListUnsentRequest {
    collection?: string;
    notAtHub?: boolean;
    pageSize?: number;
    pageToken?: string;
}
export interface ListUnsentResponse {
    documents?: Reference[];
    nextPageToken?: string;
}
export interface ListRefusedRequest {
    collection?: string;
    pageToken?: string;
}
export interface ListRefusedResponse {
    writes?: RefusedWrite[];
    nextPageToken?: string;
}
export interface RefusedWrite {
    collection?: string;
    docId?: string;
    version?: string;
    jsonData?: string;
}
export interface DiscardRefusedRequest {
    writes?: RefusedWrite[];
}
export interface DiscardRefusedResponse {
    discarded?: number;
}
export interface GetSiteBundleRequest {
    site?: string;
}
export interface GetSiteBundleResponse {
    files?: BundleFile[];
}
export interface BundleFile {
    name?: string;
    text?: string;
}
export interface DigestRequest {
    collection?: string;
}
export interface DigestResponse {
    documentCount?: string;
    jsonBytes?: string;
    digest?: string;
    kind?: Kind;
    partial?: boolean;
}
export type PeersRequest = Record<string, never>;
export interface PeersResponse {
    peers?: Peer[];
    absentPeers?: Peer[];
    firstSync?: FirstSync;
    unsentDocuments?: string;
    oldestUnsent?: string;
    hold?: string[];
    covered?: boolean;
    leftoverDocuments?: string;
    unsentReason?: UnsentReason;
    notAtHub?: NotAtHub;
    unsentFiles?: string;
    diskBudgetBytes?: string;
    diskUsedBytes?: string;
    relayUrl?: string;
    relayProblem?: string;
    clock?: ClockState;
    readOnlyReason?: string;
    damage?: string[];
    time?: string;
    memoryLimitBytes?: string;
    memoryBudgetBytes?: string;
    memoryUsedBytes?: string;
    oversized?: string[];
    peerLacksMemory?: boolean;
    overBudget?: boolean;
    linkBudget?: boolean;
    metered?: MeteredUse;
    radioSilence?: boolean;
    ephemeral?: boolean;
}
export interface MeteredUse {
    bytes?: string;
    budgetBytes?: string;
    allowance?: Allowance;
}
export interface NotAtHub {
    documents?: string;
    oldest?: string;
    reason?: UnsentReason;
    peerLacksMemory?: boolean;
    overBudget?: boolean;
    linkBudget?: boolean;
}
export interface AwaitFirstSyncRequest {
    wait?: string;
}
export interface AwaitFirstSyncResponse {
    state?: FirstSync;
    partial?: boolean;
}
export interface Peer {
    endpointId?: string;
    state?: PeerState;
    sources?: PeerSource[];
    addresses?: string[];
    connection?: Connection;
    backlog?: string;
    failures?: number;
    lastFailure?: string;
    nextDial?: string;
    backlogBytes?: string;
    bytesSpent?: string;
    name?: string;
    upToDate?: boolean;
    lastSeen?: string;
    hasClone?: boolean;
    partial?: boolean;
    hold?: string[];
    clockOffset?: string;
}
export interface Connection {
    remoteAddress?: string;
    direction?: Direction;
    connectedSince?: string;
    roundTrip?: string;
    bytesSent?: string;
    bytesReceived?: string;
    protocolVersion?: number;
    certificate?: Certificate;
    bitsPerSecond?: string;
    loss?: number;
    silentFor?: string;
    metered?: boolean;
    allowance?: Allowance;
}
export interface Certificate {
    spiffeId?: string;
    notBefore?: string;
    notAfter?: string;
}
export type BackupRequest = Record<string, never>;
export interface BackupPiece {
    data?: string;
}
export interface DrainRequest {
    wait?: string;
}
export type DrainResponse = Record<string, never>;
export interface SetLogLevelRequest {
    level?: string;
}
export interface SetLogLevelResponse {
    previous?: string;
}
export interface SetRadioSilenceRequest {
    on?: boolean;
}
export type SetRadioSilenceResponse = Record<string, never>;
export type GetStatusRequest = Record<string, never>;
export interface GetStatusResponse {
    nodeId?: string;
    endpointAddr?: string;
    syncActive?: boolean;
    connectedPeers?: number;
    phase?: NodePhase;
    ready?: boolean;
    apiRevision?: number;
}
export interface ConnectPeerRequest {
    endpointId?: string;
    addresses?: string[];
    relayUrl?: string;
}
export type ConnectPeerResponse = Record<string, never>;
export interface DisconnectPeerRequest {
    endpointId?: string;
}
export type DisconnectPeerResponse = Record<string, never>;
export type ListPeersRequest = Record<string, never>;
export interface ListPeersResponse {
    peers?: PeerInfo[];
}
export interface PeerInfo {
    endpointId?: string;
    addresses?: string[];
    connected?: boolean;
}
export interface PutDocumentRequest {
    collection?: string;
    docId?: string;
    jsonData?: string;
}
export type PutDocumentResponse = Record<string, never>;
export interface GetDocumentRequest {
    collection?: string;
    docId?: string;
}
export interface GetDocumentResponse {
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
    docIds?: string[];
    partial?: boolean;
}
export interface Platform {
    id?: string;
    platformType?: string;
    name?: string;
    status?: PlatformStatus;
    latitude?: number;
    longitude?: number;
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
    platforms?: Platform[];
    partial?: boolean;
}
export interface Node {
    id?: string;
    nodeType?: string;
    name?: string;
    status?: NodeStatus;
    latitude?: number;
    longitude?: number;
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
    nodes?: Node[];
    partial?: boolean;
}
export interface Cell {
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
    cells?: Cell[];
    partial?: boolean;
}
export interface Track {
    id?: string;
    sourceNode?: string;
    cellId?: string;
    formationId?: string;
    latitude?: number;
    longitude?: number;
    altitudeM?: number;
    cepM?: number;
    headingDeg?: number;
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
    tracks?: Track[];
    partial?: boolean;
}
export interface Command {
    id?: string;
    targetId?: string;
    commandType?: string;
    status?: CommandStatus;
    createdAt?: string;
    expiresAt?: string;
    payloadJson?: string;
}
export interface PutCommandRequest {
    command?: Command;
}
export type PutCommandResponse = Record<string, never>;
export type GetCommandsRequest = Record<string, never>;
export interface GetCommandsResponse {
    commands?: Command[];
    partial?: boolean;
}
export interface SubscribeRequest {
    collections?: string[];
    query?: SubscriptionQuery;
}
export interface SubscriptionQuery {
    eq?: QueryEq;
    lt?: QueryCmp;
    gt?: QueryCmp;
    and?: QueryAnd;
    or?: QueryOr;
    not?: SubscriptionQuery;
    all?: QueryAll;
    le?: QueryCmp;
    ge?: QueryCmp;
    in?: QueryIn;
    exists?: QueryExists;
    contains?: QueryContains;
}
export interface QueryEq {
    field?: string;
    value?: string;
    path?: string;
}
export interface QueryCmp {
    field?: string;
    value?: string;
    path?: string;
}
export interface QueryIn {
    field?: string;
    values?: string[];
    path?: string;
}
export interface QueryContains {
    field?: string;
    value?: string;
    path?: string;
}
export interface QueryExists {
    field?: string;
    path?: string;
}
export interface QueryAnd {
    clauses?: SubscriptionQuery[];
}
export interface QueryOr {
    clauses?: SubscriptionQuery[];
}
export type QueryAll = Record<string, never>;
export interface DocumentChange {
    collection?: string;
    docId?: string;
    changeType?: ChangeType;
    jsonData?: string;
}
export type StartSyncRequest = Record<string, never>;
export type StartSyncResponse = Record<string, never>;
export type StopSyncRequest = Record<string, never>;
export type StopSyncResponse = Record<string, never>;
export type GetSyncStatsRequest = Record<string, never>;
export interface GetSyncStatsResponse {
    syncActive?: boolean;
    connectedPeers?: number;
    bytesSent?: string;
    bytesReceived?: string;
}
export interface SetCollectionConfigRequest {
    config?: CollectionConfig;
    settings?: string[];
    undoSecs?: string;
}
export type SetCollectionConfigResponse = Record<string, never> & {
    expiring?: Expiring;
};
export interface Expiring {
    documents?: string;
    atLeast?: boolean;
}
export interface GetCollectionConfigRequest {
    collection?: string;
    tryExpirySecs?: string;
}
export interface GetCollectionConfigResponse {
    config?: CollectionConfig;
    effective?: EffectiveConfig;
    expiring?: Expiring;
}
export type ListCollectionConfigsRequest = Record<string, never>;
export interface ListCollectionConfigsResponse {
    configs?: CollectionConfig[];
    effective?: EffectiveConfig[];
}
export interface EffectiveConfig {
    collection?: string;
    mergeKind?: MergeKind;
    deletionPolicy?: DeletionPolicy;
    expiresAfterSecs?: string;
    tombstoneTtlSecs?: string;
    priority?: CollectionPriority;
    indexes?: IndexStatus[];
    undoSecs?: string;
}
export interface IndexStatus {
    paths?: string[];
    state?: IndexState;
    diskBytes?: string;
}
export interface CollectionConfig {
    collection?: string;
    deletionPolicy?: DeletionPolicy;
    softDeleteTtlSecs?: string;
    tombstoneTtlSecs?: string;
    priority?: CollectionPriority;
    mergeRules?: MergeRule[];
    indexes?: Index[];
}
export interface Index {
    paths?: string[];
}
export interface MergeRule {
    path?: string;
    kind?: MergeRuleKind;
}
export interface FileSpec {
    rootName?: string;
    relativePath?: string;
    sizeBytes?: string;
    sha256?: string;
    contentType?: string;
    displayName?: string;
}
export interface DistributionScopeSpec {
    allNodes?: AllNodesScope;
    nodeList?: NodeListScope;
    formation?: FormationScope;
    capable?: CapableScope;
}
export type AllNodesScope = Record<string, never>;
export interface NodeListScope {
    nodeIds?: string[];
}
export interface FormationScope {
    formationId?: string;
}
export type CapableScope = Record<string, never>;
export interface SendAttachmentsRequest {
    files?: FileSpec[];
    scope?: DistributionScopeSpec;
    priority?: AttachmentPriority;
    bundleId?: string;
}
export interface SendAttachmentsResponse {
    bundleId?: string;
    handles?: AttachmentHandle[];
}
export interface AttachmentHandle {
    fileIndex?: number;
    blobToken?: string;
    distributionId?: string;
}
export interface GetAttachmentDistributionRequest {
    distributionId?: string;
}
export interface GetAttachmentDistributionResponse {
    status?: DistributionStatus;
    bytesTransferred?: string;
    bytesTotal?: string;
    perNode?: NodeTransferState[];
    error?: string;
}
export interface NodeTransferState {
    nodeId?: string;
    status?: DistributionStatus;
    bytesTransferred?: string;
}
export interface CancelAttachmentDistributionRequest {
    distributionId?: string;
}
export interface CancelAttachmentDistributionResponse {
    wasCancelled?: boolean;
}
export interface SubscribeAttachmentBundleRequest {
    bundleId?: string;
}
export interface AttachmentProgress {
    distributionId?: string;
    blobToken?: string;
    status?: DistributionStatus;
    bytesTransferred?: string;
    bytesTotal?: string;
    changedNode?: NodeTransferState;
    error?: string;
}
export type Kind = "KIND_UNSPECIFIED" | "KIND_FULL" | "KIND_LATEST";
export type Allowance = "ALLOWANCE_UNSPECIFIED" | "ALLOWANCE_NO_BULK" | "ALLOWANCE_URGENT_ONLY";
export type ClockState = "CLOCK_STATE_UNSPECIFIED" | "CLOCK_STATE_STEADY" | "CLOCK_STATE_SYNCHRONIZED" | "CLOCK_STATE_CONFIRMED" | "CLOCK_STATE_UNCONFIRMED" | "CLOCK_STATE_WRONG";
export type UnsentReason = "UNSENT_REASON_UNSPECIFIED" | "UNSENT_REASON_IN_TRANSIT" | "UNSENT_REASON_OFFLINE" | "UNSENT_REASON_SYNC_OFF" | "UNSENT_REASON_REFUSED_BY_POLICY" | "UNSENT_REASON_NOT_HELD" | "UNSENT_REASON_PEER_DISK_FULL" | "UNSENT_REASON_PEER_DISK_FAILED" | "UNSENT_REASON_CLOCK" | "UNSENT_REASON_EARLIER_RELEASE";
export type FirstSync = "FIRST_SYNC_UNSPECIFIED" | "FIRST_SYNC_ALONE" | "FIRST_SYNC_WAITING" | "FIRST_SYNC_RUNNING" | "FIRST_SYNC_DONE";
export type PeerState = "PEER_STATE_UNSPECIFIED" | "PEER_STATE_IDLE" | "PEER_STATE_WAITING" | "PEER_STATE_DIALING" | "PEER_STATE_CONNECTED" | "PEER_STATE_BANNED";
export type PeerSource = "PEER_SOURCE_UNSPECIFIED" | "PEER_SOURCE_FLAG" | "PEER_SOURCE_API" | "PEER_SOURCE_MEMBERSHIP" | "PEER_SOURCE_MDNS" | "PEER_SOURCE_DNS" | "PEER_SOURCE_GOSSIP";
export type Direction = "DIRECTION_UNSPECIFIED" | "DIRECTION_OUT" | "DIRECTION_IN";
export type NodePhase = "NODE_PHASE_UNSPECIFIED" | "NODE_PHASE_INITIALIZING" | "NODE_PHASE_READY" | "NODE_PHASE_SYNCING" | "NODE_PHASE_SHUTTING_DOWN";
export type PlatformStatus = "PLATFORM_STATUS_UNSPECIFIED" | "PLATFORM_STATUS_READY" | "PLATFORM_STATUS_BUSY" | "PLATFORM_STATUS_DEGRADED" | "PLATFORM_STATUS_OFFLINE";
export type NodeStatus = "NODE_STATUS_UNSPECIFIED" | "NODE_STATUS_READY" | "NODE_STATUS_BUSY" | "NODE_STATUS_DEGRADED" | "NODE_STATUS_OFFLINE";
export type CellStatus = "CELL_STATUS_UNSPECIFIED" | "CELL_STATUS_ACTIVE" | "CELL_STATUS_INACTIVE" | "CELL_STATUS_OFFLINE";
export type TrackCategory = "TRACK_CATEGORY_UNSPECIFIED" | "TRACK_CATEGORY_PERSON" | "TRACK_CATEGORY_VEHICLE" | "TRACK_CATEGORY_GROUND" | "TRACK_CATEGORY_AIR" | "TRACK_CATEGORY_UNKNOWN";
export type CommandStatus = "COMMAND_STATUS_UNSPECIFIED" | "COMMAND_STATUS_PENDING" | "COMMAND_STATUS_EXECUTING" | "COMMAND_STATUS_COMPLETED" | "COMMAND_STATUS_FAILED" | "COMMAND_STATUS_CANCELLED";
export type ChangeType = "CHANGE_TYPE_UNSPECIFIED" | "CHANGE_TYPE_UPSERT" | "CHANGE_TYPE_DELETE" | "CHANGE_TYPE_UNMATCHED";
export type IndexState = "INDEX_STATE_UNSPECIFIED" | "INDEX_STATE_BUILDING" | "INDEX_STATE_READY" | "INDEX_STATE_NO_SPACE" | "INDEX_STATE_FAILED" | "INDEX_STATE_OVER_LIMIT";
export type MergeKind = "MERGE_KIND_UNSPECIFIED" | "MERGE_KIND_FULL" | "MERGE_KIND_LATEST";
export type MergeRuleKind = "MERGE_RULE_KIND_UNSPECIFIED" | "MERGE_RULE_KIND_WHOLE" | "MERGE_RULE_KIND_SET" | "MERGE_RULE_KIND_COUNTER";
export type CollectionPriority = "COLLECTION_PRIORITY_UNSPECIFIED" | "COLLECTION_PRIORITY_URGENT" | "COLLECTION_PRIORITY_HIGH" | "COLLECTION_PRIORITY_NORMAL" | "COLLECTION_PRIORITY_BULK";
export type DeletionPolicy = "DELETION_POLICY_UNSPECIFIED" | "DELETION_POLICY_SOFT_DELETE" | "DELETION_POLICY_TOMBSTONE" | "DELETION_POLICY_IMPLICIT_TTL" | "DELETION_POLICY_IMMUTABLE";
export type AttachmentPriority = "ATTACHMENT_PRIORITY_UNSPECIFIED" | "ATTACHMENT_PRIORITY_BULK" | "ATTACHMENT_PRIORITY_LOW" | "ATTACHMENT_PRIORITY_ROUTINE" | "ATTACHMENT_PRIORITY_PRIORITY" | "ATTACHMENT_PRIORITY_CRITICAL";
export type DistributionStatus = "DISTRIBUTION_STATUS_UNSPECIFIED" | "DISTRIBUTION_STATUS_PENDING" | "DISTRIBUTION_STATUS_IN_PROGRESS" | "DISTRIBUTION_STATUS_COMPLETED" | "DISTRIBUTION_STATUS_PARTIAL" | "DISTRIBUTION_STATUS_FAILED" | "DISTRIBUTION_STATUS_CANCELLED";
