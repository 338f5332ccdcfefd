//! Queries of stored documents: a prefix, a scan, and puts during scans.

use super::latency::Latencies;
use super::node::{Node, put};
use super::{Figure, Quantity, Report, document, load};
use anyhow::{Context as _, Result, ensure};
use connectrpc::client::SharedHttp2Connection;
use peat_proto::sidecar::peat::node::v1::{ListRequest, NodeClient, WatchRequest};
use peat_proto::sidecar::peat::sidecar::v1::{QueryEq, SubscriptionQuery};

/// Repetitions of scans, and of single calls; the figure is the median.
const SCANS: usize = 5;
const CALLS: usize = 200;

/// `collection` has `count` documents from `document-0` on, each with its number as `speed`.
pub(super) async fn measure(report: &mut Report, node: &Node, collection: &str, count: usize) -> Result<()> {
    let client = &node.node_client()?;
    let all = ListRequest { collection: collection.to_owned(), include_documents: true, ..Default::default() };
    // That document, and the ten whose numbers have one more digit.
    let prefix = &ListRequest { id_prefix: format!("document-{}", count / 10 - 1), ..all.clone() };
    let by_prefix = load::closed_loop(CALLS, 1, |_| async move {
        let found = client.list(prefix.clone()).await?.into_owned().documents.len();
        ensure!(found >= 11, "the prefix has {found} documents");
        Ok(())
    });
    let figure = Figure::new(format!("11 of {count} documents by prefix"), by_prefix.await?.latencies.percentile(50));
    report.add(figure.budget("≤ 2 ms", |ms, _| ms <= 2.0));

    let eq = QueryEq { field: "speed".to_owned(), value: "7".to_owned(), ..Default::default() };
    let query = &SubscriptionQuery { q: eq.into(), ..Default::default() };
    let scan = || scan_pages(client, &all, query);
    let rate = |times: Latencies| Quantity::per_second(count as f64 * 1e3 / times.percentile(50).value);
    let scanned = rate(load::closed_loop(SCANS, 1, |_| scan()).await?.latencies);
    let watched = rate(load::closed_loop(SCANS, 1, |_| read_snapshot(client, collection, query)).await?.latencies);
    report.add(Figure::new(format!("query of {count} documents"), scanned).against("the snapshot of a watch", watched));

    // The last put restores the document, since later steps count and compare documents.
    let writer = &node.client()?;
    let write = |n| async move { put(writer, collection, "document-0", &document::json(count * ((n + 1) % 2))).await };
    let alone = load::closed_loop(CALLS, 1, write).await?.latencies.percentile(50);
    let beside = tokio::select! {
        puts = load::closed_loop(CALLS, 1, write) => puts?.latencies.percentile(50),
        failed = load::closed_loop(usize::MAX, 1, |_| scan()) => return failed.map(drop),
    };
    report.add(Figure::new("put during queries, median", beside).against("without them", alone));
    Ok(())
}

/// Opens a watch and reads it up to the end of its snapshot.
async fn read_snapshot(
    client: &NodeClient<SharedHttp2Connection>,
    collection: &str,
    query: &SubscriptionQuery,
) -> Result<()> {
    let collections = vec![collection.to_owned()];
    let request = WatchRequest { collections, query: query.clone().into(), ..Default::default() };
    let mut events = client.watch(request).await?;
    while !events.message().await?.context("the watch ended")?.to_owned_message().snapshot_complete {}
    Ok(())
}

/// Reads all pages of a query, which must find exactly one document.
async fn scan_pages(
    client: &NodeClient<SharedHttp2Connection>,
    all: &ListRequest,
    query: &SubscriptionQuery,
) -> Result<()> {
    let mut request = ListRequest { query: query.clone().into(), ..all.clone() };
    let mut found = 0;
    loop {
        let page = client.list(request.clone()).await?.into_owned();
        found += page.documents.len();
        request.page_token = page.next_page_token;
        if request.page_token.is_empty() {
            ensure!(found == 1, "the query finds {found} documents");
            return Ok(());
        }
    }
}
