//! Builds the status of a PeatMesh.
//!
//! An unchanged mesh gets an equal status, transition times included, so that the caller can skip the write.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use peat_crds::mesh::status::{
    AuthorityCertificate, AuthorityStatus, MeshSummary, PeatMeshStatus, PeerCounts, PodCounts,
};

use super::durability::{NOT_CONFIGURED, durable};
use super::{JoiningPod, Stores, ValidateError, ValidatedMesh, progress::progress, readiness};
use crate::{
    conditions::{self, ConditionStatus, NewCondition},
    disk::DiskPressure,
    memory::{self, MemoryPressure},
    resources::{Applied, Resources},
};

pub use super::condition;

/// Reason of the condition `AuthorityReady` while the Secret of the CA is missing, and the operator has no copy in
/// memory from which to restore it.
pub const AUTHORITY_LOST: &str = "AuthorityLost";
/// Reason of the condition `Ready` after an uninstall.
pub const NO_OPERATOR: &str = "NoOperator";

/// Maximum number of pods that a message names.
const MAX_NAMED: usize = 3;

/// The state of a mesh's certificate authority.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AuthorityState {
    /// Not created yet.
    Pending,
    /// In use. A CA has several certificates while its key is being rotated, at most 4. The signing one is first.
    Ready(Vec<AuthorityCertificate>),
    /// It could not be created or read.
    Failed {
        /// Reason of the condition, from a fixed set.
        reason: &'static str,
        /// The cause, and how to resolve it.
        message: String,
        /// The certificates in the previous status. The status keeps them, so that a lost authority is never silently
        /// replaced.
        last_known: Vec<AuthorityCertificate>,
    },
}

/// The state of the MutatingWebhookConfiguration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WebhookState {
    /// The operator has not written its CA bundle yet.
    Pending,
    /// The API server sends pods to the operator.
    Ready,
    /// The configuration is missing or cannot be written, for this reason.
    Failed(String),
}

/// The observed state of a valid mesh.
#[derive(Debug, Clone, PartialEq)]
pub struct Observed {
    /// State of the certificate authority.
    pub authority: AuthorityState,
    /// State of the webhook.
    pub webhook: WebhookState,
    /// Pods that request a sidecar of this mesh.
    pub pods: PodCounts,
    /// Peers of this mesh that run in pods.
    pub peers: PeerCounts,
    /// Pods that have not joined yet.
    pub joining: Vec<JoiningPod>,
    /// `namespace/name` of the pods that have joined and reach none of their peers.
    pub unlinked: Vec<String>,
    /// `namespace/name` of the partial replicas for which no connected node replicates all the documents that they
    /// need.
    pub uncovered: Vec<String>,
    /// The pods that are short of disk space: the severity, and `namespace/name`.
    pub short_of_disk: Vec<(DiskPressure, String)>,
    /// The pods that are short of memory: the severity, and `namespace/name`.
    pub short_of_memory: Vec<(MemoryPressure, String)>,
    /// Why ConfigMaps could not be written, one message for each.
    pub refused_config_maps: Vec<String>,
    /// The stores.
    pub stores: Stores,
    /// Whether a running sidecar that has joined keeps its database in a persistent volume (`peat.mesh/store-volume`).
    pub has_pod_volumes: bool,
    /// Image of new sidecars.
    pub sidecar_image: String,
}

