//! `kubectl peat rotate-authority`.

use kube::api::{Patch, PatchParams};
use peat_crds::PeatMesh;
use peat_crds::names::annotation;
use serde_json::json;

use crate::cluster::Cluster;
use crate::error::Error;
use crate::federation::{OPERATOR_TIMEOUT, generations, wait};
use crate::objects::mesh_key;
use crate::output;

/// Most keys that an authority has at a time.
const MAX_GENERATIONS: usize = 4;

pub(super) async fn run(cluster: &Cluster, name: Option<&str>) -> Result<(), Error> {
    let mesh = cluster.mesh(name).await?;
    let key = mesh_key(&mesh);
    let before = generations(&mesh);
    let newest = before.last().ok_or_else(|| Error::No(format!("PeatMesh {key} has no CA yet")))?;
    if before.len() >= MAX_GENERATIONS {
        let reason = format!(
            "has {MAX_GENERATIONS} keys already: the oldest is removed when no pod can have a certificate \
                     that it has signed"
        );
        return Err(Error::No(format!("the CA of PeatMesh {key} {reason}")));
    }
    let patch = Patch::Merge(json!({"metadata": {"annotations": {annotation::ROTATE_AUTHORITY: newest.public_key}}}));
    let meshes = cluster.within::<PeatMesh>(&key.namespace);
    let params = PatchParams::default();
    meshes.patch(&key.name, &params, &patch).await.map_err(Error::api(format!("annotate PeatMesh {key}")))?;
    let added = |mesh: &PeatMesh| generations(mesh).into_iter().find(|generation| !before.contains(generation));
    match added(&wait(cluster, &mesh, OPERATOR_TIMEOUT, |mesh| added(mesh).is_some()).await?) {
        Some(new) => output::line(&format!(
            "the CA of PeatMesh {key} has the new key {}. It certifies sites from now on, and pods in two days. \
             Back up its Secret again",
            new.public_key
        )),
        None => {
            Err(Error::No(format!("the operator has not rotated the CA of PeatMesh {key} yet: see kubectl peat check")))
        }
    }
}
