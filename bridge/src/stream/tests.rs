//! A writer and a consumer on two nodes whose documents sync one by one, in any order, while both ends restart.

use super::backlog::{Backlog, GAP_TIMEOUT, Step, WRITER_IDLE_TIMEOUT};
use super::epoch::Stored;
use super::format::{Content, EpochId, Extent, Part};
use super::inbox::{CORRECTION_INTERVAL, Inbox, Next};
use super::window::{Promotion, is_spooled};
use rand::rngs::StdRng;
use rand::seq::IteratorRandom as _;
use rand::{Rng as _, SeedableRng as _};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// By id: the time of the last write, and the document unless it is deleted.
type Replica = BTreeMap<String, (u64, Option<Content>)>;

struct World {
    random: StdRng,
    clock: u64,
    uptime: Duration,
    site: Replica,
    hub: Replica,
    hub_refuses_spool: bool,
    backlog: Backlog,
    epoch: String,
    node: String,
    inbox: Inbox,
    /// Each accepted message, by its epoch and number there, with its place among all.
    accepted: BTreeMap<(String, u64), usize>,
    /// In the order of their first deliveries.
    delivered: Vec<usize>,
    seen: BTreeSet<usize>,
    skipped: BTreeSet<usize>,
}

fn id(epoch: &str) -> EpochId {
    EpochId { site: "ship".to_owned(), writer: "bridge".to_owned(), epoch: epoch.to_owned() }
}

fn stored((time, content): &(u64, Option<Content>)) -> Option<Stored<Content>> {
    content.clone().map(|content| Stored { content, version: time.to_be_bytes().to_vec(), bytes: 100 })
}

impl World {
    fn new(seed: u64) -> Self {
        Self {
            random: StdRng::seed_from_u64(seed),
            clock: 0,
            uptime: Duration::ZERO,
            site: Replica::new(),
            hub: Replica::new(),
            hub_refuses_spool: false,
            backlog: Backlog::new("first", "node"),
            epoch: "first".to_owned(),
            node: "node".to_owned(),
            inbox: Inbox::default(),
            accepted: BTreeMap::new(),
            delivered: Vec::new(),
            seen: BTreeSet::new(),
            skipped: BTreeSet::new(),
        }
    }

    fn write_at_site(&mut self, epoch: &str, part: Part, content: Option<Content>) {
        self.clock += 1;
        let row = (self.clock, content);
        self.backlog.apply(epoch, part, stored(&row), Some(self.uptime));
        self.site.insert(id(epoch).document(part), row);
    }

    fn execute(&mut self, steps: impl IntoIterator<Item = Step>) {
        for step in steps {
            match step {
                Step::PutHead { epoch, head } => self.write_at_site(&epoch, Part::Head, Some(Content::Head(head))),
                Step::ArchiveReceipt { epoch, receipt } => {
                    self.write_at_site(&epoch, Part::Receipt, Some(Content::Receipt(receipt)))
                }
                Step::Delete { epoch, part, .. } => self.write_at_site(&epoch, part, None),
            }
        }
    }

    fn tidy(&mut self) {
        self.execute(self.backlog.tidy(self.uptime));
        while let Some((epoch, Promotion { from, to })) = self.backlog.next_promotion(self.uptime) {
            let (_, batch) = self.site[&id(&epoch).document(Part::Batch(from))].clone();
            self.write_at_site(&epoch, Part::Batch(to), batch);
            if epoch == self.epoch {
                self.write_at_site(&epoch, Part::Batch(from), None);
            }
        }
    }

    fn append(&mut self, count: u64) {
        let epoch = self.epoch.clone();
        self.execute(self.backlog.missing_head());
        let slot = self.backlog.next_slot();
        let first = self.backlog.next_number();
        for number in first..first + count {
            assert_eq!(self.accepted.insert((epoch.clone(), number), self.accepted.len()), None, "a number is reused");
        }
        let extent = Extent { first, count, size: 10, time: self.clock };
        self.write_at_site(&epoch, Part::Batch(slot), Some(Content::Batch(extent)));
        while let Some(slots) = self.backlog.take_joinable() {
            let extent = |slot: &u32| match &self.site[&id(&epoch).document(Part::Batch(*slot))].1 {
                Some(Content::Batch(extent)) => extent.clone(),
                other => panic!("{other:?}"),
            };
            let joined = Extent { count: slots.iter().map(|slot| extent(slot).count).sum(), ..extent(&slots[0]) };
            self.write_at_site(&epoch, Part::Batch(slots[0]), Some(Content::Batch(joined)));
            for slot in &slots[1..] {
                self.write_at_site(&epoch, Part::Batch(*slot), None);
            }
        }
    }

