//! The documents of a stream. Their ids are `SITE:WRITER:EPOCH:PART`.

mod batch;

use anyhow::{Result, ensure};
pub(crate) use batch::{decode_batch, encode_batch, parse_extent};
use bytes::Bytes;
use peat_names::stream::{COLLECTION_PREFIX, HEAD, RECEIPT};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::UNIX_EPOCH;

/// That of all documents but batches.
const FORMAT: u32 = 1;

/// The largest message, with its topic and headers.
pub(crate) const MAX_MESSAGE_BYTES: usize = 4 << 20;

/// The largest batch as JSON. A node allows 1.5 MiB by default.
pub(crate) const MAX_DOCUMENT_BYTES: usize = 1_500_000;

pub(crate) const TOO_LARGE: &str = "is above 4 MiB, or above 1 MiB when compressed";

/// A batch is full at either limit.
pub(crate) const BATCH_MESSAGES: usize = 1000;
pub(crate) const BATCH_BYTES: usize = 256 << 10;

/// A receipt lists this many gaps, and only counts the messages of older ones.
const MAX_GAPS: usize = 100;

/// Ends the name of the stream that has the rejected messages of another one.
pub(crate) const REJECTED: &str = ".rejected";

/// The partition of what only the hub reads. No site has this name.
pub(crate) const HUB: &str = "_hub";

/// The header of a message that expires: that time in seconds since 1970, a space, and its whole lifetime.
pub(crate) const EXPIRES_HEADER: &str = "mqtt-expires";

/// Ends the id of the document by which a bridge shows that it receives a stream.
const RECEIVER: &str = ":receiver";

pub(crate) fn receiver_id(site: &str, bridge: &str) -> String {
    format!("{site}:{bridge}{RECEIVER}")
}

/// The site of such a document.
pub(crate) fn receiving_site(id: &str) -> Option<&str> {
    Some(id.strip_suffix(RECEIVER)?.split_once(':')?.0)
}

/// In seconds since 1970.
pub(crate) fn now() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()
}

/// A value for [`EpochId::epoch`].
pub(crate) fn new_epoch() -> String {
    format!("{:016x}", uuid::Uuid::new_v4().as_u64_pair().1)
}

pub(crate) fn collection(stream: &str) -> String {
    format!("{COLLECTION_PREFIX}{stream}")
}

/// Whether `name` can be that of a site, a writer or a stream.
pub(crate) fn is_name(name: &str) -> bool {
    name.len() <= 128 && name.starts_with(|c: char| c.is_ascii_alphanumeric()) && name.bytes().all(is_name_byte)
}

/// Whether `byte` may follow the first character of a name.
fn is_name_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-_.".contains(&byte)
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Message {
    /// A topic, a subject, or the path of a request.
    pub(crate) topic: String,
    pub(crate) payload: Bytes,
    pub(crate) headers: Vec<(String, String)>,
    pub(crate) retain: bool,
    /// It stands for a message that was too large, so that the consumer counts that loss too.
    pub(crate) is_placeholder: bool,
}

impl Message {
    pub(crate) fn placeholder(topic: &str) -> Self {
        Self { topic: topic.to_owned(), is_placeholder: true, ..Self::default() }
    }

    pub(crate) fn size(&self) -> usize {
        let headers: usize = self.headers.iter().map(|(name, value)| name.len() + value.len()).sum();
        self.topic.len() + self.payload.len() + headers
    }

    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(own, _)| own == name).map(|(_, value)| value.as_str())
    }

    /// Lets it expire this many seconds after `now`.
    pub(crate) fn expire_after(&mut self, seconds: u32, now: u64) {
        // A second that has begun does not count.
        self.headers.insert(0, (EXPIRES_HEADER.to_owned(), format!("{} {seconds}", now + 1 + u64::from(seconds))));
    }

    /// The seconds until it expires, if it does. A slow clock does not add to its lifetime.
    pub(crate) fn time_to_live(&self, now: u64) -> Option<u32> {
        let (end, lifetime) = self.header(EXPIRES_HEADER)?.split_once(' ')?;
        let left = end.parse::<u64>().ok()?.saturating_sub(now);
        Some(u32::try_from(left).unwrap_or(u32::MAX).min(lifetime.parse().ok()?))
    }

    pub(crate) fn take_header(&mut self, name: &str) -> Option<String> {
        let index = self.headers.iter().position(|(own, _)| own == name)?;
        Some(self.headers.remove(index).1)
    }
}

