//! Frames round-trip, and other bytes are rejected.

use super::*;
use crate::base::ids::Collection;
use crate::docs::generation::Generation;
use crate::policies::access::{MAX_NAMED, Permission};
use automerge::ChangeHash;
use proptest::prelude::*;

const LIFE: Lifecycle = Lifecycle {
    generation: Generation::recreated_after(None),
    edited: Some(Timestamp(1)),
    tombstone: Some(Timestamp(2)),
    ttl: None,
};

fn latest_payload(text: Bytes) -> Payload {
    Payload::Value { timestamp: Timestamp(3), writer: PeerId([4; 32]), ttl: Ttl::from_secs(7), text: Some(text) }
}

fn samples() -> Vec<Frame> {
    let key = Key::new(&Collection::parse("c").unwrap(), "d").unwrap();
    let revision = Revision::Full { heads: vec![ChangeHash([5; 32])], lifecycle: LIFE };
    let latest = Revision::Latest { timestamp: Timestamp(3), writer: PeerId([4; 32]), ttl: Ttl::from_secs(7) };
    let changes = vec![Bytes::from_static(b"one"), Bytes::from_static(b"")];
    vec![
        documents(),
        Frame::Root(u128::MAX),
        Frame::Children(vec![(Bucket::ROOT, [7; FAN_OUT]), (Bucket::new(3, 4095).unwrap(), [u64::MAX; FAN_OUT])]),
        Frame::Keys { bucket: Bucket::ROOT, after: None, upto: Some(key.clone()), rows: vec![(key.clone(), 1)] },
        Frame::Announce(vec![(key.clone(), [9; 16])]),
        Frame::Collected(vec![(key.clone(), [8; 16])]),
        Frame::CollectedEarly(vec![(key.clone(), [8; 16])]),
        Frame::Discarded(vec![(key.clone(), [9; 16])]),
        Frame::Newest(vec![(7, Timestamp(9))]),
        Frame::SetPushMode(PushMode::Eager),
        Frame::SetPushMode(PushMode::Lazy),
        Frame::Permissions(Permissions::ALL),
        Frame::Terms(Terms {
            permissions: Permissions::NONE.with_partitions([("aurora", Permissions::ALL)]),
            hold: crate::policies::hold::Hold::parse(["charts", "commands:all", "*:aurora"]).unwrap().into(),
            has_leftovers: true,
        }),
        Frame::ProbeAll(vec![(Bucket::ROOT, 8)]),
        Frame::ProbeDeletes(vec![(Bucket::ROOT, 8)]),
        Frame::DeletesResult(vec![(Bucket::ROOT, 8, ProbeOutcome::Same)]),
        Frame::Deletes {
            buckets: vec![(Bucket::ROOT, 8)],
            tombstones: vec![(key.clone(), Payload::Changes { lifecycle: Lifecycle::default(), changes: Vec::new() })],
        },
        Frame::ReceiptRequest(7),
        Frame::Receipt { number: 7, sum: u64::MAX, differing: vec![key.clone()] },
        Frame::Refusal(vec![(key.clone(), 7, Obstacle::Clock)]),
        Frame::Disk(Some(StorageFault::DiskFull)),
        Frame::Disk(Some(StorageFault::Failed)),
        Frame::Disk(Some(StorageFault::NoDeferred)),
        Frame::HubReport(HubReport {
            root: 9,
            stored_before: None,
            hops: Some(1),
            unsent: UnsentWrites { documents: 3, oldest: Some(Duration::from_secs(5)), obstacle: Obstacle::DiskFull },
            missing: None,
        }),
        Frame::HubReport(HubReport {
            root: 9,
            stored_before: Some(Duration::ZERO),
            hops: None,
            unsent: UnsentWrites::default(),
            missing: Some(MissingRows { count: 2, losses: vec![7], hashes: Some(vec![1, 5]) }),
        }),
        Frame::DiskHistory(DiskHistory::decode(&[0, 0, 0, 1, 5, 0, 0, 0, 2, 6]).unwrap()),
        Frame::Commit(300),
        Frame::Transactions(vec![Transaction {
            id: 7,
            edits: vec![(key.clone(), Timestamp::MAX), (key.clone(), Timestamp(3))],
            awaited: vec![(key.clone(), Timestamp(4))],
        }]),
        Frame::EditsWanted(vec![(key.clone(), vec![EditId { timestamp: Timestamp(3), transaction: 7 }])]),
        Frame::EditsFound(vec![(
            key.clone(),
            Some(revision.clone()),
            vec![EditId { timestamp: Timestamp(3), transaction: 7 }],
        )]),
        Frame::Permissions(Permissions::new(
            Permission::NONE,
            [("ships", Permission::ALL), ("c", Permission { read: true, write: false })],
        )),
        Frame::PartialRoot(u64::MAX, 7),
        Frame::KnownPermissions(3),
        Frame::Leave,
        Frame::FormatHeldBack,
        Frame::Paused,
        Frame::Piece(Piece { priority: Priority::Urgent, id: [1; 12], total: 9, offset: 7, bytes: "ab".into() }),
        Frame::PiecesReceived([1; 12], 7),
        Frame::Clock(1_800_000_000_000),
        Frame::ClockReport(ClockReport::of_earlier_release(Duration::from_secs(9))),
        Frame::ClockReport(ClockReport {
            wall: Duration::from_secs(9),
            machine: std::num::NonZeroU32::new(7),
            is_confirmed: true,
            has_time_server: true,
            ..ClockReport::of_earlier_release(Duration::from_secs(1_800_000_000))
        }),
        Frame::FirstSync { stage: Stage::HasMetAll, has_sent_one_way: false, asks: true },
        Frame::Probe(vec![(Bucket::ROOT, 8), (Bucket::new(4, u16::MAX).unwrap(), 9)]),
        Frame::ProbeResult(vec![(Bucket::ROOT, 8, ProbeOutcome::Same), (Bucket::ROOT, 9, ProbeOutcome::Differs)]),
        Frame::ProbeResult(vec![(Bucket::ROOT, 8, ProbeOutcome::Empty)]),
        Frame::AckRequest(vec![(key.clone(), 7, revision.clone()), (key.clone(), u64::MAX, latest.clone())]),
        Frame::Ack(vec![(key.clone(), 7)]),
        Frame::Want(vec![(key.clone(), None), (key.clone(), Some(revision)), (key.clone(), Some(latest))]),
        Frame::Docs(vec![
            (key.clone(), [2; 16], Payload::Changes { lifecycle: LIFE, changes }),
            (key, [3; 16], latest_payload("{}".into())),
        ]),
    ]
}

