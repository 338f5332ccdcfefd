//! The condition `Durable`: whether the documents of a mesh would outlast all its pods.

use super::stores::Stores;
use crate::conditions::NewCondition;

/// Type of the condition.
pub(super) const DURABLE: &str = "Durable";
/// Its reason for a mesh that does not ask for stores.
pub(super) const NOT_CONFIGURED: &str = "NotConfigured";

/// `has_pod_volumes`: whether a sidecar that runs and has joined keeps its store in a volume.
pub(super) fn durable(stores: &Stores, has_pod_volumes: bool) -> NewCondition {
    if stores.spec.is_none() {
        let advice = "the documents are lost with the last pod: set spec.persistence to keep them";
        return match has_pod_volumes {
            true => NewCondition::met(DURABLE, "PodVolumes", "pods keep their stores by peat.mesh/store-volume"),
            false => NewCondition::unmet(DURABLE, NOT_CONFIGURED, advice),
        };
    }
    let wanted = stores.wanted();
    let mut ordinals = (0..wanted).chain(stores.pods.keys().copied());
    let problem = stores.written.error.clone().or_else(|| ordinals.find_map(|ordinal| stores.problem(ordinal)));
    let full = stores.pods.keys().copied().find(|ordinal| is_full(stores, *ordinal)).map(|ordinal| {
        let advice = "its volume is full, so it takes no new documents: delete some, or raise spec.persistence.size";
        ("StoreFull", format!("{}: {advice}", stores.pod_name(ordinal)))
    });
    let problem = problem.or(full);
    let syncing = stores.pods.keys().find(|ordinal| is_syncing(stores, **ordinal));
    let taking = stores.healthy().filter(|ordinal| !is_full(stores, *ordinal));
    let (staying, surplus): (Vec<i32>, Vec<i32>) = taking.partition(|ordinal| *ordinal < wanted);
    let count = match surplus.len() {
        0 => format!("{} of {wanted} stores run", staying.len()),
        surplus => format!("{} of {wanted} stores run, and {surplus} that will be removed", staying.len()),
    };
    match (staying.len() + surplus.len(), problem, syncing) {
        (0, _, Some(ordinal)) => {
            let store = stores.pod_name(*ordinal);
            let message =
                format!("{store} does not have the documents yet: do not stop a pod whose documents you need");
            NewCondition::unmet(DURABLE, "InitialSync", message)
        }
        (0, Some((reason, message)), None) => NewCondition::unmet(DURABLE, reason, message),
        (0, None, None) => NewCondition::unmet(
            DURABLE,
            "StoresStarting",
            format!("no store has joined yet: if that lasts, see kubectl describe statefulset {}", stores.name),
        ),
        (_, Some((_, problem)), _) => NewCondition::met(DURABLE, "Degraded", format!("{count}; {problem}")),
        (_, None, _) => NewCondition::met(DURABLE, "Stored", count + &larger_claims(stores)),
    }
}

/// Whether a store runs, and nothing is known that keeps it from finishing its initial sync.
fn is_syncing(stores: &Stores, ordinal: i32) -> bool {
    let lacks_documents =
        stores.pods.get(&ordinal).is_some_and(|pod| pod.is_running() && !pod.is_synced && !pod.is_full);
    lacks_documents && stores.awaited_store(ordinal).is_none()
}

/// Whether a store runs but takes no new documents, and so does not make the mesh durable.
fn is_full(stores: &Stores, ordinal: i32) -> bool {
    stores.pods.get(&ordinal).is_some_and(|pod| pod.is_full && pod.is_running())
}

