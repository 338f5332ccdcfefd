//! The records of transactions in the ledger. Numbers in their values are LEB128.

use crate::base::ids::Key;
use crate::base::timestamp::Timestamp;
use crate::docs::leb128;
use crate::storage::ledger::{Ledger, Table};
use crate::sync::frame::{EditId, Transaction};
use bytes::{Bytes, BytesMut};

fn encode(numbers: &[u64]) -> Vec<u8> {
    let mut out = Vec::with_capacity(32);
    numbers.iter().for_each(|number| leb128::put(&mut out, *number));
    out
}

fn decode<const N: usize>(mut input: &[u8]) -> Option<[u64; N]> {
    let mut numbers = [0; N];
    for number in &mut numbers {
        *number = leb128::take(&mut input)?;
    }
    Some(numbers)
}

/// The record without a name in [`Table::Members`]. A node that has never seen a transaction has none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Totals {
    /// Edits that have not arrived.
    pub(super) missing: u64,
    /// Transactions that have such edits.
    pub(super) incomplete: u64,
}

impl Totals {
    pub(super) fn decode(value: &[u8]) -> Option<Self> {
        decode(value).map(|[missing, incomplete]| Self { missing, incomplete })
    }

    pub(super) fn save(self, ledger: &Ledger) {
        ledger.set(Table::Members, &[], Some(&encode(&[self.missing, self.incomplete])));
    }
}

/// Some edits of a document that are in a table of their own.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Listed {
    pub(super) count: u64,
    /// None of them is earlier. A scan begins here, and so does not pass the many records that were removed.
    pub(super) first: Timestamp,
}

impl Listed {
    pub(super) fn add(&mut self, ledger: &Ledger, table: Table, key: &Key, edit: EditId) {
        self.first = if self.count == 0 { edit.timestamp } else { self.first.min(edit.timestamp) };
        self.count += 1;
        ledger.set(table, &edit_name(key, edit), Some(&[]));
    }

    /// Returns whether it was listed.
    pub(super) fn remove(&mut self, ledger: &Ledger, table: Table, key: &Key, edit: EditId) -> bool {
        let is_listed = self.has(ledger, table, key, edit);
        if is_listed {
            self.count -= 1;
            ledger.set(table, &edit_name(key, edit), None);
        }
        is_listed
    }

    pub(super) fn has(self, ledger: &Ledger, table: Table, key: &Key, edit: EditId) -> bool {
        self.count > 0 && ledger.get(table, &edit_name(key, edit), |_| Some(())).is_some()
    }

    /// Those from the time `since` on, the earliest first.
    pub(super) fn since(
        self,
        ledger: &Ledger,
        table: Table,
        key: &Key,
        since: Timestamp,
    ) -> impl Iterator<Item = EditId> + use<> {
        let first = edit_name(key, EditId { timestamp: since.max(self.first), transaction: 0 });
        let end = [key.as_bytes(), &[1]].concat();
        let records = ledger.scan(table, &first, Some(&end)).take(usize::try_from(self.count).unwrap_or(usize::MAX));
        records.filter_map(|record| Some(split_edit_name(&record.name)?.1))
    }
}

/// No key has a NUL in its id, so the names of one document are next to each other.
pub(super) fn edit_name(key: &Key, edit: EditId) -> Vec<u8> {
    [key.as_bytes(), &[0], &edit.timestamp.0.to_be_bytes(), &edit.transaction.to_be_bytes()].concat()
}

/// The bytes of the key, and the edit.
pub(super) fn split_edit_name(name: &[u8]) -> Option<(&[u8], EditId)> {
    let (rest, transaction) = name.split_last_chunk()?;
    let (rest, timestamp) = rest.split_last_chunk()?;
    let edit =
        EditId { timestamp: Timestamp(u64::from_be_bytes(*timestamp)), transaction: u64::from_be_bytes(*transaction) };
    Some((rest.strip_suffix(&[0])?, edit))
}

/// A document that transactions have edited.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Member {
    /// The latest of these edits.
    pub(super) last: Option<EditId>,
    /// The others, in [`Table::EarlierEdits`].
    pub(super) earlier: Listed,
    /// Those that have not arrived, in [`Table::MissingEdits`].
    pub(super) missing: Listed,
    /// How many of its edits belong to incomplete transactions.
    pub(super) incomplete: u64,
}

impl Member {
    pub(super) fn decode(value: &[u8]) -> Option<Self> {
        let [incomplete, timestamp, transaction, earlier, first_earlier, missing, first_missing] = decode(value)?;
        Some(Self {
            last: timestamp.checked_sub(1).map(|timestamp| EditId { timestamp: Timestamp(timestamp), transaction }),
            earlier: Listed { count: earlier, first: Timestamp(first_earlier) },
            missing: Listed { count: missing, first: Timestamp(first_missing) },
            incomplete,
        })
    }

    pub(super) fn load(ledger: &Ledger, key: &Key) -> Self {
        ledger.get(Table::Members, key.as_bytes(), Self::decode).unwrap_or_default()
    }

    pub(super) fn save(self, ledger: &Ledger, key: &Key) {
        let (timestamp, transaction) = self.last.map_or((0, 0), |last| (last.timestamp.0 + 1, last.transaction));
        let Self { earlier, missing, incomplete, .. } = self;
        let numbers = [
            incomplete,
            timestamp,
            transaction,
            earlier.count,
            stored_first(earlier),
            missing.count,
            stored_first(missing),
        ];
        ledger.set(Table::Members, key.as_bytes(), (numbers != [0; 7]).then(|| encode(&numbers)).as_deref());
    }
}

/// The first timestamp of a list as it is stored. An empty list has 0, so that a record of zeros can be removed.
const fn stored_first(listed: Listed) -> u64 {
    if listed.count == 0 { 0 } else { listed.first.0 }
}

/// How far a transaction has arrived.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Progress {
    pub(super) missing: u64,
    /// The edits that their documents still list. Without any, the transaction is forgotten.
    pub(super) listed: u64,
}

impl Progress {
    /// That holds even if all edits count as missing, because a row may have one without showing it.
    pub(super) const fn is_incomplete(self) -> bool {
        self.missing > 0
    }

    pub(super) fn load(ledger: &Ledger, id: u64) -> Option<Self> {
        let [missing, listed] = ledger.get(Table::Progress, &id.to_be_bytes(), decode)?;
        Some(Self { missing, listed })
    }

    pub(super) fn save(self, ledger: &Ledger, id: u64) {
        ledger.set(Table::Progress, &id.to_be_bytes(), Some(&encode(&[self.missing, self.listed])));
    }
}

pub(super) fn load_transaction(ledger: &Ledger, id: u64) -> Option<Transaction> {
    let decode = |value: &[u8]| Transaction::decode(&mut Bytes::copy_from_slice(value)).ok();
    ledger.get(Table::Transactions, &id.to_be_bytes(), decode)
}

pub(super) fn save_transaction(ledger: &Ledger, transaction: &Transaction) {
    let mut value = BytesMut::new();
    transaction.encode(&mut value);
    ledger.set(Table::Transactions, &transaction.id.to_be_bytes(), Some(&value));
}

pub(super) fn remove_transaction(ledger: &Ledger, id: u64) {
    ledger.set(Table::Transactions, &id.to_be_bytes(), None);
    ledger.set(Table::Progress, &id.to_be_bytes(), None);
}
