//! An engine on a store, whose turns the test chooses.

use peat_node_core::event::LedgerChanges;
use peat_node_core::ids::{Key, PeerId};
use peat_node_core::rows::{LedgerVisitor, Loader, StoredLedger};
use peat_node_core::{Config, Input, MeshEngine, NetworkAction, Now, Outputs, ReadError, RowSummary, Rows};
use peat_store::{Store, StoreError};
use rand::{Rng as _, SeedableRng as _, rngs::StdRng};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// Wall time at uptime zero.
const EPOCH: Duration = Duration::from_secs(1_800_000_000);

const CACHE_BYTES: usize = 24 << 20;
const TOMBSTONE_TTL: Duration = Duration::from_secs(7 * 24 * 3600);

pub struct Node {
    pub id: PeerId,
    pub engine: MeshEngine,
    store: EngineStore,
}

impl Node {
    /// `store` must be empty.
    pub fn new(seed: u64, store: Arc<dyn Store>) -> Self {
        // Regular ids would compress better than real ones.
        let mut noise = StdRng::seed_from_u64(seed);
        let id = PeerId(noise.random());
        let config = Config::new(id, noise.random(), noise.random(), CACHE_BYTES, TOMBSTONE_TTL);
        let mut store = EngineStore(store);
        let mut engine = MeshEngine::new(config, Rc::new(store.clone()));
        engine.restore(&mut store, now(Duration::ZERO)).unwrap();
        Self { id, engine, store }
    }

    /// Handles `inputs` as one batch and commits it, as the driver does.
    pub fn turn(&mut self, uptime: Duration, inputs: Vec<Input>) -> Vec<NetworkAction> {
        let mut outputs = Outputs::default();
        for input in inputs {
            self.engine.handle(now(uptime), input, &self.store, &mut outputs);
        }
        self.engine.flush(now(uptime), &self.store, &mut outputs).unwrap();
        if !outputs.writes.is_empty() || !outputs.ledger.is_empty() {
            self.store.0.commit_with_ledger(&outputs.writes, &outputs.ledger).unwrap();
        }
        for (_, answer) in outputs.answers {
            answer.unwrap();
        }
        outputs.actions
    }
}

fn now(uptime: Duration) -> Now {
    Now { wall: EPOCH + uptime, uptime, is_synchronised: true }
}

/// A store as the engine reads it.
#[derive(Clone)]
struct EngineStore(Arc<dyn Store>);

fn read_error(error: StoreError) -> ReadError {
    ReadError(Box::new(error))
}

impl Rows for EngineStore {
    fn read(&self, key: &Key) -> Result<Option<Vec<u8>>, ReadError> {
        Ok(self.0.read(key).map_err(read_error)?.map(|row| row.bytes))
    }

    fn history(&self, key: &Key, count: u16) -> Result<Option<Vec<u8>>, ReadError> {
        self.0.history(key, count).map_err(read_error)
    }
}

impl StoredLedger for EngineStore {
    fn record(&self, name: &[u8]) -> Result<Option<Vec<u8>>, ReadError> {
        self.0.ledger_record(name).map_err(read_error)
    }

    fn records(&self, first: &[u8], end: &[u8], visit: &mut LedgerVisitor<'_>) -> Result<(), ReadError> {
        self.0.ledger_records(first, end, visit).map_err(read_error)
    }
}

/// Only for an empty store.
impl Loader for EngineStore {
    fn is_ledger_current(&self) -> bool {
        self.0.is_ledger_current()
    }

    fn recent_rows(&self, _: usize) -> Result<Vec<RowSummary>, ReadError> {
        Ok(Vec::new())
    }

    fn next_rows(&mut self) -> Result<Vec<RowSummary>, ReadError> {
        Ok(Vec::new())
    }

    fn commit(&mut self, changes: &LedgerChanges) -> bool {
        self.0.commit_with_ledger(&Default::default(), changes).is_ok()
    }
}