/// One session of one writer. Its messages are numbered from 0.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct EpochId {
    /// The site that sends the messages, or to which the hub sends them.
    pub(crate) site: String,
    pub(crate) writer: String,
    /// Random, so that a restored or cloned disk reuses no number.
    pub(crate) epoch: String,
}

/// A document of an epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Part {
    Head,
    Receipt,
    /// The batch in this slot. Nodes remember each id, so a writer reuses its slots.
    Batch(u32),
}

impl EpochId {
    pub(crate) fn document(&self, part: Part) -> String {
        let Self { site, writer, epoch } = self;
        match part {
            Part::Head => format!("{site}:{writer}:{epoch}:{HEAD}"),
            Part::Receipt => format!("{site}:{writer}:{epoch}:{RECEIPT}"),
            Part::Batch(slot) => format!("{site}:{writer}:{epoch}:{slot}"),
        }
    }

    /// The inverse of [`Self::document`].
    pub(crate) fn parse(id: &str) -> Option<(Self, Part)> {
        let [site, writer, epoch, part] = id.split(':').collect::<Vec<_>>()[..] else { return None };
        let part = match part {
            HEAD => Part::Head,
            RECEIPT => Part::Receipt,
            slot => Part::Batch(slot.parse().ok()?),
        };
        let parsed = Self { site: site.to_owned(), writer: writer.to_owned(), epoch: epoch.to_owned() };
        (parsed.document(part) == id).then_some((parsed, part))
    }

    /// Another epoch of the same writer.
    pub(crate) fn sibling(&self, epoch: &str) -> Self {
        Self { epoch: epoch.to_owned(), ..self.clone() }
    }
}

/// Why messages did not arrive.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Loss {
    #[default]
    Missing,
    Dropped,
}

impl Loss {
    pub(crate) const fn explanation(self) -> &'static str {
        match self {
            Self::Missing => "the sender's node no longer has them",
            Self::Dropped => "the sender's backlog was full",
        }
    }
}

/// What the consumer must know besides the batches.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Head {
    /// The endpoint id of the writer's node. Empty if it is not known.
    pub(crate) node: String,
    /// Earlier epochs that must first be delivered up to these numbers.
    pub(crate) after: BTreeMap<String, u64>,
    /// A consumer has had all messages before this one, whatever the present receipt says.
    pub(crate) delivered: u64,
    /// The receipt that said so, unless it was clean.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) receipt: Option<Receipt>,
    /// The writer has no message before this one, so the consumer must not wait for any.
    pub(crate) begin: u64,
    /// Why those between `delivered` and `begin` are gone.
    pub(crate) loss: Loss,
    /// The limit of the writer's backlog, in bytes. Releases up to `753cf511` do not write it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) limit: Option<u64>,
}

impl Head {
    /// The furthest receipt that the writer has seen.
    pub(crate) fn furthest(&self) -> Receipt {
        Receipt { next: self.delivered, ..self.receipt.clone().unwrap_or_default() }
    }

    pub(crate) fn with_furthest(self, receipt: &Receipt) -> Self {
        Self { delivered: receipt.next, receipt: (!receipt.is_clean()).then(|| receipt.clone()), ..self }
    }
}

/// Messages that the consumer has skipped. It still delivers them if they turn up.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Gap {
    #[serde(flatten)]
    pub(crate) numbers: Range<u64>,
    pub(crate) loss: Loss,
}

impl Gap {
    pub(crate) const fn count(&self) -> u64 {
        self.numbers.end.saturating_sub(self.numbers.start)
    }
}

