"""Every call of a node's API, with messages in the JSON form of Protocol Buffers.

Answers leave out fields that are 0, false or empty. They have 64-bit integers as text, and bytes in base64.
Generated from the protos by `go generate ./...` in clients/go. Do not edit.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Generator
from typing import TYPE_CHECKING, Literal, TypedDict

if TYPE_CHECKING:
    from . import node, threads

Kind = Literal[
    "KIND_UNSPECIFIED",
    "KIND_FULL",
    "KIND_LATEST",
]

Allowance = Literal[
    "ALLOWANCE_UNSPECIFIED",
    "ALLOWANCE_NO_BULK",
    "ALLOWANCE_URGENT_ONLY",
]

ClockState = Literal[
    "CLOCK_STATE_UNSPECIFIED",
    "CLOCK_STATE_STEADY",
    "CLOCK_STATE_SYNCHRONIZED",
    "CLOCK_STATE_CONFIRMED",
    "CLOCK_STATE_UNCONFIRMED",
    "CLOCK_STATE_WRONG",
]

UnsentReason = Literal[
    "UNSENT_REASON_UNSPECIFIED",
    "UNSENT_REASON_IN_TRANSIT",
    "UNSENT_REASON_OFFLINE",
    "UNSENT_REASON_SYNC_OFF",
    "UNSENT_REASON_REFUSED_BY_POLICY",
    "UNSENT_REASON_NOT_HELD",
    "UNSENT_REASON_PEER_DISK_FULL",
    "UNSENT_REASON_PEER_DISK_FAILED",
    "UNSENT_REASON_CLOCK",
    "UNSENT_REASON_EARLIER_RELEASE",
]

FirstSync = Literal[
    "FIRST_SYNC_UNSPECIFIED",
    "FIRST_SYNC_ALONE",
    "FIRST_SYNC_WAITING",
    "FIRST_SYNC_RUNNING",
    "FIRST_SYNC_DONE",
]

PeerState = Literal[
    "PEER_STATE_UNSPECIFIED",
    "PEER_STATE_IDLE",
    "PEER_STATE_WAITING",
    "PEER_STATE_DIALING",
    "PEER_STATE_CONNECTED",
    "PEER_STATE_BANNED",
]

PeerSource = Literal[
    "PEER_SOURCE_UNSPECIFIED",
    "PEER_SOURCE_FLAG",
    "PEER_SOURCE_API",
    "PEER_SOURCE_MEMBERSHIP",
    "PEER_SOURCE_MDNS",
    "PEER_SOURCE_DNS",
    "PEER_SOURCE_GOSSIP",
]

Direction = Literal[
    "DIRECTION_UNSPECIFIED",
    "DIRECTION_OUT",
    "DIRECTION_IN",
]

NodePhase = Literal[
    "NODE_PHASE_UNSPECIFIED",
    "NODE_PHASE_INITIALIZING",
    "NODE_PHASE_READY",
    "NODE_PHASE_SYNCING",
    "NODE_PHASE_SHUTTING_DOWN",
]

PlatformStatus = Literal[
    "PLATFORM_STATUS_UNSPECIFIED",
    "PLATFORM_STATUS_READY",
    "PLATFORM_STATUS_BUSY",
    "PLATFORM_STATUS_DEGRADED",
    "PLATFORM_STATUS_OFFLINE",
]

NodeStatus = Literal[
    "NODE_STATUS_UNSPECIFIED",
    "NODE_STATUS_READY",
    "NODE_STATUS_BUSY",
    "NODE_STATUS_DEGRADED",
    "NODE_STATUS_OFFLINE",
]

CellStatus = Literal[
    "CELL_STATUS_UNSPECIFIED",
    "CELL_STATUS_ACTIVE",
    "CELL_STATUS_INACTIVE",
    "CELL_STATUS_OFFLINE",
]

TrackCategory = Literal[
    "TRACK_CATEGORY_UNSPECIFIED",
    "TRACK_CATEGORY_PERSON",
    "TRACK_CATEGORY_VEHICLE",
    "TRACK_CATEGORY_GROUND",
    "TRACK_CATEGORY_AIR",
    "TRACK_CATEGORY_UNKNOWN",
]

CommandStatus = Literal[
    "COMMAND_STATUS_UNSPECIFIED",
    "COMMAND_STATUS_PENDING",
    "COMMAND_STATUS_EXECUTING",
    "COMMAND_STATUS_COMPLETED",
    "COMMAND_STATUS_FAILED",
    "COMMAND_STATUS_CANCELLED",
]

ChangeType = Literal[
    "CHANGE_TYPE_UNSPECIFIED",
    "CHANGE_TYPE_UPSERT",
    "CHANGE_TYPE_DELETE",
    "CHANGE_TYPE_UNMATCHED",
]

IndexState = Literal[
    "INDEX_STATE_UNSPECIFIED",
    "INDEX_STATE_BUILDING",
    "INDEX_STATE_READY",
    "INDEX_STATE_NO_SPACE",
    "INDEX_STATE_FAILED",
    "INDEX_STATE_OVER_LIMIT",
]

MergeKind = Literal[
    "MERGE_KIND_UNSPECIFIED",
    "MERGE_KIND_FULL",
    "MERGE_KIND_LATEST",
]

MergeRuleKind = Literal[
    "MERGE_RULE_KIND_UNSPECIFIED",
    "MERGE_RULE_KIND_WHOLE",
    "MERGE_RULE_KIND_SET",
    "MERGE_RULE_KIND_COUNTER",
    "MERGE_RULE_KIND_KEYED",
]

CollectionPriority = Literal[
    "COLLECTION_PRIORITY_UNSPECIFIED",
    "COLLECTION_PRIORITY_URGENT",
    "COLLECTION_PRIORITY_HIGH",
    "COLLECTION_PRIORITY_NORMAL",
    "COLLECTION_PRIORITY_BULK",
]

DeletionPolicy = Literal[
    "DELETION_POLICY_UNSPECIFIED",
    "DELETION_POLICY_SOFT_DELETE",
    "DELETION_POLICY_TOMBSTONE",
    "DELETION_POLICY_IMPLICIT_TTL",
    "DELETION_POLICY_IMMUTABLE",
]

AttachmentPriority = Literal[
    "ATTACHMENT_PRIORITY_UNSPECIFIED",
    "ATTACHMENT_PRIORITY_BULK",
    "ATTACHMENT_PRIORITY_LOW",
    "ATTACHMENT_PRIORITY_ROUTINE",
    "ATTACHMENT_PRIORITY_PRIORITY",
    "ATTACHMENT_PRIORITY_CRITICAL",
]

DistributionStatus = Literal[
    "DISTRIBUTION_STATUS_UNSPECIFIED",
    "DISTRIBUTION_STATUS_PENDING",
    "DISTRIBUTION_STATUS_IN_PROGRESS",
    "DISTRIBUTION_STATUS_COMPLETED",
    "DISTRIBUTION_STATUS_PARTIAL",
    "DISTRIBUTION_STATUS_FAILED",
    "DISTRIBUTION_STATUS_CANCELLED",
]


class WriteRequest(TypedDict, total=False):
    edits: list[Edit]
    """At most 1,000. The node makes edits of one document in this order, and edits of different documents
    concurrently."""
    concern: Concern
    """Which peers must have stored the edits before the call returns. Absent: the call returns when they are
    durable on this node."""
    atomic: bool
    """The node makes all edits in one commit, in their order, or none. If one fails, the others have the error
    ABORTED. Their documents may have 8 MiB together. Other nodes may get the documents one by one, and mark
    them as incomplete meanwhile."""


class Concern(TypedDict, total=False):
    """A write concern. A peer counts once it has acknowledged that the written state of the document, or a
    later one, is durable there. Only peers that are connected to this node can acknowledge. The node does
    not wait for edits that failed."""
    peers: int
    """At least so many peers."""
    endpointIds: list[str]
    """Each of these peers, by endpoint id: 64 hexadecimal digits. At most 64."""
    wait: str
    """How long to wait. When it is over, the call returns without an error. Absent: nine tenths of the call's
    deadline."""
    volumesOnly: bool
    """Only peers with a volume count: a node with --ephemeral, such as a sidecar without one, does not."""


class Edit(TypedDict, total=False):
    """A change of one document. If it has a condition, the node checks that and makes the edit in one step; if
    the condition does not hold, the result has the error ABORTED. A condition is checked on this node only:
    concurrent edits on other nodes merge."""
    collection: str
    docId: str
    putJson: str
    """A JSON object that creates or replaces the document. If it comes from an earlier read, it undoes what
    others wrote since: use merge_json, or set if_version to have such an edit refused."""
    mergeJson: str
    """A merge patch (RFC 7396): a JSON object whose fields are set, and removed where they are null. All other
    fields keep their present values, so this is the edit for documents that several applications write.
    Creates the document if there is none."""
    delete: Delete
    """Deletes the document."""
    update: Update
    """Increments counters and appends to lists, without a read. Creates the document if there is none."""
    element: ElementEdit
    """Changes or removes one element of a keyed list, without a read. Needs API revision 3."""
    ifAbsent: Absent
    """The document must not exist. Before its first sync a node cannot know that, and writes it as a default."""
    ifVersion: str
    """The document must still have this version."""
    ifExists: Exists
    """The document must exist."""
    ttlSecs: str
    """The document expires so many seconds after this write, on every node, unless it is written again; at
    most 4294967295. 0: the policy of the collection decides. Not allowed with `delete`, nor in a collection
    that is IMMUTABLE."""
    keepTtl: bool
    """If an earlier write has set ttl_secs, the document still expires at that time. Otherwise this edit's
    ttl_secs applies. On a document that has expired, the edit fails with FAILED_PRECONDITION, unless
    ttl_secs or the collection gives a lifetime. Not allowed with `delete`."""
    onlyChanges: bool
    """A merge patch writes each field that it names, and so beats earlier writes of other nodes. With this
    option it writes only the values that differ on this node, as a put does. Set it if you merge the same
    values again and again."""


class Update(TypedDict, total=False):
    """Changes of one document, made all or none, in the order of these fields. FAILED_PRECONDITION if a field
    has another type, or the node encrypts documents."""
    mergeJson: str
    """A merge patch, as Edit.merge_json. Empty: none."""
    increments: list[Increment]
    """At most 1,000 together with the appends."""
    appends: list[Append]


class Increment(TypedDict, total=False):
    """Adds to a counter. The increments of all nodes add up."""
    path: str
    """JSON Pointer (RFC 6901) of a field that has the merge rule COUNTER in the collection's policy. A missing
    field is 0."""
    by: str
    """May be negative."""


class Append(TypedDict, total=False):
    """Adds an element to the end of a list, unless that has the merge rule SET and contains it already."""
    path: str
    """JSON Pointer (RFC 6901) of the list. A missing one is created."""
    json: str
    """The element: any JSON value."""


class ElementEdit(TypedDict, total=False):
    """A change of one element of a list that has the merge rule KEYED. To add an element, use an Append; to
    move one, use a put. FAILED_PRECONDITION if this node does not have that rule, or encrypts documents."""
    path: str
    """JSON Pointer (RFC 6901) of the list."""
    keyJson: str
    """The key of the element, as JSON: a string or an integer. `17` and `\"17\"` are different keys."""
    mergeJson: str
    """A merge patch for the element, as Edit.merge_json. FAILED_PRECONDITION if the list has no such element."""
    remove: Delete
    """Removes the element. Succeeds if there is none, and creates no document."""


class Delete(TypedDict, total=False):
    pass


class Exists(TypedDict, total=False):
    pass


class Absent(TypedDict, total=False):
    asDefault: bool
    """Writes a default, also after the first sync: it loses, whole, against anything that was written or
    deleted under this id on any node, and against an earlier default. ABORTED also if the document was
    deleted."""


class WriteResponse(TypedDict, total=False):
    results: list[WriteResult]
    """One for each edit, in the order of the request."""


class WriteResult(TypedDict, total=False):
    version: str
    """The document's version after the edit: 16 bytes. Empty after an error, and after a delete or a removal
    of an element that found no document."""
    error: Error
    """Set if the edit was not made."""
    storedBy: int
    """Number of peers that have acknowledged the document. 0 if the request has no concern."""
    concernMet: bool
    """Whether the concern was met in time. If not, the edit stays and still reaches the peers: do not repeat
    it."""


class Error(TypedDict, total=False):
    """Why one item of a call failed."""
    code: str
    """Name of a gRPC status code, such as ABORTED."""
    message: str
    """Explanation for people."""


class ReadRequest(TypedDict, total=False):
    documents: list[Reference]
    """At most 1,000."""
    includeConflicts: bool
    """Whether to return the concurrent writes that lost. This reads the history of each document, and is
    slower."""


class Reference(TypedDict, total=False):
    """Names a document."""
    collection: str
    docId: str


class ReadResponse(TypedDict, total=False):
    results: list[ReadResult]
    """One for each reference, in the order of the request."""


class ReadResult(TypedDict, total=False):
    found: bool
    """Whether the document exists."""
    jsonData: str
    """Canonical JSON."""
    version: str
    """16 bytes, for Edit.if_version."""
    error: Error
    """Set if the document could not be read. RESOURCE_EXHAUSTED: the answer was full (twice
    --max-document-bytes of JSON, but no more than 3 MiB in several documents); ask for this document again.
    FAILED_PRECONDITION: the node does not hold it, or it is quarantined or lost, so the node cannot say
    whether it exists."""
    conflicts: list[Conflict]
    """If the request has include_conflicts: by path, then by time."""
    ttlSecs: str
    """The Edit.ttl_secs that applies. An edit that has neither ttl_secs nor keep_ttl cancels that expiry."""
    incomplete: bool
    """An atomic write has edited this document, and not all of its edits have arrived. Also set if it is not
    found."""


class Conflict(TypedDict, total=False):
    """A write of a field that lost against a concurrent one. A write that changes the field, or a merge that
    names it, settles it. In a keyed list, the path has the present index of the element: /items/3/price. A
    list without a rule keeps both versions of an element that two nodes have edited, and the earlier one is
    a conflict at /items/INDEX. It also keeps an element that one node has edited and another has removed;
    that conflict has no json. Both end when the list no longer has the element or has only one version of
    it, or when a merge patch names the list."""
    path: str
    """JSON Pointer (RFC 6901) of the field or element."""
    json: str
    """The value that lost, as JSON. Absent: the write removed the field or element."""
    endpointIdPrefix: str
    """The first ten digits of the writer's endpoint id. Empty if an earlier release wrote, or the history was
    compacted."""
    written: str
    """By the writer's clock."""