/// The status of a valid mesh.
///
/// `applied` has the mesh's ConfigMaps, and is `None` if this reconciliation applied none. `old` has the conditions in
/// the current status.
pub fn status(
    mesh: &ValidatedMesh,
    applied: Option<&Resources<Applied>>,
    observed: Observed,
    old: &[Condition],
    now: &Time,
) -> PeatMeshStatus {
    let Observed {
        authority,
        webhook,
        pods,
        peers,
        joining,
        unlinked,
        uncovered,
        short_of_disk,
        short_of_memory,
        refused_config_maps,
        stores,
        has_pod_volumes,
        sidecar_image,
    } = observed;
    // The order matters: the summary shows the message of the first condition that reports a problem.
    let mut conditions = vec![
        accepted(mesh, applied),
        authority_ready(&authority),
        injection_ready(&webhook),
        pods_injected(pods),
        pods_joined(&joining, peers.registered, now),
    ];
    // The next five conditions are present only while they report a problem.
    conditions.extend(pods_linked(&unlinked));
    conditions.extend(covered(&uncovered));
    conditions.extend(disk_available(&short_of_disk));
    conditions.extend(memory_available(&short_of_memory));
    conditions.extend(config_maps_applied(&refused_config_maps));
    conditions.push(durable(&stores, has_pod_volumes));
    let mut old = old.to_vec();
    // `progress` reports the condition `Reconciling` while the stores differ from the spec, and `Stalled` once a fault
    // has outlasted a timeout. It measures that time from the transition time of the old condition.
    //
    // A changed spec must restart the timeout, so this drops an old condition of an earlier generation.
    old.retain(|c| !is_progress(&c.type_) || c.observed_generation == mesh.generation);
    let progress = match &mesh.sidecar_error {
        Some(error) => Some(NewCondition::met(condition::STALLED, error.category(), error.to_string())),
        None if mesh.paused => None,
        None => progress(&stores, &old, now),
    };
    // A new reason restarts the timeout too: without the old condition, the new one gets `now` as its transition time.
    old.retain(|c| !is_progress(&c.type_) || progress.as_ref().is_some_and(|new| new.reason == c.reason));
    conditions.extend(progress);
    let has_members = peers.registered > 0 || stores.pods.values().any(|store| store.has_joined);
    conditions.push(readiness::ready(mesh, &conditions, &old, has_members));
    let summary = summary(&conditions, pods, peers);
    PeatMeshStatus {
        observed_generation: mesh.generation,
        conditions: conditions::merge(&old, conditions, mesh.generation, now),
        mesh_id: Some(mesh.id.clone()),
        pods: Some(pods),
        peers: Some(peers),
        authority: match authority {
            AuthorityState::Ready(certificates) | AuthorityState::Failed { last_known: certificates, .. } => {
                Some(AuthorityStatus { certificates }).filter(|authority| !authority.certificates.is_empty())
            }
            AuthorityState::Pending => None,
        },
        upgrade: stores.written.upgrade,
        sidecar_image: Some(sidecar_image),
        summary: Some(summary),
        ..PeatMeshStatus::default()
    }
}

/// The status of an invalid mesh. It keeps the CA's certificates from `old`, the current status. Without them, the
/// operator would take a mesh whose Secret is lost for a new mesh. It would create a new CA, which the running nodes do
/// not trust.
pub fn rejected(
    error: &ValidateError,
    generation: Option<i64>,
    old: Option<&PeatMeshStatus>,
    now: &Time,
) -> PeatMeshStatus {
    let reason = error.category();
    let message = error.to_string();
    let accepted = NewCondition::unmet(condition::ACCEPTED, reason, message.clone());
    let ready = NewCondition::unmet(condition::READY, reason, message.clone());
    let new = vec![accepted, NewCondition::met(condition::STALLED, reason, message.clone()), ready];
    PeatMeshStatus {
        observed_generation: generation,
        conditions: conditions::merge(old_conditions(old), new, generation, now),
        authority: old.and_then(|status| status.authority.clone()),
        summary: Some(summary_of_error(reason, message)),
        ..PeatMeshStatus::default()
    }
}

