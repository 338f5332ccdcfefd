//! An administrator makes one mistake after another, and undoes each at the hub alone. Every site returns, and a revoked
//! one never does. `PEAT_SEED` sets their order, and which sites are offline.
//!
//! Fields that replace the stores, such as `spec.join`, are left out, because no kubelet runs here.

use anyhow::{Context as _, Result};
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;
use kube::api::{Api, PostParams};
use peat_crds::{PeatMesh, PeatPeer};
use peat_tests::envtest::operator::NAMESPACE;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{Rng as _, SeedableRng as _};
use serde_json::{Value, json};

use super::place::{MESH, Place, crosses, wait_for_log, wait_for_notice};

const SITES: [&str; 2] = ["aurora", "borealis"];

#[derive(Debug)]
enum Mistake {
    Mesh(Value),
    /// A merge patch of the spec of each site.
    Sites(Value),
    DeleteSites,
    /// Git has the manifests from before the revocation.
    OldManifests,
    /// So has a backup, which also has the CA with its ledger.
    Restore,
}

/// The objects from before the revocation.
struct Backup {
    stolen: PeatPeer,
    authority: Secret,
}

/// `address`: one at which nothing answers. `key`: one that no site has.
fn mistakes(address: &str, key: &str) -> Vec<Mistake> {
    let of_mesh = [
        json!({ "expose": null }),
        json!({ "expose": { "addresses": [address] } }),
        json!({ "expose": { "standbyAddresses": [address] } }),
        json!({ "exchange": { "send": ["log"], "receive": ["log"] } }),
        json!({ "exchange": { "local": ["logs"] } }),
        json!({ "identity": { "siteCertificateTTL": "1h" } }),
        json!({ "paused": true }),
        json!({ "podRights": [{ "namespace": "*" }] }),
        json!({ "sites": { "budget": "0k" } }),
        json!({ "sites": { "revoked": [key] } }),
    ];
    let of_sites = [
        json!({ "site": { "budget": "0k" } }),
        json!({ "site": { "key": key, "invitation": null } }),
        json!({ "site": { "invitation": { "notAfter": "2001-01-01T00:00:00Z" } } }),
        json!({ "site": { "invitation": { "count": 3 } } }),
        json!({ "site": { "mayOrder": true } }),
        json!({ "site": { "member": true } }),
        json!({ "site": { "read": ["*"] } }),
        json!({ "site": { "renewal": 7 } }),
        json!({ "site": { "type": "Cluster" } }),
    ];
    let edits = of_mesh.map(Mistake::Mesh).into_iter().chain(of_sites.map(Mistake::Sites));
    edits.chain([Mistake::DeleteSites, Mistake::OldManifests, Mistake::Restore]).collect()
}

/// Gives the PeatPeer the spec of `saved`, whether it exists or not.
async fn restore_peer(hub: &Place<'_>, name: &str, saved: &PeatPeer) -> Result<()> {
    match hub.api::<PeatPeer>().get_opt(name).await? {
        Some(_) => replace_spec(hub, &format!("peatpeer/{name}"), json!(saved.spec)).await,
        None => {
            Ok(hub.api().create(&PostParams::default(), &PeatPeer::new(name, saved.spec.clone())).await.map(drop)?)
        }
    }
}

fn secrets(hub: &Place<'_>) -> Api<Secret> {
    Api::namespaced(hub.client.clone(), NAMESPACE)
}

