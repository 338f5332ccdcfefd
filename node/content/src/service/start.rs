//! The start of a node's content. Reading the catalog takes time, so only the work with files waits for it.

use super::{Contents, State};
use crate::Mode;
use crate::catalog::Held;
use crate::disk::{Disk, Found, OpenError, Origin};
use std::io;
use std::sync::Arc;

#[derive(Debug)]
pub(super) enum Phase {
    Loading,
    Available,
    /// The folder of the content or the catalog cannot be read. Only a restart helps.
    Failed(Arc<io::Error>),
}

impl Contents {
    /// Reads which contents are on disk. The descriptions follow. `on_found` is called for each, and its error ends this.
    /// Returns false if the node has [failed](Self::failed).
    pub async fn load(&self, mut on_found: impl FnMut() -> io::Result<()> + Send + 'static) -> bool {
        let contents = self.clone();
        let keeps_all = self.0.config.mode == Mode::All;
        let load = move |disk: &Disk| {
            let mut damaged = disk.load(keeps_all, |found| {
                contents.add_found(found);
                on_found()
            })?;
            let is_found = |id| contents.step(|exchange, _| exchange.catalog.is(id, |content| content.held.is_some()));
            damaged.extend(disk.puts().filter(|id| !is_found(*id)));
            contents.step(|exchange, _| exchange.catalog.damaged.extend(damaged));
            Ok(())
        };
        let load = async { self.blocking(load).await.and(self.measure_disk().await) };
        load.await.map_err(|error| self.fail(error)).is_ok()
    }

    fn add_found(&self, Found { spec, is_whole, origin }: Found) {
        self.step(|exchange, now| {
            exchange.catalog.upsert(spec, now, |content| {
                content.held = Some(if is_whole { Held::Whole } else { Held::Unchecked });
                content.set_origin(origin);
            });
            // Only a whole content gets another origin.
            if !is_whole && origin != Origin::Fetched {
                exchange.catalog.damaged.insert(spec.id());
            }
        });
    }

    /// All stored descriptions have been passed on.
    pub fn set_loaded(&self) {
        self.with_state(|State { library, exchange, .. }, _| {
            library.set_loaded();
            exchange.catalog.is_loading = false;
        });
    }

    /// Lets callers and neighbours in: all descriptions were passed on, or all that can be read.
    pub fn set_available(&self) {
        self.0.phase.send_if_modified(|phase| {
            let is_loading = matches!(phase, Phase::Loading);
            if is_loading {
                *phase = Phase::Available;
            }
            is_loading
        });
    }

    /// Whether callers may use it.
    pub fn is_available(&self) -> bool {
        matches!(*self.0.phase.borrow(), Phase::Available)
    }

    /// Resolves when they may.
    pub async fn wait_until_available(&self) {
        // Never fails: the sender lives as long as this.
        let _ = self.0.phase.subscribe().wait_for(|phase| matches!(phase, Phase::Available)).await;
    }

    /// Resolves with the cause when only a restart helps.
    pub async fn failed(&self) -> OpenError {
        let mut phase = self.0.phase.subscribe();
        loop {
            if let Phase::Failed(error) = &*phase.borrow_and_update() {
                return io::Error::new(error.kind(), Arc::clone(error)).into();
            }
            let _ = phase.changed().await;
        }
    }

    pub(super) fn fail(&self, error: io::Error) {
        self.0.phase.send_replace(Phase::Failed(Arc::new(error)));
    }
}
