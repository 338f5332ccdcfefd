//! History compaction on one node, on both, and while one of them keeps writing.

use super::*;
use crate::docs::Document;
use crate::docs::lifecycle::Lifecycle;
use proptest::prelude::*;

const DAY: Duration = Duration::from_secs(86_400);
const NOON: Duration = Duration::from_secs(1_800_000_000);

fn params(limits: CompactionLimits) -> Params {
    Params {
        limits,
        history_bytes: 0,
        document_bytes: 0,
        is_heavy: false,
        keeps_markers: false,
        packs: false,
        now: NOON + DAY,
        keep_removals: DAY,
        max_snapshot: 1 << 20,
    }
}

/// A node with one document.
struct Node {
    doc: FullDoc,
    generation: Generation,
    actor: [u8; 16],
    timestamp: u64,
}

impl Node {
    fn new(actor: u8) -> Self {
        let timestamp = Timestamp::at(NOON).0 + u64::from(actor);
        let actor = [actor; 16];
        Self { doc: FullDoc::new(actor), generation: Generation::default(), actor, timestamp }
    }

    fn put(&mut self, json: &str) {
        // Timestamps are far apart, so that writes have an order, and differ between nodes.
        self.timestamp += 1 << 26;
        self.doc.put(&Document::parse(json).unwrap(), Timestamp(self.timestamp)).unwrap();
    }

    /// Writes one leaf and leaves the others.
    fn set(&mut self, leaf: &str, value: impl Into<serde_json::Value>) {
        let mut members = self.doc.document().to_map();
        members.insert(leaf.to_owned(), value.into());
        self.put(&Document::from_map(members).to_json());
    }

    /// Compacts all but the newest eighth of the history.
    fn compact(&mut self) {
        let limits = CompactionLimits { changes: 1, bytes: 0, settle: Duration::MAX };
        let params = Params { history_bytes: usize::MAX, ..params(limits) };
        let (doc, generation) = compact(&self.doc, self.generation, params).unwrap().unwrap();
        assert_eq!(doc.document(), self.doc.document(), "readers must see no difference");
        assert!(generation > self.generation);
        (self.doc, self.generation) = (doc, generation);
    }

    /// Merges the document of `other`, as the replica does.
    fn merge(&mut self, other: &Self) {
        let mut theirs = FullDoc::new(self.actor);
        theirs.apply(&other.doc.changes_since(&[])).unwrap();
        if other.generation == self.generation {
            self.doc.apply(&theirs.changes_since(&[])).unwrap();
        } else if other.generation > self.generation {
            let rebased =
                carry_over(&self.doc, self.generation, &theirs, other.generation, |_, _| false).unwrap().changes;
            theirs.apply(&rebased).unwrap();
            (self.doc, self.generation) = (theirs, other.generation);
        } else {
            let rebased =
                carry_over(&theirs, other.generation, &self.doc, self.generation, |_, _| false).unwrap().changes;
            self.doc.apply(&rebased).unwrap();
        }
        self.timestamp = self.timestamp.max(other.timestamp);
    }

    fn snapshot_bytes(&self) -> usize {
        chunk::encode(&self.doc.doc.get_change_by_hash(&self.generation.snapshot().unwrap()).unwrap()).len()
    }

    fn text(&self) -> String {
        self.doc.document().to_json()
    }
}

/// Merges both until they have everything.
fn sync(a: &mut Node, b: &mut Node) {
    for _ in 0..3 {
        a.merge(b);
        b.merge(a);
    }
    assert_eq!((a.generation, a.doc.heads(), a.text()), (b.generation, b.doc.heads(), b.text()));
}

/// Two nodes with the same changes.
fn pair() -> (Node, Node) {
    let (mut a, mut b) = (Node::new(1), Node::new(2));
    (0..10).for_each(|n| a.set("n", n));
    a.set("list", serde_json::json!([1, 2, 3]));
    b.merge(&a);
    (a, b)
}

