//! Node status, peers and sync.

use crate::About;
use crate::status::{IntoStatus as _, OrStatus as _, invalid_value};
use buffa_types::google::protobuf::{Duration as ProtoDuration, Timestamp};
use connectrpc::ConnectError;
use peat_node_core::allowance::Allowance;
use peat_node_core::docs::format::{FormatChoice, REMEDY as FORMAT_REMEDY};
use peat_node_core::event::{Address, Direction, RequestError, Source};
use peat_node_core::ids::PeerId;
use peat_node_core::wall_clock::ClockState;
use peat_node_core::{FirstSync, Obstacle, PeerState, PeerView, UnsentWrites};
use peat_node_identity::is_public_key;
use peat_node_messages::address::{is_dialable, parse_peer_address, parse_relay_url};
use peat_node_messages::{ConnectionInfo, Contact, MeteredUse};
use peat_node_service::handle::{HandleError, NodeHandle, PeerDetail, Phase};
use peat_proto::sidecar::peat::node::v1 as node;
use peat_proto::sidecar::peat::sidecar::v1 as sidecar;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Most addresses of one `ConnectPeer` call: the node dials all of them at once.
const MAX_ADDRESSES: usize = 16;

pub(super) fn status(handle: &NodeHandle, about: &About) -> sidecar::GetStatusResponse {
    let status = handle.status();
    let phase = match status.phase {
        Phase::Initializing => sidecar::NodePhase::NODE_PHASE_INITIALIZING,
        Phase::Ready => sidecar::NodePhase::NODE_PHASE_READY,
        Phase::Syncing => sidecar::NodePhase::NODE_PHASE_SYNCING,
        Phase::ShuttingDown => sidecar::NodePhase::NODE_PHASE_SHUTTING_DOWN,
    };
    sidecar::GetStatusResponse {
        api_revision: peat_proto::API_REVISION,
        node_id: about.node_id.clone(),
        restored_at_ms: about.restored_at.unwrap_or_default(),
        endpoint_addr: status.endpoint.to_string(),
        sync_active: status.sync_active,
        connected_peers: count(status.connected_peers),
        phase: phase.into(),
        ready: matches!(status.phase, Phase::Ready | Phase::Syncing),
        ..Default::default()
    }
}

pub(super) fn sync_stats(handle: &NodeHandle) -> sidecar::GetSyncStatsResponse {
    let status = handle.status();
    let traffic = handle.sync_stats();
    sidecar::GetSyncStatsResponse {
        sync_active: status.sync_active,
        connected_peers: count(status.connected_peers),
        bytes_sent: traffic.bytes_sent,
        bytes_received: traffic.bytes_received,
        ..Default::default()
    }
}

fn count(peers: usize) -> u32 {
    u32::try_from(peers).unwrap_or(u32::MAX)
}

/// Connects to a peer. A relay that this node does not use is validated and ignored.
pub(super) async fn connect(
    handle: &NodeHandle,
    endpoint_id: &str,
    addresses: &[Address],
    relay_url: &str,
) -> Result<(), ConnectError> {
    let peer = parse_public_key(endpoint_id)?;
    let addresses = parse_addresses(addresses, relay_url)?;
    let relay = handle.relay_url().or_status()?;
    let usable: Vec<_> = addresses.iter().filter(|address| is_dialable(address, relay)).cloned().collect();
    handle.connect(peer, usable).await.map_err(|error| match error {
        HandleError::Request(RequestError::NoAddress(_)) if !addresses.is_empty() => {
            let text = "the request names only a relay that this node does not use: add a HOST:PORT to `addresses`, or \
                        start the node with --relay";
            ConnectError::invalid_argument(text)
        }
        error => error.into_status(),
    })
}

pub(super) async fn disconnect(handle: &NodeHandle, endpoint_id: &str) -> Result<(), ConnectError> {
    handle.disconnect(parse_endpoint_id(endpoint_id)?).await.or_status()
}

