//! Notices changes of an imported collection that the import has not made.
//!
//! After a restore of the hub, a site that was away brings later documents, which no change of a row announces. The
//! witness keeps no watch open, because a connection to the node has room for fewer than an import may have tables.

use crate::node::Node;
use anyhow::Result;
use peat_proto::sidecar::peat::node::v1::{WatchEvent, WatchRequest};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// After so many writes it is time to [`Witness::read`].
const MAX_UNREAD: usize = 4000;

/// A busy node may never report that the witness is up to date. It then continues later, and forgets the versions only
/// when it has so many. That can cost a needless comparison.
const READ_TIME: Duration = Duration::from_secs(1);
const MAX_VERSIONS: usize = 10 * MAX_UNREAD;

/// Why the documents may differ from what the import has written.
#[derive(Clone, Copy)]
pub(super) enum Doubt {
    /// The node is another one, or was restored.
    LostPlace,
    OtherWriter,
}

pub(super) struct Witness {
    collection: String,
    /// Only the import has written up to here. No other node accepts it, and none that was restored.
    token: Vec<u8>,
    pub(super) doubt: Option<Doubt>,
    /// Whether documents were written between the last saved token and this one.
    is_unsaved: bool,
    /// Whether it has yet to read the changes from before this session.
    is_resumed: bool,
    /// The versions of the import's writes that it has not seen yet. One that changed nothing never comes.
    written: BTreeSet<Vec<u8>>,
}

impl Witness {
    /// `token`: from [`Self::save`].
    pub(super) fn resume(collection: &str, token: Vec<u8>) -> Self {
        let doubt = token.is_empty().then_some(Doubt::LostPlace);
        let collection = collection.to_owned();
        Self { collection, token, doubt, is_unsaved: false, is_resumed: true, written: BTreeSet::new() }
    }

    /// Begins with the present documents, which a comparison must then correct.
    pub(super) async fn begin(node: &Node, collection: &str) -> Result<Self> {
        let mut watch = node.watch(request(collection, Vec::new())).await?;
        loop {
            if let Some(end) = watch.next().await?.into_iter().find(|event| event.snapshot_complete) {
                return Ok(Self { is_resumed: false, ..Self::resume(collection, end.token) });
            }
        }
    }

    pub(super) const fn is_unsaved(&self) -> bool {
        self.is_unsaved
    }

    pub(super) fn save(&mut self) -> &[u8] {
        self.is_unsaved = false;
        &self.token
    }

    /// Takes the versions of the import's own writes.
    pub(super) async fn expect(&mut self, node: &Node, versions: Vec<Vec<u8>>) -> Result<()> {
        self.written.extend(versions);
        if self.written.len() >= MAX_UNREAD {
            self.read(node).await?;
        }
        Ok(())
    }

    /// Examines the changes since the last call. Call [`Self::expect`] for all writes first.
    pub(super) async fn read(&mut self, node: &Node) -> Result<()> {
        if self.doubt.is_none() {
            self.doubt = self.find_doubt(node).await?;
        }
        if self.doubt.is_some() || self.written.len() >= MAX_VERSIONS {
            self.written.clear();
        }
        Ok(())
    }

    async fn find_doubt(&mut self, node: &Node) -> Result<Option<Doubt>> {
        let Some((mut watch, mut events)) = node.resume(request(&self.collection, self.token.clone())).await? else {
            return Ok(Some(Doubt::LostPlace));
        };
        let pause_at = Instant::now() + READ_TIME;
        loop {
            for event in events {
                let mut is_up_to_date = false;
                if let Some(progress) = event.progress.as_option() {
                    is_up_to_date = progress.behind == 0;
                } else if self.take_own(&event) {
                    self.is_unsaved = true;
                } else {
                    return Ok(Some(Doubt::OtherWriter));
                }
                self.token = event.token;
                if is_up_to_date {
                    self.written.clear();
                    self.is_resumed = false;
                    return Ok(None);
                }
            }
            if Instant::now() >= pause_at {
                return Ok(None);
            }
            events = watch.next().await?;
        }
    }

    /// Whether the import has made this change, which it then expects no more.
    fn take_own(&mut self, change: &WatchEvent) -> bool {
        let is_expected = self.written.remove(&change.version);
        // The node knows the origin of its most recent changes.
        let is_of_an_earlier_session = self.is_resumed && change.local == Some(true);
        is_expected || is_of_an_earlier_session
    }
}

fn request(collection: &str, after: Vec<u8>) -> WatchRequest {
    let collections = vec![collection.to_owned()];
    WatchRequest { collections, after, mirror: true, omit_documents: true, ..Default::default() }
}
