//! Nodes of the chart `peat-node` find each other without the operator, and keep documents and identity.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result};
use k8s_openapi::api::{apps::v1::StatefulSet, core::v1::Pod};
use kube::{ResourceExt as _, api::Api};
use peat_cluster::{Cluster, RESTRICTED, TestNamespace, is_ready, wait_for, wait_for_object};
use peat_test_kit::shell::{block, read, steps};
use peat_tests::e2e::{Release, TIMEOUT, node_image, split_tag};
use serde_json::Value;

use super::reader::Reader;
use super::volumes;

/// The name of the objects of the release `harbour`.
const NAME: &str = "harbour-peat-node";
const PODS: [&str; 2] = ["harbour-peat-node-0", "harbour-peat-node-1"];
const CLAIMS: [&str; 2] = ["peat-node-data-harbour-peat-node-0", "peat-node-data-harbour-peat-node-1"];
/// 32 bytes in base64.
pub(super) const KEY: &str = "KioqKioqKioqKioqKioqKioqKioqKioqKioqKioqKio=";

/// The guide for the chart, with the namespace of a test and the release `harbour`.
fn guide(namespace: &TestNamespace) -> String {
    read("docs/kubernetes/node-chart.md").replace("harbour", namespace.name()).replace("coast", "harbour")
}

#[tokio::test]
async fn replicas_converge_and_keep_documents_and_identity() -> Result<()> {
    let (Release { cluster }, _guard) = Release::shared().await?;
    let namespace = cluster.labelled_namespace("chart", &[RESTRICTED]).await?;
    let volumes = volumes::provide(cluster, namespace.name(), &CLAIMS).await?;
    let mut reader = Reader::of(cluster).await?;
    reader.package_node_chart()?;
    let steps = steps(&guide(&namespace), "");
    assert_eq!(steps[0].command, format!("kubectl create namespace {}", namespace.name()), "it exists already");
    reader.follow(&steps[1..]).await;
    let sets: Api<StatefulSet> = Api::namespaced(cluster.client().await?, namespace.name());
    let has_two = |set: &StatefulSet| set.status.as_ref().is_some_and(|status| status.ready_replicas == Some(2));
    wait_for_object(TIMEOUT, "two nodes", &sets, NAME, has_two).await?;
    peat_node(cluster, &namespace, PODS[0], &["doc", "put", "soundings", "before", "{}"]).await?;
    wait_for_document(cluster, &namespace, PODS[1], "before").await?;
    let before = endpoint_ids(cluster, &namespace).await?;
    assert_eq!(before.len(), 2, "each node has its own identity");

    // Both at once, so that neither can get the document from the other.
    replace_pods(cluster, &namespace).await?;
    for pod in PODS {
        wait_for_document(cluster, &namespace, pod, "before").await?;
    }
    assert_eq!(endpoint_ids(cluster, &namespace).await?, before);
    peat_node(cluster, &namespace, PODS[1], &["doc", "put", "soundings", "after", "{}"]).await?;
    wait_for_document(cluster, &namespace, PODS[0], "after").await?;
    namespace.delete().await?;
    volumes::remove(cluster, volumes).await
}

/// The image of the node has no shell, so the application is one call. Its pod ends only if the node is a native sidecar.
#[tokio::test]
async fn native_sidecar_takes_the_first_write_and_hands_it_over_after_the_application() -> Result<()> {
    let (Release { cluster }, _guard) = Release::shared().await?;
    let namespace = cluster.namespace("parent").await?;
    let mut reader = Reader::of(cluster).await?;
    reader.package_node_chart()?;
    let image = node_image();
    let page = guide(&namespace).replace("<your registry>/peat-node", split_tag(&image)?.0);
    // It creates the Secret.
    reader.run(&steps(&page, "")[1].command);
    let files = block(&page, "Make the chart a dependency", "yaml");
    let (dependencies, values) = files.split_once("# values.yaml").context("the guide has no values")?;
    reader.run("mkdir -p parent/templates");
    reader.save("parent/Chart.yaml", &format!("apiVersion: v2\nname: parent\nversion: 0.1.0\n{dependencies}"))?;
    reader.save("parent/values.yaml", values)?;
    reader.run("helm dependency update parent");
    let pod = |name: &str, args: &str| {
        let pod = block(&page, "Then add two templates", "yaml")
            .replace("metadata:", &format!("apiVersion: v1\nkind: Pod\nmetadata:\n  name: {name}"))
            .replace("spec:", "spec:\n  restartPolicy: Never");
        pod.replace("your-application", &format!("'{image}', args: [doc, {args}]"))
    };
    let pods: Api<Pod> = Api::namespaced(cluster.client().await?, namespace.name());
    for (name, args, phase) in [("reader", "watch", "Running"), ("writer", "put, soundings, only, '{}'", "Succeeded")] {
        reader.save(&format!("parent/templates/{name}.yaml"), &pod(name, args))?;
        reader.run(&format!("helm upgrade --install harbour ./parent --namespace {}", namespace.name()));
        let has_phase = |pod: &Pod| pod.status.as_ref().and_then(|status| status.phase.as_deref()) == Some(phase);
        wait_for_object(TIMEOUT, phase, &pods, name, has_phase).await?;
    }
    wait_for_document(cluster, &namespace, "reader", "only").await?;
    namespace.delete().await
}

/// Runs `peat-node` in a pod.
async fn peat_node(cluster: &Cluster, namespace: &TestNamespace, pod: &str, args: &[&str]) -> Result<String> {
    let exec = ["exec", "-n", namespace.name(), pod, "--", "peat-node"];
    cluster.kubectl(exec.iter().chain(args)).await
}

async fn wait_for_document(cluster: &Cluster, namespace: &TestNamespace, pod: &str, id: &str) -> Result<String> {
    wait_for(TIMEOUT, &format!("the document {id} in {pod}"), async || {
        let got = peat_node(cluster, namespace, pod, &["doc", "get", "soundings", id]).await;
        got.map_err(|error| format!("{error:#}"))
    })
    .await
}

async fn endpoint_ids(cluster: &Cluster, namespace: &TestNamespace) -> Result<BTreeSet<String>> {
    let mut ids = BTreeSet::new();
    for pod in PODS {
        let status = peat_node(cluster, namespace, pod, &["status", "--output=json"]).await?;
        let status: Value = serde_json::from_str(&status)?;
        ids.insert(status["endpoint"].as_str().context("no endpoint in the status")?.to_owned());
    }
    Ok(ids)
}

/// Deletes both pods and waits until new ones are ready.
async fn replace_pods(cluster: &Cluster, namespace: &TestNamespace) -> Result<()> {
    let pods: Api<Pod> = Api::namespaced(cluster.client().await?, namespace.name());
    let mut old = Vec::new();
    for pod in PODS {
        old.push(pods.get(pod).await?.uid());
    }
    // kubectl can wait for ever if the next pod of that name comes at once.
    cluster.kubectl(["delete", "pod", "-n", namespace.name(), PODS[0], PODS[1], "--wait=false"]).await?;
    for pod in PODS {
        let is_new = |pod: &Pod| is_ready(pod) && !old.contains(&pod.uid());
        wait_for_object(TIMEOUT, "the new pod", &pods, pod, is_new).await?;
    }
    Ok(())
}
