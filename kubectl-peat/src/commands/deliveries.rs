//! `kubectl peat delivery get` and `describe`, `rollout status` and `history`: how far deliveries are.

use std::time::{Duration, Instant};

use jiff::Timestamp;
use kube::ResourceExt as _;
use kube::api::ListParams;
use peat_cli::output::{printable, size};
use peat_crds::delivery::{PeatDelivery, ReleaseStatus, SiteDelivery};
use serde_json::json;

use crate::cli::{Format, WaitArgs};
use crate::cluster::Cluster;
use crate::error::Error;
use crate::federation::OPERATOR_TIMEOUT;
use crate::output::{self, ago};
use crate::states;

const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// Prints a row for each delivery, or only for the named one.
pub(super) async fn list(cluster: &Cluster, format: Format, only: Option<&str>) -> Result<(), Error> {
    let all = match only {
        Some(name) => get(cluster, name).await.map(|object| vec![object]),
        None => cluster.listed().list(&ListParams::default()).await.map(|list| list.items).map_err(refused("")),
    };
    if !all.as_ref().is_ok_and(|all: &Vec<PeatDelivery>| !all.is_empty())
        && print_at_site(cluster, format, only).await?
    {
        return Ok(());
    }
    let all = all?;
    let mut rows = Vec::new();
    for object in &all {
        let name = match cluster.scope {
            Some(_) => object.name_any(),
            None => format!("{}/{}", object.namespace().unwrap_or_default(), object.name_any()),
        };
        let (reason, message) = states::delivery(object);
        let sites = object.status.as_ref().and_then(|status| status.sites.clone());
        rows.push([name, release(object).to_owned(), reason.to_owned(), dash(sites), printable(message)]);
    }
    output::print(format, &all, || {
        if rows.is_empty() {
            "no PeatDeliveries here: they exist only at the hub, where `kubectl peat deliver` creates one".to_owned()
        } else {
            output::table(["DELIVERY", "RELEASE", "STATUS", "SITES", "MESSAGE"], &rows)
        }
    })
}

/// Prints the deliveries that this cluster has as a site. Returns false if there are none.
async fn print_at_site(cluster: &Cluster, format: Format, only: Option<&str>) -> Result<bool, Error> {
    // A user who may read deliveries does not need the permission to list meshes.
    let meshes = cluster.meshes(None).await.unwrap_or_default();
    let mut all =
        Vec::from_iter(meshes.into_iter().filter_map(|mesh| mesh.status).flat_map(|status| status.deliveries));
    all.retain(|delivery| only.is_none_or(|name| name == delivery.name));
    if all.is_empty() {
        return Ok(false);
    }
    output::print(format, &all, || table("DELIVERY", all.iter().map(|delivery| (&delivery.name, delivery))))?;
    Ok(true)
}

/// `first`: the heading of the names.
fn table<'a>(first: &str, rows: impl Iterator<Item = (&'a String, &'a SiteDelivery)>) -> String {
    let row = |(name, it): (&String, &SiteDelivery)| {
        [
            printable(name),
            dash(it.wave.map(|wave| wave.to_string())),
            it.state.clone(),
            dash(it.bytes_to_go.map(|bytes| size(bytes.unsigned_abs()))),
            dash(it.serving.as_deref().map(printable)),
            dash(it.applied.as_deref().map(printable)),
            dash(it.reported_at.as_ref().map(|time| ago(time, Timestamp::now()))),
            printable(&states::notes(it)),
        ]
    };
    let head = [first, "WAVE", "STATE", "TO GO", "SERVES", "APPLIED", "REPORTED", "MESSAGE"];
    output::table(head, &Vec::from_iter(rows.map(row)))
}

/// Prints the releases that have passed all waves, and the desired one last.
pub(super) async fn history(cluster: &Cluster, format: Format, name: &str) -> Result<(), Error> {
    let status = get(cluster, name).await?.status.unwrap_or_default();
    let completed: Vec<&str> = status.history.iter().map(|release| release.id.as_str()).collect();
    let desired = status.release.as_ref().map(|release| &release.id);
    let mut revisions: Vec<&ReleaseStatus> = status.history.iter().filter(|old| Some(&old.id) != desired).collect();
    revisions.extend(&status.release);
    let mut rows = Vec::new();
    for release in &revisions {
        let state = match (Some(&release.id) == desired, completed.contains(&release.id.as_str())) {
            (true, true) => "desired, completed",
            (true, false) => "desired",
            (false, _) => "completed",
        };
        rows.push([printable(&release.id), size(release.size.unsigned_abs()), state.to_owned()]);
    }
    let value = json!({ "revisions": revisions, "completed": completed });
    output::print(format, &value, || output::table(["REVISION", "SIZE", "STATE"], &rows))
}

