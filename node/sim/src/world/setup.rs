//! Creates a simulated world in which all nodes run, with all writes and faults scheduled.

use super::access_policies::AccessPolicies;
use super::bounds::InFlight;
use super::checkpoint::Checkpoint;
use super::clocks::SimClock;
use super::disks::Commits;
use super::files::Files;
use super::links::Cut;
use super::short_lived::ShortLived;
use super::unsent::LocalWrites;
use super::{Event, Node, SWEEP, SimNode, World};
use crate::{SKEW, Scenario};
use peat_node_core::DrainFor;
use peat_node_core::access::{AccessPolicy, Border};
use peat_node_core::event::PeerAddresses;
use peat_node_core::hold::Hold;
use peat_node_core::ids::PeerId;
use peat_node_core::rows::MemoryRows;
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::DefaultHasher;
use std::time::Duration;

impl World {
    pub(crate) fn new(scenario: &Scenario) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(scenario.seed);
        let mut second_rng = rng.clone();
        second_rng.set_stream(1);
        let mut third_rng = second_rng.clone();
        third_rng.set_stream(2);
        let mut parts_rng = rng.clone();
        parts_rng.set_stream(3);
        let mut mix_rng = rng.clone();
        mix_rng.set_stream(4);
        let mut ledger_rng = rng.clone();
        ledger_rng.set_stream(9);
        let all: Vec<Node> = (0..scenario.nodes).collect();
        let nodes = all
            .iter()
            .map(|node| {
                let mut peers: BTreeSet<Node> =
                    (0..scenario.peers).map(|_| rng.random_range(0..scenario.nodes)).collect();
                peers.insert((node + 1) % scenario.nodes);
                if scenario.gossip {
                    peers = BTreeSet::from([0]);
                }
                peers.remove(node);
                let skew = rng.random_range(Duration::ZERO..SKEW);
                let me = PeerId(rng.random());
                SimNode {
                    me,
                    boot: 0,
                    core: None,
                    clock_checkpoint: None,
                    checkpoint: Checkpoint::default(),
                    booted_at: Duration::ZERO,
                    // An earlier release cannot say that it has no volume, and is taken for a store by other places.
                    is_ephemeral: mix_rng.random_bool(scenario.ephemeral)
                        && !(scenario.has_sites && scenario.earlier_release.is_some()),
                    local_writes: LocalWrites::default(),
                    border: Border::default(),
                    files: None,
                    disk: MemoryRows::default(),
                    commits: Commits::new(second_rng.random_bool(scenario.stalling)),
                    inbox: VecDeque::new(),
                    sent_names: Vec::new(),
                    writing: false,
                    clock: SimClock::right(skew),
                    snapshot: None,
                    peers: peers.into_iter().collect(),
                    found: PeerAddresses::new(),
                    access_policy: AccessPolicy::default(),
                    hold: Hold::ALL,
                    leaving_since: None,
                    drains: 0,
                    draining_since: Duration::ZERO,
                }
            })
            .collect();
        let mut world = Self {
            rng,
            second_rng,
            third_rng,
            mix_rng,
            ledger_rng,
            parts_rng: scenario.has_parts.then_some(parts_rng),
            scenario: scenario.clone(),
            uptime: Duration::ZERO,
            queue: BTreeMap::new(),
            event_count: 0,
            nodes,
            conns: BTreeMap::new(),
            next_id: 0,
            side: vec![0; scenario.nodes],
            cut: Cut::Both,
            in_flight: InFlight::default(),
            repeats: super::storms::Repeats::default(),
            violation: None,
            pending: BTreeMap::new(),
            changes: BTreeMap::new(),
            policy_writes: BTreeMap::new(),
            kept: Vec::new(),
            awaited: BTreeMap::new(),
            stored: 0,
            falsely_acknowledged: None,
            acknowledged: 0,
            frames: 0,
            bytes: 0,
            pieces: 0,
            busy_until: BTreeMap::new(),
            announced: BTreeSet::new(),
            named_commits: BTreeMap::new(),
            clock_frames: BTreeMap::new(),
            runs_since: BTreeMap::new(),
            recounted: 0,
            duplicates: 0,
            failed: 0,
            dropped: 0,
            removed: 0,
            verdicts: BTreeSet::new(),
            losses: Vec::new(),
            links: BTreeMap::new(),
            short_lived: ShortLived::default(),
            files: Files::default(),
            trace: DefaultHasher::new(),
            access_policies: AccessPolicies::new(scenario.seed),
        };
        world.assign_policies(scenario.policy_changes, scenario.fault_time);
        world.choose_links();
        world.assign_places();
        world.plan_files();
        all.iter().for_each(|&node| world.boot(node));
        world.set_collection_policies();
        world.set_merge_rules();
        world.plan(scenario);
        world
    }

    fn plan(&mut self, scenario: &Scenario) {
        let nodes = 0..scenario.nodes;
        for _ in 0..scenario.writes {
            let at = self.moment(scenario.fault_time);
            let node = self.rng.random_range(nodes.clone());
            self.at(at, Event::Write { node });
        }
        for _ in 0..scenario.crashes {
            let at = self.moment(scenario.fault_time);
            let node = self.rng.random_range(nodes.clone());
            self.at(at, Event::Crash { node });
        }
        for _ in 0..scenario.shutdowns {
            let at = self.third_rng.random_range(Duration::ZERO..scenario.fault_time);
            let node = self.third_rng.random_range(nodes.clone());
            self.at(at, Event::Drain { node, caller: DrainFor::Shutdown });
        }
        self.plan_mixed(scenario.drains, |node| Event::Drain { node, caller: DrainFor::Client });
        self.plan_mixed(scenario.interruptions, |node| Event::Interrupt { node });
        self.plan_mixed(scenario.losses, |node| Event::DamageRows { node });
        self.plan_mixed(scenario.losses, |node| Event::LoseDisk { node });
        self.plan_mixed(scenario.snapshots, |node| Event::TakeSnapshot { node });
        self.plan_mixed(scenario.clock_faults, |node| Event::SetClock { node });
        self.after(SWEEP, Event::Sweep);
        let slot = scenario.fault_time / (scenario.partitions.max(1) as u32);
        for number in 0..scenario.partitions as u32 {
            let length = slot / 2;
            self.at(slot * number + slot / 4, Event::Partition { length });
        }
    }

    /// Schedules `count` events at random nodes and times.
    pub(super) fn plan_mixed(&mut self, count: usize, event: impl Fn(Node) -> Event) {
        for _ in 0..count {
            let at = self.mix_rng.random_range(Duration::ZERO..self.scenario.fault_time);
            let node = self.mix_rng.random_range(0..self.nodes.len());
            self.at(at, event(node));
        }
    }

    fn moment(&mut self, within: Duration) -> Duration {
        self.rng.random_range(Duration::ZERO..within)
    }
}
