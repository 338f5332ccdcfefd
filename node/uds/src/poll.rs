//! Polling one endpoint of the agent, and writing the documents that follow.
//!
//! Each endpoint has a [`Poller`] of its own, so that one that hangs or fails does not delay the others.

use super::Shared;
use super::client::{AgentError, Endpoint};
use super::documents::{DesiredDocuments, Flaw, REACHABLE};
use super::outage::Outage;
use super::reconcile::{IfUnchanged, Plan, PlannedWrite, Reconciler};
use super::store::{DocumentError, Documents, StoredDocument, policy};
use futures::stream::{self, StreamExt as _};
use peat_node_core::docs::Document;
use peat_node_core::event::Edit;
use peat_node_core::ids::{Collection, Key};
use std::collections::BTreeMap;
use std::error::Error;
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::{Instant, SystemTime};
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

/// Concurrent writes. They share flushes of the disk, and leave space in the driver's queue for other callers.
const MAX_WRITES: usize = 256;

/// After this many failures of `/status` in a row, the agent is marked as unreachable. One failure may be a restart.
const UNREACHABLE_AFTER: u32 = 3;

#[derive(Debug)]
pub(super) struct Poller<D> {
    shared: Arc<Shared<D>>,
    endpoint: Endpoint,
    reconciler: Reconciler,
    started: Instant,
    /// Failed polls in a row.
    failures: u32,
    /// Whether the current failure to write documents was logged.
    is_write_error_logged: bool,
}

impl<D: Documents> Poller<D> {
    pub(super) fn new(shared: Arc<Shared<D>>, endpoint: Endpoint) -> Self {
        Self {
            shared,
            endpoint,
            reconciler: Reconciler::default(),
            started: Instant::now(),
            failures: 0,
            is_write_error_logged: false,
        }
    }

