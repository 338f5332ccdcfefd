//! The tables of the state file, as one transaction sees them.

use super::key::Key;
use peat_agent_core::id::WorkloadId;
use peat_agent_core::record::{CommandRecord, CommandState, Desired, Record, Time};
use peat_agent_core::secrets::without_output;
use peat_agent_core::spec::Kind;
use peat_proto::agent::persys::agent::v1::AgentAction;
use redb::{Database, Error, ReadableTable as _, ReadableTableMetadata as _};
use redb::{Table, TableDefinition, WriteTransaction};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

type Result<T> = std::result::Result<T, Error>;

/// The version of the file format. It increases when older agents cannot read the file. Formats 1 and 2 have records as
/// readable JSON.
pub(super) const FORMAT: u64 = 3;

/// Most actions that are kept.
pub(crate) const MAX_ACTIONS: usize = 10_000;

/// Most finished commands that are kept.
const MAX_COMMANDS: usize = 10_000;

/// This many tombstones are kept whatever their age, because the clock may be wrong.
const MIN_TOMBSTONES: usize = 10_000;

/// How long further tombstones are kept: 30 days in milliseconds.
const TOMBSTONE_RETENTION_MILLIS: u64 = 30 * 24 * 3600 * 1000;

/// By id: the memory that the workload reserves in bytes, and its encrypted record.
const RECORDS: TableDefinition<&str, (u64, &[u8])> = TableDefinition::new("workloads");
/// By id of a deleted workload: the generation of the order that deleted it, and when that was done.
const TOMBSTONES: TableDefinition<&str, (u64, u64)> = TableDefinition::new("tombstones");
/// By id: when the command was finished, or 0, and its record.
const COMMANDS: TableDefinition<&str, (u64, &[u8])> = TableDefinition::new("commands");
/// By id of a workload: the command that it is executing.
const EXECUTING: TableDefinition<&str, &str> = TableDefinition::new("executing");
/// By number.
const ACTIONS: TableDefinition<u64, &[u8]> = TableDefinition::new("actions");
const FLAGS: TableDefinition<&str, u64> = TableDefinition::new("flags");

const FORMAT_FLAG: &str = "format";
const DRAINED_FLAG: &str = "drained";
const TIMESTAMP_FLAG: &str = "timestamp";

/// Deletes between two searches for expired rows, which read whole tables.
const DELETES_PER_PRUNE: u64 = 1000;

/// What the file has when the agent starts.
#[derive(Debug, Default)]
pub(crate) struct State {
    pub(super) format: u64,
    pub(crate) records: Vec<Record>,
    pub(crate) actions: BTreeMap<u64, AgentAction>,
    pub(crate) is_drained: bool,
    /// The runtimes whose instances have not been adopted since this file was created.
    pub(crate) lost: BTreeSet<Kind>,
}

/// Reads everything that the agent keeps in memory, and prepares a new file. `keys`: the folder of the keys.
pub(super) fn load(database: &Database, keys: &Path) -> Result<State> {
    let transaction = database.begin_write()?;
    let format = transaction.open_table(FLAGS)?.get(FORMAT_FLAG)?.map(|flag| flag.value());
    let state = match format {
        Some(format) if format > FORMAT => return Ok(State { format, ..State::default() }),
        _ => Tables::open(&transaction, keys)?.load(format)?,
    };
    transaction.commit()?;
    Ok(state)
}

/// Copies all rows into an empty file of the present format.
pub(super) fn migrate(old: &Database, new: &Database, keys: &Path) -> Result<()> {
    let reading = old.begin_write()?;
    let writing = new.begin_write()?;
    Tables::open(&writing, keys)?.copy(&Tables::open(&reading, keys)?)?;
    Ok(writing.commit()?)
}

fn lost_flag(kind: Kind) -> String {
    format!("lost-{kind}")
}

fn encode(value: &impl Serialize) -> Result<Vec<u8>> {
    serde_json::to_vec(value).map_err(|error| Error::Corrupted(error.to_string()))
}

fn decode<T: DeserializeOwned>(json: &[u8]) -> Result<T> {
    serde_json::from_slice(json).map_err(|error| Error::Corrupted(error.to_string()))
}

fn copy_rows<K: redb::Key + 'static, V: redb::Value + 'static>(
    from: &Table<'_, K, V>,
    to: &mut Table<'_, K, V>,
) -> Result<()> {
    for row in from.iter()? {
        let (key, value) = row?;
        to.insert(key.value(), value.value())?;
    }
    Ok(())
}

