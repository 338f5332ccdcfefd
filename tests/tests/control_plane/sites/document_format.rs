//! Switching on document format 2 in an upgraded mesh.

use anyhow::Result;
use k8s_openapi::api::core::v1::Pod;
use peat_cluster::wait_for_object;
use peat_test_kit::shell::steps;
use peat_tests::envtest::TIMEOUT;
use serde_json::json;

use super::place::{LOOPBACK, MESH, Place, crosses, wait_for_text};

/// With this, a node reports what it does on the store of an earlier release.
const UPGRADED: [&str; 1] = ["--document-format=1"];

fn has_format_2(pod: &Pod) -> bool {
    let containers = pod.spec.iter().flat_map(|spec| spec.init_containers.iter().flatten().chain(&spec.containers));
    let mut variables = containers.flat_map(|container| container.env.iter().flatten());
    variables.any(|variable| variable.name == "PEAT_NODE_DOCUMENT_FORMAT" && variable.value.as_deref() == Some("2"))
}

#[tokio::test(flavor = "multi_thread")]
async fn check_offers_format_2_only_while_all_sites_report_and_the_setting_reaches_new_pods() -> Result<()> {
    let (hub, [mut gateway]) = Place::hub_with(json!({}), &UPGRADED).await?;
    let check_says = async |text| wait_for_text(text, async || hub.peat(&["check"]).await).await;
    let mut tablet = hub.machine("tablet", &UPGRADED).await?;
    crosses(&gateway, &tablet, "chart").await?;
    check_says("you can set spec.documentFormat: 2").await?;

    tablet.shut_down().await;
    check_says("not known to run a release that knows it: site tablet (offline)").await?;
    tablet.start(&[]).await;

    hub.kubectl(&["create", "deployment", "ferry", "--image=ferry", "--replicas=0"]).await?;
    let mut shell = hub.shell(&gateway).await?;
    for step in steps(&hub.guide("upgrading").replace("NAME", "ferry"), "## Switch on document format 2") {
        shell.follow(&step).await;
    }
    wait_for_object(TIMEOUT, "a new store", &hub.api(), &format!("peat-store-{MESH}-0"), has_format_2).await?;
    gateway.kill();
    hub.run_store(0, &mut gateway, LOOPBACK).await?;
    check_says("document format 2 is off at these sites, which may lack such documents: tablet").await?;
    let _sidecar = hub.pod("app").await?;
    assert!(has_format_2(&hub.api().get("app").await?));
    hub.namespace.delete().await
}
