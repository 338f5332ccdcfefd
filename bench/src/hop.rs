//! Replication between two nodes on this machine: single documents and bursts.

use super::latency::{Latencies, millis};
use super::load;
use super::node::{Client, Node, NodeConfig, put};
use super::{Figure, Plan, Quantity, Report, disk, document, quic};
use anyhow::{Context as _, Result, ensure};
use peat_proto::sidecar::peat::sidecar::v1::{ListDocumentsRequest, SubscribeRequest};
use std::collections::HashSet;
use std::time::{Duration, Instant};

/// A burst that takes longer has failed.
const TIMEOUT: Duration = Duration::from_secs(120);
/// Hops before the measured ones.
pub(super) const WARM_UP: usize = 100;
/// Concurrent callers of a burst.
const IN_FLIGHT: usize = 64;

pub(super) async fn measure(plan: &Plan, report: &mut Report) -> Result<()> {
    let ping = quic::ping_pong(plan.sizes.hops).await?;
    let round_trip = ping.percentile(50);
    report.add(Figure::new("limit: QUIC ping-pong of 350 bytes, p50", round_trip).note(ping.summary()));
    let floor = Quantity::millis(2.0 * disk::sync_time(&plan.folder)?.value + round_trip.value / 2.0);
    let config_a = NodeConfig::new(&plan.node, &plan.folder)?;
    let config_b = NodeConfig::new(&plan.node, &plan.folder)?;
    let a = Node::start(&config_a, &[]).await?;
    let b = Node::start(&config_b, &[&config_a]).await?;
    b.wait_for_metric("peat_node_peers_connected", 1.0, TIMEOUT).await?;
    let from = a.client()?;
    let to = b.client()?;
    for (kind, collection) in [("latest", "tracks"), ("full", "hops")] {
        let hops = hops(&from, &to, collection, plan.sizes.hops).await?;
        let [p50, p99] = [50, 99].map(|percent| {
            Figure::new(format!("one hop, put to visible, {kind}, p{percent}"), hops.percentile(percent))
        });
        report.add(
            p50.against("two syncs and half a ping-pong", floor).budget("≤ 1.5 × these", |_, ratio| ratio <= 1.5),
        );
        report.add(p99.against("ping-pong", ping.percentile(99)).budget("≤ 5 ms", |ms, _| ms <= 5.0));
    }
    for &count in &plan.sizes.bursts {
        let (puts, all) = burst(&from, &to, &format!("burst-{count}"), count).await?;
        let allowed = puts.mul_f64(1.2) + Duration::from_millis(500);
        report.add(
            Figure::new(
                format!("burst of {count} puts, full, until all are on the peer"),
                Quantity::millis(millis(all)),
            )
            .against("the puts", Quantity::millis(millis(puts)))
            .budget("≤ 1.2 × the puts + 0.5 s", |ms, _| ms <= millis(allowed)),
        );
    }
    Ok(())
}

/// Puts one document at a time on `from`. A hop takes from before the put to the document's event on `to`.
pub(super) async fn hops(from: &Client, to: &Client, collection: &str, count: usize) -> Result<Latencies> {
    let request = SubscribeRequest { collections: vec![collection.to_owned()], ..Default::default() };
    let mut events = to.subscribe(request).await?;
    let mut latencies = Vec::with_capacity(count);
    for n in 0..WARM_UP + count {
        let id = n.to_string();
        let json = document::json(n);
        let started = Instant::now();
        let visible = async {
            let event = events.message().await?.context("the subscription ended")?;
            let took = started.elapsed();
            let found = event.to_owned_message().doc_id;
            ensure!(found == id, "expected the event of {id}, got that of {found}");
            Ok(took)
        };
        // The event may arrive before the response of the put.
        let ((), took) = tokio::try_join!(put(from, collection, &id, &json), visible)?;
        if n >= WARM_UP {
            latencies.push(took);
        }
    }
    Ok(Latencies::of(latencies))
}

/// Puts `count` documents on `from`. Returns the time of the puts, and the time until `to` has sent an event for every
/// document. Fails unless `to` lists all of them.
pub(super) async fn burst(from: &Client, to: &Client, collection: &str, count: usize) -> Result<(Duration, Duration)> {
    let request = SubscribeRequest { collections: vec![collection.to_owned()], ..Default::default() };
    let mut events = to.subscribe(request).await?;
    let started = Instant::now();
    let arrived = async {
        let mut seen = HashSet::with_capacity(count);
        while seen.len() < count {
            let event = events.message().await?.context("the subscription ended")?;
            seen.insert(event.to_owned_message().doc_id);
        }
        Ok(started.elapsed())
    };
    let puts =
        load::closed_loop(count, IN_FLIGHT, async |n| put(from, collection, &n.to_string(), &document::json(n)).await);
    let (puts, all) = tokio::time::timeout(TIMEOUT, async { tokio::try_join!(puts, arrived) })
        .await
        .with_context(|| format!("the burst of {count} did not arrive within {TIMEOUT:?}"))??;
    let request = ListDocumentsRequest { collection: collection.to_owned(), ..Default::default() };
    let found = to.list_documents(request).await?.into_owned().doc_ids.len();
    ensure!(found == count, "the peer lists {found} of {count} documents");
    Ok((puts.took, all))
}
