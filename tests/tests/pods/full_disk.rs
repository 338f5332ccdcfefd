//! An application fills the volume of its sidecar.

use anyhow::Result;
use peat_cluster::wait_for;
use peat_tests::e2e::mesh::{Mesh, NAME};
use peat_tests::e2e::{Release, TIMEOUT};
use rand::distr::{Alphanumeric, SampleString as _};
use rand::{SeedableRng as _, rngs::StdRng};
use serde_json::json;

use super::persistence::{kubectl, patch};

#[tokio::test]
async fn application_is_refused_and_not_evicted_and_goes_on_after_deletes() -> Result<()> {
    let (release, _guard) = Release::shared().await?;
    let mesh = Mesh::create(release, "full").await?;
    patch(&mesh, "peatmesh/coast", json!({ "sidecar": { "storage": { "sizeLimit": "64Mi" } } })).await?;
    kubectl(&mesh, &["wait", "peatmesh", NAME, "--for=jsonpath={.status.observedGeneration}=2"]).await?;
    let pods = mesh.deploy(mesh.namespace.name(), "app", 2).await?;
    let (writer, mut random) = (&pods[0], StdRng::seed_from_u64(1));
    let import = ["exec", "-i", "-n", mesh.namespace.name(), &writer.name, "-c=peat-node", "--", "peat-node", "import"];
    // Together they are larger than the volume.
    let lines = (0..100).map(|id| {
        let document = json!({ "text": Alphanumeric.sample_string(&mut random, 700_000) });
        json!({ "collection": "scans", "docId": id.to_string(), "document": document }).to_string()
    });
    let refusal = release.cluster.kubectl_with_input(import, &lines.collect::<Vec<_>>().join("\n")).await.unwrap_err();
    assert!(format!("{refusal:#}").contains("the disk is full"), "{refusal:#}");
    kubectl(&mesh, &["wait", "peatmesh", NAME, "--for=condition=DiskAvailable=False", "--timeout=60s"]).await?;

    for id in writer.peat_node(&["doc", "list", "scans"]).await?.lines() {
        writer.peat_node(&["doc", "delete", "scans", id]).await?;
    }
    wait_for(TIMEOUT, "a put", async || writer.put("scans", "next", "{}").await.map_err(|e| format!("{e:#}"))).await?;
    pods[1].wait_for_document("scans", "next").await?;
    wait_for(TIMEOUT, "the condition to go", async || {
        let found = mesh.get().await.map_err(|error| format!("{error:#}"))?;
        found.condition("DiskAvailable").map_or(Ok(()), |condition| Err(condition.message.clone()))
    })
    .await?;
    assert_eq!(kubectl(&mesh, &["get", "events", "--field-selector=reason=Evicted", "-o=name"]).await?, "");

    // Nobody can tell what a pod had that is removed by force.
    kubectl(&mesh, &["delete", "pod", &writer.name, "--force", "--grace-period=0"]).await?;
    wait_for(TIMEOUT, "the Event", async || {
        let events = kubectl(&mesh, &["get", "events", "--field-selector=reason=SidecarLost"]).await;
        events.ok().filter(|all| all.contains(&writer.name)).ok_or("none")
    })
    .await?;
    mesh.namespace.delete().await
}
