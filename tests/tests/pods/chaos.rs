//! Pods come and go while operator, API server and etcd are killed: nothing is lost, forgotten or held up.
//!
//! `PEAT_CHAOS_SECS` sets how long, `PEAT_SEED` what happens.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use k8s_openapi::api::core::v1::Pod;
use kube::{
    ResourceExt,
    api::{Api, ListParams, PostParams},
};
use peat_cluster::wait_for;
use peat_crds::PeatPeer;
use peat_tests::e2e::{
    NAMESPACE, Release, SELECTOR, TIMEOUT,
    mesh::{self, Mesh},
    pod::Member,
};
use rand::{Rng as _, SeedableRng as _, rngs::StdRng};
use serde_json::json;

const DEPLOYMENT: &str = "buoy";
/// Without a webhook in its way, an API server creates a pod in milliseconds. Wide, because the machine may be busy.
const CREATION_LIMIT: Duration = Duration::from_secs(2);
/// PeatPeers of deleted pods are gone after this time.
const STALE_LIMIT: Duration = Duration::from_secs(3);

#[tokio::test]
#[ignore = "long"]
async fn mesh_survives_kills_of_everything_around_it() -> Result<()> {
    run(peat_cluster::seed(), Duration::from_secs(variable("PEAT_CHAOS_SECS")?.unwrap_or(30))).await
}

pub(crate) fn variable(name: &str) -> Result<Option<u64>> {
    std::env::var(name).ok().map(|value| value.parse().with_context(|| format!("{name}={value}"))).transpose()
}

async fn run(seed: u64, duration: Duration) -> Result<()> {
    let mut random = StdRng::seed_from_u64(seed);
    let (release, _guard) = Release::exclusive().await?;
    let mesh = Mesh::create(release, "chaos").await?;
    let namespace = mesh.namespace.name();
    let mut members = mesh.deploy(namespace, DEPLOYMENT, 3).await?;
    let (mut documents, end) = (Vec::new(), Instant::now() + duration);
    for document in (0..).map(|number: u32| number.to_string()) {
        if Instant::now() >= end {
            break;
        }
        let writer = members.remove(random.random_range(..members.len()));
        // It fails if the pod was being deleted.
        if writer.put("soundings", &document, "{}").await.is_ok() {
            documents.push(document);
        }
        match random.random_range(0..5) {
            0 => release.cluster.restart_control_plane().await?,
            1 => kill_operator(release).await?,
            // The pod that has just written: it must hand its document over before it ends. Never the last member, whose
            // documents nobody else has.
            2 if !members.is_empty() => delete_pod(release, &writer).await?,
            _ => {
                let replicas = format!("--replicas={}", random.random_range(2..=4));
                release.cluster.kubectl(["scale", "deployment", DEPLOYMENT, "-n", namespace, &replicas]).await?;
            }
        }
        check_plain_pod_is_not_delayed(release, namespace).await?;
        members = running_members(&mesh, namespace).await?;
    }
    ensure!(!documents.is_empty(), "no document was written");
    let members = mesh.scale(namespace, DEPLOYMENT, 3).await?;
    check_peers(release, namespace, &members).await?;
    for member in &members {
        let expected = documents.len();
        wait_for(TIMEOUT, &format!("{expected} documents in {}", member.name), async || {
            let state = async |args: &[&str]| member.peat_node(args).await.map_err(|error| format!("{error:#}"));
            let found = state(&["doc", "list", "soundings"]).await?;
            let missing = documents.iter().filter(|document| !found.lines().any(|line| line == *document)).count();
            if missing == 0 { Ok(()) } else { Err(format!("{missing} missing; {}", state(&["status"]).await?)) }
        })
        .await?;
    }
    Ok(())
}

async fn kill_operator(release: &Release) -> Result<()> {
    let force = ["--force", "--grace-period=0", "--wait=false"];
    release.cluster.kubectl(["delete", "pod", "-n", NAMESPACE, "-l", SELECTOR].into_iter().chain(force)).await?;
    Ok(())
}

async fn delete_pod(release: &Release, member: &Member) -> Result<()> {
    release.cluster.kubectl(["delete", "pod", &member.name, "-n", &member.namespace, "--wait=false"]).await?;
    Ok(())
}

/// At least one pod that has joined, whatever else is under way.
pub(crate) async fn running_members(mesh: &Mesh, namespace: &str) -> Result<Vec<Member>> {
    wait_for(TIMEOUT, "a member", async || match mesh.members(namespace, DEPLOYMENT).await {
        Ok(members) if members.is_empty() => Err("none".to_owned()),
        Ok(members) => Ok(members),
        Err(error) => Err(format!("{error:#}")),
    })
    .await
}

/// Creates a pod without the annotation, as far as admission, while the webhook may be down.
async fn check_plain_pod_is_not_delayed(release: &Release, namespace: &str) -> Result<()> {
    let pod: Pod = serde_json::from_value(json!({
        "metadata": { "name": "gull" },
        "spec": mesh::job_pod_spec(&["--version"]),
    }))?;
    let pods: Api<Pod> = Api::namespaced(release.client().await?, namespace);
    let start = Instant::now();
    pods.create(&PostParams { dry_run: true, ..Default::default() }, &pod).await?;
    ensure!(start.elapsed() < CREATION_LIMIT, "a pod without annotation was delayed by {:?}", start.elapsed());
    Ok(())
}

/// The PeatPeers are those of `members`, and no others.
async fn check_peers(release: &Release, namespace: &str, members: &[Member]) -> Result<()> {
    let peers: Api<PeatPeer> = Api::namespaced(release.client().await?, namespace);
    let expected: BTreeSet<&str> = members.iter().map(|member| member.uid.as_str()).collect();
    wait_for(STALE_LIMIT, "the PeatPeers of deleted pods to be gone", async || {
        let found = peers.list(&ListParams::default()).await.map_err(|error| error.to_string())?.items;
        let pods = found.iter().filter_map(|peer| Some(peer.spec.pod_ref.as_ref()?.uid.as_str()));
        if pods.collect::<BTreeSet<_>>() == expected {
            Ok(())
        } else {
            Err(found.iter().map(ResourceExt::name_any).collect::<Vec<_>>().join(", "))
        }
    })
    .await
}
