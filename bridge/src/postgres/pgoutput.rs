//! Reads from the messages of `pgoutput`, version 1, which rows have changed.
//!
//! Source: the chapter "Logical Replication Message Formats" of PostgreSQL's manual.

use anyhow::{Context as _, Result, bail};

/// A flag of a column.
const IN_REPLICA_IDENTITY: u8 = 1;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Value {
    Null,
    /// A large value that has not changed.
    Omitted,
    Text(String),
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Message {
    Begin {
        xid: u32,
    },
    Commit {
        end_lsn: u64,
    },
    Relation {
        oid: u32,
        /// None for a column outside the replica identity, whose old value a delete does not have.
        columns: Vec<Option<String>>,
    },
    /// The old row or its key, the new row, or both.
    Rows {
        oid: u32,
        tuples: Vec<Vec<Value>>,
    },
    /// Such as a truncation, which the bridge notices by the table's storage.
    Other,
}

struct Reader<'a>(&'a [u8]);

impl Reader<'_> {
    fn bytes(&mut self, count: usize) -> Result<&[u8]> {
        self.0.split_off(..count).context("a message of pgoutput is cut short")
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        Ok(self.bytes(N)?.try_into()?)
    }

    fn u32(&mut self) -> Result<u32> {
        self.array().map(u32::from_be_bytes)
    }

    fn string(&mut self) -> Result<String> {
        let length = self.0.iter().position(|byte| *byte == 0).unwrap_or(self.0.len());
        Ok(String::from_utf8_lossy(&self.bytes(length + 1)?[..length]).into_owned())
    }

    fn tuple(&mut self) -> Result<Vec<Value>> {
        let mut values = Vec::new();
        for _ in 0..u16::from_be_bytes(self.array()?) {
            values.push(match self.array()? {
                [b'n'] => Value::Null,
                [b'u'] => Value::Omitted,
                [b't'] => {
                    let length = self.u32()?;
                    Value::Text(String::from_utf8_lossy(self.bytes(length as usize)?).into_owned())
                }
                [kind] => bail!("pgoutput has sent a value of the unknown kind {kind}"),
            });
        }
        Ok(values)
    }
}

pub(super) fn parse(bytes: &[u8]) -> Result<Message> {
    let mut reader = Reader(bytes);
    Ok(match reader.array()? {
        [b'B'] => {
            // The position and the time of the commit.
            reader.bytes(16)?;
            Message::Begin { xid: reader.u32()? }
        }
        [b'C'] => {
            // Flags, and the position of the commit.
            reader.bytes(9)?;
            Message::Commit { end_lsn: u64::from_be_bytes(reader.array()?) }
        }
        [b'R'] => {
            let oid = reader.u32()?;
            // Schema, name and replica identity.
            reader.string()?;
            reader.string()?;
            reader.bytes(1)?;
            let mut columns = Vec::new();
            for _ in 0..u16::from_be_bytes(reader.array()?) {
                let [flags] = reader.array()?;
                let name = reader.string()?;
                columns.push((flags & IN_REPLICA_IDENTITY != 0).then_some(name));
                // The type and its modifier.
                reader.bytes(8)?;
            }
            Message::Relation { oid, columns }
        }
        [b'I' | b'U' | b'D'] => {
            let oid = reader.u32()?;
            let mut tuples = Vec::new();
            while !reader.0.is_empty() {
                // Whether it is a key, an old row or a new one.
                reader.bytes(1)?;
                tuples.push(reader.tuple()?);
            }
            Message::Rows { oid, tuples }
        }
        _ => Message::Other,
    })
}
