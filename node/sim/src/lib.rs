//! Simulator: a mesh of cores in one thread, with virtual time and a failing network.
//!
//! It searches for orders of events in which the engine diverges or loses data, and replays them from a seed. The
//! faults are:
//! - lost, late, reordered and duplicate frames; frames are lost one by one, which is harsher than QUIC;
//! - links with a low rate, on which large documents travel in pieces;
//! - partitions of both directions, or of one;
//! - crashes that lose what is not yet durable, stalling disks, failing commits, and clocks that disagree;
//! - clocks that jump by days or years, reboots with a wrong clock, and disks that return to a snapshot;
//! - nodes that shut down or are drained, and lose their disks on their own verdict;
//! - damaged rows, nodes that return empty, full disks, and peers that are disconnected, revoked or paused;
//! - tombstones that are collected within seconds, and histories that are compacted after a few writes, while nodes are
//!   away;
//! - access policies, borders of sites, and parts that nodes hold, which differ between nodes and change.

mod check;
mod failure;
mod world;

pub use failure::{Failure, Problem, ScenarioKind};

use peat_node_core::capability::Capability;
use peat_node_core::docs::compaction::CompactionLimits;
use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;
use world::World;

/// What to simulate.
#[derive(Debug, Clone)]
pub struct Scenario {
    /// Seed of all random choices.
    pub seed: u64,
    /// Number of nodes, at least 2.
    pub nodes: usize,
    /// Peers configured at each node, in addition to its successor in the ring.
    pub peers: usize,
    /// Probability that a frame is lost: below 1.
    pub loss: f64,
    /// Probability that a message takes up to a second.
    pub slow: f64,
    /// Probability that a frame that arrives does so twice.
    pub duplicates: f64,
    /// Probability that a partition cuts only one direction.
    pub one_way: f64,
    /// Probability that the disk of a node is one that stalls at times.
    pub stalling: f64,
    /// Probability that a commit fails, until the mesh heals.
    pub failing: f64,
    /// Probability that a write has lists and objects, or is a patch.
    pub structured: f64,
    /// Probability that a write is accompanied by a short-lived document. It is deleted soon after at some node, for
    /// good or to be recreated at two nodes.
    pub short_lived: f64,
    /// Nodes that shut down, and lose their disks if a peer then has everything.
    pub shutdowns: usize,
    /// Duration of writes and faults.
    pub fault_time: Duration,
    /// Number of writes.
    pub writes: usize,
    /// Number of crashes.
    pub crashes: usize,
    /// Number of changes of access policies; 0: there are no policies.
    pub policy_changes: usize,
    /// Number of partitions, one after the other.
    pub partitions: usize,
    /// Time after the last fault within which all nodes must become equal.
    pub heal_time: Duration,
    /// How long tombstones are replicated before they are collected.
    pub tombstone_ttl: Duration,
    /// When histories are compacted.
    pub compaction: CompactionLimits,
    /// Whether nodes know only the first one, and find the others by the documents with their addresses.
    pub gossip: bool,
    /// Bytes per second of each link in each direction; none: unlimited. With a rate, some documents are large.
    pub rate: Option<u64>,
    /// Whether every second node merges as release `4a55359` does.
    pub is_mixed: bool,
    /// Whether nodes hold different parts, and others after most restarts.
    pub has_parts: bool,
    /// Whether links differ, connections are reported as lost, processes start from checkpoints, and the counts of unsent
    /// writes are checked.
    pub is_combined: bool,
    /// Drains by a client, which removes the disk if they succeed.
    pub drains: usize,
    /// How often a link is lost, changed, banned or revoked, sync is switched off, or a disk is full.
    pub interruptions: usize,
    /// How often rows are damaged, and how often a node returns empty without a drain.
    pub losses: usize,
    /// If the last node runs an earlier release: the number of the last capability that it knows. 0: protocol version 3.
    pub earlier_release: Option<u8>,
    /// Probability that a node has no volume.
    pub ephemeral: f64,
    /// Whether some documents expire by the policy of their collection.
    pub has_expiry: bool,
    /// Whether the nodes are in a hub and its sites.
    pub has_sites: bool,
    /// Number of files that are put, and of reads.
    pub files: usize,
    /// How often a clock is set. If that happens at all, the writes that must survive have a time to live of one day.
    pub clock_faults: usize,
    /// Number of snapshots. A node that loses its disk returns with its last one.
    pub snapshots: usize,
}

