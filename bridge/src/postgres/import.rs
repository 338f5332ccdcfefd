//! Keeps collections equal to tables.
//!
//! A change in the slot only says that a key is stale. One worker then reads the present row, and puts or deletes its
//! document. So a replay, an omitted large value and a copy that runs meanwhile all do no harm.

mod entry;
mod table;
mod witness;

use super::database::{self, REJECTS};
use super::pgoutput::{self, Message};
use super::slot::{self, MESSAGES_PER_READ, Slot};
use super::source::{PAGE_ROWS, Source, Values};
use crate::config::postgres::Postgres;
use crate::health::{Retry, Status};
use crate::node::Node;
use anyhow::{Context as _, Result, ensure};
use entry::{Entry, is_of_the_server};
use futures::TryStreamExt as _;
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::time::Duration;
use table::{IMPORTS, Table, Worker};
use tokio::time::{Instant, timeout};
use tokio_postgres::Client;
use tokio_postgres::types::PgLsn;
use tokio_util::sync::CancellationToken;

/// How often an idle import looks at the WAL.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How often the catalog and the mesh are checked for changes that have no message.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) struct Importer {
    pub(crate) postgres: Postgres,
    /// That of the bridge.
    pub(crate) name: String,
    /// Where the bridge's own documents are.
    pub(crate) partition: String,
    pub(crate) node: Node,
    pub(crate) status: Status,
}

impl Importer {
    pub(crate) async fn run(self, stop: CancellationToken) {
        let mut retry = Retry::new(&self.status, &stop);
        self.status.route.fall_behind();
        while retry.after(self.session()).await {
            self.status.route.fall_behind();
        }
    }

