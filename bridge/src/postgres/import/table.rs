//! The import of one table: its phases, and the writes of its documents.

mod rows;
mod sweep;

use super::Worker;
use super::drift::DriftDetector;
use super::group::Group;
use super::marker::Marker;
use super::reasons::{UNKNOWN, WRITTEN};
use crate::config::postgres::Import;
use crate::postgres::database::COMPARISON_COOLDOWN_FACTOR;
use crate::postgres::source::{PAGE_ROWS, Source, Values};
use anyhow::Result;
use std::time::{Duration, SystemTime};
use sweep::Question;
use tokio::time::Instant;
use tracing::info;

/// `phase` is `copy`, `verify`, `sweep` or `follow`. `writes` counts the groups of documents, as the marker in the mesh does.
/// `sent` is one more while a group is on its way.
/// `is_owner`: `peat_rejects` has each document without a row that may be somebody else's.
/// `slot_position`: the import has confirmed no later position of the WAL.
pub(super) const IMPORTS: (&str, &str) = (
    "peat_imports",
    "slot text, table_name text, collection text NOT NULL, shape text NOT NULL, phase text NOT NULL, copied text[],
     writes bigint NOT NULL DEFAULT 0, sent bigint NOT NULL DEFAULT 0, is_owner boolean NOT NULL DEFAULT false,
     unconfirmed bigint NOT NULL DEFAULT 0, confirmed bigint NOT NULL DEFAULT 0, slot_position pg_lsn,
     PRIMARY KEY (slot, table_name)",
);

/// A table that is being filled again is compared again when it has been quiet for this long.
const RELOAD_PAUSE: Duration = Duration::from_secs(5);

enum Phase {
    /// Puts all rows after this one.
    Copy {
        after: Option<Values>,
        /// See [`Group::expects_equal`].
        expects_equal: bool,
    },
    /// Deletes the documents that have no row.
    Sweep {
        /// Whether the slot has been read since the first one.
        may_ask: bool,
    },
    /// Waits for the slot, whose changes may explain what the sweep has found.
    Settle,
    /// Waits for an administrator.
    Confirm(Question),
    Follow,
}

pub(super) struct Table {
    pub(super) source: Source,
    import: Import,
    phase: Phase,
    writes: i64,
    sent: i64,
    /// See [`Marker::began`].
    began: Option<SystemTime>,
    /// When a row has last changed, if that was after the last sweep.
    changed_at: Option<Instant>,
    drift: DriftDetector,
    /// Whether the collection was empty when this session began the comparison. It then has nothing to sweep.
    began_empty: bool,
    /// Each step of a comparison defers the next one that only the drift detector asks for.
    cooldown_until: Instant,
}

