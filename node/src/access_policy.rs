//! The access policy file of `--access-policy-file`. [`peat_node_core::access`] has its format and rules.

use peat_files::{Checked, FileError, FileSource, WatchedFiles};
use peat_node_core::Input;
use peat_node_core::access::AccessPolicy;
use peat_node_messages::Message;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

/// Quotes of YAML, shells, spreadsheets and word processors.
const QUOTES: [char; 8] = ['"', '\'', '`', '\u{2018}', '\u{2019}', '\u{201c}', '\u{201d}', '\u{201e}'];

/// Metrics of the access policy file.
#[derive(Debug, Default)]
pub(crate) struct AccessPolicyMetrics {
    stale: Gauge,
}

impl AccessPolicyMetrics {
    /// Adds the metrics to the node's registry.
    pub(crate) fn register(&self, registry: &mut Registry) {
        let help = "1 while the file of --access-policy-file is invalid and the access policy before it applies";
        registry.register("access_policy_stale", help, self.stale.clone());
        registry.register("rights_stale", "Older name of peat_node_access_policy_stale", self.stale.clone());
    }
}

/// Reads the policy. [`follow`] takes the returned file.
pub(crate) fn read(path: &Path) -> Result<(WatchedFiles<AccessPolicy>, AccessPolicy), FileError> {
    WatchedFiles::open([FileSource::new("access-policy-file", path)], Box::new(parse))
}

/// Parses the content of the policy file, and logs its warnings.
fn parse([source]: [&FileSource; 1], [content]: [&[u8]; 1]) -> Result<AccessPolicy, FileError> {
    let text = source.text(content)?;
    // The rule would be about a collection with the quotes in its name, which nobody has.
    if let Some(index) = text.lines().position(|line| line.trim_start().starts_with(QUOTES)) {
        let reason = format!("is refused: line {} begins with a quote: write names without quotes", index + 1);
        return Err(FileError::content(source, reason));
    }
    let parsed = AccessPolicy::parse_with_warnings(text);
    let (policy, warnings) = parsed.map_err(|reason| FileError::content(source, format!("is refused: {reason}")))?;
    for warning in &warnings {
        warn!("--access-policy-file: {warning}");
    }
    Ok(policy)
}

/// Sends each new policy to the engine, until `stop` is cancelled.
pub(crate) async fn follow(
    files: WatchedFiles<AccessPolicy>,
    messages: mpsc::Sender<Message>,
    metrics: Arc<AccessPolicyMetrics>,
    stop: CancellationToken,
) {
    let apply = |checked| apply(checked, &messages, &metrics);
    peat_files::follow("the file of --access-policy-file", files, WatchedFiles::check, apply, &stop).await;
}

/// Sends a policy that has changed to the engine. An invalid file leaves the current rights in force.
async fn apply(
    Checked { change, is_stale }: Checked<AccessPolicy>,
    messages: &mpsc::Sender<Message>,
    metrics: &AccessPolicyMetrics,
) {
    metrics.stale.set(is_stale.into());
    match change {
        None => {}
        Some(Ok(policy)) => {
            info!(collections = policy.collections(), "the access policy file changed: new rights are in force");
            // Fails only if the driver has ended, which `run` notices by itself.
            let _ = messages.send(Message::Event(Input::AccessPolicy(policy))).await;
        }
        Some(Err(reason)) => {
            let reason: &dyn std::error::Error = &reason;
            warn!(reason, "the access policy file is invalid: the rights stay as they were until it is corrected");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use peat_node_core::access::Permission;
    use peat_node_core::ids::PeerId;

    #[test]
    fn errors_name_flag_path_and_line() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "* both *\nships see *\n").unwrap();
        let error = read(file.path()).err().unwrap().to_string();
        let path = file.path().display();
        assert_eq!(
            error,
            format!("--access-policy-file: {path} is refused: line 2: \"see\" is not `read`, `write` or `both`")
        );
    }

    #[test]
    fn quoted_names_are_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for rule in ["\"sea charts\" write nobody", "'ships' read *", "\u{201c}ships\u{201d} read *"] {
            std::fs::write(file.path(), format!("* both *\n {rule}\n")).unwrap();
            let error = read(file.path()).err().unwrap().to_string();
            assert!(error.contains("line 2 begins with a quote"), "{error}");
        }
    }

    #[test]
    fn byte_order_mark_does_not_hide_the_first_rule() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "\u{feff}ships write nobody\r\n* both *\r\n").unwrap();
        let permissions = read(file.path()).unwrap().1.permissions(&PeerId([1; 32]));
        assert_eq!(permissions.of("ships"), Permission { read: true, write: false });
    }
}
