//! Creates, updates and deletes the PeatPeers of pods.
//!
//! `status.endpointID` never changes. A pod that registers a new key, because its memory volume was lost in a reboot,
//! gets a new PeatPeer. The old one is deleted afterwards, so that the pod always has one.

use kube::api::{Api, DeleteParams, ListParams, PostParams, Preconditions};
use kube::{Client, ResourceExt};
use peat_crds::PeatPeer;
use peat_crds::names::{annotation, hold, label};
use peat_operator_core::conditions::{NewCondition, merge};
use peat_operator_core::discovery::Peer;
use peat_operator_core::mesh::ValidatedMesh;
use peat_operator_core::names::peer_revision;
use peat_operator_core::peer::status::{condition, registered};
use peat_operator_core::peer::{PodRef, Registration, build};

use crate::error::{is_conflict, is_namespace_terminating, is_not_found};
use crate::records::{PeerRecord, PodRecord};
use crate::status::{apply_status, now};

/// Field manager of the spec.
const SPEC_MANAGER: &str = "peat-operator";
/// Field manager of the status.
pub(crate) const STATUS_MANAGER: &str = "peat-operator-membership";
/// Field manager of the conditions that follow from the reports of the node.
const LINK_MANAGER: &str = "peat-operator-link";
/// Attempts to resolve a conflict with the peer controller.
const ATTEMPTS: usize = 4;

/// A PeatPeer could not be read or written.
#[derive(Debug, thiserror::Error)]
pub enum PeerObjectError {
    /// The API server rejected the request or is unreachable.
    #[error("cannot {verb} the PeatPeer of pod {pod}")]
    Api {
        /// The operation.
        verb: &'static str,
        /// `namespace/name` of the pod.
        pod: String,
        /// The cause.
        source: kube::Error,
    },
    /// Every attempt conflicted with another writer.
    #[error("cannot register pod {0}: other writers keep changing its PeatPeer")]
    Contended(String),
}

/// The PeatPeer for a key that a pod registers.
#[derive(Debug, PartialEq)]
enum Choice<'a> {
    /// This PeatPeer: it has the key already, or no key yet.
    Update(&'a PeatPeer),
    /// A new PeatPeer with this revision.
    Create(u32),
}

/// Registers `peer` as the node of `pod`: writes it into the status of a PeatPeer, and deletes the pod's PeatPeers with
/// other keys.
///
/// `cached`: the pod's only PeatPeer, if the cache has just one. It saves a list, for which the API server reads all
/// PeatPeers of the namespace.
pub(crate) async fn register(
    client: &Client,
    pod: &PodRecord,
    mesh: &ValidatedMesh,
    peer: &Peer,
    version: &str,
    cached: Option<&PeatPeer>,
) -> Result<(), PeerObjectError> {
    let objects = PeerObjects { client, api: Api::namespaced(client.clone(), &pod.namespace), pod };
    let registration = || Registration {
        peer: peer.clone(),
        node_name: pod.node.clone(),
        version: Some(version.to_owned()).filter(|version| !version.is_empty()),
    };
    // If the cache is stale, the write fails: it names the UID, and the key of a PeatPeer cannot change.
    if let Some(cached) = cached.filter(|object| object.metadata.deletion_timestamp.is_none())
        && let Choice::Update(object) = choose(std::slice::from_ref(cached), pod, &peer.id.to_string())
        && objects.write_status(object, registration()).await.unwrap_or(false)
    {
        return Ok(());
    }
    for _ in 0..ATTEMPTS {
        let existing = objects.list().await?;
        let chosen = match choose(&existing, pod, &peer.id.to_string()) {
            Choice::Update(object) => object.clone(),
            Choice::Create(revision) => match objects.create(mesh, revision).await? {
                Some(created) => created,
                None => continue,
            },
        };
        if !objects.write_status(&chosen, registration()).await? {
            continue;
        }
        for other in existing.iter().filter(|other| other.metadata.uid != chosen.metadata.uid) {
            objects.delete(other).await?;
        }
        return Ok(());
    }
    Err(PeerObjectError::Contended(objects.pod_name()))
}

/// Creates the first PeatPeer of a pod. Succeeds if it already exists, or if its namespace is being deleted.
pub(crate) async fn create_first(
    client: &Client,
    pod: &PodRecord,
    mesh: &ValidatedMesh,
) -> Result<(), PeerObjectError> {
    let objects = PeerObjects { client, api: Api::namespaced(client.clone(), &pod.namespace), pod };
    match objects.create(mesh, 1).await {
        Err(PeerObjectError::Api { source, .. }) if is_namespace_terminating(&source) => Ok(()),
        result => result.map(drop),
    }
}

/// Replaces the conditions of [`condition::REPORTED`], unless they are as `new` already.
pub(crate) async fn set_reported(
    client: &Client,
    record: &PeerRecord,
    new: Vec<NewCondition>,
) -> Result<(), kube::Error> {
    let old = record.conditions().iter().filter(|old| condition::REPORTED.contains(&old.type_.as_str()));
    let conditions = merge(record.conditions(), new, None, &now());
    if old.clone().count() == conditions.len() && old.clone().all(|old| conditions.contains(old)) {
        return Ok(());
    }
    let status = serde_json::json!({ "conditions": conditions });
    Box::pin(apply_status(client, &record.object, &status, LINK_MANAGER)).await.map(drop)
}