    fn drop_oldest(&mut self) {
        let oldest = self.backlog.oldest().unwrap();
        self.backlog.record_drop(&oldest.epoch);
        self.execute(oldest.steps);
    }

    fn restart_writer(&mut self, on_new_node: bool) {
        self.epoch = format!("{:08x}", self.random.random::<u32>());
        if on_new_node {
            self.node.clone_from(&self.epoch);
        }
        self.backlog = Backlog::new(&self.epoch, &self.node);
        self.uptime = Duration::ZERO;
        for (name, row) in self.site.iter().filter(|(_, (_, content))| content.is_some()) {
            let (id, part) = EpochId::parse(name).unwrap();
            self.backlog.apply(&id.epoch, part, stored(row), None);
        }
    }

    /// A new writer is killed, and its node stores the head only after `meanwhile` and the next writer's first steps.
    fn kill_writer_during_its_head(&mut self, meanwhile: impl FnOnce(&mut Self)) {
        self.restart_writer(false);
        let head = self.backlog.missing_head();
        meanwhile(self);
        self.restart_writer(false);
        self.tidy();
        self.execute(head);
    }

    /// Delivers what the writer has sent, and returns the receipts.
    fn round_trip(&mut self) {
        while self.sync_one() {}
        self.deliver(u64::from(u32::MAX));
        self.save_receipts();
        while self.sync_one() {}
    }

    fn restart_consumer(&mut self) {
        self.inbox = Inbox::default();
        for (name, row) in self.hub.iter().filter(|(_, (_, content))| content.is_some()) {
            let (id, part) = EpochId::parse(name).unwrap();
            self.inbox.apply(&id, part, stored(row));
        }
    }

    /// Copies one document that differs. False if there is none.
    fn sync_one(&mut self) -> bool {
        let time = |replica: &Replica, name: &String| replica.get(name).map_or(0, |(time, _)| *time);
        let names =
            self.site.keys().chain(self.hub.keys()).filter(|name| time(&self.site, name) != time(&self.hub, name));
        let is_refused = |name: &String| {
            self.hub_refuses_spool
                && self.site.get(name).is_some_and(|(_, content)| content.is_some())
                && matches!(EpochId::parse(name), Some((_, Part::Batch(slot))) if is_spooled(slot))
        };
        let Some(name) = names.filter(|name| !is_refused(name)).choose(&mut self.random).cloned() else { return false };
        let (id, part) = EpochId::parse(&name).unwrap();
        if time(&self.site, &name) > time(&self.hub, &name) {
            self.inbox.apply(&id, part, stored(&self.site[&name]));
            self.hub.insert(name.clone(), self.site[&name].clone());
        } else {
            self.backlog.apply(&id.epoch, part, stored(&self.hub[&name]), Some(self.uptime));
            self.site.insert(name.clone(), self.hub[&name].clone());
        }
        true
    }

    /// Delivers up to `most` messages of each epoch.
    fn deliver(&mut self, most: u64) {
        for id in self.inbox.siblings(&id("")) {
            let place = |number| self.accepted[&(id.epoch.clone(), number)];
            match self.inbox.next(&id) {
                Next::Wait => {}
                Next::Skipped(gap) => self.skipped.extend(gap.numbers.map(place)),
                Next::Deliver { numbers, .. } => {
                    let numbers = numbers.start..numbers.end.min(numbers.start + most);
                    self.delivered.extend(numbers.clone().map(place).filter(|place| self.seen.insert(*place)));
                    self.inbox.delivered(&id, &numbers);
                }
            }
        }
    }

