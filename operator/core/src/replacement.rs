//! Decides which pods the operator may replace, so that they get the sidecar that their mesh has now.
//!
//! A pod whose request was refused could get its sidecar later, for example because its mesh was created after it. Only
//! a new pod can. The pods of one owner are replaced one after the other, like in a rolling update.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{ContainerStatus, PodStatus};
use peat_crds::names::sidecar;

/// A pod of the owner.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OwnedPod {
    /// UID.
    pub uid: String,
    /// Its sidecar was refused, and it would get one now.
    pub is_replaceable: bool,
    /// It is ready.
    pub is_available: bool,
    /// It is being deleted.
    pub is_terminating: bool,
}

/// What to do with the pods of an owner.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Replacement<'a> {
    /// Evict the pod with this UID.
    Evict(&'a str),
    /// Other pods are not available, or the last replacement does not exist yet.
    Wait,
    /// The last replacement was refused too, so the next one would be. Or only one pod is available: policies that the
    /// operator cannot see may refuse its replacement.
    GiveUp,
}

/// Selects the next pod. `before`: UIDs of the owner's pods at its last eviction, if that is recent.
///
/// Pods that are not available come first: their application may need the sidecar to become ready.
pub fn next_replacement<'a>(pods: &'a [OwnedPod], before: Option<&BTreeSet<String>>) -> Replacement<'a> {
    if let Some(before) = before {
        let mut new = pods.iter().filter(|pod| !before.contains(&pod.uid)).peekable();
        if new.peek().is_none() {
            return Replacement::Wait;
        }
        if new.any(|pod| pod.is_replaceable) {
            return Replacement::GiveUp;
        }
    }
    if pods.iter().any(|pod| pod.is_terminating || !pod.is_available && !pod.is_replaceable) {
        return Replacement::Wait;
    }
    let replaceable = pods.iter().filter(|pod| pod.is_replaceable);
    let first = replaceable.min_by_key(|pod| (pod.is_available, &pod.uid));
    match first {
        Some(pod) if pod.is_available && pods.len() == 1 => Replacement::GiveUp,
        Some(pod) => Replacement::Evict(&pod.uid),
        None => Replacement::Wait,
    }
}

/// Whether a pod waits for a sidecar that does not run, and none of its own containers has ever run. Such a pod has
/// served nobody and has written nothing.
pub fn has_never_started(status: &PodStatus) -> bool {
    let mut containers = status.init_container_statuses.iter().chain(&status.container_statuses).flatten();
    // After a reboot, a pod is pending again, so the phase alone does not tell.
    status.phase.as_deref() == Some("Pending")
        && containers.all(|it| if it.name == sidecar::CONTAINER { !is_running(it) } else { !has_ever_run(it) })
}

/// Between two starts, the kubelet reports a container as waiting or as terminated.
fn is_running(container: &ContainerStatus) -> bool {
    container.state.as_ref().is_some_and(|state| state.running.is_some())
}

fn has_ever_run(container: &ContainerStatus) -> bool {
    let mut states = container.state.iter().chain(&container.last_state);
    container.restart_count > 0 || states.any(|state| state.running.is_some() || state.terminated.is_some())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn pod_has_started_once_its_sidecar_runs_or_another_container_has_run() {
        let container = |name: &str, state: &str, restarts: i32| json!({ "name": name, "state": { state: { "exitCode": 0 } }, "restartCount": restarts, "image": "", "imageID": "", "ready": false });
        let pod = |phase: &str, init: Value, app: Value| {
            let status = json!({ "phase": phase, "initContainerStatuses": init, "containerStatuses": app });
            has_never_started(&serde_json::from_value(status).unwrap())
        };
        let app = |restarts| json!([container("app", "waiting", restarts)]);
        let crashing = container("peat-node", "waiting", 5);
        assert!(pod("Pending", Value::Null, Value::Null), "it is not scheduled");
        assert!(pod("Pending", json!([crashing]), app(0)));
        assert!(pod("Pending", json!([container("peat-node", "terminated", 4)]), app(0)), "its image only exits");
        assert!(
            !pod("Pending", json!([container("peat-node", "running", 0)]), app(0)),
            "it waits for its initial sync"
        );
        assert!(!pod("Pending", json!([crashing, container("migrate", "terminated", 0)]), app(0)));
        assert!(!pod("Pending", json!([crashing]), app(1)), "its Kubernetes node has rebooted");
        assert!(!pod("Running", json!([crashing]), app(0)));
    }

    fn pod(uid: &str, is_replaceable: bool, is_available: bool) -> OwnedPod {
        OwnedPod { uid: uid.to_owned(), is_replaceable, is_available, is_terminating: false }
    }

    fn uids(uids: &[&str]) -> BTreeSet<String> {
        uids.iter().map(|uid| (*uid).to_owned()).collect()
    }

    #[test]
    fn pods_are_replaced_one_at_a_time() {
        let (old, new) = (pod("b", true, true), pod("c", false, true));
        assert_eq!(next_replacement(&[old.clone(), pod("a", true, true)], None), Replacement::Evict("a"));
        let before = uids(&["a", "b"]);
        assert_eq!(next_replacement(std::slice::from_ref(&old), Some(&before)), Replacement::Wait);
        let terminating = OwnedPod { is_terminating: true, ..pod("a", true, true) };
        assert_eq!(next_replacement(&[terminating, old.clone(), new.clone()], Some(&before)), Replacement::Wait);
        let starting = pod("c", false, false);
        assert_eq!(next_replacement(&[old.clone(), starting], Some(&before)), Replacement::Wait);
        assert_eq!(next_replacement(&[old, new.clone()], Some(&before)), Replacement::Evict("b"));
        assert_eq!(next_replacement(&[new], Some(&before)), Replacement::Wait);
    }

    #[test]
    fn last_available_pod_is_never_evicted() {
        assert_eq!(next_replacement(&[pod("a", true, true)], None), Replacement::GiveUp);
        assert_eq!(next_replacement(&[pod("a", true, false)], None), Replacement::Evict("a"));
    }

    #[test]
    fn refused_replacement_ends_the_series() {
        let pods = [pod("b", true, true), pod("c", true, true)];
        assert_eq!(next_replacement(&pods, Some(&uids(&["a", "b"]))), Replacement::GiveUp);
    }

    #[test]
    fn pods_that_need_their_sidecar_to_be_ready_are_first() {
        let pods = [pod("a", true, true), pod("b", true, false)];
        assert_eq!(next_replacement(&pods, None), Replacement::Evict("b"));
    }
}
