//! Writes the StatefulSet, the PodDisruptionBudget and the claims of a mesh's stores.
//!
//! This module addresses each object by name, and watches none across the cluster. It therefore needs permissions only
//! in the namespaces that have stores.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use k8s_openapi::api::apps::v1::{DaemonSet, StatefulSet};
use k8s_openapi::api::core::v1::{Event, PersistentVolumeClaim, Service};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams, Preconditions};
use kube::{Client, ResourceExt};
use peat_operator_core::held_images;
use peat_operator_core::mesh::{Problem, StoreClaim, StorePlan, StoreSet, Stores, ValidatedMesh, Written};
use peat_operator_core::store::StoreObjects;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::owned::{apply, read_own, refused, write};
use super::upgrade::{self, Progress, Site};
use crate::error::{api_message, is_not_found};
use crate::reflector::Uid;

/// Interval at which the operator applies unchanged objects again. It does not watch them, and somebody may delete one.
pub(super) const REPAIR_INTERVAL: Duration = Duration::from_secs(30);
/// Maximum number of characters of an Event that a message quotes.
const MAX_QUOTED: usize = 400;

/// Applies the stores of meshes. It remembers them, to send few requests for unchanged ones.
pub(super) struct StoreApplier {
    client: Client,
    /// By UID of the mesh.
    applied: Mutex<BTreeMap<Uid, Applied>>,
}

/// The objects that the operator last applied for a mesh's stores, so that `apply` can skip equal ones. While the mesh
/// has stores, they are recorded only once `has_converged` is true and no upgrade is under way.
struct Applied {
    objects: Option<StoreObjects>,
    /// The stores as they were observed, with the result of the write.
    stores: Stores,
    at: Instant,
}

impl Applied {
    /// Whether the operator can skip applying `objects`: it has recently applied the same ones, and no pod or claim has
    /// changed since. After `REPAIR_INTERVAL` it applies them again, because somebody may have deleted one.
    fn is_current(&self, objects: Option<&StoreObjects>, stores: &Stores) -> bool {
        self.objects.as_ref() == objects
            && self.stores.pods == stores.pods
            && self.stores.claims == stores.claims
            && self.at.elapsed() < REPAIR_INTERVAL
    }
}

impl StoreApplier {
    pub(super) fn new(client: Client) -> Self {
        Self { client, applied: Mutex::default() }
    }

    /// Takes the next step from the observed `stores` towards the desired `objects`. If `objects` is `None`, deletes
    /// the mesh's StatefulSet and the objects that belong to it. The stores then stop without a handover, but their
    /// data stays, because the operator never deletes a claim with data.
    ///
    /// `site` is set if the mesh is a site whose stores serve its image registry. `upgrade::guard` then decides when
    /// the stores get a new image, and returns to the previous image if the stores fail with the new one.
    pub(super) async fn apply(
        &self,
        mesh: &ValidatedMesh,
        stores: &Stores,
        objects: Option<StoreObjects>,
        site: Option<Site<'_>>,
    ) -> Result<Written, Problem> {
        if let Some(last) = self.lock().get(&mesh.uid.0)
            && last.is_current(objects.as_ref(), stores)
        {
            return Ok(last.stores.written.clone());
        }
        self.forget(&mesh.uid.0);
        let client = &self.client;
        let name = &stores.name;
        let (written, is_upgrading) = match &objects {
            Some(objects) => self.write_set(mesh, stores, objects, site).await?,
            None => {
                write::<StatefulSet>(client, mesh, name, None).await?;
                (Written::default(), false)
            }
        };
        // Stores that serve a site's image registry also serve their own image, so the kubelet cannot pull that image
        // while they are down. For such stores, `upgrade::guard` creates a DaemonSet whose pods use Peat's images, so
        // that the kubelet does not garbage-collect these images. Any other mesh needs no such DaemonSet.
        if site.is_none() || objects.is_none() {
            write::<DaemonSet>(client, mesh, &held_images::name(&mesh.key.name), None).await?;
        }
        let budget = objects.as_ref().map(|objects| objects.planned_budget(stores));
        write::<PodDisruptionBudget>(client, mesh, name, budget.as_ref()).await?;
        self.write_registry(mesh, stores, objects.as_ref().and_then(|objects| objects.registry.clone())).await?;
        if objects.is_none() || (!is_upgrading && has_converged(&written, stores)) {
            let stores = Stores { written: written.clone(), ..stores.clone() };
            self.lock().insert(mesh.uid.0.clone(), Applied { objects, stores, at: Instant::now() });
        }
        Ok(written)
    }