impl Table {
    pub(super) async fn open(worker: &Worker<'_>, source: Source, import: &Import) -> Result<Self> {
        let Worker { client, slot, .. } = worker;
        // What was somebody else's in another collection says nothing about this one.
        let open = "WITH forgotten AS (
                DELETE FROM peat_rejects WHERE table_name = $2
                    AND EXISTS (SELECT FROM peat_imports WHERE slot = $1 AND table_name = $2 AND collection <> $3))
            INSERT INTO peat_imports AS i (slot, table_name, collection, shape, phase) VALUES ($1, $2, $3, '', 'copy')
            ON CONFLICT (slot, table_name) DO UPDATE SET collection = $3,
                shape = CASE WHEN i.collection = $3 THEN i.shape ELSE '' END, is_owner = i.is_owner AND i.collection = $3
            RETURNING shape, phase, copied, writes, sent";
        let row = client.query_one(open, &[slot, &source.name, &source.collection]).await?;
        let phase = match row.try_get("phase")? {
            name @ ("copy" | "verify") => {
                Phase::Copy { after: row.try_get("copied")?, expects_equal: name == "verify" }
            }
            "follow" => Phase::Follow,
            _ => Phase::Sweep { may_ask: false },
        };
        let marker = Marker::read(worker, &source.collection).await?;
        let marker = marker.unwrap_or_else(|| Marker { began: Some(SystemTime::now()), ..Marker::default() });
        let mut table = Self {
            drift: DriftDetector::resume(worker, &source.name, &source.collection, &marker).await?,
            source,
            import: import.clone(),
            phase,
            writes: row.try_get("writes")?,
            sent: row.try_get("sent")?,
            began: marker.began,
            changed_at: None,
            began_empty: false,
            cooldown_until: Instant::now(),
        };
        if marker.id.is_some_and(|id| id != import.id) {
            // The copy adds a document for each one that goes, so a mistyped `id` would never delete more than half.
            table.disown(worker).await?;
        }
        table.observe(worker).await?;
        if row.try_get::<_, &str>("shape")? != table.source.shape {
            table.start_copy(worker, "it is new or has changed, or the slot was lost").await?;
        }
        Ok(table)
    }

    /// Goes on with a new shape that changes no document.
    pub(super) async fn adopt(&mut self, worker: &Worker<'_>, source: Source) -> Result<()> {
        let save = "UPDATE peat_imports SET shape = $3 WHERE slot = $1 AND table_name = $2";
        worker.client.execute(save, &[&worker.slot, &source.name, &source.shape]).await?;
        self.source = source;
        Ok(())
    }

    /// Starts a comparison for rows that may have changed without a message.
    pub(super) async fn start_copy(&mut self, worker: &Worker<'_>, reason: &str) -> Result<()> {
        self.start_comparison(worker, reason, false).await
    }

    async fn start_comparison(&mut self, worker: &Worker<'_>, reason: &str, expects_equal: bool) -> Result<()> {
        info!(route = worker.route.name, "{} is compared with the mesh, because {reason}", self.source.name);
        let start = "WITH forgotten AS (
                DELETE FROM peat_rejects WHERE table_name = $2 AND reason NOT IN ($5, $6) AND (key IS NULL OR NOT $4))
            UPDATE peat_imports
            SET shape = $3, phase = CASE WHEN $4 THEN 'verify' ELSE 'copy' END, copied = NULL, unconfirmed = 0, confirmed = 0
            WHERE slot = $1 AND table_name = $2";
        let Source { name, shape, .. } = &self.source;
        worker.client.execute(start, &[&worker.slot, name, shape, &expects_equal, &WRITTEN, &UNKNOWN]).await?;
        self.phase = Phase::Copy { after: None, expects_equal };
        self.drift.is_in_doubt = false;
        self.began_empty = worker.node.list(&self.source.collection, "", Vec::new()).await?.documents.is_empty();
        self.commit(worker, Group::default()).await
    }

    /// Lets the drift detector find the documents that others have written since.
    async fn observe(&mut self, worker: &Worker<'_>) -> Result<()> {
        if !self.drift.read(worker).await? {
            self.disown(worker).await?;
        }
        Ok(())
    }

    /// Makes the next sweep ask before it deletes any document.
    async fn disown(&self, worker: &Worker<'_>) -> Result<()> {
        let disown = "UPDATE peat_imports SET is_owner = false WHERE slot = $1 AND table_name = $2";
        Ok(worker.client.execute(disown, &[&worker.slot, &self.source.name]).await.map(drop)?)
    }

    /// Notices a restore of either side, a confirmation, a corrected table, and changes by others.
    pub(super) async fn check(&mut self, worker: &Worker<'_>) -> Result<()> {
        self.observe(worker).await?;
        let writes = Marker::read(worker, &self.source.collection).await?.map(|marker| marker.writes);
        // After a crash the mesh may be one group ahead, which the slot or the copy then repeats.
        if writes != Some(self.writes) && writes != Some(self.sent) {
            return self.start_copy(worker, "the mesh does not have what was last written to it").await;
        }
        let is_cooldown_over = Instant::now() >= self.cooldown_until;
        if let Phase::Confirm(question) = &self.phase {
            let query = "SELECT FROM peat_imports WHERE slot = $1 AND table_name = $2 AND confirmed >= $3";
            let confirmation =
                worker.client.query_opt(query, &[&worker.slot, &self.source.name, &question.count()]).await?;
            // A change of a row may have answered the question.
            let may_be_answered = self.changed_at.is_some_and(|at| is_cooldown_over || at.elapsed() >= RELOAD_PAUSE);
            if confirmation.is_some() || may_be_answered && !self.drift.is_in_doubt {
                self.phase = Phase::Sweep { may_ask: true };
            }
        }
        if self.drift.is_in_doubt && is_cooldown_over && !self.is_comparing() {
            let reason = "the node is another one, or somebody else may have changed its documents";
            self.start_comparison(worker, reason, true).await
        } else if self.drift.is_unsaved() {
            self.commit(worker, Group::default()).await
        } else {
            Ok(())
        }
    }

    /// The slot has no earlier change any more.
    pub(super) fn end_settling(&mut self) {
        if matches!(self.phase, Phase::Settle) {
            self.phase = Phase::Sweep { may_ask: true };
        }
    }

    /// Whether a further comparison is due.
    pub(super) const fn is_in_doubt(&self) -> bool {
        self.drift.is_in_doubt || matches!(self.phase, Phase::Settle)
    }

    pub(super) const fn is_comparing(&self) -> bool {
        matches!(self.phase, Phase::Copy { .. } | Phase::Sweep { .. })
    }

    /// What an administrator must decide.
    pub(super) fn question(&self) -> Option<String> {
        let Phase::Confirm(question) = &self.phase else { return None };
        Some(question.text(&self.source, &self.import.table))
    }

    /// Makes one step of a comparison.
    pub(super) async fn compare_some(&mut self, worker: &Worker<'_>) -> Result<()> {
        let began = Instant::now();
        match &self.phase {
            Phase::Copy { after, expects_equal } => {
                let expects_equal = *expects_equal;
                let last = self.copy_pages(worker, after.clone(), expects_equal).await?;
                let save = "UPDATE peat_imports SET copied = $3::text[], phase = CASE WHEN $3 IS NULL THEN 'sweep' ELSE phase END
                    WHERE slot = $1 AND table_name = $2";
                worker.client.execute(save, &[&worker.slot, &self.source.name, &last]).await?;
                self.phase = if last.is_some() {
                    Phase::Copy { after: last, expects_equal }
                } else {
                    Phase::Sweep { may_ask: false }
                };
            }
            Phase::Sweep { may_ask } => self.sweep(worker, *may_ask).await?,
            Phase::Settle | Phase::Confirm(_) | Phase::Follow => {}
        }
        self.cooldown_until = self.cooldown_until.max(began) + began.elapsed() * COMPARISON_COOLDOWN_FACTOR;
        Ok(())
    }

    pub(super) async fn retry_rejects(&mut self, worker: &Worker<'_>) -> Result<()> {
        let mut after = String::new();
        loop {
            let query = "SELECT id, key FROM peat_rejects WHERE table_name = $1 AND id >= $2 AND key IS NOT NULL ORDER BY id LIMIT $3";
            let rows = worker.client.query(query, &[&self.source.name, &after, &(PAGE_ROWS as i64)]).await?;
            let Some(last) = rows.last() else { return Ok(()) };
            // The next text in the order of bytes.
            after = format!("{}\u{1}", last.try_get::<_, &str>("id")?);
            let stale = rows.iter().map(|row| row.try_get("key")).collect::<Result<_, _>>()?;
            self.refresh(worker, stale).await?;
        }
    }

    async fn commit_if_full(&mut self, worker: &Worker<'_>, group: &mut Group) -> Result<()> {
        if group.is_full() {
            let next = Group::expecting_equal(group.expects_equal);
            self.commit(worker, std::mem::replace(group, next)).await?;
        }
        Ok(())
    }

    /// Returns once the group is on a volume, and its rejected rows are in `peat_rejects`.
    async fn commit(&mut self, worker: &Worker<'_>, mut group: Group) -> Result<()> {
        let Source { name, collection, is_restricted, .. } = &self.source;
        self.drift.foreign.protect(worker, collection, &mut group).await?;
        let writes = self.writes + 1;
        let announce = "UPDATE peat_imports SET sent = $3 WHERE slot = $1 AND table_name = $2";
        worker.client.execute(announce, &[&worker.slot, name, &writes]).await?;
        self.sent = writes;
        let marker = Marker {
            began: self.began,
            writes,
            id: Some(self.import.id.clone()),
            token: self.drift.save(),
            is_in_doubt: self.drift.is_in_doubt,
            is_alone: group.edits.is_empty(),
            is_restricted: *is_restricted,
        };
        let versions = group.send(worker, marker.edit(worker, collection)?).await?;
        let is_due = self.drift.expect(versions);
        group.record(worker, name, writes).await?;
        self.writes = writes;
        if is_due { self.observe(worker).await } else { Ok(()) }
    }
}
