//! What the operator observes of the stores of a mesh: their StatefulSet, pods and claims.

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ContainerStatus, PersistentVolumeClaim, PersistentVolumeClaimStatus, PodStatus};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use peat_crds::mesh::PersistenceSpec;
use peat_crds::mesh::status::UpgradeStatus;

use crate::quantity::Amount;

/// Bytes that a message quotes of each end of an error.
const MAX_QUOTED: usize = 150;

/// A StatefulSet creates the claims of a new mesh within this time, in the order of their ordinals.
const CREATED_TOGETHER: SignedDuration = SignedDuration::from_secs(5);

/// The reason and the message of a condition.
pub type Problem = (&'static str, String);

/// The stores of a mesh.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Stores {
    /// Name of the StatefulSet.
    pub name: String,
    /// `spec.persistence`.
    pub spec: Option<PersistenceSpec>,
    /// The pods that are not being deleted, by ordinal.
    pub pods: BTreeMap<i32, StorePod>,
    /// The claims by ordinal, also those of stores that were removed.
    pub claims: BTreeMap<i32, StoreClaim>,
    /// What the API server answered when the operator wrote the stores.
    pub written: Written,
}

/// The result of writing the objects of the stores.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Written {
    /// The StatefulSet, if there is one.
    pub set: Option<StoreSet>,
    /// Why it could not be written.
    pub error: Option<Problem>,
    /// Why its controller could not create a pod, if one is missing.
    pub pod_refusal: Option<String>,
    /// Why claims could not be enlarged, by their name.
    pub claim_refusals: BTreeMap<String, String>,
    /// How far the stores are with a new image.
    pub upgrade: Option<UpgradeStatus>,
}

/// The StatefulSet of the stores.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoreSet {
    /// The number of pods that it asks for.
    pub replicas: i32,
    /// The revision that pods should have. `None` until its controller has seen the present spec.
    pub revision: Option<String>,
    /// The template of new claims.
    pub template: StoreClaim,
    /// Whether it is being deleted.
    pub is_deleted: bool,
}

/// The claim of a store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoreClaim {
    /// Name.
    pub name: String,
    /// Its resource version.
    pub version: Option<String>,
    /// When it was created.
    pub created: Timestamp,
    /// Name of its StorageClass.
    pub class: Option<String>,
    /// The size that it requests.
    pub request: String,
    /// The size of its volume, once it is bound.
    pub capacity: Option<String>,
    /// Why its volume does not grow, if Kubernetes reports that.
    pub resize_fault: Option<ResizeFault>,
    /// Whether it names a volume, or a source from which one is filled. Otherwise it has no data.
    pub may_have_data: bool,
    /// Whether it is being deleted.
    pub is_deleted: bool,
}

/// What keeps a volume from growing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ResizeFault {
    /// The storage cannot have this size, for this reason.
    Infeasible(String),
    /// The last attempt has failed for this reason.
    Failed(String),
    /// Its file system grows only on the Kubernetes node, and with some drivers only when the pod starts.
    AwaitsPod,
}

impl ResizeFault {
    fn of(status: &PersistentVolumeClaimStatus) -> Option<Self> {
        let conditions = || status.conditions.iter().flatten().filter(|condition| condition.status == "True");
        let error = conditions().find(|it| ["ControllerResizeError", "NodeResizeError"].contains(&it.type_.as_str()));
        let cause = error.and_then(|it| it.message.as_deref()).map(|text| text.chars().take(2 * MAX_QUOTED).collect());
        let state = status.allocated_resource_statuses.as_ref().and_then(|all| all.get("storage"));
        match state.filter(|state| state.ends_with("Infeasible")) {
            Some(state) => Some(Self::Infeasible(cause.unwrap_or_else(|| state.clone()))),
            None if error.is_some() => Some(Self::Failed(cause.unwrap_or_default())),
            None => conditions().any(|it| it.type_ == "FileSystemResizePending").then_some(Self::AwaitsPod),
        }
    }
}

/// The pod of a store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StorePod {
    /// Whether its node has joined the mesh.
    pub has_joined: bool,
    /// Whether it has had the documents of the mesh. A node of an earlier release does not say, and is taken to.
    pub is_synced: bool,
    /// Whether its volume is so full that it takes no more documents.
    pub is_full: bool,
    /// Whether other volumes have all that it has.
    pub handover: Handover,
    /// The revision of the StatefulSet that it was made from.
    pub revision: Option<String>,
    /// See [`store_problem`].
    pub problem: Option<Problem>,
}

