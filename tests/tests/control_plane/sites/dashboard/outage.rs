//! Each part behind the page fails in turn. The page then says so, keeps the last state, and shows nothing in green.

use anyhow::Result;
use peat_crds::PeatPeer;
use serde_json::json;

use super::example::Fleet;
use super::link::{Link, State};
use super::page::{Dashboard, Page};

fn sees_loss(page: &mut Page, cause: &str) {
    page.sees(cause);
    page.sees("Not live");
    page.sees_row("aurora", "Connected");
    assert!(!page.has_green());
    assert_eq!(page.run("document.querySelector('#tables .now').checkVisibility()"), false, "nobody is seen now");
}

#[tokio::test(flavor = "multi_thread")]
async fn page_is_not_green_without_its_api_server_and_catches_up() -> Result<()> {
    let fleet = Fleet::start(5).await?;
    let link = Link::to(&fleet.cluster).await?;
    let dashboard = Dashboard::start(&fleet.cluster, &[&link.flag]).await?;
    let Some(mut page) = Page::open(&dashboard.url).await else { return Ok(()) };
    page.sees("Live, data");
    assert!(page.is_green("aurora"));
    for (failure, deleted) in [(State::Closed, "boreas"), (State::Silent, "castor")] {
        link.state.send(failure)?;
        page.follows(&format!("a link that is {failure:?}"), |page| page.sees("Not live"));
        sees_loss(&mut page, "The API server does not answer");
        fleet.report::<PeatPeer>("aurora", &json!({"health": {"version": deleted}})).await?;
        fleet.cluster.kubectl(["delete", "peatpeer", deleted, "-n", "harbour"]).await?;

        link.state.send(State::Up)?;
        page.follows("the return of that link", |page| page.sees("Live, data"));
        // What happened meanwhile must be there as soon as the page claims to be live.
        assert!(!page.sites().contains(&deleted.to_owned()));
        page.sees_row("aurora", deleted);
        assert!(page.is_green("aurora"));
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn dead_watches_are_noticed_although_the_api_server_answers() -> Result<()> {
    let fleet = Fleet::start(5).await?;
    let link = Link::to(&fleet.cluster).await?;
    link.state.send(State::ForgetsIdle)?;
    let dashboard = Dashboard::start(&fleet.cluster, &[&link.flag]).await?;
    let Some(mut page) = Page::open(&dashboard.url).await else { return Ok(()) };
    page.sees("Live, data");
    page.follows("watches that have died", |page| sees_loss(page, "The API server does not answer"));
    link.state.send(State::Up)?;
    page.sees("Live, data");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn page_is_not_green_after_operator_api_server_or_command_end() -> Result<()> {
    let fleet = Fleet::start(5).await?;
    let mut dashboard = Dashboard::start(&fleet.cluster, &[]).await?;
    let Some(mut page) = Page::open(&dashboard.url).await else { return Ok(()) };
    page.sees("Live, data");
    assert!(page.has_green());

    // No pod of it ever becomes ready here.
    let kubectl = async |line: &str| fleet.cluster.kubectl(line.split(' ')).await;
    kubectl("create deployment peat-operator --image=peat-operator").await?;
    kubectl("label deployment peat-operator app.kubernetes.io/name=peat-operator").await?;
    page.sees("No operator is ready");
    assert!(!page.has_green());
    kubectl("delete deployment peat-operator").await?;
    page.wait_until("document.getElementById('doubts').innerText === ''");
    assert!(page.has_green());

    drop(fleet);
    page.follows("the end of the API server", |page| page.sees("Not live"));
    sees_loss(&mut page, "The API server does not answer");
    dashboard.process.kill().await?;
    sees_loss(&mut page, "kubectl peat dashboard does not answer");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_rights_are_named_and_never_green() -> Result<()> {
    let fleet = Fleet::start(5).await?;
    let kubectl = async |line: &str| fleet.cluster.kubectl(line.split(' ').chain(["-n", "harbour"])).await;
    let Some(mut page) = Page::blank().await else { return Ok(()) };
    for (user, verbs, kinds, doubt) in [
        ("viewer", "get,list,watch", "peatmeshes,peatdeliveries,peatpeers", None),
        ("partial", "get,list,watch", "peatmeshes,peatdeliveries", Some("you may not list peers in namespace harbour")),
        ("lister", "get,list", "peatmeshes,peatdeliveries,peatpeers", Some("You may not watch peat")),
    ] {
        kubectl(&format!("create role {user} --verb={verbs} --resource={kinds}")).await?;
        kubectl(&format!("create rolebinding {user} --role={user} --user={user}")).await?;
        kubectl(&format!("create rolebinding view-{user} --clusterrole=system:aggregate-to-view --user={user}"))
            .await?;
        let may_list = async || kubectl(&format!("get pods,peatmeshes --as={user}")).await;
        peat_cluster::wait_for(peat_test_kit::TIMEOUT, "the roles", may_list).await?;

        let dashboard = Dashboard::start(&fleet.cluster, &["-n", "harbour", "--as", user]).await?;
        page.go_to(&dashboard.url);
        page.wait_until(&format!("location.href === {}", json!(dashboard.url)));
        page.sees("Not checked, because you may not list them in the whole cluster");
        page.sees(doubt.unwrap_or("Live, data"));
        assert_eq!(page.has_green(), doubt.is_none(), "{user}");
    }
    Ok(())
}