class WatchRequest(TypedDict, total=False):
    collections: list[str]
    """Collections to watch. Empty: all."""
    query: SubscriptionQuery
    """Which documents to report. Absent: all. Deletes match every query."""
    after: str
    """Token of the last event that the caller has handled, to resume after it. Use the same collections, query
    and id_prefix as before. Empty: start with every stored document."""
    omitDocuments: bool
    """Leaves json_data out of the events, for callers that need only to know which documents there are."""
    idPrefix: str
    """Only documents whose id begins with this text. With `collections`, the snapshot reads no others."""
    reportUnmatched: bool
    """Sends CHANGE_TYPE_UNMATCHED, without json_data, for each document that changes after the snapshot and
    does not match the query. The caller drops it from its view. The node does not know whether the document
    matched before."""
    view: View
    """Follows a sorted list of one collection. It implies report_unmatched."""
    mirror: bool
    """For a caller that keeps a copy of the documents. The snapshot also has the deleted ones, its events have
    tokens, and the node reports progress. Not allowed with a query or a view."""
    known: list[KnownRange]
    """What the copy of one collection has already, for a mirror whose token is missing or refused. The
    snapshot leaves out each range in which this node has the same documents. In ascending order; at most
    20,000."""


class KnownRange(TypedDict, total=False):
    """The ids after the previous range, up to and including last_id. Ids are in the order of their bytes."""
    lastId: str
    digest: str
    """16 bytes: the XOR of the hashes of the documents that exist in the range. A document's hash is the first
    half of the SHA-256 of its id followed by its version."""


class Progress(TypedDict, total=False):
    """How far a mirror has read."""
    behind: str
    """Changes that the node has not yet looked at for this stream, counting those of all collections. 0: it is
    up to date."""


class View(TypedDict, total=False):
    """The order and the length of a list that a watch keeps up to date. The caller keeps the upserted
    documents, drops the deleted and unmatched ones, sorts them by sort_key, and shows the first `limit`."""
    orderBy: str
    """As in ListRequest."""
    descending: bool
    limit: int
    """From 1 to 10,000: the node reports only this window of the list. It sends the documents that enter it
    before those that leave it, and a resumed stream begins with a snapshot too. Otherwise it reports all
    matches."""
    ignoreCase: bool
    """As in ListRequest."""


class WatchEvent(TypedDict, total=False):
    collection: str
    docId: str
    changeType: ChangeType
    jsonData: str
    """The whole document as canonical JSON. Only in an upsert, and not if the request has omit_documents."""
    version: str
    """The document's version: 16 bytes, for Edit.if_version."""
    token: str
    """For WatchRequest.after. Empty in events of the initial snapshot, unless the request has `mirror`."""
    snapshotComplete: bool
    """Marks the end of the initial snapshot: the caller now has every document that was stored when the stream
    began. This event has only a token, `partial`, `index` and `first_sync`. Sent once, and not in a stream
    that resumes after it."""
    written: str
    """When the document was last written or deleted, by the clock of the node that did it. An edit that keeps
    an earlier ttl_secs counts only in a last-writer-wins collection."""
    partial: bool
    """With snapshot_complete or progress: as in ListResponse."""
    sortKey: str
    """In an upsert of a view: ASCII text whose ascending order is that of the list."""
    index: str
    """With snapshot_complete: as in ListResponse."""
    local: bool
    """True if only applications on this node made the change, and false if it came from a peer or is an
    expiry. Absent in a snapshot, in the window of a view, and for a reader that is over 1 MiB behind or
    resumes after a node restart."""
    incomplete: bool
    """As in ReadResult. The document is reported again when it is complete."""
    expired: bool
    """In a delete: the document has reached the end of its lifetime, and nobody has deleted it."""
    firstSync: FirstSync
    """With snapshot_complete: the state of the node when the snapshot began. Unless that is DONE, the mesh may
    have documents that the snapshot lacks, so do not take a missing one for deleted."""
    progress: Progress
    """Set in an event of a mirror that has only this, `partial` and a token. It follows each group of changes
    after the snapshot, and each change of `partial`."""
    expires: str
    """In an upsert: when the document expires because of Edit.ttl_secs. Absent if only its collection sets a
    lifetime."""


class ListRequest(TypedDict, total=False):
    collection: str
    pageSize: int
    """Most documents of a page. 0: 100. At most 1,000."""
    pageToken: str
    """next_page_token of the previous page of the same list. Empty: the first page."""
    includeDocuments: bool
    """Whether to return the documents too, not only ids and versions. A page then ends early when the answer
    is full."""
    idPrefix: str
    """Only documents whose id begins with this text. The node reads no others."""
    query: SubscriptionQuery
    """Only documents that match. Without an index or order_by, a page reads at most 10,000 documents, so it
    may be short or empty and still have a next_page_token."""
    descending: bool
    """Reverses the order, which is ascending: by the ids' bytes, or by order_by and then by id."""
    orderBy: str
    """Orders by a field: a top-level name, or a JSON Pointer such as `/position/lat`. Types are in the order
    null, false, true, numbers, strings, lists, objects. Documents without the field come last in both
    directions. Without an index, each page reads all documents with id_prefix."""
    paged: bool
    """Gives a list with order_by next pages. Otherwise it has only one page, with left_out, and fails with
    RESOURCE_EXHAUSTED if that does not fit into one answer."""
    ignoreCase: bool
    """Sorts the strings in order_by as if they were in lower case. No index has that order."""
    onlyConflicts: bool
    """Only documents with conflicts. The node reads the history of each match, so a page may be short or empty
    and still have a next_page_token. With order_by it needs `paged`."""


class ListResponse(TypedDict, total=False):
    documents: list[ListedDocument]
    nextPageToken: str
    """For the next page; empty after the last one. It does not expire, and every node of the mesh accepts it."""
    scanned: str
    """Documents that the node read for this page, deleted ones included. If it is 0 although the page has
    documents, the node is of a release that ignores id_prefix, query, descending and order_by."""
    leftOut: str
    """With order_by, unless `paged` is set: how many more documents match."""
    undecrypted: str
    """With query or order_by: documents that the node could not decrypt. They count as documents without
    fields."""
    partial: bool
    """The mesh may have further documents in the range, or later versions of listed ones. The node holds only
    some partitions (--hold), or a document is quarantined or lost. Peers names such documents."""
    index: str
    """The paths of the index that the node has used, joined by commas. Empty: it has scanned the collection."""


class ListedDocument(TypedDict, total=False):
    docId: str
    version: str
    """16 bytes, for Edit.if_version."""
    jsonData: str
    """Canonical JSON, if the request has include_documents."""
    incomplete: bool
    """As in ReadResult."""


class AggregateRequest(TypedDict, total=False):
    collection: str
    idPrefix: str
    """As in ListRequest."""
    query: SubscriptionQuery
    """Only documents that match."""
    sum: list[str]
    """Up to 16 fields to add up: top-level names, or JSON Pointers such as `/lines/*/price`. Only numbers
    count."""
    groupBy: str
    """Makes a group for each value of this field. Empty: there is one group."""


