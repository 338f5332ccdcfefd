//! Turns the messages of the slot into stale keys, and confirms them once their documents are on a volume.

use super::entry::Entry;
use super::{Worker, position};
use crate::config::postgres::Postgres;
use crate::postgres::pgoutput::{Message, Value};
use crate::postgres::replication::{Replication, ServerError};
use crate::postgres::slot::Slot;
use crate::postgres::source::{PAGE_ROWS, Source, Values};
use crate::postgres::visibility::wait_until_visible;
use anyhow::{Context as _, Result};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, timeout};
use tokio_postgres::error::SqlState;

/// After this long without a message, the import does its other work. The server may be reading the WAL of other
/// tables.
const IDLE_TIMEOUT: Duration = Duration::from_millis(200);

pub(super) struct Follower<'a> {
    slot: &'a Slot,
    replication: Replication,
    /// The columns of each table, by its id. The server sends them once, and again after a change.
    relations: BTreeMap<u32, Vec<Option<String>>>,
    /// That of the transaction whose changes arrive.
    xid: u32,
    /// All transactions up to this position of the WAL have arrived.
    reached: u64,
    /// Whether `peat_imports` has the column for the slot's position.
    can_record: bool,
}

impl<'a> Follower<'a> {
    pub(super) async fn start(worker: &Worker<'_>, postgres: &Postgres, slot: &'a Slot) -> Result<Self> {
        let can_record = position::migrate(worker).await?;
        let replication = Replication::start(postgres, &slot.name).await?;
        let reached = if can_record { position::verify(worker).await? } else { 0 };
        Ok(Self { slot, replication, relations: BTreeMap::new(), xid: 0, reached, can_record })
    }

    /// Lets the server forget the changes that [`Self::catch_up`] has brought into the mesh.
    pub(super) async fn confirm(&self, worker: &Worker<'_>) -> Result<()> {
        if self.can_record {
            position::record(worker, self.reached).await?;
        }
        self.replication.confirm(self.reached);
        Ok(())
    }

    /// Brings the changes up to now into the mesh, or pauses at about `pause_at`. Returns whether it has them all.
    pub(super) async fn catch_up(
        &mut self,
        worker: &Worker<'_>,
        entries: &mut [Entry<'_>],
        pause_at: Instant,
    ) -> Result<bool> {
        let position = self.slot.position(worker.client).await?;
        let (end, _) = position.context("the slot is lost, so the tables are compared again")?;
        let mut stale = Stale::default();
        let mut has_rows = false;
        while let Ok(messages) = timeout(IDLE_TIMEOUT, self.replication.next()).await {
            let messages = match messages {
                Ok(messages) => messages,
                Err(error) => return Err(self.give_up(worker, error).await),
            };
            for message in messages {
                has_rows |= matches!(message, Message::Rows { .. });
                self.apply(message, entries, &mut stale);
                if stale.count >= PAGE_ROWS {
                    std::mem::take(&mut stale).refresh(worker, entries).await?;
                }
            }
            if self.reached >= end || Instant::now() >= pause_at {
                break;
            }
        }
        stale.refresh(worker, entries).await?;
        // The record of a position adds WAL itself, so an idle import leaves this to its periodic check.
        if has_rows {
            self.confirm(worker).await?;
        }
        Ok(self.reached >= end)
    }

    fn apply(&mut self, message: Message, entries: &[Entry<'_>], stale: &mut Stale) {
        match message {
            Message::Begin { xid } => self.xid = xid,
            Message::Reached { lsn } => self.reached = self.reached.max(lsn),
            Message::Relation { oid, columns } => drop(self.relations.insert(oid, columns)),
            Message::Rows { oid, tuples } => self.add_rows(oid, &tuples, entries, stale),
            Message::Other => {}
        }
    }

    fn add_rows(&self, oid: u32, tuples: &[Vec<Value>], entries: &[Entry<'_>], stale: &mut Stale) {
        let mut sources =
            entries.iter().enumerate().filter_map(|(index, it)| Some((index, &it.table.as_ref()?.source)));
        let Some((index, source)) = sources.find(|(_, source)| source.oid == oid) else { return };
        match self.relations.get(&oid).and_then(|columns| source.places(columns)) {
            Some(places) => {
                for values in tuples.iter().filter_map(|tuple| Source::values(&places, tuple)) {
                    stale.add(index, values, self.xid);
                }
            }
            // A migration that was undone between two checks leaves no other trace.
            None => stale.add_table(index, self.xid),
        }
    }

    /// Explains an error of the slot. One that can never be read again is dropped, so the next session makes a new one.
    async fn give_up(&self, worker: &Worker<'_>, error: anyhow::Error) -> anyhow::Error {
        // Changes from a time without the publication, as during `pg_restore --clean`.
        if error.downcast_ref::<ServerError>().is_none_or(|it| it.code != SqlState::UNDEFINED_OBJECT.code()) {
            return error.context("read the slot");
        }
        match self.slot.drop_if_exists(worker.client).await {
            Ok(_) => error.context("the slot cannot be read, so the tables are compared again"),
            Err(error) => error,
        }
    }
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
            wait_until_visible(worker.client, &self.xids).await?;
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
