use super::*;
use crate::base::ids::Collection;
use crate::base::timestamp::Timestamp;
use crate::storage::ledger::Ledger;
use crate::storage::rows::MemoryRows;
use crate::sync::scope::{Names, Scope};

const CACHE: usize = 1 << 24;

fn key(collection: &str, id: &str) -> Key {
    Key::new(&Collection::parse(collection).unwrap(), id).unwrap()
}

fn numbered(number: u32) -> Key {
    key("c", &number.to_string())
}

const fn version(number: u8) -> Option<Indexed> {
    Some(Indexed::of_version([number; 16]))
}

fn filled(numbers: impl Iterator<Item = u32>) -> Index {
    let mut index = Index::new(Ledger::in_memory(), CACHE);
    for number in numbers {
        index.set(&numbered(number), version(1));
    }
    index
}

/// All of `charts`, and one partition.
fn tablet(site: &str) -> Scope {
    let names = Names { collections: ["charts"].into(), partitions: [site].into() };
    Scope::new(&names, |collection, partition| collection == "charts" || partition == site)
}

#[test]
fn equal_rows_have_equal_roots_however_they_were_added() {
    let up = filled(0..500);
    let mut down = filled((0..600).rev());
    assert_ne!(up.root(), down.root());
    for number in 500..600 {
        down.set(&numbered(number), None);
    }
    down.set(&numbered(7), version(2));
    assert_ne!(up.root(), down.root());
    down.set(&numbered(7), version(1));
    assert_eq!((up.root(), 500), (down.root(), down.len()));
}

#[test]
fn comparing_children_leads_to_the_differing_row() {
    let (left, mut right) = (filled(0..1000), filled(0..1000));
    right.set(&numbered(123), version(9));
    let differs = |bucket: &Bucket| left.view(None).short_digest(*bucket) != right.view(None).short_digest(*bucket);
    let mut bucket = Bucket::ROOT;
    while bucket.level < DEPTH {
        let differing: Vec<_> = bucket.children().filter(differs).collect();
        assert_eq!(differing.len(), 1);
        bucket = differing[0];
    }
    assert!(left.view(None).keys(bucket, None).any(|found| found == numbered(123)));
    assert!(bucket.contains(&numbered(123)));
}

#[test]
fn children_contain_all_rows_of_their_parent() {
    let index = filled(0..300);
    let view = index.view(None);
    let all: Vec<_> = view.keys(Bucket::ROOT, None).collect();
    assert!(Bucket::ROOT.children().flat_map(|bucket| view.keys(bucket, None)).eq(all.iter().cloned()));
    assert!(all.len() == 300 && all.is_sorted_by_key(tree_order));
    assert_eq!(view.keys(Bucket::ROOT, Some(&all[99])).collect::<Vec<_>>(), all[100..]);
}

#[test]
fn buckets_outside_the_tree_are_rejected() {
    assert!(Bucket::new(0, 1).is_none());
    assert!(Bucket::new(5, 0).is_none());
    assert!(Bucket::new(3, 4095).is_some() && Bucket::new(3, 4096).is_none());
    assert_eq!(Bucket::new(4, 9).unwrap().children().count(), 0);
}

#[test]
fn view_equals_a_set_of_its_keys_at_every_level_whatever_is_cached() {
    for cache_bytes in [0, CACHE] {
        let mut index = Index::new(Ledger::in_memory(), cache_bytes);
        let mut only = filled(0..0);
        let scope = tablet("a");
        let keys =
            |number| ["a", "b"].map(|site| ["charts", "logs"].map(|name| key(name, &format!("{site}:{number}"))));
        for (numbers, value) in [(0..3, version(1)), (0..300, version(1)), (200..400, version(2)), (100..250, None)] {
            for key in numbers.flat_map(keys).flatten() {
                index.set(&key, value);
                only.set(&key, value.filter(|_| scope.has(&key)));
            }
            assert_eq!(index.view(Some(&scope)).root(), only.root());
        }
        let (view, only) = (index.view(Some(&scope)), only.view(None));
        assert_eq!(view.count(Bucket::ROOT), 750);
        for bucket in Bucket::ROOT.children().flat_map(Bucket::children) {
            assert_eq!((view.children(bucket), view.count(bucket)), (only.children(bucket), only.count(bucket)));
            assert!(view.members(bucket, None).eq(only.members(bucket, None)));
        }
    }
}