class AggregateResponse(TypedDict, total=False):
    groups: list[Group]
    """In the order of their values, as in ListRequest.order_by."""
    undecrypted: str
    """As in ListResponse."""
    partial: bool
    """As in ListResponse."""


class Group(TypedDict, total=False):
    """The matching documents with one value."""
    value: str
    """As JSON. Absent without group_by, and for the documents that lack the field."""
    count: str
    """The number of documents."""
    sums: list[str]
    """A JSON number for each field of the request. A sum of integers is exact."""


class ListUnsentRequest(TypedDict, total=False):
    collection: str
    """Empty: all collections, also those of files and settings."""
    notAtHub: bool
    """Lists the writes of the node's site that the hub has not confirmed instead. A node without a hub has
    none."""
    pageSize: int
    """Most documents of a page. 0: 100. At most 1,000."""
    pageToken: str
    """next_page_token of the previous page. Empty: the first page."""


class ListUnsentResponse(TypedDict, total=False):
    documents: list[Reference]
    """In ascending order of collection and id. A page may be short or empty and still have a next one."""
    nextPageToken: str
    """Empty after the last page."""


class ListRefusedRequest(TypedDict, total=False):
    collection: str
    """Empty: all collections, also those of files and settings."""
    pageToken: str
    """next_page_token of the previous page. Empty: the first page."""


class ListRefusedResponse(TypedDict, total=False):
    writes: list[RefusedWrite]
    """In ascending order of collection and id. A page may be short or empty and still have a next one."""
    nextPageToken: str
    """Empty after the last page."""


class RefusedWrite(TypedDict, total=False):
    """A document as the site has it, and as the hub does not accept it."""
    collection: str
    docId: str
    version: str
    jsonData: str
    """Absent if the site has deleted the document."""


class DiscardRefusedRequest(TypedDict, total=False):
    writes: list[RefusedWrite]
    """At most 1,000, as ListRefused has returned them. They need no json_data."""


class DiscardRefusedResponse(TypedDict, total=False):
    discarded: int
    """How many were removed. The others have another version by now, or the hub accepts them."""


class GetSiteBundleRequest(TypedDict, total=False):
    site: str
    """The name of its PeatPeer."""


class GetSiteBundleResponse(TypedDict, total=False):
    files: list[BundleFile]


class BundleFile(TypedDict, total=False):
    """A file of a support bundle, as the site has sent it."""
    name: str
    text: str


class DigestRequest(TypedDict, total=False):
    collection: str


class DigestResponse(TypedDict, total=False):
    documentCount: str
    """Number of documents in the collection."""
    jsonBytes: str
    """Total length of their canonical JSON."""
    digest: str
    """SHA-256 over id and canonical JSON of each document, ascending by id, each text after its length in
    bytes (32 bits, big endian). Equal on two nodes exactly when their applications read the same documents."""
    kind: Kind
    """How new documents of the collection merge on this node."""
    partial: bool
    """As in ListResponse. Only a node that lacks the same documents has the same digest."""


class PeersRequest(TypedDict, total=False):
    pass


class PeersResponse(TypedDict, total=False):
    peers: list[Peer]
    """In ascending order of their endpoint ids."""
    absentPeers: list[Peer]
    """Peers with the shared key that have dialled this node, and are away now. They have only id, name and
    last_seen."""
    firstSync: FirstSync
    unsentDocuments: str
    """Documents that were written or deleted on this node, and that no peer has confirmed since. After a
    restart, also those that a peer may have confirmed to the last process."""
    oldestUnsent: str
    """When the oldest of those writes was made."""
    hold: list[str]
    """The entries of --hold. Empty: the node holds everything."""
    covered: bool
    """Whether a connected peer holds all that this node holds."""
    leftoverDocuments: str
    """Documents that the node holds no longer. They stay on its disk until a peer that holds them has
    confirmed them."""
    unsentReason: UnsentReason
    """Why there are unsent documents."""
    notAtHub: NotAtHub
    """Set if the node belongs to a site: the writes of that site which the hub has not confirmed. A copy on
    another node of the site does not count."""
    unsentFiles: str
    """Files whose content may be only on this node. Their descriptions count as documents."""
    diskBudgetBytes: str
    """The disk space at which the node refuses puts, and how much of it is used. That counts documents,
    histories, files, journals, and the space that the store needs to compact its tables."""
    diskUsedBytes: str
    relayUrl: str
    """The URL of --relay. Empty: the node has none."""
    relayProblem: str
    """Why peers cannot meet the node there. Empty: they can."""
    clock: ClockState
    """What the node knows about the clock of its machine."""
    readOnlyReason: str
    """Why the node refuses all writes: its disk is read-only, or fails. Empty: it accepts them."""
    damage: list[str]
    """Damage on the disk that no peer has repaired, each as a sentence. At most 100."""
    time: str
    """The time by which it dates and expires documents. It is that of the clock, unless that is wrong."""
    memoryLimitBytes: str
    """The limit of its control group, or the memory of its machine."""
    memoryBudgetBytes: str
    """The memory of keys at which the node refuses new images and attachments, and how much of it is used."""
    memoryUsedBytes: str
    oversized: list[str]
    """Quarantined documents, each as a sentence. They need too much memory, or have a format that is off. At
    most 100."""
    peerLacksMemory: bool
    """Refines unsent_reason: the peer's memory is full, or too small for one of the documents."""
    overBudget: bool
    """Refines unsent_reason: the site is over its budget at the hub."""
    linkBudget: bool
    """Refines unsent_reason: the monthly budget of a metered link is used up."""
    metered: MeteredUse
    """Set if the node has metered paths."""
    radioSilence: bool
    """Whether the node keeps radio silence."""
    ephemeral: bool
    """Whether the node's data is lost with its pod or container (--ephemeral)."""
    documentFormat: int
    """The format in which it writes large documents and keyed lists: 1 or 2 (--document-format)."""
    documentFormatReason: str
    """Why that is 1, and what to do."""
    radioSilenceSecs: str
    """The seconds until the radio silence ends by itself, or 0."""


class MeteredUse(TypedDict, total=False):
    """The traffic on the metered paths of a node in the present month."""
    bytes: str
    """In both directions, with the headers of IP."""
    budgetBytes: str
    """The value of --metered-budget, or 0."""
    allowance: Allowance


class NotAtHub(TypedDict, total=False):
    """Writes and deletes of a site that its hub has not confirmed."""
    documents: str
    """The number of documents."""
    oldest: str
    """When the oldest of those writes was made."""
    reason: UnsentReason
    peerLacksMemory: bool
    """Refines the reason: the hub's memory is full, or too small for one of the documents."""
    overBudget: bool
    """Refines the reason: the site is over its budget at the hub."""
    linkBudget: bool
    """Refines the reason: the monthly budget of a metered link is used up."""


class AwaitFirstSyncRequest(TypedDict, total=False):
    wait: str
    """How long to wait; zero asks for the present state. Absent: nine tenths of the call's deadline."""


class AwaitFirstSyncResponse(TypedDict, total=False):
    state: FirstSync
    partial: bool
    """The state is only about the part that the node holds (--hold), or some documents are quarantined or
    lost."""


class Peer(TypedDict, total=False):
    """A peer that this node knows or is connected to."""
    endpointId: str
    """64 lower-case hexadecimal digits."""
    state: PeerState
    sources: list[PeerSource]
    """What asked this node to connect to the peer. Empty if only the peer dials."""
    addresses: list[str]
    """Addresses that this node was given for the peer: HOST:PORT."""
    connection: Connection
    """Set while the peer is connected."""
    backlog: str
    """Documents that wait to be sent to the peer."""
    failures: int
    """Consecutive failed dials and connections that ended soon."""
    lastFailure: str
    """Why the last dial failed; empty if it succeeded."""
    nextDial: str
    """When the node dials the peer next, in state WAITING."""
    backlogBytes: str
    """Bytes under way: the rest of the large documents whose transfer has begun, and what the peer has not
    acknowledged."""
    bytesSpent: str
    """Bytes exchanged with the peer since this node started: both directions, all connections and dials, with
    the headers of UDP and IP. What the relay adds is not counted."""
    name: str
    """The peer's --node-id, as it says itself. Empty if it was never connected, or is of an earlier release."""
    upToDate: bool
    """Whether the peer answers, both had the same documents on this connection, and it has confirmed every
    later change."""
    lastSeen: str
    """When the peer was last connected and answering."""
    hasClone: bool
    """Whether two nodes with this endpoint id have taken turns within the last ten minutes: copies of one
    disk."""
    partial: bool
    """Whether it is connected, and holds only a part (--hold)."""
    hold: list[str]
    """The entries of that part."""
    clockOffset: str
    """How far the peer's clock is ahead of this node's clock, in whole seconds; negative if it is behind. The
    delay of the link counts as being behind. Absent unless the peer is connected."""


class Connection(TypedDict, total=False):
    """An authenticated connection to a peer."""
    remoteAddress: str
    """IP:PORT from which the peer's packets come, or the URL of the relay that forwards them."""
    direction: Direction
    connectedSince: str
    roundTrip: str
    """Smoothed estimate of the round-trip time."""
    bytesSent: str
    """UDP payload bytes sent on this connection."""
    bytesReceived: str
    """UDP payload bytes received on this connection."""
    protocolVersion: int
    """Version of the mesh protocol that both nodes use."""
    certificate: Certificate
    """The certificate with which the peer authenticated. Absent in a mesh with a shared key."""
    bitsPerSecond: str
    """Measured rate towards the peer. 0 until this node has once had more to send than the link carries."""
    loss: float
    """Share of the last 200 or so packets to the peer that were lost, from 0 to 1."""
    silentFor: str
    """Set during an outage: how long the peer has not answered. On a slow link the connection outlasts two
    minutes of it."""
    metered: bool
    """Whether this node counts its bytes as metered."""
    allowance: Allowance
    """What may cross it, by the budgets of both nodes."""


class Certificate(TypedDict, total=False):
    """A node's certificate in a mesh of the operator."""
    spiffeId: str
    """spiffe://<mesh UID>/ns/<namespace>/sa/<service account>/pod/<name>"""
    notBefore: str
    notAfter: str


class BackupRequest(TypedDict, total=False):
    pass


class BackupPiece(TypedDict, total=False):
    data: str
    """The next bytes of the file. `peat-node restore` detects a file that was cut short."""


class DrainRequest(TypedDict, total=False):
    wait: str
    """How long to wait. Absent: nine tenths of the call's deadline."""


class DrainResponse(TypedDict, total=False):
    pass


class SetLogLevelRequest(TypedDict, total=False):
    level: str
    """As for --log-level: error, warn, info, debug, trace, or a filter such as info,peat=debug."""