/// The tables within a transaction.
pub(crate) struct Tables<'t> {
    records: Table<'t, &'static str, (u64, &'static [u8])>,
    tombstones: Table<'t, &'static str, (u64, u64)>,
    commands: Table<'t, &'static str, (u64, &'static [u8])>,
    executing: Table<'t, &'static str, &'static str>,
    actions: Table<'t, u64, &'static [u8]>,
    flags: Table<'t, &'static str, u64>,
    /// The folder with a key for each record.
    keys: &'t Path,
    /// The keys to destroy after the commit.
    pub(super) unused_keys: BTreeSet<PathBuf>,
    pub(super) needs_sync: bool,
    pub(super) is_last: bool,
}

impl<'t> Tables<'t> {
    pub(super) fn open(transaction: &'t WriteTransaction, keys: &'t Path) -> Result<Self> {
        Ok(Self {
            records: transaction.open_table(RECORDS)?,
            tombstones: transaction.open_table(TOMBSTONES)?,
            commands: transaction.open_table(COMMANDS)?,
            executing: transaction.open_table(EXECUTING)?,
            actions: transaction.open_table(ACTIONS)?,
            flags: transaction.open_table(FLAGS)?,
            keys,
            unused_keys: BTreeSet::new(),
            needs_sync: false,
            is_last: false,
        })
    }

    fn copy(&mut self, old: &Tables<'_>) -> Result<()> {
        for row in old.records.iter()? {
            self.put_record(&decode(row?.1.value().1)?)?;
        }
        for row in old.commands.iter()? {
            let (id, value) = row?;
            let finished_at = value.value().0;
            let command = decode::<CommandRecord>(value.value().1)?;
            let command = CommandRecord { reason: without_output(&command.reason).to_owned(), ..command };
            self.commands.insert(id.value(), (finished_at, encode(&command)?.as_slice()))?;
        }
        for row in old.actions.iter()? {
            let (number, action) = row?;
            self.put_action(number.value(), &decode(action.value())?)?;
        }
        copy_rows(&old.tombstones, &mut self.tombstones)?;
        copy_rows(&old.executing, &mut self.executing)?;
        copy_rows(&old.flags, &mut self.flags)?;
        self.flags.insert(FORMAT_FLAG, FORMAT)?;
        Ok(())
    }

    /// `format`: None for a new file.
    fn load(&mut self, format: Option<u64>) -> Result<State> {
        let mut state = State { format: format.unwrap_or(FORMAT), ..State::default() };
        let mut unreadable = Vec::new();
        for row in self.records.iter()? {
            let (id, value) = row?;
            match self.open_record(id.value(), value.value().1)? {
                Some(record) => state.records.push(record),
                None => unreadable.push(id.value().to_owned()),
            }
        }
        for id in &unreadable {
            tracing::error!(workload = id, "the key of its record is lost: the record is read from the runtimes");
            self.records.remove(id.as_str())?;
        }
        if format.is_none() || !unreadable.is_empty() {
            self.flags.insert(FORMAT_FLAG, state.format)?;
            for kind in Kind::ALL {
                self.flags.insert(lost_flag(kind).as_str(), 1)?;
            }
        }
        for row in self.actions.iter()? {
            let (number, action) = row?;
            state.actions.insert(number.value(), decode(action.value())?);
        }
        state.is_drained = self.flags.get(DRAINED_FLAG)?.is_some_and(|flag| flag.value() != 0);
        for kind in Kind::ALL {
            if self.flags.get(lost_flag(kind).as_str())?.is_some() {
                state.lost.insert(kind);
            }
        }
        Ok(state)
    }

    /// Makes the commit durable: it is synced to disk before callers get their answer.
    pub(crate) const fn request_sync(&mut self) {
        self.needs_sync = true;
    }

    /// Makes this the last transaction.
    pub(super) const fn close(&mut self) {
        self.needs_sync = true;
        self.is_last = true;
    }

    pub(crate) fn record(&self, id: &WorkloadId) -> Result<Option<Record>> {
        self.records.get(id.as_str())?.map_or(Ok(None), |row| self.open_record(id.as_str(), row.value().1))
    }

    /// None: its key is lost.
    fn open_record(&self, id: &str, content: &[u8]) -> Result<Option<Record>> {
        if !Key::is_sealed(content) {
            return decode(content).map(Some);
        }
        Ok(Key::read(&self.keys.join(id))?.and_then(|key| key.open(content)))
    }

    /// Stores a record, which replaces the tombstone. A workload that shall run reserves its memory.
    pub(crate) fn put_record(&mut self, record: &Record) -> Result<()> {
        let memory = match record.intent.desired {
            Desired::Running => record.intent.spec.memory_bytes(),
            Desired::Stopped | Desired::Deleted => 0,
        };
        let key = self.keys.join(record.id.as_str());
        self.records.insert(record.id.as_str(), (memory, Key::read_or_create(&key)?.seal(record)?.as_bytes()))?;
        self.unused_keys.remove(&key);
        self.tombstones.remove(record.id.as_str())?;
        Ok(())
    }

    /// The memory that this workload reserves, and the memory that all others reserve.
    pub(crate) fn reserved_memory(&self, id: &WorkloadId) -> Result<(u64, u64)> {
        let mut own = 0;
        let mut others = 0_u64;
        for row in self.records.iter()? {
            let (key, value) = row?;
            let sum = if key.value() == id.as_str() { &mut own } else { &mut others };
            *sum = value.value().0.saturating_add(*sum);
        }
        Ok((own, others))
    }

    /// The generation of the order that deleted a workload.
    pub(crate) fn tombstone(&self, id: &WorkloadId) -> Result<Option<u64>> {
        Ok(self.tombstones.get(id.as_str())?.map(|row| row.value().0))
    }

    /// Replaces the record with a tombstone, whose generation keeps older orders from reviving the workload.
    pub(crate) fn put_tombstone(&mut self, id: &WorkloadId, generation: u64, now: Time) -> Result<()> {
        if self.records.remove(id.as_str())?.is_some() {
            self.unused_keys.insert(self.keys.join(id.as_str()));
            self.needs_sync = true;
        }
        let deleted_at = self.next_timestamp(now)?;
        self.tombstones.insert(id.as_str(), (generation, deleted_at))?;
        if self.tombstones.len()? % DELETES_PER_PRUNE == 0 { self.prune_tombstones(now) } else { Ok(()) }
    }

    pub(crate) fn command(&self, id: &str) -> Result<Option<CommandRecord>> {
        self.commands.get(id)?.map(|row| decode(row.value().1)).transpose()
    }

    pub(crate) fn put_command(&mut self, command: &CommandRecord, now: Time) -> Result<()> {
        let is_executing = command.state == CommandState::Executing;
        if is_executing {
            self.executing.insert(command.workload.as_str(), command.id.as_str())?;
        }
        let finished_at = if is_executing { 0 } else { self.next_timestamp(now)? };
        self.commands.insert(command.id.as_str(), (finished_at, encode(command)?.as_slice()))?;
        if self.commands.len()? > MAX_COMMANDS as u64 {
            self.prune_commands()?;
        }
        Ok(())
    }

    /// `now`, or a later time if the clock was set back. Rows are pruned in the order of their timestamps.
    fn next_timestamp(&mut self, now: Time) -> Result<u64> {
        let last = self.flags.get(TIMESTAMP_FLAG)?.map_or(0, |flag| flag.value());
        let timestamp = now.0.max(last.saturating_add(1));
        self.flags.insert(TIMESTAMP_FLAG, timestamp)?;
        Ok(timestamp)
    }

    /// Deletes the tombstones that are older than 30 days, except for the last [`MIN_TOMBSTONES`].
    fn prune_tombstones(&mut self, now: Time) -> Result<()> {
        let mut timestamps = Vec::new();
        for row in self.tombstones.iter()? {
            timestamps.push(row?.1.value().1);
        }
        timestamps.sort_unstable();
        let Some(&first_kept) = timestamps.iter().nth_back(MIN_TOMBSTONES - 1) else { return Ok(()) };
        // Timestamps stay ahead after a clock that was, and such rows must not pile up.
        self.tombstones.retain(|_, (_, at)| at >= first_kept || at.abs_diff(now.0) < TOMBSTONE_RETENTION_MILLIS)?;
        Ok(())
    }

    /// Deletes the oldest tenth of the finished commands if there are too many.
    fn prune_commands(&mut self) -> Result<()> {
        let mut finished = Vec::new();
        for row in self.commands.iter()? {
            let (id, command) = row?;
            if command.value().0 > 0 {
                finished.push((command.value().0, id.value().to_owned()));
            }
        }
        finished.sort_unstable();
        let excess = if finished.len() > MAX_COMMANDS { finished.len() - MAX_COMMANDS * 9 / 10 } else { 0 };
        for (_, id) in finished.iter().take(excess) {
            self.commands.remove(id.as_str())?;
        }
        Ok(())
    }

    /// Stores the result of the command that a workload is executing, if there is one.
    pub(crate) fn finish_command(
        &mut self,
        workload: &WorkloadId,
        state: CommandState,
        reason: &str,
        now: Time,
    ) -> Result<()> {
        let id = self.executing.remove(workload.as_str())?.map(|id| id.value().to_owned());
        let Some(id) = id else { return Ok(()) };
        let Some(command) = self.command(&id)? else { return Ok(()) };
        self.put_command(&CommandRecord { state, reason: without_output(reason).to_owned(), ..command }, now)
    }

    /// Stores an action without the output that its error quotes, which may have secrets.
    pub(crate) fn put_action(&mut self, number: u64, action: &AgentAction) -> Result<()> {
        let action = AgentAction { error: without_output(&action.error).to_owned(), ..action.clone() };
        self.actions.insert(number, encode(&action)?.as_slice())?;
        while self.actions.len()? > MAX_ACTIONS as u64 {
            self.actions.pop_first()?;
        }
        Ok(())
    }

    pub(crate) fn set_drained(&mut self, is_drained: bool) -> Result<()> {
        self.flags.insert(DRAINED_FLAG, u64::from(is_drained))?;
        Ok(())
    }

    /// Records that the instances of a runtime have been adopted.
    pub(crate) fn set_adopted(&mut self, kind: Kind) -> Result<()> {
        self.flags.remove(lost_flag(kind).as_str())?;
        Ok(())
    }

    #[cfg(test)]
    pub(super) fn set_format(&mut self, format: u64) -> Result<()> {
        self.flags.insert(FORMAT_FLAG, format)?;
        Ok(())
    }

    #[cfg(test)]
    pub(super) fn command_count(&self) -> Result<u64> {
        Ok(self.commands.len()?)
    }
}