async fn replace_spec(hub: &Place<'_>, object: &str, spec: Value) -> Result<()> {
    let patch = json!([{ "op": "replace", "path": "/spec", "value": spec }]).to_string();
    hub.kubectl(&["patch", object, "--type=json", "-p", &patch]).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn every_site_returns_after_each_mistake_is_undone() -> Result<()> {
    let seed = std::env::var("PEAT_SEED").map_or(Ok(1), |text| text.parse())?;
    let mut rng = StdRng::seed_from_u64(seed);
    let (hub, [gateway]) = Place::hub(json!({ "profile": "Production" })).await?;
    let mut stolen = hub.machine("stolen", &[]).await?;
    crosses(&stolen, &gateway, "stolen:before").await?;
    let mut sites = Vec::new();
    for name in SITES {
        let node = hub.machine(name, &[]).await?;
        crosses(&node, &gateway, &format!("{name}:before")).await?;
        sites.push((name, node, hub.api::<PeatPeer>().get(name).await?));
    }
    let authority = hub.kubectl(&["get", "peatmesh", MESH, "-o=jsonpath=peat-authority-{.metadata.uid}"]).await?;
    let backup = Backup { stolen: hub.api().get("stolen").await?, authority: secrets(&hub).get(&authority).await? };
    hub.peat(&["revoke", "stolen", "--yes"]).await?;
    wait_for_log(&stolen, "has revoked this key").await?;
    stolen.put("logs", "stolen:after", "{}").await;
    let mesh: PeatMesh = hub.api().get(MESH).await?;

    let silent = std::net::UdpSocket::bind("127.0.0.1:0")?;
    let mut mistakes = mistakes(&silent.local_addr()?.to_string(), &peat_test_kit::node::Node::prepare(&[]).id);
    mistakes.shuffle(&mut rng);
    for (step, mistake) in mistakes.iter().enumerate() {
        let misses_mistake: [bool; SITES.len()] = rng.random();
        eprintln!("seed {seed}, step {step}: {mistake:?}; offline: {misses_mistake:?}");
        for ((_, node, _), _) in sites.iter_mut().zip(misses_mistake).filter(|(_, is_offline)| *is_offline) {
            node.kill();
        }
        make(&hub, mistake, &backup).await?;
        // Its pauses between attempts have grown long.
        stolen.kill();
        stolen.start(&[]).await;
        // The gateway has the mistake once it has a later edit.
        let mark = format!("step-{step}-made");
        hub.patch(json!({ "sites": { "shared": [mark] } })).await?;
        wait_for_notice(&gateway, &mark).await?;

        // The sites swap: those that may have seen the mistake miss its correction.
        for ((_, node, _), was_offline) in sites.iter_mut().zip(misses_mistake) {
            if was_offline { node.start(&[]).await } else { node.kill() }
        }
        replace_spec(&hub, &format!("peatmesh/{MESH}"), json!(mesh.spec)).await?;
        for (name, _, saved) in &sites {
            restore_peer(&hub, name, saved).await?;
        }
        if matches!(mistake, Mistake::Restore) {
            // The gateway has reported the later suspensions to the operator. Only an administrator can confirm those sites.
            hub.wait_for_site("stolen", "Revoked").await?;
            hub.peat(&[&["resume"], &SITES[..]].concat()).await?;
        }
        for ((name, node, _), was_offline) in sites.iter_mut().zip(misses_mistake) {
            if !was_offline {
                node.start(&[]).await;
            }
            let both_ways = async {
                crosses(node, &gateway, &format!("{name}:{step}")).await?;
                crosses(&gateway, node, &format!("all:{name}-{step}")).await
            };
            both_ways.await.with_context(|| format!("{name} after {mistake:?}"))?;
        }
        assert_eq!(gateway.get("logs", "stolen:after").await, None, "after {mistake:?}");
    }
    hub.namespace.delete().await
}

async fn make(hub: &Place<'_>, mistake: &Mistake, backup: &Backup) -> Result<()> {
    match mistake {
        Mistake::Mesh(spec) => hub.patch(spec.clone()).await,
        Mistake::Sites(spec) => {
            let patch = json!({ "spec": spec }).to_string();
            hub.kubectl(&[&["patch", "peatpeer", "--type=merge", "-p", &patch], &SITES[..]].concat()).await.map(drop)
        }
        Mistake::DeleteSites => hub.kubectl(&[&["delete", "peatpeer"], &SITES[..]].concat()).await.map(drop),
        Mistake::OldManifests => {
            hub.patch(json!({ "sites": null })).await?;
            restore_peer(hub, "stolen", &backup.stolen).await
        }
        Mistake::Restore => {
            hub.patch(json!({ "sites": null })).await?;
            let mut authority = backup.authority.clone();
            authority.metadata.resource_version = None;
            secrets(hub).replace(&authority.name_any(), &PostParams::default(), &authority).await?;
            restore_peer(hub, "stolen", &backup.stolen).await
        }
    }
}