class SetLogLevelResponse(TypedDict, total=False):
    previous: str
    """The filter that was in effect before."""


class SetRadioSilenceRequest(TypedDict, total=False):
    on: bool
    """False ends it."""
    forSecs: str
    """The silence ends when the node has run for so many seconds. 0: only a call ends it."""


class SetRadioSilenceResponse(TypedDict, total=False):
    pass


class GetStatusRequest(TypedDict, total=False):
    pass


class GetStatusResponse(TypedDict, total=False):
    nodeId: str
    """Name of the node, for people: --node-id."""
    endpointAddr: str
    """Endpoint id of the node: 64 lower-case hexadecimal digits, without an address. Another node takes it as
    ConnectPeerRequest.endpoint_id."""
    syncActive: bool
    """Whether the node exchanges documents with peers."""
    connectedPeers: int
    """Number of authenticated peers with a live connection."""
    phase: NodePhase
    """Whether the node is starting, running or stopping."""
    ready: bool
    """Whether the node serves its application: true in the phases READY and SYNCING."""
    apiRevision: int
    """Which options the node knows; over gRPC, it ignores those of later revisions. Revision 1 has atomic
    writes, if_exists, keep_ttl, ignore_case, only_conflicts, undo_secs and `*` in queries. Revision 2 has
    mirrors, and the collections of peat-bridge. Revision 3 has keyed lists. Earlier releases have 0."""
    restoredAtMs: str
    """When `peat-node restore` made the node's data directory, in milliseconds since 1970, or 0 if it did not.
    A document from before that time may have a later version on a node that is offline."""


class ConnectPeerRequest(TypedDict, total=False):
    """Needs an address in `addresses`, one that the node knows from earlier, or this node's own relay."""
    endpointId: str
    """Endpoint id of the peer: 64 hexadecimal digits, as `peat-node id` prints it. INVALID_ARGUMENT if it is
    no public key."""
    addresses: list[str]
    """Where to reach the peer: at most 16 HOST:PORT, or the URL of this node's own --relay."""
    relayUrl: str
    """URL of this node's own --relay, where both can meet. The node ignores any other relay. Empty: none."""


class ConnectPeerResponse(TypedDict, total=False):
    pass


class DisconnectPeerRequest(TypedDict, total=False):
    endpointId: str
    """Endpoint id of the peer: 64 hexadecimal digits."""


class DisconnectPeerResponse(TypedDict, total=False):
    pass


class ListPeersRequest(TypedDict, total=False):
    pass


class ListPeersResponse(TypedDict, total=False):
    peers: list[PeerInfo]
    """Connected peers only. peat.node.v1.Node/Peers also lists the others."""


class PeerInfo(TypedDict, total=False):
    """A connected peer."""
    endpointId: str
    """64 lower-case hexadecimal digits."""
    addresses: list[str]
    """First the address that the connection uses: IP:PORT, or the URL of the relay. Then the addresses that
    this node was given for the peer."""
    connected: bool
    """Always true."""


class PutDocumentRequest(TypedDict, total=False):
    collection: str
    """1 to 255 bytes of UTF-8 without control characters and `:`. `peat.collections`, `peat.addresses`,
    `peat.files`, `peat.receipts`, `peat.deliveries` and `peat.stores` are reserved."""
    docId: str
    """1 to 1,024 bytes of UTF-8 without NUL."""
    jsonData: str
    """A JSON object. It replaces the whole document as this node has it now: keys that it lacks are removed.
    At most --max-document-bytes."""


class PutDocumentResponse(TypedDict, total=False):
    pass


class GetDocumentRequest(TypedDict, total=False):
    collection: str
    docId: str


class GetDocumentResponse(TypedDict, total=False):
    jsonData: str
    """Canonical JSON: no white space, keys in byte order, 64-bit integers exact, other numbers as doubles.
    Absent if there is no such document."""


class DeleteDocumentRequest(TypedDict, total=False):
    collection: str
    docId: str


class DeleteDocumentResponse(TypedDict, total=False):
    pass


class ListDocumentsRequest(TypedDict, total=False):
    collection: str


class ListDocumentsResponse(TypedDict, total=False):
    docIds: list[str]
    """In ascending order of their bytes."""
    partial: bool
    """The mesh may have further documents: the node holds only some partitions (--hold), or one is quarantined
    or lost."""


class Platform(TypedDict, total=False):
    """A platform, which is a Node under an earlier name. Peat does not act on its fields. It stores them as
    keys of the document, with enums as integers and null for an absent optional field."""
    id: str
    """Id of the document."""
    platformType: str
    name: str
    status: PlatformStatus
    latitude: float
    longitude: float
    altitudeM: float
    """In metres."""
    readiness: float
    capabilities: list[str]
    unitId: str
    callsign: str


class PutPlatformRequest(TypedDict, total=False):
    platform: Platform


class PutPlatformResponse(TypedDict, total=False):
    pass


class GetPlatformsRequest(TypedDict, total=False):
    pass


class GetPlatformsResponse(TypedDict, total=False):
    platforms: list[Platform]
    """In ascending order of their ids. Documents that are encrypted with another key are left out."""
    partial: bool
    """As in ListDocumentsResponse."""


class Node(TypedDict, total=False):
    """A vehicle, sensor or other unit, not a node of the mesh. Peat does not act on its fields. It stores them
    as keys of the document, with enums as integers and null for an absent optional field."""
    id: str
    """Id of the document."""
    nodeType: str
    name: str
    status: NodeStatus
    latitude: float
    longitude: float
    altitudeM: float
    """In metres."""
    readiness: float
    capabilities: list[str]
    unitId: str
    callsign: str


class PutNodeRequest(TypedDict, total=False):
    node: Node


class PutNodeResponse(TypedDict, total=False):
    pass


class GetNodesRequest(TypedDict, total=False):
    pass


class GetNodesResponse(TypedDict, total=False):
    nodes: list[Node]
    """In ascending order of their ids. Documents that are encrypted with another key are left out."""
    partial: bool
    """As in ListDocumentsResponse."""


class Cell(TypedDict, total=False):
    """A group of nodes. Peat does not act on its fields. It stores them as keys of the document, with enums as
    integers and null for an absent optional field."""
    id: str
    """Id of the document."""
    name: str
    status: CellStatus
    nodeCount: int
    centerLatitude: float
    centerLongitude: float
    capabilities: list[str]
    formationId: str
    leaderId: str


class PutCellRequest(TypedDict, total=False):
    cell: Cell


class PutCellResponse(TypedDict, total=False):
    pass


class GetCellsRequest(TypedDict, total=False):
    pass


class GetCellsResponse(TypedDict, total=False):
    cells: list[Cell]
    """In ascending order of their ids. Documents that are encrypted with another key are left out."""
    partial: bool
    """As in ListDocumentsResponse."""


class Track(TypedDict, total=False):
    """An observed object and its position. Peat does not act on its fields. It stores them as keys of the
    document, with enums as integers and null for an absent optional field."""
    id: str
    """Id of the document."""
    sourceNode: str
    """The node that reports the track."""
    cellId: str
    formationId: str
    latitude: float
    longitude: float
    altitudeM: float
    """In metres."""
    cepM: float
    """Circular error probable of the position, in metres."""
    headingDeg: float
    """In degrees."""
    speedMps: float
    """In metres per second."""
    classification: str
    confidence: float
    category: TrackCategory


class PutTrackRequest(TypedDict, total=False):
    track: Track


class PutTrackResponse(TypedDict, total=False):
    pass


class GetTracksRequest(TypedDict, total=False):
    pass


class GetTracksResponse(TypedDict, total=False):
    tracks: list[Track]
    """In ascending order of their ids. Documents that are encrypted with another key are left out."""
    partial: bool
    """As in ListDocumentsResponse."""


class Command(TypedDict, total=False):
    """A command from one application to another. Peat does not act on its fields. It stores them as keys of
    the document, with enums as integers and null for an absent optional field."""
    id: str
    """Id of the document."""
    targetId: str
    """Who is to carry it out."""
    commandType: str
    status: CommandStatus
    createdAt: str
    expiresAt: str
    """For the application that carries it out. Nodes do not delete the command then: use Edit.ttl_secs of
    peat.node.v1."""
    payloadJson: str


class PutCommandRequest(TypedDict, total=False):
    command: Command


class PutCommandResponse(TypedDict, total=False):
    pass


class GetCommandsRequest(TypedDict, total=False):
    pass


class GetCommandsResponse(TypedDict, total=False):
    commands: list[Command]
    """In ascending order of their ids. Documents that are encrypted with another key are left out."""
    partial: bool
    """As in ListDocumentsResponse."""


class SubscribeRequest(TypedDict, total=False):
    collections: list[str]
    """Collections to watch. Empty: all."""
    query: SubscriptionQuery
    """Which documents to report. Absent: all."""


SubscriptionQuery = TypedDict(
    "SubscriptionQuery",
    {
        "eq": "QueryEq",
        "lt": "QueryCmp",
        "gt": "QueryCmp",
        "and": "QueryAnd",
        "or": "QueryOr",
        "not": "SubscriptionQuery",
        "all": "QueryAll",
        "le": "QueryCmp",
        "ge": "QueryCmp",
        "in": "QueryIn",
        "exists": "QueryExists",
        "contains": "QueryContains",
    },
    total=False,
)
"""A condition on the fields of a document, nested at most 16 deep. Deletes match every query. A document
that the node cannot decrypt counts as one without fields. Only peat.node.v1.Node/Watch can report that
a document stopped matching."""


class QueryEq(TypedDict, total=False):
    """Equality of a field and a value."""
    field: str
    """Name of a top-level field. Set this or `path`. List refuses a name that looks like a path, with a dot or
    a leading slash: write it as `path`."""
    value: str
    """As JSON text: a string needs quotes."""
    path: str
    """A field at any depth, as a JSON Pointer (RFC 6901): `/position/lat`, `/crew/0/name`. A `*` stands for
    each member of an object or element of a list, as in `/lines/*/part`; the clause matches if one of them
    does."""


class QueryCmp(TypedDict, total=False):
    """Comparison of a field with a value."""
    field: str
    """As in QueryEq."""
    value: str
    """A number or a string, as JSON text: a string needs quotes."""
    path: str
    """As in QueryEq."""


class QueryIn(TypedDict, total=False):
    """Equality of a field and one of several values."""
    field: str
    """As in QueryEq."""
    values: list[str]
    """Each as JSON text: a string needs quotes. Without values, no document matches."""
    path: str
    """As in QueryEq."""


class QueryContains(TypedDict, total=False):
    """An element of a list or a set."""
    field: str
    """As in QueryEq."""
    value: str
    """As JSON text: a string needs quotes."""
    path: str
    """As in QueryEq."""


class QueryExists(TypedDict, total=False):
    """Presence of a field."""
    field: str
    """As in QueryEq."""
    path: str
    """As in QueryEq."""