pub(super) async fn set_radio_silence(handle: &NodeHandle, is_on: bool, for_secs: u64) -> Result<(), ConnectError> {
    if for_secs > 0 && !is_on {
        return Err(ConnectError::invalid_argument("for_secs: set it only when you turn radio silence on"));
    }
    let silence = handle.radio_silence().or_status()?;
    if !silence.is_of_machine() {
        return Err(ConnectError::failed_precondition(
            "this node is a pod: set spec.join.radioSilence of its PeatMesh",
        ));
    }
    let switch = silence.clone();
    let stored = tokio::task::spawn_blocking(move || match for_secs {
        0 => switch.set(is_on),
        seconds => switch.begin_for(std::time::Duration::from_secs(seconds)),
    })
    .await;
    silence.settle().await;
    stored.unwrap_or_else(|error| Err(error.into())).map_err(|error| {
        ConnectError::internal(format!(
            "the change applies only until the node restarts, because it cannot be stored: {error}"
        ))
    })
}

/// Connected peers only: clients count the entries.
pub(super) fn connected(handle: &NodeHandle) -> Vec<sidecar::PeerInfo> {
    let connected = handle.peer_details().into_iter().filter(|peer| peer.view.connected.is_some());
    let infos = connected.map(|peer| sidecar::PeerInfo {
        endpoint_id: peer.view.peer.to_string(),
        addresses: peer.addresses(),
        connected: true,
        ..Default::default()
    });
    infos.collect()
}

/// The addresses of a request in their canonical form, with the relay as the last one.
fn parse_addresses(addresses: &[Address], relay_url: &str) -> Result<Vec<Address>, ConnectError> {
    if addresses.len() > MAX_ADDRESSES {
        let text = format!("addresses has {} entries, over the limit of {MAX_ADDRESSES}", addresses.len());
        return Err(ConnectError::invalid_argument(text));
    }
    let mut parsed = Vec::new();
    for (index, address) in addresses.iter().enumerate() {
        let invalid = |reason| ConnectError::invalid_argument(format!("addresses[{index}] {reason}: `{address}`"));
        parsed.push(parse_peer_address(address).map_err(invalid)?);
    }
    if !relay_url.is_empty() {
        let invalid = |reason| ConnectError::invalid_argument(format!("relay_url {reason}"));
        parsed.push(parse_relay_url(relay_url).map_err(invalid)?.to_string());
    }
    Ok(parsed)
}

fn parse_endpoint_id(id: &str) -> Result<PeerId, ConnectError> {
    PeerId::parse(id).map_err(|error| invalid_value(error, id))
}

/// Parses the id of a peer to dial, which must be a valid public key.
fn parse_public_key(id: &str) -> Result<PeerId, ConnectError> {
    let peer = parse_endpoint_id(id)?;
    if is_public_key(&peer) { Ok(peer) } else { Err(invalid_value("endpoint_id is not a public key", id)) }
}

