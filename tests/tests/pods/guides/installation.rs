//! The guides that install, upgrade and uninstall the operator.

use anyhow::{Context as _, Result};
use peat_cluster::{Cluster, image};
use peat_crds::names::port::NODE_ADMIN;
use peat_test_kit::node::Node;
use peat_test_kit::shell::{block, read, steps};
use peat_test_kit::wait_for;
use serde_json::{Value, json};

use super::super::fleet::sites::prepare_relay;
use super::super::reader::Reader;
use super::{NODE_IMAGE, create_first_mesh, deploy_ferry, guide, in_own_cluster, package_operator};

const REPLICAS: &str = "kubectl get -n peat-system deployment/peat-operator -o jsonpath={.status.readyReplicas}";
const GET_DOCUMENT: &str = "kubectl exec -n harbour deployment/ferry -c peat-node -- peat-node doc get ferries aurora";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn release_is_installed_upgraded_given_a_relay_and_uninstalled() -> Result<()> {
    in_own_cluster("release", async |cluster, reader| {
        let page = guide("kubernetes/install");
        package_operator(reader, NODE_IMAGE)?;
        reader.follow(&steps(&page, "## Install\n")).await;
        assert_eq!(reader.run(REPLICAS), "2");
        create_first_mesh(cluster, reader).await?;
        deploy_ferry(reader, "harbour")?;
        let plugin = guide("kubernetes/kubectl-peat");
        reader.follow(&steps(&plugin, "## Read and write documents")).await;
        reader.until(&steps(&plugin, "")[0].command).await;
        check_for_production(reader);

        upgrade(cluster, reader).await?;
        add_relay(cluster, reader).await?;
        reader.follow(&steps(&guide("kubernetes/sites"), "## Add a machine")).await;
        let invitation = reader.home.path().join("tablet.invite");
        let _tablet = Node::started(&["--join-file", &invitation.to_string_lossy()]).await;
        reader.run("kubectl wait -n harbour peatpeer/tablet --for=condition=Connected --timeout=3m");

        reader.follow(&steps(&page, "## Uninstall")).await;
        reader.until("test -z \"$(kubectl get -n peat-system deployments -o name)\"").await;
        // The mesh, the CA of the hub and the application stay.
        let uid = reader.run("kubectl get -n harbour peatmesh/coast -o jsonpath={.metadata.uid}");
        reader.run(&format!("kubectl get -n peat-system secret/peat-authority-{uid}"));
        assert_eq!(reader.run(GET_DOCUMENT).trim(), r#"{"lat":59.9}"#);
        Ok(())
    })
    .await
}

/// The mesh of the tutorial passes, and one without the profile does not.
fn check_for_production(reader: &mut Reader) {
    let check = steps(&guide("kubernetes/production"), "").remove(0);
    reader.run(&check.command);
    reader.run(&create_mesh("plain"));
    reader.run("kubectl wait peatmesh/plain --for=condition=Ready --timeout=3m");
    let findings = reader.shell.try_run(&check.command).expect_err("a mesh lacks the profile");
    assert!(findings.contains("PeatMesh default/plain") && findings.contains("profile"), "{findings}");
    reader.run("kubectl delete peatmesh/plain");
}

/// The command that creates a mesh without any setting.
fn create_mesh(name: &str) -> String {
    let mesh = json!({ "apiVersion": "peat.mesh/v1alpha1", "kind": "PeatMesh", "metadata": { "name": name } });
    format!("echo '{mesh}' | kubectl apply -f -")
}

/// The new release differs in the name of the node's image. `release` upgrades from the builds of earlier releases.
async fn upgrade(cluster: &Cluster, reader: &mut Reader) -> Result<()> {
    const NEXT: &str = "peat.local/peat-node:next";
    let archive = reader.home.path().join("next.tar");
    image::copy_as(concat!(env!("CARGO_MANIFEST_DIR"), "/../target/images/peat-node.tar").as_ref(), NEXT, &archive)?;
    cluster.load_image(&archive).await?;
    package_operator(reader, NEXT)?;
    let old_pods = reader.run("kubectl get pods -n peat-system -o custom-columns=:metadata.name --no-headers");

    let page = guide("upgrading").replace("deployment/NAME", "deployment/ferry -n harbour");
    let [upgrade, list, restart, check] = &steps(&page, "## In Kubernetes")[..] else { unreachable!("{page}") };
    reader.run(&upgrade.command);
    wait_for("the end of the old operator", async || {
        let pods = reader.shell.try_run(&list.command)?;
        if old_pods.lines().any(|old| pods.contains(old)) { Err(pods) } else { Ok(()) }
    })
    .await;
    reader.run(&restart.command);
    reader.run("kubectl rollout status -f ferry.yaml --timeout=3m && kubectl peat status -n harbour --wait");
    reader.until(&check.command).await;
    assert_eq!(reader.run(REPLICAS), "2", "the values of the installation stay");
    let images = "kubectl get pods -n harbour -o jsonpath='{.items[*].spec..image}' | tr ' ' '\\n' | grep peat-node";
    reader.until(&format!("test \"$({images} | uniq -c | xargs)\" = '3 {NEXT}'")).await;
    assert_eq!(reader.run(GET_DOCUMENT).trim(), r#"{"lat":59.9}"#);
    Ok(())
}

async fn add_relay(cluster: &Cluster, reader: &mut Reader) -> Result<()> {
    let (host, ca) = prepare_relay(cluster, "default").await?;
    for part in ["crt", "key"] {
        reader
            .run(&format!(r"kubectl get secret/relay -o 'jsonpath={{.data.tls\.{part}}}' | base64 -d > relay.{part}"));
    }
    let page = guide("kubernetes/sites");
    reader.follow(&steps(&page, "## Expose the hub")).await;
    let [secret, upgrade, patch] = &steps(&page, "## Use a relay")[..] else { unreachable!("{page}") };
    reader.run(&secret.command);
    reader.run(&upgrade.command);
    // This cluster has no load balancer, and no public CA has signed the certificate.
    let port =
        reader.run("kubectl get -n peat-system service/peat-operator-relay -o 'jsonpath={.spec.ports[0].nodePort}'");
    reader.run(&patch.command.replace("relay.example.org", &format!("{host}:{port}")));
    reader.save("ca.json", &json!({ "spec": { "expose": { "relay": { "ca": ca } } } }).to_string())?;
    reader.run("kubectl patch -n harbour peatmesh coast --type merge --patch-file ca.json");
    reader.run("kubectl peat status -n harbour --wait");
    let metrics =
        format!("kubectl get --raw /api/v1/namespaces/harbour/pods/peat-store-coast-0:{NODE_ADMIN}/proxy/metrics");
    reader.until(&format!("{metrics} | grep -x 'peat_node_relay_connected 1'")).await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn rendered_manifests_and_the_sources_install_the_operator() -> Result<()> {
    in_own_cluster("sources", async |_, reader| {
        reader.run(&format!("ln -s {}/../charts charts", env!("CARGO_MANIFEST_DIR")));
        apply_and_delete_manifests(reader).await?;

        // `runtimes_examples` runs the README's commands for Docker, whose images this cluster has.
        let from_source = steps(&guide("kubernetes/install"), "### Install from source");
        let (install, docker) = from_source.split_last().context("no commands")?;
        let in_readme = steps(&read("README.md"), "## Install in a cluster");
        for (step, tested) in docker.iter().zip(in_readme) {
            assert_eq!(step.command.replace('"', ""), tested.command.replace(env!("CARGO_PKG_VERSION"), "dev"));
        }
        reader.run("REGISTRY=peat.local");
        reader.run(&install.command);
        start_a_sidecar(reader, "source").await;
        Ok(())
    })
    .await
}

/// Argo CD does not run here, but the manifests have the chart and the values of its Application.
async fn apply_and_delete_manifests(reader: &mut Reader) -> Result<()> {
    let page = guide("kubernetes/gitops");
    let application: Value = serde_yaml::from_str(block(&page, "## Argo CD", "yaml"))?;
    let source = &application["spec"]["source"];
    assert_eq!(source["path"], "charts/peat-operator");
    let mut values = source["helm"]["valuesObject"].clone();
    values["image"] = json!({ "repository": "peat.local/peat-operator", "tag": "dev" });
    values["sidecar"]["image"] = json!({ "repository": "peat.local/peat-node", "tag": "dev" });
    reader.save("values.yaml", &values.to_string())?;
    reader.follow(&steps(&page, "## Rendered manifests")).await;
    reader.until(&format!("test \"$({REPLICAS})\" = 2")).await;
    start_a_sidecar(reader, "manifests").await;

    reader.follow(&steps(&page, "### Uninstall rendered manifests")).await;
    let left = reader.run("kubectl get crds,mutatingwebhookconfigurations,clusterroles,secrets,deployments -A -o name");
    assert!(!left.contains("peat"), "{left}");
    Ok(())
}

/// Creates a mesh and a pod, both called `name`, and writes a document there.
async fn start_a_sidecar(reader: &mut Reader, name: &str) {
    reader.until(&create_mesh(name)).await;
    reader.run(&format!("kubectl wait peatmesh/{name} --for=condition=Ready --timeout=3m"));
    reader.run(&format!("kubectl run {name} --image={NODE_IMAGE} --annotations=peat.mesh/inject={name} -- doc watch"));
    reader.until(&format!("kubectl exec {name} -c peat-node -- peat-node doc merge ferries one '{{}}'")).await;
}
