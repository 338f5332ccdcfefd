//! Compression with a context: the frames of one stream are one Zstandard stream (RFC 8878), flushed after each record.
//!
//! Keys, field names, actors and writers then cost a few bytes when they recur. Three things would not shrink, and are
//! prepared first in frames with documents:
//! - Automerge deflates each long change by itself. It is inflated here, and deflated again by the receiver.
//! - The checksum of a change and the version of a document follow from the content.
//! - A change names its predecessor by hash, and that was mostly sent before.
//!
//! The receiver predicts the last two as the sender does. The sender combines each with its prediction by exclusive or,
//! which leaves zeros if the prediction is right, and loses nothing if it is wrong.
//!
//! A frame with many changes is also split into [lanes]. It is then the byte 0, and the frame without its values and each
//! lane, all behind their lengths.

use super::lanes::{self, LANES};
use super::{Frame, FrameError, Payload};
use crate::base::ids::Key;
use crate::docs::row::{Revision, Version};
use crate::docs::{chunk, leb128};
use automerge::ChangeHash;
use bytes::Bytes;
use sha2::{Digest as _, Sha256};
use std::io::{self, Write as _};
use zstd::stream::raw::{self, CParameter, DParameter, InBuffer, Operation as _, OutBuffer};
use zstd::stream::zio::Writer;

/// Most bytes of the frames in one record before compression. It bounds what a few bytes from a peer can expand to.
const MAX_RECORD_BYTES: usize = 512 << 10;

/// A caller puts at most this many bytes into one record. The rest is for inflated changes.
pub const MAX_PACKED_BYTES: usize = MAX_RECORD_BYTES / 4;

/// The thorough level saves a further twelfth, and takes over three times as long as the quick one.
const THOROUGH_LEVEL: i32 = 16;
const QUICK_LEVEL: i32 = 9;

/// Up to so many bytes a second, the thorough level takes a few percent of a core.
const MAX_THOROUGH_RATE: u64 = 64_000;

/// The first byte of a frame in lanes, which is no tag, and the fewest changes for which lanes pay.
const IN_LANES: u8 = 0;
const MIN_CHANGES_IN_LANES: usize = 6;

/// A lane of this length gets a block of Zstandard, and so a Huffman code, of its own.
const OWN_BLOCK_BYTES: usize = 600;

/// How much of the earlier frames both sides of a stream remember. They must agree on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Context {
    /// The logarithm of the bytes.
    window_log: u32,
    /// That of the entries in each of the sender's tables.
    table_log: u32,
    /// Documents whose last change is remembered.
    documents: usize,
}

impl Context {
    /// The last 256 KiB. A packer and an unpacker take about 2 MB together.
    pub const LARGE: Self = Self { window_log: 18, table_log: 16, documents: 1024 };
    /// The last 4 KiB, for a gateway with thousands of sites.
    pub const SMALL: Self = Self { window_log: 12, table_log: 10, documents: 64 };

    fn writer(self, level: i32, output: Vec<u8>) -> io::Result<Writer<Vec<u8>, raw::Encoder<'static>>> {
        let mut encoder = raw::Encoder::new(level)?;
        encoder.set_parameter(CParameter::WindowLog(self.window_log))?;
        encoder.set_parameter(CParameter::HashLog(self.table_log))?;
        encoder.set_parameter(CParameter::ChainLog(self.table_log))?;
        Ok(Writer::new(output, encoder))
    }
}

/// Compresses the frames of one stream.
pub struct Packer {
    writer: Writer<Vec<u8>, raw::Encoder<'static>>,
    context: Context,
    level: i32,
    has_lanes: bool,
    predictor: Predictor,
}

impl Packer {
    /// A packer without context. `has_lanes`: whether the peer accepts lanes.
    ///
    /// # Errors
    /// Only if memory is short.
    pub fn new(has_lanes: bool, context: Context) -> io::Result<Self> {
        // The thorough level has tables of its own, which a gateway cannot afford for thousands of sites.
        let level = if context == Context::SMALL { QUICK_LEVEL } else { THOROUGH_LEVEL };
        let writer = context.writer(level, Vec::new())?;
        Ok(Self { writer, context, level, has_lanes, predictor: Predictor::new(context) })
    }

