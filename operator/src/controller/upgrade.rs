//! Holds Peat's images on the Kubernetes nodes of a site, and takes the next step of an upgrade of its stores.

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{DaemonSet, StatefulSet};
use kube::{Client, ResourceExt as _};
use peat_crds::mesh::status::UpgradeStatus;
use peat_operator_core::held_images;
use peat_operator_core::mesh::upgrade::{self, ANNOTATION, Observed, UpgradeAttempt};
use peat_operator_core::mesh::{StoreSet, Stores, ValidatedMesh};
use serde_json::{Value, json};

use super::owned::write;

/// A site whose stores are its registry.
#[derive(Debug, Clone, Copy)]
pub(super) struct Site<'a> {
    pub(super) operator_image: &'a str,
    /// Whether it is in contact with its hub.
    pub(super) has_hub: bool,
}

/// How far the stores are.
#[derive(Debug, Default)]
pub(super) struct Progress {
    pub(super) status: Option<UpgradeStatus>,
    /// Whether an upgrade is under way, so that time alone may change the next step.
    pub(super) is_upgrading: bool,
}

/// Gives `set` the template and the annotation that the stores are to have now.
pub(super) async fn guard(
    client: &Client,
    (mesh, site): (&ValidatedMesh, Site<'_>),
    stores: &Stores,
    existing: Option<&StatefulSet>,
    set: &mut Value,
) -> Progress {
    let desired = set["spec"]["template"].clone();
    let template = existing.and_then(|set| set.spec.as_ref()).map_or_else(|| desired.clone(), |it| json!(it.template));
    let attempt: Option<UpgradeAttempt> =
        existing.and_then(|set| serde_json::from_str(set.annotations().get(ANNOTATION)?).ok());

    // The proven image comes first, so that it stays held if the new one cannot be pulled.
    let mut images = vec![upgrade::image(upgrade::proven(&template, attempt.as_ref())), upgrade::image(&desired)];
    images.dedup();
    let name = held_images::name(&mesh.key.name);
    let holder = held_images::daemon_set(&name, set, site.operator_image, &images);
    let lacks_image = match write::<DaemonSet>(client, mesh, &name, Some(&holder)).await {
        Ok(holder) => held_images::lack(&name, &holder.unwrap_or_default()),
        // The stores go on without it, and keep their image.
        Err((_, message)) => Some(format!("DaemonSet {name}: {message}")),
    };

    let revision = existing.and_then(|set| StoreSet::from(set).revision);
    let observed = Observed {
        template: &template,
        revision: revision.as_deref(),
        attempt: attempt.as_ref(),
        stores,
        lacks_image: lacks_image.as_deref(),
        has_hub: site.has_hub,
    };
    let step = upgrade::step(observed, &desired, Timestamp::now());
    set["spec"]["template"] = step.template;
    if let Some(attempt) = &step.attempt {
        set["metadata"]["annotations"] = json!({ ANNOTATION: json!(attempt).to_string() });
    }
    Progress { is_upgrading: images.len() > 1, status: step.status }
}
