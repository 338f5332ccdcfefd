//! A row: what a store keeps of one document, besides its history.
//!
//! Disk, startup scan and readers share one encoding, so that readers never need Automerge. The store adds checksums.
//! The row of a `full` document only says how its history is stored: see [`HistoryLayout`].
//!
//! Layout, big endian; a timestamp, time to live or number of compactions of 0 means none:
//!
//! | bytes | field | in |
//! |---|---|---|
//! | 1 | format: `4`, or `5` if its history has [document format](super::format) 2 | |
//! | 1 | kind: `1` full, `2` latest | |
//! | 1 | state: `0` deleted, `1` live, `2` collected | |
//! | 16 | version | |
//! | 8 | timestamp of the last edit | |
//! | 8 | timestamp of the last delete; 0 for latest | |
//! | 4 | time to live in seconds | since format `3` |
//! | 8 | timestamp of the delete after which the document was recreated | full, since format `3` |
//! | 2, 4, 4 | number of history records, bytes of the saved document, bytes of the changes since | full |
//! | 2, 32 each | number of heads, heads | full |
//! | 4, 32 | number of compactions; hash of the snapshot, if there is one | full, since format `4` |
//! | 32 | writer | latest |
//! | rest | JSON text, absent if deleted | |

use super::generation::{Compaction, Generation};
use super::lifecycle::{Lifecycle, Ttl};
use super::{Document, Kind, encrypted};
use crate::base::ids::PeerId;
use crate::base::timestamp::Timestamp;
use automerge::ChangeHash;
use sha2::{Digest as _, Sha256};
use std::num::NonZeroU32;
use std::time::Duration;

/// Hash of a row's [`Revision`]: equal on two nodes exactly if the rows are, whatever their encoding.
pub type Version = [u8; 16];

const FORMAT: u8 = 4;
/// The same layout. Releases that cannot read the history refuse the row.
const FORMAT_5: u8 = 5;
/// Older formats that are still read.
const FORMAT_3: u8 = 3;
const FORMAT_2: u8 = 2;
const HEADER: usize = 3 + 16 + 8 + 8;

/// What decides between two rows of one document. Nodes tell each other their revisions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Revision {
    /// Merged field by field: everything up to `heads`.
    Full {
        /// Automerge heads, ascending.
        heads: Vec<ChangeHash>,
        /// Its history, last edit and last delete.
        lifecycle: Lifecycle,
    },
    /// The last write wins.
    Latest {
        /// Timestamp of the write.
        timestamp: Timestamp,
        /// The node that wrote.
        writer: PeerId,
        /// Time to live, as set by the write.
        ttl: Option<Ttl>,
    },
}

impl Revision {
    /// Its hash.
    pub fn version(&self) -> Version {
        let mut hash = Sha256::new();
        match self {
            Self::Full { heads, lifecycle: Lifecycle { generation, edited, tombstone, ttl } } => {
                hash.update([1]);
                heads.iter().for_each(|head| hash.update(head.0));
                hash.update(encode_timestamp(*edited).to_be_bytes());
                hash.update(encode_timestamp(*tombstone).to_be_bytes());
                // Most documents were never recreated. Their version is the one of older formats.
                generation
                    .recreated_after
                    .iter()
                    .for_each(|recreated_after| hash.update(recreated_after.0.to_be_bytes()));
                generation.compaction.iter().for_each(|Compaction { number, snapshot }| {
                    hash.update(number.get().to_be_bytes());
                    hash.update(snapshot.0);
                });
                ttl.iter().for_each(|ttl| hash.update(Ttl::encode(Some(*ttl)).to_be_bytes()));
            }
            Self::Latest { timestamp, writer, .. } => {
                hash.update([2]);
                hash.update(timestamp.0.to_be_bytes());
                hash.update(writer.0);
            }
        }
        let mut version = [0; 16];
        version.copy_from_slice(&hash.finalize()[..16]);
        version
    }

    /// Time to live after the last write, if that set one.
    pub const fn ttl(&self) -> Option<Ttl> {
        match self {
            Self::Full { lifecycle, .. } => lifecycle.ttl,
            Self::Latest { ttl, .. } => *ttl,
        }
    }

