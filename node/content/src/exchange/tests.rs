//! Exchanges in a simulated network. The bytes of a piece are its number, so that no hash is needed.

use super::*;
use crate::catalog::{ContentRef, Space};
use crate::description::Priority;
use crate::disk::{Checked, Origin};
use crate::spec::{CHUNK_BYTES, Hash, Spec};
use peat_node_core::DrainFor;
use peat_node_core::access::Permissions;
use peat_node_core::event::FileCopy;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};

const SLICE: usize = 100_000;
const STEP: Duration = Duration::from_millis(100);

fn with(permissions: Permissions) -> Conditions {
    Conditions {
        peer: None,
        access: Some(Access::new(permissions.into(), Permissions::ALL.into())),
        is_thin: false,
        is_lasting: true,
        disk_losses: Some(0),
    }
}

fn spec(number: u8, size: usize) -> Spec {
    Spec { size: size as u64, sha256: Hash([number; 32]), root: Hash([number; 32]) }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Behaviour {
    Honest,
    Lying,
    Silent,
}

/// One direction of a connection. A node's connection to another has that one's number.
#[derive(Default)]
struct Pipe {
    frames: VecDeque<Frame>,
    /// The get that is being answered, and its bytes that are left.
    answer: Option<(Get, usize)>,
}

struct World {
    nodes: Vec<(Exchange, Behaviour)>,
    pipes: BTreeMap<(usize, usize), Pipe>,
    /// Bytes of content that each node has received from each other.
    received: BTreeMap<(usize, usize), usize>,
    now: Duration,
}

const fn conn(node: usize) -> ConnId {
    ConnId(node as u64)
}

impl World {
    fn new(modes: &[Mode], links: &[(usize, usize)]) -> Self {
        let nodes = modes.iter().map(|mode| (Exchange::new(Catalog::new(*mode, u64::MAX / 2)), Behaviour::Honest));
        let mut world = Self { nodes: nodes.collect(), pipes: BTreeMap::new(), received: BTreeMap::new(), now: STEP };
        links.iter().for_each(|(a, b)| world.connect(*a, *b, with(Permissions::ALL)));
        world
    }

    fn connect(&mut self, a: usize, b: usize, conditions: Conditions) {
        for (from, to) in [(a, b), (b, a)] {
            let hello =
                Frame::Hello { keeps_all: self.nodes[from].0.catalog.mode == Mode::All, has_deltas: true, rate: 0 };
            let peer = Some(PeerId([to as u8; 32]));
            self.pipes.insert((from, to), Pipe { frames: [hello].into(), answer: None });
            self.nodes[from].0.set_conditions(conn(to), Conditions { peer, ..conditions.clone() });
        }
    }

    fn cut(&mut self, a: usize, b: usize) {
        for (from, to) in [(a, b), (b, a)] {
            self.pipes.remove(&(from, to));
            self.nodes[from].0.disconnect(conn(to));
        }
    }

    /// Describes a file on all nodes. `holders` have its content, as after a put.
    fn put(&mut self, spec: Spec, priority: Priority, holders: &[usize]) {
        for (number, (node, _)) in self.nodes.iter_mut().enumerate() {
            node.catalog.describe(
                &spec.id().to_string(),
                Some(ContentRef {
                    spec,
                    priority,
                    is_target: false,
                    is_leftover: false,
                    is_optional: false,
                    is_transient: false,
                }),
                self.now,
            );
            if holders.contains(&number) {
                node.catalog.update(spec.id(), Content::set_put);
            }
        }
    }

    fn request(&mut self, node: usize, spec: Spec) {
        self.nodes[node].0.catalog.update(spec.id(), |content| content.is_requested = true);
    }

    fn state(&self, node: usize, spec: Spec) -> State {
        self.nodes[node].0.status(&spec, self.now).state
    }

    /// One for each file that needs a copy.
    fn copies(&mut self, node: usize) -> Vec<FileCopy> {
        let counts = self.nodes[node].0.take_report().counts.unwrap();
        counts.into_iter().flat_map(|(copy, files)| vec![copy; files]).collect()
    }

    fn bytes(&self, from: usize, to: usize) -> usize {
        self.received.get(&(from, to)).copied().unwrap_or_default()
    }

    /// Each connection delivers its frames, and sends one slice.
    fn step(&mut self) {
        self.now += STEP;
        for (node, _) in &mut self.nodes {
            node.reconcile(self.now);
            std::mem::take(&mut node.unchecked).into_iter().for_each(|id| node.checked(id, Checked::Whole));
            node.tick(self.now);
            node.reconcile(self.now);
        }
        for (from, to) in self.pipes.keys().copied().collect::<Vec<_>>() {
            self.deliver(from, to);
            self.send(from, to);
        }
    }

    fn deliver(&mut self, from: usize, to: usize) {
        let node = &mut self.nodes[to].0;
        for frame in self.pipes.get_mut(&(from, to)).unwrap().frames.drain(..) {
            if let Frame::Data(bytes) = &frame {
                *self.received.entry((from, to)).or_default() += bytes.len();
            }
            if let Some(Arrived { spec, piece, bytes, is_resumed, .. }) =
                node.receive(conn(from), frame, self.now).unwrap()
            {
                let is_right = bytes == vec![piece as u8; spec.piece_bytes(piece)];
                node.stored(conn(from), spec.id(), piece, is_right);
                if !is_right && !is_resumed {
                    node.distrust(conn(from), spec.id());
                }
            }
            node.reconcile(self.now);
        }
    }

    fn send(&mut self, from: usize, to: usize) {
        let ((node, behaviour), pipe) = (&mut self.nodes[from], self.pipes.get_mut(&(from, to)).unwrap());
        pipe.frames.extend(node.frames(conn(to), self.now));
        node.reconcile(self.now);
        let length = |node: &Exchange, get: Get| node.catalog.get(get.id).unwrap().spec.piece_bytes(get.piece);
        let begin = || node.next_get(conn(to)).map(|get| (get, length(node, get) - get.offset as usize));
        let Some((get, left)) = pipe.answer.take().or_else(begin).filter(|_| *behaviour != Behaviour::Silent) else {
            return;
        };
        if node.may_serve(conn(to), get) {
            let byte = get.piece as u8 + u8::from(*behaviour == Behaviour::Lying);
            pipe.frames.push_back(Frame::Data(vec![byte; left.min(SLICE)].into()));
            pipe.answer = (left > SLICE).then(|| (get, left - SLICE));
        } else {
            pipe.frames.push_back(Frame::Missing);
            node.refused(conn(to), get.id);
        }
    }

    fn run(&mut self, seconds: u32) {
        (0..seconds * 10).for_each(|_| self.step());
    }

    /// Whether no node has anything to say or is still asked for anything.
    fn is_quiet(&self) -> bool {
        self.pipes.values().all(|pipe| pipe.frames.is_empty())
            && self.nodes.iter().flat_map(|(node, _)| node.neighbours.values()).all(|other| other.wants.is_empty())
    }
}

#[test]
fn content_takes_one_path_through_nodes_that_did_not_want_it() {
    // A ring of 0 to 5 with a branch to 6.
    let mut world = World::new(&[Mode::Wanted; 7], &[(0, 1), (1, 2), (2, 3), (3, 4), (4, 5), (5, 0), (1, 6)]);
    let file = spec(1, 10 * CHUNK_BYTES + 1);
    world.put(file, Priority::Routine, &[0]);
    world.run(5);
    assert!(world.received.is_empty() && world.is_quiet());
    world.request(3, file);
    world.run(20);
    let holders: Vec<_> = (0..7).filter(|node| world.state(*node, file) == State::Here).collect();
    assert!(holders == [0, 1, 2, 3] || holders == [0, 3, 4, 5], "{holders:?}");
    assert_eq!(world.received.values().sum::<usize>(), 3 * (file.size as usize + 11 * 32));
    assert!(world.is_quiet() && world.nodes[0].0.status(&file, STEP).is_unconfirmed);
}

#[test]
fn stores_that_skip_a_content_fetch_it_only_for_a_node_behind_them() {
    [Mode::Wanted, Mode::All].into_iter().for_each(fetch_through_skipping_stores);
}

fn fetch_through_skipping_stores(mode: Mode) {
    // A hub, two stores of a site, and later a machine.
    let mut world = World::new(&[Mode::All, Mode::All, Mode::All, mode], &[(0, 1), (1, 2)]);
    let file = spec(1, 3 * CHUNK_BYTES);
    world.put(file, Priority::Routine, &[]);
    for store in [1, 2] {
        let claim = ContentRef {
            spec: file,
            priority: Priority::Routine,
            is_target: false,
            is_leftover: false,
            is_optional: true,
            is_transient: false,
        };
        world.nodes[store].0.catalog.describe(&file.id().to_string(), [claim], STEP);
    }
    // The hub itself searches far at first.
    world.run(5);
    world.nodes[0].0.catalog.update(file.id(), Content::set_put);
    world.run(10);
    assert!(world.received.is_empty() && world.state(1, file) == State::Elsewhere);
    world.connect(2, 3, with(Permissions::ALL));
    world.request(3, file);
    world.run(15);
    assert!(world.state(3, file) == State::Here && world.is_quiet());
}

#[test]
fn neighbours_share_the_work_but_a_thin_link_is_spared() {
    let mut world = World::new(&[Mode::All; 4], &[(0, 3), (1, 3)]);
    world.connect(2, 3, Conditions { is_thin: true, ..with(Permissions::ALL) });
    let file = spec(1, 40 * CHUNK_BYTES);
    world.put(file, Priority::Routine, &[0, 1, 2]);
    world.run(20);
    let bytes = [0, 1, 2].map(|from| world.bytes(from, 3));
    assert!(bytes[0].min(bytes[1]) > 10 * CHUNK_BYTES && bytes[2] == 0, "{bytes:?}");
    assert!(world.is_quiet() && !world.nodes[0].0.status(&file, STEP).is_unconfirmed);
}

#[test]
fn wrong_or_silent_neighbour_is_replaced() {
    for behaviour in [Behaviour::Lying, Behaviour::Silent] {
        let mut world = World::new(&[Mode::All; 3], &[(0, 2)]);
        let file = spec(1, 3 * CHUNK_BYTES);
        world.nodes[0].1 = behaviour;
        world.put(file, Priority::Routine, &[0, 1]);
        world.run(5);
        assert!(world.bytes(0, 2) <= 3 * 32 && world.state(2, file) != State::Here);
        world.connect(1, 2, with(Permissions::ALL));
        world.run(download::STALL_TIME.as_secs() as u32);
        assert_eq!(world.state(2, file), State::Here, "{behaviour:?}");
    }
}

#[test]
fn begun_piece_continues_on_the_next_connection() {
    let mut world = World::new(&[Mode::All; 2], &[(0, 1)]);
    let file = spec(1, CHUNK_BYTES);
    world.put(file, Priority::Routine, &[0]);
    while world.bytes(0, 1) == 0 {
        world.step();
    }
    world.cut(0, 1);
    assert_eq!(
        world.nodes[1].0.status(&file, STEP),
        Status { state: State::Searching, bytes_here: SLICE as u64, is_unconfirmed: false }
    );
    world.connect(0, 1, with(Permissions::ALL));
    world.run(2);
    assert_eq!((world.state(1, file), world.bytes(0, 1)), (State::Here, CHUNK_BYTES));
}

#[test]
fn urgent_file_overtakes_and_files_that_nobody_has_block_nothing() {
    let mut world = World::new(&[Mode::All; 2], &[(0, 1)]);
    let (large, urgent) = (spec(100, 200 * CHUNK_BYTES), spec(101, 201 * CHUNK_BYTES));
    world.put(large, Priority::Routine, &[0]);
    world.run(5);
    world.put(urgent, Priority::Critical, &[0]);
    let before = world.nodes[1].0.status(&large, STEP).bytes_here;
    world.run(30);
    assert!(world.nodes[1].0.status(&large, STEP).bytes_here - before < 10 * SLICE as u64, "open gets give way too");
    world.run(40);
    assert_eq!([large, urgent].map(|file| world.state(1, file)), [State::Fetching, State::Here]);
    (0..2 * needs::MAX_ACTIVE as u8).for_each(|number| world.put(spec(number, 1), Priority::Critical, &[]));
    world.run(400);
    assert_eq!(world.state(1, large), State::Here);
}

#[test]
fn neighbour_that_may_not_read_learns_and_gets_nothing() {
    let mut world = World::new(&[Mode::Wanted, Mode::All], &[(0, 1)]);
    let file = spec(1, 5);
    world.nodes[0].0.set_conditions(conn(1), with(Permissions::new(Permission { read: false, write: true }, [])));
    world.put(file, Priority::Routine, &[0]);
    world.run(5);
    assert_eq!(world.state(1, file), State::Searching);
    assert!(!world.nodes[0].0.may_serve(conn(1), Get::whole(file.id(), 0)));
    world.nodes[0].0.set_conditions(conn(1), with(Permissions::ALL));
    world.run(1);
    assert_eq!(world.state(1, file), State::Here);
}

#[test]
fn site_gets_the_content_of_its_own_partition_only() {
    let mut world = World::new(&[Mode::All, Mode::All], &[(0, 1)]);
    let site = with(Permissions::NONE.with_partitions([("aurora", Permissions::ALL)]));
    world.nodes[0].0.set_conditions(conn(1), site);
    let files = [("aurora:a", spec(1, 10)), ("borealis:a", spec(2, 10))];
    for (name, spec) in files {
        let claim = ContentRef {
            spec,
            priority: Priority::Routine,
            is_target: false,
            is_leftover: false,
            is_optional: false,
            is_transient: false,
        };
        world.nodes.iter_mut().for_each(|(node, _)| node.catalog.describe(name, Some(claim), STEP));
        world.nodes[0].0.catalog.update(spec.id(), Content::set_put);
    }
    world.run(10);
    assert_eq!(files.map(|(_, spec)| world.state(1, spec)), [State::Here, State::Searching]);
}

#[test]
fn values_go_only_to_a_neighbour_that_may_read_their_order_even_through_a_copied_description() {
    let mut world = World::new(&[Mode::All; 4], &[(0, 1), (0, 2), (0, 3)]);
    let read = Permissions::new(Permission { read: true, write: false }, []);
    for (node, name) in [(1, "aurora"), (2, "boreas")] {
        let site = Permissions::NONE.with_partitions([(name, Permissions::ALL), ("all", read.clone())]);
        world.nodes[0].0.set_conditions(conn(node), with(site));
    }
    let values = spec(1, 10);
    let artifact = Hash([7; 32]);
    world.put(values, Priority::Routine, &[0]);
    let copied = ContentRef {
        spec: values,
        priority: Priority::Routine,
        is_target: false,
        is_leftover: false,
        is_optional: false,
        is_transient: false,
    };
    world.nodes[0].0.catalog.describe("boreas:copy", Some(copied), STEP);
    world.nodes[0].0.catalog.mark_values(values.id(), artifact);
    world.run(10);
    assert_eq!([1, 2, 3].map(|node| world.state(node, values)), [State::Searching, State::Searching, State::Here]);

    let mut recipients = Recipients::default();
    recipients.add(artifact, "aurora");
    recipients.add(Hash([8; 32]), "boreas");
    world.nodes[0].0.set_recipients(recipients);
    world.run(10);
    assert_eq!([1, 2].map(|node| world.state(node, values)), [State::Here, State::Searching]);
    assert!(!world.nodes[0].0.may_serve(conn(2), Get::whole(values.id(), 0)));
}

#[test]
fn too_much_of_anything_breaks_the_protocol() {
    let mut world = World::new(&[Mode::All; 2], &[(0, 1)]);
    world.nodes[0].1 = Behaviour::Silent;
    world.put(spec(1, 5), Priority::Routine, &[0]);
    world.run(1);
    let mut receive = |node: usize, frame| world.nodes[node].0.receive(conn(1 - node), frame, STEP).is_ok();
    assert!(
        !receive(1, Frame::Data(vec![0; 6].into()))
            && !receive(0, Frame::Data(vec![0].into()))
            && !receive(0, Frame::Missing)
    );
    let id = |number: usize| Id((number as u128).to_be_bytes());
    assert!(!(0..=MAX_WANTS).all(|number| receive(0, Frame::Want { id: id(number), hops: 0, is_handoff: false })));
    assert!(!(0..=MAX_GETS).all(|number| receive(0, Frame::Get(Get::whole(id(number), 0)))));
}

#[test]
fn every_wanted_file_arrives_in_any_mesh_whose_links_come_and_go() {
    for seed in 0..std::env::var("PEAT_SEEDS").map_or(120, |seeds| seeds.parse().unwrap()) {
        let mut random = StdRng::seed_from_u64(seed);
        let count = random.random_range(2..8);
        let modes: Vec<_> =
            (0..count).map(|_| if random.random_bool(0.3) { Mode::All } else { Mode::Wanted }).collect();
        // A tree, and some more links.
        let links = (1..count).chain(2..count).map(|node| (random.random_range(0..node), node));
        let links: Vec<_> = links.collect::<BTreeSet<_>>().into_iter().collect();
        let (mut world, mut wanted) = (World::new(&modes, &links), Vec::new());
        for number in 0..20 {
            let file = spec(number, [0, 1, CHUNK_BYTES, 2 * CHUNK_BYTES + 1][random.random_range(0..4)]);
            world.put(file, Priority::ALL[random.random_range(0..5)], &[random.random_range(0..count)]);
            let reader = random.random_range(0..count);
            world.request(reader, file);
            wanted.extend(
                (0..count).filter(|node| *node == reader || modes[*node] == Mode::All).map(|node| (node, file)),
            );
            (0..random.random_range(0..10)).for_each(|_| world.step());
            let (a, b) = links[random.random_range(0..links.len())];
            world.cut(a, b);
            if random.random_bool(0.5) {
                world.connect(a, b, Conditions { is_thin: random.random(), ..with(Permissions::ALL) });
            }
        }
        let cut: Vec<_> = links.iter().filter(|link| !world.pipes.contains_key(link)).collect();
        cut.into_iter().for_each(|(a, b)| world.connect(*a, *b, with(Permissions::ALL)));
        // Without turns: all that is wanted can be had.
        world.run(100);
        let missing: Vec<_> = wanted.iter().filter(|(node, file)| world.state(*node, *file) != State::Here).collect();
        assert!(missing.is_empty() && world.is_quiet(), "seed {seed}: {modes:?} {links:?} {missing:?}");
    }
}

#[test]
fn keeper_that_has_lost_its_disk_voids_all_confirmations() {
    let mut world = World::new(&[Mode::Wanted, Mode::All], &[(0, 1)]);
    let files: Vec<_> = (0..3 * needs::MAX_ACTIVE as u8).map(|number| spec(number, 5)).collect();
    files.iter().for_each(|file| world.put(*file, Priority::Routine, &[0]));
    let unconfirmed = |world: &mut World| {
        world.run(10);
        world.nodes[0].0.catalog.totals().unconfirmed as usize
    };
    assert_eq!(unconfirmed(&mut world), 0);
    world.cut(0, 1);
    files.iter().for_each(|file| world.nodes[1].0.catalog.remove(file.id()));
    world.nodes[0].1 = Behaviour::Silent;
    world.connect(0, 1, with(Permissions::ALL));
    assert_eq!(unconfirmed(&mut world), files.len());
    let origin = |file: &Spec| world.nodes[0].0.catalog.get(file.id()).unwrap().origin;
    assert!(files.iter().all(|file| origin(file) == Origin::Put), "a restart must not confirm them again");
    world.cut(0, 1);
    world.nodes[0].1 = Behaviour::Honest;
    world.connect(0, 1, with(Permissions::ALL));
    assert!(unconfirmed(&mut world) == 0 && world.is_quiet());
}

#[test]
fn drain_needs_a_receipt_for_a_fetched_copy_from_a_neighbour_that_lasts() {
    let mut world = World::new(&[Mode::Wanted; 2], &[(0, 1)]);
    let file = spec(1, 5);
    world.put(file, Priority::Routine, &[0]);
    world.request(1, file);
    let reported = |world: &mut World| {
        world.run(5);
        world.copies(1)
    };
    assert_eq!((reported(&mut world), world.state(1, file)), (vec![], State::Here));
    world.nodes[1].0.set_draining(DrainFor::Client, true);
    assert_eq!(reported(&mut world), [FileCopy::At(conn(0))]);
    world.cut(0, 1);
    assert_eq!(reported(&mut world), [FileCopy::Missing]);
    world.connect(0, 1, Conditions { is_lasting: false, ..with(Permissions::ALL) });
    assert_eq!(reported(&mut world), [FileCopy::Missing]);
    world.nodes[1].0.set_conditions(conn(0), with(Permissions::ALL));
    assert_eq!(reported(&mut world), [FileCopy::At(conn(0))]);
    world.nodes[1].0.set_draining(DrainFor::Client, false);
    assert!(reported(&mut world).is_empty() && world.is_quiet());
}

#[test]
fn neighbour_keeps_a_cached_copy_that_is_handed_over_unless_a_keeper_drains() {
    for (mode, copy, is_protected) in
        [(Mode::Wanted, FileCopy::At(conn(1)), true), (Mode::All, FileCopy::Missing, false)]
    {
        let mut world = World::new(&[mode, Mode::Wanted], &[(0, 1)]);
        let file = spec(1, 5);
        world.put(file, Priority::Routine, &[0]);
        world.request(1, file);
        world.run(5);
        world.nodes[0].0.set_draining(DrainFor::Client, true);
        world.run(5);
        assert_eq!(world.copies(0), [copy]);
        for (number, (node, _)) in world.nodes.iter_mut().enumerate() {
            node.catalog.capacity = 0;
            node.catalog.make_room(0);
            assert_eq!(node.catalog.removed.is_empty(), number == 0 || is_protected, "{mode:?}, node {number}");
        }
    }
}

#[test]
fn node_that_may_only_write_files_gets_receipts_but_no_content() {
    let mut world = World::new(&[Mode::Wanted, Mode::All], &[(0, 1)]);
    world.nodes[1].0.set_conditions(conn(0), with(Permissions::new(Permission { read: false, write: true }, [])));
    let (own, foreign) = (spec(1, 5), spec(2, 5));
    world.put(own, Priority::Routine, &[0]);
    world.put(foreign, Priority::Routine, &[1]);
    world.request(0, foreign);
    world.run(10);
    assert_eq!((world.nodes[0].0.catalog.totals().unconfirmed, world.state(0, foreign)), (0, State::Searching));
    world.nodes[0].0.set_draining(DrainFor::Client, true);
    world.run(5);
    assert_eq!(world.copies(0), [FileCopy::At(conn(1))]);
    assert_eq!(world.bytes(1, 0), 0);

    world.nodes[1].0.set_conditions(conn(0), with(Permissions::NONE));
    world.run(1);
    assert_eq!(world.nodes[0].0.neighbours[&conn(1)].have(foreign.id()), Have::default());
}

#[test]
fn drain_counts_a_withdrawn_file_only_if_no_keeper_has_had_it() {
    let mut world = World::new(&[Mode::Wanted, Mode::All], &[(0, 1)]);
    let fetched = spec(1, 5);
    let confirmed = spec(2, 5);
    let refused = spec(3, 5);
    world.put(fetched, Priority::Routine, &[1]);
    world.put(confirmed, Priority::Routine, &[0]);
    world.request(0, fetched);
    world.run(10);
    assert_eq!(world.state(0, fetched), State::Here);

    world.nodes[1].0.set_conditions(conn(0), with(Permissions::NONE));
    world.put(refused, Priority::Routine, &[0]);
    world.run(5);
    let denied = Some(Access::new(Permissions::ALL.into(), Permissions::NONE.into()));
    world.nodes[0].0.set_conditions(conn(1), Conditions { access: denied, ..with(Permissions::ALL) });
    world.run(5);
    let report = world.nodes[0].0.take_report();
    assert_eq!(Vec::from_iter(report.refused.iter().map(|key| key.doc_id())), [refused.id().to_string()]);
    world.nodes[0].0.set_draining(DrainFor::Client, true);
    world.run(5);
    assert_eq!(world.copies(0), [FileCopy::Missing]);
    world.cut(0, 1);
    world.run(5);
    assert_eq!(world.copies(0), [FileCopy::Missing; 3]);
}

#[test]
fn only_a_neighbour_that_may_read_a_file_is_asked_for_outlines() {
    for read in [true, false] {
        let (mut world, old, new) = (World::new(&[Mode::All; 2], &[]), spec(1, SLICE), spec(2, SLICE));
        world.put(old, Priority::Routine, &[0]);
        world.put(new, Priority::Routine, &[1]);
        let node = &mut world.nodes[0].0;
        node.catalog.update(new.id(), |content| content.base = Some(old.id()));
        node.prepared(new.id(), Some((Vec::new(), crate::delta::Base::new(old.id(), 0, std::iter::empty()))));
        node.set_conditions(conn(1), with(Permissions::new(Permission { read, write: true }, [])));
        let have = Frame::Have(new.id(), Have { pieces: 1, distance: Some(0), is_kept: false });
        let mut gets = Vec::new();
        for frame in [Frame::Hello { keeps_all: true, has_deltas: true, rate: 0 }, have] {
            node.receive(conn(1), frame, STEP).unwrap();
            node.reconcile(STEP);
            gets.extend(node.frames(conn(1), STEP).into_iter().filter(|frame| matches!(frame, Frame::Get(_))));
        }
        assert_eq!(gets, [Frame::Get(Get { is_outline: read, ..Get::whole(new.id(), 0) })]);
    }
}

/// Node 0 has put the file, and the keeper 1 has confirmed it.
fn confirmed(file: Spec) -> World {
    let mut world = World::new(&[Mode::Wanted, Mode::All], &[(0, 1)]);
    world.put(file, Priority::Routine, &[0]);
    world.run(5);
    assert_eq!(world.nodes[0].0.catalog.totals().unconfirmed, 0);
    world
}

/// The keeper loses the file, and has no space for it.
fn lose(world: &mut World, file: Spec) {
    let catalog = &mut world.nodes[1].0.catalog;
    catalog.capacity = 0;
    catalog.remove(file.id());
    assert!(!catalog.admit(file.id()));
}

#[test]
fn put_counts_again_if_its_keeper_has_lost_data_and_fetches_nothing() {
    for (mode, losses) in [(Mode::All, 1), (Mode::Wanted, 1), (Mode::Wanted, 0)] {
        let file = spec(1, 5);
        let mut world = confirmed(file);
        world.cut(0, 1);
        lose(&mut world, file);
        world.nodes[1].0 = Exchange::new(Catalog::new(mode, 0));
        world.connect(0, 1, Conditions { disk_losses: Some(losses), ..with(Permissions::ALL) });
        world.run(5);
        assert_eq!(world.nodes[0].0.catalog.totals().unconfirmed, 1, "{mode:?}");
    }
}

#[test]
fn each_loss_of_a_keeper_voids_its_confirmations_once() {
    let mut world = confirmed(spec(1, 5));
    for (disk_losses, is_voided) in
        [(None, false), (Some(0), false), (Some(1), true), (Some(1), false), (Some(2), true)]
    {
        world.cut(0, 1);
        world.connect(0, 1, Conditions { disk_losses, ..with(Permissions::ALL) });
        let node = &mut world.nodes[0].0;
        node.receive(conn(1), Frame::Hello { keeps_all: true, has_deltas: true, rate: 0 }, STEP).unwrap();
        node.reconcile(STEP);
        assert_eq!(node.catalog.totals().unconfirmed, u64::from(is_voided), "{disk_losses:?}");
        world.run(5);
        assert_eq!(world.nodes[0].0.catalog.totals().unconfirmed, 0);
    }
}

#[test]
fn put_is_evicted_only_after_a_connected_keeper_has_verified_its_copy() {
    for (is_lost, expected) in [(false, Space::Free), (true, Space::Lacking)] {
        let file = spec(1, 5);
        let mut world = confirmed(file);
        if is_lost {
            lose(&mut world, file);
        }
        let catalog = &mut world.nodes[0].0.catalog;
        catalog.capacity = catalog.used;
        assert_eq!(catalog.make_room(1), Space::Pending);
        world.run(if is_lost { 40 } else { 1 });
        assert_eq!(world.nodes[0].0.catalog.make_room(1), expected);
        assert_eq!(world.nodes[0].0.catalog.totals().unconfirmed, u64::from(is_lost));
    }
}

#[test]
fn neighbour_that_never_was_a_keeper_voids_no_confirmation() {
    let mut world = World::new(&[Mode::Wanted, Mode::All, Mode::Wanted], &[(0, 1)]);
    world.put(spec(1, 5), Priority::Routine, &[0]);
    world.run(5);
    world.cut(0, 1);
    world.connect(0, 2, Conditions { disk_losses: Some(1), ..with(Permissions::ALL) });
    world.run(5);
    assert_eq!(world.nodes[0].0.catalog.totals().unconfirmed, 0);
}

#[test]
fn confirmed_put_stays_until_a_keeper_is_in_reach() {
    for has_noticed in [true, false] {
        let file = spec(1, 5);
        let mut world = confirmed(file);
        world.nodes[0].0.catalog.capacity = world.nodes[0].0.catalog.used;
        if has_noticed {
            world.cut(0, 1);
        } else {
            world.pipes.clear();
            assert_eq!(world.nodes[0].0.catalog.make_room(1), Space::Pending);
        }
        world.run(60);
        let catalog = &mut world.nodes[0].0.catalog;
        assert_eq!((catalog.make_room(1), catalog.room()), (Space::Lacking, 0));
        catalog.discard(file.id());
        catalog.capacity = 0;
        catalog.evict(0);
        assert_eq!((catalog.is_whole(&file), catalog.totals().unconfirmed), (true, 0));

        world.cut(0, 1);
        world.connect(0, 1, with(Permissions::ALL));
        world.run(1);
        world.nodes[0].0.catalog.evict(0);
        world.run(1);
        assert!(!world.nodes[0].0.catalog.is_whole(&file));
    }
}

#[test]
fn idle_puts_leave_half_of_the_space_for_an_outage() {
    let mut world = World::new(&[Mode::Wanted, Mode::All], &[(0, 1)]);
    let files = [1, 2, 3, 4].map(|number| spec(number, 5));
    for file in files {
        world.put(file, Priority::Routine, &[0]);
        world.run(2);
    }
    world.nodes[0].0.catalog.capacity = world.nodes[0].0.catalog.used;
    for (hours, expected) in [(0, [true; 4]), (1, [false, false, true, true]), (9, [false, false, true, true])] {
        world.now += Duration::from_secs(3600 * hours);
        world.nodes[0].0.catalog.sweep(world.now);
        world.run(1);
        assert_eq!(files.map(|file| world.nodes[0].0.catalog.is_whole(&file)), expected, "{hours}");
    }
}

#[test]
fn drain_counts_the_files_that_its_pass_has_not_reached() {
    let mut world = World::new(&[Mode::All], &[]);
    (0..200).for_each(|number| world.put(spec(number, 1), Priority::Routine, &[]));
    let catalog = &mut world.nodes[0].0.catalog;
    (0..200).for_each(|number| catalog.update(spec(number, 1).id(), |content| content.held = Some(Held::Whole)));
    world.step();
    assert_eq!(world.copies(0), []);
    world.nodes[0].0.set_draining(DrainFor::Client, true);
    let mut steps = 0;
    while world.nodes[0].0.is_in_pass() {
        assert_eq!(world.copies(0), [FileCopy::Missing; 200]);
        world.nodes[0].0.reconcile(STEP);
        steps += 1;
    }
    assert_eq!((steps, world.copies(0)), (4, vec![FileCopy::Missing; 200]));
}

#[test]
fn former_keeper_is_remembered_until_the_catalog_is_read_and_its_confirmations_are_void() {
    let file = spec(1, 5);
    let mut world = confirmed(file);
    world.cut(0, 1);
    let node = &mut world.nodes[0].0;
    node.catalog.is_loading = true;
    node.on_neighbour_that_is_no_keeper(PeerId([1; 32]));
    node.reconcile(STEP);
    assert_eq!((node.take_report().counts, node.keepers_to_save()), (None, None));
    node.catalog.is_loading = false;
    node.reconcile(STEP);
    assert_eq!((node.keepers_to_save(), node.catalog.totals().unconfirmed), (Some(&[][..]), 1));
}

#[test]
fn file_that_nobody_wants_is_no_work_for_a_connection() {
    let mut world = World::new(&[Mode::Wanted; 2], &[(0, 1)]);
    world.run(1);
    world.put(spec(1, 1), Priority::Routine, &[]);
    world.nodes[0].0.reconcile(STEP);
    assert_eq!(world.nodes[0].0.has_work(conn(1)), (false, false));
    world.request(0, spec(1, 1));
    world.nodes[0].0.reconcile(STEP);
    assert_eq!(world.nodes[0].0.has_work(conn(1)), (true, false));
}
