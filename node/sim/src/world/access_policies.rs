//! Access policies in the simulated world: every node has its own, and they change while it runs.
//!
//! So neighbours see each other's permissions late, differently, or not at all, under all faults. The choices come from
//! a separate generator, so that runs without policies replay unchanged. Every node may read the policies of
//! collections; otherwise tombstones would have different lifetimes.

use super::apps::EXPIRING;
use super::flow::Flow;
use super::{Event, Node, SimNode, World};
use crate::failure::Problem;
use peat_node_core::access::{AccessPolicy, Permissions};
use peat_node_core::docs::row::{Revision, RowView, State};
use peat_node_core::event::{Input, NetworkAction, Outputs};
use peat_node_core::ids::{FILE_COLLECTION, Key, POLICY_COLLECTION};
use peat_node_core::sync::frame::Frame;
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;
use std::collections::BTreeSet;

/// The collections that applications write to.
pub(super) const COLLECTIONS: [&str; 4] = ["single", "shared", "tracks", "notes"];

/// The policies, and violations of them.
#[derive(Debug)]
pub(super) struct AccessPolicies {
    rng: ChaCha8Rng,
    /// Whether there are any.
    are_active: bool,
    /// Nodes and collections that some neighbour was ever allowed to send them.
    possible: BTreeSet<(Node, &'static str)>,
    /// Documents that an application wrote at a node.
    local_writes: BTreeSet<(Node, Key)>,
    leaked: Option<Problem>,
}

impl AccessPolicies {
    pub(super) fn new(seed: u64) -> Self {
        let rng = ChaCha8Rng::seed_from_u64(!seed);
        Self { rng, are_active: false, possible: BTreeSet::new(), local_writes: BTreeSet::new(), leaked: None }
    }
}

impl World {
    /// Gives each node a policy, and schedules changes during the faults.
    pub(super) fn assign_policies(&mut self, changes: usize, fault_time: std::time::Duration) {
        self.access_policies.are_active = changes > 0 || self.scenario.has_sites;
        if changes == 0 {
            self.record_possible_flows();
            return;
        }
        // One policy for all, one for each, or some of both.
        let common = self.random_policy();
        let differing = [0.0, 0.3, 1.0][self.access_policies.rng.random_range(0..3)];
        for node in 0..self.nodes.len() {
            let own = self.access_policies.rng.random_bool(differing);
            self.nodes[node].access_policy = if own { self.random_policy() } else { common.clone() };
        }
        self.record_possible_flows();
        for _ in 0..changes {
            let at = self.access_policies.rng.random_range(std::time::Duration::ZERO..fault_time);
            let node = self.access_policies.rng.random_range(0..self.nodes.len());
            self.at(at, Event::ChangePolicy { node });
        }
    }

    /// The policy of a node changes.
    pub(super) fn change_policy(&mut self, node: Node) {
        let policy = self.random_policy();
        self.assign_policy(node, policy);
        self.record_possible_flows();
    }

    /// Removes all policies, and the lists of sites.
    pub(crate) fn remove_policies(&mut self) {
        self.access_policies.are_active = false;
        self.open_borders();
        (0..self.nodes.len()).for_each(|node| self.assign_policy(node, AccessPolicy::default()));
    }

    fn assign_policy(&mut self, node: Node, policy: AccessPolicy) {
        let SimNode { core, inbox, access_policy, .. } = &mut self.nodes[node];
        access_policy.clone_from(&policy);
        if core.is_some() {
            inbox.push_back(Input::AccessPolicy(policy));
            self.drive(node);
        }
    }

    #[expect(clippy::expect_used, reason = "a text of the simulator, checked by its every run")]
    fn random_policy(&mut self) -> AccessPolicy {
        let mut text = format!("{POLICY_COLLECTION} both *\n");
        for collection in COLLECTIONS.into_iter().chain(["*"]) {
            for right in ["read", "write"] {
                match self.access_policies.rng.random_range(0..10) {
                    0 => text += &format!("{collection} {right} nobody\n"),
                    1..4 => {
                        for node in &self.nodes {
                            if self.access_policies.rng.random_bool(0.5) {
                                text += &format!("{collection} {right} {}\n", node.me);
                            }
                        }
                    }
                    4..7 => text += &format!("{collection} {right} *\n"),
                    // No line: the default decides.
                    _ => {}
                }
                if self.scenario.has_parts && self.access_policies.rng.random_bool(0.3) {
                    text += &format!("{collection}:a {right} *\n");
                }
            }
        }
        AccessPolicy::parse(&text).expect("a valid policy")
    }