    /// The newest timestamp in the row.
    pub fn newest(&self) -> Timestamp {
        match self {
            Self::Full { lifecycle, .. } => lifecycle.newest(),
            Self::Latest { timestamp, .. } => *timestamp,
        }
    }

    /// Whether the row is a default, which loses against every other write.
    pub(crate) fn is_default(&self) -> bool {
        self.kind() == Kind::Latest && self.newest().without_expiry() == Timestamp::DEFAULT
    }

    /// Wall time of the last write or delete. A default has it inverted in front of its writer, if that knew it.
    pub fn written(&self) -> Duration {
        let inverted = match self {
            Self::Latest { writer, .. } if self.is_default() => {
                writer.0.first_chunk().copied().filter(|time| *time != [0; 8])
            }
            Self::Latest { .. } | Self::Full { .. } => None,
        };
        inverted.map_or_else(|| self.newest(), |bytes| Timestamp(!u64::from_be_bytes(bytes))).wall()
    }

    /// Wall time at which the document expires because its writer set a time to live.
    pub(crate) fn deadline(&self, is_live: bool) -> Option<Duration> {
        // That of most defaults is not worth a record.
        let ttl = self.ttl().filter(|ttl| is_live && *ttl != Ttl::LONGEST)?;
        Some(self.newest().wall() + ttl.duration())
    }

    /// The node that made the last write. Only a `latest` row names it.
    pub(crate) const fn writer(&self) -> Option<PeerId> {
        match self {
            Self::Latest { writer, .. } => Some(*writer),
            Self::Full { .. } => None,
        }
    }

    /// The row's kind.
    pub const fn kind(&self) -> Kind {
        match self {
            Self::Full { .. } => Kind::Full,
            Self::Latest { .. } => Kind::Latest,
        }
    }
}

/// State of a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    /// Readers see no document. The tombstone is replicated.
    Deleted,
    /// Readers see a document.
    Live,
    /// The tombstone was garbage-collected: it is no longer replicated, and only answers nodes that still have the
    /// document.
    Collected,
}

fn encode_timestamp(timestamp: Option<Timestamp>) -> u64 {
    timestamp.unwrap_or_default().0
}

fn decode_timestamp(number: u64) -> Option<Timestamp> {
    (number != 0).then_some(Timestamp(number))
}

/// How the store holds the history of a `full` document: a saved document, and the changes since.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct HistoryLayout {
    /// Number of records, including the saved document. They are numbered from 0.
    pub records: u16,
    /// Bytes of the saved document; 0 while there are only changes.
    pub saved: u32,
    /// Bytes of all changes since.
    pub appended: u32,
    /// Whether the history has [document format](super::format) 2.
    pub has_format_2: bool,
}

impl HistoryLayout {
    /// One with so many appended bytes that the next change saves the whole document.
    pub(crate) const fn with_full_save(self) -> Self {
        Self { appended: u32::MAX, ..self }
    }
}

/// A row with a valid header.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RowView<'a> {
    /// How concurrent writes merge.
    pub kind: Kind,
    /// Whether readers see a document.
    pub state: State,
    /// Hash of the revision.
    pub version: Version,
    /// What decides between this row and another.
    pub revision: Revision,
    /// How its history is stored; empty for a `latest` row.
    pub layout: HistoryLayout,
    text: &'a str,
}

