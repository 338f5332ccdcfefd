//! The state of sync in words, and `peat-node first-sync`.

use super::CommandError;
use super::output::{Printer, plural};
use crate::ClientArgs;
use buffa_types::google::protobuf::Timestamp;
use peat_proto::sidecar::peat::node::v1::{
    AwaitFirstSyncRequest, FirstSync, NotAtHub, Peer, PeersResponse, UnsentReason,
};
use serde_json::json;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

pub(super) use peat_doc::output::note_first_sync;

pub(super) async fn wait(args: &ClientArgs) -> Result<(), CommandError> {
    let client = super::connect(args)?;
    let end = Instant::now() + client.timeout();
    // The node ends every call after its --rpc-max-timeout-secs.
    loop {
        let (wait, options) = client.wait_options(end.saturating_duration_since(Instant::now()));
        let request = AwaitFirstSyncRequest { wait: Some(wait).into(), ..Default::default() };
        let answer = client.call(client.node.await_first_sync_with_options(request, options)).await?.into_owned();
        let state = answer.state;
        if state == FirstSync::FIRST_SYNC_DONE {
            if !answer.partial {
                return Printer::new(args.output).line("the initial sync is done", || json!({"firstSync": "done"}));
            }
            let node = super::peers::details(&client).await?;
            let mut text = "the initial sync is done".to_owned();
            if !node.hold.is_empty() {
                text += ", for the documents that this partial replica holds";
            }
            if node.hold.is_empty() || !node.oversized.is_empty() {
                text += ", except for documents that are quarantined or lost: `peat-node status` names them";
            }
            return Printer::new(args.output).line(&text, || json!({"firstSync": "done", "partial": true}));
        } else if Instant::now() >= end {
            let peers = super::peers::details(&client).await?;
            let advice = if !peers.covered && peers.peers.iter().any(|peer| peer.partial) {
                "no connected peer holds all that this node holds: connect one that does, or narrow --hold"
            } else {
                "`peat-node status` lists the peers"
            };
            return Err(CommandError::Failed(format!(
                "the initial sync is {}: {advice}",
                first_sync(state.as_known())
            )));
        }
    }
}

pub(super) const fn first_sync(state: Option<FirstSync>) -> &'static str {
    match state {
        Some(FirstSync::FIRST_SYNC_ALONE) => "not begun, this node has no peer to dial",
        Some(FirstSync::FIRST_SYNC_WAITING) => "waiting for a peer",
        Some(FirstSync::FIRST_SYNC_RUNNING) => "running",
        Some(FirstSync::FIRST_SYNC_DONE) => "done",
        Some(FirstSync::FIRST_SYNC_UNSPECIFIED) | None => "unknown",
    }
}

/// Describes the writes that no peer has confirmed.
pub(super) fn unsent(node: &PeersResponse) -> String {
    let writes = NotAtHub {
        documents: node.unsent_documents,
        oldest: node.oldest_unsent.clone(),
        reason: node.unsent_reason,
        peer_lacks_memory: node.peer_lacks_memory,
        over_budget: node.over_budget,
        link_budget: node.link_budget,
        ..Default::default()
    };
    without_receipt(&writes, node)
}