/// Typical documents of an application, enough to be compressed.
fn documents() -> Frame {
    let collection = Collection::parse("ships").unwrap();
    let docs = (0..40).map(|n: u8| {
        let text = format!(r#"{{"name":"ship {n}","position":{{"lat":{n}.5,"lon":11}}}}"#);
        let key = Key::new(&collection, &n.to_string()).unwrap();
        (key, [n; 16], latest_payload(text.into()))
    });
    Frame::Docs(docs.collect())
}

#[test]
fn frame_of_documents_shrinks_to_less_than_half() {
    let frame = documents();
    assert!(frame.encode().len() * 2 < frame.plain().len(), "{} of {}", frame.encode().len(), frame.plain().len());
}

#[test]
fn compressed_frame_with_a_false_length_is_rejected_before_allocation() {
    let packed = documents().encode();
    for length in [0, 1, u32::MAX, u32::try_from(MAX_FRAME_BYTES).unwrap()] {
        let mut wrong = packed.to_vec();
        wrong[1..5].copy_from_slice(&length.to_be_bytes());
        assert_eq!(Frame::decode(wrong.into()), Err(FrameError::Field("length")));
    }
    let twice = compression::compress(COMPRESSED, &[&packed[..], &[0; 4000]].concat()).unwrap();
    assert!(Frame::decode(twice).is_err(), "nested compression");
    let other =
        compression::compress(COMPRESSED, &Frame::Children(vec![(Bucket::ROOT, [0; FAN_OUT]); 1000]).encode()).unwrap();
    assert_eq!(Frame::decode(other), Err(FrameError::Field("packing")), "only documents are compressed");
}

#[test]
fn frames_round_trip() {
    for frame in samples() {
        assert_eq!(Frame::decode(frame.encode()).as_ref(), Ok(&frame));
    }
}

#[test]
fn truncated_or_extended_frame_is_rejected() {
    for frame in samples() {
        let whole = frame.encode();
        for length in 0..whole.len() {
            assert!(Frame::decode(whole.slice(..length)).is_err(), "{frame:?} cut at {length}");
        }
        let mut longer = whole.to_vec();
        longer.push(0);
        assert_eq!(Frame::decode(longer.into()), Err(FrameError::Trailing(1)));
    }
}

#[test]
fn count_beyond_the_frame_is_rejected_before_allocation() {
    let huge = [&[CHILDREN][..], &u32::MAX.to_be_bytes()].concat();
    assert_eq!(Frame::decode(huge.into()), Err(FrameError::Short));
}

proptest! {
    #[test]
    fn decoder_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        let _ = Frame::decode([&[COMPRESSED, 0, 0, 1, 0], &bytes[..]].concat().into());
        let _ = Frame::decode(bytes.into());
    }
}

#[test]
fn permissions_for_too_many_collections_are_rejected() {
    let frame = |count: usize| {
        let names: Vec<String> = (0..count).map(|n| format!("c{n}")).collect();
        Frame::Permissions(Permissions::new(Permission::ALL, names.iter().map(|name| (&**name, Permission::NONE))))
    };
    // The collection of policies is one more.
    let most = MAX_NAMED;
    assert_eq!(Frame::decode(frame(most).encode()), Ok(frame(most)));
    assert_eq!(Frame::decode(frame(most + 1).encode()), Err(FrameError::Field("permissions")));
}
