//! Runs catalog and exchange for the simulator, as `service` does for a node: with a disk in memory and no tasks.
//!
//! Contents have one piece of zeros, and the disk has room for all of them.

use crate::catalog::{Catalog, Content, ContentRef, Held, Mode};
use crate::disk::{Checked, Origin};
use crate::exchange::{Arrived, Conditions, Exchange, Violation};
use crate::spec::{Id, Spec};
use crate::wire::Frame;
use peat_node_core::DrainFor;
use peat_node_core::event::FileReport;
use peat_node_core::ids::ConnId;
use std::collections::BTreeMap;
use std::time::Duration;

/// A frame of the stream for files.
#[derive(Debug)]
pub struct FileFrame(Frame);

/// The content of a simulated node's files.
#[derive(Debug)]
pub struct MemoryContents {
    exchange: Exchange,
    disk: BTreeMap<Id, (Spec, Origin)>,
    now: Duration,
}

impl MemoryContents {
    /// With an empty disk.
    pub fn new(mode: Mode) -> Self {
        Self { exchange: Exchange::new(Catalog::new(mode, u64::MAX / 2)), disk: BTreeMap::new(), now: Duration::ZERO }
    }

    /// Forgets all but the disk.
    pub fn restart(&mut self) {
        let keepers = std::mem::take(&mut self.exchange.keepers);
        self.exchange = Self::new(self.exchange.catalog.mode).exchange;
        self.exchange.keepers = keepers;
        for (spec, origin) in self.disk.values() {
            self.exchange.catalog.upsert(*spec, self.now, |content| {
                content.held = Some(Held::Whole);
                content.set_origin(*origin);
            });
        }
    }

    /// Empties the disk, and returns what it had.
    pub fn take_disk(&mut self) -> Vec<Spec> {
        std::mem::take(&mut self.disk).into_values().map(|(spec, _)| spec).collect()
    }

    /// Whether the disk has a content.
    pub fn has(&self, spec: &Spec) -> bool {
        self.disk.contains_key(&spec.id())
    }

    /// Stores the content of a put.
    pub fn put(&mut self, spec: Spec) {
        self.disk.insert(spec.id(), (spec, Origin::Put));
        self.step(|exchange, now| exchange.catalog.upsert(spec, now, Content::set_put));
    }

    /// The file `name` is new, has changed, or is gone.
    pub fn describe(&mut self, name: &str, content_ref: Option<ContentRef>) {
        self.step(|exchange, now| exchange.catalog.describe(name, content_ref, now));
    }

    /// See [`Contents::keep_undescribed`](crate::Contents::keep_undescribed).
    pub fn keep_undescribed(&mut self, keeps: bool) {
        self.exchange.catalog.set_may_lack_descriptions(keeps, self.now);
    }

    /// Fetches a content if this node lacks it.
    pub fn request(&mut self, spec: Spec) {
        self.step(|exchange, _| exchange.catalog.update(spec.id(), |content| content.is_requested = true));
    }

    /// A caller begins or ends a drain.
    pub fn set_draining(&mut self, caller: DrainFor, begins: bool) {
        self.step(|exchange, _| exchange.set_draining(caller, begins));
    }

    /// What has changed about the copies of files.
    pub fn report(&mut self) -> FileReport {
        self.step(|exchange, _| exchange.take_report())
    }

    /// Lets time pass.
    pub fn tick(&mut self, now: Duration) {
        self.now = now;
        self.step(Exchange::tick);
        self.step(|exchange, now| exchange.catalog.sweep(now));
    }

    /// The first frame of a stream.
    pub fn hello(&self) -> FileFrame {
        FileFrame(Frame::Hello { keeps_all: self.exchange.catalog.mode == Mode::All, has_deltas: false, rate: 0 })
    }

    /// Handles the frames that have arrived on a stream, and returns those to send.
    ///
    /// # Errors
    /// If the neighbour breaks the protocol.
    pub fn serve(
        &mut self,
        conn: ConnId,
        conditions: Conditions,
        arrived: Vec<FileFrame>,
    ) -> Result<Vec<FileFrame>, Violation> {
        self.step(|exchange, _| exchange.set_conditions(conn, conditions));
        for FileFrame(frame) in arrived {
            if let Some(Arrived { spec, piece, .. }) = self.step(|exchange, now| exchange.receive(conn, frame, now))? {
                self.step(|exchange, _| exchange.stored(conn, spec.id(), piece, true));
            }
        }
        let mut frames = self.step(|exchange, now| exchange.frames(conn, now));
        while let Some(get) = self.exchange.next_get(conn) {
            if let Some((spec, _)) = self.disk.get(&get.id)
                && self.exchange.may_serve(conn, get)
            {
                frames.push(Frame::Data(vec![0; spec.piece_bytes(get.piece) - get.offset as usize].into()));
            } else {
                frames.push(Frame::Missing);
                self.step(|exchange, _| exchange.refused(conn, get.id));
            }
        }
        Ok(frames.into_iter().map(FileFrame).collect())
    }

    /// A stream has ended.
    pub fn disconnect(&mut self, conn: ConnId) {
        self.step(|exchange, _| exchange.disconnect(conn));
    }

    fn step<T>(&mut self, step: impl FnOnce(&mut Exchange, Duration) -> T) -> T {
        let Self { exchange, disk, now } = self;
        let result = step(exchange, *now);
        exchange.catalog.flipped.clear();
        exchange.reconcile(*now);
        while let Some(id) = exchange.unchecked.pop_first() {
            if let Some(content) = exchange.catalog.get(id).filter(|content| content.needs_check()) {
                disk.insert(id, (content.spec, content.origin));
                exchange.checked(id, Checked::Whole);
                exchange.reconcile(*now);
            }
        }
        exchange.catalog.removed.drain(..).for_each(|id| _ = disk.remove(&id));
        for id in exchange.new_origins.drain(..) {
            disk.get_mut(&id).zip(exchange.catalog.get(id)).into_iter().for_each(|(it, content)| it.1 = content.origin);
        }
        result
    }
}
