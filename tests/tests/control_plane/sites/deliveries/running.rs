//! A site keeps and reports what runs, whatever happens to its deliveries. Its crew decides when that changes.

use std::time::Duration;

use anyhow::Result;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::api::PostParams;
use peat_cluster::wait_for;
use serde_json::json;

use super::super::place::{TIMEOUT, refusal, wait_for_text};
use super::{Hub, Ship, registry};

impl Ship {
    /// No kubelet starts it.
    async fn create_pod(&self, name: &str, image: &str) -> Result<()> {
        let pod = json!({ "metadata": { "name": name }, "spec": { "containers": [{ "name": "a", "image": image }] } });
        self.place.api::<Pod>().create(&PostParams::default(), &serde_json::from_value(pod)?).await?;
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn what_runs_outlasts_later_releases_a_new_name_and_a_withdrawal() -> Result<()> {
    let mut hub = Hub::start(&[]).await?;
    let mut ship = hub.ship("aurora", 1, &[]).await?;
    hub.shell.run("for it in 1 2 3 4; do artifact apps/shop:$it && image shop:$it 1000 || exit; done");
    let deliver = |name: &str, version: u8| {
        format!("deliver {name} apps/shop:{version} --include=shop:{version} --to=* --waves=none --goal=staged --wait")
    };
    hub.peat(&deliver("old", 1)).await?;
    let [first, image, last] = ["apps/shop:1", "shop:1", "apps/shop:4"].map(|name| hub.digest(name));
    ship.create_pod("shop", "hub.example/shop:1").await?;
    ship.flux("apps/shop", &first, ("True", "")).await?;
    let table = hub.sees("old", "aurora 1 Ready - 1-").await?;
    assert_eq!(table.matches(" 1-").count(), 3, "the heading, and the columns SERVES and APPLIED: {table}");

    // The kubelet asks for an image that no release has.
    ship.create_pod("helper", "ghcr.io/acme/shop-helper:1").await?;
    let site = registry(&ship.stores[0]);
    hub.shell.run(&format!("! curl -fsI '{site}/v2/acme/shop-helper/manifests/1?ns=ghcr.io'"));
    hub.sees("old", "warning: the registry of aurora has refused ghcr.io/acme/shop-helper:1").await?;
    wait_for_text("has refused ghcr.io/acme/shop-helper:1", async || ship.place.peat(&["delivery", "get"]).await)
        .await?;
    let check = refusal(ship.place.peat(&["check"]).await);
    assert!(check.contains("ImageRefused") && check.contains("shop-helper"), "{check}");

    // Flux applies none of the next releases, and the last one comes under another name.
    hub.peat(&deliver("old", 2)).await?;
    hub.peat(&deliver("old", 3)).await?;
    hub.place.kubectl(&["delete", "peatdelivery/old"]).await?;
    hub.peat(&deliver("new", 4)).await?;
    assert_eq!([hub.pull(&ship, "apps/shop:current"), hub.pull(&ship, "shop:1")], [[last], [image.clone()]]);
    assert_eq!(hub.pull(&ship, "shop:2"), [""]);

    hub.peat("delivery delete new --wait").await?;
    ship.restart().await?;
    assert_eq!([hub.pull(&ship, "apps/shop:current"), hub.pull(&ship, "shop:1")], [[String::new()], [image]]);
    hub.sees("new", "Withdrawn").await?;
    let table = ship.place.peat(&["delivery", "describe", "old"]).await?;
    assert!(table.contains("delivery new has taken over"), "{table}");

    // A site does not switch to a release that it cannot run.
    hub.shell.run("crane mutate --set-platform linux/s390x $HUB/shop:4");
    hub.peat("deliver new apps/shop:4").await?;
    let table = hub.sees("new", "shop has no build for linux/").await?;
    assert!(table.contains("Blocked") && !table.contains("Complete"), "{table}");
    assert_eq!(hub.pull(&ship, "apps/shop:current"), [""]);
    hub.shell.run("image shop:4 1000");
    hub.peat(&deliver("new", 4)).await?;

    ship.place.kubectl(&["delete", "pod/shop", "kustomization/web", "ocirepository/web"]).await?;
    ship.flux("apps/shop", &hub.digest("apps/shop:4"), ("True", "")).await?;
    wait_for(TIMEOUT + Duration::from_secs(120), "free space", async || {
        if hub.pull(&ship, "shop:1") == [""] { Ok(()) } else { Err("it is served") }
    })
    .await?;
    tokio::try_join!(hub.place.namespace.delete(), ship.place.namespace.delete()).map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn crew_holds_approves_and_sets_windows_and_the_hub_shows_why_the_site_waits() -> Result<()> {
    let mut hub = Hub::start(&[]).await?;
    let mut ship = hub.ship("aurora", 2, &[]).await?;
    hub.shell.run("artifact apps/galley:1 && artifact apps/galley:2");
    let [first, second] = ["apps/galley:1", "apps/galley:2"].map(|name| hub.digest(name));
    assert!(refusal(hub.peat("updates hold").await).contains("is no site"));
    ship.place.peat(&["updates", "hold"]).await?;
    assert!(refusal(ship.place.peat(&["updates", "approve", "galley"]).await).contains("no release of galley waits"));

    hub.peat("deliver galley apps/galley:1 --to=* --waves=none --goal=staged").await?;
    assert!(hub.sees("galley", " Held ").await?.contains("updates approve galley"));
    assert_eq!(hub.pull(&ship, "apps/galley:current"), [""; 2]);
    ship.place.peat(&["updates", "approve", "galley"]).await?;
    hub.sees("galley", "Complete: 1 staged").await?;

    // The approval was for one release.
    hub.peat("deliver galley apps/galley:2").await?;
    hub.sees("galley", " Held ").await?;
    let window = |hours: i64| {
        let start = Timestamp::now() + SignedDuration::from_hours(hours);
        let times = [start, start + SignedDuration::from_hours(2)].map(|time| time.strftime("%H:%M").to_string());
        json!({ "updates": { "hold": false, "windows": [times.join("-")] } })
    };
    let wrong = refusal(ship.place.patch(json!({ "updates": { "windows": ["at night"] } })).await);
    assert!(wrong.contains("spec.updates.windows[0]"), "{wrong}");
    ship.place.patch(window(6)).await?;
    hub.sees("galley", "only in its windows").await?;
    ship.restart().await?;
    assert_eq!(hub.pull(&ship, "apps/galley:current"), [&first[..]; 2]);

    // It has fetched the release, so it needs no hub to switch.
    hub.store.kill();
    ship.place.patch(window(-1)).await?;
    let has_switched = async || {
        let served = hub.pull(&ship, "apps/galley:current");
        if served == [&second[..]; 2] { Ok(()) } else { Err(served.join(" ")) }
    };
    wait_for(TIMEOUT, "the switch", has_switched).await?;
    tokio::try_join!(hub.place.namespace.delete(), ship.place.namespace.delete()).map(drop)
}