impl Scenario {
    /// The scenario of the acceptance suite: a fifth of all frames lost, partitions and restarts.
    pub fn faulty(seed: u64, nodes: usize) -> Self {
        Self {
            seed,
            nodes,
            peers: 3,
            loss: 0.2,
            slow: 0.05,
            duplicates: 0.05,
            one_way: 0.5,
            stalling: 0.2,
            failing: 0.01,
            structured: 0.3,
            short_lived: 0.1,
            shutdowns: nodes / 8,
            fault_time: Duration::from_secs(60),
            writes: nodes * 6,
            crashes: if nodes < 4 { 2 } else { nodes / 4 },
            policy_changes: 0,
            partitions: 4,
            heal_time: Duration::from_secs(300),
            tombstone_ttl: Duration::from_secs(8),
            compaction: CompactionLimits { changes: 5, settle: Duration::from_secs(2), ..CompactionLimits::default() },
            gossip: false,
            rate: None,
            is_mixed: false,
            has_parts: false,
            is_combined: false,
            drains: 0,
            interruptions: 0,
            losses: 0,
            earlier_release: None,
            ephemeral: 0.0,
            has_expiry: false,
            has_sites: false,
            files: 0,
            clock_faults: 0,
            snapshots: 0,
        }
    }

    /// [`Scenario::faulty`] with an access policy on every node. Policies differ and change, and are removed in the
    /// end.
    pub fn with_policies(seed: u64, nodes: usize) -> Self {
        // Enough writes to compact histories in a small mesh too.
        Self { policy_changes: nodes / 2 + 1, writes: nodes * 24, ..Self::faulty(seed, nodes) }
    }

    /// [`Scenario::faulty`] with nodes that hold different and changing parts, and in the end everything. Every third
    /// seed has access policies too.
    pub fn with_parts(seed: u64, nodes: usize) -> Self {
        let policy_changes = if seed.is_multiple_of(3) { nodes } else { 0 };
        let shutdowns = nodes / 2;
        let faulty = Self { writes: nodes * 40, crashes: nodes * 2, short_lived: 0.3, ..Self::faulty(seed, nodes) };
        Self { has_parts: true, policy_changes, shutdowns, ..faulty }
    }

    /// [`Scenario::faulty`] on links of 9.6 kbit/s. Few frames are lost, because each loss there is repaired only by a
    /// comparison a minute later. Odd seeds have access policies too.
    pub fn thin(seed: u64, nodes: usize) -> Self {
        let fault_time = Duration::from_secs(240);
        let heal_time = Duration::from_secs(3600);
        let thin = Self { rate: Some(1200), loss: 0.02, fault_time, heal_time, ..Self::faulty(seed, nodes) };
        Self { writes: nodes * 20, policy_changes: if seed % 2 == 1 { nodes } else { 0 }, ..thin }
    }

    /// [`Scenario::faulty`] during an upgrade. Corrections must end, and lose nothing that earlier releases keep.
    pub fn mixed(seed: u64, nodes: usize) -> Self {
        Self { is_mixed: true, structured: 0.8, writes: nodes * 40, ..Self::faulty(seed, nodes) }
    }

