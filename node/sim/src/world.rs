//! The simulated world: nodes with disks, links between them, applications that write, and faults.
//!
//! Events are ordered by virtual time and then by creation. All choices come from seeded generators and all maps are
//! ordered, so a seed determines the run.

mod access_policies;
mod apps;
mod bounds;
mod checkpoint;
mod clocks;
mod copies;
mod disks;
mod drains;
mod edits;
mod expiring;
mod faults;
mod files;
mod flow;
mod gossip;
mod interruptions;
mod ledgers;
mod links;
mod losses;
mod parts;
mod recreation;
mod releases;
mod setup;
mod short_lived;
mod sites;
mod storms;
mod unsent;

use super::failure::Problem;
use super::{Report, Scenario};
use access_policies::AccessPolicies;
use bounds::InFlight;
use bytes::Bytes;
use checkpoint::Checkpoint;
use clocks::{SavedTime, SimClock};
use copies::{Loss, Original, last_write};
use disks::Commits;
use drains::Drain;
use edits::Written;
pub(super) use edits::invented_field;
use files::{Files, NodeFiles};
use links::{Cut, NamedCommit};
use peat_node_core::DrainFor;
use peat_node_core::FirstSync;
use peat_node_core::MeshEngine;
use peat_node_core::access::{AccessPolicy, Border};
use peat_node_core::event::{Input, Outputs, PeerAddresses};
use peat_node_core::hold::Hold;
use peat_node_core::ids::{ConnId, Key, PeerId, RequestId};
use peat_node_core::link::Link;
use peat_node_core::rows::MemoryRows;
use rand_chacha::ChaCha8Rng;
use short_lived::ShortLived;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;
use unsent::LocalWrites;

type Node = usize;

/// How often nodes look for tombstones to collect.
const SWEEP: Duration = Duration::from_secs(3);

#[derive(Debug)]
enum Event {
    /// An input reaches the inbox of a node, if that still runs the same process.
    Arrive {
        node: Node,
        boot: u32,
        input: Input,
    },
    ArriveTogether {
        node: Node,
        boot: u32,
        inputs: Vec<Input>,
    },
    /// The disk has finished a batch.
    Durable {
        node: Node,
        boot: u32,
        outputs: Outputs,
    },
    /// The node's own deadline.
    Wake {
        node: Node,
        boot: u32,
    },
    /// The driver retries after a failed commit.
    RetryCommit {
        node: Node,
        boot: u32,
    },
    /// A dial reaches the other side.
    Dialled {
        from: Node,
        boot: u32,
        to: Node,
    },
    /// An application writes.
    Write {
        node: Node,
    },
    /// The access policy of a node changes.
    ChangePolicy {
        node: Node,
    },
    ChangeBorder {
        node: Node,
    },
    PutFile {
        node: Node,
    },
    FetchFile {
        node: Node,
    },
    ServeFiles {
        node: Node,
        boot: u32,
    },
    Crash {
        node: Node,
    },
    Boot {
        node: Node,
    },
    /// A node starts to shut down, or a client drains it.
    Drain {
        node: Node,
        caller: DrainFor,
    },
    ReadVerdict(Drain),
    Interrupt {
        node: Node,
    },
    DamageRows {
        node: Node,
    },
    SetClock {
        node: Node,
    },
    TakeSnapshot {
        node: Node,
    },
    LoseDisk {
        node: Node,
    },
    /// An application deletes a document for good.
    Delete {
        node: Node,
        key: Key,
    },
    /// An application recreates a deleted document.
    Recreate {
        node: Node,
        key: Key,
        leaf: &'static str,
    },
    /// A node publishes its address and reads those of others.
    Gossip {
        node: Node,
        boot: u32,
    },
    Partition {
        length: Duration,
    },
    Rejoin,
    /// All nodes look for tombstones to collect.
    Sweep,
    /// Nodes close the connections on which they have heard nothing for too long.
    Silence,
}

