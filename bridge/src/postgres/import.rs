//! Keeps collections equal to tables.
//!
//! A change in the slot only says that a key is stale. One worker then reads the present row, and puts or deletes its
//! document. So a replay, an omitted large value and a copy that runs meanwhile all do no harm.

mod drift;
mod entry;
mod follow;
mod foreign;
mod group;
pub(crate) mod marker;
mod position;
mod reasons;
mod table;

use super::database::{self, REJECTS, is_of_the_server};
use super::slot::{self, Slot};
use crate::config::postgres::{Import, Postgres};
use crate::health::{Retry, Route, Status};
use crate::node::{Node, NodeInfo};
use anyhow::{Context as _, Result, ensure};
use entry::Entry;
use follow::Follower;
use serde_json::json;
use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;
use table::{IMPORTS, Table};
use tokio::time::{Instant, timeout};
use tokio_postgres::Client;
use tokio_util::sync::CancellationToken;

/// An import that is up to date collects changes for this long.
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

/// What the tables of a session share.
struct Worker<'a> {
    /// It has the lock, so all changes of the bridge's tables use it.
    client: &'a Client,
    /// It reads rows, and is busy while they are written to the node.
    reader: &'a Client,
    node: &'a Node,
    info: NodeInfo,
    slot: &'a str,
    partition: &'a str,
    route: &'a Route,
}

impl Importer {
    pub(crate) async fn run(self, stop: CancellationToken) {
        let route = &self.status.route;
        let import = async {
            let mut retry = Retry::new(&self.status, &stop);
            route.fall_behind();
            while retry.after(self.session()).await {
                route.fall_behind();
            }
        };
        tokio::select! {
            () = import => {}
            never = slot::guard(&self.postgres, &self.name, route) => match never {},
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
        database::lock(&client, &slot.name, &all_work(&self.postgres)?, &self.status).await?;
        self.prepare_slot(&client, &slot).await?;
        Slot::report_risks(&client).await?;
        let route = &self.status.route;
        let reader = &database::connect(&self.postgres).await?;
        let worker = Worker {
            client: &client,
            reader,
            node: &self.node,
            info,
            slot: &slot.name,
            partition: &self.partition,
            route,
        };
        let mut entries: Vec<Entry<'_>> = self.postgres.import.iter().map(Entry::new).collect();
        let mut follower = Follower::start(&worker, &self.postgres, &slot).await?;
        let mut check_at = Instant::now();
        let mut retry_rejects_at = Instant::now();
        loop {
            // Any step may wait for the database or the node.
            route.fall_behind();
            if Instant::now() >= check_at {
                check(&worker, &slot, &mut entries).await?;
                // Also past the WAL of other tables, which the server can then free.
                follower.confirm(&worker).await?;
                check_at = Instant::now() + CHECK_INTERVAL;
            }
            let is_up_to_date = follower.catch_up(&worker, &mut entries, check_at).await?;
            if is_up_to_date {
                entries.iter_mut().filter_map(|entry| entry.table.as_mut()).for_each(Table::end_settling);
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
            if !is_comparing && is_up_to_date {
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
                ensure!(same.is_none(), "the table {name} is exported too, but can have only one direction");
            }
            names.push(name);
        }
        // The slot passes the changes of a table that is left out, so its place must be forgotten.
        client
            .execute("DELETE FROM peat_imports WHERE slot = $1 AND table_name <> ALL($2)", &[&slot.name, &names])
            .await?;
        slot.publication(client).remove_others(&names).await?;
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

/// The name of a bridge's slot. Fails if a bridge with other imports uses it.
pub(crate) async fn own_slot(postgres: &Postgres, bridge: &str) -> Result<String> {
    let client = database::connect(postgres).await?;
    let slot = Slot::of(&client, bridge).await?.name;
    ensure!(
        !runs_with_other_imports(&client, postgres, &slot).await?,
        "a bridge with another configuration uses the slot {slot}: restart it with this one, or give this one another `name`"
    );
    Ok(slot)
}

/// Whether the bridge that uses `slot` has other imports than `postgres`. This configuration then does not show which
/// imports have ended.
pub(super) async fn runs_with_other_imports(client: &Client, postgres: &Postgres, slot: &str) -> Result<bool> {
    database::has_other_holder(client, slot, &all_work(postgres)?).await
}

fn all_work(postgres: &Postgres) -> Result<String> {
    Ok(serde_json::to_string(&BTreeSet::from_iter(postgres.import.iter().map(work)))?)
}

/// What another bridge must do to stand in for this one. Without a choice, it is the same as in earlier releases.
fn work(import: &Import) -> Vec<String> {
    let mut work = vec![import.table.clone(), import.collection.clone(), import.id.clone()];
    if import.columns.is_some() || import.filter.is_some() {
        work.push(json!([import.columns, import.filter]).to_string());
    }
    work
}

async fn check(worker: &Worker<'_>, slot: &Slot, entries: &mut [Entry<'_>]) -> Result<()> {
    Slot::check_server(worker.client).await?;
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

/// `peat-bridge confirm-deletes`.
pub(crate) async fn confirm_deletes(postgres: &Postgres, bridge: &str, table: &str) -> Result<String> {
    ensure!(postgres.import.iter().any(|import| import.table == table), "the configuration imports no table `{table}`");
    let client = database::connect(postgres).await?;
    let slot = Slot::of(&client, bridge).await?;
    let quoted = database::quote_table(&client, table).await?;
    let confirm = "UPDATE peat_imports SET confirmed = unconfirmed
        WHERE slot = $1 AND to_regclass(table_name) = to_regclass($2) AND unconfirmed > 0 RETURNING confirmed, collection";
    let row = client.query_opt(confirm, &[&slot.name, &quoted]).await?.context("nothing waits for a confirmation")?;
    Ok(format!(
        "The bridge will delete or replace up to {} documents of {}.",
        row.try_get::<_, i64>(0)?,
        row.try_get::<_, &str>(1)?
    ))
}
