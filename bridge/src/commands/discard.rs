//! `peat-bridge discard`. A bridge that still runs counts the messages as lost, and goes on with the next ones.

use super::epochs;
use crate::config::Config;
use crate::mqtt::retained;
use crate::node::{self, Node};
use crate::stream::epoch::{ARCHIVE_TIME, Epoch, Stored};
use crate::stream::format::{self, EpochId, Part, Receipt};
use anyhow::{Context as _, Result, ensure};
use peat_cli::output::{printable, size};
use peat_proto::sidecar::peat::node::v1::Edit;

/// `target`: a site, perhaps with a colon and the name of a writer.
pub(super) async fn discard(
    config: &Config,
    node: &Node,
    stream: &str,
    target: &str,
    is_confirmed: bool,
) -> Result<String> {
    let collection = format::collection(stream);
    let epochs = epochs(node, stream, Some(target)).await?;
    let mut edits = Vec::new();
    for (id, epoch) in &epochs {
        edits.extend(end_epoch(&collection, id, epoch)?);
    }
    let mut others = node.ids(&collection, &format!("{target}:")).await?;
    others.retain(|id| format::receiving_site(id).is_some());
    let mut values = node.ids(&collection, &format!("{}:", config.partition())).await?;
    values.retain(|id| retained::site_of(id) == Some(target));
    let value_count = values.len();
    edits.extend(others.into_iter().chain(values).map(|id| node::delete(&collection, id, None)));
    let name = printable(&format!("{target} in the stream {stream}"));
    ensure!(
        !edits.is_empty(),
        "there is nothing of {name} to discard: `peat-bridge status` lists the streams and their sites"
    );

    let messages: u64 = epochs.values().map(|epoch| epoch.pending().messages).sum();
    let bytes = epochs.values().flat_map(|epoch| epoch.batches.values()).map(Stored::charged_bytes).sum();
    let what =
        format!("{} of {name}, with {messages} undelivered messages and {value_count} retained values", size(bytes));
    ensure!(is_confirmed, "nothing was changed. Add --yes to give up {what}");
    node.write_all(&edits).await.context("only a part was discarded, so run this again")?;
    Ok(format!("Discarded {what}."))
}

/// A last receipt with the loss, so that no later epoch waits for this one, and the deletes of all else.
fn end_epoch(collection: &str, id: &EpochId, epoch: &Epoch) -> Result<Vec<Edit>> {
    if epoch.head.is_none() && epoch.batches.is_empty() {
        return Ok(Vec::new());
    }
    let ends = epoch.batches.values().map(|batch| batch.content.numbers().end);
    let end = ends.chain(epoch.head.iter().map(|head| head.begin)).fold(epoch.next(), u64::max);
    let earlier = epoch.receipt.clone().unwrap_or_default();
    let lost_unlisted = earlier.lost_unlisted.saturating_add(end - epoch.next());
    let receipt = format::encode(&Receipt { next: end, lost_unlisted, held: None, ..earlier })?;
    let mut edits = vec![
        Edit { ttl_secs: ARCHIVE_TIME.as_secs(), ..node::put(collection, id.document(Part::Receipt), receipt) },
        node::delete(collection, id.document(Part::Head), None),
    ];
    for (slot, batch) in &epoch.batches {
        edits.push(node::delete(collection, id.document(Part::Batch(*slot)), Some(batch.version.clone())));
    }
    Ok(edits)
}