    fn record_possible_flows(&mut self) {
        if !self.access_policies.are_active {
            return;
        }
        for (a, b) in (0..self.nodes.len()).flat_map(|a| (0..self.nodes.len()).map(move |b| (a, b))) {
            let here = self.nodes[a].access_policy.permissions(&self.nodes[b].me);
            let there = &self.nodes[b].access_policy;
            let there = there.permissions(&self.nodes[a].me);
            let flows = COLLECTIONS
                .into_iter()
                .chain([EXPIRING, FILE_COLLECTION])
                .filter(|name| here.at(name, "a").read && there.at(name, "a").write);
            if a != b {
                self.access_policies.possible.extend(flows.map(|name| (b, name)));
            }
        }
    }

    /// An application writes at a node.
    pub(super) fn record_own_write(&mut self, node: Node, key: &Key) {
        if self.access_policies.are_active {
            self.access_policies.local_writes.insert((node, key.clone()));
        }
    }

    /// Checks what a node is about to send.
    pub(super) fn check_sent(&mut self, node: Node, outputs: &Outputs) {
        if !self.access_policies.are_active || self.access_policies.leaked.is_some() {
            return;
        }
        for output in &outputs.actions {
            let NetworkAction::Send { peer, frame, .. } = output else { continue };
            let Ok(frame) = Frame::decode(frame.clone()) else { continue };
            let Some(to) = self.nodes.iter().position(|other| other.me == *peer) else { continue };
            let permissions = self.terms(node, to).permissions;
            let (sent, requested) = named_keys(&frame);
            let leak = sent.into_iter().find(|key| !permissions.at(key.collection(), key.partition()).read);
            // A node may have its rows confirmed where it may only read.
            let confirms = matches!(frame, Frame::Ack(_) | Frame::Refusal(_));
            let leak = leak.or_else(|| requested.into_iter().find(|key| !may_request(&permissions, key, confirms)));
            if let Some(key) = leak {
                let node = self.nodes[node].me;
                let key = format!("{key:?}");
                self.access_policies.leaked = Some(Problem::Leak { node, peer: *peer, key });
            }
        }
    }

    /// Checks that no document was named without permission, and that no node has one that it could not receive.
    pub(crate) fn leak(&self) -> Option<Problem> {
        if !self.access_policies.are_active {
            return None;
        }
        let held = self.nodes.iter().enumerate().find_map(|(node, SimNode { me, disk, .. })| {
            let foreign = disk.rows.keys().filter(|key| key.collection() != POLICY_COLLECTION);
            let mut foreign =
                foreign.filter(|key| !self.access_policies.local_writes.contains(&(node, (*key).clone())));
            let key = foreign.find(|key| !self.could_receive(node, key.collection()))?;
            Some(Problem::Unexplained { node: *me, key: format!("{key:?}") })
        });
        self.access_policies.leaked.clone().or(held)
    }

    /// Whether any access policy has let `node` receive this collection.
    fn could_receive(&self, node: Node, name: &str) -> bool {
        self.access_policies.possible.iter().any(|(to, what)| *to == node && *what == name)
    }

    /// Finds two connected nodes of which one lacks what the other must send it.
    pub(crate) fn unsettled(&mut self) -> Option<Problem> {
        let pairs: BTreeSet<(Node, Node)> = self.conns.values().flat_map(|&(a, b)| [(a, b), (b, a)]).collect();
        pairs.into_iter().find_map(|(a, b)| self.lacks(a, b).or_else(|| self.leftover(a, b)))
    }

    /// What `b` lacks of the documents that `a` sends it.
    fn lacks(&mut self, a: Node, b: Node) -> Option<Problem> {
        let flow = Flow::between(self, a, b);
        let other = self.nodes[a].me;
        let node = self.nodes[b].me;
        let rows = self.nodes[a].disk.rows.clone();
        let sent = rows.iter().filter(|(key, _)| flow.sends(key));
        for (key, view) in sent.filter_map(|(key, row)| Some((key, RowView::parse(row).ok()?))) {
            let there = self.nodes[b].disk.rows.get(key).and_then(|row| RowView::parse(row).ok());
            let version = |view: &RowView<'_>| (view.state != State::Collected).then_some(view.version);
            let ours = version(&view);
            let theirs = there.as_ref().and_then(version);
            let states = (view.state, there.map(|there| there.state));
            let is_enough = match flow.shares(key) {
                true => ours == theirs,
                false => ours.is_none() || ours == theirs || self.covers(b, key, &view.revision),
            };
            if !is_enough {
                let key = format!("{key:?} ({states:?}, shared: {})", flow.shares(key));
                return Some(Problem::Unsettled { node, other, key });
            }
        }
        let (waits_for, what) = self.nodes[a].core.as_ref()?.unacknowledged()?;
        Some(Problem::Unconfirmed { node: other, other: waits_for, what })
    }

