//! Metrics that a scrape reads from the node's handle.

use peat_node_core::event::Source;
use peat_node_core::{FirstSync, Replication, UnsentWrites};
use peat_node_service::handle::{NodeHandle, Phase};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::Registry;

/// Label values of the sources of dial candidates.
const SOURCES: [(Source, &str); 6] = [
    (Source::Flag, "flag"),
    (Source::Api, "api"),
    (Source::Membership, "membership"),
    (Source::Mdns, "mdns"),
    (Source::Dns, "dns"),
    (Source::Gossip, "gossip"),
];

/// Their 0 says that all data is safe, so they are absent until the node has read its store.
const ASSURANCES: [&str; 4] = ["unsent_documents", "not_at_hub_documents", "documents_only_here", "unrepaired_damage"];

#[derive(Debug, Clone, Hash, PartialEq, Eq, EncodeLabelSet)]
struct SourceLabel {
    source: &'static str,
}

/// Adds the metrics with their present values.
pub(super) fn register(registry: &mut Registry, node: &NodeHandle) {
    let view = node.view();
    // 0 until the driver runs.
    let stats = view.as_ref().map(|view| view.stats).unwrap_or_default();
    let metered = node.metered_use().unwrap_or_default();
    let has_first_sync = view.is_some() && stats.first_sync == FirstSync::Done;
    let age = |unsent: UnsentWrites| unsent.oldest.and_then(|oldest| node.time().checked_sub(oldest));
    let not_at_hub = stats.not_at_hub.unwrap_or_default();
    let (subscribers, lag) = node.subscriber_lag();
    let traffic = node.sync_stats();
    let quarantined = node.quarantined();
    let disk = node.disk_use();
    let phase = match node.status().phase {
        Phase::Initializing => 1,
        Phase::Ready => 2,
        Phase::Syncing => 3,
        Phase::ShuttingDown => 4,
    };
    for (name, help, value) in [
        ("rows", "Documents that are synced with neighbours, tombstones included", stats.rows as u64),
        ("peers_connected", "Authenticated peers with a live connection", stats.connected_peers as u64),
        ("peers_known", "Known peers, connected or not", view.as_ref().map_or(0, |view| view.peers.len() as u64)),
        ("backlog_documents", "Documents in the send queues of all neighbours", stats.backlog as u64),
        (
            "unsent_documents",
            "Documents written on this node that no peer has confirmed",
            stats.unsent.documents as u64,
        ),
        (
            "unsent_age_seconds",
            "Age of the oldest write that no peer has confirmed",
            age(stats.unsent).unwrap_or_default().as_secs(),
        ),
        ("not_at_hub_documents", "Documents of this site that the hub has not confirmed", not_at_hub.documents as u64),
        (
            "not_at_hub_age_seconds",
            "Age of the oldest write that the hub has not confirmed",
            age(not_at_hub).unwrap_or_default().as_secs(),
        ),
        (
            "not_at_hub_reason",
            "Why writes are not at the hub: 0 none or in transit, 1 offline, 2 sync off, 3 refused by policy, 4 not \
             held, 5 disk full, 6 disk failed, 7 clock, 8 earlier release, 9 memory, 10 budget at the hub, 11 budget \
             of the link",
            not_at_hub.obstacle as u64,
        ),
        (
            "clock_state",
            "The clock of the machine: 0 steady, 1 kept by a time server, 2 confirmed, 3 in doubt, 4 wrong",
            stats.clock as u64,
        ),
        ("first_sync_done", "1 once the node has had the documents of the mesh", u64::from(has_first_sync)),
        ("partial", "1 if the node holds only a part of the mesh", u64::from(!node.hold().is_all())),
        ("covered", "1 while a connected peer holds all that this node holds", u64::from(stats.is_covered)),
        (
            "leftover_documents",
            "Documents that the node holds no longer, and keeps until a peer that holds them has confirmed them",
            stats.leftovers as u64,
        ),
        ("metered_bytes", "Bytes on metered paths in this month", metered.bytes),
        ("metered_budget_bytes", "Monthly limit of the bytes on metered paths, or 0", metered.budget.unwrap_or(0)),
        ("radio_silence", "1 while the node keeps radio silence", u64::from(node.keeps_radio_silence())),
        ("sync_active", "1 while sync is on", u64::from(stats.sync_active)),
        (
            "documents_only_here",
            "1 while no peer, except those shutting down, is known to have all documents of this node",
            u64::from(stats.replication != Replication::Replicated),
        ),
        ("disk_budget_bytes", "Disk space at which the node refuses puts", disk.budget),
        ("disk_used_bytes", "Disk space of documents, histories, files, journals and room to compact", disk.used),
        ("disk_pressure", "0 none, 1 nearly full, 2 full: puts are refused, 3 peers pause too", disk.level as u64),
        ("memory_limit_bytes", "Limit of the control group, or memory of the machine", stats.memory.limit as u64),
        (
            "memory_budget_bytes",
            "Memory of keys at which the node refuses new images and attachments",
            stats.memory.budget as u64,
        ),
        ("memory_used_bytes", "Memory that images, attachments and the caches of keys use", stats.memory.used as u64),
        (
            "memory_pressure",
            "0 none, 1 nearly full, 2 full: new images and attachments are refused, 3 peers pause too",
            stats.memory.pressure as u64,
        ),
        (
            "oversized_documents",
            "Quarantined documents: they need too much memory, or have a document format that is off",
            stats.memory.oversized as u64,
        ),
        ("cache_bytes", "Estimated memory of cached documents", stats.cache_bytes as u64),
        ("subscribers", "Open change feeds", subscribers as u64),
        ("subscriber_lag_changes", "Changes that the slowest change feed has not read yet", lag),
        (
            "unrepaired_damage",
            "Lost documents and damaged files that no peer has repaired",
            node.damage().count() as u64,
        ),
        ("rows_set_aside", "Corrupt rows in quarantine", quarantined.rows),
        ("stores_set_aside", "Damaged stores in quarantine", quarantined.stores),
        ("phase", "1 initializing, 2 ready, 3 syncing, 4 shutting down", phase),
    ] {
        if view.is_some() || !ASSURANCES.contains(&name) {
            registry.register(name, help, ConstGauge::new(value));
        }
    }
    for (name, help, value) in [
        ("mesh_sent", "Mesh traffic sent in QUIC packets", counter(traffic.bytes_sent)),
        ("mesh_received", "Mesh traffic received in QUIC packets", counter(traffic.bytes_received)),
        ("cache_hits", "Accesses to documents in the cache", counter(stats.cache_hits)),
        (
            "cache_misses",
            "Accesses to documents whose history had to be read from the store",
            counter(stats.cache_misses),
        ),
        ("frames_malformed", "Frames of peers that could not be decoded", counter(stats.frames_malformed)),
        ("frames_unknown", "Frames of peers of a kind unknown to this release", counter(stats.frames_unknown)),
        ("merges_failed", "Documents of peers that could not be merged", counter(stats.merges_failed)),
        (
            "histories_repaired",
            "Documents whose damaged history was replaced by a new one from their text",
            counter(stats.histories_repaired),
        ),
        ("histories_mended", "Older name of peat_node_histories_repaired_total", counter(stats.histories_repaired)),
        (
            "histories_compacted",
            "Histories compacted by this node because they had grown long",
            counter(stats.histories_compacted),
        ),
        ("histories_begun", "Older name of peat_node_histories_compacted_total", counter(stats.histories_compacted)),
        ("docs_received", "Documents received from peers", counter(stats.docs_received)),
        ("docs_redundant", "Documents received from peers that this node already had", counter(stats.docs_redundant)),
        (
            "docs_refused",
            "Documents of peers dropped because the access policy forbids the write",
            counter(stats.docs_refused),
        ),
        (
            "timestamps_ahead",
            "Documents of peers with a timestamp more than five minutes ahead of this node's clock",
            counter(stats.timestamps_ahead),
        ),
        ("stamps_ahead", "Older name of peat_node_timestamps_ahead_total", counter(stats.timestamps_ahead)),
    ] {
        registry.register(name, help, value);
    }
    let candidates: Family<SourceLabel, Gauge> = Family::default();
    if let Some(view) = &view {
        for (source, name) in SOURCES {
            let count = view.peers.iter().filter(|peer| peer.sources.contains(&source)).count();
            candidates.get_or_create(&SourceLabel { source: name }).set(count as i64);
        }
    }
    let help = "Dial candidates by source; a peer may have several sources";
    registry.register("peers_wanted", help, candidates);
}

/// A counter with a total that is counted elsewhere.
fn counter(total: u64) -> Counter {
    let counter = Counter::default();
    counter.inc_by(total);
    counter
}