/// The consumer has delivered all messages before `next`, except for those in the gaps.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Receipt {
    pub(crate) next: u64,
    pub(crate) gaps: Vec<Gap>,
    /// Lost messages that cannot turn up, and those of gaps that are no longer listed.
    #[serde(default, rename = "lost_earlier")]
    pub(crate) lost_unlisted: u64,
    /// This many of them have gone to the quarantine instead.
    #[serde(default)]
    pub(crate) rejected: u64,
    /// Present while no spooled batches arrive: the first of those that it has. The others must come by the window.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) held: Option<Vec<Range<u64>>>,
}

impl Receipt {
    /// Whether the destination has taken all messages.
    pub(crate) const fn is_clean(&self) -> bool {
        self.gaps.is_empty() && self.lost_unlisted == 0 && self.rejected == 0
    }

    /// Becomes `other`, if that has come further.
    pub(crate) fn catch_up(&mut self, other: &Self) {
        if other.next > self.next {
            self.clone_from(other);
        }
    }

    pub(crate) fn lost(&self) -> u64 {
        self.gaps.iter().map(Gap::count).fold(self.lost_unlisted, u64::saturating_add)
    }

    pub(crate) fn covers(&self, numbers: &Range<u64>) -> bool {
        numbers.end <= self.next && self.first_skipped(numbers).is_none()
    }

    /// The first part of `numbers` that is in a gap.
    pub(crate) fn first_skipped(&self, numbers: &Range<u64>) -> Option<Range<u64>> {
        let common = |gap: &Gap| gap.numbers.start.max(numbers.start)..gap.numbers.end.min(numbers.end);
        self.gaps.iter().map(common).find(|common| !common.is_empty())
    }

    /// Records a delivery that begins at `next`, or within a gap.
    pub(crate) fn add_delivered(&mut self, numbers: &Range<u64>) {
        if numbers.is_empty() {
            return;
        }
        self.next = self.next.max(numbers.end);
        for Gap { numbers: gap, loss } in std::mem::take(&mut self.gaps) {
            let before = gap.start..gap.end.min(numbers.start);
            let after = gap.start.max(numbers.end)..gap.end;
            let left = [before, after].into_iter().filter(|numbers| !numbers.is_empty());
            self.gaps.extend(left.map(|numbers| Gap { numbers, loss }));
        }
    }

    pub(crate) fn skip_to(&mut self, end: u64, loss: Loss) -> Gap {
        let gap = Gap { numbers: self.next..end, loss };
        match self.gaps.last_mut() {
            Some(last) if last.numbers.end == self.next && last.loss == loss => last.numbers.end = end,
            _ => self.gaps.push(gap.clone()),
        }
        for oldest in self.gaps.drain(..self.gaps.len().saturating_sub(MAX_GAPS)) {
            self.lost_unlisted = self.lost_unlisted.saturating_add(oldest.count());
        }
        self.next = end;
        gap
    }
}

/// A batch without its messages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Extent {
    pub(crate) first: u64,
    pub(crate) count: u64,
    /// The sum of [`Message::size`].
    pub(crate) size: usize,
    /// When its first message was accepted, in seconds since 1970. Only metrics and the order of drops depend on it.
    pub(crate) time: u64,
}