/// Bytes that are not a row.
#[derive(Debug, thiserror::Error)]
pub enum RowError {
    /// The row is shorter than its header says.
    #[error("row is cut short")]
    Short,
    /// The row was written by a newer release.
    #[error("row has format {0}, newer than this version reads")]
    Format(u8),
    /// A field has a value that is never written.
    #[error("row has an invalid {0}")]
    Field(&'static str),
}

impl<'a> RowView<'a> {
    /// Parses the header. [`RowView::document`] parses the body.
    ///
    /// # Errors
    /// [`RowError`] if no release wrote these bytes, or a newer one did.
    pub fn parse(row: &'a [u8]) -> Result<Self, RowError> {
        let (header, rest) = row.split_at_checked(HEADER).ok_or(RowError::Short)?;
        if ![FORMAT, FORMAT_5, FORMAT_3, FORMAT_2].contains(&header[0]) {
            return Err(RowError::Format(header[0]));
        }
        let state = match header[2] {
            0 => State::Deleted,
            1 => State::Live,
            2 => State::Collected,
            _ => return Err(RowError::Field("state")),
        };
        let mut version = [0; 16];
        version.copy_from_slice(&header[3..19]);
        let edited = decode_timestamp(u64::from_be_bytes(array(&header[19..27])?));
        let tombstone = decode_timestamp(u64::from_be_bytes(array(&header[27..35])?));
        let format = header[0];
        let (ttl, rest) = if format >= FORMAT_3 { time_to_live(rest)? } else { (None, rest) };
        let (kind, revision, layout, text) = match header[1] {
            1 => {
                let (recreated_after, rest) = if format >= FORMAT_3 { recreated_after(rest)? } else { (None, rest) };
                let (layout, rest) = HistoryLayout::parse(format, rest)?;
                let (heads, rest) = heads(rest)?;
                let (compaction, text) = if format >= FORMAT { compaction(rest)? } else { (None, rest) };
                let lifecycle =
                    Lifecycle { generation: Generation { recreated_after, compaction }, edited, tombstone, ttl };
                (Kind::Full, Revision::Full { heads, lifecycle }, layout, text)
            }
            2 => {
                let (writer, text) = rest.split_at_checked(32).ok_or(RowError::Short)?;
                let revision =
                    Revision::Latest { timestamp: edited.unwrap_or_default(), writer: PeerId(array(writer)?), ttl };
                (Kind::Latest, revision, HistoryLayout::default(), text)
            }
            _ => return Err(RowError::Field("kind")),
        };
        let text = std::str::from_utf8(text).map_err(|_| RowError::Field("text"))?;
        if (state == State::Live) == text.is_empty() {
            return Err(RowError::Short);
        }
        Ok(Self { kind, state, version, revision, layout, text })
    }

    /// The document that readers see; none if it is deleted.
    ///
    /// # Errors
    /// [`RowError::Field`] if the text is damaged.
    pub fn document(&self) -> Result<Option<Document>, RowError> {
        // Earlier releases spell some numbers differently, but they write no such rows.
        let parse = if self.layout.has_format_2 { Document::parse_canonical } else { Document::parse };
        self.text().map(|text| parse(text).map_err(|_| RowError::Field("text"))).transpose()
    }

    /// The envelope of an encrypted document: see [`super::encrypted`].
    pub fn envelope(&self) -> Option<&'a str> {
        self.text().and_then(encrypted::envelope)
    }

    /// Whether readers see a document.
    pub fn is_live(&self) -> bool {
        self.state == State::Live
    }

    /// Whether it is a collected [plain expiry](Timestamp::is_plain_expiry), which no other disk needs.
    pub fn is_dispensable(&self) -> bool {
        self.state == State::Collected && self.revision.newest().is_plain_expiry()
    }

    /// The document as JSON text; none if it is deleted.
    pub fn text(&self) -> Option<&'a str> {
        self.is_live().then_some(self.text)
    }
}

impl HistoryLayout {
    const BYTES: usize = 10;

    fn parse(format: u8, rest: &[u8]) -> Result<(Self, &[u8]), RowError> {
        let (bytes, rest) = rest.split_at_checked(Self::BYTES).ok_or(RowError::Short)?;
        let layout = Self {
            records: u16::from_be_bytes(array(&bytes[..2])?),
            saved: u32::from_be_bytes(array(&bytes[2..6])?),
            appended: u32::from_be_bytes(array(&bytes[6..])?),
            has_format_2: format == FORMAT_5,
        };
        Ok((layout, rest))
    }
}