#[test]
fn concurrent_edits_merge_across_one_compaction() {
    let (mut a, mut b) = pair();
    b.set("b", 1);
    b.set("list", serde_json::json!([1, 2, 3, 4]));
    a.set("list", serde_json::json!([0, 1, 2, 3]));
    a.compact();
    assert!(a.doc.changes() < b.doc.changes() / 2);
    sync(&mut a, &mut b);
    assert_eq!(a.text(), r#"{"b":1,"list":[0,1,2,3,4],"n":9}"#);
}

#[test]
fn compactions_at_the_same_frontier_are_equal() {
    let (mut a, mut b) = pair();
    a.compact();
    b.compact();
    assert_eq!((a.generation, a.doc.heads()), (b.generation, b.doc.heads()));
}

#[test]
fn independent_compactions_keep_every_leaf_and_the_later_write() {
    let (mut a, mut b) = pair();
    (0..4).for_each(|n| a.set("a", n));
    (0..8).for_each(|n| b.set("b", n));
    a.set("n", "from a, earlier");
    b.set("n", "from b, later");
    assert!(a.timestamp < b.timestamp);
    a.compact();
    b.compact();
    assert_ne!(a.generation, b.generation);
    sync(&mut a, &mut b);
    assert_eq!(a.text(), r#"{"a":3,"b":7,"list":[1,2,3],"n":"from b, later"}"#);
}

#[test]
fn node_that_missed_compactions_keeps_its_leaves_but_no_stale_ones() {
    let (mut a, mut b) = pair();
    b.set("mine", 1);
    b.set("n", "long ago");
    for round in 0..5 {
        (0..12).for_each(|n| a.set("n", round * 100 + n));
        a.compact();
    }
    assert!(a.generation.compaction.unwrap().number.get() == 5 && a.timestamp > b.timestamp);
    sync(&mut a, &mut b);
    assert_eq!(a.text(), r#"{"list":[1,2,3],"mine":1,"n":411}"#);
}

#[test]
fn later_write_wins_even_with_the_value_at_the_frontier() {
    for is_compacted in [false, true] {
        let (mut a, mut b) = pair();
        a.set("on", true);
        (0..8).for_each(|n| a.set("n", n));
        a.set("on", false);
        b.timestamp = a.timestamp;
        b.set("on", true);
        if is_compacted {
            a.compact();
        }
        sync(&mut a, &mut b);
        assert_eq!(a.doc.document().to_map()["on"], true, "is_compacted: {is_compacted}");
    }
}

#[test]
fn later_write_wins_even_with_the_value_of_an_unknown_snapshot() {
    let (mut a, mut b) = pair();
    a.set("on", true);
    b.merge(&a);
    b.set("on", false);
    for _ in 0..2 {
        (0..12).for_each(|n| a.set("n", n));
        a.compact();
    }
    a.set("on", false);
    b.timestamp = a.timestamp;
    b.set("on", true);
    sync(&mut a, &mut b);
    assert_eq!(a.doc.document().to_map()["on"], true);
}

#[test]
fn visible_value_of_a_contested_leaf_survives_compaction() {
    let (mut a, mut b) = pair();
    let mut c = Node::new(3);
    c.merge(&a);
    a.set("k", 1);
    (0..8).for_each(|n| a.set("n", n));
    c.timestamp = a.timestamp;
    c.set("k", 2);
    b.timestamp = c.timestamp + 1;
    b.set("k", 1);
    a.merge(&b);
    a.merge(&c);
    assert_eq!(a.doc.document().to_map()["k"], 1);
    a.compact();
}

#[test]
fn snapshot_keeps_the_logs_of_its_lists() {
    let (mut a, _) = pair();
    for list in [r#"["x","x",{"y":[1]}]"#, r#"["x",{"y":[1]},"z"]"#, r#"["w","x","z"]"#] {
        a.set("notes", serde_json::from_str::<serde_json::Value>(list).unwrap());
    }
    let log = Summary::of(&a.doc.doc, a.generation).lists["/notes"].clone();
    assert_eq!((log.added.len(), log.removed.len()), (3, 2));
    for _ in 0..2 {
        (0..12).for_each(|n| a.set("n", n));
        a.compact();
        assert_eq!(Summary::of(&a.doc.doc, a.generation).lists["/notes"], log);
    }
}

#[test]
fn logs_of_lists_stay_bounded() {
    let mut node = Node::new(1);
    for n in 0..900 {
        node.set("queue", vec![format!("job {n}")]);
    }
    node.compact();
    assert!(node.snapshot_bytes() < 5 << 10, "{} bytes", node.snapshot_bytes());
}

#[test]
fn long_list_with_many_appends_is_compacted() {
    let mut a = Node::new(1);
    let mut list: Vec<String> = (0..1000).map(|n| format!("line {n}")).collect();
    for n in 0..200 {
        list.push(format!("more {n}"));
        a.put(&serde_json::json!({ "log": list }).to_string());
    }
    a.compact();
    assert!(a.doc.changes() < 40);
}

#[test]
fn markers_of_removed_leaves_are_limited_in_bytes() {
    let mut node = Node::new(1);
    for n in 0..300_u32 {
        let path: String = (0..60).map(|part| format!("{:08x}", (n * 60 + part).wrapping_mul(2_654_435_761))).collect();
        node.put(&format!(r#"{{"{path}":1,"n":{n}}}"#));
    }
    node.compact();
    assert!(node.snapshot_bytes() < 40 << 10, "{} bytes", node.snapshot_bytes());
}

/// A long history arrives in several frames, so a peer can have the snapshot alone.
#[test]
fn snapshot_proves_nothing_about_writes_that_only_later_notes_trace() {
    let mut node = Node::new(1);
    node.put(&Document::from_map((0..400).map(|n| (n.to_string(), n.into())).collect()).to_json());
    // These changes name no process, as rebased ones.
    (0..20).for_each(|n| node.put(&format!(r#"{{"n":{n}}}"#)));
    let writers = [(7, Timestamp(node.timestamp))].into();
    node.doc.add_notes(&crate::docs::full::notes::Notes { writers, ..Default::default() }).unwrap();
    node.compact();
    let snapshot = Snapshot::find(&node.doc.doc, node.generation).unwrap();
    let alone = Summary::of(&snapshot.document(&node.doc.doc).unwrap(), node.generation);
    let whole = Summary::of(&node.doc.doc, node.generation);
    let remover = writers::Writers { noted: whole.writers.noted.clone(), ..Default::default() };
    let seen = |holder: &Summary| remover.has_seen(&holder.writers, |_| false)(holder.written["/n"]);
    assert_eq!([seen(&alone), seen(&whole)], [Seen::Maybe, Seen::Yes]);
}

#[test]
fn removed_leaf_does_not_return_with_a_stale_node() {
    let (mut a, mut b) = pair();
    a.put(r#"{"n":9}"#);
    for _ in 0..3 {
        (0..12).for_each(|n| a.set("n", n));
        a.compact();
    }
    b.set("b", 1);
    sync(&mut a, &mut b);
    assert_eq!(a.text(), r#"{"b":1,"n":11}"#);
}

#[test]
fn later_of_removal_and_write_wins() {
    for removal_is_later in [false, true] {
        let (mut a, mut b) = pair();
        if removal_is_later {
            a.timestamp += 1 << 40;
        } else {
            b.timestamp += 1 << 40;
        }
        a.put(r#"{"list":[1,2,3]}"#);
        b.set("n", "still wanted");
        sync(&mut a, &mut b);
        assert_eq!(a.doc.document().to_map().contains_key("n"), !removal_is_later);
    }
}

#[test]
fn history_and_removal_markers_stay_bounded() {
    let mut node = Node::new(1);
    let limits = CompactionLimits { changes: 64, bytes: 4 << 10, settle: Duration::from_secs(4) };
    let (mut most, mut largest, mut compacted) = (0, 0, 0);
    for n in 0..4000_u32 {
        node.put(&format!(r#"{{"seen-{n}":1,"n":{n}}}"#));
        if limits.should_check(node.doc.changes(), 0, 0) {
            let now = Timestamp(node.timestamp).wall();
            if let Some((doc, generation)) =
                compact(&node.doc, node.generation, Params { now, ..params(limits) }).unwrap()
            {
                (node.doc, node.generation) = (doc, generation);
                (compacted, largest) = (compacted + 1, largest.max(node.doc.save().len()));
            }
        }
        most = most.max(node.doc.changes());
    }
    assert!(compacted > 50 && most <= 64 * FORCED_FACTOR, "{compacted} compactions, {most} changes");
    assert!(largest < 16 << 10, "{largest} bytes");
}

#[test]
fn recent_history_is_compacted_only_if_far_too_long() {
    let limits = CompactionLimits { changes: 100, bytes: 1 << 20, settle: Duration::from_secs(4) };
    let at = |millis| Timestamp::at(NOON + Duration::from_millis(millis));
    let burst = || (0..200).map(at).collect();
    let after = |millis| NOON + Duration::from_millis(millis);
    assert_eq!(limits.cut(burst(), false, after(1000)), None);
    assert_eq!(limits.cut(burst(), true, after(1000)), Some(at(175)));
    assert!(limits.cut(burst(), false, after(4200)).is_some_and(|cut| at(100) <= cut && cut <= at(175)));
    assert_eq!(limits.cut(Vec::new(), true, after(0)), None);
}

#[test]
fn change_dated_next_year_does_not_block_compaction() {
    let (mut a, mut b) = pair();
    let honest = b.timestamp;
    b.timestamp += Timestamp::at(365 * DAY).0;
    b.set("b", 1);
    a.merge(&b);
    a.timestamp = honest;
    (0..40).for_each(|n| a.set("n", n));
    a.compact();
    assert!(a.doc.changes() < 10, "{} changes are left of 52", a.doc.changes());
    sync(&mut a, &mut b);
    assert_eq!(a.text(), r#"{"b":1,"list":[1,2,3],"n":39}"#);
}

#[test]
fn recent_changes_are_rebased_even_if_all_timestamps_are_ahead() {
    let (mut a, mut b) = pair();
    (0..40).for_each(|n| a.set("n", n));
    b.merge(&a);
    b.timestamp += Timestamp::at(365 * DAY).0;
    b.set("b", 1);
    a.merge(&b);
    // Later timestamps are above it, as on every node.
    (0..20).for_each(|n| a.set("late", n));
    let params = |changes| params(CompactionLimits { changes, bytes: 1 << 20, settle: Duration::from_secs(4) });
    assert!(compact(&a.doc, a.generation, params(60)).unwrap().is_none(), "the newest changes may not be everywhere");
    let (compacted, _) = compact(&a.doc, a.generation, params(15)).unwrap().unwrap();
    assert_eq!(
        compacted.changes(),
        1 + 62 / RECENT_PART + 1,
        "at four times the limit, all but the newest eighth is replaced"
    );
}

#[test]
fn similar_histories_mostly_get_the_same_frontier() {
    let limits = CompactionLimits::default();
    let edits = |count: u64| (0..count).map(|n| Timestamp::at(NOON + Duration::from_millis(n * 700))).collect();
    let cuts: Vec<_> = (1000..1020).map(|count| limits.cut(edits(count), false, NOON + DAY)).collect();
    let changes = cuts.windows(2).filter(|pair| pair[0] != pair[1]).count();
    assert!(cuts.iter().all(Option::is_some) && changes <= 1, "{cuts:?}");
}

#[test]
fn document_whose_snapshot_is_too_large_keeps_its_history() {
    let (a, _) = pair();
    let limits = CompactionLimits { changes: 1, bytes: 0, settle: Duration::from_secs(1) };
    let params =
        |max_snapshot| Params { history_bytes: usize::MAX, now: Duration::ZERO, max_snapshot, ..params(limits) };
    assert!(compact(&a.doc, a.generation, params(100)).unwrap().is_none());
    assert!(compact(&a.doc, a.generation, params(2000)).unwrap().is_some());
}

#[test]
fn change_without_a_snapshot_message_is_no_snapshot() {
    let (mut a, _) = pair();
    a.compact();
    let snapshot = Snapshot::find(&a.doc.doc, a.generation).unwrap();
    assert!(snapshot.follows(Generation::default()) && !snapshot.follows(a.generation));
    let plain = a.doc.heads()[0];
    assert!(Snapshot::find(&a.doc.doc, a.generation.next(plain).unwrap()).is_none());
    let unknown = a.generation.next(ChangeHash([7; 32])).unwrap();
    assert!(Snapshot::find(&a.doc.doc, unknown).is_none());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Three nodes write, compact and merge in any order. In the end all have the same document, with the last write of
    /// each leaf.
    #[test]
    fn any_order_of_writes_compactions_and_merges_converges(
        steps in prop::collection::vec((0..3_usize, 0..3_usize, 0..8_u8), 1..60),
    ) {
        let mut nodes = [Node::new(1), Node::new(2), Node::new(3)];
        let mut last = std::collections::BTreeMap::new();
        for (one, other, what) in steps {
            match what {
                0..=4 => {
                    // One clock for all nodes.
                    nodes[one].timestamp = nodes.iter().map(|node| node.timestamp).max().unwrap();
                    nodes[one].timestamp += 1;
                    // Few values, so that a write often repeats an earlier value.
                    let (leaf, value) = (format!("leaf-{other}"), what % 2);
                    let changes = nodes[one].doc.changes();
                    nodes[one].set(&leaf, value);
                    if nodes[one].doc.changes() > changes {
                        last.insert(leaf, value);
                    }
                }
                5 if nodes[one].doc.changes() > 4 => nodes[one].compact(),
                _ if one != other => {
                    let [a, b] = nodes.get_disjoint_mut([one, other]).unwrap();
                    a.merge(b);
                }
                _ => {}
            }
        }
        for _ in 0..4 {
            for (one, other) in [(0, 1), (1, 2), (2, 0), (1, 0), (2, 1), (0, 2)] {
                let [a, b] = nodes.get_disjoint_mut([one, other]).unwrap();
                a.merge(b);
            }
        }
        let wanted = serde_json::to_string(&last).unwrap();
        for node in &nodes {
            prop_assert_eq!(&node.text(), &wanted);
            prop_assert_eq!((node.generation, node.doc.heads()), (nodes[0].generation, nodes[0].doc.heads()));
        }
    }
}

#[test]
fn lifecycles_join_to_the_higher_generation() {
    let (mut a, _) = pair();
    let low = Lifecycle { generation: a.generation, ..Lifecycle::default() };
    a.compact();
    let high = Lifecycle { generation: a.generation, ..Lifecycle::default() };
    assert_eq!((low.join(high), high.join(low)), (high, high));
}