#[test]
fn deletes_of_any_scope_equal_a_scan() {
    let collections = ["logs", "commands", crate::base::ids::FILE_COLLECTION];
    let ids = ["a", "a:", "a:1", "a:1:2", "a/b:1", "all", "all:1", "b", "b:1", ":1"];
    let keys = collections.map(|collection| ids.map(|id| key(collection, id))).concat();
    let names = Names { collections: ["logs", "commands"].into(), partitions: ["a", "all"].into() };
    let place = |all: &std::collections::BTreeSet<&str>, name: &str| all.iter().take_while(|it| **it != name).count();
    let mut deletes = key_set::KeySet::new(Ledger::in_memory(), CACHE);
    for (step, deleted) in [(1, Some(Timestamp(1))), (2, Some(Timestamp(2))), (3, None), (1, None)] {
        for key in keys.iter().step_by(step) {
            deletes.set(key, deleted);
        }
        for bits in 0..512 {
            let scope = Scope::new(&names, |collection, partition| {
                bits >> (3 * place(&names.collections, collection) + place(&names.partitions, partition)) & 1 == 1
            });
            let expected: Vec<_> =
                deletes.view(None).members(Bucket::ROOT, None).filter(|it| scope.has(&it.0)).collect();
            let digest = expected.iter().fold(0, |digest, (key, deleted)| digest ^ deleted.hash(key));
            let view = deletes.view(Some(&scope));
            assert_eq!((view.root(), view.count(Bucket::ROOT)), (digest, expected.len()), "{scope:?}");
            assert!(view.members(Bucket::ROOT, None).eq(expected), "{scope:?}");
        }
    }
}

#[test]
fn site_costs_the_reads_of_its_own_keys_and_none_when_it_returns() {
    let mut disk = MemoryRows::default();
    let ledger = Ledger::new(disk.ledger());
    let mut index = Index::new(ledger.clone(), 1 << 16);
    for number in 0..20_000 {
        index.set(&key("logs", &format!("{}:{number}", number % 200)), version(1));
    }
    index.save();
    disk.commit_ledger(&ledger.take_batch());
    let mut loaded = Index::new(Ledger::new(disk.ledger()), 1 << 16);
    loaded.load();
    assert_eq!((loaded.root(), loaded.len()), (index.root(), 20_000));

    let scope = tablet("7");
    let reads = disk.ledger_reads();
    assert_eq!(loaded.view(Some(&scope)).keys(Bucket::ROOT, None).count(), 100);
    assert!(disk.ledger_reads() - reads < 300, "{}", disk.ledger_reads() - reads);
    for site in 100..200 {
        loaded.view(Some(&tablet(&site.to_string()))).root();
    }
    assert!(loaded.parts.borrow().size().1 < 2 << 16, "the listings are evicted");
    let reads = disk.ledger_reads();
    assert_eq!(loaded.view(Some(&scope)).count(Bucket::ROOT), 100);
    assert_eq!(disk.ledger_reads(), reads);
}

#[test]
fn tablets_share_a_part_and_unused_ones_are_dropped() {
    let mut index = filled(0..1);
    let stays = tablet("a");
    for number in 0..100 {
        let scopes = [&stays, &tablet(&number.to_string())];
        for scope in scopes {
            index.view(Some(scope)).root();
        }
        index.drop_unused_parts(|| scopes.into_iter());
        assert!(index.parts.borrow().size().0 <= 20);
        assert!(
            scopes.iter().flat_map(|scope| scope.slices()).all(|slice| index.parts.borrow_mut().get(slice).is_some())
        );
    }
}
