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
    pub(super) async fn sweep(&mut self, worker: &Worker<'_>) -> Result<()> {
        let Worker { client, slot, .. } = worker;
        let name = self.source.name.clone();
        self.changed_at = None;
        let (surplus, total) = self.find_surplus(worker).await?;
        self.witness.foreign.forget_missing(worker).await?;
        self.observe(worker).await?;
        let (differing, foreign_surplus) = self.witness.foreign.count(worker).await?;
        let question = Question { total, surplus, differing };
        let state = "UPDATE peat_imports SET unconfirmed = $3 WHERE slot = $1 AND table_name = $2 RETURNING is_owner, confirmed";
        let state = client.query_one(state, &[slot, &name, &question.count()]).await?;
        let are_own = state.try_get::<_, bool>("is_owner")? && differing == 0 && foreign_surplus == 0;
        let is_usual = are_own && 2 * surplus <= total;
        if !is_usual && question.count() > state.try_get("confirmed")? {
            self.phase = Phase::Confirm(question);
            return Ok(());
        }
        self.witness.foreign.release(worker).await?;
        self.delete_surplus(worker).await?;
        if differing > 0 {
            return self.start_copy(worker, "its rows may now replace the documents that differ").await;
        }
        let done = "UPDATE peat_imports SET phase = 'follow', is_owner = true, unconfirmed = 0, confirmed = 0
            WHERE slot = $1 AND table_name = $2";
        client.execute(done, &[slot, &name]).await?;
        info!(route = worker.route.name, "{name} and the mesh are equal, after {surplus} deletes");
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
