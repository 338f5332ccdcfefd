//! The flags of attachments, as peat-node 0.4.15 named them.
#![allow(missing_docs, reason = "the help texts say it")]

use clap::Args;

/// Files that go from directories of one node into the inboxes of others.
#[derive(Debug, Clone, Default, Args)]
pub struct AttachmentFlags {
    /// A directory from which callers of `SendAttachments` may send files. Repeat it, or separate several by commas. It
    /// implies `--files wanted` [default: none, and the calls fail with UNIMPLEMENTED]
    #[arg(long, value_name = "NAME=DIR", value_delimiter = ',', hide = true)]
    pub attachment_root: Vec<String>,
    /// Send each new or changed file below the roots to all inboxes, without a call [default: false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", hide = true)]
    pub attachment_outbox_watch: Option<String>,
    /// The directory into which the node writes the attachments that it gets. It implies `--files wanted`
    /// [default: off]
    #[arg(long, value_name = "DIR", hide = true)]
    pub attachment_inbox: Option<String>,
    /// Seconds between two scans of the roots. A file is sent once two scans in a row find it unchanged [default: 2]
    #[arg(long, value_name = "SECONDS", hide = true)]
    pub attachment_outbox_poll_secs: Option<String>,
    /// Seconds between two checks for attachments that have arrived [default: 1]
    #[arg(long, value_name = "SECONDS", hide = true)]
    pub attachment_inbox_poll_secs: Option<String>,
    /// Priority of the outbox, and of calls that set none: `bulk`, `low`, `routine`, `priority` or `critical` [default:
    /// routine]
    #[arg(long, value_name = "PRIORITY", hide = true)]
    pub attachment_default_priority: Option<String>,
    /// Largest file to send [default: 256Mi]
    #[arg(long, value_name = "BYTES", hide = true)]
    pub attachment_max_file_bytes: Option<String>,
    /// Most bytes of a bundle: the files of one call, or one file of the outbox [default: 1Gi]
    #[arg(long, value_name = "BYTES", hide = true)]
    pub attachment_max_bundle_bytes: Option<String>,
    /// Most files of a bundle [default: 64]
    #[arg(long, value_name = "COUNT", hide = true)]
    pub attachment_max_files_per_bundle: Option<String>,
    /// Most nodes that a call names [default: 256]
    #[arg(long, value_name = "COUNT", hide = true)]
    pub attachment_max_node_list_len: Option<String>,
    /// Most bundles that have not finished. Further calls fail with RESOURCE_EXHAUSTED [default: 4]
    #[arg(long, value_name = "COUNT", hide = true)]
    pub attachment_max_concurrent_distributions: Option<String>,
    /// Queue bundles beyond --attachment-max-concurrent-distributions, up to --attachment-max-known-bundles. The outbox
    /// always does that [default: false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", hide = true)]
    pub attachment_queue_when_full: Option<String>,
    /// Most bundles that the node remembers, besides those that an inbox still waits for [default: 4096]
    #[arg(long, value_name = "COUNT", hide = true)]
    pub attachment_max_known_bundles: Option<String>,
    /// Seconds for which the node remembers a bundle that has finished [default: 86400]
    #[arg(long, value_name = "SECONDS", hide = true)]
    pub attachment_handle_retention_secs: Option<String>,
    /// Seconds to wait for receivers. After that, a send to a named node fails if that node has no known inbox, and a
    /// send to all nodes can complete without those that have not answered [default: 30]
    #[arg(long, value_name = "SECONDS", hide = true)]
    pub attachment_discovery_grace_secs: Option<String>,
}
