//! Creates a simulated world in which all nodes run, with all writes and faults scheduled.

use super::access_policies::AccessPolicies;
use super::bounds::InFlight;
use super::disks::Commits;
use super::links::Cut;
use super::short_lived::ShortLived;
use super::{Event, Node, SWEEP, SimNode, World};
use crate::{SKEW, Scenario};
use peat_node_core::access::AccessPolicy;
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
                    checkpoint: (None, None),
                    disk: MemoryRows::default(),
                    commits: Commits::new(second_rng.random_bool(scenario.stalling)),
                    inbox: VecDeque::new(),
                    writing: false,
                    skew,
                    peers: peers.into_iter().collect(),
                    found: PeerAddresses::new(),
                    access_policy: AccessPolicy::default(),
                    hold: Hold::ALL,
                    is_leaving: false,
                }
            })
            .collect();
        let mut world = Self {
            rng,
            second_rng,
            third_rng,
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
            violation: None,
            pending: BTreeMap::new(),
            tombstone_policy: None,
            kept: Vec::new(),
            awaited: BTreeMap::new(),
            stored: 0,
            falsely_acknowledged: None,
            acknowledged: 0,
            frames: 0,
            bytes: 0,
            pieces: 0,
            busy_until: BTreeMap::new(),
            duplicates: 0,
            failed: 0,
            dropped: 0,
            shutdowns: (0, 0),
            short_lived: ShortLived::default(),
            trace: DefaultHasher::new(),
            access_policies: AccessPolicies::new(scenario.seed),
        };
        world.assign_policies(scenario.policy_changes, scenario.fault_time);
        all.iter().for_each(|&node| world.boot(node));
        world.set_tombstone_policy();
        world.set_merge_rules();
        world.plan(scenario);
        world
    }

    fn plan(&mut self, scenario: &Scenario) {
        let nodes = 0..scenario.nodes;
        for _ in 0..scenario.writes {
            let (at, node) = (self.moment(scenario.fault_time), self.rng.random_range(nodes.clone()));
            self.at(at, Event::Write { node });
        }
        for _ in 0..scenario.crashes {
            let (at, node) = (self.moment(scenario.fault_time), self.rng.random_range(nodes.clone()));
            self.at(at, Event::Crash { node });
        }
        for _ in 0..scenario.shutdowns {
            let at = self.third_rng.random_range(Duration::ZERO..scenario.fault_time);
            let node = self.third_rng.random_range(nodes.clone());
            self.at(at, Event::Leave { node });
        }
        self.after(SWEEP, Event::Sweep);
        let slot = scenario.fault_time / (scenario.partitions.max(1) as u32);
        for number in 0..scenario.partitions as u32 {
            let length = slot / 2;
            self.at(slot * number + slot / 4, Event::Partition { length });
        }
    }

    fn moment(&mut self, within: Duration) -> Duration {
        self.rng.random_range(Duration::ZERO..within)
    }
}
