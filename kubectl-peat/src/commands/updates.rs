//! `kubectl peat updates`: the crew of a site decides when it switches.

use kube::api::{Patch, PatchParams};
use peat_cli::output::printable;
use peat_crds::PeatMesh;
use serde_json::{Value, json};

use crate::cli::UpdatesCommand;
use crate::cluster::Cluster;
use crate::error::Error;
use crate::objects::mesh_key;
use crate::output;

pub(super) async fn run(cluster: &Cluster, command: UpdatesCommand) -> Result<(), Error> {
    match command {
        UpdatesCommand::Hold { off, mesh } => hold(cluster, mesh.as_deref(), !off).await,
        UpdatesCommand::Approve { name, mesh } => approve(cluster, mesh.as_deref(), &name).await,
    }
}

async fn hold(cluster: &Cluster, mesh: Option<&str>, is_held: bool) -> Result<(), Error> {
    let mesh = site(cluster, mesh).await?;
    // An earlier approval must not let a rollback pass the new hold.
    change(cluster, &mesh, json!({ "hold": is_held, "approved": null })).await?;
    let is_pinned = mesh.spec.sidecar.image.is_some();
    if is_held && (is_pinned || mesh.status.as_ref().is_some_and(|status| status.upgrade.is_some())) {
        output::note("the stores may be older than the operator, and those of release 26ef62f5 ignore a hold");
    }
    let has_windows = mesh.spec.updates.is_some_and(|updates| !updates.windows.is_empty());
    output::line(match (is_held, has_windows) {
        (true, _) => "the site fetches releases, and switches to each after `kubectl peat updates approve NAME`",
        (false, true) => "the site switches to releases in the windows of spec.updates",
        (false, false) => "the site switches to releases in their waves",
    })
}

async fn approve(cluster: &Cluster, mesh: Option<&str>, name: &str) -> Result<(), Error> {
    let mesh = site(cluster, mesh).await?;
    let mut deliveries = mesh.status.iter().flat_map(|status| &status.deliveries);
    let Some(release) = deliveries.find(|it| it.name == name).and_then(|delivery| delivery.pending.as_ref()) else {
        return Err(Error::No(format!("no release of {name} waits here: see `kubectl peat delivery get`")));
    };
    change(cluster, &mesh, json!({ "approved": { name: release } })).await?;
    let release = printable(release);
    output::line(&format!(
        "{name} {release} is approved: the site switches when it has all of it, and its wave is open"
    ))
}

async fn site(cluster: &Cluster, name: Option<&str>) -> Result<PeatMesh, Error> {
    let mesh = cluster.mesh(name).await?;
    if mesh.spec.join.is_none() {
        let advice = "run this in the site's cluster, or use `kubectl peat rollout pause` at the hub";
        return Err(Error::No(format!("PeatMesh {} is no site: {advice}", mesh_key(&mesh))));
    }
    Ok(mesh)
}

async fn change(cluster: &Cluster, mesh: &PeatMesh, updates: Value) -> Result<(), Error> {
    let key = mesh_key(mesh);
    let patch = Patch::Merge(json!({ "spec": { "updates": updates } }));
    let changed = cluster.within::<PeatMesh>(&key.namespace).patch(&key.name, &PatchParams::default(), &patch).await;
    // The API server drops a field that the CRD lacks.
    match changed.map_err(Error::api(format!("change PeatMesh {key}")))?.spec.updates {
        Some(_) => Ok(()),
        None => Err(Error::No("the CRD of PeatMeshes lacks spec.updates: upgrade the chart".to_owned())),
    }
}
