//! What the commands say before a change, what they remember, and how a rollout goes on after it has stopped.

use anyhow::Result;
use peat_cluster::wait_for;

use super::super::place::{TIMEOUT, refusal};
use super::{Hub, Ship};

impl Hub {
    async fn spec(&self, field: &str) -> Result<String> {
        self.place.kubectl(&["get", "peatdelivery/app", &format!("-o=jsonpath={{.spec.{field}}}")]).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn dry_run_says_what_each_site_gets_and_a_restored_delivery_waits() -> Result<()> {
    let mut hub = Hub::start(&[]).await?;
    let (aurora, boreas) = tokio::try_join!(hub.ship("aurora", 1, &[]), hub.ship("boreas", 1, &[]))?;
    hub.shell.run("for it in app:1 app:2 db:1 tool:1; do image $it 1000 || exit; done");
    hub.place.kubectl(&["label", "peatpeer/boreas", "kind=ship"]).await?;
    let manifests = hub.files.write("app.yaml", "containers: [{image: 'db:1'}, {image: 'unused:1'}]");
    let first = format!("deliver app app:1 --to=aurora,kind=ship --goal=staged --waves=none --images-from={manifests}");
    assert!(hub.notes(&format!("{first} --dry-run")).await?.contains("aurora, boreas: gains app:1, db:1"));
    hub.peat(&format!("{first} --exclude=unused --wait --timeout=2m")).await?;
    assert_eq!(hub.pull(&boreas, "app:current"), [hub.digest("app:1")]);
    assert!(hub.notes("rollout resume app").await?.contains("nothing to resume"));

    let notes = hub.notes("deliver other app:2 --to=aurora --waves=ring=canry --dry-run").await?;
    assert!(
        notes.contains("no site would change, because delivery app") && notes.contains("--waves ring=canry"),
        "{notes}"
    );

    let second = "deliver app app:2 --to=aurora --include=tool:1";
    let preview = hub.notes(&format!("{second} --dry-run")).await?;
    assert!(
        preview.contains("aurora: switches from 1-") && preview.contains("gains app:2, tool:1; loses app:1"),
        "{preview}"
    );
    assert!(preview.contains("boreas: is not selected, so it keeps 1-"), "{preview}");
    hub.peat(&format!("{second} --wait --timeout=2m")).await?;
    assert_eq!(hub.spec("include").await?, r#"["db:1","tool:1"]"#);
    hub.sees("app", "boreas - NotSelected - 1-").await?;

    // As `restore` leaves it, with the spec of a backup from before the second release.
    let backup = r#"{"metadata": {"annotations": {"peat.mesh/restored": "1"}}, "spec": {"artifact": "app:1"}}"#;
    hub.place.kubectl(&["patch", "peatdelivery/app", "--type=merge", "-p", backup]).await?;
    hub.sees("app", "sites have reported that they serve 2-").await?;
    assert!(refusal(hub.peat("check").await).contains("Restored: it comes from a backup"));
    assert_eq!(hub.pull(&aurora, "app:current"), [hub.digest("app:2")]);
    assert!(hub.notes("rollout resume app --wait --timeout=2m").await?.contains("aurora: switches from 2-"));
    assert_eq!(hub.pull(&aurora, "app:current"), [hub.digest("app:1")]);
    for place in [aurora.place, boreas.place, hub.place] {
        place.namespace.delete().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn resume_retries_a_tolerated_failure_and_check_names_a_rollout_that_waits() -> Result<()> {
    let mut hub = Hub::start(&[]).await?;
    let ship = hub.ship("aurora", 1, &[]).await?;
    hub.shell.run("artifact apps/tolerated:1");
    hub.peat("deliver app apps/tolerated:1 --to=* --waves=none --max-failures=1").await?;
    hub.sees("app", "no OCIRepository or Application follows").await?;
    let digest = hub.digest("apps/tolerated:1");
    ship.flux("apps/tolerated", &digest, ("True", "")).await?;
    hub.sees("app", "Complete: 1 ready").await?;
    ship.flux("apps/tolerated", &digest, ("False", "it is broken")).await?;
    hub.sees("app", "aurora 1 Failed").await?;
    let has_finding = async || match hub.peat("check").await {
        Err(findings) if findings.to_string().contains("Waiting: ") => Ok(()),
        other => Err(format!("{other:?}")),
    };
    wait_for(TIMEOUT, "the finding", has_finding).await?;
    hub.peat("rollout resume app").await?;
    assert_eq!(hub.spec("retry").await?, "1");
    tokio::try_join!(hub.place.namespace.delete(), ship.place.namespace.delete()).map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn resume_retries_the_failed_site_of_a_complete_delivery() -> Result<()> {
    let mut hub = Hub::start(&[]).await?;
    let (aurora, boreas) = tokio::try_join!(hub.ship("aurora", 1, &[]), hub.ship("boreas", 1, &[]))?;
    hub.shell.run("artifact apps/aurora-fails:1");
    hub.peat("deliver app apps/aurora-fails:1 --to=* --waves=none --max-failures=1 --goal=staged --wait").await?;
    // Both sites share one API server here, so they see the same objects of Flux. One is offline by then.
    let Ship { place: offline, stores } = boreas;
    drop(stores);
    aurora.flux("apps/aurora-fails", &hub.digest("apps/aurora-fails:1"), ("False", "it is broken")).await?;
    hub.sees("app", "Complete: 1 failed, 1 staged").await?;
    hub.peat("rollout resume app").await?;
    assert_eq!(hub.spec("retry").await?, "1");
    for place in [aurora.place, offline, hub.place] {
        place.namespace.delete().await?;
    }
    Ok(())
}
