//! A site: adds what Flux or Argo CD and the pods say to the facts of its stores, and signs that as a report.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;
use kube::Client;
use kube::api::{Api, ApiResource, DynamicObject, GroupVersionKind, ListParams, Patch, PatchParams};
use peat_crds::mesh::{PeatMeshStatus, UpdatesSpec};
use peat_delivery::link::{Facts, Tasks, Update};
use peat_delivery::{Consent, Id, Phase, Report, Statement as _, open};
use peat_operator_core::conditions;
use peat_operator_core::delivery::appliers::{KINDS, Kind, Object};
use peat_operator_core::delivery::report;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::Context;
use super::pods::Pods;
use crate::error::{api_message, is_forbidden, is_not_found};
use crate::records::MeshState;
use crate::status::{RELEASES_MANAGER, apply_status, now};

/// How often the objects are listed while no release is being applied. They are not watched, because their CRDs may
/// come and go.
const INTERVAL: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Site {
    /// The objects of Flux and Argo CD, or why the operator may not read them.
    objects: Option<(Instant, Result<Vec<Object>, String>)>,
    pods: Option<Pods>,
    /// The latest, by delivery.
    reports: BTreeMap<String, Report>,
}

impl Site {
    /// `all`: each with its last report.
    fn must_list(&self, mut all: Vec<(&Facts, Option<&Report>)>) -> bool {
        all.retain(|(facts, _)| facts.serving.is_some() || !facts.held.is_empty());
        let is_old = self.objects.as_ref().is_none_or(|(at, _)| at.elapsed() >= INTERVAL);
        all.into_iter().any(|(facts, old)| is_old || is_in_progress(facts, old))
    }

    pub(super) async fn answer(&mut self, context: Context<'_>, consent: &Consent, update: Update) -> Tasks {
        let Context { client, authority, mesh, .. } = context;
        let now = Timestamp::now();
        let mut tasks = Tasks::default();
        let keys = &authority.federation.lineage;
        // A report without the pods would let the stores remove what these use.
        let Some((pods, watched_for)) = self.pods.get_or_insert_with(|| Pods::watch(client)).all() else {
            return tasks;
        };
        let pods = Vec::from_iter(pods.iter().map(AsRef::as_ref));
        let read = |facts: &Facts| {
            let id = Id { kind: Report::KIND, ..facts.order.id() };
            open::<Report>(id, facts.report.as_ref()?, keys, now.as_second().unsigned_abs())
        };
        let all: Vec<_> = update.facts.iter().map(|facts| (facts, read(facts).unzip())).collect();
        if self.must_list(all.iter().map(|(facts, (old, _))| (*facts, old.as_ref())).collect()) {
            let listed = match list(client).await {
                Err(error) if is_forbidden(&error) => Err(format!("the site's operator: {}", api_message(&error))),
                Err(error) => {
                    tracing::warn!(error = api_message(&error), "cannot read the objects of Flux and Argo CD");
                    return tasks;
                }
                Ok(objects) => Ok(objects.into_iter().filter(|it| !it.names_other_registry(&mesh.key)).collect()),
            };
            self.objects = Some((Instant::now(), listed));
        }
        let objects =
            self.objects.as_ref().map_or(Ok(&[][..]), |(_, objects)| objects.as_deref().map_err(String::as_str));
        let record = context.caches.mesh(&mesh.uid.0);
        let Some(MeshState::Valid(object, _)) = record.as_ref().map(|record| &record.state) else { return tasks };
        let upgrade = object.status.as_ref().and_then(|status| status.upgrade.as_ref());
        let cluster = report::Cluster { objects, pods: &pods, refused: &update.refused, consent, watched_for, upgrade };
        let mut has_woken = false;
        for (facts, (old, signer)) in all {
            let (new, wake) = report::next(facts, old.as_ref(), cluster, now);
            for (object, change) in wake {
                has_woken = true;
                if let Err(error) = patch(client, object, change).await {
                    tracing::warn!(
                        kind = object.0.name,
                        name = object.key().1,
                        error = api_message(&error),
                        "cannot ask for a reconciliation"
                    );
                }
            }
            self.reports.extend(new.clone().or_else(|| old.clone()).map(|report| (report.delivery.clone(), report)));
            // The hub stops trusting an earlier key.
            let new = if signer == Some(keys.newest()) { new } else { new.or(old) };
            tasks.writes.extend(new.map(|report| (report.id().to_string(), authority.sign_statement(&report))));
        }
        self.objects.take_if(|_| has_woken);
        self.write_status(context).await;
        tasks
    }