/// Whether the row has a live document, and the bytes of the row and its history, from the header alone. None if it is
/// not a row.
pub fn live_and_size(row: &[u8]) -> Option<(bool, u64)> {
    let (header, rest) = row.split_at_checked(HEADER)?;
    let layout = match (header[0], header[1]) {
        (FORMAT | FORMAT_5 | FORMAT_3, 1) => HistoryLayout::parse(header[0], rest.get(4 + 8..)?).ok()?.0,
        (FORMAT_2, 1) => HistoryLayout::parse(header[0], rest).ok()?.0,
        _ => HistoryLayout::default(),
    };
    Some((header[2] == 1, row.len() as u64 + u64::from(layout.saved) + u64::from(layout.appended)))
}

/// Whether releases up to `753cf511` cannot read the row, because its history has document format 2.
pub fn has_format_2(row: &[u8]) -> bool {
    row.first() == Some(&FORMAT_5)
}

fn array<const N: usize>(bytes: &[u8]) -> Result<[u8; N], RowError> {
    bytes.try_into().map_err(|_| RowError::Short)
}

fn heads(rest: &[u8]) -> Result<(Vec<ChangeHash>, &[u8]), RowError> {
    let (count, rest) = rest.split_at_checked(2).ok_or(RowError::Short)?;
    let count = usize::from(u16::from_be_bytes(array(count)?));
    let (heads, rest) = rest.split_at_checked(count * 32).ok_or(RowError::Short)?;
    Ok((heads.chunks_exact(32).map(|head| Ok(ChangeHash(array(head)?))).collect::<Result<_, RowError>>()?, rest))
}

fn time_to_live(rest: &[u8]) -> Result<(Option<Ttl>, &[u8]), RowError> {
    let (ttl, rest) = rest.split_at_checked(4).ok_or(RowError::Short)?;
    Ok((Ttl::decode(u32::from_be_bytes(array(ttl)?)), rest))
}

fn recreated_after(rest: &[u8]) -> Result<(Option<Timestamp>, &[u8]), RowError> {
    let (recreated_after, rest) = rest.split_at_checked(8).ok_or(RowError::Short)?;
    Ok((decode_timestamp(u64::from_be_bytes(array(recreated_after)?)), rest))
}

fn compaction(rest: &[u8]) -> Result<(Option<Compaction>, &[u8]), RowError> {
    let (number, rest) = rest.split_at_checked(4).ok_or(RowError::Short)?;
    let Some(number) = NonZeroU32::new(u32::from_be_bytes(array(number)?)) else { return Ok((None, rest)) };
    let (snapshot, rest) = rest.split_at_checked(32).ok_or(RowError::Short)?;
    Ok((Some(Compaction { number, snapshot: ChangeHash(array(snapshot)?) }), rest))
}

/// Encodes a row. `text`: the document as JSON, none if deleted. `layout`: how the history of a `full` document is
/// stored.
pub fn encode(revision: &Revision, layout: HistoryLayout, text: Option<&str>) -> Vec<u8> {
    let state = if text.is_some() { State::Live } else { State::Deleted };
    encode_in(state, revision, layout, text)
}

/// Encodes the row of a collected tombstone, which has no history.
pub fn encode_collected(revision: &Revision) -> Vec<u8> {
    encode_in(State::Collected, revision, HistoryLayout::default(), None)
}