/// Describes writes without a receipt.
pub(super) fn without_receipt(writes: &NotAtHub, node: &PeersResponse) -> String {
    let documents = plural(writes.documents, "document", "documents");
    let Some(oldest) = writes.oldest.as_option() else { return documents };
    let reason = match writes.reason.as_known() {
        Some(UnsentReason::UNSENT_REASON_IN_TRANSIT) => " (in transit)",
        Some(UnsentReason::UNSENT_REASON_OFFLINE) if node.radio_silence => " (radio silence)",
        Some(UnsentReason::UNSENT_REASON_OFFLINE) => " (offline)",
        Some(UnsentReason::UNSENT_REASON_SYNC_OFF) if writes.link_budget => {
            " (the budget of a metered link is used up)"
        }
        Some(UnsentReason::UNSENT_REASON_SYNC_OFF) => " (sync is off)",
        Some(UnsentReason::UNSENT_REASON_REFUSED_BY_POLICY) if node.not_at_hub.is_set() => {
            " (refused by an access policy, or by the rights of the site: see `peat-node doc refused`)"
        }
        Some(UnsentReason::UNSENT_REASON_REFUSED_BY_POLICY) => {
            " (refused by an access policy, or by the rights of the pod: see `peat-node doc refused`)"
        }
        Some(UnsentReason::UNSENT_REASON_NOT_HELD) => " (no connected peer holds some of them)",
        Some(UnsentReason::UNSENT_REASON_PEER_DISK_FULL) if writes.peer_lacks_memory => " (the peer lacks the memory)",
        Some(UnsentReason::UNSENT_REASON_PEER_DISK_FULL) if writes.over_budget => {
            " (the site is over its budget at the hub)"
        }
        Some(UnsentReason::UNSENT_REASON_PEER_DISK_FULL) => " (the peer's disk is full)",
        Some(UnsentReason::UNSENT_REASON_PEER_DISK_FAILED) => " (the peer's disk fails)",
        Some(UnsentReason::UNSENT_REASON_CLOCK) => " (expired by the peer's clock: check both clocks)",
        Some(UnsentReason::UNSENT_REASON_EARLIER_RELEASE) => {
            " (the peer cannot take or confirm them: upgrade it, and set --document-format 2 there)"
        }
        Some(UnsentReason::UNSENT_REASON_UNSPECIFIED) | None => "",
    };
    let age = match node.time.as_option() {
        Some(now) => seconds_ago(u64::try_from(now.seconds - oldest.seconds).unwrap_or_default()),
        None => ago(oldest, SystemTime::now()),
    };
    format!("{documents}, the oldest written {age}{reason}")
}

/// Describes files whose content has no receipt, if there are any.
pub(super) fn unsent_files(node: &PeersResponse) -> Option<String> {
    let is_limited = node.peers.iter().any(|peer| super::metering::holds_back(&peer.connection));
    let cause = if is_limited { "a path with budget left" } else { "a peer with `--files all`" };
    (node.unsent_files > 0).then(|| format!("{} for {cause}", plural(node.unsent_files, "file waits", "files wait")))
}

/// The lines of the status of a node that holds a part.
pub(super) fn part(peers: &PeersResponse) -> Vec<(&'static str, String)> {
    let covered = if peers.covered { "yes" } else { "no connected peer holds all of that" };
    let mut lines = vec![("holds", peers.hold.join(", ")), ("covered", covered.to_owned())];
    if peers.leftover_documents > 0 {
        let documents = plural(peers.leftover_documents, "document waits", "documents wait");
        lines.push((
            "leftovers",
            format!("{documents} for a peer that holds and accepts it; a file needs a peer with `--files all`"),
        ));
    }
    if peers.hold.is_empty() { Vec::new() } else { lines }
}

/// Whether the peer has the documents of this node.
pub(super) fn of_peer(peer: &Peer, unsent_files: u64) -> String {
    let is_reachable = peer.connection.as_option().is_some_and(|connection| !connection.silent_for.is_set());
    match peer.last_seen.as_option() {
        _ if peer.has_clone => "has a clone".to_owned(),
        _ if peer.up_to_date && unsent_files > 0 => "has the documents".to_owned(),
        _ if peer.up_to_date && peer.partial => "up to date in its part".to_owned(),
        _ if peer.up_to_date => "up to date".to_owned(),
        _ if is_reachable => "syncing".to_owned(),
        Some(time) => format!("last seen {}", ago(time, SystemTime::now())),
        None => "never seen".to_owned(),
    }
}

fn ago(time: &Timestamp, now: SystemTime) -> String {
    let now = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    seconds_ago(now.saturating_sub(u64::try_from(time.seconds).unwrap_or_default()))
}

pub(super) fn seconds_ago(seconds: u64) -> String {
    match seconds {
        seconds @ ..120 => format!("{seconds} s ago"),
        seconds @ ..7200 => format!("{} min ago", seconds / 60),
        seconds @ ..172_800 => format!("{} h ago", seconds / 3600),
        seconds => format!("{} days ago", seconds / 86_400),
    }
}