/// Prints the status of a delivery, and a row for each of its sites.
pub(super) async fn describe(cluster: &Cluster, format: Format, name: &str) -> Result<(), Error> {
    let object = get(cluster, name).await;
    if object.is_err() && print_at_site(cluster, format, Some(name)).await? {
        return Ok(());
    }
    let object = object?;
    let peers = match cluster.meshes(Some(&object.spec.mesh_ref.name)).await?.pop() {
        Some(mesh) => cluster.peers_of(&mesh).await?,
        None => Vec::new(),
    };
    let of_peer = |peer: peat_crds::PeatPeer| {
        Some((peer.name_any(), peer.status?.deliveries.into_iter().find(|delivery| delivery.name == name)?))
    };
    let sites: std::collections::BTreeMap<_, _> = peers.into_iter().filter_map(of_peer).collect();
    let text = || format!("{}\n\n{}", line(&object), table("SITE", sites.iter()));
    output::print(format, &json!({ "delivery": object, "sites": sites }), text)
}

/// Prints how the hub takes a change, and with `wait` each further step.
pub(super) async fn follow(cluster: &Cluster, format: Format, name: &str, wait: WaitArgs) -> Result<(), Error> {
    let began = Instant::now();
    let mut printed = String::new();
    loop {
        let object = get(cluster, name).await?;
        let (reason, _) = states::delivery(&object);
        let is_known = !["Unknown", "Resolving"].contains(&reason);
        if is_known && std::mem::replace(&mut printed, line(&object)) != printed {
            output::print(format, &object, || printed.clone())?;
        }
        let is_late = wait.timeout.is_some_and(|limit| began.elapsed() >= limit);
        let advice = match reason {
            "Complete" | "Withdrawn" => return Ok(()),
            "NotFound" => "push it to the hub's registry; the delivery then goes on by itself".to_owned(),
            "Invalid" | "Conflict" | "NoMesh" | "NoRegistry" => {
                "correct that; the delivery then goes on by itself".to_owned()
            }
            _ if is_known && !wait.wait => return Ok(()),
            "Restored" => format!("deliver the release that you want, or run `kubectl peat rollout resume {name}`"),
            "Halted" | "Degraded" if object.status.as_ref().and_then(|it| it.rollback_target()).is_none() => {
                format!("deliver a correction, or run `kubectl peat rollout resume {name}`")
            }
            "Halted" | "Degraded" => {
                format!("deliver a correction, or run `kubectl peat rollout undo {name}` or `resume {name}`")
            }
            _ if !is_known && began.elapsed() >= OPERATOR_TIMEOUT => {
                "the hub has not started it yet: see `kubectl peat check`".to_owned()
            }
            "Paused" if is_late => {
                format!("it is still paused after --timeout: run `kubectl peat rollout resume {name}`")
            }
            _ if is_late => "it is not complete after --timeout, and goes on".to_owned(),
            _ => {
                tokio::time::sleep(POLL_INTERVAL).await;
                continue;
            }
        };
        return Err(Error::No(format!("{name}: {advice}")));
    }
}

pub(super) async fn get(cluster: &Cluster, name: &str) -> Result<PeatDelivery, Error> {
    let found = cluster.within::<PeatDelivery>(&cluster.namespace).get_opt(name).await.map_err(refused(name))?;
    found.ok_or_else(|| Error::No(format!("namespace {} has no PeatDelivery {name}", cluster.namespace)))
}

/// For `map_err` after a request about a PeatDelivery.
pub(super) fn refused(name: &str) -> impl FnOnce(kube::Error) -> Error + use<'_> {
    move |error| match error {
        kube::Error::Api(status) if status.code == 404 && !status.message.contains("namespaces") => Error::No(
            "the cluster lacks the CRD of PeatDeliveries: upgrade the chart, or apply the files in crds/yaml".into(),
        ),
        error => Error::api(format!("PeatDelivery {name}").trim_end())(error),
    }
}

fn release(object: &PeatDelivery) -> &str {
    object.status.as_ref().and_then(|status| status.release.as_ref()).map_or("-", |release| &release.id)
}

fn line(object: &PeatDelivery) -> String {
    let (reason, message) = states::delivery(object);
    // The last release that was resolved is not the one that such a message is about.
    let release = if ["NotFound", "Invalid"].contains(&reason) { &object.spec.artifact } else { release(object) };
    printable(&format!("{} {release}: {reason}: {message}", object.name_any()))
}

fn dash(text: Option<String>) -> String {
    text.unwrap_or_else(|| "-".to_owned())
}
