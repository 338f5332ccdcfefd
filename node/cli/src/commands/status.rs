//! `peat-node status`, `drain` and `log-level`.

use super::CommandError;
use super::clock;
use super::output::{Printer, enum_name};
use super::sync_state;
use super::{link, metering};
use crate::{ClientArgs, Format};
use connectrpc::ErrorCode;
use peat_cli::output::size;
use peat_proto::sidecar::peat::node::v1 as node;
use peat_proto::sidecar::peat::sidecar::v1 as proto;
use serde::Serialize;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// Digits of an endpoint id in the table, as in the log.
const SHORT_ID_DIGITS: usize = 10;

/// Least time for which one call of `Drain` waits.
const MIN_DRAIN_WAIT: Duration = Duration::from_secs(1);

const COLUMNS: [&str; 12] =
    ["PEER", "STATE", "ADDRESS", "RTT", "SENT", "RECEIVED", "BACKLOG", "SINCE", "RATE", "LOSS", "SPENT", "NOTE"];

pub(super) async fn status(args: &ClientArgs) -> Result<(), CommandError> {
    let client = super::connect(args)?;
    let request = proto::GetStatusRequest::default();
    let status = client.call(client.sidecar.get_status_with_options(request, client.deadline())).await?.into_owned();
    let request = proto::GetSyncStatsRequest::default();
    let traffic = client.sidecar.get_sync_stats_with_options(request, client.deadline());
    let traffic = client.call(traffic).await?.into_owned();
    let peers = super::peers::details(&client).await?;
    // Scripts may compare the phase of the API, which is `syncing` as long as sync is on.
    let phase = if status.ready && args.output == Format::Text { "ready".to_owned() } else { enum_name(&status.phase) };
    let mut fields = vec![
        ("node", json!(status.node_id)),
        ("endpoint", json!(status.endpoint_addr)),
        ("phase", json!(phase)),
        ("sync", json!(status.sync_active)),
        ("peers", json!(status.connected_peers)),
        ("bytesSent", json!(traffic.bytes_sent)),
        ("bytesReceived", json!(traffic.bytes_received)),
    ];
    let mut printer = Printer::new(args.output);
    if args.output == Format::Json {
        fields.extend([("ready", json!(status.ready)), ("peerDetails", to_json(&peers.peers))]);
        fields.extend([
            ("absentPeers", to_json(&peers.absent_peers)),
            ("firstSync", json!(enum_name(&peers.first_sync))),
        ]);
        fields.extend([
            ("unsent", json!(peers.unsent_documents)),
            ("unsentFiles", json!(peers.unsent_files)),
            ("oldestUnsent", to_json(&peers.oldest_unsent.as_option())),
            ("unsentReason", json!((peers.unsent_documents > 0).then(|| enum_name(&peers.unsent_reason)))),
            ("peerLacksMemory", json!(peers.peer_lacks_memory)),
            ("overBudget", json!(peers.over_budget)),
            ("linkBudget", json!(peers.link_budget)),
            (
                "notAtHub",
                json!(peers.not_at_hub.as_option().map(|hub| json!({
                    "documents": hub.documents,
                    "oldest": to_json(&hub.oldest.as_option()),
                    "reason": (hub.documents > 0).then(|| enum_name(&hub.reason)),
                    "peerLacksMemory": hub.peer_lacks_memory,
                    "overBudget": hub.over_budget,
                    "linkBudget": hub.link_budget,
                }))),
            ),
        ]);
        fields.extend([
            ("hold", json!(peers.hold)),
            ("covered", json!(peers.covered)),
            ("leftovers", json!(peers.leftover_documents)),
            ("diskBudgetBytes", json!(peers.disk_budget_bytes)),
            ("diskUsedBytes", json!(peers.disk_used_bytes)),
            ("memoryLimitBytes", json!(peers.memory_limit_bytes)),
            ("memoryBudgetBytes", json!(peers.memory_budget_bytes)),
            ("memoryUsedBytes", json!(peers.memory_used_bytes)),
            ("oversized", json!(peers.oversized)),
            ("documentFormat", json!(peers.document_format)),
            ("documentFormatReason", json!(peers.document_format_reason)),
            ("clock", json!(enum_name(&peers.clock))),
            ("time", to_json(&peers.time.as_option())),
            ("readOnlyReason", json!(peers.read_only_reason)),
            ("damage", json!(peers.damage)),
            ("relayUrl", json!(peers.relay_url)),
            ("relayProblem", json!(peers.relay_problem)),
            ("metered", to_json(&peers.metered.as_option())),
            ("radioSilence", json!(peers.radio_silence)),
            ("radioSilenceSecs", json!(peers.radio_silence_secs)),
        ]);
        return printer.fields(&fields);
    }
    fields.push(("firstSync", json!(sync_state::first_sync(peers.first_sync.as_known()))));
    // Until its store is open, a node has counted nothing.
    let is_counted = status.ready || peers.first_sync.as_known() != Some(node::FirstSync::FIRST_SYNC_UNSPECIFIED);
    let unsent = if is_counted { sync_state::unsent(&peers) } else { "unknown".into() };
    fields.push(("unsent", json!(unsent)));
    fields.extend(sync_state::unsent_files(&peers).map(|text| ("unsentFiles", json!(text))));
    if let Some(hub) = peers.not_at_hub.as_option() {
        fields.push(("notAtHub", json!(sync_state::without_receipt(hub, &peers))));
    }
    let time = rfc3339(&peers.time.as_option());
    fields.extend(clock::state(peers.clock.as_known(), &time).map(|text| ("clock", json!(text))));
    fields.extend(sync_state::part(&peers).into_iter().map(|(name, text)| (name, json!(text))));
    fields.extend(disk(peers.disk_used_bytes, peers.disk_budget_bytes).map(|text| ("disk", json!(text))));
    fields.extend(memory(&peers).map(|text| ("memory", json!(text))));
    fields.extend(document_format(&peers).map(|text| ("format", json!(text))));
    fields.extend(peers.oversized.iter().map(|sentence| ("quarantined", json!(sentence))));
    if !peers.read_only_reason.is_empty() {
        fields.push(("readOnly", json!(format!("writes are refused: {}", peers.read_only_reason))));
    }
    fields.extend(peers.damage.iter().map(|sentence| ("damage", json!(sentence))));
    fields.extend(relay(&peers.relay_url, &peers.relay_problem).map(|text| ("relay", json!(text))));
    fields.extend(peers.metered.as_option().map(|metered| ("metered", json!(metering::usage(metered)))));
    if peers.radio_silence {
        let end = match peers.radio_silence_secs {
            0 => String::new(),
            seconds => format!(", {}", metering::silence_end(seconds)),
        };
        fields.push(("radioSilence", json!(format!("on: the node sends only on free paths{end}"))));
    }
    printer.fields(&fields)?;
    if !peers.peers.is_empty() {
        printer.table(&COLUMNS, &peers.peers.iter().map(row).collect::<Vec<_>>())?;
    }
    let all = peers.peers.iter().chain(&peers.absent_peers);
    let rows: Vec<_> = all
        .map(|peer| {
            [name(peer), short_id(peer), clock::with_offset(sync_state::of_peer(peer, peers.unsent_files), peer)]
        })
        .collect();
    if !rows.is_empty() {
        printer.table(&["NAME", "PEER", "SYNC"], &rows)?;
    }
    Ok(())
}