/// The status of a mesh after the operator was uninstalled.
///
/// `old` is the current status. `keeps_authority` is true if the uninstall keeps the Secret of the CA, because the
/// mesh's sites or its hub trust that CA. The status then keeps the public key, so that a later operator which cannot
/// find the Secret creates no other CA.
pub fn uninstalled(
    generation: Option<i64>,
    old: Option<&PeatMeshStatus>,
    keeps_authority: bool,
    now: &Time,
) -> PeatMeshStatus {
    let reason = NO_OPERATOR;
    let message = "the Peat operator was uninstalled: install it again to inject sidecars into new pods";
    let new = vec![NewCondition::unmet(condition::READY, reason, message)];
    PeatMeshStatus {
        observed_generation: generation,
        conditions: conditions::merge(old_conditions(old), new, generation, now),
        mesh_id: old.and_then(|status| status.mesh_id.clone()),
        authority: if keeps_authority { old.and_then(|status| status.authority.clone()) } else { None },
        summary: Some(summary_of_error(reason, message.to_owned())),
        ..PeatMeshStatus::default()
    }
}

/// Whether `kind` is `Reconciling` or `Stalled`. Unlike the other conditions, these two are true while the mesh differs
/// from its spec.
pub fn is_progress(kind: &str) -> bool {
    [condition::RECONCILING, condition::STALLED].contains(&kind)
}

fn old_conditions(old: Option<&PeatMeshStatus>) -> &[Condition] {
    old.map_or(&[], |status| status.conditions.as_slice())
}

/// The summary of a mesh whose pods and peers are not counted.
fn summary_of_error(reason: &str, message: String) -> MeshSummary {
    MeshSummary { ready: reason.to_owned(), pods: "-".into(), peers: "-".into(), message }
}

fn accepted(mesh: &ValidatedMesh, applied: Option<&Resources<Applied>>) -> NewCondition {
    if let Some(error) = &mesh.sidecar_error {
        return NewCondition::unmet(condition::ACCEPTED, error.category(), error.to_string());
    }
    match applied {
        None if mesh.paused => NewCondition::met(
            condition::ACCEPTED,
            "Paused",
            "spec.paused is true: the operator writes no ConfigMaps and no stores for this mesh",
        ),
        None => NewCondition::met(condition::ACCEPTED, "Valid", "the operator has not applied any ConfigMap yet"),
        Some(Resources { config_maps, stage: _ }) => NewCondition::met(
            condition::ACCEPTED,
            "Valid",
            format!(
                "{}the operator keeps its ConfigMap in {} namespace(s)",
                describe_profile_settings(mesh),
                config_maps.len()
            ),
        ),
    }
}

/// Describes the stores and the wait for the first sync, for the message of `Accepted`. The profile Production has
/// defaults for both, which do not appear in the spec. Each part ends with `; `.
fn describe_profile_settings(mesh: &ValidatedMesh) -> String {
    let mut text = String::new();
    if let Some(stores) = &mesh.persistence {
        text += &format!("the mesh has {} store(s) of {}; ", stores.replicas, stores.size.0);
    }
    let wait = mesh.sidecar.first_sync_timeout;
    if !wait.is_zero() {
        let wait = k8s_openapi::jiff::SignedDuration::try_from(wait).unwrap_or_default();
        text += &format!("new pods wait up to {wait:#} for their initial sync; ");
    }
    text
}

fn authority_ready(state: &AuthorityState) -> NewCondition {
    match state {
        AuthorityState::Pending => {
            NewCondition::unmet(condition::AUTHORITY_READY, "AuthorityPending", "the operator is creating the CA")
        }
        AuthorityState::Ready(_) => NewCondition::met(condition::AUTHORITY_READY, "Issued", ""),
        AuthorityState::Failed { reason, message, last_known: _ } => {
            NewCondition::unmet(condition::AUTHORITY_READY, reason, message.clone())
        }
    }
}

fn injection_ready(state: &WebhookState) -> NewCondition {
    match state {
        WebhookState::Pending => NewCondition::unmet(
            condition::INJECTION_READY,
            "WebhookPending",
            "the operator has not written its CA bundle to the webhook configuration yet",
        ),
        WebhookState::Ready => NewCondition::met(condition::INJECTION_READY, "WebhookRegistered", ""),
        WebhookState::Failed(message) => {
            NewCondition::unmet(condition::INJECTION_READY, "WebhookFailed", message.clone())
        }
    }
}