    /// [`Scenario::faulty`] with many shutdowns and drains. The seed chooses which other features it has, in any combination.
    pub fn combined(seed: u64, nodes: usize) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let links = if rng.random_bool(0.2) { Self::thin(seed, nodes) } else { Self::faulty(seed, nodes) };
        Self {
            is_combined: true,
            has_parts: rng.random(),
            is_mixed: rng.random_bool(0.2),
            policy_changes: if rng.random() { nodes } else { 0 },
            loss: if rng.random() { links.loss } else { 0.01 },
            failing: if rng.random() { links.failing } else { 0.05 },
            crashes: rng.random_range(0..=nodes * 2),
            shutdowns: rng.random_range(1..=nodes * 2),
            drains: nodes * 2,
            interruptions: if rng.random() { nodes * 4 } else { 0 },
            losses: if rng.random() { nodes / 2 } else { 0 },
            earlier_release: EARLIER_RELEASES.get(rng.random_range(0..12)).copied(),
            ephemeral: if rng.random_bool(0.3) { 0.5 } else { 0.0 },
            has_expiry: rng.random_bool(0.3),
            has_sites: rng.random_bool(0.4),
            files: if rng.random_bool(0.4) { nodes * 3 } else { 0 },
            // Some verdicts need a pause between the writes.
            writes: nodes * if rng.random_bool(0.25) { 6 } else { 30 },
            short_lived: 0.3,
            ..links
        }
    }

    /// [`Scenario::combined`] with wrong clocks, damaged rows, and disks that are lost or restored.
    pub fn with_mishaps(seed: u64, nodes: usize) -> Self {
        Self { clock_faults: nodes * 2, losses: nodes, snapshots: nodes, ..Self::combined(seed, nodes) }
    }

    /// A mesh without faults, in which each node has about sixteen neighbours.
    pub fn calm(seed: u64, nodes: usize) -> Self {
        let peers = 7;
        let writes = nodes * 8;
        let tombstone_ttl = Duration::from_secs(300);
        let faulty =
            Self { peers, writes, tombstone_ttl, compaction: CompactionLimits::default(), ..Self::faulty(seed, nodes) };
        Self { loss: 0.0, slow: 0.0, crashes: 0, partitions: 0, ..faulty.without_later_faults() }
    }

    /// A mesh without faults whose nodes find each other through the first one.
    pub fn gossiping(seed: u64, nodes: usize) -> Self {
        Self { gossip: true, writes: 1, ..Self::calm(seed, nodes) }
    }

    fn kind(&self) -> ScenarioKind {
        if self.clock_faults > 0 {
            ScenarioKind::WithMishaps
        } else if self.is_combined {
            ScenarioKind::Combined
        } else if self.gossip {
            ScenarioKind::Gossiping
        } else if self.has_parts {
            ScenarioKind::WithParts
        } else if self.is_mixed {
            ScenarioKind::Mixed
        } else if self.rate.is_some() {
            ScenarioKind::Thin
        } else if self.loss <= 0.0 {
            ScenarioKind::Calm
        } else if self.policy_changes > 0 {
            ScenarioKind::WithPolicies
        } else {
            ScenarioKind::Faulty
        }
    }

    /// Leaves out the faults that were added to the simulator later. The first regression seeds replay only without
    /// them.
    pub fn without_later_faults(self) -> Self {
        let crashes = self.crashes.min(self.nodes / 4);
        let rest = Self { duplicates: 0.0, one_way: 0.0, stalling: 0.0, failing: 0.0, structured: 0.0, ..self };
        Self { crashes, short_lived: 0.0, shutdowns: 0, ..rest }
    }
}

/// The results of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    /// Writes that were acknowledged before all nodes were equal.
    pub acknowledged: usize,
    /// In faulty runs every fourth writer waits for a neighbour: how many of them were answered in time.
    pub stored: usize,
    /// Rows on every node at the end.
    pub rows: usize,
    /// Neighbours of the node that has the fewest.
    pub fewest_neighbours: usize,
    /// Number of compactions over all documents.
    pub compactions: u64,
    /// Frames sent.
    pub frames: u64,
    /// Bytes sent.
    pub bytes: u64,
    /// Pieces of large documents sent.
    pub pieces: u64,
    /// Frames that arrived twice.
    pub duplicates: u64,
    /// Commits that failed.
    pub failed: u64,
    /// Rows that nodes dropped because they held them no longer.
    pub dropped: usize,
    /// Disks that were removed on the verdict of their nodes.
    pub removed: usize,
    /// How often a write had to count again, because other disks had lost it.
    pub recounted: usize,
    /// The verdicts that occurred, such as `Client: Wait(NoPeer)`.
    pub verdicts: BTreeSet<String>,
    /// Documents that were deleted for good during the faults.
    pub deleted: usize,
    /// Documents received with content by all nodes, until all were equal.
    pub payloads: u64,
    /// Those of them that contained nothing new.
    pub redundant: u64,
    /// Virtual time from the last fault to equality.
    pub healed_in: Duration,
    /// Hash over every event in order: equal for equal seeds.
    pub trace: u64,
}

/// Runs a scenario.
///
/// # Errors
/// [`Failure`] with the seed if an invariant is violated.
pub fn run(scenario: &Scenario) -> Result<Report, Failure> {
    let Scenario { seed, nodes, writes, failing, .. } = *scenario;
    let kind = scenario.kind();
    let early = scenario.structured <= 0.0;
    let fail = |problem| Failure { seed, nodes, writes, failing, kind, early, problem: Box::new(problem) };
    let run = || Run { world: World::new(scenario), scenario }.go();
    // Nothing of a run is used after a panic.
    catch_unwind(AssertUnwindSafe(run)).unwrap_or(Err(Problem::Panic)).map_err(fail)
}

