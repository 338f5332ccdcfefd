//! Reads the columns of a change without decoding its operations.
//!
//! Columns are run-length encoded, so a change of a hundred bytes can claim billions of operations, and Automerge
//! allocates all of them before anybody can count. Source: Automerge binary document format, "Change Chunks" and
//! "Column types".

use super::{chunk, leb128};
use flate2::bufread::DeflateDecoder;
use std::io::{self, Read as _};

/// Specifications of the columns that Automerge expands whatever the others contain: the actions of operations, and the
/// actors of the writes that they overwrite.
const COUNTED: [u64; 2] = [ACTIONS, 0x71];
const ACTIONS: u64 = 0x42;
/// More operations than any memory holds, and few enough for sums of them.
pub(super) const MAX_COUNTED: u64 = 1 << 32;
/// Those of the values, and of their lengths and types.
const VALUES: u64 = 0x57;
const VALUE_METADATA: u64 = 0x56;
/// The type of a value, in the low bits of its metadata.
const BYTE_STRING: u64 = 7;
/// Most values that [`value_column`] lists.
const MAX_VALUES: usize = 1 << 16;
/// Flag in a specification: the column is compressed. Automerge accepts no such change.
const DEFLATED: u64 = 8;

/// The number of operations in `change`, or of writes that they overwrite if those are more; none if it cannot be
/// determined. Stops counting above `most`.
pub(super) fn count_operations(change: &[u8], most: u64) -> Option<u64> {
    let mut input = Input(chunk::content(change)?);
    let columns = input.header()?;
    let mut most_entries = 0;
    for (specification, length) in columns {
        let column = input.skip(length)?;
        if COUNTED.contains(&(specification & !DEFLATED)) {
            most_entries = most_entries.max(entries(column, most)?);
        }
    }
    Some(most_entries)
}

/// What a saved document has.
#[derive(Default)]
pub(super) struct DocumentSize {
    pub(super) operations: usize,
    /// Of all columns, without compression.
    pub(super) bytes: usize,
}

/// Measures a document chunk that this node has saved. None if it is malformed.
pub(super) fn document_size(document: &[u8]) -> Option<DocumentSize> {
    let mut input = Input(chunk::content(document)?);
    let actors = input.number()?;
    (0..actors).try_for_each(|_| input.skip_prefixed())?;
    let heads = input.number()?;
    input.skip(heads.checked_mul(32)?)?;
    let of_changes = input.columns()?;
    let of_operations = input.columns()?;
    for (_, length) in of_changes {
        input.skip(length)?;
    }
    let mut size = DocumentSize::default();
    for (specification, length) in of_operations {
        let stored = input.skip(length)?;
        let mut column: Box<dyn io::Read> =
            if specification & DEFLATED == 0 { Box::new(stored) } else { Box::new(DeflateDecoder::new(stored)) };
        if specification & !DEFLATED == ACTIONS {
            let mut actions = Vec::new();
            size.bytes += column.read_to_end(&mut actions).ok()?;
            size.operations = entries(&actions, MAX_COUNTED)?.min(MAX_COUNTED) as usize;
        } else {
            size.bytes += io::copy(&mut column, &mut io::sink()).ok()? as usize;
        }
    }
    Some(size)
}

/// Where the values of a change stand.
pub(crate) struct ValueColumn {
    /// The offset of the first in the chunk.
    pub(crate) start: usize,
    /// Of each that has bytes: sixteen times its length, plus its type.
    pub(crate) metadata: Vec<u64>,
}