fn pods_injected(pods: PodCounts) -> NewCondition {
    let PodCounts { matched, injected: _, missing, outdated } = pods;
    if missing > 0 {
        let message = format!(
            "{missing} of {matched} pods have no sidecar: fix the cause in their annotation peat.mesh/status. The \
             operator then replaces those of Deployments, StatefulSets and DaemonSets with several pods; recreate \
             all others"
        );
        return NewCondition::unmet(condition::PODS_INJECTED, "PodsMissing", message);
    }
    if matched == 0 {
        return NewCondition::met(condition::PODS_INJECTED, "NoPods", "no pod requests a sidecar of this mesh");
    }
    let message = match outdated {
        0 => String::new(),
        _ => format!("{outdated} of {matched} pods have an outdated sidecar: restart them to update it"),
    };
    NewCondition::met(condition::PODS_INJECTED, "AllInjected", message)
}

/// The condition `PodsJoined`. It is unknown while pods are joining, and false once one of them has exceeded its
/// timeout. `registered` is the number of pods that have joined.
fn pods_joined(joining: &[JoiningPod], registered: i32, now: &Time) -> NewCondition {
    let late: Vec<&JoiningPod> = joining.iter().filter(|pod| pod.time_left(now).is_none()).collect();
    if !late.is_empty() {
        let named: Vec<String> = late.iter().map(|pod| format!("{} ({})", pod.name, pod.cause())).collect();
        let message = format!("{} pod(s) have not joined: {}", late.len(), first_few(&named));
        return NewCondition::unmet(condition::PODS_JOINED, "PodsNotJoined", message);
    }
    if !joining.is_empty() {
        let message = format!(
            "{} pod(s) are joining: until all have joined, do not restart a pod whose documents you need",
            joining.len()
        );
        return NewCondition::unknown(condition::PODS_JOINED, "PodsJoining", message);
    }
    match registered {
        0 => NewCondition::met(condition::PODS_JOINED, "NoPods", "no pod has joined this mesh"),
        _ => NewCondition::met(condition::PODS_JOINED, "Joined", ""),
    }
}

fn pods_linked(unlinked: &[String]) -> Option<NewCondition> {
    let message = format!(
        "{} pod(s) reach none of their peers: {}. Allow {}/UDP between the pods of the mesh in NetworkPolicies and \
         firewalls, before you restart any",
        unlinked.len(),
        first_few(unlinked),
        peat_crds::names::port::MESH
    );
    (!unlinked.is_empty()).then(|| NewCondition::unmet(condition::PODS_LINKED, "PodsNotLinked", message))
}

fn covered(uncovered: &[String]) -> Option<NewCondition> {
    let message = format!(
        "{} pod(s) reach no node that holds all of their documents: {}. Run a pod without peat.mesh/hold, set \
         spec.persistence, or connect the site to a hub that holds the site's documents",
        uncovered.len(),
        first_few(uncovered),
    );
    (!uncovered.is_empty()).then(|| NewCondition::unmet(condition::COVERED, "NoCoveringPeer", message))
}

fn disk_available(short: &[(DiskPressure, String)]) -> Option<NewCondition> {
    let (worst, pods) = worst_pods(short)?;
    let message = format!("{} in {pods}. {}", worst.effect(), worst.remedy());
    Some(NewCondition::unmet(condition::DISK_AVAILABLE, worst.reason(), message))
}

fn memory_available(short: &[(MemoryPressure, String)]) -> Option<NewCondition> {
    let (worst, pods) = worst_pods(short)?;
    let message = format!("{} in {pods}. {}", worst.effect(), memory::REMEDY);
    Some(NewCondition::unmet(condition::MEMORY_AVAILABLE, worst.reason(), message))
}

/// The highest pressure, and a text that names the pods which have it.
fn worst_pods<P: Ord + Copy>(short: &[(P, String)]) -> Option<(P, String)> {
    let worst = short.iter().map(|(pressure, _)| *pressure).max()?;
    let pods: Vec<String> =
        short.iter().filter(|(pressure, _)| *pressure == worst).map(|(_, pod)| pod.clone()).collect();
    Some((worst, format!("{} pod(s): {}", pods.len(), first_few(&pods))))
}

