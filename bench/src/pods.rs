//! Real pods: the time from creation to the first synced document, and the memory of a sidecar.
//!
//! The clock starts before the request that creates the pod. It stops at the container runtime's timestamp of the line
//! in which the application prints the document. For comparison, a pod without a sidecar prints a line.

use super::latency::Latencies;
use super::{Figure, Plan, Quantity, Report, process};
use anyhow::{Context as _, Result};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Api, DeleteParams, LogParams, PostParams};
use peat_cluster::{ClusterId, Flavor, Unsupported, wait_for};
use peat_crds::names::annotation;
use peat_tests::e2e::Release;
use peat_tests::e2e::mesh::{self, Mesh};
use serde_json::{Value, json};
use std::time::Duration;

/// The cluster's name, different from those of the demo and the suites.
const CLUSTER: &str = "bench";
const TIMEOUT: Duration = Duration::from_secs(120);
const COLLECTION: &str = "sightings";
const WORK: &str = "pod created to first synced document, memory of a sidecar";

pub(super) async fn measure(plan: &Plan, report: &mut Report) -> Result<()> {
    if plan.quick {
        report.leave_out(WORK, "--quick");
        return Ok(());
    }
    let id = ClusterId::new(CLUSTER)?;
    // Removes the cluster of a crashed run.
    id.down().await?;
    let measured = match id.up(Flavor::Local).await {
        Ok(cluster) => measure_on(cluster, plan, report).await,
        Err(error) => leave_out_unsupported(error, report),
    };
    id.down().await.context("take the cluster down")?;
    measured
}

/// Leaves the group out if this machine cannot run nodes. Other errors are returned.
fn leave_out_unsupported(error: anyhow::Error, report: &mut Report) -> Result<()> {
    let unsupported = error.downcast::<Unsupported>().context("bring up the cluster")?;
    report.leave_out(WORK, unsupported.to_string());
    Ok(())
}

async fn measure_on(cluster: peat_cluster::Cluster, plan: &Plan, report: &mut Report) -> Result<()> {
    for image in ["peat-operator.tar", "peat-node.tar"] {
        cluster.load_image(&plan.images.join(image)).await?;
    }
    // Like the release of the suites, it lives as long as the process.
    let release: &'static Release = Box::leak(Box::new(Release { cluster }));
    release.install().await?;
    let mesh = Mesh::create(release, "bench").await?;
    let namespace = mesh.namespace.name().to_owned();
    let members = mesh.deploy(&namespace, "lighthouse", 1).await?;
    let writer = members.first().context("the mesh has no member")?;
    writer.put(COLLECTION, "aurora", r#"{"lat":59.9}"#).await?;
    let pods: Api<Pod> = Api::namespaced(release.client().await?, &namespace);
    let mut joined = Vec::new();
    let mut bare = Vec::new();
    for n in 0..plan.sizes.pods {
        bare.push(first_line(&pods, &pod(&format!("gull-{n}"), &["--version"], None), "peat-node").await?);
        let member = pod(&format!("ferry-{n}"), &["doc", "watch", "--collection", COLLECTION], Some(mesh::NAME));
        joined.push(first_line(&pods, &member, "aurora").await?);
    }
    report.add(
        Figure::new("pod created to first synced document, median", Latencies::of(joined).percentile(50))
            .note(format!("of {}", plan.sizes.pods))
            .against("a pod without a sidecar prints a line", Latencies::of(bare).percentile(50)),
    );
    let sidecar = process::resident_mib(&writer.run_script("cat /proc/$SIDECAR/status").await?)?;
    report.add(
        Figure::new("memory of a sidecar in its pod", Quantity::mebibytes(sidecar))
            .note("a few documents, peers came and went")
            .budget("≤ 25 MiB", |mib, _| mib <= 25.0),
    );
    Ok(())
}

fn pod(name: &str, args: &[&str], mesh: Option<&str>) -> Value {
    let annotations = mesh.map_or_else(|| json!({}), |mesh| json!({ annotation::INJECT: mesh }));
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": { "name": name, "annotations": annotations },
        "spec": mesh::job_pod_spec(args),
    })
}

/// Creates a pod, waits until its application prints a line with `text`, and deletes it. Returns the time from creation
/// to that line.
async fn first_line(pods: &Api<Pod>, pod: &Value, text: &str) -> Result<Duration> {
    let pod: Pod = serde_json::from_value(pod.clone())?;
    let name = pod.metadata.name.clone().context("a pod without a name")?;
    let started = Timestamp::now();
    pods.create(&PostParams::default(), &pod).await?;
    let log = LogParams { container: Some("app".to_owned()), timestamps: true, ..LogParams::default() };
    let line = wait_for(TIMEOUT, &format!("{text} in the log of {name}"), async || {
        let log = pods.logs(&name, &log).await.map_err(|error| error.to_string())?;
        log.lines().find(|line| line.contains(text)).map(str::to_owned).ok_or(log)
    })
    .await?;
    let stamp = line.split(' ').next().unwrap_or_default();
    let printed: Timestamp = stamp.parse().with_context(|| format!("read the time of {line:?}"))?;
    pods.delete(&name, &DeleteParams::default().grace_period(0)).await?;
    printed.duration_since(started).try_into().context("the line is older than the pod")
}
