//! The flags of attachments.

use peat_names::flags::{self, Number};
use peat_node_cli::AttachmentFlags;
use peat_node_cli::value::{ConfigError, boolean, given, invalid, list, number, path};
use peat_node_service::attachments::AttachmentConfig;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

/// A wrong value only warns, since earlier releases start with it.
pub(super) fn parse(flags: &AttachmentFlags, warnings: &mut Vec<String>) -> AttachmentConfig {
    let roots = roots(&flags.attachment_root, warnings);
    let mut switch = |flag, text| or_warn(boolean(flag, text, false), false, warnings);
    let is_watched = switch("attachment-outbox-watch", &flags.attachment_outbox_watch);
    let queues = switch("attachment-queue-when-full", &flags.attachment_queue_when_full);
    if is_watched && roots.is_empty() {
        warnings.push("--attachment-outbox-watch has no effect without --attachment-root".to_owned());
    }
    let priority = given(&flags.attachment_default_priority).map(|text| {
        let unknown = |reason| invalid("attachment-default-priority", format!("`{text}` {reason}"));
        text.to_lowercase().parse().map_err(unknown)
    });
    let priority = or_warn(priority.transpose(), None, warnings).unwrap_or_default();
    let mut number = |flag: Number, text| or_warn(number(flag, text), flag.default, warnings);
    let interval = |seconds| Duration::from_secs(seconds).max(MIN_INTERVAL);
    AttachmentConfig {
        roots,
        inbox: path(&flags.attachment_inbox),
        inbox_interval: interval(number(flags::INBOX_POLL, &flags.attachment_inbox_poll_secs)),
        outbox_interval: is_watched.then(|| interval(number(flags::OUTBOX_POLL, &flags.attachment_outbox_poll_secs))),
        priority,
        max_file_bytes: number(flags::ATTACHMENT_FILE_BYTES, &flags.attachment_max_file_bytes),
        max_bundle_bytes: number(flags::BUNDLE_BYTES, &flags.attachment_max_bundle_bytes),
        max_files: number(flags::BUNDLE_FILES, &flags.attachment_max_files_per_bundle),
        max_nodes: number(flags::BUNDLE_NODES, &flags.attachment_max_node_list_len),
        max_unfinished: number(flags::UNFINISHED_BUNDLES, &flags.attachment_max_concurrent_distributions),
        queues,
        max_bundles: number(flags::KNOWN_BUNDLES, &flags.attachment_max_known_bundles),
        grace: Duration::from_secs(number(flags::ATTACHMENT_GRACE, &flags.attachment_discovery_grace_secs)),
        retention: Duration::from_secs(number(flags::BUNDLE_RETENTION, &flags.attachment_handle_retention_secs)),
    }
}

/// What an interval of 0 means.
const MIN_INTERVAL: Duration = Duration::from_millis(100);

fn or_warn<T>(value: Result<T, ConfigError>, default: T, warnings: &mut Vec<String>) -> T {
    value.inspect_err(|error| warnings.push(format!("{error}; the default holds"))).unwrap_or(default)
}

/// A folder that is missing may be mounted later.
fn roots(texts: &[String], warnings: &mut Vec<String>) -> BTreeMap<String, PathBuf> {
    let mut roots = BTreeMap::new();
    for text in list(texts) {
        match text.split_once('=').filter(|(name, folder)| is_root_name(name) && !folder.is_empty()) {
            Some((name, folder)) if !roots.contains_key(name) => {
                if !std::path::Path::new(folder).is_dir() {
                    warnings.push(format!("--attachment-root {name}: `{folder}` is not a directory now"));
                }
                roots.insert(name.to_owned(), folder.into());
            }
            Some((name, _)) => warnings.push(format!("--attachment-root `{text}` is ignored: `{name}` is taken")),
            None => warnings.push(format!(
                "--attachment-root `{text}` is ignored: write NAME=DIR, with letters, digits, `_` and `-` in NAME"
            )),
        }
    }
    roots
}

/// Whether `name` may name a root: it has only letters, digits, `_` and `-`.
fn is_root_name(name: &str) -> bool {
    !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || "_-".contains(c))
}