class QueryAnd(TypedDict, total=False):
    clauses: list[SubscriptionQuery]


class QueryOr(TypedDict, total=False):
    clauses: list[SubscriptionQuery]


class QueryAll(TypedDict, total=False):
    pass


class DocumentChange(TypedDict, total=False):
    """One document that was stored, changed or deleted."""
    collection: str
    docId: str
    changeType: ChangeType
    jsonData: str
    """The whole document as canonical JSON. Absent for a delete."""


class StartSyncRequest(TypedDict, total=False):
    pass


class StartSyncResponse(TypedDict, total=False):
    pass


class StopSyncRequest(TypedDict, total=False):
    pass


class StopSyncResponse(TypedDict, total=False):
    pass


class GetSyncStatsRequest(TypedDict, total=False):
    pass


class GetSyncStatsResponse(TypedDict, total=False):
    syncActive: bool
    """Whether the node exchanges documents with peers."""
    connectedPeers: int
    """Number of authenticated peers with a live connection."""
    bytesSent: str
    """Bytes in QUIC packets to peers since the node started."""
    bytesReceived: str
    """Bytes in QUIC packets from peers since the node started."""


class SetCollectionConfigRequest(TypedDict, total=False):
    config: CollectionConfig
    settings: list[str]
    """Takes only these settings from `config`, and keeps the others: `deletion_policy` (with
    soft_delete_ttl_secs), `tombstone_ttl_secs`, `priority`, `indexes`, or the path of a merge rule. A rule
    that `config` lacks is removed. Empty: all settings."""
    undoSecs: str
    """If the call shortens the life of documents, the existing ones stay for so many seconds, in which it can
    be undone. Absent: a day, but not for documents of the last minute that are younger than their new
    lifetime."""


class SetCollectionConfigResponse(TypedDict, total=False):
    expiring: Expiring
    """Set if the call has shortened the life of documents."""


class Expiring(TypedDict, total=False):
    """The existing documents on this node that a shorter life deletes, at the latest when its undo time ends."""
    documents: str
    atLeast: bool
    """There may be more: the node holds only a part, or has stopped counting after a million documents."""


class GetCollectionConfigRequest(TypedDict, total=False):
    collection: str
    tryExpirySecs: str
    """Asks what would be deleted within a day if documents expired after so many seconds."""


class GetCollectionConfigResponse(TypedDict, total=False):
    config: CollectionConfig
    """The policy that was set. Absent if there is none."""
    effective: EffectiveConfig
    """What is in force, with or without such a policy."""
    expiring: Expiring
    """The answer to try_expiry_secs."""


class ListCollectionConfigsRequest(TypedDict, total=False):
    pass


class ListCollectionConfigsResponse(TypedDict, total=False):
    configs: list[CollectionConfig]
    """The policies that were set, in ascending order of their collections."""
    effective: list[EffectiveConfig]
    """What is in force in these collections, and in those that have a merge kind or policy of their own by
    their names alone, such as `beacons`. In ascending order of their names."""


class EffectiveConfig(TypedDict, total=False):
    """How a node treats the documents of a collection."""
    collection: str
    mergeKind: MergeKind
    """How concurrent writes of a new document merge."""
    deletionPolicy: DeletionPolicy
    expiresAfterSecs: str
    """Documents expire so many seconds after their last write. Absent: they stay, unless a write sets
    Edit.ttl_secs."""
    tombstoneTtlSecs: str
    """How long nodes keep a full tombstone of a delete."""
    priority: CollectionPriority
    indexes: list[IndexStatus]
    """How far this node is with each index."""
    undoSecs: str
    """For so many more seconds, a change of expires_after_secs spares the documents that existed before it."""


class IndexStatus(TypedDict, total=False):
    """An index on one node. Queries give the same answers in every state, but read the whole collection unless
    it is READY."""
    paths: list[str]
    """As in Index."""
    state: IndexState
    diskBytes: str
    """What it takes of the disk budget."""


class CollectionConfig(TypedDict, total=False):
    """How documents leave a collection. Without one, `beacons` has IMPLICIT_TTL with 3,600 s. `tracks` (3,600
    s), `alerts` (14,400 s), `nodes`, `platforms` and `cells` (86,400 s) have TOMBSTONE with that
    tombstone_ttl_secs. All others have SOFT_DELETE."""
    collection: str
    deletionPolicy: DeletionPolicy
    softDeleteTtlSecs: str
    """Under IMPLICIT_TTL: a document expires after so many seconds without a write; 0 or absent is 3,600, at
    most 136 years. Under SOFT_DELETE: how long nodes keep a full tombstone of a delete; 0 or absent is
    --tombstone-ttl-hours."""
    tombstoneTtlSecs: str
    """Under any other policy than SOFT_DELETE: how long nodes keep a full tombstone of a delete. 0 or absent:
    --tombstone-ttl-hours. Whatever the value, a deleted document does not come back."""
    priority: CollectionPriority
    """When its documents are sent while others wait too. Absent: by the name of the collection."""
    mergeRules: list[MergeRule]
    """How concurrent writes of these fields merge. At most 64, and none for a field inside another that has
    one. FAILED_PRECONDITION if documents of the collection are replaced whole, or the node encrypts them."""
    indexes: list[Index]
    """The indexes that every node builds for its queries. At most 8."""


class Index(TypedDict, total=False):
    """Lets queries find and sort documents by some fields, without reading the others."""
    paths: list[str]
    """One to four JSON Pointers (RFC 6901). First the fields that queries compare with `eq`, `in` or
    `contains`, and last the one that they sort by or give a range of."""


class MergeRule(TypedDict, total=False):
    """How concurrent writes of one field merge."""
    path: str
    """JSON Pointer (RFC 6901), in which `*` stands for any one name: /crew/*/dose."""
    kind: MergeRuleKind
    key: str
    """Only for KEYED: the JSON Pointer of the key within each element, such as /sku. If `path` has a keyed
    rule already, a rule without a key and with the kind KEYED or UNSPECIFIED keeps it. So an earlier client
    can write back what it read."""


class FileSpec(TypedDict, total=False):
    """A file to send."""
    rootName: str
    """The NAME of an `--attachment-root`."""
    relativePath: str
    """Not absolute, and without `..`. Links may not lead out of the root."""
    sizeBytes: str
    """The size that the file must have."""
    sha256: str
    """The hash that it must have: 32 raw bytes, in JSON as base64."""
    contentType: str
    displayName: str
    """Its path in an inbox, in place of `relative_path`."""


class DistributionScopeSpec(TypedDict, total=False):
    """The receivers of files."""
    allNodes: AllNodesScope
    nodeList: NodeListScope
    formation: FormationScope
    capable: CapableScope


class AllNodesScope(TypedDict, total=False):
    """Every other node with an inbox."""


class NodeListScope(TypedDict, total=False):
    """These nodes."""
    nodeIds: list[str]
    """Node ids, endpoint ids, or at least the first ten digits of these."""


class FormationScope(TypedDict, total=False):
    """Refused with FAILED_PRECONDITION."""
    formationId: str


class CapableScope(TypedDict, total=False):
    """Refused with FAILED_PRECONDITION."""


class SendAttachmentsRequest(TypedDict, total=False):
    """A bundle of files."""
    files: list[FileSpec]
    scope: DistributionScopeSpec
    priority: AttachmentPriority
    bundleId: str
    """A repeated request gets the same handles, unless the bundle has failed or was cancelled. Default: a
    random id."""


class SendAttachmentsResponse(TypedDict, total=False):
    """The handles of a bundle."""
    bundleId: str
    handles: list[AttachmentHandle]


class AttachmentHandle(TypedDict, total=False):
    """One file of a bundle: a distribution."""
    fileIndex: int
    blobToken: str
    """The SHA-256 of the file in hex."""
    distributionId: str


class GetAttachmentDistributionRequest(TypedDict, total=False):
    """Names a distribution."""
    distributionId: str


class GetAttachmentDistributionResponse(TypedDict, total=False):
    """The state of a distribution."""
    status: DistributionStatus
    bytesTransferred: str
    """The mean of the receivers."""
    bytesTotal: str
    perNode: list[NodeTransferState]
    error: str
    """Why it is pending, or why a receiver has failed."""


class NodeTransferState(TypedDict, total=False):
    """The state of a distribution at one receiver, as it has reported it."""
    nodeId: str
    status: DistributionStatus
    bytesTransferred: str


class CancelAttachmentDistributionRequest(TypedDict, total=False):
    """Names a distribution."""
    distributionId: str


class CancelAttachmentDistributionResponse(TypedDict, total=False):
    """The result of a cancellation."""
    wasCancelled: bool
    """False if its status was final already."""


class SubscribeAttachmentBundleRequest(TypedDict, total=False):
    """Names a bundle."""
    bundleId: str


class AttachmentProgress(TypedDict, total=False):
    """The state of one distribution of a bundle."""
    distributionId: str
    blobToken: str
    status: DistributionStatus
    bytesTransferred: str
    bytesTotal: str
    changedNode: NodeTransferState
    """A receiver whose state has changed since the last message."""
    error: str