struct SimNode {
    me: PeerId,
    /// Number of its present process, which tells events of earlier ones apart.
    boot: u32,
    /// None while the node is down.
    core: Option<MeshEngine>,
    /// That of the last process.
    clock_checkpoint: Option<SavedTime>,
    checkpoint: Checkpoint,
    booted_at: Duration,
    /// Whether it has no volume.
    is_ephemeral: bool,
    local_writes: LocalWrites,
    border: Border,
    /// None if it exchanges no files.
    files: Option<NodeFiles>,
    disk: MemoryRows,
    /// What the node returns with if it loses its disk.
    snapshot: Option<losses::Snapshot>,
    commits: Commits,
    inbox: VecDeque<Input>,
    /// Reports of sent frames that are not worth a batch of their own.
    sent_names: Vec<Input>,
    /// Whether a commit is in progress. The driver waits for it.
    writing: bool,
    clock: SimClock,
    peers: Vec<Node>,
    /// Candidates that it found by gossip.
    found: PeerAddresses,
    access_policy: AccessPolicy,
    /// That of its present or last process.
    hold: Hold,
    /// Since when it shuts down and accepts no calls.
    leaving_since: Option<Duration>,
    /// The callers that drain it, and since when there has been one.
    drains: usize,
    draining_since: Duration,
}

pub(super) struct World {
    rng: ChaCha8Rng,
    /// What was added to the simulator later has generators of its own, so that runs without it replay unchanged. This
    /// one is for duplicate frames, one-way cuts, disk faults and shapes of documents.
    second_rng: ChaCha8Rng,
    /// For short-lived and recreated documents, and shutdowns.
    third_rng: ChaCha8Rng,
    /// For the features that only combined runs have.
    mix_rng: ChaCha8Rng,
    /// For failed reads of ledgers.
    ledger_rng: ChaCha8Rng,
    /// For what nodes hold. None: they hold everything.
    parts_rng: Option<ChaCha8Rng>,
    /// The scenario. Some of its faults end before the others.
    scenario: Scenario,
    uptime: Duration,
    queue: BTreeMap<(Duration, u64), Event>,
    /// Number of events so far, which orders those of one moment.
    event_count: u64,
    nodes: Vec<SimNode>,
    conns: BTreeMap<ConnId, (Node, Node)>,
    next_id: u64,
    /// The side of the partition that each node is on; all zero if there is none.
    side: Vec<u8>,
    /// What the partition cuts.
    cut: Cut,
    in_flight: InFlight,
    repeats: storms::Repeats,
    /// The first queue bound that was exceeded, or key that was named to a node that does not hold it.
    violation: Option<Problem>,
    /// Unanswered writes that must survive once acknowledged.
    pending: BTreeMap<RequestId, Written>,
    /// Unanswered requests that have changed a row.
    changes: BTreeMap<RequestId, Original>,
    /// Unanswered requests that set the policies of collections.
    policy_writes: BTreeMap<RequestId, &'static str>,
    /// Acknowledged writes that must survive.
    kept: Vec<Written>,
    /// Writes whose writers wait for a neighbour to store them.
    awaited: BTreeMap<RequestId, Written>,
    /// How many of them a neighbour had stored, and one that it acknowledged without having stored it.
    stored: usize,
    falsely_acknowledged: Option<Written>,
    /// Number of successful requests.
    acknowledged: usize,
    frames: u64,
    bytes: u64,
    pieces: u64,
    /// When a link with a rate has sent what is queued, by connection and sender.
    busy_until: BTreeMap<(ConnId, Node), Duration>,
    /// The nodes that have announced their shutdown on a connection.
    announced: BTreeSet<(ConnId, Node)>,
    /// By connection, sender and priority.
    named_commits: BTreeMap<(ConnId, Node, usize), NamedCommit>,
    /// The last time that was sent, by connection and receiver.
    clock_frames: BTreeMap<(ConnId, Node), Bytes>,
    /// When each id of a process began to name commits.
    runs_since: BTreeMap<u32, Duration>,
    /// See [`Report::recounted`].
    recounted: usize,
    /// Duplicate frames, and failed commits.
    duplicates: u64,
    failed: u64,
    /// Rows that nodes dropped because they held them no longer.
    dropped: usize,
    /// Disks that were removed on the verdict of their nodes.
    removed: usize,
    verdicts: BTreeSet<String>,
    losses: Vec<Loss>,
    /// The links that differ from that of the scenario, by their nodes in ascending order.
    links: BTreeMap<(Node, Node), Link>,
    short_lived: ShortLived,
    files: Files,
    trace: DefaultHasher,
    access_policies: AccessPolicies,
}

impl World {
    fn at(&mut self, at: Duration, event: Event) {
        self.event_count += 1;
        self.queue.insert((at, self.event_count), event);
    }

    fn after(&mut self, delay: Duration, event: Event) {
        self.at(self.uptime + delay, event);
    }

