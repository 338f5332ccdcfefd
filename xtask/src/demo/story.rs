//! The steps of the demo once its pods run: the mesh, a document that reaches every pod, and a new pod that catches up.

use std::time::{Duration, Instant, UNIX_EPOCH};

use anyhow::{Context as _, Result};
use peat_cluster::{Cluster, wait_for};

use super::{READY_TIMEOUT, headline, pods::Pod, print};

/// Pods of the Deployment `lighthouse`, before the demo scales it up.
const LIGHTHOUSES: usize = 2;
/// Documents arrive within milliseconds; after this time the demo gives up.
const SYNC_TIMEOUT: Duration = Duration::from_secs(30);
const COLLECTION: &str = "sightings";
/// In seconds.
const HALF_A_DAY: f64 = 43_200.0;

/// Shows every step.
pub(super) async fn run(cluster: &Cluster) -> Result<()> {
    let members = show_mesh(cluster).await?;
    show_document(cluster, &members).await?;
    show_new_pod(cluster, &members).await?;
    show_pod_without_annotation(cluster).await
}

/// Waits until the pods of both Deployments are connected, and prints the custom resources.
async fn show_mesh(cluster: &Cluster) -> Result<Vec<Pod>> {
    headline("the pods of the mesh")?;
    // An earlier run of the demo left one more.
    scale(cluster, LIGHTHOUSES).await?;
    let mut last_progress = String::new();
    let members = wait_for(READY_TIMEOUT, "three pods in the mesh", async || {
        let members = members(cluster).await.map_err(describe)?;
        let registered = count_registered(cluster).await.map_err(describe)?;
        let progress = format!("{} of 3 pods ready, {registered} registered", members.len());
        if progress != last_progress {
            print(&format!("   {progress}")).map_err(|error| error.to_string())?;
            last_progress.clone_from(&progress);
        }
        if members.len() == 3 && registered == 3 { Ok(members) } else { Err(progress) }
    })
    .await?;
    // Each is connected to the others and to the store.
    for member in &members {
        wait_for_peers(cluster, member, members.len()).await?;
    }
    print("\n$ kubectl get peatmeshes,peatpeers -A -o wide")?;
    print(&cluster.kubectl(["get", "peatmeshes,peatpeers", "-A", "-o=wide"]).await?)?;
    Ok(members)
}

async fn scale(cluster: &Cluster, replicas: usize) -> Result<()> {
    let replicas = format!("--replicas={replicas}");
    cluster.kubectl(["scale", "deployment/lighthouse", "-n", "harbour", &replicas]).await?;
    Ok(())
}

async fn members(cluster: &Cluster) -> Result<Vec<Pod>> {
    let lighthouses = Pod::list_ready(cluster, "harbour", "lighthouse").await?;
    Ok([lighthouses, Pod::list_ready(cluster, "fleet", "ferry").await?].concat())
}

/// The number of sidecars that have joined.
async fn count_registered(cluster: &Cluster) -> Result<usize> {
    let args = ["get", "peatmesh/coast", "-n", "harbour", "-o=jsonpath={.status.peers.registered}"];
    Ok(cluster.kubectl(args).await?.trim().parse()?)
}

async fn wait_for_peers(cluster: &Cluster, pod: &Pod, count: usize) -> Result<()> {
    let condition = format!("{pod} to be connected");
    let connected = wait_for(SYNC_TIMEOUT, &condition, async || {
        let peers = pod.peat_node(cluster, &["peers", "--output=json"]).await.map_err(describe)?;
        let connected = peers.lines().filter(|line| !line.trim().is_empty()).count();
        if connected >= count { Ok(()) } else { Err(format!("{connected} connections")) }
    });
    connected.await
}