class NodeClient:
    """Reads and writes many documents in a call, and inspects the node. A node with --hold answers
    FAILED_PRECONDITION for a document that it does not hold, and for a list, digest or watch if it holds
    none of their documents. Every node answers so for a document that is quarantined or lost, unless the
    call does not depend on its content."""

    def __init__(self, caller: node.Node) -> None:
        self._caller = caller

    def write(
        self, request: WriteRequest | None = None, *, timeout: float | None = None
    ) -> WriteResponse:
        """Makes up to 1,000 edits, each under its own condition. An edit that fails has an error in its result. It
        does not affect the others, unless the request is atomic."""
        return self._caller.call("/peat.node.v1.Node/Write", request or {}, timeout)

    def read(
        self, request: ReadRequest | None = None, *, timeout: float | None = None
    ) -> ReadResponse:
        """Reads up to 1,000 documents with their versions, as they all were at one moment."""
        return self._caller.call("/peat.node.v1.Node/Read", request or {}, timeout)

    def watch(
        self, request: WatchRequest | None = None
    ) -> Generator[WatchEvent, None]:
        """Streams every stored document, or what changed since a token, then every change. FAILED_PRECONDITION:
        the node cannot resume from this token; call again without one. The stream ends with UNAVAILABLE, and
        its tokens become invalid, when `partial` changes. That of a mirror goes on."""
        return self._caller.stream("/peat.node.v1.Node/Watch", request or {})

    def list(
        self, request: ListRequest | None = None, *, timeout: float | None = None
    ) -> ListResponse:
        """Lists a collection page by page, or those of its documents that have a prefix or match a query. Pages
        stay below the 4 MiB that gRPC clients accept by default, unless a single document is larger."""
        return self._caller.call("/peat.node.v1.Node/List", request or {}, timeout)

    def aggregate(
        self, request: AggregateRequest | None = None, *, timeout: float | None = None
    ) -> AggregateResponse:
        """Counts the documents of a collection that match a query, and adds up their fields. Reads all documents
        with the prefix. RESOURCE_EXHAUSTED if there are more than about 10,000 groups."""
        return self._caller.call("/peat.node.v1.Node/Aggregate", request or {}, timeout)

    def list_unsent(
        self, request: ListUnsentRequest | None = None, *, timeout: float | None = None
    ) -> ListUnsentResponse:
        """Lists the documents that were written or deleted on this node, and that no peer has confirmed since.
        UNAVAILABLE while the node is still finding those that a peer has lost."""
        return self._caller.call("/peat.node.v1.Node/ListUnsent", request or {}, timeout)

    def list_refused(
        self, request: ListRefusedRequest | None = None, *, timeout: float | None = None
    ) -> ListRefusedResponse:
        """Lists the writes of this site that its hub does not let it make, with their documents. UNAVAILABLE as
        for ListUnsent."""
        return self._caller.call("/peat.node.v1.Node/ListRefused", request or {}, timeout)

    def discard_refused(
        self, request: DiscardRefusedRequest | None = None, *, timeout: float | None = None
    ) -> DiscardRefusedResponse:
        """Removes such writes from all connected nodes of the site. That is no delete: nothing reaches the hub,
        and the site gets the hub's version of a document again if it may read that. All watches must begin
        again."""
        return self._caller.call("/peat.node.v1.Node/DiscardRefused", request or {}, timeout)

    def digest(
        self, request: DigestRequest | None = None, *, timeout: float | None = None
    ) -> DigestResponse:
        """Counts the documents of a collection and hashes them, to compare two nodes. Reads the whole collection."""
        return self._caller.call("/peat.node.v1.Node/Digest", request or {}, timeout)

    def peers(
        self, request: PeersRequest | None = None, *, timeout: float | None = None
    ) -> PeersResponse:
        """Lists every peer that this node knows or is connected to, with its connection or the reason why there is
        none. Also says whether the node has had its first sync, and how many of its writes are unsent."""
        return self._caller.call("/peat.node.v1.Node/Peers", request or {}, timeout)

    def await_first_sync(
        self, request: AwaitFirstSyncRequest | None = None, *, timeout: float | None = None
    ) -> AwaitFirstSyncResponse:
        """Waits until a node with a new store has the documents of the mesh. When the wait is over, the call
        returns the present state without an error."""
        return self._caller.call("/peat.node.v1.Node/AwaitFirstSync", request or {}, timeout)

    def drain(
        self, request: DrainRequest | None = None, *, timeout: float | None = None
    ) -> DrainResponse:
        """Waits until a connected peer has acknowledged that it stores every document and file of this node, as a
        node does before it stops. DEADLINE_EXCEEDED: the message says what is missing."""
        return self._caller.call("/peat.node.v1.Node/Drain", request or {}, timeout)

    def set_log_level(
        self, request: SetLogLevelRequest | None = None, *, timeout: float | None = None
    ) -> SetLogLevelResponse:
        """Changes the log filter of the node until it restarts. FAILED_PRECONDITION if the node runs within a
        program that has a logger of its own."""
        return self._caller.call("/peat.node.v1.Node/SetLogLevel", request or {}, timeout)

    def set_radio_silence(
        self, request: SetRadioSilenceRequest | None = None, *, timeout: float | None = None
    ) -> SetRadioSilenceResponse:
        """Begins or ends a radio silence, in which the node sends nothing but on the paths of --unmetered. It
        outlasts a restart. FAILED_PRECONDITION for a pod, which follows spec.join.radioSilence of its PeatMesh."""
        return self._caller.call("/peat.node.v1.Node/SetRadioSilence", request or {}, timeout)

    def get_site_bundle(
        self, request: GetSiteBundleRequest | None = None, *, timeout: float | None = None
    ) -> GetSiteBundleResponse:
        """On a gateway of a hub: asks a site for its state, its metrics and the end of its log. UNAVAILABLE if the
        site is not connected to this node. A site of an earlier release does not answer."""
        return self._caller.call("/peat.node.v1.Node/GetSiteBundle", request or {}, timeout)

    def backup(
        self, request: BackupRequest | None = None
    ) -> Generator[BackupPiece, None]:
        """Streams a consistent backup of the store: documents, deletes and histories. `peat-node restore` reads
        it."""
        return self._caller.stream("/peat.node.v1.Node/Backup", request or {})


class AsyncNodeClient:
    """Reads and writes many documents in a call, and inspects the node. A node with --hold answers
    FAILED_PRECONDITION for a document that it does not hold, and for a list, digest or watch if it holds
    none of their documents. Every node answers so for a document that is quarantined or lost, unless the
    call does not depend on its content."""

    def __init__(self, caller: threads.AsyncNode) -> None:
        self._caller = caller

    async def write(
        self, request: WriteRequest | None = None, *, timeout: float | None = None
    ) -> WriteResponse:
        """Makes up to 1,000 edits, each under its own condition. An edit that fails has an error in its result. It
        does not affect the others, unless the request is atomic."""
        return await self._caller.call("/peat.node.v1.Node/Write", request or {}, timeout)

    async def read(
        self, request: ReadRequest | None = None, *, timeout: float | None = None
    ) -> ReadResponse:
        """Reads up to 1,000 documents with their versions, as they all were at one moment."""
        return await self._caller.call("/peat.node.v1.Node/Read", request or {}, timeout)

    def watch(
        self, request: WatchRequest | None = None
    ) -> AsyncGenerator[WatchEvent, None]:
        """Streams every stored document, or what changed since a token, then every change. FAILED_PRECONDITION:
        the node cannot resume from this token; call again without one. The stream ends with UNAVAILABLE, and
        its tokens become invalid, when `partial` changes. That of a mirror goes on."""
        return self._caller.stream("/peat.node.v1.Node/Watch", request or {})

    async def list(
        self, request: ListRequest | None = None, *, timeout: float | None = None
    ) -> ListResponse:
        """Lists a collection page by page, or those of its documents that have a prefix or match a query. Pages
        stay below the 4 MiB that gRPC clients accept by default, unless a single document is larger."""
        return await self._caller.call("/peat.node.v1.Node/List", request or {}, timeout)

    async def aggregate(
        self, request: AggregateRequest | None = None, *, timeout: float | None = None
    ) -> AggregateResponse:
        """Counts the documents of a collection that match a query, and adds up their fields. Reads all documents
        with the prefix. RESOURCE_EXHAUSTED if there are more than about 10,000 groups."""
        return await self._caller.call("/peat.node.v1.Node/Aggregate", request or {}, timeout)

    async def list_unsent(
        self, request: ListUnsentRequest | None = None, *, timeout: float | None = None
    ) -> ListUnsentResponse:
        """Lists the documents that were written or deleted on this node, and that no peer has confirmed since.
        UNAVAILABLE while the node is still finding those that a peer has lost."""
        return await self._caller.call("/peat.node.v1.Node/ListUnsent", request or {}, timeout)

    async def list_refused(
        self, request: ListRefusedRequest | None = None, *, timeout: float | None = None
    ) -> ListRefusedResponse:
        """Lists the writes of this site that its hub does not let it make, with their documents. UNAVAILABLE as
        for ListUnsent."""
        return await self._caller.call("/peat.node.v1.Node/ListRefused", request or {}, timeout)

    async def discard_refused(
        self, request: DiscardRefusedRequest | None = None, *, timeout: float | None = None
    ) -> DiscardRefusedResponse:
        """Removes such writes from all connected nodes of the site. That is no delete: nothing reaches the hub,
        and the site gets the hub's version of a document again if it may read that. All watches must begin
        again."""
        return await self._caller.call("/peat.node.v1.Node/DiscardRefused", request or {}, timeout)

    async def digest(
        self, request: DigestRequest | None = None, *, timeout: float | None = None
    ) -> DigestResponse:
        """Counts the documents of a collection and hashes them, to compare two nodes. Reads the whole collection."""
        return await self._caller.call("/peat.node.v1.Node/Digest", request or {}, timeout)

    async def peers(
        self, request: PeersRequest | None = None, *, timeout: float | None = None
    ) -> PeersResponse:
        """Lists every peer that this node knows or is connected to, with its connection or the reason why there is
        none. Also says whether the node has had its first sync, and how many of its writes are unsent."""
        return await self._caller.call("/peat.node.v1.Node/Peers", request or {}, timeout)

    async def await_first_sync(
        self, request: AwaitFirstSyncRequest | None = None, *, timeout: float | None = None
    ) -> AwaitFirstSyncResponse:
        """Waits until a node with a new store has the documents of the mesh. When the wait is over, the call
        returns the present state without an error."""
        return await self._caller.call("/peat.node.v1.Node/AwaitFirstSync", request or {}, timeout)

    async def drain(
        self, request: DrainRequest | None = None, *, timeout: float | None = None
    ) -> DrainResponse:
        """Waits until a connected peer has acknowledged that it stores every document and file of this node, as a
        node does before it stops. DEADLINE_EXCEEDED: the message says what is missing."""
        return await self._caller.call("/peat.node.v1.Node/Drain", request or {}, timeout)

    async def set_log_level(
        self, request: SetLogLevelRequest | None = None, *, timeout: float | None = None
    ) -> SetLogLevelResponse:
        """Changes the log filter of the node until it restarts. FAILED_PRECONDITION if the node runs within a
        program that has a logger of its own."""
        return await self._caller.call("/peat.node.v1.Node/SetLogLevel", request or {}, timeout)

    async def set_radio_silence(
        self, request: SetRadioSilenceRequest | None = None, *, timeout: float | None = None
    ) -> SetRadioSilenceResponse:
        """Begins or ends a radio silence, in which the node sends nothing but on the paths of --unmetered. It
        outlasts a restart. FAILED_PRECONDITION for a pod, which follows spec.join.radioSilence of its PeatMesh."""
        return await self._caller.call("/peat.node.v1.Node/SetRadioSilence", request or {}, timeout)

    async def get_site_bundle(
        self, request: GetSiteBundleRequest | None = None, *, timeout: float | None = None
    ) -> GetSiteBundleResponse:
        """On a gateway of a hub: asks a site for its state, its metrics and the end of its log. UNAVAILABLE if the
        site is not connected to this node. A site of an earlier release does not answer."""
        return await self._caller.call("/peat.node.v1.Node/GetSiteBundle", request or {}, timeout)

    def backup(
        self, request: BackupRequest | None = None
    ) -> AsyncGenerator[BackupPiece, None]:
        """Streams a consistent backup of the store: documents, deletes and histories. `peat-node restore` reads
        it."""
        return self._caller.stream("/peat.node.v1.Node/Backup", request or {})