fn config_maps_applied(refused: &[String]) -> Option<NewCondition> {
    let message = format!("pods there do not learn of a new certificate of the operator: {}", first_few(refused));
    (!refused.is_empty()).then(|| NewCondition::unmet(condition::CONFIG_MAPS_APPLIED, "ConfigMapRefused", message))
}

fn first_few(items: &[String]) -> String {
    let named: Vec<&str> = items.iter().take(MAX_NAMED).map(String::as_str).collect();
    format!("{}{}", named.join(", "), if items.len() > MAX_NAMED { " and others" } else { "" })
}

/// Whether the summary shows this condition as a fault. `Durable` is false with `NOT_CONFIGURED` if the spec asks for
/// no stores. That is a choice, and not a fault.
fn is_unmet(condition: &NewCondition) -> bool {
    condition.status != ConditionStatus::True && condition.reason != NOT_CONFIGURED
}

/// The short form of the status. Its message is that of the first condition that reports a problem or progress.
fn summary(conditions: &[NewCondition], pods: PodCounts, peers: PeerCounts) -> MeshSummary {
    let ready = conditions.iter().find(|c| c.kind == condition::READY).filter(|c| is_unmet(c));
    MeshSummary {
        ready: ready.map_or("True", |c| c.reason).to_owned(),
        pods: format!("{}/{}", pods.injected, pods.matched),
        peers: format!("{}/{}", peers.registered, peers.known),
        message: conditions
            .iter()
            .find(|c| is_unmet(c) || is_progress(c.kind))
            .map_or_else(String::new, |c| c.message.clone()),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::conditions::tests::at;
    use crate::mesh::{ConfigMapContent, build, stores::tests::stores, validate::tests::valid_mesh};

    fn applied(mesh: &ValidatedMesh) -> Resources<Applied> {
        let content = ConfigMapContent {
            membership_url: String::new(),
            membership_ca: String::new(),
            trust_bundle: String::new(),
            bootstrap_peers: vec![],
            claim_sizes: Default::default(),
        };
        Resources::applied(build(mesh, &BTreeSet::new(), &content).config_maps)
    }

    fn healthy() -> Observed {
        Observed {
            authority: AuthorityState::Ready(vec![AuthorityCertificate::default()]),
            webhook: WebhookState::Ready,
            pods: PodCounts { matched: 3, injected: 3, missing: 0, outdated: 0 },
            peers: PeerCounts { known: 3, registered: 2 },
            joining: vec![],
            unlinked: vec![],
            uncovered: vec![],
            short_of_disk: vec![],
            short_of_memory: vec![],
            refused_config_maps: vec![],
            stores: Stores::default(),
            has_pod_volumes: true,
            sidecar_image: "peat-node:test".into(),
        }
    }

    fn status_of(observed: Observed) -> PeatMeshStatus {
        let mesh = valid_mesh("{}");
        status(&mesh, Some(&applied(&mesh)), observed, &[], &at(1))
    }

    fn reason(status: &PeatMeshStatus, kind: &str) -> (String, String) {
        let found = status.conditions.iter().find(|c| c.type_ == kind).unwrap();
        (found.status.clone(), found.reason.clone())
    }

    #[test]
    fn damaged_disk_is_named_before_a_nearly_full_one() {
        let disks = [(DiskPressure::NearlyFull, "a".to_owned()), (DiskPressure::Damaged, "b".to_owned())];
        let condition = disk_available(&disks).unwrap();
        assert_eq!(condition.reason, "Damaged");
        assert!(condition.message.contains("1 pod(s): b. Run `peat-node status`"), "{}", condition.message);
    }

    #[test]
    fn healthy_mesh_is_ready() {
        let status = status_of(healthy());
        let kinds: Vec<_> = status.conditions.iter().map(|c| c.type_.as_str()).collect();
        assert_eq!(
            kinds,
            ["Accepted", "AuthorityReady", "InjectionReady", "PodsInjected", "PodsJoined", "Durable", "Ready"]
        );
        assert!(status.conditions.iter().all(|c| c.status == "True" && c.observed_generation == Some(7)));
        let summary = status.summary.unwrap();
        assert_eq!((summary.ready.as_str(), summary.pods.as_str(), summary.peers.as_str()), ("True", "3/3", "2/3"));
        assert_eq!(summary.message, "");
        assert_eq!(status.mesh_id.as_deref(), Some("0f9a3c5d-1"));
    }

    #[test]
    fn first_unmet_condition_is_the_reason_of_ready() {
        let status = status_of(Observed {
            authority: AuthorityState::Failed {
                reason: "AuthorityFailed",
                message: "cannot write Secret".into(),
                last_known: vec![],
            },
            webhook: WebhookState::Pending,
            ..healthy()
        });
        assert_eq!(reason(&status, "Ready"), ("False".into(), "AuthorityFailed".into()));
        assert_eq!(status.summary.unwrap().message, "cannot write Secret");
        assert_eq!(status.authority, None);
    }

    #[test]
    fn accepted_names_what_the_profile_decides() {
        let expected = "the mesh has 2 store(s) of 1Gi; new pods wait up to 24h for their initial sync; ";
        assert_eq!(describe_profile_settings(&valid_mesh("{profile: Production}")), expected);
        assert_eq!(describe_profile_settings(&valid_mesh("{}")), "");
    }

    #[test]
    fn missing_sidecar_leaves_the_mesh_ready() {
        let pods = PodCounts { matched: 3, injected: 2, missing: 1, outdated: 0 };
        let status = status_of(Observed { pods, ..healthy() });
        assert_eq!(reason(&status, "PodsInjected"), ("False".into(), "PodsMissing".into()));
        assert_eq!(reason(&status, "Ready").0, "True");
        let summary = status.summary.unwrap();
        assert_eq!((summary.ready.as_str(), summary.pods.as_str()), ("True", "2/3"));
        assert!(summary.message.contains("1 of 3 pods"), "{}", summary.message);
    }

    #[test]
    fn ready_needs_links_and_the_stores_that_the_spec_asks_for() {
        for (stores, ready) in [(Stores::default(), "True"), (stores("{}", 0), "False")] {
            let has_spec = stores.spec.is_some();
            let status = status_of(Observed { stores, has_pod_volumes: false, ..healthy() });
            assert_eq!((reason(&status, "Durable").0.as_str(), reason(&status, "Ready").0.as_str()), ("False", ready));
            assert_eq!(status.summary.unwrap().message.is_empty(), !has_spec);
        }
        let status = status_of(Observed { unlinked: vec!["coast/ferry-0".into()], ..healthy() });
        assert_eq!(reason(&status, "Ready"), ("False".into(), "PodsNotLinked".into()));
    }

    #[test]
    fn first_pod_beside_a_store_leaves_the_mesh_ready() {
        let joining = vec![JoiningPod { name: "coast/job".into(), since: at(1), problem: None }];
        let peers = PeerCounts { known: 1, registered: 0 };
        let status = status_of(Observed { peers, joining, stores: stores("{}", 2), ..healthy() });
        assert_eq!(reason(&status, "Ready").0, "True");
    }

    #[test]
    fn edit_of_the_spec_ends_a_stall() {
        let (mesh, mut stores) = (valid_mesh("{}"), stores("{}", 2));
        stores.unbind(0);
        let stalled = || vec![NewCondition::met(condition::STALLED, "VolumePending", "")];
        for (generation, kind) in [(7, "Stalled"), (6, "Reconciling")] {
            let old = conditions::merge(&[], stalled(), Some(generation), &at(0));
            let status = status(&mesh, None, Observed { stores: stores.clone(), ..healthy() }, &old, &at(1));
            assert_eq!(reason(&status, kind), ("True".into(), "VolumePending".into()));
        }
    }

    #[test]
    fn mesh_is_ready_once_a_pod_has_joined() {
        let joining = |since| vec![JoiningPod { name: "coast/ferry-0".into(), since, problem: Some("why".into()) }];
        let long_ago: Time = serde_json::from_value("2025-12-31T00:00:00Z".into()).unwrap();
        let with = |registered, joining| {
            status_of(Observed { peers: PeerCounts { known: 2, registered }, joining, ..healthy() })
        };
        assert_eq!(reason(&with(0, joining(at(0))), "Ready"), ("Unknown".into(), "PodsJoining".into()));
        assert_eq!(reason(&with(0, joining(long_ago.clone())), "Ready"), ("False".into(), "PodsNotJoined".into()));
        let partial = with(1, joining(long_ago));
        assert_eq!(reason(&partial, "Ready").0, "True");
        assert_eq!(partial.summary.unwrap().message, "1 pod(s) have not joined: coast/ferry-0 (why)");
    }

    #[test]
    fn unchanged_mesh_gets_an_equal_status() {
        let mesh = valid_mesh("{}");
        let first = status(&mesh, Some(&applied(&mesh)), healthy(), &[], &at(1));
        let second = status(&mesh, Some(&applied(&mesh)), healthy(), &first.conditions, &at(2));
        assert_eq!(first, second);
    }

    #[test]
    fn paused_mesh_is_accepted() {
        let mesh = valid_mesh("{paused: true}");
        let status = status(&mesh, None, healthy(), &[], &at(1));
        assert_eq!(reason(&status, "Accepted"), ("True".into(), "Paused".into()));
    }

    #[test]
    fn failures_keep_the_known_authority() {
        let shown = vec![AuthorityCertificate { public_key: "ab".into(), ..AuthorityCertificate::default() }];
        let lost =
            AuthorityState::Failed { reason: "AuthorityLost", message: "gone".into(), last_known: shown.clone() };
        let status = status_of(Observed { authority: lost, ..healthy() });
        assert_eq!(reason(&status, "Ready"), ("False".into(), "AuthorityLost".into()));
        assert_eq!(status.authority.as_ref().unwrap().certificates, shown);
        let rejected = rejected(&ValidateError::PeersPerNode(0), None, Some(&status), &at(2));
        assert_eq!(rejected.authority, status.authority);
    }

    #[test]
    fn uninstalled_operator_leaves_one_condition() {
        let old = status_of(healthy());
        assert!(old.authority.is_some() && uninstalled(None, Some(&old), true, &at(2)).authority == old.authority);
        let status = uninstalled(Some(7), Some(&old), false, &at(2));
        assert_eq!(status.conditions.len(), 1);
        assert_eq!(reason(&status, "Ready"), ("False".into(), "NoOperator".into()));
        assert_eq!((status.authority, status.mesh_id), (None, old.mesh_id));
        assert_eq!(status.summary.unwrap().ready, "NoOperator");
    }

    #[test]
    fn mesh_with_an_invalid_sidecar_is_not_accepted() {
        let mesh = valid_mesh("{sidecar: {resources: {limits: {cpus: 1}}}}");
        let status = status(&mesh, Some(&applied(&mesh)), healthy(), &[], &at(1));
        for kind in ["Accepted", "Ready"] {
            assert_eq!(reason(&status, kind), ("False".into(), "InvalidResources".into()));
        }
        assert!(status.authority.is_some() && status.summary.unwrap().message.contains("cpus"));
    }

    #[test]
    fn rejected_mesh_explains_the_error() {
        let error = ValidateError::PeersPerNode(99);
        let status = rejected(&error, Some(2), None, &at(1));
        assert_eq!(reason(&status, "Ready"), ("False".into(), "InvalidBootstrapPeers".into()));
        assert_eq!(reason(&status, "Stalled").0, "True");
        assert!(status.summary.unwrap().message.contains("write 1 to 16"));
    }
}
