//! Reads from the messages of `pgoutput`, version 1, which rows have changed.
//!
//! Source: the chapter "Logical Replication Message Formats" of PostgreSQL's manual.

use anyhow::{Result, bail};
use tokio::io::{AsyncBufRead, AsyncBufReadExt as _, AsyncReadExt as _};

/// A flag of a column.
const IN_REPLICA_IDENTITY: u8 = 1;

/// The rest of a value is skipped, because it may have a gigabyte. Only keys matter, and no id is this long.
const MAX_VALUE_BYTES: u32 = 4096;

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
    /// All transactions up to this position of the WAL have been sent.
    Reached {
        lsn: u64,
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

impl Message {
    /// About its size in memory.
    pub(super) fn bytes(&self) -> usize {
        let Self::Rows { tuples, .. } = self else { return 0 };
        tuples.iter().flatten().map(|value| size_of::<Value>() + text_bytes(value)).sum()
    }
}

/// The memory that a value takes outside its enum.
const fn text_bytes(value: &Value) -> usize {
    if let Value::Text(text) = value { text.len() } else { 0 }
}

/// Reads one message from a reader that ends with it. The caller skips what is left.
pub(super) async fn read(reader: &mut (impl AsyncBufRead + Unpin)) -> Result<Message> {
    Ok(match reader.read_u8().await? {
        b'B' => {
            // The position and the time of the commit.
            skip(reader, 16).await?;
            Message::Begin { xid: reader.read_u32().await? }
        }
        b'C' => {
            // Flags, and the position of the commit.
            skip(reader, 9).await?;
            Message::Reached { lsn: reader.read_u64().await? }
        }
        b'R' => {
            let oid = reader.read_u32().await?;
            // Schema, name and replica identity.
            string(reader).await?;
            string(reader).await?;
            skip(reader, 1).await?;
            let mut columns = Vec::new();
            for _ in 0..reader.read_u16().await? {
                let flags = reader.read_u8().await?;
                let name = string(reader).await?;
                columns.push((flags & IN_REPLICA_IDENTITY != 0).then_some(name));
                // The type and its modifier.
                skip(reader, 8).await?;
            }
            Message::Relation { oid, columns }
        }
        b'I' | b'U' | b'D' => {
            let oid = reader.read_u32().await?;
            let mut tuples = Vec::new();
            while !reader.fill_buf().await?.is_empty() {
                // Whether it is a key, an old row or a new one.
                skip(reader, 1).await?;
                tuples.push(tuple(reader).await?);
            }
            Message::Rows { oid, tuples }
        }
        _ => Message::Other,
    })
}

/// Skips this many bytes, or all that are left.
pub(super) async fn skip(reader: &mut (impl AsyncBufRead + Unpin), bytes: u64) -> Result<()> {
    tokio::io::copy_buf(&mut reader.take(bytes), &mut tokio::io::sink()).await?;
    Ok(())
}

async fn string(reader: &mut (impl AsyncBufRead + Unpin)) -> Result<String> {
    let mut bytes = Vec::new();
    reader.read_until(0, &mut bytes).await?;
    bytes.pop();
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

async fn tuple(reader: &mut (impl AsyncBufRead + Unpin)) -> Result<Vec<Value>> {
    let mut values = Vec::new();
    for _ in 0..reader.read_u16().await? {
        values.push(match reader.read_u8().await? {
            b'n' => Value::Null,
            b'u' => Value::Omitted,
            b't' => {
                let length = reader.read_u32().await?;
                let mut bytes = vec![0; length.min(MAX_VALUE_BYTES) as usize];
                reader.read_exact(&mut bytes).await?;
                skip(reader, length.saturating_sub(MAX_VALUE_BYTES).into()).await?;
                Value::Text(String::from_utf8_lossy(&bytes).into_owned())
            }
            kind => bail!("pgoutput has sent a value of the unknown kind {kind}"),
        });
    }
    Ok(values)
}
