//! Plans the next change to the stores' StatefulSet and PersistentVolumeClaims. No change may remove the only store
//! that has a copy of some document.
//!
//! A *surplus* store has an ordinal of `spec.persistence.replicas` or higher, so a scale-down removes it. Before that,
//! it must *hand over*: report that other volumes have all its data. That report also counts a copy in another cluster,
//! at the hub that this mesh has joined. So the store also needs a *successor* in this cluster: another store that is
//! healthy and not surplus.
//!
//! Kubernetes keeps a deleted claim for as long as a pod uses it. So a store whose claim `is_deleted` still has its
//! data, and loses it when the pod is gone.

use peat_crds::mesh::PersistenceSpec;

use super::stores::{Handover, StoreClaim, StoreSet, Stores};

/// The next change that brings the running stores closer to `spec.persistence`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StorePlan {
    /// The replica count of the StatefulSet. It exceeds `spec.persistence.replicas` while a surplus store cannot be
    /// removed yet.
    pub replicas: i32,
    /// The partition of the rolling update: pods with lower ordinals are not restarted. It protects a store whose claim
    /// is being deleted, because Kubernetes completes that deletion as soon as the pod is gone.
    pub partition: i32,
    /// Whether the StatefulSet must be deleted and recreated, because `volumeClaimTemplates` is immutable. Its pods
    /// keep running meanwhile.
    pub replaces_set: bool,
    /// Claims to delete, because they have no data and do not fit the spec. They are listed only while the StatefulSet
    /// is missing or being replaced. Otherwise the StatefulSet would recreate them from its old template.
    pub stale_claims: Vec<StoreClaim>,
    /// Claims to expand: their requested size must change to the size in the spec.
    pub claims_to_expand: Vec<StoreClaim>,
}

impl Stores {
    /// Plans the next change. `set` is the current StatefulSet, or `None` if it does not exist.
    pub fn plan(&self, set: Option<&StoreSet>) -> StorePlan {
        let Some(spec) = &self.spec else { return StorePlan::default() };
        let replicas = self.safe_replicas(spec, set);
        // A StatefulSet updates only the pods whose ordinal is at least the partition. So the partition is one above
        // the highest ordinal that must not restart.
        let partition = (0..replicas).rfind(|ordinal| !self.may_restart(*ordinal)).map_or(0, |ordinal| ordinal + 1);

        let template = set.map(|set| &set.template);
        let is_template_outdated = template
            .is_some_and(|template| template.class != spec.storage_class_name || template.compare_size(spec).is_ne());
        let replaces_set = is_template_outdated || set.is_some_and(|set| set.is_deleted);
        // A StatefulSet would create a deleted claim again from its old template.
        let may_delete_claims = replaces_set || set.is_none();

        let mut stale_claims = Vec::new();
        let mut claims_to_expand = Vec::new();
        for (ordinal, claim) in self.claims.iter().filter(|(_, claim)| !claim.is_deleted) {
            // The operator never deletes a claim that may have data, which is one with a volume or a data source.
            if may_delete_claims && !claim.may_have_data && is_stale(claim, spec, template) {
                stale_claims.push(claim.clone());
            }
            // Kubernetes resizes only bound claims, and those of surplus stores need not grow.
            let is_bound = claim.capacity.is_some();
            if *ordinal < spec.replicas && is_bound && claim.must_resize(spec) {
                claims_to_expand.push(claim.clone());
            }
        }
        StorePlan { replicas, partition, replaces_set, stale_claims, claims_to_expand }
    }

    /// The replica count in the spec, or a higher one while a surplus store cannot be removed yet. A StatefulSet
    /// removes its highest ordinals first, so all stores with lower ordinals must stay too.
    fn safe_replicas(&self, spec: &PersistenceSpec, set: Option<&StoreSet>) -> i32 {
        let present = match set {
            Some(set) => set.replicas,
            // While the StatefulSet is being replaced, only its orphaned pods show how many there were.
            None => self.pods.keys().next_back().map_or(0, |ordinal| ordinal + 1),
        };
        let highest_needed = (spec.replicas..present).rfind(|ordinal| !self.may_remove(*ordinal));
        highest_needed.map_or(spec.replicas, |ordinal| ordinal + 1)
    }

    /// The store that the operator asks to hand over next. It asks surplus stores and those whose claim is being
    /// deleted. It asks one at a time, so that no two rely on each other's copy. `pods` has the ordinals of all pods,
    /// including terminating ones.
    pub fn next_to_hand_over(&self, pods: impl Iterator<Item = i32>) -> Option<i32> {
        pods.filter(|ordinal| self.will_lose_volume(*ordinal)).max().filter(|ordinal| self.has_successor(*ordinal))
    }

