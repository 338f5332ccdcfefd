//! The conditions `Reconciling` and `Stalled`, which name each difference between the spec and the stores that run.
//!
//! They follow kstatus, by which Flux and Helm wait: at most one of them is present, and it is true.

use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use peat_crds::mesh::status::{UpgradePhase, UpgradeStatus};

use super::stores::{Handover, ResizeFault, StoreClaim, Stores};
use crate::conditions::NewCondition;

/// The operator works towards the spec.
pub(super) const RECONCILING: &str = "Reconciling";
/// It cannot get there without help.
pub(super) const STALLED: &str = "Stalled";
/// How long a fault may last before the mesh is stalled. Volumes, images and Kubernetes nodes take a while to come.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);
/// The same for a volume that grows without reporting a fault.
const RESIZE_TIMEOUT: Duration = Duration::from_secs(900);
/// Errors of writing the stores that no retry resolves.
const FINAL_ERRORS: [&str; 3] = ["InvalidSpec", "NotPermitted", "NameTaken"];

/// Whether waiting helps, the worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Outlook {
    NeedsHelp,
    MayPass,
    TakesLong,
    Progresses,
}

type Difference = (Outlook, &'static str, String);

/// Whether `condition` has been `Reconciling` for `timeout`. One that is `Stalled` stays so, because the change of
/// its type has reset its age.
fn has_lasted(condition: &Condition, timeout: Duration, now: &Time) -> bool {
    let age = now.0.duration_since(condition.last_transition_time.0);
    let is_overdue = condition.type_ == RECONCILING && age.is_positive() && age.unsigned_abs() >= timeout;
    condition.type_ == STALLED || is_overdue
}

/// The condition, unless the stores are as the spec says. `old`: the conditions of this generation of the spec.
pub(super) fn progress(stores: &Stores, old: &[Condition], now: &Time) -> Option<NewCondition> {
    let mut differences = differences(stores);
    differences.sort_by_key(|(outlook, ..)| *outlook);
    let (outlook, reason, _) = *differences.first()?;
    let timeout = if outlook == Outlook::TakesLong { RESIZE_TIMEOUT } else { STALL_TIMEOUT };
    let is_stalled = old.iter().any(|before| before.reason == reason && has_lasted(before, timeout, now));
    let kind = match outlook {
        Outlook::NeedsHelp => STALLED,
        Outlook::MayPass | Outlook::TakesLong if is_stalled => STALLED,
        Outlook::MayPass | Outlook::TakesLong | Outlook::Progresses => RECONCILING,
    };
    let messages: Vec<String> = differences.into_iter().map(|(.., message)| message).collect();
    Some(NewCondition::met(kind, reason, messages.join("; ")))
}

fn differences(stores: &Stores) -> Vec<Difference> {
    let name = &stores.name;
    if let Some((reason, message)) = stores.written.error.clone() {
        let outlook = if FINAL_ERRORS.contains(&reason) { Outlook::NeedsHelp } else { Outlook::MayPass };
        return vec![(outlook, reason, message)];
    }
    if stores.spec.is_none() {
        let message = format!("stores still run without spec.persistence: if that lasts, delete StatefulSet {name}");
        return Vec::from_iter((!stores.pods.is_empty()).then_some((Outlook::MayPass, "StoresStopping", message)));
    }
    if let Some(UpgradeStatus { phase, message, .. }) = stores.written.upgrade.clone() {
        return vec![match phase {
            UpgradePhase::Pulling => (Outlook::MayPass, "PullingImages", message),
            // It has a deadline of its own.
            UpgradePhase::Trial => (Outlook::Progresses, "UpgradeOnTrial", message),
            UpgradePhase::Reverted => (Outlook::NeedsHelp, "UpgradeReverted", message),
        }];
    }
    let set = stores.written.set.as_ref().filter(|set| !set.is_deleted);
    let Some((replicas, revision)) = set.and_then(|set| Some((set.replicas, set.revision.as_ref()?))) else {
        return vec![(Outlook::MayPass, "StatefulSetPending", format!("StatefulSet {name} is being updated"))];
    };
    let wanted = stores.wanted();
    let pods = (0..wanted).filter_map(|ordinal| of_pod(stores, ordinal, revision));
    let claims = stores.claims.range(..wanted).filter_map(|(ordinal, claim)| of_claim(stores, *ordinal, claim));
    pods.chain(claims).chain((replicas > wanted).then(|| of_surplus(stores, replicas - 1))).collect()
}

fn of_pod(stores: &Stores, ordinal: i32, revision: &str) -> Option<Difference> {
    if let Some((reason, message)) = stores.problem(ordinal) {
        return Some((Outlook::MayPass, reason, message));
    }
    let (outlook, reason, text) = match stores.pods.get(&ordinal) {
        None => (Outlook::MayPass, "StoresStarting", "has no pod yet"),
        Some(pod) if !pod.has_joined => (Outlook::MayPass, "StoresStarting", "has not joined yet"),
        Some(pod) if pod.revision.as_deref() != Some(revision) => {
            (Outlook::Progresses, "Updating", "awaits its update")
        }
        Some(pod) if !pod.is_synced => (Outlook::Progresses, "InitialSync", "does not have the documents yet"),
        Some(_) => return None,
    };
    Some((outlook, reason, format!("{} {text}", stores.pod_name(ordinal))))
}

fn of_claim(stores: &Stores, ordinal: i32, claim: &StoreClaim) -> Option<Difference> {
    if claim.is_deleted {
        return None;
    }
    let spec = stores.spec.as_ref()?;
    let name = &claim.name;
    let replace = match spec.replicas {
        1 => "or raise replicas to 2, so that this store can be replaced".to_owned(),
        _ => format!(
            "or replace one store after the other: kubectl delete pvc {name} --wait=false, and delete pod {} when this \
             message says so",
            stores.pod_name(ordinal)
        ),
    };
    if claim.has_other_class(spec) {
        let class = claim.class.as_deref().unwrap_or_default();
        let message = format!("{name} has the class {class:?}, which cannot change: set that class again, {replace}");
        let outlook = if claim.may_have_data { Outlook::NeedsHelp } else { Outlook::MayPass };
        return Some((outlook, "ClaimOfOtherClass", message));
    }
    if let Some(refusal) = stores.written.claim_refusals.get(name) {
        let message = format!("{name} cannot grow ({refusal}): set size to {} again, {replace}", claim.request);
        let outlook = if refusal.contains("forbidden") { Outlook::NeedsHelp } else { Outlook::MayPass };
        return Some((outlook, "ClaimNotResized", message));
    }
    if !claim.compare_size(spec).is_lt() && !claim.is_growing() {
        return None;
    }
    let request = &claim.request;
    let capacity = claim.capacity.as_deref().unwrap_or_default();
    let failed =
        |cause| format!("{name} cannot grow to {request} ({cause}): set another size above {capacity}, {replace}");
    let fault = if claim.must_resize(spec) { None } else { claim.resize_fault.as_ref() };
    Some(match fault {
        Some(ResizeFault::Infeasible(cause)) => (Outlook::NeedsHelp, "ClaimNotResized", failed(cause)),
        Some(ResizeFault::Failed(cause)) => (Outlook::MayPass, "ClaimNotResized", failed(cause)),
        Some(ResizeFault::AwaitsPod) => {
            let pod = stores.pod_name(ordinal);
            let message = format!("the file system of {name} has not grown yet: if that lasts, delete pod {pod}");
            (Outlook::TakesLong, "Resizing", message)
        }
        None => {
            let size = if claim.must_resize(spec) { &spec.size.0 } else { request };
            let message = format!("{name} is smaller than {size}: if that lasts, see kubectl describe pvc {name}");
            (Outlook::TakesLong, "Resizing", message)
        }
    })
}

/// Why the surplus store with the highest ordinal stays.
fn of_surplus(stores: &Stores, ordinal: i32) -> Difference {
    let name = stores.pod_name(ordinal);
    let give_up = "To give up the documents that only it has, delete its claim and then its pod";
    let (outlook, cause) = match stores.pods.get(&ordinal).filter(|pod| pod.is_running()).map(|pod| &pod.handover) {
        None => {
            let problem = stores.problem(ordinal).map_or_else(String::new, |(_, text)| format!(" ({text})"));
            (
                Outlook::MayPass,
                format!(", but it does not run{problem}. Repair it, for example by undoing an edit. {give_up}"),
            )
        }
        Some(Handover::Waiting(cause)) => (Outlook::MayPass, format!(": {cause}. {give_up}")),
        // No confirmation will ever come, and the volume ends with the pod.
        Some(Handover::Unsupported) if stores.is_claim_deleted(ordinal) => {
            let advice = stores.problem(ordinal).map(|(_, text)| text).unwrap_or_default();
            (Outlook::NeedsHelp, format!(", which its release cannot confirm. {advice}"))
        }
        Some(_) => (Outlook::Progresses, String::new()),
    };
    (outlook, "HandingOver", format!("{name} stays until a remaining store has its documents{cause}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::conditions::{merge, tests::at};
    use crate::mesh::stores::tests::stores;

    fn describe(stores: &Stores) -> String {
        progress(stores, &[], &at(0)).map(|it| format!("{} {}: {}", it.kind, it.reason, it.message)).unwrap_or_default()
    }

    #[test]
    fn every_difference_is_named_and_the_worst_gives_the_reason() {
        assert_eq!(describe(&stores("{}", 2)), "");
        let mut stores = stores("{replicas: 3}", 2);
        stores.pod(0).revision = Some("old".into());
        stores.pod(1).is_synced = false;
        assert_eq!(
            describe(&stores),
            "Reconciling StoresStarting: store-2 has no pod yet; store-0 awaits its update; store-1 does not have the \
             documents yet"
        );
        stores.written.set.as_mut().unwrap().revision = None;
        assert!(describe(&stores).starts_with("Reconciling StatefulSetPending"));
        stores.written.error = Some(("NameTaken", "by another".into()));
        assert_eq!(describe(&stores), "Stalled NameTaken: by another");
    }

    #[test]
    fn claims_and_surplus_stores_are_differences() {
        assert!(describe(&stores("{storageClassName: fast}", 2)).starts_with("Stalled ClaimOfOtherClass: data-0"));
        assert!(describe(&stores("{replicas: 1}", 2)).starts_with("Reconciling HandingOver: store-1"));
        let mut stores = stores("{replicas: 1, size: 2Gi}", 1);
        stores.claim(0).request = "2Gi".into();
        assert!(describe(&stores).starts_with("Reconciling Resizing: data-0"));
        stores.claim(0).capacity = Some("3Gi".into());
        assert_eq!(describe(&stores), "");
    }

    #[test]
    fn surplus_store_that_cannot_confirm_a_handover_needs_help_once_its_claim_is_deleted() {
        let mut stores = stores("{replicas: 1}", 2);
        stores.pod(1).handover = Handover::Unsupported;
        assert!(describe(&stores).starts_with("Reconciling HandingOver"));
        stores.claim(1).is_deleted = true;
        let text = describe(&stores);
        assert!(text.starts_with("Stalled") && text.contains("once `peat-node drain` succeeds"), "{text}");
    }

    #[test]
    fn fault_stalls_the_mesh_after_two_minutes_and_an_initial_sync_never() {
        let after = |stores: &Stores, seconds: u64| {
            let old = merge(&[], Vec::from_iter(progress(stores, &[], &at(0))), None, &at(0));
            let now = Time(at(0).0 + Duration::from_secs(seconds));
            let then = merge(&old, Vec::from_iter(progress(stores, &old, &now)), None, &now);
            progress(stores, &then, &now).unwrap().kind
        };
        let mut stores = stores("{}", 2);
        stores.pod(1).is_synced = false;
        assert_eq!(after(&stores, 3600), RECONCILING);
        stores.unbind(0);
        assert_eq!([119, 120].map(|seconds| after(&stores, seconds)), [RECONCILING, STALLED]);
        let mut stores = self::stores("{replicas: 1, size: 2Gi}", 1);
        stores.claim(0).request = "2Gi".into();
        assert_eq!([899, 900].map(|seconds| after(&stores, seconds)), [RECONCILING, STALLED]);
    }

    #[test]
    fn expansion_that_the_storage_refuses_stalls_the_mesh_until_the_size_is_corrected() {
        let claim = "{metadata: {name: data-0}, spec: {resources: {requests: {storage: 100Ti}}}, status: {capacity: \
                     {storage: 1Gi}, allocatedResourceStatuses: {storage: ControllerResizeInfeasible}, conditions: \
                     [{type: ControllerResizeError, status: 'True', message: too large}]}}";
        let claim = StoreClaim::from(
            &serde_yaml::from_str::<k8s_openapi::api::core::v1::PersistentVolumeClaim>(claim).unwrap(),
        );
        let with_size = |size: &str| {
            let mut stores = stores(&format!("{{replicas: 1, size: {size}}}"), 1);
            *stores.claim(0) = claim.clone();
            describe(&stores)
        };
        let refusal = "Stalled ClaimNotResized: data-0 cannot grow to 100Ti (too large): set another size above 1Gi";
        assert!(with_size("100Ti").starts_with(refusal) && with_size("1Gi").starts_with(refusal));
        assert!(with_size("100Gi").starts_with("Reconciling Resizing: data-0 is smaller than 100Gi"));
    }
}