    fn save_receipts(&mut self) {
        self.inbox.tick();
        for (id, receipt) in self.inbox.unsaved() {
            self.clock += 1;
            self.hub.insert(id.document(Part::Receipt), (self.clock, Some(Content::Receipt(receipt.clone()))));
            self.inbox.saved(&id, receipt);
        }
    }

    fn ordinary_step(&mut self) {
        match self.random.random_range(0..100) {
            0..24 => {
                // Few batches of 300 are joined, so these fill the spool.
                let count = if self.random.random_ratio(1, 5) { 300 } else { self.random.random_range(1..4) };
                self.append(count);
            }
            24 => self.deliver(1000),
            25..60 => drop(self.sync_one()),
            60..75 => {
                let most = self.random.random_range(1..9);
                self.deliver(most);
            }
            75..85 => self.save_receipts(),
            85..94 => self.tidy(),
            94 => self.kill_writer_during_its_head(Self::round_trip),
            95 => self.uptime += WRITER_IDLE_TIMEOUT,
            96 => self.restart_consumer(),
            97 => {
                let on_new_node = self.random.random();
                self.restart_writer(on_new_node);
            }
            98 => self.hub_refuses_spool = self.random.random(),
            _ => (0..20).for_each(|_| self.append(1)),
        }
    }

    /// Runs until nothing changes, and checks that only gaps and the head and receipt of the last epoch are left.
    fn settle(&mut self, seed: u64) {
        for round in 0.. {
            assert!(round < 2000, "seed {seed}: the two ends never rest");
            let before = (self.clock, self.delivered.len(), self.skipped.len());
            while self.sync_one() {}
            self.deliver(u64::from(u32::MAX));
            for _ in 0..CORRECTION_INTERVAL {
                self.save_receipts();
            }
            self.uptime += WRITER_IDLE_TIMEOUT;
            self.tidy();
            if before == (self.clock, self.delivered.len(), self.skipped.len()) {
                break;
            }
        }
        let own = [Part::Head, Part::Receipt].map(|part| id(&self.epoch).document(part));
        let has_gaps = |content: &Content| matches!(content, Content::Receipt(receipt) if !receipt.is_clean());
        let left: Vec<_> = self
            .hub
            .iter()
            .filter(|(name, (_, content))| content.as_ref().is_some_and(|it| !has_gaps(it)) && !own.contains(name))
            .collect();
        assert!(left.is_empty(), "seed {seed}: {left:?}");
    }
}

#[test]
fn all_arrives_in_order_and_is_freed() {
    for seed in 0..60 {
        let mut world = World::new(seed);
        for _ in 0..400 {
            world.ordinary_step();
        }
        world.settle(seed);
        assert_eq!(world.delivered, Vec::from_iter(0..world.accepted.len()), "seed {seed}");
        assert!(world.skipped.is_empty(), "seed {seed}: {:?} count as lost", world.skipped);
    }
}

#[test]
fn each_dropped_message_is_delivered_or_in_a_gap() {
    let mut skipped = 0;
    for seed in 0..60 {
        let mut world = World::new(seed);
        for _ in 0..400 {
            world.ordinary_step();
            while world.backlog.pending().messages > 40 * (seed + 1) {
                world.drop_oldest();
            }
        }
        world.append(1);
        world.settle(seed);
        let is_accounted = |place: &usize| world.seen.contains(place) || world.skipped.contains(place);
        let missing: Vec<usize> = (0..world.accepted.len()).filter(|place| !is_accounted(place)).collect();
        assert!(missing.is_empty(), "seed {seed}: {missing:?}");
        skipped += world.skipped.len();
    }
    assert!(skipped > 0);
}

#[test]
fn batch_of_a_store_that_was_away_is_delivered_late() {
    let mut world = World::new(0);
    for _ in 0..3 {
        world.append(1);
    }
    let name = id("first").document(Part::Batch(1));
    let away = world.site.remove(&name).unwrap();
    world.restart_writer(true);
    world.append(1);
    world.settle(0);
    assert_eq!((&world.delivered, &world.skipped), (&vec![0, 2, 3], &BTreeSet::from([1])));
    world.backlog.apply("first", Part::Batch(1), stored(&away), Some(world.uptime));
    world.site.insert(name, away);
    world.settle(0);
    assert_eq!(world.delivered, [0, 2, 3, 1]);
}

