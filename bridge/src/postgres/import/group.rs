//! Edits on their way to the node, and the rows that have none.

use super::Worker;
use super::reasons::WRITTEN;
use crate::node::{self, MAX_EDITS, NO_VOLUME};
use crate::postgres::source::{PAGE_ROWS, Values};
use anyhow::{Context as _, Result, bail};
use futures::future::try_join_all;
use peat_proto::sidecar::peat::node::v1::Edit;
use std::collections::BTreeMap;

/// A group is full at this many bytes of JSON.
const CALL_BYTES: usize = 1 << 20;

const MAX_ID_BYTES: usize = 1024;

/// A row that has no document.
struct Reject {
    reason: String,
    /// None for a document whose row is unknown.
    values: Option<Values>,
}

#[derive(Default)]
pub(super) struct Group {
    pub(super) edits: Vec<(Edit, Option<Values>)>,
    /// Whether the rows have not changed since the import wrote their documents, as far as it knows.
    pub(super) expects_equal: bool,
    /// Whether its rows stay rejected, although their documents are written.
    pub(super) keeps_rejects: bool,
    /// The ids whose documents are right.
    pub(super) accepted: Vec<String>,
    rejected: BTreeMap<String, Reject>,
    bytes: usize,
}

impl Group {
    pub(super) fn expecting_equal(expects_equal: bool) -> Self {
        Self { expects_equal, ..Self::default() }
    }

    pub(super) fn add(&mut self, edit: Edit, values: Option<Values>) {
        self.bytes += edit.doc_id.len() + node::json_of(&edit).map_or(0, str::len);
        self.edits.push((edit, values));
    }

    pub(super) fn reject(&mut self, id: String, reason: &str, values: Option<Values>) {
        self.rejected.insert(short(id), Reject { reason: reason.replace('\0', ""), values });
    }

    pub(super) const fn is_full(&self) -> bool {
        self.bytes >= CALL_BYTES || self.edits.len() > PAGE_ROWS
    }

    /// Returns the versions of the edits, once they are on a volume.
    ///
    /// A refused edit is its row's fault only if the node takes others. So a refused `marker` fails the whole group.
    pub(super) async fn send(&mut self, worker: &Worker<'_>, marker: Edit) -> Result<Vec<Vec<u8>>> {
        let mut edits = Vec::new();
        let mut rows = Vec::new();
        for (edit, values) in std::mem::take(&mut self.edits) {
            rows.push((edit.doc_id.clone(), values));
            edits.push(edit);
        }
        edits.push(marker);
        // The node decodes one call while it commits another.
        let mut calls = Vec::new();
        while !edits.is_empty() {
            let rest = edits.split_off(edits.len().min(MAX_EDITS));
            calls.push(worker.node.write_durably(&worker.info, std::mem::replace(&mut edits, rest)));
        }
        let mut results = Vec::new();
        for answer in try_join_all(calls).await? {
            results.extend(answer.context(NO_VOLUME)?);
        }
        if let Some(reason) = results.get(rows.len()).and_then(node::refusal) {
            bail!("the node refuses writes: {reason}");
        }
        let mut versions = Vec::new();
        for ((id, values), result) in rows.into_iter().zip(results) {
            match node::refusal(&result) {
                Some(reason) if result.error.code == "UNAVAILABLE" => bail!("the node cannot write: {reason}"),
                Some(reason) => self.reject(id, reason, values),
                // A delete has found no document.
                None if result.version.is_empty() => self.accepted.push(id),
                None => {
                    worker.route.carried.inc();
                    self.accepted.push(id);
                    versions.push(result.version);
                }
            }
        }
        Ok(versions)
    }

    /// Updates the rows of `table` in `peat_rejects`, and its count of groups.
    pub(super) async fn record(self, worker: &Worker<'_>, table: &str, writes: i64) -> Result<()> {
        let accepted = if self.keeps_rejects { Vec::new() } else { self.accepted.into_iter().map(short).collect() };
        let save = "WITH settled AS (DELETE FROM peat_rejects WHERE table_name = $2 AND id = ANY($4))
            UPDATE peat_imports SET writes = $3 WHERE slot = $1 AND table_name = $2";
        worker.client.execute(save, &[&worker.slot, &table, &writes, &accepted]).await?;
        for (id, Reject { reason, values }) in self.rejected {
            let insert = "INSERT INTO peat_rejects AS r (table_name, id, reason, key) VALUES ($1, $2, $3, $4)
                ON CONFLICT (table_name, id) DO UPDATE SET reason = CASE r.reason WHEN $5 THEN $5 ELSE $3 END, key = $4
                WHERE r.reason NOT IN ($3, $5) OR r.key IS DISTINCT FROM $4";
            if worker.client.execute(insert, &[&table, &id, &reason, &values, &WRITTEN]).await? > 0 {
                worker.route.reject(format_args!("the row `{id}` of {table}"), &reason);
            }
        }
        Ok(())
    }
}

pub(super) const fn is_id(id: &str) -> bool {
    !id.is_empty() && id.len() <= MAX_ID_BYTES
}

/// The beginning of an id that is too long for the index of `peat_rejects`.
fn short(mut id: String) -> String {
    id.truncate(id.floor_char_boundary(2 * MAX_ID_BYTES));
    id
}
