//! Random edits of a PeatMesh with stores, restarts and deleted pods, under writes. A write that a store had is never
//! lost, and no other is lost without an Event.
//!
//! `PEAT_STORE_STEPS` sets how many steps there are, `PEAT_SEED` what happens.

use std::io::Write as _;

use anyhow::{Result, ensure};
use peat_cluster::wait_for;
use peat_tests::e2e::{
    Release, TIMEOUT,
    mesh::{Mesh, NAME},
};
use rand::{Rng as _, SeedableRng as _, rngs::StdRng};
use serde_json::{Value, json};

use super::chaos::{running_members, variable};
use super::persistence::{kubectl, patch, wait_until_gone};
use super::volumes;

const DEPLOYMENT: &str = "buoy";
const STORES: [&str; 3] = ["peat-store-coast-0", "peat-store-coast-1", "peat-store-coast-2"];

/// An acknowledged write.
#[derive(Debug)]
struct Write {
    id: String,
    was_on_a_store: bool,
    /// The number of Events about lost writes before it.
    events_before: usize,
}

#[tokio::test]
#[ignore = "long"]
async fn edits_and_faults_lose_no_write_silently() -> Result<()> {
    run(peat_cluster::seed(), variable("PEAT_STORE_STEPS")?.unwrap_or(10)).await
}

async fn run(seed: u64, steps: u64) -> Result<()> {
    let mut random = StdRng::seed_from_u64(seed);
    let (release, _guard) = Release::exclusive().await?;
    let mesh = Mesh::create(release, "edits").await?;
    let (namespace, claims) = (mesh.namespace.name(), STORES.map(|store| format!("data-{store}")));
    let volumes = volumes::provide(&release.cluster, namespace, &claims.each_ref().map(String::as_str)).await?;
    edit_and_wait(&mesh, json!({ "persistence": {} })).await?;
    mesh.deploy(namespace, DEPLOYMENT, 2).await?;
    let mut writes = Vec::new();
    for id in (0..steps).map(|step| step.to_string()) {
        let members = running_members(&mesh, namespace).await?;
        let (writer, events_before) = (&members[random.random::<u8>() as usize % members.len()], losses(&mesh).await?);
        // It fails if the pod was being deleted.
        if writer.put("soundings", &id, "{}").await.is_ok() {
            writes.push(Write { was_on_a_store: is_on_a_store(&mesh, &id).await, id, events_before });
        }
        disturb(&mesh, &mut random).await?;
    }

    let sound = json!({ "replicas": 1, "nodeSelector": null, "size": "1Gi" });
    edit_and_wait(&mesh, json!({ "persistence": sound, "sidecar": null })).await?;
    mesh.scale(namespace, DEPLOYMENT, 0).await?;
    wait_until_gone(&mesh, &format!("app={DEPLOYMENT}")).await?;
    let kept = kubectl(&mesh, &["exec", STORES[0], "--", "peat-node", "doc", "list", "soundings"]).await?;
    let lost: Vec<&Write> = writes.iter().filter(|write| kept.lines().all(|line| line != write.id)).collect();
    let (events, stored) = (losses(&mesh).await?, writes.iter().filter(|write| write.was_on_a_store).count());
    writeln!(std::io::stderr(), "{} writes, {stored} on a store, {} lost, {events} Events", writes.len(), lost.len())?;
    ensure!(stored > 0, "no store had a write, so the check is void");
    ensure!(lost.iter().all(|write| !write.was_on_a_store && write.events_before < events), "lost: {lost:?}");
    mesh.namespace.delete().await?;
    volumes::remove(&release.cluster, volumes).await
}

/// Makes one edit or fault, and does not wait for its effects.
async fn disturb(mesh: &Mesh, random: &mut StdRng) -> Result<()> {
    let delete = async |pods: &str| kubectl(mesh, &["delete", "pod", pods, "--wait=false", "--ignore-not-found"]).await;
    let spec = match random.random_range(0..12) {
        0..3 => json!({ "persistence": { "replicas": random.random_range(1..=3) } }),
        3 => json!({ "persistence": { "nodeSelector": random.random_bool(0.5).then(|| json!({ "pool": "gone" })) } }),
        4 => json!({ "persistence": { "size": format!("{}Mi", 512 << random.random_range(0..3)) } }),
        5 => {
            json!({ "persistence": { "resources": { "limits": { "memory": format!("{}Mi", random.random_range(256..300)) } } } })
        }
        6 => json!({ "sidecar": { "logLevel": if random.random_bool(0.5) { "warn" } else { "info" } } }),
        7 | 8 => return delete(STORES[random.random_range(..STORES.len())]).await.map(drop),
        9 | 10 => return delete(&format!("--selector=app={DEPLOYMENT}")).await.map(drop),
        _ => return mesh.release.restart_operator().await,
    };
    patch(mesh, &format!("peatmesh/{NAME}"), spec).await
}

/// Edits the spec, and waits until the status names no difference.
async fn edit_and_wait(mesh: &Mesh, spec: Value) -> Result<()> {
    patch(mesh, &format!("peatmesh/{NAME}"), spec).await?;
    wait_for(3 * TIMEOUT, "stores as in the spec", async || {
        let found = mesh.get().await.map_err(|error| format!("{error:#}"))?;
        let observed = found.status.as_ref().and_then(|status| status.observed_generation);
        match found.condition("Reconciling").or_else(|| found.condition("Stalled")) {
            None if observed == found.metadata.generation => Ok(()),
            difference => Err(format!("{difference:?}")),
        }
    })
    .await
}

async fn is_on_a_store(mesh: &Mesh, id: &str) -> bool {
    for store in STORES {
        if kubectl(mesh, &["exec", store, "--", "peat-node", "doc", "get", "soundings", id]).await.is_ok() {
            return true;
        }
    }
    false
}

async fn losses(mesh: &Mesh) -> Result<usize> {
    Ok(kubectl(mesh, &["get", "events", "--field-selector=reason=UnconfirmedWrites", "-o=name"]).await?.lines().count())
}