/// None of an earlier release.
fn document_format(peers: &node::PeersResponse) -> Option<String> {
    match (peers.document_format, peers.document_format_reason.as_str()) {
        (0, _) => None,
        (format, "") => Some(format.to_string()),
        (format, reason) => Some(format!("{format}: {reason}")),
    }
}

/// None of an earlier release.
fn memory(peers: &node::PeersResponse) -> Option<String> {
    let &node::PeersResponse {
        memory_limit_bytes: limit, memory_budget_bytes: budget, memory_used_bytes: used, ..
    } = peers;
    let state = if used >= budget { "full, so new files are refused: " } else { "" };
    (limit > 0)
        .then(|| format!("{state}keys take {} of {}; the limit is {} MiB", size(used), size(budget), limit >> 20))
}

/// None of an earlier release.
fn disk(used: u64, budget: u64) -> Option<String> {
    let state = if used >= budget { "full, so puts are refused: " } else { "" };
    (used > 0).then(|| format!("{state}{} of {} used", size(used), size(budget)))
}

/// None without a relay.
fn relay(url: &str, problem: &str) -> Option<String> {
    match (url, problem) {
        ("", _) => None,
        (url, "") => Some(format!("connected to {url}")),
        (url, problem) => Some(format!("peers cannot meet this node at {url}: {problem}")),
    }
}

