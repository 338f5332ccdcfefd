//! Mixed load at a steady rate on a fixed set of documents. The first failed call stops it.

use super::super::pair::report;
use connectrpc::ConnectError;
use peat_proto::sidecar::peat::sidecar::v1::{
    DeleteDocumentRequest, GetDocumentRequest, ListDocumentsRequest, SubscribeRequest,
};
use peat_test_kit::node::{Client, Node, put};
use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

/// Collections: one with values that are replaced, one with documents that merge, one with documents that are deleted
/// again.
pub const COLLECTIONS: [&str; 3] = ["tracks", "ferries", "parcels"];

/// Documents in each collection.
const DOCUMENTS: usize = 100;

/// Events that a short subscription reads.
const SHORT_SUBSCRIPTION: usize = 200;

/// Kinds of calls, and received events.
const KINDS: [&str; 7] = ["puts", "edits", "deletes", "reads", "lists", "short subscriptions", "events"];

fn index_of(kind: &str) -> usize {
    KINDS.iter().position(|known| *known == kind).unwrap()
}

type Counts = Arc<[AtomicUsize; KINDS.len()]>;

/// A running load.
pub struct Load {
    pub stop: CancellationToken,
    counts: Counts,
    workers: JoinSet<Result<(), ConnectError>>,
}

/// The number of calls of each kind.
#[derive(Debug)]
pub struct Calls([usize; KINDS.len()]);

impl fmt::Display for Calls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        KINDS.iter().zip(self.0).try_for_each(|(kind, count)| write!(f, "{count} {kind}, "))?;
        f.write_str("no errors")
    }
}

impl Load {
    pub fn start(a: &Node, b: &Node) -> Self {
        let mut load = Self { stop: CancellationToken::new(), counts: Arc::default(), workers: JoinSet::new() };
        for (index, client) in [a.client(), b.client()].into_iter().enumerate() {
            let own = move |n: usize| (2 * n + index) % DOCUMENTS;
            load.pace("puts", 10, client.clone(), move |client, n| async move {
                put(&client, "tracks", &own(n).to_string(), &report(n)).await
            });
            // Both nodes write all of these documents, each in its own field.
            load.pace("edits", 40, client.clone(), move |client, n| async move {
                let text = format!(r#"{{"name":"ferry","by-{index}":{n}}}"#);
                put(&client, "ferries", &(n % DOCUMENTS).to_string(), &text).await
            });
            load.pace("puts", 40, client.clone(), move |client, n| async move {
                put(&client, "parcels", &own(n).to_string(), &report(n)).await
            });
            load.pace("deletes", 60, client.clone(), move |client, n| async move {
                delete(&client, own(n + DOCUMENTS / 4)).await
            });
            load.pace("reads", 20, client.clone(), move |client, n| async move { read(&client, own(n)).await });
            load.pace("lists", 500, client.clone(), move |client, _| async move { list(&client).await });
            load.pace("short subscriptions", 1000, client.clone(), move |client, _| async move {
                watch(&client, SHORT_SUBSCRIPTION, &AtomicUsize::default()).await
            });
            load.subscribe(client);
        }
        load
    }

    /// Calls and events so far.
    pub fn done(&self) -> usize {
        self.counts.iter().map(|count| count.load(Ordering::Relaxed)).sum()
    }

    /// Stops the load. Returns the counts, or the first error.
    pub async fn finish(mut self) -> Result<Calls, ConnectError> {
        self.stop.cancel();
        while let Some(worker) = self.workers.join_next().await {
            worker.unwrap()?;
        }
        let calls: Vec<usize> = self.counts.iter().map(|count| count.load(Ordering::Relaxed)).collect();
        assert!(calls.iter().all(|count| *count > 0), "{calls:?}");
        Ok(Calls(calls.try_into().unwrap()))
    }

    /// Makes a call every `millis` milliseconds, or at once after one that takes longer.
    fn pace<F>(&mut self, kind: &str, millis: u64, client: Client, call: impl Fn(Client, usize) -> F + Send + 'static)
    where
        F: Future<Output = Result<(), ConnectError>> + Send,
    {
        let (stop, counts, index) = (self.stop.clone(), self.counts.clone(), index_of(kind));
        self.workers.spawn(async move {
            let mut ticks = tokio::time::interval(Duration::from_millis(millis));
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            for n in 0.. {
                if stop.run_until_cancelled(ticks.tick()).await.is_none() {
                    break;
                }
                call(client.clone(), n).await.inspect_err(|_| stop.cancel())?;
                counts[index].fetch_add(1, Ordering::Relaxed);
            }
            Ok(())
        });
    }

    /// Reads a subscription until the load stops.
    fn subscribe(&mut self, client: Client) {
        let (stop, counts) = (self.stop.clone(), self.counts.clone());
        self.workers.spawn(async move {
            let read = watch(&client, usize::MAX, &counts[index_of("events")]);
            stop.run_until_cancelled(read).await.unwrap_or(Ok(())).inspect_err(|_| stop.cancel())
        });
    }
}

async fn watch(client: &Client, events: usize, seen: &AtomicUsize) -> Result<(), ConnectError> {
    let mut stream = client.subscribe(SubscribeRequest::default()).await?;
    for _ in 0..events {
        if stream.message().await?.is_none() {
            return Err(ConnectError::internal("a subscription ended by itself"));
        }
        seen.fetch_add(1, Ordering::Relaxed);
    }
    Ok(())
}

async fn delete(client: &Client, id: usize) -> Result<(), ConnectError> {
    let request = DeleteDocumentRequest { collection: "parcels".into(), doc_id: id.to_string(), ..Default::default() };
    client.delete_document(request).await.map(drop)
}

async fn read(client: &Client, id: usize) -> Result<(), ConnectError> {
    let request = GetDocumentRequest { collection: "tracks".into(), doc_id: id.to_string(), ..Default::default() };
    client.get_document(request).await.map(drop)
}

async fn list(client: &Client) -> Result<(), ConnectError> {
    let request = ListDocumentsRequest { collection: "ferries".into(), ..Default::default() };
    client.list_documents(request).await.map(drop)
}