fn encode_in(state: State, revision: &Revision, layout: HistoryLayout, text: Option<&str>) -> Vec<u8> {
    let (kind, timestamps) = match revision {
        Revision::Full { lifecycle, .. } => {
            (1, [encode_timestamp(lifecycle.edited), encode_timestamp(lifecycle.tombstone)])
        }
        Revision::Latest { timestamp, .. } => (2, [timestamp.0, 0]),
    };
    let mut row = Vec::with_capacity(HEADER + 4 + 8 + HistoryLayout::BYTES + 2 + 32 + 4 + text.map_or(0, str::len));
    let state = match state {
        State::Deleted => 0,
        State::Live => 1,
        State::Collected => 2,
    };
    row.extend([if layout.has_format_2 { FORMAT_5 } else { FORMAT }, kind, state]);
    row.extend(revision.version());
    timestamps.iter().for_each(|number| row.extend(number.to_be_bytes()));
    row.extend(Ttl::encode(revision.ttl()).to_be_bytes());
    match revision {
        Revision::Full { heads, lifecycle } => {
            row.extend(encode_timestamp(lifecycle.generation.recreated_after).to_be_bytes());
            row.extend(layout.records.to_be_bytes());
            row.extend(layout.saved.to_be_bytes());
            row.extend(layout.appended.to_be_bytes());
            // `received::MAX_HEADS` is far below the limit of two bytes.
            let count = u16::try_from(heads.len()).unwrap_or(u16::MAX);
            row.extend(count.to_be_bytes());
            heads.iter().take(count.into()).for_each(|head| row.extend(head.0));
            row.extend(lifecycle.generation.compaction.map_or(0, |compaction| compaction.number.get()).to_be_bytes());
            lifecycle.generation.snapshot().iter().for_each(|snapshot| row.extend(snapshot.0));
        }
        Revision::Latest { writer, .. } => row.extend(writer.0),
    }
    row.extend(text.unwrap_or_default().as_bytes());
    row
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn row_round_trips() {
        let revision = Revision::Latest { timestamp: Timestamp(7), writer: PeerId([3; 32]), ttl: Ttl::from_secs(60) };
        let row = encode(&revision, HistoryLayout::default(), Some(r#"{"a":1}"#));
        let view = RowView::parse(&row).unwrap();
        assert_eq!((view.kind, view.state, view.version), (Kind::Latest, State::Live, revision.version()));
        assert_eq!(view.revision, revision);
        assert_eq!(view.document().unwrap().unwrap().to_json(), r#"{"a":1}"#);
        let deleted = encode(&revision, HistoryLayout::default(), None);
        assert_eq!(RowView::parse(&deleted).unwrap().document().unwrap(), None);
        assert_eq!(live_and_size(&deleted), Some((false, deleted.len() as u64)));
        let collected = encode_collected(&revision);
        let view = RowView::parse(&collected).unwrap();
        assert_eq!((view.state, view.version), (State::Collected, revision.version()));
    }

    #[test]
    fn older_formats_are_read() {
        let lifecycle = Lifecycle { edited: Some(Timestamp(1)), ..Lifecycle::default() };
        let revision = Revision::Full { heads: vec![ChangeHash([1; 32])], lifecycle };
        let layout = HistoryLayout { records: 3, saved: 70_000, appended: 5, has_format_2: false };
        let mut row = encode(&revision, layout, Some("{}"));
        row.drain(row.len() - 2 - 4..row.len() - 2);
        row[0] = FORMAT_3;
        let view = RowView::parse(&row).unwrap();
        assert_eq!(
            (view.version, &view.revision, view.layout, view.text()),
            (revision.version(), &revision, layout, Some("{}"))
        );
        row.drain(HEADER..HEADER + 4 + 8);
        row[0] = FORMAT_2;
        let view = RowView::parse(&row).unwrap();
        assert_eq!(
            (view.version, &view.revision, view.layout, view.text()),
            (revision.version(), &revision, layout, Some("{}"))
        );
    }

    #[test]
    fn truncated_row_is_rejected_at_every_length() {
        let generation = Generation::recreated_after(Some(Timestamp(3))).next(ChangeHash([4; 32])).unwrap();
        let lifecycle = Lifecycle { generation, edited: Some(Timestamp(1)), tombstone: None, ttl: Ttl::from_secs(9) };
        let revision = Revision::Full { heads: vec![ChangeHash([1; 32])], lifecycle };
        let layout = HistoryLayout { records: 3, saved: 70_000, appended: 5, has_format_2: true };
        let row = encode(&revision, layout, Some("{}"));
        let view = RowView::parse(&row).unwrap();
        assert_eq!((view.version, &view.revision, view.layout), (revision.version(), &revision, layout));
        assert_eq!(live_and_size(&row), Some((true, row.len() as u64 + 70_005)));
        assert_eq!(live_and_size(&row[..20]), None);
        for length in 0..row.len() - 1 {
            assert!(RowView::parse(&row[..length]).is_err(), "{length}");
        }
        assert!(matches!(RowView::parse(&[9; 64]), Err(RowError::Format(9))));
    }
}
