//! The end of a comparison: deletes the documents that have no row, or asks first.

use super::{Phase, Table};
use crate::node;
use crate::postgres::import::Worker;
use crate::postgres::import::group::Group;
use crate::postgres::source::{PAGE_ROWS, Source};
use anyhow::Result;
use tracing::info;

const SWEEP_TABLES: &str = r#"
    DROP TABLE IF EXISTS pg_temp.present_ids, pg_temp.surplus_ids;
    CREATE TEMPORARY TABLE present_ids (id text COLLATE "C" PRIMARY KEY);
    CREATE TEMPORARY TABLE surplus_ids (id text COLLATE "C" PRIMARY KEY)"#;

/// Numbers of documents.
pub(super) struct Question {
    total: i64,
    /// Those without a row.
    surplus: i64,
    /// Those that differ from their rows, and may be somebody else's.
    differing: i64,
}

impl Question {
    pub(super) const fn count(&self) -> i64 {
        self.surplus + self.differing
    }

    /// `table`: as the configuration names it.
    pub(super) fn text(&self, source: &Source, table: &str) -> String {
        let Self { total, surplus, differing } = self;
        let Source { name, collection, .. } = source;
        let command = format!("run `peat-bridge confirm-deletes {table}`");
        let without_row = format!("{surplus} of the {total} documents of {collection} have no row in {name}");
        let foreign = "may be somebody else's: see peat_rejects";
        match (surplus, differing) {
            (_, 0) => format!("{without_row}. To delete them, {command}"),
            (0, _) => format!(
                "{differing} documents of {collection} differ from their rows in {name}, and {foreign}. To replace them, {command}"
            ),
            _ => format!(
                "{without_row}. {differing} others differ from their rows, and {foreign}. To delete and replace them, {command}"
            ),
        }
    }
}

impl Table {
    /// A missing row is one signal, and a mistyped name or an empty restore gives it for every document.
    pub(super) async fn sweep(&mut self, worker: &Worker<'_>, may_ask: bool) -> Result<()> {
        self.changed_at = None;
        self.observe(worker).await?;
        if self.began_empty && !self.drift.is_in_doubt && self.drift.foreign.is_empty(worker).await? {
            return self.follow(worker, 0).await;
        }
        self.trim_rejected(worker).await?;
        let (surplus, total) = self.find_surplus(worker).await?;
        let (differing, foreign_surplus) = self.find_foreign(worker).await?;
        let is_unusual = 2 * surplus > total;
        let question = Question { total, surplus: if is_unusual { surplus } else { foreign_surplus }, differing };
        if question.count() > 0 && !may_ask {
            self.phase = Phase::Settle;
            return Ok(());
        }
        let ask = "UPDATE peat_imports SET unconfirmed = $3 WHERE slot = $1 AND table_name = $2 RETURNING confirmed";
        let answer = worker.client.query_one(ask, &[&worker.slot, &self.source.name, &question.count()]).await?;
        if question.count() > answer.try_get(0)? {
            if !is_unusual {
                self.drift.foreign.spare(worker).await?;
                self.delete_surplus(worker).await?;
            }
            self.phase = Phase::Confirm(question);
            return Ok(());
        }
        self.drift.foreign.release(worker).await?;
        self.delete_surplus(worker).await?;
        if differing > 0 {
            return self.start_copy(worker, "its rows may now replace the documents that differ").await;
        }
        self.follow(worker, surplus).await
    }

    /// Returns how many documents may be somebody else's: those with a row, and those without.
    async fn find_foreign(&mut self, worker: &Worker<'_>) -> Result<(i64, i64)> {
        self.drift.foreign.forget_missing(worker).await?;
        self.observe(worker).await?;
        let Worker { client, slot, .. } = worker;
        let is_owner = "SELECT FROM peat_imports WHERE slot = $1 AND table_name = $2 AND is_owner";
        if client.query_opt(is_owner, &[slot, &self.source.name]).await?.is_none() {
            self.drift.foreign.add_surplus(worker).await?;
            let own = "UPDATE peat_imports SET is_owner = true WHERE slot = $1 AND table_name = $2";
            client.execute(own, &[slot, &self.source.name]).await?;
        }
        self.drift.foreign.count(worker).await
    }

    /// Ends the comparison.
    async fn follow(&mut self, worker: &Worker<'_>, deletes: i64) -> Result<()> {
        let name = &self.source.name;
        let done = "UPDATE peat_imports SET phase = 'follow', is_owner = true, unconfirmed = 0, confirmed = 0
            WHERE slot = $1 AND table_name = $2";
        worker.client.execute(done, &[&worker.slot, name]).await?;
        info!(route = worker.route.name, "{name} and the mesh are equal, after {deletes} deletes");
        self.phase = Phase::Follow;
        Ok(())
    }

    async fn delete_surplus(&mut self, worker: &Worker<'_>) -> Result<()> {
        let take = "DELETE FROM surplus_ids WHERE id IN (SELECT id FROM surplus_ids LIMIT $1) RETURNING id";
        while let rows @ [_, ..] = &worker.client.query(take, &[&(PAGE_ROWS as i64)]).await?[..] {
            let mut group = Group::default();
            for row in rows {
                group.add(node::delete(&self.source.collection, row.try_get(0)?, None), None);
            }
            self.commit(worker, group).await?;
        }
        Ok(())
    }

    /// Fills `surplus_ids`. Returns their number, and that of all documents. A row that comes meanwhile is in the slot.
    async fn find_surplus(&self, worker: &Worker<'_>) -> Result<(i64, i64)> {
        worker.client.batch_execute(SWEEP_TABLES).await?;
        self.source.collect_ids(worker.client).await?;
        let mut surplus = 0;
        let mut total = 0;
        let mut token = Vec::new();
        loop {
            let page = worker.node.list(&self.source.collection, "", token).await?;
            let ids: Vec<&String> = page.documents.iter().map(|document| &document.doc_id).collect();
            let insert = "INSERT INTO surplus_ids SELECT id FROM unnest($1::text[]) AS d (id)
                WHERE NOT EXISTS (SELECT FROM present_ids AS p WHERE p.id = d.id OFFSET 0)";
            surplus += worker.client.execute(insert, &[&ids]).await?.cast_signed();
            total += ids.len() as i64;
            token = page.next_page_token;
            if token.is_empty() {
                return Ok((surplus, total));
            }
        }
    }
}
