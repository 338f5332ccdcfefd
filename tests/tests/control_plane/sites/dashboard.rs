//! `kubectl peat dashboard` in headless Chromium, against a real API server. `deliveries` has the rollout that halts.

mod access;
mod example;
mod link;
mod login;
mod outage;
pub(super) mod page;
mod size;
mod usage;

use anyhow::Result;
use peat_cluster::wait_for;
use serde_json::{Value, json};

use self::page::{Dashboard, Page};
use super::place::{Place, TIMEOUT};

#[tokio::test(flavor = "multi_thread")]
async fn page_follows_a_site_that_goes_offline_and_returns() -> Result<()> {
    let (hub, [_gateway]) = Place::hub(json!({})).await?;
    let dashboard = Dashboard::of(&hub).await?;
    let Some(mut page) = Page::open(&dashboard.url).await else { return Ok(()) };
    page.sees("Pods of");
    page.sees_row("peat-store-coast-0", "store");

    let mut tablet = hub.machine("tablet", &[]).await?;
    page.sees("1 of 1 sites connected");
    assert!(page.is_green("tablet"));

    tablet.shut_down().await;
    hub.kubectl(&["wait", "peatpeer/tablet", "--for=condition=Connected=False", "--timeout=120s"]).await?;
    page.follows("a site that goes offline", |page| page.sees_row("tablet", "Away"));
    page.sees("0 of 1 sites connected");
    assert!(!page.is_green("tablet"));
    page.sees_row("tablet", "seconds ago");
    assert!(hub.peat(&["sites"]).await?.contains("1 Away"));

    tablet.start(&[]).await;
    hub.kubectl(&["wait", "peatpeer/tablet", "--for=condition=Connected", "--timeout=120s"]).await?;
    page.follows("a site that returns", |page| page.sees_row("tablet", "Connected"));
    assert!(page.is_green("tablet"));

    hub.kubectl(&["delete", "peatpeer/tablet"]).await?;
    page.sees("suspended: tablet");
    page.wait_until("document.querySelector('#tables .sites').hidden");
    hub.namespace.delete().await
}

#[tokio::test(flavor = "multi_thread")]
async fn findings_and_states_are_those_of_check_and_sites() -> Result<()> {
    let fleet = example::Fleet::start(60).await?;
    let deployment = json!({
        "apiVersion": "apps/v1", "kind": "Deployment",
        "metadata": {"name": "misplaced", "namespace": "default", "annotations": {"peat.mesh/inject": "coast"}},
        "spec": {"replicas": 0, "selector": {"matchLabels": {"a": "b"}}, "template": {
            "metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "app", "image": "app"}]}}},
    });
    fleet.cluster.apply(&deployment.to_string()).await?;
    for (flags, has_misplaced) in [(&[][..], true), (&["-n", "harbour"], false)] {
        let dashboard = Dashboard::start(&fleet.cluster, flags).await?;
        let view = wait_for(TIMEOUT, "the view", async || dashboard.view().await).await?;
        let checked: Value =
            serde_json::from_slice(&fleet.peat(&[&["check", "-o=json"], flags].concat()).await?.stdout)?;
        let expected = each(&checked, |it| {
            json!([it["reason"], it["problem"], it["hint"], each(&it["objects"], Value::clone).len()])
        });
        assert_eq!(
            each(&view["findings"], |it| json!([it["reason"], it["problem"], it["hint"], it["count"]])),
            expected
        );
        assert!(expected.len() > 3, "{checked}");
        assert_eq!(expected.iter().any(|it| it[0] == "AnnotationMisplaced"), has_misplaced);

        let table = String::from_utf8(fleet.peat(&["sites", "-n", "harbour"]).await?.stdout)?;
        let rows = Vec::from_iter(table.lines().map(|line| Vec::from_iter(line.split_whitespace())));
        let sites = each(&view["meshes"][0]["sites"], Value::clone);
        assert_eq!(sites.len(), 60);
        for site in sites {
            let is_same = |row: &Vec<&str>| row.len() > 2 && site["name"] == row[0] && site["state"]["text"] == row[2];
            assert!(rows.iter().any(is_same), "{site}: {table}");
        }
    }
    Ok(())
}

fn each(list: &Value, convert: impl Fn(&Value) -> Value) -> Vec<Value> {
    list.as_array().into_iter().flatten().map(convert).collect()
}
