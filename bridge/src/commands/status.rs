//! The part of `peat-bridge status` about streams.

use super::epochs;
use super::quarantine::quarantine;
use crate::config::{Config, Direction};
use crate::mqtt::retained;
use crate::node::Node;
use crate::stream::epoch::{Epoch, Pending, Stored};
use crate::stream::format::{self, EpochId, REJECTED, Receipt};
use anyhow::Result;
use peat_cli::output::{printable, size, table};
use peat_names::stream::COLLECTION_PREFIX;
use peat_proto::sidecar::peat::node::v1::WatchRequest;
use std::collections::BTreeMap;

/// A batch that is older has not merely been caught on its way. In seconds.
const LEFTOVER_AGE: u64 = 30;

pub(super) async fn streams(config: &Config, node: &Node) -> Result<String> {
    let mut rows = Vec::new();
    let mut notes = Vec::new();
    for (direction, stream) in config.streams() {
        let epochs = epochs(node, stream, config.site.as_deref()).await?;
        for (id, epoch) in &epochs {
            rows.push(row(stream, id, epoch));
            let name = format!("{stream} {} {}:{}", id.site, id.writer, id.epoch);
            notes.extend(losses(epoch).iter().map(|loss| format!("{name}: {loss}")));
        }
        notes.extend(leftovers(config, direction, stream, &epochs));
        let quarantined: Pending = quarantine(config, node, stream).await?.values().map(Epoch::pending).sum();
        if let count @ 1.. = quarantined.messages {
            notes.push(format!(
                "{stream}: {count} messages are in the quarantine. `peat-bridge rejected {stream}` lists them."
            ));
        }
    }
    let table = table(["STREAM", "SITE", "WRITER", "DELIVERED", "LOST", "WAITING", "SIZE", "REJECTED"], &rows);
    Ok(notes.iter().fold(table, |text, note| text + "\n" + &printable(note)))
}

fn row(stream: &str, id: &EpochId, epoch: &Epoch) -> [String; 8] {
    let lost = epoch.receipt.as_ref().map_or(0, Receipt::lost);
    let rejected = epoch.receipt.as_ref().map_or(0, |receipt| receipt.rejected);
    let pending = epoch.pending();
    [
        stream.to_owned(),
        printable(&id.site),
        printable(&format!("{}:{}", id.writer, id.epoch)),
        epoch.next().saturating_sub(lost).saturating_sub(rejected).to_string(),
        match given_up(epoch) {
            0 => lost.to_string(),
            more => format!("up to {}", more.saturating_add(lost)),
        },
        pending.messages.to_string(),
        size(pending.bytes),
        rejected.to_string(),
    ]
}

/// The messages that the sender no longer has, and that no receipt mentions.
fn given_up(epoch: &Epoch) -> u64 {
    epoch.head.as_ref().map_or(0, |head| head.begin.saturating_sub(epoch.next()))
}

fn losses(epoch: &Epoch) -> Vec<String> {
    let mut losses = Vec::new();
    for gap in epoch.receipt.iter().flat_map(|receipt| &receipt.gaps) {
        let first = gap.numbers.start;
        losses.push(format!(
            "{} messages from number {first} are lost, because {}.",
            gap.count(),
            gap.loss.explanation()
        ));
    }
    if let Some(count @ 1..) = epoch.receipt.as_ref().map(|receipt| receipt.lost_unlisted) {
        // Only a sender writes a receipt that has losses and has passed no message.
        let reason = if epoch.next() == 0 {
            "were lost before the sender could store them. See the sender's log"
        } else {
            "were too large, invalid, expired, discarded, refused in part or in older gaps. See the receiver's log"
        };
        losses.push(format!("{count} messages {reason}."));
    }
    if let count @ 1.. = given_up(epoch) {
        losses.push(format!(
            "the sender has given up {count} messages without a receipt. Those that had not crossed are lost."
        ));
    }
    losses
}

