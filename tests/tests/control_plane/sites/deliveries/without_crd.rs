//! An upgrade that has not installed the CRD of PeatDeliveries, and a mesh without a registry.

use anyhow::Result;
use peat_cluster::{Cluster, EnvtestOptions};
use peat_tests::envtest::operator::{RunningOperator, install_definitions};
use serde_json::json;

use super::super::place::{Place, refusal};

#[tokio::test(flavor = "multi_thread")]
async fn operator_runs_without_the_crd_and_takes_it_up_later() -> Result<()> {
    let cluster = Cluster::envtest(EnvtestOptions::default()).await?;
    RunningOperator::start(&cluster).await?.stop().await?;
    cluster.kubectl(["delete", "crd", "peatdeliveries.peat.mesh"]).await?;
    let operator = RunningOperator::start_replica(&cluster).await?;
    let place = Place::of(&cluster, &operator, json!({ "profile": "Production" })).await?;
    let deliver = ["deliver", "web", "apps/web:1", "--to=*"];
    let refused = refusal(place.peat(&deliver).await);
    assert!(refused.contains("lacks the CRD"), "{refused}");
    let objects = place.kubectl(&["get", "statefulsets,services", "-o=yaml"]).await?;
    assert!(objects.contains("peat-store-coast") && !objects.to_lowercase().contains("registry"), "{objects}");

    install_definitions(&place.client).await?;
    assert!(refusal(place.peat(&deliver).await).contains("NoRegistry: set spec.registry"));
    operator.stop().await
}