/// What a store says about the copies of its data. The operator asks only before it stops the store for good.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Handover {
    /// It has not answered.
    #[default]
    Unknown,
    /// Its release cannot answer.
    Unsupported,
    /// Some data has no copy, for this reason.
    Waiting(String),
    /// All its data is on other volumes.
    Done,
}

impl Stores {
    /// The bytes that each store may take, by the name of its pod: the size of the spec, or that of a larger volume.
    ///
    /// The spec counts even if the claim cannot grow. A storage class without expansion often enforces no size either.
    pub fn claim_sizes(&self) -> BTreeMap<String, u64> {
        let Some(size) = self.spec.as_ref().and_then(|spec| Amount::units_of(&spec.size.0)) else {
            return BTreeMap::new();
        };
        let mut sizes = BTreeMap::new();
        for ordinal in (0..self.wanted()).chain(self.pods.keys().copied()) {
            let capacity = self.claims.get(&ordinal).and_then(|claim| Amount::units_of(claim.capacity.as_ref()?));
            sizes.insert(self.pod_name(ordinal), size.max(capacity.unwrap_or(0)));
        }
        sizes
    }

    /// The number of stores in the spec.
    pub fn wanted(&self) -> i32 {
        self.spec.as_ref().map_or(0, |spec| spec.replicas)
    }

    /// The name of the pod with this ordinal.
    pub fn pod_name(&self, ordinal: i32) -> String {
        format!("{}-{ordinal}", self.name)
    }

    /// Whether the volume of this store ends with its pod.
    pub fn is_claim_deleted(&self, ordinal: i32) -> bool {
        self.claims.get(&ordinal).is_some_and(|claim| claim.is_deleted)
    }

    /// The ordinals of the stores that run, have had the documents, and keep their volumes.
    pub fn healthy(&self) -> impl Iterator<Item = i32> {
        let synced = self.pods.iter().filter(|(_, pod)| pod.is_synced && pod.is_running());
        synced.map(|(ordinal, _)| *ordinal).filter(|ordinal| !self.is_claim_deleted(*ordinal))
    }

    /// The store that takes pushes, and passes on the orders and reports of deliveries.
    pub fn first(&self) -> Option<i32> {
        self.healthy().next()
    }

    /// Why the store with this ordinal keeps no documents, and how to resolve it.
    pub fn problem(&self, ordinal: i32) -> Option<Problem> {
        let (reason, text) = match self.pods.get(&ordinal) {
            Some(pod) if self.is_claim_deleted(ordinal) => ("ClaimDeleted", self.claim_deleted(ordinal, pod)),
            Some(pod) if pod.is_running() => ("OlderVolume", self.older_volume(self.awaited_store(ordinal)?)),
            Some(pod) => pod.problem.clone()?,
            None if ordinal < self.wanted() => ("PodRefused", self.written.pod_refusal.clone()?),
            None => return None,
        };
        Some((reason, format!("{}: {text}", self.pod_name(ordinal))))
    }

    /// The store whose volume may have documents that the store with this ordinal has never had.
    ///
    /// A store with a new volume cannot tell an empty mesh from one whose other stores are down. But a claim that is
    /// older than its own shows that the mesh was there before. Unless a running store has the documents, the new one
    /// must then wait for that volume. A user gives the volume up by deleting its claim.
    pub fn awaited_store(&self, ordinal: i32) -> Option<i32> {
        if self.pods.values().any(|pod| pod.is_synced) {
            return None;
        }
        let own = self.claims.get(&ordinal)?;
        for (other, claim) in &self.claims {
            let margin = if *other < ordinal { CREATED_TOGETHER } else { SignedDuration::ZERO };
            let is_older = own.created.duration_since(claim.created) > margin;
            if is_older && claim.may_have_data && !claim.is_deleted {
                return Some(*other);
            }
        }
        None
    }

    fn older_volume(&self, awaited: i32) -> String {
        let pod = self.pod_name(awaited);
        let remedy = match awaited < self.wanted() {
            true => format!("Get {pod} running"),
            false => format!("Raise spec.persistence.replicas to {}", awaited + 1),
        };
        format!(
            "it waits for the documents on the older volume of {pod}. {remedy}. To give those documents up, delete \
             the claim {}",
            self.claims[&awaited].name
        )
    }

