//! `peat-bridge rejected` and `discard-rejected`.

use super::epochs;
use crate::config::Config;
use crate::node::{self, Node};
use crate::stream::consumer::{REASON_HEADER, SITE_HEADER};
use crate::stream::epoch::Epoch;
use crate::stream::format::{self, EpochId, Part, REJECTED, Receipt, TOO_LARGE};
use anyhow::{Result, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use std::collections::BTreeMap;
use std::io::{Write as _, stdout};

/// The epochs of the quarantine of `stream`.
pub(super) async fn quarantine(config: &Config, node: &Node, stream: &str) -> Result<BTreeMap<EpochId, Epoch>> {
    ensure!(config.streams().iter().any(|(_, name)| *name == stream), "the configuration has no stream `{stream}`");
    epochs(node, &format!("{stream}{REJECTED}"), Some(config.partition())).await
}

/// Writes the receipts on which the quarantine's writer deletes its batches.
pub(super) async fn discard(config: &Config, node: &Node, stream: &str) -> Result<String> {
    let collection = format::collection(&format!("{stream}{REJECTED}"));
    let mut count = 0;
    for (id, epoch) in quarantine(config, node, stream).await? {
        let Some(end) = epoch.undelivered().map(|(_, batch)| batch.content.numbers().end).max() else { continue };
        let receipt = format::encode(&Receipt { next: end.max(epoch.next()), ..Receipt::default() })?;
        let results = node.write(vec![node::put(&collection, id.document(Part::Receipt), receipt)]).await?;
        if let Some(reason) = results.first().and_then(node::refusal) {
            bail!("the node refuses a receipt: {reason}");
        }
        count += epoch.pending().messages;
    }
    Ok(format!("{count} rejected messages of {stream} are discarded."))
}

pub(super) async fn print(config: &Config, node: &Node, stream: &str) -> Result<()> {
    let collection = format::collection(&format!("{stream}{REJECTED}"));
    let mut batches = Vec::new();
    for (id, epoch) in quarantine(config, node, stream).await? {
        for (slot, batch) in epoch.undelivered() {
            batches.push((batch.content.time, batch.content.first, id.document(Part::Batch(slot))));
        }
    }
    batches.sort();
    for (_, _, name) in batches {
        let Some(document) = node.read(&collection, &name).await? else { continue };
        for mut message in format::decode_batch(&document.json)?.1 {
            let site = message.take_header(SITE_HEADER);
            let reason = message.take_header(REASON_HEADER);
            let mut line = json!({"site": site, "reason": reason, "topic": message.topic, "headers": message.headers});
            match str::from_utf8(&message.payload) {
                _ if message.is_placeholder => line["reason"] = format!("it is lost, because it {TOO_LARGE}").into(),
                Ok(text) => line["text"] = text.into(),
                Err(_) => line["base64"] = STANDARD.encode(&message.payload).into(),
            }
            writeln!(stdout(), "{line}")?;
        }
    }
    Ok(())
}
