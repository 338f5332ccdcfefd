//! Notices changes of an imported collection that the import has not made.
//!
//! After a restore of the hub, a site that was away brings later documents, which no change of a row announces.

use crate::node::{Node, Watch};
use anyhow::Result;
use futures::FutureExt as _;
use peat_proto::sidecar::peat::node::v1::{WatchEvent, WatchRequest};
use std::collections::{BTreeSet, VecDeque};

/// The events of so many groups may be on their way. An earlier one can cost a needless comparison.
const REMEMBERED_GROUPS: usize = 8;

#[derive(Default)]
pub(super) struct Witness {
    /// None once another writer may have changed a document.
    watch: Option<Watch>,
    /// Whether it has seen such a change, and not only lost its place.
    pub(super) has_seen_a_change: bool,
    /// Only the import has written up to here. No other node accepts it, and none that was restored.
    token: Vec<u8>,
    /// Whether documents were written between the last saved token and this one.
    is_unsaved: bool,
    /// The versions that the last groups have got.
    written: VecDeque<BTreeSet<Vec<u8>>>,
}

impl Witness {
    /// Begins with the present documents, which a comparison must then correct.
    pub(super) async fn begin(node: &Node, collection: &str) -> Result<Self> {
        let mut watch = node.watch(request(collection, Vec::new())).await?;
        loop {
            let mut events = watch.next().await?.into_iter().skip_while(|event| !event.snapshot_complete);
            if let Some(end) = events.next() {
                let mut witness = Self { watch: Some(watch), token: end.token, ..Self::default() };
                witness.examine(events);
                return Ok(witness);
            }
        }
    }

    pub(super) async fn resume(node: &Node, collection: &str, token: Vec<u8>) -> Result<Self> {
        if token.is_empty() {
            return Ok(Self::default());
        }
        let (watch, events) = node.resume(request(collection, token.clone())).await?.unzip();
        let mut witness = Self { watch, token, ..Self::default() };
        witness.examine(events.unwrap_or_default());
        Ok(witness)
    }

    /// Whether all documents are as the import has left them, as far as it has read.
    pub(super) const fn vouches(&self) -> bool {
        self.watch.is_some()
    }

    pub(super) const fn is_unsaved(&self) -> bool {
        self.is_unsaved
    }

    /// The argument of [`Self::resume`].
    pub(super) fn save(&mut self) -> &[u8] {
        self.is_unsaved = false;
        &self.token
    }

    /// Takes the versions of the import's own writes.
    pub(super) fn expect(&mut self, versions: BTreeSet<Vec<u8>>) {
        self.written.push_front(versions);
        self.written.truncate(REMEMBERED_GROUPS);
    }

    /// Reads the events that have arrived. Call [`Self::expect`] for all writes first.
    pub(super) fn read(&mut self) -> Result<()> {
        while let Some(events) = self.watch.as_mut().and_then(|watch| watch.next().now_or_never()) {
            self.examine(events?);
        }
        Ok(())
    }

    fn examine(&mut self, events: impl IntoIterator<Item = WatchEvent>) {
        for event in events {
            if !event.progress.is_set() {
                // The node knows the writes of an earlier session, but only its most recent ones.
                let is_expected = self.written.iter_mut().any(|versions| versions.remove(&event.version));
                if !is_expected && event.local != Some(true) {
                    self.watch = None;
                    self.has_seen_a_change = true;
                    return;
                }
                self.is_unsaved = true;
            }
            self.token = event.token;
        }
    }
}

fn request(collection: &str, after: Vec<u8>) -> WatchRequest {
    let collections = vec![collection.to_owned()];
    WatchRequest { collections, after, mirror: true, omit_documents: true, ..Default::default() }
}