    pub(super) async fn run(mut self, stop: CancellationToken) {
        let mut ticks = interval(self.shared.interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while stop.run_until_cancelled(ticks.tick()).await.is_some() {
            match stop.run_until_cancelled(self.poll()).await {
                None => return,
                Some(Ok(())) => self.is_write_error_logged = false,
                Some(Err(error)) => self.log_write_error(&error),
            }
        }
    }

    async fn poll(&mut self) -> Result<(), DocumentError> {
        match self.fetch().await {
            Ok(DesiredDocuments { documents, flaws }) => {
                self.record_success(&flaws);
                let if_unchanged = match self.collection() {
                    None => IfUnchanged::UpdateLastSeen,
                    Some(collection) => match policy(&self.shared.documents, collection).await?.document_lifetime() {
                        Some(_) => IfUnchanged::Renew,
                        None => IfUnchanged::Skip,
                    },
                };
                self.reconcile(documents, if_unchanged).await
            }
            Err(error) => {
                self.record_failure(&error);
                if self.endpoint == Endpoint::Status && self.failures >= UNREACHABLE_AFTER {
                    return self.mark_unreachable().await;
                }
                Ok(())
            }
        }
    }

    async fn fetch(&self) -> Result<DesiredDocuments, AgentError> {
        let body = self.shared.client.get(self.endpoint).await?;
        let mapper = &self.shared.mapper;
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
        Ok(match self.endpoint {
            Endpoint::Status => mapper.map_status(&body, now),
            Endpoint::Deployed => mapper.map_deployed(&body, now),
            Endpoint::Pulled => mapper.map_pulled(&body, now),
        }?)
    }

    /// The collection of a list. None for the status, which is a single document.
    fn collection(&self) -> Option<&Collection> {
        match self.endpoint {
            Endpoint::Status => None,
            Endpoint::Deployed => Some(&self.shared.mapper.deployed),
            Endpoint::Pulled => Some(&self.shared.mapper.pulled),
        }
    }

    async fn stored(&self) -> Result<Vec<StoredDocument>, DocumentError> {
        let Shared { documents, mapper, .. } = &*self.shared;
        match self.collection() {
            None => Ok(documents.get(&mapper.status).await?.into_iter().collect()),
            Some(collection) => documents.list(collection, &mapper.id_prefix()).await,
        }
    }

    async fn reconcile(
        &mut self,
        desired: BTreeMap<Key, Document>,
        if_unchanged: IfUnchanged,
    ) -> Result<(), DocumentError> {
        let stored = self.stored().await?;
        let Plan { writes, changed_externally } =
            self.reconciler.plan(desired, stored, if_unchanged, self.started.elapsed());
        if let Some(document) = changed_externally.first() {
            let documents = changed_externally.len();
            self.shared.metrics.changed_externally(documents);
            warn!(?document, documents, "another application changed documents of agent sync, which leaves them alone");
        }
        self.write(writes).await
    }

    /// Attempts all writes. Returns the last error.
    async fn write(&mut self, writes: Vec<PlannedWrite>) -> Result<(), DocumentError> {
        let documents = self.shared.documents.clone();
        let writes = stream::iter(writes).map(move |PlannedWrite { key, edit, condition }| {
            let documents = documents.clone();
            async move {
                let json = if let Edit::Put(document) = &edit { Some(document.to_json()) } else { None };
                (documents.write(key.clone(), edit, condition).await, key, json)
            }
        });
        let mut writes = writes.buffer_unordered(MAX_WRITES);
        let mut result = Ok(());
        while let Some((written, key, json)) = writes.next().await {
            let outcome = match (written, json) {
                (Ok(()), Some(json)) => {
                    self.reconciler.written(key, &json);
                    "put"
                }
                (Ok(()), None) => "deleted",
                // Somebody else changed the document. The next poll compares it again.
                (Err(DocumentError::Conflict), _) => continue,
                (Err(error), _) => {
                    if let DocumentError::Storage(_) = &error {
                        self.reconciler.write_failed(key);
                    }
                    result = Err(error);
                    "refused"
                }
            };
            self.shared.metrics.written(outcome);
        }
        result
    }

    /// Sets `reachable` to false in the status document. Its `last_seen` stays.
    async fn mark_unreachable(&mut self) -> Result<(), DocumentError> {
        let Some(StoredDocument { key, json, .. }) = self.stored().await?.pop() else { return Ok(()) };
        let Ok(document) = Document::parse(&json) else { return Ok(()) };
        let mut members = document.to_map();
        members.insert(REACHABLE.to_owned(), false.into());
        self.reconcile(BTreeMap::from([(key, Document::from_map(members))]), IfUnchanged::Skip).await
    }

    fn outage(&self) -> MutexGuard<'_, Outage> {
        self.shared.outage.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn record_success(&mut self, flaws: &[Flaw]) {
        self.failures = 0;
        self.shared.metrics.poll_succeeded(self.endpoint, flaws);
        if self.outage().record_success(self.endpoint) {
            info!("the agent answers everything again");
        }
    }

    fn record_failure(&mut self, error: &AgentError) {
        self.failures = self.failures.saturating_add(1);
        self.reconciler.poll_failed();
        self.shared.metrics.poll_failed(self.endpoint, error);
        let should_log = self.outage().record_failure(self.endpoint, error);
        let endpoint = self.endpoint.name();
        let reason: &dyn Error = error;
        if should_log {
            warn!(endpoint, reason, "cannot poll the agent: the node tries again and keeps its documents");
        } else {
            debug!(endpoint, reason, "cannot poll the agent");
        }
    }

    fn log_write_error(&mut self, error: &DocumentError) {
        if !std::mem::replace(&mut self.is_write_error_logged, true) {
            let endpoint = self.endpoint.name();
            let reason: &dyn Error = error;
            warn!(endpoint, reason, "cannot write documents of agent sync: the node tries again");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::AgentClient;
    use crate::config::{AgentAddress, StatusCollection};
    use crate::documents::DocumentMapper;
    use peat_node_core::event::Condition;
    use std::sync::Mutex;
    use std::time::Duration;

    /// Documents in memory. The version of each is the number of its writes.
    #[derive(Debug, Clone, Default)]
    struct MemoryDocuments(Arc<Mutex<BTreeMap<Key, (u8, String)>>>);

    impl MemoryDocuments {
        fn find(&self, wanted: impl Fn(&Key) -> bool) -> Vec<StoredDocument> {
            let documents = self.0.lock().unwrap();
            let found = documents.iter().filter(|(key, _)| wanted(key));
            found
                .map(|(key, (n, json))| StoredDocument { key: key.clone(), version: [*n; 16], json: json.clone() })
                .collect()
        }
    }

    impl Documents for MemoryDocuments {
        async fn get(&self, key: &Key) -> Result<Option<StoredDocument>, DocumentError> {
            Ok(self.find(|found| found == key).pop())
        }

        async fn list(&self, collection: &Collection, prefix: &str) -> Result<Vec<StoredDocument>, DocumentError> {
            Ok(self.find(|key| key.collection() == collection.as_str() && key.doc_id().starts_with(prefix)))
        }

        async fn write(&self, key: Key, edit: Edit, condition: Condition) -> Result<(), DocumentError> {
            let mut documents = self.0.lock().unwrap();
            let version = documents.get(&key).map_or(0, |(n, _)| *n);
            let current = if version == 0 { Condition::Absent } else { Condition::Version([version; 16]) };
            if condition != current {
                return Err(DocumentError::Conflict);
            }
            match edit {
                Edit::Put(document) => drop(documents.insert(key, (version + 1, document.to_json()))),
                _ => drop(documents.remove(&key)),
            }
            Ok(())
        }
    }

    #[tokio::test]
    async fn package_is_written_once_and_deleted_when_it_is_gone() {
        let memory = MemoryDocuments::default();
        let shared = Arc::new(Shared {
            client: AgentClient::new(&AgentAddress::Plaintext("agent.invalid:1".to_owned()), None),
            interval: Duration::from_secs(10),
            mapper: DocumentMapper::new("aurora", StatusCollection::Platforms, 1 << 16).unwrap(),
            documents: memory.clone(),
            metrics: Arc::default(),
            outage: Mutex::default(),
        });
        let key = Key::new(&shared.mapper.deployed, "aurora:podinfo").unwrap();
        let mut poller = Poller::new(shared, Endpoint::Deployed);
        let document = Document::parse(r#"{"status_name":null}"#).unwrap();
        for _ in 0..2 {
            poller.reconcile(BTreeMap::from([(key.clone(), document.clone())]), IfUnchanged::Skip).await.unwrap();
            assert_eq!(memory.find(|_| true).iter().map(|stored| stored.version[0]).collect::<Vec<_>>(), [1]);
        }
        let mut lists = 0;
        while !memory.find(|_| true).is_empty() {
            poller.reconcile(BTreeMap::new(), IfUnchanged::Skip).await.unwrap();
            lists += 1;
        }
        assert_eq!(lists, 6, "an agent that has just started lists nothing");
    }
}
