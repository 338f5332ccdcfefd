//! A rollout on the dashboards of a hub and of its site.

use anyhow::Result;

use super::super::dashboard::page::{Dashboard, Page};
use super::Hub;

#[tokio::test(flavor = "multi_thread")]
async fn pages_follow_a_release_that_awaits_approval_and_then_halts() -> Result<()> {
    let mut hub = Hub::start(&[]).await?;
    let ship = hub.ship("aurora", 1, &[]).await?;
    let at_hub = Dashboard::of(&hub.place).await?;
    let at_site = Dashboard::of(&ship.place).await?;
    let Some(mut page) = Page::open(&at_site.url).await else { return Ok(()) };
    page.wait_until("/Link to the hub\\s+Connected/.test(document.body?.innerText)");
    page.sees("as the site aurora");

    ship.place.peat(&["updates", "hold"]).await?;
    hub.shell.run("artifact apps/web:1");
    hub.peat("deliver web apps/web:1 --to=* --waves=1 --soak=0s").await?;
    page.sees("web awaits approval");
    let command = page.run("document.querySelector('.hub code').textContent");
    let arguments = Vec::from_iter(command.as_str().unwrap_or_default().split(' ').skip(2));
    ship.place.peat(&arguments).await?;
    page.wait_until("!document.body.innerText.includes('awaits approval')");

    page.go_to(&at_hub.url);
    page.sees_row("aurora", "Connected");
    let digest = hub.digest("apps/web:1");
    ship.flux("apps/web", &digest, ("False", "the <b>database</b> is not ready")).await?;
    hub.place.kubectl(&["wait", "peatdelivery/web", "--for=condition=Stalled", "--timeout=120s"]).await?;
    page.follows("a rollout that halts", |page| page.sees("Halted: aurora: Kustomization"));
    page.sees("kubectl peat delivery describe web");
    page.sees_row("aurora", "Failed");
    page.sees_row("aurora", "the <b>database</b> is not ready");
    page.wait_until("document.querySelector('thead .bad')?.innerText === 'Halted'");
    tokio::try_join!(hub.place.namespace.delete(), ship.place.namespace.delete()).map(drop)
}
