//! The ledgers of nodes: reads that fail, and a check against the rows.

use super::{Node, SimNode, World};
use crate::Scenario;
use crate::failure::Problem;
use peat_node_core::event::Outputs;
use peat_node_core::{Config, MeshEngine, Now};
use rand::Rng as _;
use std::time::Duration;

/// Whether the nodes of a run take the paths of a store with millions of rows: few unconfirmed keys are in memory, a
/// receipt for many takes several batches, and reads of the ledger may fail.
pub(super) const fn acts_as_large_store(scenario: &Scenario) -> bool {
    scenario.seed % 2 == 1
}

impl World {
    /// Whether the reads of the next batch fail.
    pub(super) fn is_ledger_unreadable(&mut self, node: Node) -> bool {
        // The driver has a further step for a failed batch that is yet to be revealed.
        acts_as_large_store(&self.scenario)
            && !self.nodes[node].commits.is_in_doubt()
            && self.ledger_rng.random_bool(self.scenario.failing / 8.0)
    }

    /// Does what the driver does after a failed read.
    pub(super) fn reload_ledger(&mut self, node: Node, now: Now, mut outputs: Outputs) {
        let SimNode { core: Some(core), disk, .. } = &mut self.nodes[node] else { return };
        assert!(core.reload(&mut disk.loader(), now, &mut outputs).is_ok(), "the simulated disk can be read again");
        self.record_run(node);
        self.wake(node);
        self.finish(node, outputs);
    }

    /// The keys in a valid ledger must be those that a scan of the rows finds.
    pub(super) fn check_ledger(&mut self, node: Node) {
        let SimNode { me, disk, .. } = &self.nodes[node];
        let Some(stored) = disk.key_records() else { return };
        let mut copy = disk.clone();
        copy.is_ledger_current = false;
        let mut engine = MeshEngine::new(Config::new(*me, [0; 16], [0; 32], 0, Duration::ZERO), copy.ledger());
        let now = Now { wall: Duration::ZERO, uptime: Duration::ZERO, is_synchronised: false };
        assert!(engine.restore(&mut copy.loader(), now).is_ok(), "the simulated disk can be read");
        copy.commit_ledger(&engine.unsaved_ledger());
        if copy.key_records() != Some(stored) {
            self.violation.get_or_insert(Problem::WrongLedger { node: *me });
        }
    }
}