    /// Applies the Service of the image registry that the stores serve, or deletes it if `service` is `None`.
    async fn write_registry(
        &self,
        mesh: &ValidatedMesh,
        stores: &Stores,
        mut service: Option<Value>,
    ) -> Result<(), Problem> {
        let name = peat_operator_core::registry::service_name(&mesh.key.name);
        if let Some(spec) = service.as_mut().map(|service| &mut service["spec"]) {
            // If clients can push images, the Service selects a single store, because all requests of an upload must
            // reach the same one.
            if mesh.registry.as_ref().is_some_and(|registry| registry.push_secret_name.is_some()) {
                let pod = stores.pod_name(stores.first().unwrap_or_default());
                spec["selector"]["statefulset.kubernetes.io/pod-name"] = json!(pod);
            }
            let api = Api::<Service>::namespaced(self.client.clone(), &mesh.key.namespace);
            let address = read_own(&api, mesh, &name).await?.and_then(|service| service.spec?.cluster_ip);
            // The `clusterIP` of a Service is immutable. If the user has changed `spec.registry.clusterIP`, the Service
            // must be deleted and recreated.
            if address.zip(spec.get("clusterIP")).is_some_and(|(old, new)| *new != old) {
                write::<Service>(&self.client, mesh, &name, None).await?;
            }
        }
        write::<Service>(&self.client, mesh, &name, service.as_ref()).await.map(drop)
    }

    /// Plans and applies the next step for the StatefulSet and its claims. Returns the result, and whether an upgrade
    /// of a site's stores is under way.
    async fn write_set(
        &self,
        mesh: &ValidatedMesh,
        stores: &Stores,
        objects: &StoreObjects,
        site: Option<Site<'_>>,
    ) -> Result<(Written, bool), Problem> {
        let api: Api<StatefulSet> = Api::namespaced(self.client.clone(), &mesh.key.namespace);
        let claims: Api<PersistentVolumeClaim> = Api::namespaced(self.client.clone(), &mesh.key.namespace);
        let existing = read_own(&api, mesh, &stores.name).await?;
        let mut plan = stores.plan(existing.as_ref().map(StoreSet::from).as_ref());
        let mut desired = objects.planned_set(&plan);
        let mut progress = Progress::default();
        if let Some(site) = site {
            progress = upgrade::guard(&self.client, (mesh, site), stores, existing.as_ref(), &mut desired).await;
        }
        if progress.is_upgrading
            && let Some(spec) = existing
                .as_ref()
                .filter(|set| set.metadata.deletion_timestamp.is_none())
                .and_then(|set| set.spec.as_ref())
        {
            // An upgrade is under way, and an annotation of the StatefulSet records the image for a rollback. Replacing
            // the StatefulSet would lose that record, so a new claim template waits until the upgrade ends.
            desired["spec"]["volumeClaimTemplates"] = json!(spec.volume_claim_templates);
            plan = StorePlan { replaces_set: false, stale_claims: Vec::new(), ..plan };
        }
        if plan.replaces_set
            && let Some(set) = existing.as_ref()
        {
            // The claim template of a StatefulSet cannot change. Its pods are orphaned, so they keep running.
            let orphan = DeleteParams::orphan().preconditions(Preconditions { uid: set.uid(), resource_version: None });
            api.delete(&stores.name, &orphan).await.map_err(|error| refused::<StatefulSet>(&stores.name, &error))?;
        }
        for StoreClaim { name, version, .. } in &plan.stale_claims {
            // The precondition makes the deletion fail if the claim has changed since the plan was made. It may have
            // been bound to a volume meanwhile.
            let unchanged = Preconditions { uid: None, resource_version: version.clone() };
            match claims.delete(name, &DeleteParams::default().preconditions(unchanged)).await {
                Err(error) if !is_not_found(&error) => return Err(refused::<PersistentVolumeClaim>(name, &error)),
                Ok(_) | Err(_) => {}
            }
        }
        if plan.replaces_set {
            // A later reconciliation creates the new StatefulSet, once the old one is gone.
            return Ok(Default::default());
        }
        let set = apply(&api, &stores.name, existing.as_ref(), desired).await?;
        let pod_refusal = if lacks_pod(stores, plan.replicas) { self.pod_refusal(&set, stores).await } else { None };
        let claim_refusals = enlarge(&claims, stores, &plan).await;
        let set = Some(StoreSet::from(&set));
        Ok((Written { set, error: None, pod_refusal, claim_refusals, upgrade: progress.status }, progress.is_upgrading))
    }