    async fn session(&self) -> Result<()> {
        let info = self.node.info().await?;
        ensure!(!info.awaits_first_sync, "the node has not had its initial sync");
        let mut client = database::connect(&self.postgres).await?;
        Slot::check_server(&client).await?;
        let slot = Slot::of(&client, &self.name).await?;
        for table in [IMPORTS, REJECTS] {
            database::create_table(&mut client, table).await?;
        }
        let work = BTreeSet::from_iter(self.postgres.import.iter().map(|it| [&it.table, &it.collection, &it.id]));
        database::lock(&client, &slot.name, &serde_json::to_string(&work)?, &self.status).await?;
        let route = &self.status.route;
        let worker =
            Worker { client: &client, node: &self.node, info, slot: &slot.name, partition: &self.partition, route };
        self.prepare_slot(&client, &slot).await?;
        slot.report_unused_others(&client).await?;
        let mut entries: Vec<Entry<'_>> = self.postgres.import.iter().map(Entry::new).collect();
        // The messages of a large transaction are read on this one while their rows are looked up on the other.
        let reader = database::connect(&self.postgres).await?;
        let mut read_up_to = None;
        let mut check_at = Instant::now();
        let mut retry_rejects_at = Instant::now();
        loop {
            // Any step may wait for the database or the node.
            route.fall_behind();
            if Instant::now() >= check_at {
                check(&worker, &slot, &mut entries).await?;
                check_at = Instant::now() + CHECK_INTERVAL;
            }
            let (end, kept_bytes) = slot.position(&client).await?;
            route.backlog_bytes.set(kept_bytes);
            if read_up_to != Some(end) {
                read_up_to = Some(follow(&worker, &reader, &slot, &mut entries, end).await?);
            }
            if Instant::now() >= retry_rejects_at {
                retry_rejects(&worker, &mut entries).await?;
                retry_rejects_at = Instant::now() + database::REJECTS_INTERVAL;
            }
            let is_comparing = compare(&worker, &mut entries).await?;
            match Vec::from_iter(entries.iter().filter_map(Entry::problem)).join("; ") {
                none if none.is_empty() => self.status.working(),
                problems => self.status.problem(problems),
            }
            if !is_comparing && read_up_to >= Some(end) {
                if !entries.iter().any(|entry| entry.table.as_ref().is_some_and(Table::is_in_doubt)) {
                    route.set_behind_since(None);
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// Forgets the tables that are not imported now, and makes a slot if there is no usable one.
    async fn prepare_slot(&self, client: &Client, slot: &Slot) -> Result<()> {
        let mut names = Vec::new();
        for import in &self.postgres.import {
            let name =
                async { database::full_name(client, &database::quote_table(client, &import.table).await?).await };
            let name = match name.await {
                Ok(name) => name,
                Err(error) if is_of_the_server(&error) => return Err(error),
                // Its entry reports that.
                Err(_) => continue,
            };
            ensure!(!names.contains(&name), "the table {name} is named twice");
            for export in &self.postgres.export {
                let quoted = database::quote_table(client, &export.table).await?;
                let same =
                    client.query_opt("SELECT WHERE to_regclass($1) = to_regclass($2)", &[&quoted, &name]).await?;
                ensure!(same.is_none(), "the table {name} is exported too, and has one direction");
            }
            names.push(name);
        }
        // The slot passes the changes of a table that is left out, so its place must be forgotten.
        client
            .execute("DELETE FROM peat_imports WHERE slot = $1 AND table_name <> ALL($2)", &[&slot.name, &names])
            .await?;
        slot.unpublish_others(client, &names).await?;
        if !slot.is_intact(client).await? {
            // First, so that a crash cannot leave a new slot beside tables that count as copied.
            client.execute("UPDATE peat_imports SET shape = '' WHERE slot = $1", &[&slot.name]).await?;
            let mut create = pin!(slot.create(client));
            if let Ok(created) = timeout(CHECK_INTERVAL, &mut create).await {
                return created;
            }
            self.status.problem("a new slot waits for the open transactions of all databases: see pg_stat_activity");
            create.await?;
        }
        Ok(())
    }
}

async fn check(worker: &Worker<'_>, slot: &Slot, entries: &mut [Entry<'_>]) -> Result<()> {
    for entry in &mut *entries {
        entry.check(worker, slot).await?;
    }
    let names: Vec<&str> =
        entries.iter().filter_map(|entry| Some(entry.table.as_ref()?.source.name.as_str())).collect();
    worker.route.rejects.set(database::count_rejects(worker.client, &names).await?);
    Ok(())
}

async fn retry_rejects(worker: &Worker<'_>, entries: &mut [Entry<'_>]) -> Result<()> {
    for entry in entries {
        let Some(table) = &mut entry.table else { continue };
        let result = table.retry_rejects(worker).await;
        entry.contain(worker, result).await?;
    }
    Ok(())
}

/// Continues the comparisons, and pauses for the slot so that the WAL does not pile up. Returns whether one goes on.
async fn compare(worker: &Worker<'_>, entries: &mut [Entry<'_>]) -> Result<bool> {
    let pause_at = Instant::now() + CHECK_INTERVAL;
    for entry in entries {
        while let Some(table) = entry.table.as_mut().filter(|table| table.is_comparing()) {
            if Instant::now() >= pause_at {
                return Ok(true);
            }
            let result = table.compare_some(worker).await;
            entry.contain(worker, result).await?;
        }
    }
    Ok(false)
}

/// Keys whose documents may be outdated.
#[derive(Default)]
struct Stale {
    /// By the index of the entry.
    keys: BTreeMap<usize, BTreeSet<Values>>,
    count: usize,
    /// The entries with a change that does not name its key.
    tables: BTreeSet<usize>,
    /// The transactions that have changed them.
    xids: Vec<u32>,
}

impl Stale {
    fn add(&mut self, table: usize, values: Values, xid: u32) {
        self.count += usize::from(self.keys.entry(table).or_default().insert(values));
        self.add_xid(xid);
    }

    fn add_table(&mut self, table: usize, xid: u32) {
        self.tables.insert(table);
        self.add_xid(xid);
    }

    fn add_xid(&mut self, xid: u32) {
        if self.xids.last() != Some(&xid) {
            self.xids.push(xid);
        }
    }