    async fn write_status(&self, Context { client, caches, mesh, .. }: Context<'_>) {
        let record = caches.mesh(&mesh.uid.0);
        let Some(MeshState::Valid(object, _)) = record.as_ref().map(|record| &record.state) else { return };
        let old = object.status.as_ref().map_or(&[][..], |status| &status.conditions);
        let conditions = conditions::merge(old, vec![report::condition(self.reports.values())], None, &now());
        let deliveries = Vec::from_iter(self.reports.values().filter(|report| is_listed(report)).map(report::row));
        let has_rows = object.status.as_ref().is_some_and(|status| status.deliveries == deliveries);
        if has_rows && conditions.iter().all(|new| old.contains(new)) {
            return;
        }
        let status = PeatMeshStatus { conditions, deliveries, ..PeatMeshStatus::default() };
        if let Err(error) = apply_status(client, object.as_ref(), &status, RELEASES_MANAGER).await {
            tracing::warn!(error = api_message(&error), "cannot write the deliveries into the status of the PeatMesh");
        }
    }
}

/// Whether the status lists a delivery. A withdrawn one stays there while pods use its images.
fn is_listed(report: &Report) -> bool {
    report.phase != Phase::Withdrawn || !report.in_use.is_empty()
}

/// Whether a release is about to be applied or is being applied, so that the objects of Flux and Argo CD may have
/// changed since they were listed.
fn is_in_progress(facts: &Facts, old: Option<&Report>) -> bool {
    let is_new = report::is_served(facts) && report::is_new(facts, old);
    is_new || old.is_some_and(|old| old.phase == Phase::Applying)
}

/// When the site may switch.
pub(super) fn consent(Context { caches, mesh, .. }: Context<'_>) -> Consent {
    let record = caches.mesh(&mesh.uid.0);
    let Some(MeshState::Valid(object, _)) = record.as_ref().map(|record| &record.state) else {
        return Consent { hold: true, ..Consent::default() };
    };
    let UpdatesSpec { hold, windows, approved } = object.spec.updates.clone().unwrap_or_default();
    Consent { hold, windows, approved }
}

/// A kind without a CRD has no objects.
async fn list(client: &Client) -> Result<Vec<Object>, kube::Error> {
    let mut objects = Vec::new();
    for kind in KINDS {
        for version in kind.versions {
            match Api::<DynamicObject>::all_with(client.clone(), &resource(kind, version))
                .list(&ListParams::default())
                .await
            {
                Err(error) if is_not_found(&error) => continue,
                listed => objects.extend(listed?.into_iter().map(|it| Object(kind, without_fields(it, version)))),
            }
            break;
        }
    }
    Ok(objects)
}

fn without_fields(mut object: DynamicObject, version: &str) -> Value {
    object.metadata.managed_fields = None;
    let mut object = json!(object);
    object["version"] = version.into();
    object
}

async fn patch(client: &Client, object: &Object, change: Value) -> Result<(), kube::Error> {
    let (namespace, name) = object.key();
    let version = object.1["version"].as_str().unwrap_or_default();
    let api = Api::<DynamicObject>::namespaced_with(client.clone(), namespace, &resource(object.0, version));
    api.patch(name, &PatchParams::default(), &Patch::Merge(change)).await.map(drop)
}

fn resource(kind: Kind, version: &str) -> ApiResource {
    ApiResource::from_gvk_with_plural(&GroupVersionKind::gvk(kind.group, version, kind.name), kind.plural)
}