class PeatSidecarClient:
    """Reads and writes the documents of the mesh through the node beside the application. Calls that come
    while the store of the node opens wait for it. Calls that list documents return all of them in one
    message, which gRPC clients refuse above 4 MiB (about 100,000 ids) unless their limit is raised: use
    peat.node.v1.Node/List, which has pages."""

    def __init__(self, caller: node.Node) -> None:
        self._caller = caller

    def get_status(
        self, request: GetStatusRequest | None = None, *, timeout: float | None = None
    ) -> GetStatusResponse:
        """Returns the node's name, endpoint id, phase and number of connected peers. Cheap enough to poll, and
        answered at once, also while the node starts."""
        return self._caller.call("/peat.sidecar.v1.PeatSidecar/GetStatus", request or {}, timeout)

    def connect_peer(
        self, request: ConnectPeerRequest | None = None, *, timeout: float | None = None
    ) -> ConnectPeerResponse:
        """Connects to a peer and returns when it is authenticated. The node stays connected to it until it
        restarts; --peer names a peer permanently. Ends a DisconnectPeer for the same peer."""
        return self._caller.call("/peat.sidecar.v1.PeatSidecar/ConnectPeer", request or {}, timeout)

    def disconnect_peer(
        self, request: DisconnectPeerRequest | None = None, *, timeout: float | None = None
    ) -> DisconnectPeerResponse:
        """Closes the connection to a peer and refuses new ones, until ConnectPeer names the peer or the node
        restarts. Together with ConnectPeer it can add at most 1,024 peers that the node does not otherwise
        know."""
        return self._caller.call("/peat.sidecar.v1.PeatSidecar/DisconnectPeer", request or {}, timeout)

    def list_peers(
        self, request: ListPeersRequest | None = None, *, timeout: float | None = None
    ) -> ListPeersResponse:
        """Lists the connected peers."""
        return self._caller.call("/peat.sidecar.v1.PeatSidecar/ListPeers", request or {}, timeout)

    def put_document(
        self, request: PutDocumentRequest | None = None, *, timeout: float | None = None
    ) -> PutDocumentResponse:
        """Creates or replaces a document. It is durable on this node when the call returns. An application that
        read the document earlier, changed it and puts it back undoes what others wrote since. To change some
        fields, send only those, as Edit.merge_json of peat.node.v1.Node/Write."""
        return self._caller.call("/peat.sidecar.v1.PeatSidecar/PutDocument", request or {}, timeout)

    def get_document(
        self, request: GetDocumentRequest | None = None, *, timeout: float | None = None
    ) -> GetDocumentResponse:
        """Reads one document."""
        return self._caller.call("/peat.sidecar.v1.PeatSidecar/GetDocument", request or {}, timeout)

    def delete_document(
        self, request: DeleteDocumentRequest | None = None, *, timeout: float | None = None
    ) -> DeleteDocumentResponse:
        """Deletes a document here and on every peer. Succeeds if there is none. FAILED_PRECONDITION in a
        collection whose policy is IMMUTABLE."""
        return self._caller.call("/peat.sidecar.v1.PeatSidecar/DeleteDocument", request or {}, timeout)

    def list_documents(
        self, request: ListDocumentsRequest | None = None, *, timeout: float | None = None
    ) -> ListDocumentsResponse:
        """Lists the ids of a collection, in ascending order of their bytes. All are in one message, which gRPC
        clients refuse above 4 MiB unless their limit is raised. RESOURCE_EXHAUSTED if the answer exceeds the
        node's memory budget, which also applies to the typed lists below. peat.node.v1.Node/List has pages."""
        return self._caller.call("/peat.sidecar.v1.PeatSidecar/ListDocuments", request or {}, timeout)

    def put_platform(
        self, request: PutPlatformRequest | None = None, *, timeout: float | None = None
    ) -> PutPlatformResponse:
        """Stores a platform in the collection `platforms`, under its id."""
        return self._caller.call("/peat.sidecar.v1.PeatSidecar/PutPlatform", request or {}, timeout)

    def get_platforms(
        self, request: GetPlatformsRequest | None = None, *, timeout: float | None = None
    ) -> GetPlatformsResponse:
        """Lists the documents of `platforms` and `nodes`; if both have an id, the one in `platforms`."""
        return self._caller.call("/peat.sidecar.v1.PeatSidecar/GetPlatforms", request or {}, timeout)

    def put_node(
        self, request: PutNodeRequest | None = None, *, timeout: float | None = None
    ) -> PutNodeResponse:
        """Stores a node in the collection `nodes`, under its id."""
        return self._caller.call("/peat.sidecar.v1.PeatSidecar/PutNode", request or {}, timeout)

    def get_nodes(
        self, request: GetNodesRequest | None = None, *, timeout: float | None = None
    ) -> GetNodesResponse:
        """Lists the documents of `nodes` and `platforms`; if both have an id, the one in `nodes`."""
        return self._caller.call("/peat.sidecar.v1.PeatSidecar/GetNodes", request or {}, timeout)

    def put_cell(
        self, request: PutCellRequest | None = None, *, timeout: float | None = None
    ) -> PutCellResponse:
        """Stores a cell in the collection `cells`, under its id."""
        return self._caller.call("/peat.sidecar.v1.PeatSidecar/PutCell", request or {}, timeout)

    def get_cells(
        self, request: GetCellsRequest | None = None, *, timeout: float | None = None
    ) -> GetCellsResponse:
        """Lists the documents of `cells`."""
        return self._caller.call("/peat.sidecar.v1.PeatSidecar/GetCells", request or {}, timeout)

    def put_track(
        self, request: PutTrackRequest | None = None, *, timeout: float | None = None
    ) -> PutTrackResponse:
        """Stores a track in the collection `tracks`, under its id."""
        return self._caller.call("/peat.sidecar.v1.PeatSidecar/PutTrack", request or {}, timeout)

    def get_tracks(
        self, request: GetTracksRequest | None = None, *, timeout: float | None = None
    ) -> GetTracksResponse:
        """Lists the documents of `tracks`."""
        return self._caller.call("/peat.sidecar.v1.PeatSidecar/GetTracks", request or {}, timeout)

    def put_command(
        self, request: PutCommandRequest | None = None, *, timeout: float | None = None
    ) -> PutCommandResponse:
        """Stores a command in the collection `commands`, under its id. Nodes send this collection before others."""
        return self._caller.call("/peat.sidecar.v1.PeatSidecar/PutCommand", request or {}, timeout)

    def get_commands(
        self, request: GetCommandsRequest | None = None, *, timeout: float | None = None
    ) -> GetCommandsResponse:
        """Lists the documents of `commands`."""
        return self._caller.call("/peat.sidecar.v1.PeatSidecar/GetCommands", request or {}, timeout)

    def subscribe(
        self, request: SubscribeRequest | None = None
    ) -> Generator[DocumentChange, None]:
        """Streams every stored document, then every change, until the caller or the node ends it. A slow reader
        falls behind but misses no document. To resume a stream, use peat.node.v1.Node/Watch."""
        return self._caller.stream("/peat.sidecar.v1.PeatSidecar/Subscribe", request or {})

    def start_sync(
        self, request: StartSyncRequest | None = None, *, timeout: float | None = None
    ) -> StartSyncResponse:
        """Starts to exchange documents with peers, after StopSync or --auto-sync=false."""
        return self._caller.call("/peat.sidecar.v1.PeatSidecar/StartSync", request or {}, timeout)

    def stop_sync(
        self, request: StopSyncRequest | None = None, *, timeout: float | None = None
    ) -> StopSyncResponse:
        """Stops exchanging documents with peers until StartSync or a restart. Connections stay open."""
        return self._caller.call("/peat.sidecar.v1.PeatSidecar/StopSync", request or {}, timeout)

    def get_sync_stats(
        self, request: GetSyncStatsRequest | None = None, *, timeout: float | None = None
    ) -> GetSyncStatsResponse:
        """Returns whether the node exchanges documents, and its traffic with peers."""
        return self._caller.call("/peat.sidecar.v1.PeatSidecar/GetSyncStats", request or {}, timeout)

    def set_collection_config(
        self, request: SetCollectionConfigRequest | None = None, *, timeout: float | None = None
    ) -> SetCollectionConfigResponse:
        """Sets the policy of a collection on every node of the mesh. If two nodes change one setting or rule, the
        later call wins. Changes of different ones both stay."""
        return self._caller.call("/peat.sidecar.v1.PeatSidecar/SetCollectionConfig", request or {}, timeout)

    def get_collection_config(
        self, request: GetCollectionConfigRequest | None = None, *, timeout: float | None = None
    ) -> GetCollectionConfigResponse:
        """Returns the policy that was set for a collection, and how the node treats its documents."""
        return self._caller.call("/peat.sidecar.v1.PeatSidecar/GetCollectionConfig", request or {}, timeout)

    def list_collection_configs(
        self, request: ListCollectionConfigsRequest | None = None, *, timeout: float | None = None
    ) -> ListCollectionConfigsResponse:
        """Lists the policies that were set, and the collections whose documents the node treats unlike others."""
        return self._caller.call("/peat.sidecar.v1.PeatSidecar/ListCollectionConfigs", request or {}, timeout)

    def send_attachments(
        self, request: SendAttachmentsRequest | None = None, *, timeout: float | None = None
    ) -> SendAttachmentsResponse:
        """Sends files below an `--attachment-root` to the inboxes of other nodes: all of them, or none if one is
        refused. It returns when they are stored on this node. Without a root, this and the next three calls are
        UNIMPLEMENTED."""
        return self._caller.call("/peat.sidecar.v1.PeatSidecar/SendAttachments", request or {}, timeout)

    def get_attachment_distribution(
        self, request: GetAttachmentDistributionRequest | None = None, *, timeout: float | None = None
    ) -> GetAttachmentDistributionResponse:
        """The status of a file that this node has sent."""
        return self._caller.call("/peat.sidecar.v1.PeatSidecar/GetAttachmentDistribution", request or {}, timeout)

    def cancel_attachment_distribution(
        self, request: CancelAttachmentDistributionRequest | None = None, *, timeout: float | None = None
    ) -> CancelAttachmentDistributionResponse:
        """Withdraws a file from the nodes that do not have it yet."""
        return self._caller.call("/peat.sidecar.v1.PeatSidecar/CancelAttachmentDistribution", request or {}, timeout)

    def subscribe_attachment_bundle(
        self, request: SubscribeAttachmentBundleRequest | None = None
    ) -> Generator[AttachmentProgress, None]:
        """The status of each file of a bundle, and then every change. It ends when all have a final status."""
        return self._caller.stream("/peat.sidecar.v1.PeatSidecar/SubscribeAttachmentBundle", request or {})