/// Writes a document in the first pod and reads it in the others.
async fn show_document(cluster: &Cluster, members: &[Pod]) -> Result<()> {
    let (writer, readers) = members.split_first().context("no pods")?;
    headline(&format!("a document, written in {writer} and read in the others"))?;
    // Each run has its own id, because the logs still have the lines of earlier runs.
    let id = UNIX_EPOCH.elapsed().context("read the clock")?.as_secs().to_string();
    let document = format!(r#"{{"ship":"Aurora","position":{{"lat":59.9,"lon":10.7}},"run":"{id}"}}"#);
    let Pod { namespace, name } = writer;
    print(&format!("$ kubectl exec -n {namespace} {name} -c app -- peat-node doc put {COLLECTION} {id} '{document}'"))?;
    let start = Instant::now();
    print(&format!("   {}", writer.peat_node(cluster, &["doc", "put", COLLECTION, &id, &document]).await?))?;
    for reader in readers {
        let document = wait_for(SYNC_TIMEOUT, &format!("the document in {reader}"), async || {
            reader.peat_node(cluster, &["doc", "get", COLLECTION, &id]).await.map_err(describe)
        })
        .await?;
        print(&format!("   {reader} reads {document}"))?;
    }
    let commands = readers.len() + 1;
    let duration = start.elapsed().as_millis();
    print(&format!("   these {commands} kubectl commands took {duration} ms"))?;
    let text = format!("{COLLECTION}/{id}");
    let written = wait_for_log(cluster, writer, &text).await?;
    for reader in readers {
        let seconds = wait_for_log(cluster, reader, &text).await? - written;
        // The day may end in between.
        let delay = ((seconds + HALF_A_DAY).rem_euclid(2.0 * HALF_A_DAY) - HALF_A_DAY) * 1e3;
        print(&format!("   by its log, the application in {reader} got it {delay:.1} ms after the one in {writer}"))?;
    }
    Ok(())
}

async fn wait_for_log(cluster: &Cluster, pod: &Pod, text: &str) -> Result<f64> {
    let condition = format!("{text} in the log of {pod}");
    let logged = wait_for(SYNC_TIMEOUT, &condition, async || {
        let time = pod.logged_at(cluster, text).await.map_err(describe)?;
        time.ok_or_else(|| "not there yet".to_owned())
    });
    logged.await
}

/// Adds a pod and waits until it has every document that was written before.
async fn show_new_pod(cluster: &Cluster, members: &[Pod]) -> Result<()> {
    let replicas = LIGHTHOUSES + 1;
    headline(&format!("kubectl scale deployment/lighthouse -n harbour --replicas={replicas}: a new pod catches up"))?;
    let start = Instant::now();
    scale(cluster, replicas).await?;
    let new = wait_for(READY_TIMEOUT, "the new pod", async || {
        let pods = Pod::list_ready(cluster, "harbour", "lighthouse").await.map_err(describe)?;
        pods.into_iter().find(|pod| !members.contains(pod)).ok_or_else(|| "not ready yet".to_owned())
    })
    .await?;
    print(&format!("   {new} is ready after {:.1} s", start.elapsed().as_secs_f64()))?;
    let first = members.first().context("no pods")?;
    let expected = first.peat_node(cluster, &["doc", "list", COLLECTION]).await?;
    wait_for(SYNC_TIMEOUT, "the new pod to catch up", async || {
        let documents = new.peat_node(cluster, &["doc", "list", COLLECTION]).await.map_err(describe)?;
        if documents == expected { Ok(()) } else { Err(format!("{} documents", documents.lines().count())) }
    })
    .await?;
    let count = expected.lines().count();
    let seconds = start.elapsed().as_secs_f64();
    print(&format!("   {seconds:.1} s after the command it has all {count} documents of {first}"))
}

async fn show_pod_without_annotation(cluster: &Cluster) -> Result<()> {
    headline("a pod without the annotation is not changed")?;
    let format = "-o=jsonpath=containers: {.spec.containers[*].name}, init containers: {.spec.initContainers[*].name}";
    print(&format!("   fleet/gull has {}", cluster.kubectl(["get", "pod", "gull", "-n", "fleet", format]).await?))
}

/// The state that [`wait_for`] reports after a timeout.
fn describe(error: anyhow::Error) -> String {
    format!("{error:#}")
}