impl Extent {
    pub(crate) const fn numbers(&self) -> Range<u64> {
        self.first..self.first + self.count
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Content {
    Head(Head),
    Receipt(Receipt),
    Batch(Extent),
}

impl Content {
    pub(crate) fn parse(part: Part, json: &str) -> Result<Self> {
        Ok(match part {
            Part::Head => Self::Head(parse_small(json)?),
            Part::Receipt => Self::Receipt(parse_small(json)?),
            Part::Batch(_) => Self::Batch(parse_extent(json)?),
        })
    }
}

/// A document with the number of its format.
#[derive(Serialize, Deserialize)]
struct Versioned<T> {
    format: u32,
    #[serde(flatten)]
    content: T,
}

fn check_format(format: u32, latest: u32) -> Result<()> {
    ensure!((1..=latest).contains(&format), "it has format {format}: upgrade this bridge");
    Ok(())
}

fn parse_small<T: serde::de::DeserializeOwned>(json: &str) -> Result<T> {
    check_format(serde_json::from_str::<Versioned<serde_json::Value>>(json)?.format, FORMAT)?;
    Ok(serde_json::from_str(json)?)
}

/// A head or a receipt as JSON.
pub(crate) fn encode(content: &impl Serialize) -> Result<String> {
    Ok(serde_json::to_string(&Versioned { format: FORMAT, content })?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batch_keeps_every_byte() {
        let message = |topic: &str, payload: &[u8]| Message {
            topic: topic.to_owned(),
            payload: Bytes::copy_from_slice(payload),
            ..Message::default()
        };
        let messages = [
            message("a", br#"{"b": 1.10, "a": "\u0000"}"#),
            message("a", b"\xff\0"),
            Message { retain: true, ..message("", b"") },
            Message { headers: vec![("k".into(), "1".into()), ("k".into(), "2".into())], ..message("b", b"\x01") },
            message("b", &[b'"'; 1 << 20]),
            Message::placeholder("c"),
        ];
        for (messages, format) in [(&messages[..4], 1), (&messages[..5], 2), (&messages[..], 3), (&messages[5..], 3)] {
            let (extent, json) = encode_batch(7, 0, &Vec::from_iter(messages)).unwrap();
            assert!(json.len() < 1000 && json.contains(&format!(r#""format":{format}"#)), "{json}");
            assert_eq!(Content::parse(Part::Batch(0), &json).unwrap(), Content::Batch(extent.clone()));
            assert_eq!(decode_batch(&json).unwrap(), (extent, messages.to_vec()));
        }
    }

    #[test]
    fn documents_of_format_1_are_read_and_later_ones_refused() {
        let head = r#"{"after":{"e1":5},"begin":9,"delivered":3,"format":1,"loss":"dropped","node":"n"}"#;
        let Content::Head(parsed) = Content::parse(Part::Head, head).unwrap() else { panic!("no head") };
        assert_eq!((parsed.after["e1"], parsed.delivered, parsed.begin, parsed.loss), (5, 3, 9, Loss::Dropped));
        let receipt = r#"{"format":1,"gaps":[{"end":9,"loss":"missing","start":3}],"next":12}"#;
        let Content::Receipt(parsed) = Content::parse(Part::Receipt, receipt).unwrap() else { panic!("no receipt") };
        assert!(parsed.covers(&(9..12)) && !parsed.covers(&(8..10)) && !parsed.covers(&(11..13)));
        let batch = r#"{"extent":{"count":2,"first":4,"size":4,"time":0},"format":1,"messages":[{"text":"x","topic":"t"},{"text":"y"}]}"#;
        assert_eq!(
            decode_batch(batch).unwrap().1[1],
            Message { topic: "t".into(), payload: "y".into(), ..Message::default() }
        );
        for (part, json) in [(Part::Head, head), (Part::Receipt, receipt), (Part::Batch(0), batch)] {
            let error = Content::parse(part, &json.replace(r#""format":1"#, r#""format":4"#)).unwrap_err();
            assert!(error.to_string().contains("upgrade"), "{error}");
        }
    }

    #[test]
    fn message_keeps_the_rest_of_its_lifetime_whatever_the_clock_says() {
        let mut message = Message::default();
        assert_eq!(message.time_to_live(0), None);
        message.expire_after(10, 1000);
        assert_eq!([0, 1001, 1010, 1011, u64::MAX].map(|now| message.time_to_live(now)), [10, 10, 1, 0, 0].map(Some));
    }

    #[test]
    fn batch_that_would_inflate_is_refused() {
        let huge = Message { payload: vec![0; 2 * MAX_MESSAGE_BYTES].into(), ..Message::default() };
        assert!(decode_batch(&encode_batch(0, 0, &[&huge]).unwrap().1).is_err());
        let long_topic = Message { topic: "t".repeat(100_000), ..Message::default() };
        assert!(decode_batch(&encode_batch(0, 0, &[&long_topic; 1000]).unwrap().1).is_err());
    }

    #[test]
    fn gaps_that_are_no_longer_listed_still_count() {
        let mut receipt = Receipt::default();
        for start in (0..450).step_by(3) {
            receipt.skip_to(start + 2, Loss::Dropped);
            receipt.add_delivered(&(start + 2..start + 3));
        }
        assert_eq!((receipt.gaps.len(), receipt.lost()), (MAX_GAPS, 300));
    }
}
