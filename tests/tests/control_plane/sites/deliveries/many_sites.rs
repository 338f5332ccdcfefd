//! A rollout to many clusters. The test is the hub's store, and plays the sites. `make test-long` has 1,000.

use std::io::Write as _;
use std::time::Instant;

use anyhow::{Context as _, Result};
use futures::{StreamExt as _, TryStreamExt as _};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{ListParams, PostParams, WatchParams};
use peat_cluster::{wait_for, wait_for_object};
use peat_crds::{PeatDelivery, PeatPeer};
use peat_delivery::link::{Resolved, Tasks, Update};
use peat_delivery::{Order, Phase, Report, Statement as _, sign};
use peat_federation::{Lineage, SecretKey, Signer as _};
use peat_proto::membership::{Deliveries, LinkState, StorageState, join_request, join_response};
use peat_tests::envtest::Harness;
use peat_tests::envtest::pods::unique_ip;
use serde_json::{Value, json};

use super::super::place::TIMEOUT;

#[tokio::test(flavor = "multi_thread")]
async fn status_stays_small_and_is_written_once_a_second_at_most() -> Result<()> {
    let count: usize = std::env::var("PEAT_DELIVERY_SITES").map_or(Ok(30), |count| count.parse())?;
    let harness = Harness::start("many").await?;
    let spec = json!({ "profile": "Production", "persistence": { "replicas": 1 }, "registry": {} });
    let mesh = harness.create_ready_mesh("coast", spec).await?;
    let key = |site: &str| SecretKey::from_seed(format!("{site:>32}").as_bytes()).context("no key");
    let (peers, params) = (harness.api::<PeatPeer>(), PostParams::default());
    for name in (0..count).map(|index| format!("container-ship-{index}")) {
        let site = json!({ "type": "Cluster", "key": hex::encode(key(&name)?.key()) });
        let spec = json!({ "type": "Site", "meshRef": { "namespace": harness.namespace.name(), "name": "coast" }, "site": site });
        peers.create(&params, &PeatPeer::new(&name, serde_json::from_value(spec)?)).await?;
    }
    let counts = async |holds: fn(&PeatPeer) -> bool| {
        let found = peers.list(&ListParams::default()).await.map_err(|error| error.to_string())?;
        Some(found.iter().filter(|peer| holds(peer)).count())
            .filter(|it| *it != count)
            .map_or(Ok(()), |it| Err(it.to_string()))
    };
    wait_for(TIMEOUT, "certificates", async || {
        counts(|it| it.status.as_ref().is_some_and(|it| it.site.is_some())).await
    })
    .await?;
    wait_for_object(TIMEOUT, "the store", &harness.api::<Pod>(), "peat-store-coast-0", |_| true).await?;
    let ip = unique_ip();
    let pod = harness.set_pod_ip("peat-store-coast-0", ip).await?;
    let mut stream = harness.node(&mesh, &pod, ip).await?.join_with_retry().await?.stream;
    let storage = Some(StorageState { synced: true, ..StorageState::default() });
    stream.send(join_request::Message::Link(LinkState { storage, ..LinkState::default() })).await;

    let spec = json!({ "meshRef": { "name": "coast" }, "artifact": "apps/web:1", "sites": {} });
    let deliveries = harness.api::<PeatDelivery>();
    let created = deliveries.create(&params, &PeatDelivery::new("web", serde_json::from_value(spec)?)).await?;
    let (mut update, mut reports, began) = (Update { begins: true, ..Update::default() }, Vec::new(), Instant::now());
    wait_for(3 * TIMEOUT, "the rollout", async || {
        let round = async {
            update.documents = reports.split_off(reports.len().saturating_sub(50));
            update.is_complete = true;
            let json = serde_json::to_vec(&std::mem::take(&mut update))?;
            stream.send(join_request::Message::Deliveries(Deliveries { json })).await;
            let answer =
                |it: &_| if let join_response::Message::Deliveries(it) = it { Some(it.json.clone()) } else { None };
            let tasks: Tasks = serde_json::from_slice(&stream.receive_until(TIMEOUT, answer).await?)?;
            let resolved = Resolved { lock: "0".repeat(64), digests: vec!["1".repeat(64)], size: 1 };
            update.resolved = tasks.resolve.into_keys().map(|key| (key, Ok(resolved.clone()))).collect();
            for (_, json) in tasks.writes {
                let order: Order =
                    serde_json::from_str(serde_json::from_str::<Value>(&json)?["body"].as_str().unwrap_or_default())?;
                let report = Report {
                    release: order.newest().context("no release")?.id.clone(),
                    phase: if order.live.is_some() { Phase::Ready } else { Phase::Staged },
                    at: order.generation / 1000,
                    soaked: true,
                    site: order.site,
                    delivery: order.delivery,
                    generation: order.generation,
                    serving: order.live,
                    ..Report::default()
                };
                let key = key(&report.site)?;
                reports.insert(0, (report.id().to_string(), Some(sign(&report, &Lineage::new(key.key()), &key))));
            }
            anyhow::Ok(deliveries.get("web").await?.status.and_then(|status| status.sites))
        };
        let sites = round.await.map_err(|error| format!("{error:#}"))?;
        if sites != Some(format!("{count}/{count}")) {
            return Err(format!("{sites:?}"));
        }
        counts(|it| it.status.iter().flat_map(|it| &it.deliveries).any(|it| it.state == "Ready")).await
    })
    .await?;

    let (seconds, version) = (began.elapsed().as_secs(), created.metadata.resource_version.unwrap_or_default());
    let watch = deliveries.watch(&WatchParams::default().timeout(1).disable_bookmarks(), &version).await?;
    let versions: Vec<_> = watch.boxed().try_collect().await?;
    let largest = versions.iter().map(|version| json!(version).to_string().len()).max().unwrap_or_default();
    writeln!(std::io::stderr(), "{count} sites: {} writes in {seconds} s, at most {largest} bytes", versions.len())?;
    // The leader may have written once before the store was known.
    assert!((3..=seconds + 2).contains(&(versions.len() as u64)) && largest < 100_000);
    assert_eq!(deliveries.get("web").await?.condition("Ready").map(|it| it.status.as_str()), Some("True"));
    harness.namespace.delete().await
}
