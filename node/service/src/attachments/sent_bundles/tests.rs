use super::*;
use Status::{Completed, Failed, InProgress, Partial, Pending};
use peat_content::Hash;
use std::time::{Duration, UNIX_EPOCH};

const SENT: u64 = 1000;
const LATE: u64 = SENT + 31;
const ID: &str = "0000000000-1";

/// A sender with an inbox of its own, which has sent 100 bytes. Nodes are named by a letter, and have an inbox.
fn sent_to(targets: &[&str], nodes: &[(char, Status)]) -> SentBundles {
    let endpoint = |letter: char| letter.to_string().repeat(64);
    let mut sent = SentBundles::new(endpoint('0'), 30);
    for (letter, status) in nodes.iter().chain(&[('0', Pending)]) {
        let json =
            |status, bytes| serde_json::to_string(&Receipt::new(&format!("ship-{letter}"), status, bytes)).unwrap();
        sent.apply(Subject::Inbox { endpoint: &endpoint(*letter) }, Some(&json(Pending, 0)), UNIX_EPOCH);
        let receipt = (*status != Pending).then(|| json(*status, if *status == Completed { 100 } else { 20 }));
        sent.apply(Subject::Receipt { id: ID, endpoint: &endpoint(*letter) }, receipt.as_deref(), UNIX_EPOCH);
    }
    let file = Distribution { id: ID.into(), path: "a".into(), size: 100, sha256: Hash([0; 32]), end: None };
    let targets = targets.iter().map(|target| (*target).to_owned()).collect();
    sent.bundles.insert("b".into(), Bundle { identity: Hash([0; 32]), targets, sent: SENT, files: vec![file] });
    sent.apply(Subject::File { id: ID, path: "a" }, Some("{}"), UNIX_EPOCH);
    sent
}

/// The report after the sender has stored what has ended.
fn report(sent: &mut SentBundles, now: u64) -> Report {
    sent.bundles.extend(sent.newly_ended(now));
    sent.report(&sent.bundles["b"], &sent.bundles["b"].files[0], now)
}

#[test]
fn receipts_decide_the_status() {
    for (targets, nodes, early, late) in [
        (&["*"][..], &[][..], Pending, Pending),
        (&["*"], &[('a', Pending)], Pending, Pending),
        (&["*"], &[('a', Completed)], Completed, Completed),
        (&["*"], &[('a', Completed), ('b', Pending)], InProgress, Completed),
        (&["*"], &[('a', Completed), ('b', InProgress)], InProgress, InProgress),
        (&["*"], &[('a', Completed), ('b', Failed)], Partial, Partial),
        (&["*"], &[('a', Failed), ('b', Pending)], InProgress, InProgress),
        (&["*"], &[('a', Failed)], Failed, Failed),
        (&["ship-a", "BBBBBBBBBB"], &[('a', Completed), ('b', Completed), ('c', Failed)], Completed, Completed),
        (&["ship-a", "ship-b"], &[('a', Completed), ('b', Pending)], InProgress, InProgress),
        (&["ship-a", "unknown"], &[('a', Completed)], InProgress, Partial),
        (&["unknown"], &[('a', Pending)], Pending, Failed),
    ] {
        let found = [SENT, LATE].map(|now| report(&mut sent_to(targets, nodes), now).status);
        assert_eq!(found, [early, late], "{targets:?} {nodes:?}");
    }
}

#[test]
fn end_is_reported_once_it_is_stored_and_then_stays() {
    let mut sent = sent_to(&["*"], &[('a', Completed)]);
    assert_eq!(sent.report(&sent.bundles["b"], &sent.bundles["b"].files[0], SENT).status, InProgress);
    assert_eq!((sent.unfinished(), report(&mut sent, SENT).status, sent.unfinished()), (1, Completed, 0));
    let late = serde_json::to_string(&Receipt::new("late", InProgress, 1)).unwrap();
    sent.apply(Subject::Receipt { id: ID, endpoint: "cccc" }, Some(&late), UNIX_EPOCH);
    let Report { status, bytes, nodes, .. } = report(&mut sent, LATE);
    assert_eq!((status, bytes, nodes[1].status), (Completed, 100, InProgress));
}

#[test]
fn file_that_is_gone_ends_its_distribution() {
    for (first, status) in [(Completed, Partial), (InProgress, Failed)] {
        let mut sent = sent_to(&["ship-a", "ship-b"], &[('a', first), ('b', Pending)]);
        sent.apply(Subject::File { id: ID, path: "a" }, None, UNIX_EPOCH);
        let report = report(&mut sent, SENT);
        assert!(report.status == status && report.error.as_ref().unwrap().contains("deleted"), "{report:?}");
    }
}

#[test]
fn bundle_is_forgotten_after_its_retention_unless_an_inbox_lacks_it() {
    for (other, is_forgotten) in [(Completed, true), (Pending, false), (Failed, false)] {
        let mut sent = sent_to(&["*"], &[('a', Completed), ('b', other)]);
        assert!(report(&mut sent, LATE).status.is_final());
        let count = |limit, now| sent.obsolete(60, limit, now).len();
        let expected = usize::from(is_forgotten);
        assert_eq!([count(1, LATE + 60), count(1, LATE + 61), count(0, LATE)], [0, expected, expected], "{other:?}");
    }
}

#[test]
fn file_is_spare_if_all_inboxes_have_it_or_would_skip_it() {
    for (other, later, is_spare) in [
        (Completed, None, true),
        (Pending, None, false),
        (Pending, Some(("*", 1)), true),
        (Pending, Some(("*", 0)), false),
        (Pending, Some(("ship-a", 1)), false),
        (InProgress, Some(("*", 1)), false),
    ] {
        let mut sent = sent_to(&["*"], &[('a', Completed), ('b', other)]);
        report(&mut sent, LATE);
        if let Some((target, content)) = later {
            let id = "0000000000-0";
            let first = &sent.bundles["b"];
            let file = Distribution { id: id.into(), sha256: Hash([content; 32]), end: None, ..first.files[0].clone() };
            // The wall clock has gone back.
            let bundle = Bundle { targets: vec![target.into()], sent: 0, files: vec![file], ..first.clone() };
            sent.bundles.insert("a".into(), bundle);
            sent.apply(Subject::File { id, path: "a" }, Some("{}"), UNIX_EPOCH + Duration::from_secs(1));
        }
        let spare: Vec<_> = sent.spare(LATE).into_iter().map(|file| file.id).collect();
        assert_eq!(spare, Vec::from_iter(is_spare.then_some(ID)), "{other:?} {later:?}");
    }
}
