//! Faults of the simulated world: crashes, restarts, partitions, and their end.

use super::bounds::CACHE;
use super::checkpoint::Checkpoint;
use super::ledgers::acts_as_large_store;
use super::links::Cut;
use super::{Event, Node, SimNode, World};
use peat_node_core::event::{Input, Source};
use peat_node_core::ids::{ConnId, PeerId};
use peat_node_core::{Config, EarlierCounts, MeshEngine};
use rand::Rng;
use std::num::NonZeroU32;
use std::time::Duration;

/// How long a connection survives on which one side hears nothing. The node's own limit is seven seconds. Partitions
/// are hardly longer here, and failed attempts to reconnect must occur too.
const SILENCE: Duration = Duration::from_secs(5);

impl World {
    /// Divides the nodes at random for `length`: into two sides without any connection, or with only one direction.
    pub(super) fn partition(&mut self, length: Duration) {
        for side in &mut self.side {
            *side = self.rng.random_range(0..2);
        }
        if self.second_rng.random_bool(self.scenario.one_way) {
            self.cut = Cut::From(self.second_rng.random_range(0..2));
            self.after(SILENCE, Event::Silence);
        } else {
            self.cut = Cut::Both;
            self.close_cut_connections();
        }
        self.after(length, Event::Rejoin);
    }

    /// Ends a process that has finished its shutdown.
    pub(super) fn stop(&mut self, node: Node) {
        self.write_checkpoint(node);
        self.crash(node);
    }

    pub(super) fn crash(&mut self, node: Node) {
        if self.nodes[node].core.take().is_none() {
            return;
        }
        self.check_ledger(node);
        self.nodes[node].inbox.clear();
        self.nodes[node].sent_names.clear();
        self.nodes[node].local_writes.on_crash();
        self.nodes[node].writing = false;
        self.in_flight.forget(node);
        // The next process sees whatever the disk has.
        self.reopen_store(node);
        let of_node = self.conns.iter().filter(|(_, (a, b))| [*a, *b].contains(&node));
        let lost: Vec<ConnId> = of_node.map(|(conn, _)| *conn).collect();
        lost.into_iter().for_each(|conn| self.close(conn));
        let down = Duration::from_millis(self.rng.random_range(100..10_000));
        self.after(down, Event::Boot { node });
    }

    pub(super) fn boot(&mut self, node: Node) {
        if self.nodes[node].core.is_some() {
            return;
        }
        self.choose_hold(node);
        let actor = self.rng.random();
        let seed = self.rng.random();
        let peers: Vec<PeerId> = self.nodes[node].peers.iter().map(|&peer| self.nodes[peer].me).collect();
        let now = self.nodes[node].clock.read(self.uptime);
        let Checkpoint { replicated_digest, first_sync } = self.nodes[node].checkpoint;
        let is_ephemeral = self.nodes[node].is_ephemeral;
        self.nodes[node].booted_at = self.uptime;
        let earlier = EarlierCounts { replicated_digest, ..EarlierCounts::default() };
        let has_content = self.nodes[node].files.is_some();
        let SimNode {
            me,
            boot,
            core,
            clock_checkpoint,
            disk,
            inbox,
            access_policy,
            border,
            hold,
            leaving_since,
            drains,
            ..
        } = &mut self.nodes[node];
        *boot += 1;
        *leaving_since = None;
        *drains = 0;
        let config = Config {
            clock_checkpoint: clock_checkpoint.as_ref().map(|saved| saved.read(self.uptime)),
            machine: NonZeroU32::new(node as u32 + 1),
            earlier,
            first_sync,
            is_ephemeral,
            has_content,
            has_operator: self.scenario.ephemeral > 0.0,
            compaction: self.scenario.compaction,
            access_policy: access_policy.clone(),
            hold: hold.clone(),
            ..Config::new(*me, actor, seed, CACHE, self.scenario.tombstone_ttl)
        };
        let mut fresh = MeshEngine::new(config, disk.ledger());
        if self.scenario.is_mixed && node % 2 == 1 {
            fresh.merge_as_released();
        }
        if acts_as_large_store(&self.scenario) {
            fresh.limit_unconfirmed(4, 3);
        }
        assert!(fresh.restore(&mut disk.loader(), now).is_ok(), "the simulated disk can be read");
        *core = Some(fresh);
        let candidates = peers.into_iter().map(|peer| Input::AddCandidate {
            source: Source::Flag,
            peer,
            addresses: vec!["sim:1".into()],
        });
        inbox.extend(border.place.is_some().then(|| Input::Border(border.clone())));
        inbox.extend(candidates);
        self.record_run(node);
        self.drive(node);
        self.start_files(node);
        if node == 0 {
            self.repeat_policy_writes();
        }
        if self.scenario.gossip {
            self.start_gossip(node);
        }
    }

    /// Ends all faults, and drops those that are scheduled.
    pub(crate) fn heal(&mut self) {
        self.side.fill(0);
        self.heal_disks();
        self.heal_clocks();
        self.queue.retain(|_, event| {
            let is_fault = matches!(
                event,
                Event::Crash { .. }
                    | Event::Drain { .. }
                    | Event::Partition { .. }
                    | Event::ChangeBorder { .. }
                    | Event::Interrupt { .. }
                    | Event::DamageRows { .. }
                    | Event::LoseDisk { .. }
            );
            !is_fault && !matches!(event, Event::Write { .. } | Event::Delete { .. } | Event::ChangePolicy { .. })
        });
    }

    /// Crashes all nodes at once; they restart one by one.
    pub(crate) fn restart_all(&mut self) {
        (0..self.nodes.len()).for_each(|node| self.crash(node));
    }
}