class AsyncPeatSidecarClient:
    """Reads and writes the documents of the mesh through the node beside the application. Calls that come
    while the store of the node opens wait for it. Calls that list documents return all of them in one
    message, which gRPC clients refuse above 4 MiB (about 100,000 ids) unless their limit is raised: use
    peat.node.v1.Node/List, which has pages."""

    def __init__(self, caller: threads.AsyncNode) -> None:
        self._caller = caller

    async def get_status(
        self, request: GetStatusRequest | None = None, *, timeout: float | None = None
    ) -> GetStatusResponse:
        """Returns the node's name, endpoint id, phase and number of connected peers. Cheap enough to poll, and
        answered at once, also while the node starts."""
        return await self._caller.call("/peat.sidecar.v1.PeatSidecar/GetStatus", request or {}, timeout)

    async def connect_peer(
        self, request: ConnectPeerRequest | None = None, *, timeout: float | None = None
    ) -> ConnectPeerResponse:
        """Connects to a peer and returns when it is authenticated. The node stays connected to it until it
        restarts; --peer names a peer permanently. Ends a DisconnectPeer for the same peer."""
        return await self._caller.call("/peat.sidecar.v1.PeatSidecar/ConnectPeer", request or {}, timeout)

    async def disconnect_peer(
        self, request: DisconnectPeerRequest | None = None, *, timeout: float | None = None
    ) -> DisconnectPeerResponse:
        """Closes the connection to a peer and refuses new ones, until ConnectPeer names the peer or the node
        restarts. Together with ConnectPeer it can add at most 1,024 peers that the node does not otherwise
        know."""
        return await self._caller.call("/peat.sidecar.v1.PeatSidecar/DisconnectPeer", request or {}, timeout)

    async def list_peers(
        self, request: ListPeersRequest | None = None, *, timeout: float | None = None
    ) -> ListPeersResponse:
        """Lists the connected peers."""
        return await self._caller.call("/peat.sidecar.v1.PeatSidecar/ListPeers", request or {}, timeout)

    async def put_document(
        self, request: PutDocumentRequest | None = None, *, timeout: float | None = None
    ) -> PutDocumentResponse:
        """Creates or replaces a document. It is durable on this node when the call returns. An application that
        read the document earlier, changed it and puts it back undoes what others wrote since. To change some
        fields, send only those, as Edit.merge_json of peat.node.v1.Node/Write."""
        return await self._caller.call("/peat.sidecar.v1.PeatSidecar/PutDocument", request or {}, timeout)

    async def get_document(
        self, request: GetDocumentRequest | None = None, *, timeout: float | None = None
    ) -> GetDocumentResponse:
        """Reads one document."""
        return await self._caller.call("/peat.sidecar.v1.PeatSidecar/GetDocument", request or {}, timeout)

    async def delete_document(
        self, request: DeleteDocumentRequest | None = None, *, timeout: float | None = None
    ) -> DeleteDocumentResponse:
        """Deletes a document here and on every peer. Succeeds if there is none. FAILED_PRECONDITION in a
        collection whose policy is IMMUTABLE."""
        return await self._caller.call("/peat.sidecar.v1.PeatSidecar/DeleteDocument", request or {}, timeout)

    async def list_documents(
        self, request: ListDocumentsRequest | None = None, *, timeout: float | None = None
    ) -> ListDocumentsResponse:
        """Lists the ids of a collection, in ascending order of their bytes. All are in one message, which gRPC
        clients refuse above 4 MiB unless their limit is raised. RESOURCE_EXHAUSTED if the answer exceeds the
        node's memory budget, which also applies to the typed lists below. peat.node.v1.Node/List has pages."""
        return await self._caller.call("/peat.sidecar.v1.PeatSidecar/ListDocuments", request or {}, timeout)

    async def put_platform(
        self, request: PutPlatformRequest | None = None, *, timeout: float | None = None
    ) -> PutPlatformResponse:
        """Stores a platform in the collection `platforms`, under its id."""
        return await self._caller.call("/peat.sidecar.v1.PeatSidecar/PutPlatform", request or {}, timeout)

    async def get_platforms(
        self, request: GetPlatformsRequest | None = None, *, timeout: float | None = None
    ) -> GetPlatformsResponse:
        """Lists the documents of `platforms` and `nodes`; if both have an id, the one in `platforms`."""
        return await self._caller.call("/peat.sidecar.v1.PeatSidecar/GetPlatforms", request or {}, timeout)

    async def put_node(
        self, request: PutNodeRequest | None = None, *, timeout: float | None = None
    ) -> PutNodeResponse:
        """Stores a node in the collection `nodes`, under its id."""
        return await self._caller.call("/peat.sidecar.v1.PeatSidecar/PutNode", request or {}, timeout)

    async def get_nodes(
        self, request: GetNodesRequest | None = None, *, timeout: float | None = None
    ) -> GetNodesResponse:
        """Lists the documents of `nodes` and `platforms`; if both have an id, the one in `nodes`."""
        return await self._caller.call("/peat.sidecar.v1.PeatSidecar/GetNodes", request or {}, timeout)

    async def put_cell(
        self, request: PutCellRequest | None = None, *, timeout: float | None = None
    ) -> PutCellResponse:
        """Stores a cell in the collection `cells`, under its id."""
        return await self._caller.call("/peat.sidecar.v1.PeatSidecar/PutCell", request or {}, timeout)

    async def get_cells(
        self, request: GetCellsRequest | None = None, *, timeout: float | None = None
    ) -> GetCellsResponse:
        """Lists the documents of `cells`."""
        return await self._caller.call("/peat.sidecar.v1.PeatSidecar/GetCells", request or {}, timeout)

    async def put_track(
        self, request: PutTrackRequest | None = None, *, timeout: float | None = None
    ) -> PutTrackResponse:
        """Stores a track in the collection `tracks`, under its id."""
        return await self._caller.call("/peat.sidecar.v1.PeatSidecar/PutTrack", request or {}, timeout)

    async def get_tracks(
        self, request: GetTracksRequest | None = None, *, timeout: float | None = None
    ) -> GetTracksResponse:
        """Lists the documents of `tracks`."""
        return await self._caller.call("/peat.sidecar.v1.PeatSidecar/GetTracks", request or {}, timeout)

    async def put_command(
        self, request: PutCommandRequest | None = None, *, timeout: float | None = None
    ) -> PutCommandResponse:
        """Stores a command in the collection `commands`, under its id. Nodes send this collection before others."""
        return await self._caller.call("/peat.sidecar.v1.PeatSidecar/PutCommand", request or {}, timeout)

    async def get_commands(
        self, request: GetCommandsRequest | None = None, *, timeout: float | None = None
    ) -> GetCommandsResponse:
        """Lists the documents of `commands`."""
        return await self._caller.call("/peat.sidecar.v1.PeatSidecar/GetCommands", request or {}, timeout)

    def subscribe(
        self, request: SubscribeRequest | None = None
    ) -> AsyncGenerator[DocumentChange, None]:
        """Streams every stored document, then every change, until the caller or the node ends it. A slow reader
        falls behind but misses no document. To resume a stream, use peat.node.v1.Node/Watch."""
        return self._caller.stream("/peat.sidecar.v1.PeatSidecar/Subscribe", request or {})

    async def start_sync(
        self, request: StartSyncRequest | None = None, *, timeout: float | None = None
    ) -> StartSyncResponse:
        """Starts to exchange documents with peers, after StopSync or --auto-sync=false."""
        return await self._caller.call("/peat.sidecar.v1.PeatSidecar/StartSync", request or {}, timeout)

    async def stop_sync(
        self, request: StopSyncRequest | None = None, *, timeout: float | None = None
    ) -> StopSyncResponse:
        """Stops exchanging documents with peers until StartSync or a restart. Connections stay open."""
        return await self._caller.call("/peat.sidecar.v1.PeatSidecar/StopSync", request or {}, timeout)

    async def get_sync_stats(
        self, request: GetSyncStatsRequest | None = None, *, timeout: float | None = None
    ) -> GetSyncStatsResponse:
        """Returns whether the node exchanges documents, and its traffic with peers."""
        return await self._caller.call("/peat.sidecar.v1.PeatSidecar/GetSyncStats", request or {}, timeout)

    async def set_collection_config(
        self, request: SetCollectionConfigRequest | None = None, *, timeout: float | None = None
    ) -> SetCollectionConfigResponse:
        """Sets the policy of a collection on every node of the mesh. If two nodes change one setting or rule, the
        later call wins. Changes of different ones both stay."""
        return await self._caller.call("/peat.sidecar.v1.PeatSidecar/SetCollectionConfig", request or {}, timeout)

    async def get_collection_config(
        self, request: GetCollectionConfigRequest | None = None, *, timeout: float | None = None
    ) -> GetCollectionConfigResponse:
        """Returns the policy that was set for a collection, and how the node treats its documents."""
        return await self._caller.call("/peat.sidecar.v1.PeatSidecar/GetCollectionConfig", request or {}, timeout)

    async def list_collection_configs(
        self, request: ListCollectionConfigsRequest | None = None, *, timeout: float | None = None
    ) -> ListCollectionConfigsResponse:
        """Lists the policies that were set, and the collections whose documents the node treats unlike others."""
        return await self._caller.call("/peat.sidecar.v1.PeatSidecar/ListCollectionConfigs", request or {}, timeout)

    async def send_attachments(
        self, request: SendAttachmentsRequest | None = None, *, timeout: float | None = None
    ) -> SendAttachmentsResponse:
        """Sends files below an `--attachment-root` to the inboxes of other nodes: all of them, or none if one is
        refused. It returns when they are stored on this node. Without a root, this and the next three calls are
        UNIMPLEMENTED."""
        return await self._caller.call("/peat.sidecar.v1.PeatSidecar/SendAttachments", request or {}, timeout)

    async def get_attachment_distribution(
        self, request: GetAttachmentDistributionRequest | None = None, *, timeout: float | None = None
    ) -> GetAttachmentDistributionResponse:
        """The status of a file that this node has sent."""
        return await self._caller.call("/peat.sidecar.v1.PeatSidecar/GetAttachmentDistribution", request or {}, timeout)

    async def cancel_attachment_distribution(
        self, request: CancelAttachmentDistributionRequest | None = None, *, timeout: float | None = None
    ) -> CancelAttachmentDistributionResponse:
        """Withdraws a file from the nodes that do not have it yet."""
        return await self._caller.call("/peat.sidecar.v1.PeatSidecar/CancelAttachmentDistribution", request or {}, timeout)

    def subscribe_attachment_bundle(
        self, request: SubscribeAttachmentBundleRequest | None = None
    ) -> AsyncGenerator[AttachmentProgress, None]:
        """The status of each file of a bundle, and then every change. It ends when all have a final status."""
        return self._caller.stream("/peat.sidecar.v1.PeatSidecar/SubscribeAttachmentBundle", request or {})
