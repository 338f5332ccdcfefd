//! The settings of attachments.

use peat_content::Priority;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

/// Roots, inbox and limits of attachments.
#[derive(Debug, Clone)]
pub struct AttachmentConfig {
    /// The folders from which callers may send, by name.
    pub roots: BTreeMap<String, PathBuf>,
    /// The folder into which the node delivers.
    pub inbox: Option<PathBuf>,
    /// Time between two looks for arrivals.
    pub inbox_interval: Duration,
    /// Time between two looks at the roots. None: files are sent only by calls.
    pub outbox_interval: Option<Duration>,
    /// The priority of requests without one.
    pub priority: Priority,
    /// Most bytes of a file.
    pub max_file_bytes: u64,
    /// Most bytes of a bundle.
    pub max_bundle_bytes: u64,
    /// Most files of a bundle.
    pub max_files: u64,
    /// Most nodes that a request names.
    pub max_nodes: u64,
    /// Most bundles that have not ended.
    pub max_unfinished: u64,
    /// Whether `max_bundles` takes the place of that.
    pub queues: bool,
    /// Most bundles that the node remembers.
    pub max_bundles: u64,
    /// How long a send waits for nodes to turn up.
    pub grace: Duration,
    /// How long a bundle is remembered after its end.
    pub retention: Duration,
}

impl AttachmentConfig {
    /// Whether the node sends or receives attachments.
    pub fn is_on(&self) -> bool {
        !self.roots.is_empty() || self.inbox.is_some()
    }
}
