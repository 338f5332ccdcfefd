//! The configuration of a run: groups, sizes and binaries.

use clap::ValueEnum;
use serde::Serialize;
use std::fmt;
use std::path::PathBuf;

/// A group of measurements that can run alone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Group {
    /// Startup time and idle memory of a node, compared with etcd.
    Start,
    /// Durable puts at 1 and 64 in flight, compared with fdatasync, Automerge and etcd.
    Puts,
    /// One hop and bursts between two nodes, compared with a QUIC ping-pong.
    Hop,
    /// One document edited ten thousand times.
    Edits,
    /// A map of 1.5 MiB that is replaced under the default memory limit, and small writes meanwhile. The limit needs root.
    Large,
    /// Many documents: memory, startup, list, first sync, catch-up.
    Volume,
    /// Nodes that hold a part: a tablet at a large hub and at a small one, and a hub with many tablets.
    Parts,
    /// Replication between two nodes, compared with automerge-repo and iroh-docs.
    Peers,
    /// The operator's webhook at 200 reviews a second, and the operator's memory.
    Webhook,
    /// Pods that come and go in a large mesh: the operator's latencies, writes, processor time and memory.
    Scale,
    /// A hub with many sites that each write once a minute: its memory, processor time, API writes and restart.
    Fleet,
    /// The workload agent, compared with docker and docker-compose. Needs root.
    Agent,
    /// Real pods: creation to first synced document, and a sidecar's memory. Needs root.
    Pods,
}

/// The name on the command line.
impl fmt::Display for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.to_possible_value().as_ref().map_or("", |value| value.get_name()))
    }
}

impl Group {
    /// A description for the progress line.
    pub fn purpose(self) -> String {
        self.to_possible_value().and_then(|value| value.get_help().map(ToString::to_string)).unwrap_or_default()
    }
}

/// The sizes of the measurements.
#[derive(Debug, Clone, Serialize)]
pub struct Sizes {
    /// Puts at 64 in flight; a fifth of this at 1.
    pub puts: usize,
    /// Single hops per kind of document.
    pub hops: usize,
    /// Documents of each burst.
    pub bursts: Vec<usize>,
    /// Edits of one document.
    pub edits: usize,
    /// Documents of the group `volume`.
    pub documents: usize,
    /// Partitions at the hub of the group `parts`.
    pub sites: usize,
    /// The tablets that are connected to it.
    pub tablets: usize,
    /// Seconds of admission reviews.
    pub review_seconds: u32,
    /// Members of each mesh of the group `scale`.
    pub members: Vec<usize>,
    /// Sites of each hub of the group `fleet`.
    pub fleets: Vec<usize>,
    /// Seconds for which such a hub is measured at work.
    pub fleet_seconds: u64,
    /// Pods that are timed, one after the other.
    pub pods: usize,
}

/// The configuration of a run.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The binary `peat-node`.
    pub node: PathBuf,
    /// The binary `peat-operator`.
    pub operator: PathBuf,
    /// The folder with the images `peat-node.tar` and `peat-operator.tar` for real pods.
    pub images: PathBuf,
    /// The folder for stores, on the disk to measure.
    pub folder: PathBuf,
    /// The sizes of the measurements.
    pub sizes: Sizes,
    /// Whether to leave out real pods and the workload agent.
    pub quick: bool,
}