/// Every known peer with its connection, or with the state of its dials, and the state of sync.
pub(super) fn details(handle: &NodeHandle) -> node::PeersResponse {
    let stats = handle.view().map(|view| view.stats);
    let unsent = stats.unwrap_or_default().unsent;
    let disk = handle.disk_use();
    let relay = handle.relay().unwrap_or_default();
    let memory = stats.unwrap_or_default().memory;
    let oversized = handle.view().map(|view| view.quarantined.clone()).unwrap_or_default();
    let to_absent = |(peer, Contact { name, last_seen }): (PeerId, Contact)| node::Peer {
        endpoint_id: peer.to_string(),
        state: node::PeerState::PEER_STATE_IDLE.into(),
        name,
        last_seen: last_seen.map(to_timestamp).into(),
        ..Default::default()
    };
    node::PeersResponse {
        peers: handle.peer_details().into_iter().map(to_peer).collect(),
        absent_peers: handle.absent_peers().into_iter().map(to_absent).collect(),
        first_sync: stats.map(|stats| to_first_sync(stats.first_sync)).unwrap_or_default().into(),
        hold: handle.hold().entries(),
        covered: stats.is_some_and(|stats| stats.is_covered),
        leftover_documents: stats.map_or(0, |stats| stats.leftovers as u64),
        unsent_documents: unsent.documents as u64,
        disk_budget_bytes: disk.budget,
        disk_used_bytes: disk.used,
        clock: stats.map(|stats| to_clock_state(stats.clock)).unwrap_or_default().into(),
        time: Some(to_timestamp(UNIX_EPOCH + handle.time())).into(),
        read_only_reason: handle.read_only_reason().unwrap_or_default(),
        damage: handle.damage().sentences(),
        memory_limit_bytes: memory.limit as u64,
        memory_budget_bytes: memory.budget as u64,
        memory_used_bytes: memory.used as u64,
        oversized: oversized
            .iter()
            .map(|(key, cause)| {
                format!("{}/{} {cause}: {}", key.collection(), key.doc_id().escape_debug(), cause.remedy())
            })
            .collect(),
        document_format: stats.map_or(0, |stats| if stats.writes_format_2 { 2 } else { 1 }),
        document_format_reason: stats.as_ref().map(why_format_1).unwrap_or_default(),
        relay_url: relay.url,
        relay_problem: relay.problem.unwrap_or_default(),
        unsent_files: stats.map_or(0, |stats| stats.unsent_files as u64),
        oldest_unsent: unsent.oldest.map(|oldest| to_timestamp(UNIX_EPOCH + oldest)).into(),
        unsent_reason: to_reason(unsent).into(),
        peer_lacks_memory: unsent.obstacle == Obstacle::Memory,
        over_budget: unsent.obstacle == Obstacle::Budget,
        link_budget: unsent.obstacle == Obstacle::LinkBudget,
        metered: handle.metered_use().map(to_metered_use).into(),
        radio_silence: handle.keeps_radio_silence(),
        radio_silence_secs: handle
            .radio_silence()
            .ok()
            .and_then(|it| it.time_left())
            .map_or(0, |left| left.as_secs() + 1),
        ephemeral: stats.is_none_or(|stats| stats.is_ephemeral),
        not_at_hub: stats.and_then(|stats| stats.not_at_hub).map(to_not_at_hub).into(),
        ..Default::default()
    }
}

/// Empty if the node writes format 2.
fn why_format_1(stats: &peat_node_core::Stats) -> String {
    match stats.format {
        _ if stats.writes_format_2 => String::new(),
        FormatChoice::Off => format!("an earlier release can still open this store. For format 2, {FORMAT_REMEDY}"),
        FormatChoice::Waiting => format!("other nodes may not take format 2. To use it, {FORMAT_REMEDY}"),
        FormatChoice::New | FormatChoice::On => "this new node waits for its initial sync".to_owned(),
    }
}

const fn to_clock_state(state: ClockState) -> node::ClockState {
    match state {
        ClockState::Steady => node::ClockState::CLOCK_STATE_STEADY,
        ClockState::Synchronised => node::ClockState::CLOCK_STATE_SYNCHRONIZED,
        ClockState::Confirmed => node::ClockState::CLOCK_STATE_CONFIRMED,
        ClockState::Unconfirmed => node::ClockState::CLOCK_STATE_UNCONFIRMED,
        ClockState::Wrong => node::ClockState::CLOCK_STATE_WRONG,
    }
}

fn to_not_at_hub(unsent: UnsentWrites) -> node::NotAtHub {
    node::NotAtHub {
        documents: unsent.documents as u64,
        oldest: unsent.oldest.map(|oldest| to_timestamp(UNIX_EPOCH + oldest)).into(),
        reason: to_reason(unsent).into(),
        peer_lacks_memory: unsent.obstacle == Obstacle::Memory,
        over_budget: unsent.obstacle == Obstacle::Budget,
        link_budget: unsent.obstacle == Obstacle::LinkBudget,
        ..Default::default()
    }
}