    /// Changes to the quick level if the link carries so many bytes a second that the CPU counts.
    ///
    /// A new level needs a new frame of Zstandard, which has no context. So the packer never changes back.
    ///
    /// # Errors
    /// Only if memory is short.
    pub fn adapt_to(&mut self, rate: u64) -> io::Result<()> {
        if self.level == THOROUGH_LEVEL && rate > MAX_THOROUGH_RATE {
            self.writer.finish()?;
            self.level = QUICK_LEVEL;
            self.writer = self.context.writer(self.level, std::mem::take(self.writer.writer_mut()))?;
        }
        Ok(())
    }

    /// Makes one record of `frames`, which have at most [`MAX_PACKED_BYTES`] together, counting four more for each.
    ///
    /// # Errors
    /// Only if memory is short.
    pub fn pack(&mut self, frames: &[Bytes]) -> io::Result<Bytes> {
        let mut room = MAX_RECORD_BYTES - MAX_PACKED_BYTES;
        for frame in frames {
            let prepared = self.prepare(frame, &mut room);
            let mut header = Vec::new();
            let parts = prepared.as_deref().unwrap_or_else(|| std::slice::from_ref(frame));
            let length: usize = parts.iter().map(Bytes::len).sum();
            leb128::put(&mut header, (length as u64) << 1 | u64::from(prepared.is_some()));
            self.writer.write_all(&header)?;
            for part in parts {
                let has_own_block = parts.len() > 1 && part.len() >= OWN_BLOCK_BYTES;
                has_own_block.then(|| self.writer.flush()).transpose()?;
                self.writer.write_all(part)?;
                has_own_block.then(|| self.writer.flush()).transpose()?;
            }
        }
        self.writer.flush()?;
        Ok(std::mem::take(self.writer.writer_mut()).into())
    }

    /// The parts of the prepared frame. None if it has no documents, or they need more than `room` bytes.
    fn prepare(&mut self, frame: &Bytes, room: &mut usize) -> Option<Vec<Bytes>> {
        let decoded = Frame::has_documents(frame).then(|| Frame::decode(frame.clone()))?;
        let Ok(Frame::Docs(mut docs)) = decoded else { return None };
        let mut left = *room;
        for change in docs.iter_mut().flat_map(|(_, _, payload)| changes(payload)) {
            *change = chunk::inflate(change, left)?.into_owned().into();
            left = left.checked_sub(change.len())?;
        }
        *room = room.checked_sub(Frame::Docs(docs.clone()).plain().len())?;
        for doc in &mut docs {
            self.predictor.combine(doc, Side::Sender);
        }
        let in_lanes = self.has_lanes.then(|| split(docs.clone())).flatten();
        let whole = Frame::Docs(docs).plain();
        if let Some(parts) = in_lanes {
            // Lanes may be a little longer.
            let more = parts.iter().map(Bytes::len).sum::<usize>().saturating_sub(whole.len());
            if more <= *room {
                *room -= more;
                return Some(parts);
            }
        }
        Some(vec![whole])
    }
}

type Docs = Vec<(Key, Version, Payload)>;

/// None if the changes are few, or one is malformed.
fn split(mut docs: Docs) -> Option<Vec<Bytes>> {
    let all: Vec<_> = docs.iter_mut().flat_map(|(_, _, payload)| changes(payload)).collect();
    if all.len() < MIN_CHANGES_IN_LANES {
        return None;
    }
    let mut lanes = std::array::from_fn(|_| Vec::new());
    for change in all {
        *change = lanes::split(change, &mut lanes)?.into();
    }
    let rest = Frame::Docs(docs).plain();
    let used = lanes.iter().take_while(|lane| !lane.is_empty());
    let part = |(mut part, bytes): (Vec<u8>, &[u8])| {
        leb128::put(&mut part, bytes.len() as u64);
        part.extend(bytes);
        part.into()
    };
    Some([(vec![IN_LANES], &rest[..])].into_iter().chain(used.map(|lane| (Vec::new(), &lane[..]))).map(part).collect())
}

