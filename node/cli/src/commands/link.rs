//! The figures of the link to a peer, as `peers` and `status` print them.

use super::output::plural;
use buffa_types::google::protobuf::Duration;
use peat_cli::output::{size, with_prefix};
use peat_proto::sidecar::peat::node::v1::{Connection, Peer};

/// One line about the link to a connected peer.
pub(super) fn summary(peer: &Peer, connection: &Connection) -> String {
    let waiting = match (peer.backlog, peer.backlog_bytes) {
        (0, 0) if super::metering::holds_back(&peer.connection) => "nothing that may pass is".to_owned(),
        (0, 0) => "nothing".to_owned(),
        (0, bytes) => size(bytes),
        (documents, 0) => plural(documents, "document", "documents"),
        (documents, bytes) => format!("{} ({} under way)", plural(documents, "document", "documents"), size(bytes)),
    };
    let parts = [
        round_trip(connection).map(|time| format!("round trip {time}")),
        Some(format!("rate {}", rate(connection).as_deref().unwrap_or("not measured"))),
        Some(format!("loss {}", loss(connection))),
        Some(format!("{} spent", size(peer.bytes_spent))),
        Some(format!("{waiting} waiting")),
        super::metering::cost(connection),
        outage(connection),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

pub(super) fn round_trip(connection: &Connection) -> Option<String> {
    let millis = |time: &Duration| time.seconds as f64 * 1e3 + f64::from(time.nanos) / 1e6;
    connection.round_trip.as_option().map(|time| format!("{:.1} ms", millis(time)))
}

pub(super) fn rate(connection: &Connection) -> Option<String> {
    (connection.bits_per_second > 0).then(|| with_prefix(connection.bits_per_second, "bit/s"))
}

pub(super) fn loss(connection: &Connection) -> String {
    format!("{:.1} %", connection.loss * 100.0)
}

pub(super) fn outage(connection: &Connection) -> Option<String> {
    connection.silent_for.as_option().map(|time| format!("no answer for {} s", time.seconds))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_names_an_outage_and_what_waits() {
        let json = r#"{"backlog": "2", "backlogBytes": "700000", "bytesSpent": "48100",
            "connection": {"roundTrip": "1.5s", "bitsPerSecond": "21500", "loss": 0.02, "silentFor": "12.5s"}}"#;
        let peer: Peer = serde_json::from_str(json).unwrap();
        assert_eq!(
            summary(&peer, &peer.connection),
            "round trip 1500.0 ms, rate 21.5 kbit/s, loss 2.0 %, 48.1 kB spent, 2 documents (700.0 kB under way) \
             waiting, no answer for 12 s"
        );
    }
}
