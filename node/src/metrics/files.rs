//! Metrics of the content of files. All are 0 with `--files none`.

use peat_content::Contents;
use peat_node_service::handle::{FileError, NodeHandle};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;

pub(super) fn register(registry: &mut Registry, node: &NodeHandle) {
    let contents = match node.contents() {
        Ok(contents) => Some(contents),
        Err(FileError::Off) => None,
        // Until the catalog is read, a 0 would say that no file waits for a peer.
        Err(_) => return,
    };
    let totals = contents.map(Contents::totals).unwrap_or_default();
    for (name, help, value) in [
        ("files_bytes", "Disk space that the content of files takes, or has reserved", totals.bytes),
        ("files_here", "Files whose content is whole on this node. Equal files count once", totals.here),
        ("files_missing", "Files that this node wants and does not have whole", totals.missing),
        ("files_without_space", "Missing files that do not fit", totals.without_space),
        (
            "files_unconfirmed",
            "Files that were put here, and that no node with `--files all` has yet",
            totals.unconfirmed,
        ),
    ] {
        registry.register(name, help, ConstGauge::new(value));
    }
    let sent: Counter = Counter::default();
    let received: Counter = Counter::default();
    let traffic = contents.map(Contents::traffic).unwrap_or_default();
    sent.inc_by(traffic.0);
    received.inc_by(traffic.1);
    registry.register("files_sent_bytes", "Content of files sent to neighbours", sent);
    registry.register("files_received_bytes", "Content of files received from neighbours", received);
}
