//! Releases through outages, failures, waves and full disks.

use anyhow::{Context as _, Result};
use peat_cluster::wait_for;
use peat_test_kit::node::{Node, put};
use serde_json::{Value, json};

use super::super::place::{Place, TIMEOUT, invited, refusal, wait_for_log};
use super::{Hub, content_bytes, registry, run_store};

/// The bytes that a node has sent and received on its present connections.
fn link_bytes(node: &Node) -> u64 {
    let peers = peat_test_kit::run(&mut node.command(&["peers", "--output=json", "--api", &node.api_url()]));
    let connections: Vec<_> = peers
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).expect("JSON")["details"]["connection"].take())
        .collect();
    let counts = connections.iter().flat_map(|it| [&it["bytesSent"], &it["bytesReceived"]]);
    Some(counts.filter_map(|count| count.as_str()?.parse::<u64>().ok()).sum()).filter(|sum| *sum > 0).expect(&peers)
}

#[tokio::test(flavor = "multi_thread")]
async fn site_switches_whole_releases_and_serves_the_last_one_through_outages() -> Result<()> {
    let mut hub = Hub::start(&["--files-rate=200kB"]).await?;
    let mut ship = hub.ship("aurora", 2, &[]).await?;
    hub.shell.run("artifact apps/web:1 && image team/app:1 1000 && image other:1 1000");
    let deliver = "--include=hub.example/team/app:1,ghcr.io/acme/db:1";
    let refused = refusal(hub.peat(&format!("deliver web apps/web:1 --to=* --waves=1 --soak=0s {deliver}")).await);
    assert!(refused.contains("NotFound: the hub's registry lacks ghcr.io/acme/db:1\n"), "{refused}");
    hub.shell.run("image ghcr.io/acme/db:1 1000");
    hub.sees("web", "no OCIRepository or Application follows apps/web:current").await?;
    let [first, db] = ["apps/web:1", "ghcr.io/acme/db:1"].map(|name| hub.digest(name));
    ship.flux("apps/web", &first, ("True", "")).await?;
    hub.place.kubectl(&["wait", "peatdelivery/web", "--for=condition=Ready", "--timeout=120s"]).await?;
    assert_eq!([hub.pull(&ship, "apps/web:current"), hub.pull(&ship, "other:1")], [[&first[..]; 2], [""; 2]]);
    let site = registry(&ship.stores[1]);
    hub.shell.run(&format!("curl -fsI '{site}/v2/team/app/manifests/1?ns=hub.example' '{site}/v2/acme/db/manifests/1?ns=ghcr.io' --fail-early"));
    hub.shell.run(&format!("! curl -fsI '{site}/v2/team/app/manifests/1?ns=ghcr.io' && ! curl -fs {site}/files/"));
    assert!(
        hub.shell
            .try_run(&format!("crane copy $HUB/other:1 {site}/team/app:1"))
            .is_err_and(|it| it.contains("push to the hub"))
    );
    assert!(hub.shell.try_run("DOCKER_CONFIG=/none crane ls $HUB/other").is_err_and(|it| it.contains("UNAUTHORIZED")));
    assert!(put(&ship.stores[0].client(), "peat.deliveries", "aurora:order:web", "{}").await.is_err());

    // The link ends within the last layer, and then everything at the site restarts.
    hub.shell.run("artifact apps/web:2 && image ghcr.io/acme/db:1 3000000 && crane delete $HUB/team/app:1");
    hub.shell.run("image team/app:1 1000");
    hub.peat("deliver web apps/web:2").await?;
    let [second, new_db] = ["apps/web:2", "ghcr.io/acme/db:1"].map(|name| hub.digest(name));
    hub.sees("web", "aurora 1 Fetching ").await?;
    let sent =
        wait_for(TIMEOUT, "a part", async || Some(link_bytes(&hub.store)).filter(|it| *it > 1_500_000).ok_or(""))
            .await?;
    hub.store.kill();
    ship.restart().await?;
    assert_eq!(
        [hub.pull(&ship, "apps/web:current"), hub.pull(&ship, "ghcr.io/acme/db:1")],
        [[&first[..]; 2], [&db[..]; 2]]
    );
    assert_eq!(hub.pull(&ship, "apps/web:2"), [""; 2]);
    hub.restart().await?;
    hub.sees("web", "aurora 1 Applying - 2-").await?;
    assert_eq!(
        [hub.pull(&ship, "apps/web:current"), hub.pull(&ship, "ghcr.io/acme/db:1")],
        [[&second[..]; 2], [&new_db[..]; 2]]
    );
    // A restart loses the begun pieces, each of 256 KiB.
    assert!(sent + link_bytes(&hub.store) < 4_000_000, "{sent} and {}", link_bytes(&hub.store));
    let source = ship.place.kubectl(&["get", "ocirepository/web", "-o=jsonpath={.metadata.annotations}"]).await?;
    assert!(source.contains("requestedAt"), "{source}");

    ship.flux("apps/web", &second, ("False", "the database is not ready")).await?;
    let namespace = ship.place.namespace.name();
    hub.sees("web", &format!("Halted: aurora: Kustomization {namespace}/web: the database is not ready")).await?;
    assert!(hub.place.kubectl(&["get", "events", "--field-selector=reason=Halted"]).await?.contains("Warning"));
    hub.shell.run(&format!("crane delete $HUB/apps/web@{first} && crane delete $HUB/ghcr.io/acme/db@{db}"));
    let before = link_bytes(&hub.store);
    hub.peat("delivery rollback web").await?;
    hub.sees("web", "Applying - 1-").await?;
    ship.flux("apps/web", &first, ("True", "")).await?;
    hub.sees("web", "Complete: 1 ready").await?;
    assert!(link_bytes(&hub.store) - before < 50_000);

    hub.place.kubectl(&["delete", "peatdelivery/web"]).await?;
    ship.restart().await?;
    assert_eq!(
        [hub.pull(&ship, "apps/web:current"), hub.pull(&ship, "ghcr.io/acme/db:1")],
        [[&first[..]; 2], [&db[..]; 2]]
    );
    tokio::try_join!(hub.place.namespace.delete(), ship.place.namespace.delete()).map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn sites_fetch_only_what_they_need_and_keep_only_the_last_releases() -> Result<()> {
    const LAYER: u64 = 300_000;
    let mut hub = Hub::start(&[]).await?;
    let (aurora, mut boreas, small, other) = tokio::try_join!(
        hub.ship("aurora", 1, &[]),
        hub.ship("boreas", 1, &[]),
        hub.ship("small", 1, &["--files-max-bytes=8Mi"]),
        hub.ship("other", 1, &[]),
    )?;
    hub.place.kubectl(&["label", "peatpeers", "aurora", "boreas", "small", "kind=ship"]).await?;
    let native = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
    hub.shell.run(&format!(
        "image tool:own {LAYER} && crane mutate --set-platform linux/{native} $HUB/tool:own && image tool:foreign 5000000 \
         && crane mutate --set-platform linux/s390x $HUB/tool:foreign && image large:1 9000000 \
         && crane index append -m $HUB/tool:own -m $HUB/tool:foreign -t $HUB/tool:1 \
         && helm create web && helm package web --version 1.0.0 && helm push --ca-file ca web-*.tgz oci://$HUB/charts"
    ));
    hub.peat("deliver tool tool:1 --include=charts/web:1.0.0 --to=kind=ship --goal=staged --wait").await?;
    let site = registry(&aurora.stores[0]);
    assert_eq!(hub.shell.run(&format!("crane digest {site}/tool:1")).trim(), hub.digest("tool:1"));
    hub.shell
        .run(&format!("mkdir copy && helm pull --plain-http -d copy oci://{site}/charts/web && cmp web-*.tgz copy/*"));
    assert!((LAYER..2 * LAYER).contains(&content_bytes(&aurora.stores[0])));

    // Signatures of both formats follow their image, also when they come late.
    hub.shell.run(
        "cosign generate-key-pair && cosign signing-config create --out signing.json && cosign trusted-root create --out root.json \
         && cosign sign --key cosign.key --signing-config signing.json --trusted-root root.json $HUB/tool:1 \
         && cosign sign --key cosign.key --new-bundle-format=false --use-signing-config=false --tlog-upload=false $HUB/tool:own",
    );
    for name in ["tool:1".to_owned(), format!("tool@{} --new-bundle-format=false", hub.digest("tool:own"))] {
        let verify = format!("cosign verify --key cosign.pub --insecure-ignore-tlog {site}/{name}");
        wait_for(TIMEOUT, "the signature", async || hub.shell.try_run(&verify)).await?;
    }

    hub.peat("deliver tool tool:1 --include=large:1").await?;
    let table = hub.sees("tool", "peat-store-coast-0 lacks ").await?;
    assert!(table.contains("NoSpace 9.0 MB 1-") && !table.contains("Complete"), "{table}");
    assert_eq!(hub.pull(&small, "charts/web:1.0.0"), [hub.digest("charts/web:1.0.0")]);
    let check = refusal(small.place.peat(&["check"]).await);
    assert!(check.contains("ReleasesHealthy is False (NoSpace): delivery tool"), "{check}");
    hub.place.kubectl(&["label", "peatpeers", "small", "kind-"]).await?;
    hub.sees("tool", "Complete: 2 staged").await?;

    boreas.stores[0].kill();
    hub.place.kubectl(&["patch", "peatdelivery/tool", "--type=merge", r#"-p={"spec":{"awayAfter":"1s"}}"#]).await?;
    hub.sees("tool", "Away").await?;
    for release in 1..=20 {
        hub.shell.run(&format!("image tool:v{release} {LAYER}"));
        let before = link_bytes(&hub.store);
        hub.peat(&format!("deliver tool tool:v{release} --include=charts/web:1.0.0 --wait")).await?;
        // The hub has three links, on which descriptions and keep-alives go too.
        assert!(link_bytes(&hub.store) - before < LAYER * 12 / 10 + 50_000);
    }
    assert!(hub.sees("tool", "Complete: 1 away, 1 staged").await?.contains(" ago"));
    assert!(content_bytes(&aurora.stores[0]) < 3 * LAYER, "{}", content_bytes(&aurora.stores[0]));
    boreas.restart().await?;
    hub.sees("tool", "Complete: 2 staged").await?;
    assert!(link_bytes(&boreas.stores[0]) < 2 * LAYER, "{}", link_bytes(&boreas.stores[0]));
    assert!(content_bytes(&other.stores[0]) < 4096, "an unselected site has fetched something");

    hub.peat("delivery withdraw tool --wait").await?;
    assert_eq!(hub.pull(&aurora, "tool:current"), [""]);
    wait_for(TIMEOUT, "free space", async || {
        Some(content_bytes(&aurora.stores[0])).filter(|it| *it > 4096).map_or(Ok(()), Err)
    })
    .await?;
    for ship in [aurora, boreas, small, other] {
        ship.place.namespace.delete().await?;
    }
    hub.place.namespace.delete().await
}

#[tokio::test(flavor = "multi_thread")]
async fn verbs_and_selectors_of_deployments_work_for_deliveries() -> Result<()> {
    let mut hub = Hub::start(&[]).await?;
    let (aurora, boreas) = tokio::try_join!(hub.ship("aurora", 1, &[]), hub.ship("boreas", 1, &[]))?;
    hub.shell.run("image app:1 1000 && image app:2 1000");
    let [first, second] = ["app:1", "app:2"].map(|name| hub.digest(name));
    hub.peat("deliver app app:1 --to=aurora --waves=aurora --soak=0s --goal=staged").await?;
    assert!(hub.peat("rollout status app --timeout=2m").await?.contains("Complete: 1 staged"));
    assert_eq!([hub.pull(&aurora, "app:current"), hub.pull(&boreas, "app:current")], [[&first[..]], [""]]);
    let table = hub.peat("delivery describe app").await?;
    assert!(table.contains("aurora") && !table.contains("boreas"), "{table}");
    for new in ["delivery get", "delivery get app"] {
        assert_eq!(hub.peat(new).await?, hub.peat("deliveries").await?);
    }

    for (pause, resume) in [("rollout pause", "delivery resume"), ("delivery pause", "rollout resume")] {
        assert!(hub.peat(&format!("{pause} app")).await?.contains("it is paused"));
        assert!(hub.peat(&format!("{resume} app --wait --timeout=2m")).await?.ends_with("Complete: 1 staged\n"));
    }

    hub.peat("deliver app app:2 --to=aurora,boreas --wait --timeout=2m").await?;
    assert_eq!(hub.pull(&boreas, "app:current"), [second]);
    let history = hub.peat("rollout history app").await?;
    let earlier = history.lines().nth(1).and_then(|row| row.split(' ').next()).context("a row")?;
    assert!(earlier.starts_with("1-") && history.trim_end().ends_with("desired, completed"), "{history}");
    assert!(refusal(hub.peat("rollout undo app --to-revision=3").await).contains("no completed revision"));
    hub.peat(&format!("rollout undo app --to-revision={earlier} --wait --timeout=2m")).await?;
    assert_eq!(hub.pull(&boreas, "app:current"), [first]);

    assert!(hub.peat("delivery delete app --wait --timeout=2m").await?.contains("Withdrawn"));
    assert_eq!(hub.pull(&aurora, "app:current"), [""]);

    let notes = hub.place.notes(&["deliver", "app", "app:1", "--to=aurora,boraes"]).await?;
    assert!(notes.contains("no PeatPeer matches --to boraes") && !notes.contains("--to aurora"), "{notes}");
    for place in [aurora.place, boreas.place, hub.place] {
        place.namespace.delete().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn site_that_may_not_order_carries_a_release_there_and_the_report_back() -> Result<()> {
    let mut hub = Hub::start(&[]).await?;
    let mut ship = hub.ship("aurora", 1, &[]).await?;
    let invitation = hub.peat("invite ferry --write=*:aurora").await?;
    let mut ferry = invited(Node::prepare(&["--files=all"]), &invitation);
    ship.stores[0].kill();
    ferry.start(&[]).await;
    hub.shell.run("image carried:1 500000");
    let digest = hub.digest("carried:1");
    hub.peat("deliver app carried:1 --to=* --goal=staged --waves=none").await?;
    let has_all = async || {
        let files = peat_test_kit::run(&mut ferry.command(&["file", "list", "--api", &ferry.api_url()]));
        let has_lock = files.lines().any(|line| line.contains("peat.releases/") && line.ends_with(" here"));
        let is_whole = has_lock && !files.contains("fetching") && !ferry.list("peat.deliveries").await.is_empty();
        if is_whole { Ok(()) } else { Err(files) }
    };
    wait_for(TIMEOUT, "the load", has_all).await?;
    hub.store.kill();

    ship.restart().await?;
    ferry.connect(&ship.stores[0]).await?;
    wait_for_log(&ship.stores[0], "the site serves another release").await?;
    assert_eq!(hub.pull(&ship, "carried:current"), [digest]);
    let report = async || {
        ferry.get("peat.deliveries", "aurora:report:app").await.filter(|it| it.contains("no OCIRepository")).ok_or("")
    };
    wait_for(TIMEOUT, "the report", report).await?;
    ship.stores[0].kill();
    hub.restart().await?;
    hub.sees("app", "Complete: 1 staged").await?;
    tokio::try_join!(hub.place.namespace.delete(), ship.place.namespace.delete()).map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn store_that_joins_before_its_restart_fetches_no_push_and_no_release() -> Result<()> {
    let mut hub = Hub::start(&[]).await?;
    let log = hub.shell.run("image app:1 500000 2>&1");
    assert!(!log.contains("protocol error"), "{log}");
    hub.peat("deliver app app:1 --to=kind=ship").await?;
    assert!(refusal(hub.peat("deliver twin app:2 --to=kind=ship").await).contains("NotFound"));
    // With this variable the join does not replace the pod, so the store stays as it is before its restart.
    let sidecar = json!({ "env": [{ "name": "PEAT_NODE_IMAGE_PLATFORMS", "value": "all" }] });
    let place =
        Place::new(json!({ "profile": "Production", "persistence": { "replicas": 1 }, "sidecar": sidecar })).await?;
    let mut store = Node::prepare(&[]);
    run_store(&place, 0, &mut store).await?;
    place.join(&hub.peat("invite dora --type=cluster").await?, &["--timeout=60s"]).await?;
    // An ordinary file of the lowest priority comes after all that the store wants.
    let file = hub.files.write("marker", "last");
    peat_test_kit::run(&mut hub.store.command(&[
        "file",
        "put",
        &file,
        "marker",
        "--priority=bulk",
        "--api",
        &hub.store.api_url(),
    ]));
    let has_marker = async || {
        let files = peat_test_kit::run(&mut store.command(&["file", "list", "--api", &store.api_url()]));
        files.lines().any(|line| line.contains("marker") && line.ends_with(" here")).then_some(()).ok_or(files)
    };
    wait_for(TIMEOUT, "the marker", has_marker).await?;
    assert!(content_bytes(&store) < 100_000, "{}", content_bytes(&store));

    hub.place.kubectl(&["label", "peatpeer/dora", "kind=ship"]).await?;
    hub.sees("twin", "Conflict: delivery app").await?;
    tokio::try_join!(hub.place.namespace.delete(), place.namespace.delete()).map(drop)
}