    /// Whether the mesh will lose the copy on this store's volume, because the claim is being deleted or because the
    /// store is surplus. The claim of a surplus store stays, but no node serves its data after the scale-down.
    fn will_lose_volume(&self, ordinal: i32) -> bool {
        self.is_claim_deleted(ordinal) || ordinal >= self.wanted()
    }

    /// Whether the scale-down may remove this surplus store.
    fn may_remove(&self, ordinal: i32) -> bool {
        let pod = self.pods.get(&ordinal);
        match pod.filter(|pod| pod.is_running()) {
            // The store has reported that all its data is on other volumes.
            Some(pod) if pod.handover == Handover::Done => self.has_successor(ordinal),
            // A store of an earlier release cannot report a handover, so waiting for one would block the scale-down for
            // ever. Such a store may be removed only while its claim stays, because the claim keeps its data.
            Some(pod) if pod.handover == Handover::Unsupported => {
                !self.is_claim_deleted(ordinal) && self.has_successor(ordinal)
            }
            // The store is running, and has not finished its handover.
            Some(_) => false,
            // The pod is missing or not running, so it cannot hand over. The user has also deleted its claim, which the
            // operator takes as consent to lose the data.
            None if self.is_claim_deleted(ordinal) => true,
            // The pod is missing or not running, and its claim stays. The store may be removed only if it cannot have
            // any document.
            None => {
                let may_have_data = self.claims.get(&ordinal).is_some_and(|claim| claim.may_have_data);
                !may_have_data && pod.is_none_or(|pod| !pod.has_joined)
            }
        }
    }

    /// Whether any one store may be evicted without losing a document.
    pub fn may_evict(&self) -> bool {
        self.pods.keys().all(|ordinal| self.may_restart(*ordinal))
    }

    /// Whether the pod of this store may be replaced without losing a document.
    fn may_restart(&self, ordinal: i32) -> bool {
        if !self.is_claim_deleted(ordinal) {
            // The new pod gets the same volume.
            return true;
        }
        // Kubernetes deletes the claim as soon as the pod is gone. So this store must first hand over its data, and it
        // needs a successor.
        self.pods.get(&ordinal).is_none_or(|pod| pod.handover == Handover::Done && self.has_successor(ordinal))
    }
}