    /// The message of the API server, if the last attempt of `set` to create a missing pod failed.
    ///
    /// The StatefulSet controller reports that failure only in an Event, whose text names the pod and has the cause
    /// after ` error: `. Pod names are matched with a trailing space, so that ordinal 1 does not match ordinal 10.
    async fn pod_refusal(&self, set: &StatefulSet, stores: &Stores) -> Option<String> {
        let events: Api<Event> = Api::namespaced(self.client.clone(), &set.namespace()?);
        let events = events.list(&ListParams::default().fields(&format!("involvedObject.uid={}", set.uid()?))).await;
        let missing = (0..stores.wanted()).filter(|ordinal| !stores.pods.contains_key(ordinal));
        let names: Vec<String> = missing.map(|ordinal| format!("{} ", stores.pod_name(ordinal))).collect();
        let events = events.ok()?.items.into_iter().filter(|event| mentions_any(event, &names));
        let last = events
            .max_by_key(|event| (event.last_timestamp.clone(), is_failed_create(event)))
            .filter(is_failed_create)?;
        Some(last.message?.rsplit(" error: ").next()?.chars().take(MAX_QUOTED).collect())
    }

    /// Forgets the last write for this mesh, so that the next `apply` does not skip its requests.
    pub(super) fn forget(&self, mesh_uid: &str) {
        self.lock().remove(mesh_uid);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Uid, Applied>> {
        self.applied.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether the StatefulSet controller has seen the current spec, all pods exist, and no claim expansion was refused.
/// Only then may `apply` skip requests. Before that, the StatefulSet may change or get an Event without a change of any
/// pod or claim, so each reconciliation must read it.
fn has_converged(written: &Written, stores: &Stores) -> bool {
    let Some(set) = &written.set else { return false };
    set.revision.is_some() && !lacks_pod(stores, set.replicas) && written.claim_refusals.is_empty()
}

fn lacks_pod(stores: &Stores, replicas: i32) -> bool {
    (0..replicas).any(|ordinal| !stores.pods.contains_key(&ordinal))
}

/// Sets the requested size of each claim in `plan.claims_to_expand` to `spec.persistence.size`. Returns the errors of
/// the API server, by name of the claim.
async fn enlarge(api: &Api<PersistentVolumeClaim>, stores: &Stores, plan: &StorePlan) -> BTreeMap<String, String> {
    let size = stores.spec.as_ref().map(|spec| &spec.size);
    let patch = Patch::Merge(json!({"spec": {"resources": {"requests": {"storage": size}}}}));
    let mut refusals = BTreeMap::new();
    for StoreClaim { name, .. } in &plan.claims_to_expand {
        if let Err(error) = api.patch(name, &PatchParams::default(), &patch).await {
            refusals.insert(name.clone(), api_message(&error));
        }
    }
    refusals
}

/// Whether the message of the Event contains one of `names`.
fn mentions_any(event: &Event, names: &[String]) -> bool {
    names.iter().any(|name| event.message.iter().any(|message| message.contains(name)))
}

/// Whether the StatefulSet controller reports with this Event that it could not create a pod or its claim.
fn is_failed_create(event: &Event) -> bool {
    event.reason.as_deref() == Some("FailedCreate")
}
