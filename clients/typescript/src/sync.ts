/** The initial sync of a node, and the state of its sync. */

import type * as api from "./api.js";
import { MAX_ITEMS } from "./documents.js";
import { checkOptions, invalid, PeatError, Unavailable } from "./errors.js";
import { CALL_OPTIONS, type CallOptions } from "./node.js";

/** The time that one call waits. */
const MAX_WAIT_MS = 5000;

/** Another node. */
export interface Peer {
  /** Its `--node-id`, or empty. */
  name: string;
  endpointId: string;
  isConnected: boolean;
  isUpToDate: boolean;
  lastSeen?: Date;
  /** The peer has a duplicate identity: two nodes use its key. */
  hasClone: boolean;
}

/** Why writes are not confirmed. */
export type UnsentReason =
  | "IN_TRANSIT"
  | "OFFLINE"
  | "SYNC_OFF"
  | "REFUSED_BY_POLICY"
  | "NOT_HELD"
  | "PEER_DISK_FULL"
  | "PEER_DISK_FAILED"
  | "CLOCK"
  | "EARLIER_RELEASE";

/** The writes of a site that its hub has not confirmed. A copy within the site does not count. */
export interface NotAtHub {
  documents: number;
  /** The age of the oldest of those writes. */
  ageSeconds: number;
  reason?: UnsentReason;
}

export interface SyncState {
  firstSync: "ALONE" | "WAITING" | "RUNNING" | "DONE";
  /** The number of documents that were written here and that no peer has confirmed. */
  unsent: number;
  /** The age of the oldest of those writes. */
  unsentAgeSeconds: number;
  /** Absent without unsent documents, or if the node reports none. */
  unsentReason?: UnsentReason;
  /** Absent if the node is not in a site, or runs an earlier release. */
  notAtHub?: NotAtHub;
  peers: Peer[];
  /** The entries of `--hold`. Empty for a full replica. */
  hold: string[];
  /** A connected peer replicates all documents that this node replicates. */
  isCovered: boolean;
}

/**
 * The state once the initial sync is done, or after `timeoutMs`. Until then it also waits for a node that is offline.
 */
export async function awaitFirstSync(
  node: api.NodeClient,
  timeoutMs: number,
  options: CallOptions,
): Promise<api.FirstSync | undefined> {
  if (!(timeoutMs >= 0)) throw invalid(`timeoutMs: ${timeoutMs} is not a non-negative number`);
  const deadline = Date.now() + timeoutMs;
  while (true) {
    const wait = Math.min(Math.max(deadline - Date.now(), 0), MAX_WAIT_MS) / 1000;
    try {
      const { state } = await node.awaitFirstSync({ wait: `${wait.toFixed(3)}s` }, options);
      if (state === "FIRST_SYNC_DONE" || Date.now() >= deadline) return state;
    } catch (error) {
      if (!(error instanceof Unavailable) || Date.now() >= deadline) throw error;
    }
  }
}

export async function syncState(node: api.NodeClient, options: CallOptions): Promise<SyncState> {
  const answer = await node.peers({}, options);
  const { firstSync, unsentDocuments = 0, oldestUnsent, notAtHub, peers = [], absentPeers = [] } = answer;
  if (!firstSync) {
    const reason = "the node runs an earlier release, which does not report its sync state";
    throw new PeatError("UNIMPLEMENTED", reason);
  }
  return {
    firstSync: firstSync.slice("FIRST_SYNC_".length) as SyncState["firstSync"],
    unsent: Number(unsentDocuments),
    unsentAgeSeconds: ageSeconds(oldestUnsent),
    unsentReason: toReason(answer.unsentReason),
    notAtHub: notAtHub && {
      documents: Number(notAtHub.documents ?? 0),
      ageSeconds: ageSeconds(notAtHub.oldest),
      reason: toReason(notAtHub.reason),
    },
    peers: [...peers, ...absentPeers].map((peer) => ({
      name: peer.name ?? "",
      endpointId: peer.endpointId ?? "",
      isConnected: !!peer.connection,
      isUpToDate: !!peer.upToDate,
      lastSeen: peer.lastSeen ? new Date(peer.lastSeen) : undefined,
      hasClone: !!peer.hasClone,
    })),
    hold: answer.hold ?? [],
    isCovered: !!answer.covered,
  };
}

function ageSeconds(timestamp?: string): number {
  return timestamp ? Math.max(Date.now() - Date.parse(timestamp), 0) / 1000 : 0;
}

function toReason(name?: api.UnsentReason): UnsentReason | undefined {
  return name?.slice("UNSENT_REASON_".length) as UnsentReason | undefined;
}

export interface UnsentOptions extends CallOptions {
  /** Default: all collections. */
  collection?: string;
  /** Selects the writes of the node's site that the hub has not confirmed instead. */
  notAtHub?: boolean;
}

/** See `Client.unsent`. */
export async function* unsent(
  node: api.NodeClient,
  options: UnsentOptions,
): AsyncGenerator<{ collection: string; id: string }, void> {
  checkOptions(options, ["collection", "notAtHub", ...CALL_OPTIONS]);
  const request = { collection: options.collection, notAtHub: options.notAtHub, pageSize: MAX_ITEMS };
  let pageToken: string | undefined;
  do {
    const page: api.ListUnsentResponse = await node.listUnsent({ ...request, pageToken }, options);
    for (const { collection = "", docId = "" } of page.documents ?? []) yield { collection, id: docId };
    pageToken = page.nextPageToken;
  } while (pageToken);
}