/// Deletes a PeatPeer, unless a new one has taken its name.
pub(crate) async fn delete(client: &Client, object: &PeatPeer) -> Result<(), kube::Error> {
    let api: Api<PeatPeer> = Api::namespaced(client.clone(), &object.namespace().unwrap_or_default());
    let preconditions = Preconditions { uid: object.metadata.uid.clone(), resource_version: None };
    match api.delete(&object.name_any(), &DeleteParams::default().preconditions(preconditions)).await {
        Ok(_) => Ok(()),
        Err(error) if is_not_found(&error) || is_conflict(&error) => Ok(()),
        Err(error) => Err(error),
    }
}

fn choose<'a>(existing: &'a [PeatPeer], pod: &PodRecord, endpoint: &str) -> Choice<'a> {
    let key_of = |object: &PeatPeer| object.status.as_ref().and_then(|status| status.endpoint_id.clone());
    let revision = |object: &PeatPeer| peer_revision(&object.name_any(), &pod.name, &pod.uid).unwrap_or(1);
    if let Some(object) = existing.iter().find(|object| key_of(object).as_deref() == Some(endpoint)) {
        return Choice::Update(object);
    }
    match existing.iter().max_by_key(|object| revision(object)) {
        None => Choice::Create(1),
        Some(newest) if key_of(newest).is_none() => Choice::Update(newest),
        Some(newest) => Choice::Create(revision(newest) + 1),
    }
}

struct PeerObjects<'a> {
    client: &'a Client,
    api: Api<PeatPeer>,
    pod: &'a PodRecord,
}

impl PeerObjects<'_> {
    /// Lists the PeatPeers of the pod from the API server, because the cache may be stale.
    async fn list(&self) -> Result<Vec<PeatPeer>, PeerObjectError> {
        let selector = ListParams::default().fields(&format!("spec.podRef.uid={}", self.pod.uid));
        let listed = self.api.list(&selector).await.map_err(|source| self.failed("list", source))?;
        Ok(listed.items.into_iter().filter(|object| object.metadata.deletion_timestamp.is_none()).collect())
    }

    /// Returns `None` if a PeatPeer of that name already exists.
    async fn create(&self, mesh: &ValidatedMesh, revision: u32) -> Result<Option<PeatPeer>, PeerObjectError> {
        let PodRecord { namespace, name, uid, .. } = self.pod;
        let pod = PodRef { namespace: namespace.clone(), name: name.clone(), uid: uid.clone() };
        let params = PostParams { field_manager: Some(SPEC_MANAGER.to_owned()), ..PostParams::default() };
        let mut object = build(mesh, &pod, revision);
        let own = self.pod.meta.annotations.as_ref().and_then(|annotations| annotations.get(annotation::HOLD));
        if own.is_some_and(|own| hold::split(own).all(|entry| entry != hold::ANY)) {
            object.labels_mut().insert(label::PARTIAL.to_owned(), "true".to_owned());
        }
        match self.api.create(&params, &object).await {
            Ok(created) => Ok(Some(created)),
            Err(error) if is_conflict(&error) => Ok(None),
            Err(source) => Err(self.failed("create", source)),
        }
    }

    /// Returns false if the PeatPeer was deleted, or another writer set another key.
    async fn write_status(&self, object: &PeatPeer, registration: Registration) -> Result<bool, PeerObjectError> {
        let mut old = object.status.clone();
        old.iter_mut()
            .for_each(|old| old.conditions.retain(|other| !condition::REPORTED.contains(&other.type_.as_str())));
        let old = old.as_ref();
        let conditions = old.map_or(&[][..], |status| status.conditions.as_slice());
        let status = registered(registration, object.metadata.generation, conditions, &now());
        if old == Some(&status) {
            return Ok(true);
        }
        apply_status(self.client, object, &status, STATUS_MANAGER)
            .await
            .map_err(|source| self.failed("register", source))
    }

    async fn delete(&self, object: &PeatPeer) -> Result<(), PeerObjectError> {
        delete(self.client, object).await.map_err(|source| self.failed("delete", source))
    }

    fn failed(&self, verb: &'static str, source: kube::Error) -> PeerObjectError {
        PeerObjectError::Api { verb, pod: self.pod_name(), source }
    }

    fn pod_name(&self) -> String {
        format!("{}/{}", self.pod.namespace, self.pod.name)
    }
}

#[cfg(test)]
mod tests {
    use peat_crds::peer::PeatPeerStatus;

    use super::*;

    fn pod() -> PodRecord {
        PodRecord {
            uid: "0f9a3c5d-1".into(),
            namespace: "coast".into(),
            name: "ferry-0".into(),
            mesh_uid: "mesh".into(),
            ..PodRecord::default()
        }
    }

    fn object(name: &str, endpoint: Option<&str>) -> PeatPeer {
        let text = format!(
            "{{apiVersion: peat.mesh/v1alpha1, kind: PeatPeer, metadata: {{name: {name}}}, \
             spec: {{type: Pod, meshRef: {{namespace: a, name: b}}}}}}"
        );
        let mut object: PeatPeer = serde_yaml::from_str(&text).unwrap();
        object.status = endpoint.map(|id| PeatPeerStatus { endpoint_id: Some(id.into()), ..PeatPeerStatus::default() });
        object
    }

    #[test]
    fn object_without_key_is_used() {
        assert_eq!(choose(&[], &pod(), "k1"), Choice::Create(1));
        let fresh = [object("ferry-0-0f9a3c5d", None)];
        assert_eq!(choose(&fresh, &pod(), "k1"), Choice::Update(&fresh[0]));
    }

    #[test]
    fn new_key_gets_a_new_revision() {
        let existing = [object("ferry-0-0f9a3c5d-2", Some("k2")), object("ferry-0-0f9a3c5d", Some("k1"))];
        assert_eq!(choose(&existing, &pod(), "k1"), Choice::Update(&existing[1]));
        assert_eq!(choose(&existing, &pod(), "k3"), Choice::Create(3));
    }
}