    /// Whether another store is healthy and stays.
    pub(super) fn has_successor(&self, ordinal: i32) -> bool {
        self.healthy().any(|other| other != ordinal && other < self.wanted())
    }

    fn claim_deleted(&self, ordinal: i32, pod: &StorePod) -> String {
        let advice = match &pod.handover {
            _ if !pod.is_running() => {
                "the store does not run, and deleting the pod loses the documents that only it has".to_owned()
            }
            _ if !self.has_successor(ordinal) => {
                "do not delete the pod, because no other store keeps the documents. Unless one is starting, raise \
                 spec.persistence.replicas"
                    .to_owned()
            }
            Handover::Done => "other volumes have all its documents, so delete the pod".to_owned(),
            Handover::Unsupported => "delete the pod once `peat-node drain` succeeds in it".to_owned(),
            Handover::Waiting(cause) => format!("do not delete the pod yet, because {cause}"),
            Handover::Unknown => "do not delete the pod yet".to_owned(),
        };
        format!("its claim is being deleted, and is lost with this pod: {advice}")
    }
}

impl StorePod {
    /// Whether its node has joined, and is ready.
    pub fn is_running(&self) -> bool {
        self.has_joined && self.problem.is_none()
    }
}

impl From<&StatefulSet> for StoreSet {
    fn from(set: &StatefulSet) -> Self {
        let spec = set.spec.as_ref();
        let status = set.status.as_ref().filter(|status| status.observed_generation >= set.metadata.generation);
        let template = spec.and_then(|spec| spec.volume_claim_templates.as_ref()?.first());
        Self {
            replicas: spec.and_then(|spec| spec.replicas).unwrap_or(1),
            revision: status.and_then(|status| status.update_revision.clone()),
            template: template.map(StoreClaim::from).unwrap_or_default(),
            is_deleted: set.metadata.deletion_timestamp.is_some(),
        }
    }
}

impl From<&PersistentVolumeClaim> for StoreClaim {
    fn from(claim: &PersistentVolumeClaim) -> Self {
        let spec = claim.spec.clone().unwrap_or_default();
        let storage = |amounts: Option<&BTreeMap<String, Quantity>>| Some(amounts?.get("storage")?.0.clone());
        Self {
            name: claim.metadata.name.clone().unwrap_or_default(),
            version: claim.metadata.resource_version.clone(),
            created: claim.metadata.creation_timestamp.as_ref().map(|time| time.0).unwrap_or_default(),
            request: storage(spec.resources.as_ref().and_then(|all| all.requests.as_ref())).unwrap_or_default(),
            capacity: storage(claim.status.as_ref().and_then(|status| status.capacity.as_ref())),
            resize_fault: claim.status.as_ref().and_then(ResizeFault::of),
            may_have_data: spec.volume_name.is_some() || spec.data_source.is_some() || spec.data_source_ref.is_some(),
            class: spec.storage_class_name,
            is_deleted: claim.metadata.deletion_timestamp.is_some(),
        }
    }
}

impl StoreClaim {
    /// How its request compares with the size in `spec`.
    pub fn compare_size(&self, spec: &PersistenceSpec) -> std::cmp::Ordering {
        amount(&self.request).cmp(&Amount::parse(&spec.size))
    }

    /// Whether `spec` names another class than it has.
    pub fn has_other_class(&self, spec: &PersistenceSpec) -> bool {
        spec.storage_class_name.as_deref().is_some_and(|class| class != self.class.as_deref().unwrap_or_default())
    }

    /// Whether its request must become the size in `spec`. Kubernetes lets a request shrink while it stays above the
    /// capacity (KEP-1790), so that a typo can be corrected.
    pub fn must_resize(&self, spec: &PersistenceSpec) -> bool {
        let is_too_small = self.capacity.as_ref().is_some_and(|capacity| amount(capacity) < Amount::parse(&spec.size));
        self.compare_size(spec).is_lt() || is_too_small && self.compare_size(spec).is_gt()
    }

    /// Whether its volume is smaller than it requests.
    pub fn is_growing(&self) -> bool {
        self.capacity.as_ref().is_some_and(|capacity| amount(capacity) < amount(&self.request))
    }
}

fn amount(text: &str) -> Option<Amount> {
    Amount::parse(&Quantity(text.to_owned()))
}