/// Undoes [`split`], from behind its first byte.
fn join(mut input: &[u8]) -> Option<Docs> {
    let mut part = || {
        let (length, width) = leb128::read(input)?;
        input.split_off(..width)?;
        input.split_off(..usize::try_from(length).ok()?)
    };
    let Ok(Frame::Docs(mut docs)) = Frame::decode_plain(Bytes::copy_from_slice(part()?)) else { return None };
    let mut lanes: [&[u8]; LANES] = std::array::from_fn(|_| part().unwrap_or_default());
    for change in docs.iter_mut().flat_map(|(_, _, payload)| changes(payload)) {
        *change = lanes::join(change, &mut lanes)?.into();
    }
    (input.is_empty() && lanes.iter().all(|lane| lane.is_empty())).then_some(docs)
}

/// Restores the frames of one stream.
pub struct Unpacker {
    decoder: raw::Decoder<'static>,
    predictor: Predictor,
}

impl Unpacker {
    /// An unpacker without context.
    ///
    /// # Errors
    /// Only if memory is short.
    pub fn new(context: Context) -> io::Result<Self> {
        let mut decoder = raw::Decoder::new()?;
        decoder.set_parameter(DParameter::WindowLogMax(context.window_log))?;
        Ok(Self { decoder, predictor: Predictor::new(context) })
    }

    /// The frames of the next record. They mean the same as those that were packed, but their bytes may differ.
    ///
    /// # Errors
    /// [`FrameError`] for anything that [`Packer::pack`] does not produce. The stream cannot be read any further.
    pub fn unpack(&mut self, record: &[u8]) -> Result<Vec<Bytes>, FrameError> {
        let mut rest = self.decompress(record).ok_or(FrameError::Field("packing"))?;
        let mut frames = Vec::new();
        while !rest.is_empty() {
            let (header, width) = leb128::read(&rest).ok_or(FrameError::Short)?;
            let end = usize::try_from(header >> 1).ok().and_then(|length| length.checked_add(width));
            let frame = rest.split_to(end.filter(|end| *end <= rest.len()).ok_or(FrameError::Short)?).slice(width..);
            frames.push(if header & 1 == 0 { frame } else { self.restore(frame)? });
        }
        Ok(frames)
    }

    fn decompress(&mut self, record: &[u8]) -> Option<Bytes> {
        let mut input = InBuffer::around(record);
        let mut plain = Vec::new();
        // Output may be left in the decoder only if the buffer is full.
        while input.pos() < record.len() || plain.len() == plain.capacity() {
            let written = plain.len();
            plain.reserve_exact(written.clamp(1024, 64 << 10));
            self.decoder.run(&mut input, &mut OutBuffer::around_pos(&mut plain, written)).ok()?;
            if plain.len() > MAX_RECORD_BYTES {
                return None;
            }
        }
        Some(plain.into())
    }

    fn restore(&mut self, prepared: Bytes) -> Result<Bytes, FrameError> {
        let frame = match prepared.split_first() {
            Some((&IN_LANES, parts)) => Frame::Docs(join(parts).ok_or(FrameError::Field("packing"))?),
            _ => Frame::decode_plain(prepared)?,
        };
        let Frame::Docs(mut docs) = frame else { return Err(FrameError::Field("packing")) };
        for doc in &mut docs {
            self.predictor.combine(doc, Side::Receiver);
            // Changes are stored as they arrive.
            for change in changes(&mut doc.2) {
                if let Some(deflated) = chunk::deflate(change) {
                    *change = deflated.into();
                }
            }
        }
        Ok(Frame::Docs(docs).plain())
    }
}

impl std::fmt::Debug for Packer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Packer")
    }
}

impl std::fmt::Debug for Unpacker {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Unpacker")
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Side {
    Sender,
    Receiver,
}

/// The hash of the last change of recent documents, by the hash of their key.
struct Predictor(Vec<[u8; 32]>);

impl Predictor {
    fn new(context: Context) -> Self {
        Self(vec![[0; 32]; context.documents])
    }