#[test]
fn delivered_batches_of_another_process_stay_while_it_writes() {
    let mut world = World::new(0);
    world.append(1);
    while world.sync_one() {}
    world.deliver(1);
    world.save_receipts();
    world.sync_one();
    world.restart_writer(false);
    assert_eq!(world.backlog.tidy(Duration::ZERO).len(), 1);
    let of_a_clone = Content::Batch(Extent { first: 1, count: 1, size: 10, time: 0 });
    world.backlog.apply("first", Part::Batch(1), stored(&(0, Some(of_a_clone))), Some(Duration::from_secs(1)));
    assert_eq!(world.backlog.tidy(Duration::from_secs(2)), []);
    assert_eq!(world.backlog.tidy(2 * GAP_TIMEOUT).len(), 1);
    world.restart_writer(true);
    world.tidy();
    assert_eq!(world.site[&id("first").document(Part::Batch(0))].1, None);
    assert_eq!(world.backlog.tidy(WRITER_IDLE_TIMEOUT / 2), []);
    assert_eq!(world.backlog.tidy(WRITER_IDLE_TIMEOUT).len(), 2, "its head and its receipt");
}

#[test]
fn late_head_of_a_killed_writer_is_no_loss() {
    let mut world = World::new(0);
    world.append(824);
    world.kill_writer_during_its_head(|world| {
        world.round_trip();
        world.tidy();
    });
    world.append(1);
    world.round_trip();
    assert_eq!(world.delivered.len(), 825, "nothing waits for the delivered epoch");
    world.settle(0);
    assert_eq!(world.skipped, BTreeSet::new());
}

#[test]
fn single_messages_need_few_slots() {
    let mut world = World::new(0);
    for _ in 0..3000 {
        world.append(1);
    }
    assert!(world.site.len() < 50, "{} keys", world.site.len());
}

#[test]
fn backlog_of_three_processes_crosses_by_the_window_alone() {
    let mut world = World::new(0);
    world.hub_refuses_spool = true;
    for _ in 0..3 {
        for _ in 0..30 {
            world.append(300);
        }
        world.restart_writer(true);
    }
    world.tidy();
    while world.sync_one() {}
    assert!(world.hub.len() < 20, "{} documents wait at the hub", world.hub.len());
    world.settle(0);
    assert_eq!(world.delivered, Vec::from_iter(0..27_000));
}

#[test]
fn restored_hub_counts_the_same_losses() {
    for (seed, has_ended) in (0..20).zip([false, true].into_iter().cycle()) {
        let mut world = World::new(seed);
        world.append(2);
        while world.sync_one() {}
        let backup = world.hub.clone();
        world.settle(seed);
        world.append(3);
        world.drop_oldest();
        world.append(4);
        world.settle(seed);
        if has_ended {
            world.restart_writer(false);
            world.settle(seed);
        }
        world.hub = backup;
        world.restart_consumer();
        world.deliver(2);
        world.save_receipts();
        world.settle(seed);
        let Some(Content::Receipt(receipt)) = &world.hub[&id("first").document(Part::Receipt)].1 else {
            panic!("seed {seed}: no receipt")
        };
        assert_eq!((receipt.next, receipt.lost()), (9, 3), "seed {seed}");
    }
}

#[test]
fn messages_that_a_restored_node_lacks_are_a_gap() {
    for (has_head, later) in [(false, 0), (false, 1), (true, 0), (true, 1)] {
        let mut world = World::new(0);
        if has_head {
            world.append(2);
            world.settle(0);
        }
        let backup = world.site.clone();
        world.append(5);
        world.site = backup;
        let earlier = std::mem::replace(&mut world.backlog, Backlog::new("", ""));
        world.restart_writer(false);
        world.backlog.succeed(&earlier);
        world.tidy();
        for _ in 0..later {
            world.append(1);
        }
        world.settle(0);
        assert_eq!((world.skipped.len(), world.delivered.len()), (5, world.accepted.len() - 5));
    }
}