    /// Whether a node has everything in `theirs`, or something later that replaces it.
    fn covers(&mut self, node: Node, key: &Key, theirs: &Revision) -> bool {
        let SimNode { core: Some(core), disk, .. } = &mut self.nodes[node] else { return false };
        if core.contains(key, theirs, disk) {
            return true;
        }
        let Some(view) = disk.rows.get(key).and_then(|row| RowView::parse(row).ok()) else { return false };
        match (&view.revision, theirs) {
            // Deleted here after its last edit there, even if it was recreated since. Or edited later in a higher
            // generation.
            (Revision::Full { lifecycle, .. }, Revision::Full { lifecycle: theirs, .. }) => {
                let outlives = lifecycle.generation > theirs.generation && lifecycle.edited >= theirs.edited;
                lifecycle.tombstone >= theirs.tombstone && (outlives || lifecycle.tombstone >= theirs.edited)
            }
            (ours, theirs) => ours.newest() >= theirs.newest(),
        }
    }
}

/// Whether a node may request `key`. A frame that only `confirms` rows needs no more than the right to read.
fn may_request(permissions: &Permissions, key: &Key, confirms: bool) -> bool {
    let permission = permissions.at(key.collection(), key.partition());
    permission.write || confirms && permission.read
}

/// Documents that a frame tells about, and those that it requests or acknowledges.
pub(super) fn named_keys(frame: &Frame) -> (Vec<&Key>, Vec<&Key>) {
    match frame {
        Frame::Docs(docs) => (docs.iter().map(|(key, _, _)| key).collect(), Vec::new()),
        Frame::Keys { after, upto, rows, .. } => {
            (rows.iter().map(|(key, _)| key).chain(after).chain(upto).collect(), Vec::new())
        }
        Frame::Announce(rows) | Frame::Collected(rows) | Frame::CollectedEarly(rows) | Frame::Discarded(rows) => {
            (rows.iter().map(|(key, _)| key).collect(), Vec::new())
        }
        Frame::AckRequest(questions) => (questions.iter().map(|(key, _, _)| key).collect(), Vec::new()),
        Frame::Want(keys) => (Vec::new(), keys.iter().map(|(key, _)| key).collect()),
        Frame::Ack(answers) => (Vec::new(), answers.iter().map(|(key, _)| key).collect()),
        Frame::Refusal(answers) => (Vec::new(), answers.iter().map(|(key, _, _)| key).collect()),
        Frame::Deletes { tombstones, .. } => (tombstones.iter().map(|(key, _)| key).collect(), Vec::new()),
        Frame::Transactions(all) => (all.iter().flat_map(|it| &it.edits).map(|(key, _)| key).collect(), Vec::new()),
        Frame::EditsWanted(wanted) => (Vec::new(), wanted.iter().map(|(key, _)| key).collect()),
        Frame::EditsFound(found) => (found.iter().map(|(key, ..)| key).collect(), Vec::new()),
        // A receipt repeats only keys that its receiver has sent.
        Frame::Receipt { .. } | Frame::ReceiptRequest(_) | Frame::Disk(_) | Frame::HubReport(_) => {
            (Vec::new(), Vec::new())
        }
        Frame::ProbeDeletes(_) | Frame::DeletesResult(_) | Frame::Newest(_) => (Vec::new(), Vec::new()),
        Frame::Root(_) | Frame::Children(_) | Frame::SetPushMode(_) | Frame::Permissions(_) => (Vec::new(), Vec::new()),
        Frame::PartialRoot(..)
        | Frame::KnownPermissions(_)
        | Frame::Terms(_)
        | Frame::Probe(_)
        | Frame::ProbeAll(_)
        | Frame::ProbeResult(_)
        | Frame::Leave
        | Frame::FormatHeldBack
        | Frame::Paused
        | Frame::Clock(_)
        | Frame::ClockReport(_)
        | Frame::DiskHistory(_)
        | Frame::Commit(_)
        | Frame::FirstSync { .. }
        | Frame::Piece(_)
        | Frame::PiecesReceived(..) => (Vec::new(), Vec::new()),
    }
}