/// Whether a claim without data must be recreated to fit `spec`. Such a claim is not bound, so Kubernetes cannot resize
/// it, and its storage class is immutable. `template` is the claim template of the current StatefulSet.
fn is_stale(claim: &StoreClaim, spec: &PersistenceSpec, template: Option<&StoreClaim>) -> bool {
    let has_size_changed = template.is_some_and(|template| template.compare_size(spec).is_ne());
    // A claim that is larger than the spec is normally good enough. But if the template differs from the spec, the user
    // has just changed the size. The claim must then match the spec exactly, so that a reduction takes effect too.
    let size = claim.compare_size(spec);
    let has_wrong_size = if has_size_changed { size.is_ne() } else { size.is_lt() };
    // A spec without a storage class accepts any, because the claim may have got the cluster's default class. If the
    // user has just removed the class from the spec, the old template still names it. A claim of that class is stale.
    let has_former_class =
        template.is_some_and(|template| template.class != spec.storage_class_name && template.class == claim.class);
    has_wrong_size || claim.has_other_class(spec) || has_former_class
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mesh::stores::tests::stores;

    fn plan(stores: &Stores) -> StorePlan {
        stores.plan(stores.written.set.as_ref())
    }

    fn names(claims: &[StoreClaim]) -> Vec<&str> {
        claims.iter().map(|claim| claim.name.as_str()).collect()
    }

    #[test]
    fn store_may_take_the_size_of_the_spec_or_of_its_larger_volume() {
        let mut stores = stores("{replicas: 3, size: 2Ki}", 2);
        stores.claim(0).capacity = Some("2049".into());
        stores.claim(1).capacity = Some("2047".into());
        assert_eq!(Vec::from_iter(stores.claim_sizes().into_values()), [2049, 2048, 2048]);
    }

    #[test]
    fn surplus_stores_go_one_by_one_after_their_handover() {
        let mut stores = stores("{replicas: 1}", 3);
        assert_eq!(stores.next_to_hand_over(0..3), Some(2));
        assert_eq!((plan(&stores).replicas, stores.plan(None).replicas), (3, 3));
        stores.pod(2).handover = Handover::Done;
        assert_eq!(plan(&stores).replicas, 2);
        stores.pod(1).handover = Handover::Unsupported;
        assert_eq!(plan(&stores).replicas, 1);
        stores.pod(0).is_synced = false;
        assert_eq!(plan(&stores).replicas, 3, "no store that stays has the documents");
    }

    #[test]
    fn surplus_store_whose_claim_is_deleted_goes_only_after_a_confirmed_handover() {
        for (handover, replicas) in [(Handover::Unsupported, 2), (Handover::Unknown, 2), (Handover::Done, 1)] {
            let mut stores = stores("{replicas: 1}", 2);
            stores.claim(1).is_deleted = true;
            stores.pod(1).handover = handover.clone();
            assert_eq!(plan(&stores).replicas, replicas, "{handover:?}");
        }
    }

    #[test]
    fn surplus_store_that_does_not_run_stays_while_its_claim_may_have_data() {
        let mut stores = stores("{replicas: 1}", 3);
        stores.unbind(2);
        stores.pods.remove(&1);
        assert_eq!(plan(&stores).replicas, 2);
        stores.claim(1).is_deleted = true;
        assert_eq!(plan(&stores).replicas, 1);
    }

    #[test]
    fn update_spares_a_store_whose_claim_is_deleted_until_another_has_its_data() {
        let mut stores = stores("{}", 2);
        stores.claim(0).is_deleted = true;
        assert_eq!((plan(&stores).partition, stores.next_to_hand_over(0..2)), (1, Some(0)));
        stores.pod(0).handover = Handover::Done;
        assert_eq!(plan(&stores).partition, 0);
        stores.claim(1).is_deleted = true;
        stores.pod(1).handover = Handover::Done;
        assert_eq!(plan(&stores).partition, 2, "each relies on the other");
    }

    #[test]
    fn no_store_is_evicted_while_a_deleted_claim_may_have_the_only_copy() {
        let handovers = [Handover::Unknown, Handover::Unsupported, Handover::Waiting(String::new()), Handover::Done];
        for replicas in [1, 2] {
            for handover in &handovers {
                let mut stores = stores(&format!("{{replicas: {replicas}}}"), replicas);
                stores.pod(0).handover = handover.clone();
                assert!(stores.may_evict());
                stores.claim(0).is_deleted = true;
                let has_copy = replicas == 2 && *handover == Handover::Done;
                assert_eq!(stores.may_evict(), has_copy, "{replicas} stores, {handover:?}");
            }
        }
    }

    #[test]
    fn stores_whose_claims_are_all_deleted_are_not_called_safe_to_delete() {
        let mut stores = stores("{replicas: 3}", 3);
        for ordinal in 0..3 {
            stores.pod(ordinal).handover = Handover::Done;
            stores.claim(ordinal).is_deleted = true;
        }
        let advice = |stores: &Stores| stores.problem(1).unwrap().1;
        assert!(advice(&stores).contains("do not delete the pod") && stores.next_to_hand_over(0..3).is_none());
        stores.claim(2).is_deleted = false;
        assert!(advice(&stores).ends_with("so delete the pod") && stores.next_to_hand_over(0..3) == Some(1));
    }

    #[test]
    fn only_claims_without_data_are_replaced() {
        for (spec, replaces_set, stale, small) in [
            ("{size: 1024Mi}", false, vec![], vec![]),
            ("{size: 2Gi}", true, vec!["data-1"], vec!["data-0"]),
            ("{size: 512Mi}", true, vec!["data-1"], vec![]),
            ("{storageClassName: fast}", true, vec!["data-1"], vec![]),
        ] {
            let mut stores = stores(spec, 2);
            stores.unbind(1);
            let plan = plan(&stores);
            let found = (plan.replaces_set, names(&plan.stale_claims), names(&plan.claims_to_expand));
            assert_eq!(found, (replaces_set, stale, small), "{spec}");
        }
    }

    #[test]
    fn request_that_was_mistyped_is_lowered_while_it_stays_above_the_capacity() {
        for (size, small) in [("100Gi", vec!["data-0"]), ("1Gi", vec![])] {
            let mut stores = stores(&format!("{{replicas: 1, size: {size}}}"), 1);
            stores.claim(0).request = "100Ti".into();
            assert_eq!(names(&plan(&stores).claims_to_expand), small, "{size}");
        }
    }

    #[test]
    fn claim_of_a_class_that_the_spec_no_longer_names_is_replaced() {
        let mut stores = stores("{}", 1);
        stores.unbind(0);
        stores.claim(0).class = Some("typo".into());
        assert_eq!(names(&plan(&stores).stale_claims), [""; 0], "it may be the default class");
        stores.written.set.as_mut().unwrap().template.class = Some("typo".into());
        assert_eq!(names(&plan(&stores).stale_claims), ["data-0"]);
    }
}