    fn id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id
    }

    /// Lets time pass until `end`, or until a violation.
    pub(super) fn run_until(&mut self, end: Duration) -> Result<(), Problem> {
        while let Some(entry) = self.queue.first_entry().filter(|entry| entry.key().0 <= end) {
            let ((at, number), event) = entry.remove_entry();
            self.uptime = at;
            (at, number, std::mem::discriminant(&event)).hash(&mut self.trace);
            self.step(event);
            if let Some(problem) = self.violation.take() {
                return Err(problem);
            }
        }
        self.uptime = end;
        Ok(())
    }

    fn step(&mut self, event: Event) {
        match event {
            Event::Arrive { node, boot, input } => {
                if self.runs(node, boot) {
                    self.tell(node, input);
                }
            }
            Event::ArriveTogether { node, boot, inputs } => {
                if self.runs(node, boot) {
                    self.deliver_clock_first(node, &inputs);
                    self.nodes[node].inbox.extend(inputs);
                    self.drive(node);
                }
            }
            Event::Durable { node, boot, outputs } => {
                if self.runs(node, boot) {
                    self.nodes[node].writing = false;
                    self.finish(node, outputs);
                    self.drive(node);
                }
            }
            Event::Wake { node, boot } => {
                let due = |core: &MeshEngine| core.deadline().is_some_and(|at| at <= self.uptime);
                if self.runs(node, boot) && self.nodes[node].core.as_ref().is_some_and(due) {
                    self.tell(node, Input::Tick);
                }
            }
            Event::RetryCommit { node, boot } => self.retry_commit(node, boot),
            Event::Dialled { from, boot, to } => self.dialled(from, boot, to),
            Event::Write { node } => self.write(node),
            Event::ChangePolicy { node } => self.change_policy(node),
            Event::ChangeBorder { node } => self.change_border(node),
            Event::PutFile { node } => self.put_file(node),
            Event::FetchFile { node } => self.fetch_file(node),
            Event::ServeFiles { node, boot } => self.serve_files(node, boot),
            Event::Crash { node } => self.crash(node),
            Event::Boot { node } => self.boot(node),
            Event::Drain { node, caller } => self.begin_drain(node, caller),
            Event::ReadVerdict(drain) => self.read_verdict(drain),
            Event::Interrupt { node } => self.interrupt(node),
            Event::DamageRows { node } => self.damage_rows(node),
            Event::SetClock { node } => self.set_clock(node),
            Event::TakeSnapshot { node } => self.take_snapshot(node),
            Event::LoseDisk { node } => self.lose_disk(node),
            Event::Delete { node, key } => self.delete_for_good(node, key),
            Event::Recreate { node, key, leaf } => self.recreate(node, key, leaf),
            Event::Gossip { node, boot } => self.gossip(node, boot),
            Event::Partition { length } => self.partition(length),
            Event::Rejoin => self.side.fill(0),
            Event::Silence => self.close_cut_connections(),
            Event::Sweep => self.sweep(),
        }
    }

    fn runs(&self, node: Node, boot: u32) -> bool {
        self.nodes[node].core.is_some() && self.nodes[node].boot == boot
    }

    fn takes_calls(&self, node: Node) -> bool {
        self.nodes[node].core.is_some() && self.nodes[node].leaving_since.is_none()
    }

    /// Gives an input to a node, if it runs.
    fn tell(&mut self, node: Node, input: Input) {
        if self.nodes[node].core.is_some() {
            self.nodes[node].inbox.push_back(input);
            self.drive(node);
        }
    }

    /// Drives a node as the real driver does: all inputs of the moment as one batch, then the disk.
    fn drive(&mut self, node: Node) {
        let uptime = self.uptime;
        let is_unreadable = self.is_ledger_unreadable(node);
        let SimNode { core, disk, inbox, sent_names, writing, clock, boot, .. } = &mut self.nodes[node];
        if *writing || inbox.is_empty() {
            return;
        }
        let Some(core) = core.as_mut() else { return };
        let mut outputs = Outputs::default();
        let now = clock.read(uptime);
        disk.set_ledger_unreadable(is_unreadable);
        for input in sent_names.drain(..).chain(inbox.drain(..)) {
            self.in_flight.note_input(node, &input);
            let write =
                if let Input::Write { request, key, .. } = &input { Some((*request, key.clone())) } else { None };
            let written = |key: &Key, outputs: &Outputs| {
                last_write(outputs.writes.get(key).map(|write| &write.row).or_else(|| disk.rows.get(key))?)
            };
            let before = write.as_ref().and_then(|(_, key)| written(key, &outputs));
            core.handle(now, input, disk, &mut outputs);
            if self.scenario.is_combined
                && let Some((request, key)) = write
                && let after = written(&key, &outputs)
                && after > before
            {
                self.changes.insert(request, Original::of_write(key, after, self.pending.get(&request)));
            }
        }
        let flushed = core.flush(now, disk, &mut outputs);
        disk.set_ledger_unreadable(false);
        if flushed.is_err() {
            return self.reload_ledger(node, now, outputs);
        }
        let boot = *boot;
        let idle = outputs.ledger.is_empty();
        *writing = !idle;
        self.check_sent(node, &outputs);
        self.check_bounds(node, &outputs);
        self.wake(node);
        if idle {
            self.finish(node, outputs);
        } else {
            let delay = self.commit_takes(node);
            self.after(delay, Event::Durable { node, boot, outputs });
        }
    }

    /// Schedules the node's own deadline.
    fn wake(&mut self, node: Node) {
        let SimNode { core, boot, .. } = &self.nodes[node];
        let boot = *boot;
        if let Some(at) = core.as_ref().and_then(MeshEngine::deadline) {
            self.at(at.max(self.uptime), Event::Wake { node, boot });
        }
    }

    /// Whether all nodes are up and have equal rows, in memory and on disk.
    pub(super) fn is_equal(&self) -> bool {
        let digests: BTreeSet<Option<u128>> =
            self.nodes.iter().map(|node| node.core.as_ref().map(|core| core.stats().digest)).collect();
        digests.len() == 1 && !digests.contains(&None) && self.is_idle()
    }

    /// A node that has not had its first sync.
    pub(super) fn without_first_sync(&self) -> Option<PeerId> {
        let is_new = |node: &&SimNode| node.core.as_ref().is_some_and(|core| core.first_sync() != FirstSync::Done);
        self.nodes.iter().find(is_new).map(|node| node.me)
    }

    /// Whether every node runs.
    pub(super) fn is_up(&self) -> bool {
        self.nodes.iter().all(|node| node.core.is_some())
    }

    /// Whether no node has an input or a commit pending.
    pub(super) fn is_idle(&self) -> bool {
        self.nodes.iter().all(|node| node.inbox.is_empty() && !node.writing)
    }

    pub(super) const fn uptime(&self) -> Duration {
        self.uptime
    }

    pub(super) fn me(&self, node: Node) -> PeerId {
        self.nodes[node].me
    }

    pub(super) fn disks(&self) -> impl Iterator<Item = (PeerId, &MemoryRows)> {
        self.nodes.iter().map(|node| (node.me, &node.disk))
    }

    /// A write that a neighbour acknowledged without having stored it.
    pub(super) const fn falsely_acknowledged(&self) -> Option<&Written> {
        self.falsely_acknowledged.as_ref()
    }

    pub(super) fn kept_writes(&self) -> &[Written] {
        &self.kept
    }

    /// Number of repaired histories by running node.
    pub(super) fn repaired(&self) -> impl Iterator<Item = (PeerId, u64)> {
        self.nodes.iter().filter_map(|node| Some((node.me, node.core.as_ref()?.stats().histories_repaired)))
    }

    /// Documents received with content, and those of them without news, over all running nodes.
    pub(super) fn payloads(&self) -> (u64, u64) {
        let stats = self.nodes.iter().filter_map(|node| node.core.as_ref()).map(MeshEngine::stats);
        stats.fold((0, 0), |(all, redundant), stats| (all + stats.docs_received, redundant + stats.docs_redundant))
    }

    pub(super) const fn acknowledged(&self) -> usize {
        self.acknowledged
    }

    pub(super) fn report(&self) -> Report {
        Report {
            acknowledged: self.acknowledged,
            stored: self.stored,
            rows: 0,
            fewest_neighbours: self.fewest_neighbours(),
            compactions: 0,
            payloads: 0,
            redundant: 0,
            frames: self.frames,
            bytes: self.bytes,
            pieces: self.pieces,
            duplicates: self.duplicates,
            failed: self.failed,
            dropped: self.dropped,
            removed: self.removed,
            recounted: self.recounted,
            verdicts: self.verdicts.clone(),
            deleted: self.short_lived.deleted().len(),
            healed_in: Duration::ZERO,
            trace: self.trace.finish(),
        }
    }
}