    /// Combines hashes with their predictions: the sender hides them by that, and the receiver restores them.
    fn combine(&mut self, (key, version, payload): &mut (Key, Version, Payload), side: Side) {
        let slot = Sha256::digest(key.as_bytes());
        let slot = usize::from(u16::from_be_bytes([slot[0], slot[1]])) % self.0.len();
        let last = &mut self.0[slot];
        for change in changes(payload) {
            let mut bytes = change.to_vec();
            let Some(dependency) = chunk::first_dependency(&bytes) else { continue };
            let before = (side == Side::Sender).then(|| chunk::hash(&bytes));
            xor(&mut bytes[dependency], last);
            *last = before.unwrap_or_else(|| chunk::hash(&bytes));
            xor(&mut bytes[chunk::CHECKSUM], last);
            *change = bytes.into();
        }
        let revision = match *payload {
            Payload::Changes { lifecycle, .. } => Revision::Full { heads: vec![ChangeHash(*last)], lifecycle },
            Payload::Value { timestamp, writer, ttl, .. } => Revision::Latest { timestamp, writer, ttl },
        };
        xor(version, &revision.version());
    }
}

fn changes(payload: &mut Payload) -> &mut [Bytes] {
    match payload {
        Payload::Changes { changes, .. } => changes,
        Payload::Value { .. } => &mut [],
    }
}

fn xor(bytes: &mut [u8], prediction: &[u8]) {
    bytes.iter_mut().zip(prediction).for_each(|(byte, predicted)| *byte ^= predicted);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ids::Collection;
    use crate::base::timestamp::Timestamp;
    use crate::docs::Document;
    use crate::docs::full::FullDoc;
    use crate::docs::lifecycle::Lifecycle;
    use proptest::prelude::*;

    fn frame(id: &str, version: Version, lifecycle: Lifecycle, changes: Vec<Bytes>) -> Frame {
        let key = Key::new(&Collection::parse("reports").unwrap(), id).unwrap();
        Frame::Docs(vec![(key, version, Payload::Changes { lifecycle, changes })])
    }

    /// The frame that an edit of `doc` to `json` makes.
    fn edit(doc: &mut FullDoc, id: &str, json: &str, time: u64) -> Frame {
        let change = doc.put(&Document::parse(json).unwrap(), Timestamp(time)).unwrap().unwrap();
        let lifecycle = Lifecycle { edited: Some(Timestamp(time)), ..Lifecycle::default() };
        frame(id, Revision::Full { heads: doc.heads(), lifecycle }.version(), lifecycle, vec![change.into()])
    }

    /// Sends each frame as a record. Returns their sizes.
    fn send(frames: &[Frame]) -> Vec<usize> {
        send_with(true, frames)
    }

    fn send_with(has_lanes: bool, frames: &[Frame]) -> Vec<usize> {
        let (mut packer, mut unpacker) =
            (Packer::new(has_lanes, Context::LARGE).unwrap(), Unpacker::new(Context::LARGE).unwrap());
        let send = |frame: &Frame| {
            let record = packer.pack(&[frame.encode()]).unwrap();
            let [received] = &unpacker.unpack(&record).unwrap()[..] else { panic!("one frame") };
            assert_eq!(&Frame::decode(received.clone()).unwrap(), frame);
            record.len()
        };
        frames.iter().map(send).collect()
    }

    #[test]
    fn frames_arrive_across_a_change_of_the_level() {
        for rates in [[1000, 1_000_000, 1000], [1_000_000; 3]] {
            let mut packer = Packer::new(true, Context::LARGE).unwrap();
            let mut unpacker = Unpacker::new(Context::LARGE).unwrap();
            let mut doc = FullDoc::new([7; 16]);
            for (number, rate) in (1..).zip(rates) {
                let frame = edit(&mut doc, "one", &format!(r#"{{"revision":{number}}}"#), number);
                packer.adapt_to(rate).unwrap();
                let received = unpacker.unpack(&packer.pack(&[frame.encode()]).unwrap()).unwrap();
                assert_eq!(Frame::decode(received[0].clone()).unwrap(), frame);
            }
            assert_eq!(packer.level, QUICK_LEVEL);
        }
    }

    #[test]
    fn changed_field_costs_no_hash() {
        let mut doc = FullDoc::new([7; 16]);
        let frames: Vec<_> =
            (1..30).map(|n| edit(&mut doc, "one", &format!(r#"{{"revision":{n}}}"#), n << 26)).collect();
        let last = send(&frames).pop().unwrap();
        assert!(last < 48 && frames[28].encode().len() > 150, "{last} bytes");
    }

    #[test]
    fn deflated_changes_share_a_context_and_arrive_deflated() {
        let fields: String = (0..40_u32).map(|n| format!(r#""{:x}":{n},"#, n.wrapping_mul(2_654_435_761))).collect();
        let new = |n| edit(&mut FullDoc::new([7; 16]), &format!("r{n}"), &format!(r#"{{{fields}"n":{n}}}"#), n);
        let sizes = send(&[new(1), new(2)]);
        assert!(sizes[1] * 5 < sizes[0], "{sizes:?}");
    }

    /// One frame with all documents of `frames`.
    fn together(frames: impl Iterator<Item = Frame>) -> Frame {
        Frame::Docs(frames.flat_map(|frame| if let Frame::Docs(docs) = frame { docs } else { Vec::new() }).collect())
    }

    fn reading(n: u64) -> Frame {
        let (value, list) = (n.wrapping_mul(2_654_435_761) % 100_000, vec![n; if n == 7 { 200 } else { 0 }]);
        let json = format!(r#"{{"value":{value}.25e-3,"on":true,"unit":"","pump":"p{}","list":{list:?}}}"#, n % 7);
        edit(&mut FullDoc::new([7; 16]), &format!("r{n}"), &json, n)
    }

    #[test]
    fn lanes_make_many_new_documents_shorter() {
        let frames = [together((1..300).map(reading))];
        let [without, with] = [false, true].map(|has_lanes| send_with(has_lanes, &frames)[0]);
        assert!(with * 10 < without * 9, "{with} and {without} bytes");
    }

    #[test]
    fn record_that_expands_past_the_limit_is_rejected() {
        let mut packer = Packer::new(true, Context::LARGE).unwrap();
        let record = packer.pack(&[vec![0; 4 * MAX_RECORD_BYTES].into()]).unwrap();
        assert_eq!(Unpacker::new(Context::LARGE).unwrap().unpack(&record), Err(FrameError::Field("packing")));
    }

    #[test]
    fn stream_with_a_larger_window_is_rejected() {
        let mut encoder = zstd::stream::write::Encoder::new(Vec::new(), 1).unwrap();
        encoder.window_log(Context::LARGE.window_log + 1).and_then(|()| encoder.write_all(&[2, 17])).unwrap();
        encoder.flush().unwrap();
        assert_eq!(Unpacker::new(Context::LARGE).unwrap().unpack(encoder.get_ref()), Err(FrameError::Field("packing")));
    }

    #[test]
    fn change_that_inflates_past_the_limit_travels_as_it_is() {
        let json = format!(r#"{{"text":"{}"}}"#, "a".repeat(MAX_RECORD_BYTES));
        let mut doc = FullDoc::new([7; 16]);
        send(&[edit(&mut doc, "one", &json, 1), edit(&mut doc, "one", "{}", 2)]);
    }

    proptest! {
        #[test]
        fn damaged_change_among_others_loses_nothing_in_lanes(place: prop::sample::Index, byte: u8) {
            let Frame::Docs(mut docs) = together((1..7).map(reading)) else { panic!("documents") };
            let change = &mut changes(&mut docs[3].2)[0];
            let mut bytes = change.to_vec();
            // Behind the type, which says whether the change is deflated.
            *place.get_mut(&mut bytes[9..]) = byte;
            *change = bytes.into();
            send(&[Frame::Docs(docs)]);
        }

        #[test]
        fn wrong_predictions_and_invalid_changes_lose_nothing(version: Version, tail: Vec<u8>, length in 0_u8..100) {
            let change = [&[0x85, 0x6f, 0x4a, 0x83, 1, 2, 3, 4, 1, length][..], &tail].concat();
            let frame = frame("one", version, Lifecycle::default(), vec![change.into(), tail.into()]);
            send(&[frame.clone(), Frame::Leave, frame]);
        }
    }
}