fn to_metered_use(MeteredUse { bytes, budget, allowance }: MeteredUse) -> node::MeteredUse {
    let budget_bytes = budget.unwrap_or(0);
    let allowance = to_allowance(allowance).into();
    node::MeteredUse { bytes, budget_bytes, allowance, ..Default::default() }
}

const fn to_allowance(allowance: Allowance) -> node::Allowance {
    match allowance {
        Allowance::All => node::Allowance::ALLOWANCE_UNSPECIFIED,
        Allowance::NoBulk => node::Allowance::ALLOWANCE_NO_BULK,
        Allowance::UrgentOnly => node::Allowance::ALLOWANCE_URGENT_ONLY,
    }
}

const fn to_reason(unsent: UnsentWrites) -> node::UnsentReason {
    use node::UnsentReason as Reason;
    match unsent.obstacle {
        _ if unsent.documents == 0 => Reason::UNSENT_REASON_UNSPECIFIED,
        Obstacle::InTransit => Reason::UNSENT_REASON_IN_TRANSIT,
        Obstacle::Offline => Reason::UNSENT_REASON_OFFLINE,
        Obstacle::SyncOff | Obstacle::LinkBudget => Reason::UNSENT_REASON_SYNC_OFF,
        Obstacle::Policy => Reason::UNSENT_REASON_REFUSED_BY_POLICY,
        Obstacle::NotHeld => Reason::UNSENT_REASON_NOT_HELD,
        // A new value would break typed programs that handle each of the released ones.
        Obstacle::DiskFull | Obstacle::Memory | Obstacle::Budget => Reason::UNSENT_REASON_PEER_DISK_FULL,
        Obstacle::DiskFailed => Reason::UNSENT_REASON_PEER_DISK_FAILED,
        Obstacle::Clock => Reason::UNSENT_REASON_CLOCK,
        Obstacle::EarlierRelease => Reason::UNSENT_REASON_EARLIER_RELEASE,
    }
}

pub(super) const fn to_first_sync(state: FirstSync) -> node::FirstSync {
    match state {
        FirstSync::Alone => node::FirstSync::FIRST_SYNC_ALONE,
        FirstSync::Waiting => node::FirstSync::FIRST_SYNC_WAITING,
        FirstSync::Running => node::FirstSync::FIRST_SYNC_RUNNING,
        FirstSync::Done => node::FirstSync::FIRST_SYNC_DONE,
    }
}

fn to_peer(detail: PeerDetail) -> node::Peer {
    let backlog_bytes = detail.bytes_under_way();
    let PeerDetail { view, link, next_dial, bytes_spent, contact, has_clone } = detail;
    let PeerView { peer, addresses, sources, state, failures, last_failure, backlog, is_up_to_date, access, .. } = view;
    let up_to_date = is_up_to_date && link.as_ref().is_some_and(|link| link.silent_for.is_none());
    let (state, direction) = match state {
        PeerState::Idle => (node::PeerState::PEER_STATE_IDLE, None),
        PeerState::Banned => (node::PeerState::PEER_STATE_BANNED, None),
        PeerState::Waiting(_) => (node::PeerState::PEER_STATE_WAITING, None),
        PeerState::Dialing => (node::PeerState::PEER_STATE_DIALING, None),
        PeerState::Connected(direction) => (node::PeerState::PEER_STATE_CONNECTED, Some(direction)),
    };
    node::Peer {
        endpoint_id: peer.to_string(),
        state: state.into(),
        sources: sources.into_iter().map(|source| to_source(source).into()).collect(),
        addresses,
        connection: direction.zip(link).map(|(direction, link)| to_connection(direction, link)).into(),
        backlog: backlog as u64,
        backlog_bytes,
        bytes_spent,
        name: contact.name,
        up_to_date,
        last_seen: contact.last_seen.map(to_timestamp).into(),
        has_clone,
        clock_offset: view.clock_offset.map(to_offset).into(),
        partial: access.as_ref().is_some_and(|access| !access.hold().is_all()),
        hold: access.map(|access| access.hold().entries()).unwrap_or_default(),
        failures,
        last_failure: last_failure.unwrap_or_default(),
        next_dial: next_dial.map(to_timestamp).into(),
        ..Default::default()
    }
}

