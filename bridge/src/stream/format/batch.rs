//! The document of a batch.
//!
//! A small one has its text as text (format 1), which the link compresses together with other batches. A large one is
//! compressed here (format 2), so that it is also small on disks, under encryption, and on links that compress little.
//! Either has format 3 if it has a placeholder, which an earlier reader would deliver as an empty message.

use super::{BATCH_MESSAGES, Extent, MAX_DOCUMENT_BYTES, MAX_MESSAGE_BYTES, Message, check_format};
use anyhow::{Context as _, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

const PLAIN_FORMAT: u32 = 1;
const COMPRESSED_FORMAT: u32 = 2;
const PLACEHOLDER_FORMAT: u32 = 3;

/// A batch of this size has enough context of its own.
const MIN_COMPRESSED_BYTES: usize = 16 << 10;

/// A tenth smaller than the default of Zstandard, at about 100 MB a second.
const LEVEL: i32 = 7;

/// Sums of numbers up to this are exact in JSON.
const MAX_NUMBER: u64 = 1 << 52;

#[derive(Serialize, Deserialize)]
struct Batch<'a> {
    format: u32,
    extent: Extent,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    messages: Vec<Record<'a>>,
    /// A large batch has the JSON of `messages` here instead, in Zstandard and Base64.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    records: String,
    /// The payloads that are not in their records, one after the other, in Zstandard and Base64.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    binary: String,
}

#[derive(Serialize, Deserialize)]
struct Record<'a> {
    /// Absent: that of the previous record.
    #[serde(skip_serializing_if = "Option::is_none")]
    topic: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    text: Option<Cow<'a, str>>,
    /// Without `text`: the length of its part of `binary`.
    #[serde(skip_serializing_if = "Option::is_none")]
    bytes: Option<usize>,
    #[serde(default, skip_serializing_if = "<[_]>::is_empty")]
    headers: Cow<'a, [(String, String)]>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    retain: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    placeholder: bool,
}

/// The payload, if it is text that JSON keeps short.
fn as_text(payload: &[u8]) -> Option<&str> {
    let has_escapes = payload.iter().any(|byte| *byte < b' ' && !byte.is_ascii_whitespace());
    if has_escapes { None } else { str::from_utf8(payload).ok() }
}

pub(crate) fn encode_batch(first: u64, time: u64, messages: &[&Message]) -> Result<(Extent, String)> {
    let size = messages.iter().map(|message| message.size()).sum();
    let is_large = size >= MIN_COMPRESSED_BYTES;
    let mut records = Vec::with_capacity(messages.len());
    let mut binary = Vec::new();
    let mut previous = "";
    for message in messages {
        let text = if is_large { None } else { as_text(&message.payload) };
        if text.is_none() {
            binary.extend_from_slice(&message.payload);
        }
        records.push(Record {
            topic: (message.topic != previous).then(|| Cow::from(&message.topic)),
            text: text.map(Cow::from),
            bytes: text.is_none().then_some(message.payload.len()),
            headers: Cow::from(&message.headers),
            retain: message.retain,
            placeholder: message.is_placeholder,
        });
        previous = &message.topic;
    }
    let extent = Extent { first, count: messages.len() as u64, size, time };
    let mut batch =
        Batch { format: PLAIN_FORMAT, extent, messages: records, records: String::new(), binary: compress(&binary)? };
    if is_large {
        let records = serde_json::to_vec(&batch.messages)?;
        // A reader refuses longer ones. They stay plain, so that the caller finds the document too large.
        if records.len() <= MAX_DOCUMENT_BYTES {
            batch.format = COMPRESSED_FORMAT;
            batch.records = compress(&records)?;
            batch.messages.clear();
        }
    }
    if messages.iter().any(|message| message.is_placeholder) {
        batch.format = PLACEHOLDER_FORMAT;
    }
    let json = serde_json::to_string(&batch)?;
    Ok((batch.extent, json))
}

/// Another site may have written anything, so the messages take bounded memory whatever the batch claims.
pub(crate) fn decode_batch(json: &str) -> Result<(Extent, Vec<Message>)> {
    let mut batch: Batch<'_> = serde_json::from_str(json)?;
    check_batch(batch.format, &batch.extent)?;
    if !batch.records.is_empty() {
        batch.messages = serde_json::from_slice(&decompress(&batch.records, MAX_DOCUMENT_BYTES)?)?;
    }
    ensure!(batch.messages.len() as u64 == batch.extent.count, "it has another number of messages than it says");
    let mut binary = Bytes::from(decompress(&batch.binary, MAX_MESSAGE_BYTES)?);
    let mut messages = Vec::with_capacity(batch.messages.len());
    let mut topic = String::new();
    let mut size = 0;
    for record in batch.messages {
        if let Some(own) = record.topic {
            topic = own.into_owned();
        }
        let payload = match record.text {
            Some(text) => Bytes::from(text.into_owned()),
            None => {
                binary.split_to(record.bytes.filter(|bytes| *bytes <= binary.len()).context("a payload is missing")?)
            }
        };
        let message = Message {
            topic: topic.clone(),
            payload,
            headers: record.headers.into_owned(),
            retain: record.retain,
            is_placeholder: record.placeholder,
        };
        size += message.size();
        ensure!(size <= MAX_MESSAGE_BYTES, "its messages are too large");
        messages.push(message);
    }
    Ok((batch.extent, messages))
}

/// Skips the messages without copying them.
pub(crate) fn parse_extent(json: &str) -> Result<Extent> {
    #[derive(Deserialize)]
    struct Summary {
        format: u32,
        extent: Extent,
    }
    let Summary { format, extent } = serde_json::from_str(json)?;
    check_batch(format, &extent)?;
    Ok(extent)
}

fn check_batch(format: u32, extent: &Extent) -> Result<()> {
    check_format(format, PLACEHOLDER_FORMAT)?;
    ensure!(
        extent.first <= MAX_NUMBER && (1..=BATCH_MESSAGES as u64).contains(&extent.count),
        "its numbers are invalid"
    );
    Ok(())
}

fn compress(plain: &[u8]) -> Result<String> {
    if plain.is_empty() {
        return Ok(String::new());
    }
    Ok(STANDARD.encode(zstd::bulk::compress(plain, LEVEL)?))
}

/// Fails above `most` bytes.
fn decompress(text: &str, most: usize) -> Result<Vec<u8>> {
    if text.is_empty() {
        return Ok(Vec::new());
    }
    let compressed = STANDARD.decode(text)?;
    let declared = zstd::zstd_safe::get_frame_content_size(&compressed).ok().flatten().unwrap_or(u64::MAX);
    Ok(zstd::bulk::decompress(&compressed, declared.min(most as u64) as usize)?)
}
