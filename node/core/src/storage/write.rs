//! The rows and history records that the engine asks its driver to commit.

/// A change of the history records of one document.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum History {
    /// Adds a record.
    Append {
        /// Number of the record, counted from 0.
        number: u16,
        /// Encoded changes.
        record: Vec<u8>,
    },
    /// Replaces all records.
    Replace {
        /// The new record 0; none is stored if this is empty.
        saved: Vec<u8>,
        /// How many records to remove.
        records: u16,
    },
}

/// A row to write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Write {
    /// The encoded row; see [`crate::docs::row`]. Empty: the row is removed, as if it had never been there.
    pub row: Vec<u8>,
    /// The change of its history, if any.
    pub history: Option<History>,
    /// Whether readers see a difference. Only then the change feed reports it. For example, changes that are merged
    /// into a tombstone are not visible.
    pub visible: bool,
    /// Whether applications on this node have made all of that difference.
    pub is_local: bool,
    /// The place of its edit in an atomic write that this batch completes, and otherwise 0.
    pub place: usize,
}
