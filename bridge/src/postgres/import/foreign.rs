//! The documents of an imported collection that may be somebody else's. Each may be the only copy of its data.
//!
//! They are rows of `peat_rejects`, so they outlast the bridge, and an administrator sees their ids. The import neither
//! replaces nor deletes one until it is confirmed, or equals its row.

use super::Worker;
use super::group::Group;
use super::reasons::{UNKNOWN, WRITTEN};
use crate::node;
use crate::postgres::json;
use anyhow::Result;
use std::collections::{BTreeMap, VecDeque};

/// Parts of the statements about them.
const ENTRIES: &str = "peat_rejects AS r WHERE table_name = $1 AND reason IN ($2, $3)";
const HAS_ROW: &str = "EXISTS (SELECT FROM present_ids AS p WHERE p.id = r.id OFFSET 0)";
const IS_SURPLUS: &str = "EXISTS (SELECT FROM surplus_ids AS s WHERE s.id = r.id OFFSET 0)";

pub(super) struct Foreign {
    /// The name of the table.
    table: String,
    /// False if the drift detector has seen none, which saves a query for each group.
    may_have_any: bool,
}

impl Foreign {
    pub(super) async fn open(worker: &Worker<'_>, table: &str) -> Result<Self> {
        let query = "SELECT FROM peat_rejects WHERE table_name = $1 AND reason = $2 LIMIT 1";
        let may_have_any = worker.client.query_opt(query, &[&table, &WRITTEN]).await?.is_some();
        Ok(Self { table: table.to_owned(), may_have_any })
    }

    pub(super) async fn add(&mut self, worker: &Worker<'_>, ids: &[String]) -> Result<()> {
        self.may_have_any |= !ids.is_empty();
        self.insert(worker, ids, WRITTEN).await
    }

    pub(super) async fn add_unknown(&self, worker: &Worker<'_>, ids: &[String]) -> Result<()> {
        self.insert(worker, ids, UNKNOWN).await
    }

    pub(super) async fn is_empty(&self, worker: &Worker<'_>) -> Result<bool> {
        let query = format!("SELECT FROM {ENTRIES} LIMIT 1");
        Ok(worker.client.query_opt(&query, &[&self.table, &WRITTEN, &UNKNOWN]).await?.is_none())
    }

    async fn insert(&self, worker: &Worker<'_>, ids: &[String], reason: &str) -> Result<()> {
        // PostgreSQL has no such text, so no row has such an id.
        let ids: Vec<&String> = ids.iter().filter(|id| !id.contains('\0')).collect();
        if !ids.is_empty() {
            let insert = "INSERT INTO peat_rejects (table_name, id, reason) SELECT DISTINCT $1, unnest($2::text[]), $3
                ON CONFLICT (table_name, id) DO UPDATE SET reason = $3 WHERE $3 = $4";
            worker.client.execute(insert, &[&self.table, &ids, &reason, &WRITTEN]).await?;
        }
        Ok(())
    }

    /// Takes from a group the edits that would change a document of somebody else.
    pub(super) async fn protect(&self, worker: &Worker<'_>, collection: &str, group: &mut Group) -> Result<()> {
        if group.edits.is_empty() || !self.may_have_any && !group.expects_equal {
            return Ok(());
        }
        let ids: Vec<&String> = group.edits.iter().map(|(edit, _)| &edit.doc_id).collect();
        let query = "SELECT id, reason = $3 FROM peat_rejects WHERE table_name = $1 AND id = ANY($2) AND reason <> $4";
        let mut is_written_by_others = BTreeMap::<String, bool>::new();
        for row in worker.client.query(query, &[&self.table, &ids, &WRITTEN, &UNKNOWN]).await? {
            is_written_by_others.insert(row.try_get(0)?, row.try_get(1)?);
        }
        // The document of a rejected row is an earlier one, so it is not expected to be equal.
        let is_examined = |id: &String| is_written_by_others.get(id).copied().unwrap_or(group.expects_equal);
        let (mut examined, others): (VecDeque<_>, VecDeque<_>) =
            std::mem::take(&mut group.edits).into_iter().partition(|(edit, _)| is_examined(&edit.doc_id));
        group.edits.extend(others);
        let mut differing = Vec::new();
        while !examined.is_empty() {
            let ids = Vec::from_iter(examined.iter().map(|(edit, _)| edit.doc_id.clone()));
            let stored = worker.node.read_some_json(collection, &ids).await?;
            for ((edit, values), stored) in examined.drain(..stored.len()).zip(stored) {
                match stored {
                    None => group.edits.push((edit, values)),
                    Some(stored) if node::json_of(&edit).is_some_and(|row| json::is_same(row, &stored)) => {
                        group.accepted.push(edit.doc_id);
                    }
                    Some(_) if is_written_by_others.contains_key(&edit.doc_id) => {}
                    Some(_) => differing.push(edit.doc_id),
                }
            }
        }
        self.insert(worker, &differing, UNKNOWN).await
    }

    /// Forgets those that have neither a document nor a row. It needs the temporary tables of a sweep, as do the next four.
    pub(super) async fn forget_missing(&self, worker: &Worker<'_>) -> Result<()> {
        self.forget(worker, &format!("NOT ({HAS_ROW} OR {IS_SURPLUS})")).await
    }

    /// Adds all documents without a row.
    pub(super) async fn add_surplus(&self, worker: &Worker<'_>) -> Result<()> {
        let insert = "INSERT INTO peat_rejects (table_name, id, reason) SELECT $1, id, $2 FROM surplus_ids ON CONFLICT DO NOTHING";
        worker.client.execute(insert, &[&self.table, &UNKNOWN]).await?;
        Ok(())
    }

    /// Takes them out of the documents that are to be deleted.
    pub(super) async fn spare(&self, worker: &Worker<'_>) -> Result<()> {
        let delete = format!("DELETE FROM surplus_ids WHERE id IN (SELECT id FROM {ENTRIES})");
        worker.client.execute(&delete, &[&self.table, &WRITTEN, &UNKNOWN]).await?;
        Ok(())
    }

    /// How many of them have a row, and how many have none.
    pub(super) async fn count(&self, worker: &Worker<'_>) -> Result<(i64, i64)> {
        let query =
            format!("SELECT count(*) FILTER (WHERE {HAS_ROW}), count(*) FILTER (WHERE {IS_SURPLUS}) FROM {ENTRIES}");
        let row = worker.client.query_one(&query, &[&self.table, &WRITTEN, &UNKNOWN]).await?;
        Ok((row.try_get(0)?, row.try_get(1)?))
    }

    /// Gives up those that were counted.
    pub(super) async fn release(&self, worker: &Worker<'_>) -> Result<()> {
        self.forget(worker, &format!("({HAS_ROW} OR {IS_SURPLUS})")).await
    }

    async fn forget(&self, worker: &Worker<'_>, condition: &str) -> Result<()> {
        let delete = format!("DELETE FROM {ENTRIES} AND {condition}");
        worker.client.execute(&delete, &[&self.table, &WRITTEN, &UNKNOWN]).await?;
        Ok(())
    }
}
