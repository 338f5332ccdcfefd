//! Reports that a watch lacks documents, also if that begins or ends after its snapshot.
//!
//! Clients of earlier releases fail on a new kind of event, and misread a second end of the snapshot. So the stream
//! ends instead, its tokens become invalid, and the next snapshot has the new state. A mirror must keep its place, and
//! gets the state with its progress.

use super::events::progress;
use crate::services::Items;
use crate::status::OrStatus as _;
use connectrpc::ConnectError;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use futures::stream::{self, StreamExt as _};
use peat_node_service::changes::CollectionFilter;
use peat_node_service::handle::{HandleError, NodeHandle};
use peat_proto::sidecar::peat::node::v1::WatchEvent;
use peat_store::{Seq, StoreId};

const CHANGED: &str =
    "documents of this watch were quarantined or lost, or have been recovered: watch again, beginning with a snapshot";

/// An event, and the number from which a stream may resume after it.
type Event = (WatchEvent, Option<Seq>);

/// Whether the node lacks documents of one watch.
pub(super) struct Partial {
    node: NodeHandle,
    filter: CollectionFilter,
    is_mirror: bool,
    /// Because of `--hold`, which never changes in a process.
    holds_part: bool,
    /// Because they are quarantined or lost.
    lacks_any: bool,
}

impl Partial {
    /// Call it before the snapshot begins.
    pub(super) async fn new(
        node: &NodeHandle,
        filter: CollectionFilter,
        holds_part: bool,
        is_mirror: bool,
    ) -> Result<Self, ConnectError> {
        let lacks_any = !holds_part && node.lacks_any(&filter).await.or_status()?;
        Ok(Self { node: node.clone(), filter, is_mirror, holds_part, lacks_any })
    }

    /// The id of the log in the tokens of this watch. A token from the other state is that of another log.
    pub(super) fn log_id(&self, store: StoreId) -> StoreId {
        if self.lacks_any && !self.is_mirror { store.map(|byte| !byte) } else { store }
    }

    /// Adds the state to `events`. `resumed_after`: where a stream without a snapshot begins.
    pub(super) fn report(self, events: Items<Event>, resumed_after: Option<Seq>) -> Items<Event> {
        let reporter = Reporter { changed: self.changed(), partial: self, events, position: resumed_after };
        stream::try_unfold(reporter, async |mut reporter| Ok(reporter.next().await?.map(|event| (event, reporter))))
            .boxed()
    }

    fn changed(&self) -> BoxFuture<'static, Result<(), HandleError>> {
        if self.holds_part {
            return std::future::pending().boxed();
        }
        let node = self.node.clone();
        let filter = self.filter.clone();
        let before = self.lacks_any;
        async move { node.lack_changed(&filter, before).await }.boxed()
    }
}

struct Reporter {
    partial: Partial,
    changed: BoxFuture<'static, Result<(), HandleError>>,
    events: Items<Event>,
    /// The number from which the caller may resume. None within the snapshot, which is never cut short.
    position: Option<Seq>,
}

impl Reporter {
    async fn next(&mut self) -> Result<Option<Event>, ConnectError> {
        let next = match self.position {
            None => self.events.next().await,
            Some(position) => tokio::select! {
                biased;
                changed = &mut self.changed => Some(changed.or_status().and_then(|()| self.on_changed(position))),
                next = self.events.next() => next,
            },
        };
        let Some((mut event, resume)) = next.transpose()? else { return Ok(None) };
        self.position = resume.or(self.position);
        if event.snapshot_complete || event.progress.is_set() {
            event.partial = self.partial.holds_part || self.partial.lacks_any;
        }
        Ok(Some((event, resume)))
    }

    fn on_changed(&mut self, position: Seq) -> Result<Event, ConnectError> {
        if !self.partial.is_mirror {
            return Err(ConnectError::unavailable(CHANGED));
        }
        self.partial.lacks_any = !self.partial.lacks_any;
        self.changed = self.partial.changed();
        let (_, newest) = self.partial.node.log_position().or_status()?;
        Ok(progress(newest, position))
    }
}