const fn to_source(source: Source) -> node::PeerSource {
    match source {
        Source::Flag => node::PeerSource::PEER_SOURCE_FLAG,
        Source::Api => node::PeerSource::PEER_SOURCE_API,
        Source::Membership => node::PeerSource::PEER_SOURCE_MEMBERSHIP,
        Source::Mdns => node::PeerSource::PEER_SOURCE_MDNS,
        Source::Dns => node::PeerSource::PEER_SOURCE_DNS,
        Source::Gossip => node::PeerSource::PEER_SOURCE_GOSSIP,
    }
}

fn to_connection(direction: Direction, link: ConnectionInfo) -> node::Connection {
    let ConnectionInfo { remote, round_trip, rate, loss, silent_for, since, bytes, version, certificate, .. } = link;
    let direction = match direction {
        Direction::Out => node::Direction::DIRECTION_OUT,
        Direction::In => node::Direction::DIRECTION_IN,
    };
    let certificate = certificate.map(|member| node::Certificate {
        spiffe_id: member.spiffe_id,
        not_before: Some(to_timestamp(UNIX_EPOCH + member.not_before)).into(),
        not_after: Some(to_timestamp(UNIX_EPOCH + member.not_after)).into(),
        ..Default::default()
    });
    node::Connection {
        remote_address: remote.unwrap_or_default(),
        direction: direction.into(),
        connected_since: Some(to_timestamp(since)).into(),
        round_trip: round_trip.map(to_duration).into(),
        bits_per_second: rate.unwrap_or(0).saturating_mul(8),
        loss: (loss * 1000.0).round() / 1000.0,
        silent_for: silent_for.map(to_duration).into(),
        bytes_sent: bytes.bytes_sent,
        bytes_received: bytes.bytes_received,
        protocol_version: version.into(),
        certificate: certificate.into(),
        metered: link.is_paid,
        allowance: to_allowance(link.allowance).into(),
        ..Default::default()
    }
}

/// With a precision of a millisecond.
pub(super) fn to_timestamp(time: SystemTime) -> Timestamp {
    let since_epoch = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp { seconds: seconds(since_epoch), nanos: rounded_nanos(since_epoch, 1_000_000), ..Default::default() }
}

/// A peer can name any time, and a duration in protobuf has at most 10,000 years.
fn to_offset(seconds: i64) -> ProtoDuration {
    const MOST: i64 = 315_576_000_000;
    ProtoDuration { seconds: seconds.clamp(-MOST, MOST), ..Default::default() }
}

/// With a precision of a microsecond.
fn to_duration(time: Duration) -> ProtoDuration {
    ProtoDuration { seconds: seconds(time), nanos: rounded_nanos(time, 1_000), ..Default::default() }
}

fn seconds(time: Duration) -> i64 {
    i64::try_from(time.as_secs()).unwrap_or(i64::MAX)
}