/// Names the writers whose delivered batches stay, and at a hub the sites that do not take their messages.
fn leftovers(config: &Config, direction: Direction, stream: &str, epochs: &BTreeMap<EpochId, Epoch>) -> Vec<String> {
    let mut unfreed = BTreeMap::<String, u64>::new();
    let mut awaited = BTreeMap::<&String, u64>::new();
    for (id, epoch) in epochs {
        for batch in epoch.unfreed().filter(|batch| is_leftover(batch.content.time)) {
            *unfreed.entry(format!("{}:{}", id.site, id.writer)).or_default() += batch.charged_bytes();
        }
        let pending = epoch.pending();
        if direction == Direction::Send && config.site.is_none() && pending.oldest.is_some_and(is_leftover) {
            *awaited.entry(&id.site).or_default() += pending.messages;
        }
    }
    let unfreed = unfreed.iter().map(|(writer, bytes)| {
        let advice = format!("If it is retired, run `peat-bridge discard {stream} {writer}`.");
        format!("{stream}: {} of delivered messages stay until {writer} frees them. {advice}", size(*bytes))
    });
    let awaited = awaited.iter().map(|(site, count)| {
        let advice = format!("If it is retired or mistyped, run `peat-bridge discard {stream} {site}`.");
        format!("{stream}: {count} messages wait for {site}. {advice}")
    });
    unfreed.chain(awaited).collect()
}

/// Notes about retained values, and about batches in streams that the configuration lacks, as after a typo at either end.
pub(super) async fn stored(config: &Config, node: &Node) -> Result<Vec<String>> {
    let mut notes = Vec::new();
    for (stream, values) in stored_streams(config, node).await? {
        if !values.is_empty() {
            let counts = Vec::from_iter(values.iter().map(|(site, count)| format!("{site} ({count})"))).join(", ");
            notes.push(printable(&format!(
                "{stream}: retained values are kept of {counts}. For a retired or mistyped site, run \
                 `peat-bridge discard {stream} SITE`."
            )));
        }
        if is_configured(config, &stream) {
            continue;
        }
        let mut sites = BTreeMap::<String, (u64, u64)>::new();
        for (id, epoch) in epochs(node, &stream, config.site.as_deref()).await? {
            let (messages, bytes) = sites.entry(id.site).or_default();
            *messages += epoch.pending().messages;
            *bytes += epoch.batches.values().map(Stored::charged_bytes).sum::<u64>();
        }
        for (site, (messages, bytes)) in sites.into_iter().filter(|(_, (_, bytes))| *bytes > 0) {
            notes.push(printable(&format!(
                "{stream}: {messages} messages wait in this stream, which the configuration does not have. It takes {} of \
                 {site}. Unless another bridge has it, add a `send` and a `receive`, or run `peat-bridge discard {stream} {site}`.",
                size(bytes)
            )));
        }
    }
    Ok(notes)
}

/// Whether the configuration has `stream`. The stream of its rejected messages counts as part of a configured one.
fn is_configured(config: &Config, stream: &str) -> bool {
    config.streams().iter().any(|(_, known)| *known == stream || stream.strip_suffix(REJECTED) == Some(known))
}

/// The streams of the node, each with the number of retained values that this end keeps of each site.
async fn stored_streams(config: &Config, node: &Node) -> Result<BTreeMap<String, BTreeMap<String, u64>>> {
    let mut streams = BTreeMap::<String, BTreeMap<String, u64>>::new();
    let id_prefix = config.site.as_ref().map(|site| format!("{site}:")).unwrap_or_default();
    let own_prefix = format!("{}:", config.partition());
    node.snapshot(WatchRequest { id_prefix, omit_documents: true, ..Default::default() }, |event| {
        let Some(stream) = event.collection.strip_prefix(COLLECTION_PREFIX) else { return };
        let values = streams.entry(stream.to_owned()).or_default();
        if event.doc_id.starts_with(&own_prefix)
            && let Some(site) = retained::site_of(&event.doc_id)
        {
            *values.entry(site.to_owned()).or_default() += 1;
        }
    })
    .await?;
    Ok(streams)
}

/// Whether a batch from this time is too old to be merely on its way.
fn is_leftover(time: u64) -> bool {
    time.saturating_add(LEFTOVER_AGE) <= format::now()
}