    async fn refresh(self, worker: &Worker<'_>, entries: &mut [Entry<'_>]) -> Result<()> {
        if !self.xids.is_empty() {
            slot::wait_until_visible(worker.client, &self.xids).await?;
        }
        for index in self.tables {
            let Some(table) = &mut entries[index].table else { continue };
            table.start_copy(worker, "a change lacks a column of the id").await?;
        }
        for (index, keys) in self.keys {
            let Some(table) = &mut entries[index].table else { continue };
            let result = table.refresh(worker, Vec::from_iter(keys)).await;
            entries[index].contain(worker, result).await?;
        }
        Ok(())
    }
}

/// Brings the changes up to `end` into the mesh, or many of them, and then advances the slot. Returns how far.
async fn follow(
    worker: &Worker<'_>,
    reader: &Client,
    slot: &Slot,
    entries: &mut [Entry<'_>],
    end: PgLsn,
) -> Result<PgLsn> {
    let mut messages = pin!(slot.read(reader, end).await?);
    let mut count = 0;
    let mut last_commit = PgLsn::from(0);
    let mut xid = 0;
    let mut places = BTreeMap::new();
    let mut stale = Stale::default();
    while let Some(row) = messages.try_next().await? {
        count += 1;
        match pgoutput::parse(row.try_get(0)?)? {
            Message::Begin { xid: new } => xid = new,
            Message::Commit { end_lsn } => last_commit = end_lsn.into(),
            Message::Relation { oid, columns } => {
                let mut sources =
                    entries.iter().enumerate().filter_map(|(index, it)| Some((index, &it.table.as_ref()?.source)));
                if let Some((index, source)) = sources.find(|(_, source)| source.oid == oid) {
                    places.insert(oid, (index, source.places(&columns)));
                } else {
                    places.remove(&oid);
                }
            }
            Message::Rows { oid, tuples } => {
                let Some((index, places)) = places.get(&oid) else { continue };
                let Some(places) = places else {
                    // A migration that was undone between two checks leaves no other trace.
                    stale.add_table(*index, xid);
                    continue;
                };
                for values in tuples.iter().filter_map(|tuple| Source::values(places, tuple)) {
                    stale.add(*index, values, xid);
                }
            }
            Message::Other => {}
        }
        if stale.count >= PAGE_ROWS {
            std::mem::take(&mut stale).refresh(worker, entries).await?;
        }
    }
    stale.refresh(worker, entries).await?;
    // Also past the WAL of other tables, which the server can then free.
    let reached = if count < MESSAGES_PER_READ { end.max(last_commit) } else { last_commit };
    slot.advance(reader, reached).await?;
    Ok(reached)
}

/// `peat-bridge confirm-deletes`.
pub(crate) async fn confirm_deletes(postgres: &Postgres, bridge: &str, table: &str) -> Result<String> {
    ensure!(postgres.import.iter().any(|import| import.table == table), "the configuration imports no table `{table}`");
    let client = database::connect(postgres).await?;
    let slot = Slot::of(&client, bridge).await?;
    let quoted = database::quote_table(&client, table).await?;
    let confirm = "UPDATE peat_imports SET confirmed = unconfirmed
        WHERE slot = $1 AND to_regclass(table_name) = to_regclass($2) AND unconfirmed > 0 RETURNING confirmed, collection";
    let row = client.query_opt(confirm, &[&slot.name, &quoted]).await?.context("no deletes wait for a confirmation")?;
    Ok(format!(
        "The bridge will delete up to {} documents of {}.",
        row.try_get::<_, i64>(0)?,
        row.try_get::<_, &str>(1)?
    ))
}

/// `peat-bridge drop-slot`.
pub(crate) async fn drop_slot(postgres: &Postgres, bridge: &str) -> Result<String> {
    let client = database::connect(postgres).await?;
    let slot = Slot::of(&client, bridge).await?;
    ensure!(database::try_lock(&client, &slot.name).await?, "a bridge uses the slot {}: stop it first", slot.name);
    slot.unpublish_others(&client, &[]).await?;
    Ok(match slot.drop_if_exists(&client).await? {
        true => {
            format!("The slot {} is dropped. A bridge that starts again compares its tables with the mesh.", slot.name)
        }
        false => format!("There is no slot {}.", slot.name),
    })
}