fn rounded_nanos(time: Duration, precision: u32) -> i32 {
    i32::try_from(time.subsec_nanos() / precision * precision).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use connectrpc::ErrorCode;
    use peat_node_core::ids::ConnId;
    use peat_node_messages::{Svid, TrafficStats};
    use std::collections::BTreeSet;

    #[test]
    fn only_ids_of_dialled_peers_must_be_public_keys() {
        let (keys, others): (Vec<_>, Vec<_>) = (0..=u8::MAX).map(|byte| PeerId([byte; 32])).partition(is_public_key);
        assert!(!keys.is_empty() && !others.is_empty());
        for id in keys {
            assert_eq!(parse_public_key(&id.to_string()).unwrap(), id);
        }
        for id in others {
            let error = parse_public_key(&id.to_string()).unwrap_err();
            assert_eq!(error.code, ErrorCode::InvalidArgument);
            assert_eq!(error.message, Some(format!("endpoint_id is not a public key: `{id}`")));
            assert_eq!(parse_endpoint_id(&id.to_string()).unwrap(), id, "such a peer can still be disconnected");
        }
    }

    #[test]
    fn peer_with_a_connection_has_all_details() {
        let at = |seconds| UNIX_EPOCH + Duration::from_secs(seconds);
        let certificate = Svid {
            spiffe_id: "spiffe://m/ns/n/sa/s/pod/p".to_owned(),
            not_before: Duration::from_secs(1_800_000_000),
            not_after: Duration::from_secs(1_800_086_400),
            is_restricted: false,
            origin: Default::default(),
        };
        let link = ConnectionInfo {
            is_paid: false,
            allowance: Allowance::All,
            remote: Some("[::1]:7".to_owned()),
            round_trip: Some(Duration::from_nanos(1_234_567)),
            rate: Some(300),
            loss: 0.05049,
            unacknowledged: 40,
            silent_for: Some(Duration::from_secs(9)),
            since: at(1_800_000_001) + Duration::from_micros(2_500),
            bytes: TrafficStats { bytes_sent: 1, bytes_received: 2 },
            version: 1,
            capabilities: Default::default(),
            certificate: Some(certificate),
        };
        let view = PeerView {
            local_addresses: Vec::new(),
            peer: PeerId([1; 32]),
            addresses: vec!["ferry:7".to_owned()],
            connected: Some(ConnId(1)),
            sources: BTreeSet::from([Source::Membership]),
            state: PeerState::Connected(Direction::In),
            failures: 0,
            last_failure: None,
            backlog: 3,
            backlog_bytes: 4,
            unacknowledged: 0,
            is_leaving: false,
            is_lasting: false,
            lacks_memory: false,
            budget: None,
            disk_losses: None,
            is_up_to_date: true,
            disk_fault: None,
            complete_receipts: 0,
            clock_offset: None,
            access: None,
        };
        let contact = Contact { name: "ferry".to_owned(), last_seen: Some(at(1_800_000_002)) };
        let detail = PeerDetail { view, link: Some(link), next_dial: None, bytes_spent: 5, contact, has_clone: true };
        let json = serde_json::to_value(to_peer(detail)).unwrap();
        let expected = serde_json::json!({
            "endpointId": "01".repeat(32),
            "state": "PEER_STATE_CONNECTED",
            "sources": ["PEER_SOURCE_MEMBERSHIP"],
            "addresses": ["ferry:7"],
            "backlog": "3",
            "backlogBytes": "44",
            "bytesSpent": "5",
            "name": "ferry",
            "lastSeen": "2027-01-15T08:00:02Z",
            "hasClone": true,
            "connection": {
                "remoteAddress": "[::1]:7",
                "direction": "DIRECTION_IN",
                "connectedSince": "2027-01-15T08:00:01.002Z",
                "roundTrip": "0.001234s",
                "bitsPerSecond": "2400",
                "loss": 0.05,
                "silentFor": "9s",
                "bytesSent": "1",
                "bytesReceived": "2",
                "protocolVersion": 1,
                "certificate": {
                    "spiffeId": "spiffe://m/ns/n/sa/s/pod/p",
                    "notBefore": "2027-01-15T08:00:00Z",
                    "notAfter": "2027-01-16T08:00:00Z",
                },
            },
        });
        assert_eq!(json, expected);
    }
}