/// Claims cannot shrink, and one that is larger than the spec does no harm.
fn larger_claims(stores: &Stores) -> String {
    let claims = stores.claims.range(..stores.wanted()).map(|(_, claim)| claim);
    let larger = claims.filter(|claim| stores.spec.as_ref().is_some_and(|spec| claim.compare_size(spec).is_gt()));
    larger.flat_map(|claim| ["; ", &claim.name, " keeps its larger size of ", &claim.request]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mesh::stores::{StorePod, store_problem, tests::stores};

    fn describe(stores: &Stores) -> String {
        let NewCondition { status, reason, message, .. } = durable(stores, false);
        format!("{} {reason}: {message}", status.as_str())
    }

    #[test]
    fn one_running_store_makes_the_mesh_durable_and_the_others_are_explained() {
        let unbound = "conditions: [{type: PodScheduled, status: 'False', message: unbound PersistentVolumeClaims}]";
        let denied = "containerStatuses: [{name: n, image: i, imageID: i, ready: false, restartCount: 1, \
                      lastState: {terminated: {exitCode: 1, message: 'cannot write: Permission denied (os error 13)'}}}]";
        let full = "{conditions: [{type: Ready, status: 'False'}], containerStatuses: [{name: n, image: i, imageID: i, \
                    ready: false, restartCount: 0, state: {running: {}}}]}";
        for (pods, start, part) in [
            (vec![(true, full)], "False StoreNotReady", "disk is full"),
            (vec![], "False StoresStarting", "kubectl describe"),
            (vec![(false, "{}")], "False StoresStarting", ""),
            (vec![(false, unbound)], "False VolumePending", "StorageClass"),
            (vec![(true, denied)], "False VolumeNotWritable", "chown -R 7:7"),
            (vec![(true, "{}"), (false, denied)], "True Degraded", "1 of 2 stores run; store-1: its volume"),
            (vec![(true, "{}"), (true, "{}")], "True Stored", "2 of 2"),
        ] {
            let store = |&(has_joined, status): &(bool, &str)| {
                let problem = store_problem(&serde_yaml::from_str(status).unwrap(), 7);
                StorePod { has_joined, is_synced: has_joined, problem, ..StorePod::default() }
            };
            let found = describe(&Stores { pods: (0..).zip(pods.iter().map(store)).collect(), ..stores("{}", 0) });
            assert!(found.starts_with(start) && found.contains(part), "{found}");
        }
    }

    #[test]
    fn store_counts_only_after_its_initial_sync() {
        let mut stores = stores("{}", 2);
        stores.pod(0).is_synced = false;
        assert_eq!(describe(&stores), "True Stored: 1 of 2 stores run");
        stores.pod(1).is_synced = false;
        assert!(describe(&stores).starts_with("False InitialSync: store-0"));
    }

    /// Store `new` runs on a claim that is `seconds` younger than that of the other store, which has no pod.
    fn with_a_new_volume(spec: &str, new: i32, seconds: i64) -> Stores {
        let mut stores = stores(spec, 2);
        stores.pods.remove(&(1 - new));
        stores.pod(new).is_synced = false;
        stores.claim(new).created = k8s_openapi::jiff::Timestamp::from_second(seconds).unwrap();
        stores
    }

    #[test]
    fn new_volume_waits_for_an_older_one_and_says_how_to_go_on() {
        let found = describe(&with_a_new_volume("{}", 0, 60));
        assert!(found.starts_with("False OlderVolume: store-0") && found.contains("Get store-1 running"), "{found}");
        let found = describe(&with_a_new_volume("{replicas: 1}", 0, 60));
        assert!(found.contains("replicas to 2") && found.ends_with("delete the claim data-1"), "{found}");
    }

    #[test]
    fn claims_that_were_created_together_do_not_wait_for_each_other() {
        for (new, seconds, awaited) in [(0, -1, None), (0, 0, None), (0, 1, Some(1)), (1, 5, None), (1, 6, Some(0))] {
            assert_eq!(with_a_new_volume("{}", new, seconds).awaited_store(new), awaited, "{new} {seconds}");
        }
    }

    #[test]
    fn wait_for_an_older_volume_ends_with_the_documents_or_with_its_claim() {
        let changes: [fn(&mut Stores); 4] = [
            |stores| stores.pod(0).is_synced = true,
            |stores| drop(stores.pods.insert(1, StorePod { is_synced: true, ..StorePod::default() })),
            |stores| stores.claim(1).is_deleted = true,
            |stores| stores.claim(1).may_have_data = false,
        ];
        for (number, change) in changes.into_iter().enumerate() {
            let mut stores = with_a_new_volume("{}", 0, 60);
            change(&mut stores);
            assert_eq!(stores.awaited_store(0), None, "{number}");
        }
    }

    #[test]
    fn full_store_does_not_count() {
        let mut stores = stores("{}", 2);
        stores.pod(0).is_full = true;
        assert!(describe(&stores).starts_with("True Degraded: 1 of 2 stores run; store-0: its volume is full"));
        stores.pod(1).is_full = true;
        assert!(describe(&stores).starts_with("False StoreFull"));
    }

    #[test]
    fn surplus_store_is_counted_apart() {
        let mut stores = stores("{replicas: 1}", 2);
        stores.unbind(0);
        assert!(describe(&stores).starts_with("True Degraded: 0 of 1 stores run, and 1 that will be removed; store-0"));
    }

    #[test]
    fn refused_pod_and_larger_claim_are_named() {
        let mut stores = stores("{size: 512Mi}", 1);
        assert_eq!(describe(&stores), "True Stored: 1 of 2 stores run; data-0 keeps its larger size of 1Gi");
        stores.written.pod_refusal = Some("exceeded quota".into());
        assert_eq!(describe(&stores), "True Degraded: 1 of 2 stores run; store-1: exceeded quota");
    }
}
