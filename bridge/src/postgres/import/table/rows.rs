//! Reads rows and writes their documents. A row that the server cannot read is found by halving, and rejected alone.

use super::Table;
use crate::node;
use crate::postgres::database::{error_class, fault_of_a_row};
use crate::postgres::import::Worker;
use crate::postgres::import::group::{Group, is_id};
use crate::postgres::json::{only_fields, quote_long_numbers};
use crate::postgres::source::{Content, Values};
use anyhow::Result;
use futures::TryStreamExt as _;
use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;
use tokio::time::Instant;
use tokio_postgres::RowStream;

/// How often a copy saves its position.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(1);

/// The class of SQLSTATE for a text that does not fit its type.
const INVALID_VALUE: &str = "22";

/// The rows that were read for some keys.
#[derive(Default)]
struct Found {
    /// The edits that are not sent yet.
    group: Group,
    /// The rows that have an edit, or are rejected.
    chosen: BTreeSet<Values>,
    /// The last row, chosen or not.
    last: Option<Values>,
}

impl Table {
    /// Puts the rows after `after` for about [`CHECKPOINT_INTERVAL`]. Returns the last one, or none at the end of the
    /// table.
    ///
    /// The server reads the next page while the node writes this one. No such page outlasts the step, because it would
    /// then undo a later change from the slot.
    pub(super) async fn copy_pages(
        &mut self,
        worker: &Worker<'_>,
        mut after: Option<Values>,
        expects_equal: bool,
    ) -> Result<Option<Values>> {
        let pause_at = Instant::now() + CHECKPOINT_INTERVAL;
        let mut rows = self.source.page(worker.reader, after.as_ref(), Content::Document).await;
        loop {
            let Found { group, last, .. } = self.put_page(worker, rows, after.as_ref(), expects_equal).await?;
            if last.is_none() || Instant::now() >= pause_at {
                self.commit(worker, group).await?;
                return Ok(last);
            }
            after = last;
            rows = self.source.page(worker.reader, after.as_ref(), Content::Document).await;
            self.commit(worker, group).await?;
        }
    }

    /// `rows`: the page after `after`.
    async fn put_page(
        &mut self,
        worker: &Worker<'_>,
        rows: Result<RowStream>,
        after: Option<&Values>,
        expects_equal: bool,
    ) -> Result<Found> {
        let mut found = Found { group: Group::expecting_equal(expects_equal), ..Found::default() };
        match self.put_rows(worker, rows, &mut found).await {
            Err(error) if fault_of_a_row(&error).is_some() => {
                let keys = keys(self.source.page(worker.reader, after, Content::Nothing).await?).await?;
                self.put_keys(worker, &keys, &mut found).await?;
                found.last = keys.into_iter().next_back();
            }
            result => result?,
        }
        Ok(found)
    }

    /// Makes the documents of these keys equal to their rows.
    pub(in crate::postgres::import) async fn refresh(&mut self, worker: &Worker<'_>, stale: Vec<Values>) -> Result<()> {
        self.observe(worker).await?;
        let mut found = Found::default();
        match self.put_keys(worker, &stale, &mut found).await {
            Err(error) if error.downcast_ref().and_then(error_class) == Some(INVALID_VALUE) => {
                return self.start_copy(worker, "an earlier key does not fit the present type of its column").await;
            }
            result => result?,
        }
        self.changed_at = Some(Instant::now());
        let Found { mut group, chosen, .. } = found;
        for values in stale.into_iter().filter(|values| !chosen.contains(values)) {
            let id = self.source.template.id(&values);
            // Such an id may be that of another row.
            if self.source.template.fault(&values).is_some() || !is_id(&id) {
                group.accepted.push(id);
            } else {
                group.add(node::delete(&self.source.collection, id, None), Some(values));
                self.commit_if_full(worker, &mut group).await?;
            }
        }
        self.commit(worker, group).await
    }

    /// A rejected row keeps its earlier document, but not the columns that are no longer chosen.
    pub(super) async fn trim_rejected(&mut self, worker: &Worker<'_>) -> Result<()> {
        let query =
            "SELECT id FROM peat_rejects WHERE table_name = $1 AND id > $2 AND key IS NOT NULL ORDER BY id LIMIT 100";
        let mut after = String::new();
        loop {
            let rows = worker.client.query(query, &[&self.source.name, &after]).await?;
            let ids: Vec<String> = rows.iter().map(|row| row.try_get(0)).collect::<Result<_, _>>()?;
            if ids.is_empty() {
                return Ok(());
            }
            let documents = worker.node.read_some_json(&self.source.collection, &ids).await?;
            let mut group = Group::default();
            group.keeps_rejects = true;
            for (id, json) in ids.into_iter().zip(documents) {
                if let Some(trimmed) = json.and_then(|json| only_fields(&json, &self.source.field_names)) {
                    group.add(node::put(&self.source.collection, id.clone(), trimmed), None);
                }
                after = id;
            }
            if !group.edits.is_empty() {
                self.commit(worker, group).await?;
            }
        }
    }

    /// Fails if a key itself is refused, or the table as a whole.
    async fn put_keys(&mut self, worker: &Worker<'_>, all: &[Values], found: &mut Found) -> Result<()> {
        let mut parts = vec![all];
        while let Some(part) = parts.pop() {
            let rows = self.source.lookup(worker.reader, part, Content::Document).await;
            let Err(error) = self.put_rows(worker, rows, found).await else { continue };
            let Some(reason) = fault_of_a_row(&error) else { return Err(error) };
            if part.len() > 1 {
                let (first, second) = part.split_at(part.len() / 2);
                parts.extend([second, first]);
                continue;
            }
            // An error that also comes without a row is the table's.
            keys(self.source.lookup(worker.reader, &[], Content::Document).await?).await?;
            for values in keys(self.source.lookup(worker.reader, part, Content::Nothing).await?).await? {
                found.group.reject(self.source.template.id(&values), &reason, Some(values.clone()));
                found.chosen.insert(values);
            }
        }
        Ok(())
    }

    /// A query may fail at its start, or after some rows. Those are skipped when they come again.
    async fn put_rows(&mut self, worker: &Worker<'_>, rows: Result<RowStream>, found: &mut Found) -> Result<()> {
        let mut rows = pin!(rows?);
        while let Some(row) = rows.try_next().await? {
            let values: Values = row.try_get(0)?;
            found.last = Some(values.clone());
            if !row.try_get::<_, bool>(1)? || !found.chosen.insert(values.clone()) {
                continue;
            }
            let id = self.source.template.id(&values);
            match (self.source.template.fault(&values), row.try_get::<_, Option<String>>(2)?) {
                (Some(fault), _) => found.group.reject(id, &fault, Some(values)),
                (None, None) => found.group.reject(id, "it has more than 2 MiB as JSON", Some(values)),
                (None, Some(json)) => {
                    found.group.add(node::put(&self.source.collection, id, quote_long_numbers(json)), Some(values));
                }
            }
            // An error of this step is about the bridge's own tables, and must not pass for that of a row.
            self.commit_if_full(worker, &mut found.group).await.map_err(|error| anyhow::anyhow!("{error:#}"))?;
        }
        Ok(())
    }
}

async fn keys(rows: RowStream) -> Result<Vec<Values>> {
    Ok(rows.and_then(async |row| row.try_get(0)).try_collect().await?)
}
