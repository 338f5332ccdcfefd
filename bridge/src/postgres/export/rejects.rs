//! Tries the rejected documents of an export again, because a constraint or a key may have changed.

use super::Exporter;
use crate::postgres::database::REJECTS_INTERVAL;
use crate::postgres::rows::{Changes, Target};
use anyhow::Result;
use std::time::Duration;
use tokio_postgres::{Client, Transaction};

/// The pause after a document that is rejected again, so that many of them cost little.
const REJECT_PAUSE: Duration = Duration::from_millis(20);

/// The most conflicting documents that are tried together, and the most of those that are also tried in pairs.
const MAX_CONFLICTS: usize = 50;
const MAX_PAIRED: usize = 20;

/// One pass through the rejected documents.
#[derive(Default)]
pub(super) struct Round {
    /// The id of the last one that was tried alone.
    last: String,
    /// Those that may be valid together with others, such as two that refer to each other.
    conflicts: Vec<String>,
    /// The groups of them that are still to be tried, the next one last.
    groups: Vec<Vec<String>>,
}

impl Round {
    /// Makes one attempt. Returns the pause before the next one.
    pub(super) async fn step(&mut self, exporter: &Exporter, client: &mut Client, target: &Target) -> Result<Duration> {
        if let Some(ids) = self.groups.pop() {
            retry_together(exporter, client, target, &ids).await?;
            return Ok(if self.groups.is_empty() { REJECTS_INTERVAL } else { REJECT_PAUSE });
        }
        let query = "SELECT id FROM peat_rejects WHERE table_name = $1 AND id > $2 ORDER BY id LIMIT 1";
        let Some(reject) = client.query_opt(query, &[&target.name, &self.last]).await? else {
            self.last.clear();
            self.groups = groups(std::mem::take(&mut self.conflicts));
            return Ok(if self.groups.is_empty() { REJECTS_INTERVAL } else { Duration::ZERO });
        };
        self.last = reject.try_get(0)?;
        let ids = [self.last.clone()];
        let Some(changes) = present_changes(exporter, client, target, &ids).await? else { return Ok(REJECT_PAUSE) };
        let mut transaction = client.transaction().await?;
        let Some(rejected) = target.apply(&mut transaction, changes).await?.rejected.pop() else {
            settle(exporter, transaction, target, &ids).await?;
            return Ok(Duration::ZERO);
        };
        transaction.rollback().await?;
        if rejected.is_conflict && self.conflicts.len() < MAX_CONFLICTS {
            self.conflicts.push(rejected.id);
        }
        Ok(REJECT_PAUSE)
    }
}

/// All together, and then in pairs, because one of them may be invalid for good.
fn groups(conflicts: Vec<String>) -> Vec<Vec<String>> {
    let mut groups = Vec::new();
    let paired = &conflicts[..conflicts.len().min(MAX_PAIRED)];
    for (index, one) in paired.iter().enumerate() {
        groups.extend(paired[..index].iter().map(|other| vec![other.clone(), one.clone()]));
    }
    if conflicts.len() > 2 {
        groups.push(conflicts);
    }
    groups
}

async fn retry_together(exporter: &Exporter, client: &mut Client, target: &Target, ids: &[String]) -> Result<()> {
    let Some(changes) = present_changes(exporter, client, target, ids).await? else { return Ok(()) };
    let mut transaction = client.transaction().await?;
    if target.apply_together(&mut transaction, changes).await? {
        settle(exporter, transaction, target, ids).await
    } else {
        Ok(transaction.rollback().await?)
    }
}

/// What the mesh has of these documents now. None if one is no longer rejected, or the node does not know it.
async fn present_changes(
    exporter: &Exporter,
    client: &Client,
    target: &Target,
    ids: &[String],
) -> Result<Option<Changes>> {
    let query =
        "SELECT doc, coalesce(written, rejected_at) AS written FROM peat_rejects WHERE table_name = $1 AND id = $2";
    let mut changes = Changes::default();
    for id in ids {
        let Some(reject) = client.query_opt(query, &[&target.name, id]).await? else { return Ok(None) };
        let Some(event) = exporter.node.last_event(&exporter.export.collection, id).await? else { return Ok(None) };
        if event.expired
            && let Some(json) = reject.try_get("doc")?
        {
            changes.add_rejected(id.clone(), json, reject.try_get("written")?);
        }
        changes.add(event, true);
    }
    Ok(Some(changes))
}

async fn settle(exporter: &Exporter, transaction: Transaction<'_>, target: &Target, ids: &[String]) -> Result<()> {
    let delete = "DELETE FROM peat_rejects WHERE table_name = $1 AND id = ANY($2)";
    transaction.execute(delete, &[&target.name, &ids]).await?;
    transaction.commit().await?;
    exporter.status.route.carried.inc_by(ids.len() as u64);
    Ok(())
}
