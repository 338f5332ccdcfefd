//! Admission reviews at a steady rate against a real operator process, and its memory before and after.
//!
//! Reviews are posted like those of the API server. Every response must contain a patch.

use super::load;
use super::operator::Operator;
use super::process;
use super::{Figure, Plan, Quantity, Report, ensure_binaries};
use anyhow::{Result, ensure};
use http::Method;
use kube::api::{Api, PostParams};
use peat_cluster::binaries::{Binary, BinaryCache};
use peat_cluster::{Cluster, EnvtestOptions};
use peat_crds::{PeatMesh, PeatMeshSpec};
use peat_tests::envtest::pods::annotated_pod;
use peat_tests::envtest::wait_for_ready_mesh;
use serde_json::{Value, json};
use std::time::Duration;

/// The rate of the budget.
const PER_SECOND: u32 = 200;
/// Reviews in this time are not measured: they open connections and fill caches.
const WARM_UP: Duration = Duration::from_secs(2);
/// Time for which `/healthz` is measured.
const HEALTHZ: Duration = Duration::from_secs(5);
/// Delay before the operator's idle memory is read.
const SETTLE: Duration = Duration::from_secs(3);
const MESH: &str = "harbour";

pub(super) async fn measure(plan: &Plan, report: &mut Report) -> Result<()> {
    if ensure_binaries(report, "webhook and operator", BinaryCache::from_env()?, Binary::CONTROL_PLANE).await?.is_none()
    {
        return Ok(());
    }
    let cluster = Cluster::envtest(EnvtestOptions::default()).await?;
    let operator = Operator::start(&plan.operator, &cluster).await?;
    let client = cluster.client().await?;
    let namespace = cluster.namespace("bench").await?;
    let meshes: Api<PeatMesh> = Api::namespaced(client.clone(), namespace.name());
    meshes.create(&PostParams::default(), &PeatMesh::new(MESH, PeatMeshSpec::default())).await?;
    wait_for_ready_mesh(&meshes, MESH).await?;
    tokio::time::sleep(SETTLE).await;
    let idle = operator.process.resident_mib()?;
    let pool = operator.connections(&client).await?;
    let name = namespace.name().to_owned();
    let post = |n: usize| {
        let pool = pool.clone();
        let body = review(&name, n);
        async move {
            let (status, answer) = pool.call(Method::POST, "/mutate", serde_json::to_vec(&body)?).await?;
            check_patch(status, &answer)
        }
    };
    load::open_loop(PER_SECOND, WARM_UP, &post).await?;
    let reviews = load::open_loop(PER_SECOND, Duration::from_secs(plan.sizes.review_seconds.into()), &post).await?;
    let after = operator.process.resident_mib()?;
    let healthz = load::open_loop(PER_SECOND, HEALTHZ, |_| {
        let pool = pool.clone();
        async move {
            let (status, _) = pool.call(Method::GET, "/healthz", Vec::new()).await?;
            ensure!(status == 200, "/healthz returned {status}");
            Ok(())
        }
    })
    .await?;
    let note = format!("{}, {} connections, counted from when each was due", reviews.summary(), pool.opened());
    report.add(
        Figure::new(format!("webhook, {PER_SECOND} AdmissionReviews a second, p99"), reviews.percentile(99))
            .note(note)
            .against("/healthz on the same port", healthz.percentile(99))
            .budget("≤ 5 ms", |ms, _| ms <= 5.0),
    );
    let kubeconfig = cluster.kubeconfig();
    let state = kubeconfig.parent().unwrap_or(kubeconfig).display().to_string();
    let controller_manager = process::resident_mib_of("kube-controller-manager", &state)?;
    report.add(memory_figure("memory of the operator, idle", idle, controller_manager));
    report.add(memory_figure("memory of the operator after the reviews", after, controller_manager));
    drop(operator);
    Ok(())
}

/// The operator's memory, compared with that of kube-controller-manager if that is known.
fn memory_figure(work: &str, mib: f64, controller_manager: Option<f64>) -> Figure {
    let figure = Figure::new(work, Quantity::mebibytes(mib));
    let figure = match controller_manager {
        Some(peer) => figure.against("kube-controller-manager", Quantity::mebibytes(peer)),
        None => figure,
    };
    figure.budget("≤ 80 MiB", |mib, _| mib <= 80.0)
}

/// A review of an annotated pod, in the API server's format.
fn review(namespace: &str, n: usize) -> Value {
    let mut pod = annotated_pod(&format!("ferry-{n}"), MESH);
    pod["metadata"]["namespace"] = namespace.into();
    json!({
        "apiVersion": "admission.k8s.io/v1",
        "kind": "AdmissionReview",
        "request": {
            "uid": format!("00000000-0000-4000-8000-{n:012}"),
            "kind": { "group": "", "version": "v1", "kind": "Pod" },
            "resource": { "group": "", "version": "v1", "resource": "pods" },
            "requestKind": { "group": "", "version": "v1", "kind": "Pod" },
            "requestResource": { "group": "", "version": "v1", "resource": "pods" },
            "name": format!("ferry-{n}"),
            "namespace": namespace,
            "operation": "CREATE",
            "userInfo": { "username": "system:serviceaccount:kube-system:replicaset-controller", "groups": ["system:authenticated"] },
            "object": pod,
            "oldObject": null,
            "dryRun": false,
            "options": { "kind": "CreateOptions", "apiVersion": "meta.k8s.io/v1" },
        },
    })
}

/// Fails unless the response allows the pod and contains a patch.
fn check_patch(status: u16, answer: &[u8]) -> Result<()> {
    ensure!(status == 200, "the webhook returned {status}: {}", String::from_utf8_lossy(answer));
    let answer: Value = serde_json::from_slice(answer)?;
    let response = &answer["response"];
    // The API server reads a patch as base64 or as an array of numbers.
    let patched = response["patch"].is_string() || response["patch"].is_array();
    ensure!(response["allowed"] == true && patched, "not injected: {} {}", response["warnings"], response["status"]);
    Ok(())
}
