//! The guides for stores, sidecars and backups, one after the other with one mesh.

use anyhow::Result;
use peat_cluster::Cluster;
use peat_test_kit::shell::{block, steps};
use peat_tests::e2e::{Release, shell_image};
use serde_json::{Value, json};

use super::super::reader::Reader;
use super::super::volumes;
use super::{deploy_ferry, guide};

const NAMESPACE: &str = "guide";
const DRILL: &str = "guide-drill";
const DOCUMENT: &str = r#"{"name":"Aurora"}"#;

fn page(name: &str) -> String {
    let page = guide(name).replace("harbour", NAMESPACE);
    page.replace("-n drill", &format!("-n {DRILL}")).replace("namespace drill", &format!("namespace {DRILL}"))
}

/// A command of `peat-node` in a store.
fn in_store(args: &str) -> String {
    format!("kubectl exec -n {NAMESPACE} peat-store-coast-0 -- peat-node {args}")
}

/// Makes volumes for the three stores of the guide.
async fn provide(cluster: &Cluster, namespace: &str) -> Result<Vec<String>> {
    let claims = ["data-peat-store-coast-0", "data-peat-store-coast-1", "data-peat-store-coast-2"];
    let volumes = volumes::provide(cluster, namespace, &claims).await?;
    for volume in &volumes {
        cluster.kubectl(["patch", "persistentvolume", volume, "-p", "spec: {capacity: {storage: 5Gi}}"]).await?;
    }
    Ok(volumes)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn mesh_with_stores_is_configured_backed_up_deleted_and_restored() -> Result<()> {
    let (Release { cluster }, _operator) = Release::shared().await?;
    let reader = &mut Reader::of(cluster).await?;
    let volumes = provide(cluster, NAMESPACE).await?;
    let persistence = page("kubernetes/persistence");
    reader.run(&format!("kubectl create namespace {NAMESPACE}"));
    reader.follow(&steps(&persistence, "")).await;
    let sizes = format!("kubectl get -n {NAMESPACE} pvc -o jsonpath='{{..requests.storage}}'");
    reader.until(&format!("test \"$({sizes})\" = '5Gi 5Gi 5Gi'")).await;
    reader.until(&in_store(&format!("doc merge ferries one '{DOCUMENT}'"))).await;

    configure_sidecars(reader)?;
    mount_keys(reader).await?;
    back_up(cluster, reader).await?;

    reader.follow(&steps(&persistence, "## Delete the documents")).await;
    assert_eq!(reader.run(&format!("kubectl get -n {NAMESPACE} pvc,peatmeshes -o name")), "");
    volumes::remove(cluster, volumes).await?;
    let volumes = provide(cluster, NAMESPACE).await?;
    let backup =
        page("operate/backup").replace("53387 documents, 4 files and 2 sites", "1 document, 0 files and 0 sites");
    let restore = steps(&backup, "Then restore the archive").remove(0);
    assert!(reader.run(&restore.command).contains(&restore.output[0]));
    assert_eq!(reader.until(&in_store("doc get ferries one")).await.trim(), DOCUMENT);

    limit_rights(reader).await?;
    reader.run(&format!("kubectl delete namespace {NAMESPACE} {NAMESPACE}-galley"));
    volumes::remove(cluster, volumes).await
}

/// Merges the YAML under a heading of the guide for sidecars into the PeatMesh, and waits for its effect.
fn patch_mesh(reader: &mut Reader, heading: &str) -> Result<()> {
    let page = page("kubernetes/sidecars").replace("namespace: galley", &format!("namespace: {NAMESPACE}-galley"));
    reader.save("patch.yaml", block(&page, heading, "yaml"))?;
    reader.run(&format!("kubectl patch -n {NAMESPACE} peatmesh coast --type merge --patch-file patch.yaml"));
    reader.run(&format!("kubectl peat status -n {NAMESPACE} --wait"));
    Ok(())
}

fn configure_sidecars(reader: &mut Reader) -> Result<()> {
    patch_mesh(reader, "## Configure the sidecars")?;
    deploy_ferry(reader, NAMESPACE)?;
    let pods: Value =
        serde_json::from_str(&reader.shell.run(&format!("kubectl get -n {NAMESPACE} pods -l app=ferry -o json")))?;
    let pod = &pods["items"][0]["spec"];
    let sidecar = &pod["initContainers"][0];
    assert_eq!(sidecar["resources"]["limits"], json!({ "cpu": "1", "memory": "512Mi" }));
    assert!(pod["volumes"].to_string().contains(r#""sizeLimit":"4Gi""#), "{pod}");
    let variable = json!({ "name": "PEAT_NODE_MAX_DOCUMENT_BYTES", "value": "2097152" });
    assert!(sidecar["env"].as_array().is_some_and(|env| env.contains(&variable)), "{sidecar}");
    reader.run("kubectl delete -f ferry.yaml");
    Ok(())
}

async fn mount_keys(reader: &mut Reader) -> Result<()> {
    reader.run("head -c 32 /dev/urandom | base64 > store");
    reader.run(&format!("kubectl create secret generic peat-keys -n {NAMESPACE} --from-file=store"));
    patch_mesh(reader, "## Mount keys")?;
    assert_eq!(reader.until(&in_store("doc get ferries one")).await.trim(), DOCUMENT);
    // The node does not start if it cannot read this file.
    let variables = reader.run(&format!("kubectl set env -n {NAMESPACE} pod/peat-store-coast-0 --list"));
    assert!(variables.contains("PEAT_NODE_STORE_KEY_FILE=/etc/peat/keys/store"));
    Ok(())
}

async fn back_up(cluster: &Cluster, reader: &mut Reader) -> Result<()> {
    let backup = page("operate/backup");
    reader.follow(&steps(&backup, "## Back up a mesh")).await;

    let volumes = provide(cluster, DRILL).await?;
    let mut drill = steps(&backup, "## Try a restore");
    drill[1].output.push("one\n".to_owned());
    reader.follow(&drill).await;
    volumes::remove(cluster, volumes).await?;

    reader.run(&in_store("doc delete ferries one"));
    let [list, apply] = &steps(&backup, "## Get deleted documents back")[..] else { unreachable!("{backup}") };
    reader.until(&format!("{} | grep -x '{}'", list.command, apply.output[0])).await;
    assert!(reader.shell.try_run(&in_store("doc get ferries one")).is_err(), "only --apply writes");
    reader.shell.follow(apply).await;
    assert_eq!(reader.until(&in_store("doc get ferries one")).await.trim(), DOCUMENT);
    Ok(())
}

async fn limit_rights(reader: &mut Reader) -> Result<()> {
    let galley = format!("{NAMESPACE}-galley");
    reader.run(&format!("kubectl create namespace {galley} && kubectl create serviceaccount dashboard -n {NAMESPACE}"));
    reader.run(&format!("kubectl create secret generic peat-keys -n {galley} --from-file=store"));
    let admit = "spec: {injection: {allowedNamespaces: {from: All}}}";
    reader.run(&format!("kubectl patch -n {NAMESPACE} peatmesh coast --type merge -p '{admit}'"));
    patch_mesh(reader, "## Limit what pods read and write")?;
    let image = shell_image();
    let pods = [(galley.as_str(), "default"), (NAMESPACE, "dashboard"), (NAMESPACE, "default")];
    for (namespace, account) in pods {
        let spec = json!({ "spec": { "serviceAccountName": account, "terminationGracePeriodSeconds": 1 } });
        let flags = format!("--annotations=peat.mesh/inject={NAMESPACE}/coast --overrides='{spec}'");
        reader
            .until(&format!("kubectl run {account} -n {namespace} --image={image} {flags} --command -- sleep 86400"))
            .await;
    }
    let [cook, dashboard, other] = pods.map(|(namespace, pod)| {
        reader.run(&format!("kubectl wait -n {namespace} pod/{pod} --for=condition=Ready --timeout=3m"));
        format!("kubectl exec -n {namespace} {pod} -c peat-node -- peat-node doc")
    });
    reader.run(&format!("{cook} merge menus today '{{}}' && {cook} merge logs galley:1 '{{}}'"));
    reader.until(&format!("{dashboard} get menus today && {dashboard} get ferries one")).await;
    for (pod, collection) in [(&cook, "timetables"), (&dashboard, "menus"), (&other, "menus")] {
        let refusal = reader.shell.try_run(&format!("{pod} merge {collection} new '{{}}'")).expect_err("no right");
        assert!(refusal.contains("spec.podRights"), "{refusal}");
    }
    for pod in [cook, other] {
        let refusal = reader.shell.try_run(&format!("{pod} get ferries one")).expect_err("no right");
        assert!(refusal.contains("no document"), "{refusal}");
    }
    Ok(())
}