/// Why the pod of a store does not run, and how to resolve it. `user`: as which it runs.
pub fn store_problem(status: &PodStatus, user: i64) -> Option<Problem> {
    let mut conditions = status.conditions.iter().flatten();
    if let Some(unscheduled) = conditions.find(|c| c.type_ == "PodScheduled" && c.status == "False") {
        let cause = unscheduled.message.as_deref().unwrap_or("it is not scheduled");
        return Some(match cause.contains("PersistentVolumeClaims") || cause.contains("persistent volumes") {
            true => (
                "VolumePending",
                "its claim has no volume: create one, give the cluster a default StorageClass, or name one in \
                 spec.persistence.storageClassName"
                    .to_owned(),
            ),
            false => ("Unschedulable", cause.to_owned()),
        });
    }
    let container = status.container_statuses.as_ref()?.first()?;
    let is_running = container.state.as_ref().is_some_and(|state| state.running.is_some());
    // When the Kubernetes node is lost, only the condition changes.
    let is_unready = status.conditions.iter().flatten().any(|c| c.type_ == "Ready" && c.status == "False");
    let unready = "it is not ready: it is starting, its Kubernetes node is lost, or it cannot write. If its log \
                   says that the disk is full, raise spec.persistence.size";
    let failure = (!container.ready).then(|| container_problem(container, user)).flatten();
    failure.or_else(|| (is_running && is_unready).then(|| ("StoreNotReady", unready.to_owned())))
}

fn container_problem(container: &ContainerStatus, user: i64) -> Option<Problem> {
    let mut states = [&container.state, &container.last_state].into_iter().flatten();
    if let Some(ended) = states.find_map(|state| state.terminated.as_ref()) {
        let silent =
            format!("it has exited ({}): see kubectl logs --previous", ended.reason.as_deref().unwrap_or("unknown"));
        let last_line = ended.message.as_deref().and_then(|log| log.lines().last()).unwrap_or(&silent);
        return Some(match last_line.contains("Permission denied") {
            true => (
                "VolumeNotWritable",
                format!(
                    "its volume belongs to another user and ignores fsGroup: run chown -R {user}:{user} on the \
                     directory of the volume, or set spec.persistence.runAsUser to its owner unless that is root"
                ),
            ),
            false => ("StoreFailing", quote(last_line)),
        });
    }
    let waiting = container.state.as_ref()?.waiting.as_ref()?;
    Some(("StoreFailing", quote(waiting.message.as_ref()?)))
}

/// Shortens an error in its middle, because it ends with its cause.
fn quote(text: &str) -> String {
    let head = text.floor_char_boundary(MAX_QUOTED);
    let tail = text.ceil_char_boundary(text.len().saturating_sub(MAX_QUOTED));
    if head < tail { format!("{} … {}", &text[..head], &text[tail..]) } else { text.to_owned() }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Stores of this spec, of which `running` have the documents on a claim of 1Gi.
    pub(crate) fn stores(spec: &str, running: i32) -> Stores {
        let revision = Some("a".to_owned());
        let pod = StorePod { has_joined: true, is_synced: true, revision: revision.clone(), ..StorePod::default() };
        let template = StoreClaim { request: "1Gi".into(), ..StoreClaim::default() };
        let bound = StoreClaim { capacity: Some("1Gi".into()), may_have_data: true, ..template.clone() };
        let set = StoreSet { replicas: running, revision, template, is_deleted: false };
        Stores {
            name: "store".into(),
            spec: Some(serde_yaml::from_str(spec).unwrap()),
            pods: (0..running).map(|ordinal| (ordinal, pod.clone())).collect(),
            claims: (0..running).map(|n| (n, StoreClaim { name: format!("data-{n}"), ..bound.clone() })).collect(),
            written: Written { set: Some(set), ..Written::default() },
        }
    }

    impl Stores {
        pub(crate) fn pod(&mut self, ordinal: i32) -> &mut StorePod {
            self.pods.get_mut(&ordinal).unwrap()
        }

        pub(crate) fn claim(&mut self, ordinal: i32) -> &mut StoreClaim {
            self.claims.get_mut(&ordinal).unwrap()
        }

        /// Makes this store one whose claim has never had a volume.
        pub(crate) fn unbind(&mut self, ordinal: i32) {
            let problem = Some(("VolumePending", "no volume".to_owned()));
            *self.pod(ordinal) = StorePod { problem, revision: Some("a".into()), ..StorePod::default() };
            *self.claim(ordinal) = StoreClaim { capacity: None, may_have_data: false, ..self.claims[&ordinal].clone() };
        }
    }
}