/// Reads only what stands before the values of a plain change. None if that is malformed, or if there are very many.
pub(crate) fn value_column(change: &[u8]) -> Option<ValueColumn> {
    let mut input = Input(change.get(chunk::HEAD..)?);
    input.number()?;
    let mut metadata = Vec::new();
    for (specification, length) in input.header()?.into_iter().take_while(|(specification, _)| *specification < VALUES)
    {
        let mut column = Input(input.skip(length)?);
        while specification == VALUE_METADATA && !column.0.is_empty() {
            let count = column.signed()?;
            let (distinct, each) =
                if count < 0 { (count.unsigned_abs(), 1) } else { (1, usize::try_from(count).ok()?) };
            for _ in 0..distinct {
                let value = column.number()?;
                if value >> 4 != 0 {
                    metadata.resize(metadata.len().checked_add(each).filter(|all| *all <= MAX_VALUES)?, value);
                }
            }
        }
    }
    Some(ValueColumn { start: change.len() - input.0.len(), metadata })
}

/// Whether a plain change writes a byte string that is not empty: a packed value.
pub(crate) fn has_packed(change: &[u8]) -> bool {
    find_packed(change).is_some()
}

fn find_packed(change: &[u8]) -> Option<()> {
    let mut input = Input(chunk::content(change)?);
    for (specification, length) in input.header()? {
        let mut column = Input(input.skip(length)?);
        while specification == VALUE_METADATA && !column.0.is_empty() {
            let count = column.signed()?;
            for _ in 0..if count < 0 { count.unsigned_abs() } else { 1 } {
                let value = column.number()?;
                if count != 0 && value & 0xf == BYTE_STRING && value >> 4 != 0 {
                    return Some(());
                }
            }
        }
    }
    None
}

/// Number of entries in a column of numbers. Stops counting above `most`.
fn entries(column: &[u8], most: u64) -> Option<u64> {
    let mut input = Input(column);
    let mut total = 0_u64;
    while !input.0.is_empty() && total <= most {
        let count = input.signed()?;
        let run = match count {
            // A run of nulls.
            0 => input.number()?,
            1.. => {
                input.number()?;
                count.unsigned_abs()
            }
            // A run of distinct values.
            _ => {
                (0..count.unsigned_abs()).try_for_each(|_| input.number().map(drop))?;
                count.unsigned_abs()
            }
        };
        total = total.saturating_add(run);
    }
    Some(total)
}

/// The input that is left.
struct Input<'a>(&'a [u8]);

impl<'a> Input<'a> {
    /// Reads the content of a change up to its columns. Returns the specification and the length of each.
    fn header(&mut self) -> Option<Vec<(u64, u64)>> {
        let deps = self.number()?;
        self.skip(deps.checked_mul(32)?)?;
        self.skip_prefixed()?;
        // Sequence number, first operation and time. The width of a number does not depend on its sign.
        (0..3).try_for_each(|_| self.number().map(drop))?;
        self.skip_prefixed()?;
        let others = self.number()?;
        (0..others).try_for_each(|_| self.skip_prefixed())?;
        self.columns()
    }

    /// The specification and the length of each column.
    fn columns(&mut self) -> Option<Vec<(u64, u64)>> {
        (0..self.number()?).map(|_| Some((self.number()?, self.number()?))).collect()
    }

    fn skip(&mut self, bytes: u64) -> Option<&'a [u8]> {
        let (skipped, rest) = self.0.split_at_checked(usize::try_from(bytes).ok()?)?;
        self.0 = rest;
        Some(skipped)
    }

    fn skip_prefixed(&mut self) -> Option<()> {
        let length = self.number()?;
        self.skip(length).map(drop)
    }

    /// A number and its width in bytes.
    fn leb128(&mut self) -> Option<(u64, usize)> {
        let (number, width) = leb128::read(self.0)?;
        self.0 = &self.0[width..];
        Some((number, width))
    }

    fn number(&mut self) -> Option<u64> {
        self.leb128().map(|(number, _)| number)
    }

    /// A signed number: its highest bit is the sign, at any width.
    fn signed(&mut self) -> Option<i64> {
        let (number, width) = self.leb128()?;
        let unused = u64::BITS.saturating_sub(7 * width as u32);
        Some((number << unused).cast_signed() >> unused)
    }
}