pub(super) async fn drain(args: &ClientArgs) -> Result<(), CommandError> {
    let client = super::connect(args)?;
    let end = Instant::now() + client.timeout();
    loop {
        let (wait, options) = client.wait_options(end.saturating_duration_since(Instant::now()).max(MIN_DRAIN_WAIT));
        let request = node::DrainRequest { wait: Some(wait).into(), ..Default::default() };
        match client.call(client.node.drain_with_options(request, options)).await {
            Ok(_) => break,
            // The node ends every call after its --rpc-max-timeout-secs.
            Err(error) if error.code == ErrorCode::DeadlineExceeded && end > Instant::now() + MIN_DRAIN_WAIT => {}
            Err(error) => return Err(error.into()),
        }
    }
    Printer::new(args.output).line("a peer has stored all documents", || json!({"drained": true}))
}

pub(super) async fn set_log_level(args: &ClientArgs, level: String) -> Result<(), CommandError> {
    let client = super::connect(args)?;
    let request = node::SetLogLevelRequest { level, ..Default::default() };
    let response = client.call(client.node.set_log_level_with_options(request, client.deadline())).await?;
    let previous = response.into_owned().previous;
    Printer::new(args.output).line(&format!("was {previous}"), || json!({"previous": previous}))
}

fn name(peer: &node::Peer) -> String {
    if peer.name.is_empty() { "-".to_owned() } else { peer.name.clone() }
}

fn short_id(peer: &node::Peer) -> String {
    peer.endpoint_id.get(..SHORT_ID_DIGITS).unwrap_or(&peer.endpoint_id).to_owned()
}

fn row(peer: &node::Peer) -> [String; COLUMNS.len()] {
    let id = short_id(peer);
    let state = enum_name(&peer.state);
    let none = || "-".to_owned();
    let spent = size(peer.bytes_spent);
    let Some(connection) = peer.connection.as_option() else {
        let next = peer.next_dial.as_option().map(|next| format!("next dial {}", rfc3339(next)));
        let notes = [Some(peer.last_failure.clone()).filter(|failure| !failure.is_empty()), next];
        let note = notes.into_iter().flatten().collect::<Vec<_>>().join("; ");
        let backlog = if peer.backlog > 0 { peer.backlog.to_string() } else { none() };
        return [
            id,
            state,
            peer.addresses.join(","),
            none(),
            none(),
            none(),
            backlog,
            none(),
            none(),
            none(),
            spent,
            note,
        ];
    };
    let direction = if connection.direction.is_known() { enum_name(&connection.direction) } else { String::new() };
    let certificate = connection.certificate.as_option();
    let not_after = certificate.and_then(|certificate| certificate.not_after.as_option());
    [
        id,
        format!("{state} {direction}"),
        connection.remote_address.clone(),
        link::round_trip(connection).unwrap_or_else(none),
        size(connection.bytes_sent),
        size(connection.bytes_received),
        // What a budget holds back is in no queue.
        if peer.backlog == 0 && metering::holds_back(connection) { none() } else { peer.backlog.to_string() },
        connection.connected_since.as_option().map(rfc3339).unwrap_or_default(),
        link::rate(connection).unwrap_or_else(none),
        link::loss(connection),
        spent,
        link::outage(connection)
            .or_else(|| metering::cost(connection))
            .or_else(|| Some(format!("certificate until {}", rfc3339(not_after?))))
            .unwrap_or_default(),
    ]
}

/// A message in proto3 JSON. Serialisation fails only for messages with maps, which these do not have.
fn to_json(message: &impl Serialize) -> Value {
    serde_json::to_value(message).unwrap_or_default()
}

/// A protobuf timestamp in RFC 3339.
fn rfc3339(time: &impl Serialize) -> String {
    to_json(time).as_str().unwrap_or_default().to_owned()
}