/// A run in progress.
struct Run<'a> {
    world: World,
    scenario: &'a Scenario,
}

impl Run<'_> {
    fn go(mut self) -> Result<Report, Problem> {
        self.world.run_until(self.scenario.fault_time)?;
        self.world.heal();
        if self.scenario.has_parts {
            self.until(World::is_up)?;
            self.pass(Duration::from_secs(20))?;
        }
        if self.scenario.policy_changes > 0 || self.scenario.has_parts || self.scenario.has_sites {
            self.check_policies()?;
            self.world.hold_everything();
        }
        let healed_at = self.world.uptime();
        self.until(|world| world.is_equal() && !world.is_draining())?;
        let healed_in = self.world.uptime() - healed_at;
        check::equal_versions_have_equal_texts(&self.world)?;
        let rows = check::acknowledged(&self.world)?;
        if !self.scenario.is_mixed {
            check::no_value_is_invented(&self.world)?;
        }
        let compactions = check::compactions(&self.world);
        check::no_history_was_repaired(&self.world)?;
        check::acknowledged_writes_were_stored(&self.world)?;
        check::deletes_hold(&self.world)?;
        check::no_file_is_lost(&self.world)?;
        let acknowledged = self.world.acknowledged();
        let (payloads, redundant) = self.world.payloads();
        // With gossip, the report counts what it takes to find each other.
        if !self.scenario.gossip {
            self.check_first_syncs()?;
            self.check_deletes()?;
        }
        Ok(Report { acknowledged, rows, compactions, payloads, redundant, healed_in, ..self.world.report() })
    }

    /// Every node must finish its first sync.
    fn check_first_syncs(&mut self) -> Result<(), Problem> {
        let result = self.until(|world| world.without_first_sync().is_none());
        result.map_err(|other| self.world.without_first_sync().map_or(other, |node| Problem::NoFirstSync { node }))
    }

    /// Deletes every document. None may come back after a restart, and all tombstones must be collected in the end.
    fn check_deletes(&mut self) -> Result<(), Problem> {
        self.world.delete_everything()?;
        self.until(|world| world.is_idle() && world.is_equal())?;
        self.world.restart_all();
        self.pass(Duration::from_secs(30))?;
        check::all_documents_are_deleted(&self.world)?;
        self.world.outlast_wrong_clocks();
        self.pass(self.scenario.tombstone_ttl * 2 + SKEW)?;
        check::all_tombstones_are_collected(&self.world)?;
        check::all_documents_are_deleted(&self.world)
    }

    fn pass(&mut self, time: Duration) -> Result<(), Problem> {
        self.world.run_until(self.world.uptime() + time)
    }

    /// Lets time pass until `holds` for the world, at most for the healing time.
    fn until(&mut self, holds: impl Fn(&World) -> bool) -> Result<(), Problem> {
        let limit = self.world.uptime() + self.scenario.heal_time;
        while !holds(&self.world) {
            if self.world.uptime() >= limit {
                return Err(check::divergence(&self.world));
            }
            self.pass(Duration::from_secs(1))?;
        }
        Ok(())
    }

    /// Waits until neighbours agree on what they share, and documents that flow one way have arrived and are
    /// acknowledged. Checks that nothing was sent or accepted without permission. Then removes the policies.
    fn check_policies(&mut self) -> Result<(), Problem> {
        let limit = self.world.uptime() + self.scenario.heal_time;
        while let Some(problem) = self.world.unsettled() {
            if self.world.uptime() >= limit {
                return Err(problem);
            }
            self.pass(Duration::from_secs(1))?;
        }
        if let Some(problem) = self.world.leak() {
            return Err(problem);
        }
        self.world.remove_policies();
        Ok(())
    }
}

/// The last capability that some earlier releases know; 0: protocol version 3.
const EARLIER_RELEASES: [u8; 5] =
    [0, Capability::Splitting as u8, Capability::Files as u8, Capability::Partial as u8, Capability::Lanes as u8];

/// Largest difference between two clocks.
const SKEW: Duration = Duration::from_secs(30);

/// Wall time of the simulated world at uptime zero.
const EPOCH: Duration = Duration::from_secs(1_800_000_000);
