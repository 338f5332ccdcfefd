//! Decides how far the stores may follow the spec now, so that no step stops the last store that has a document.

use super::stores::{Handover, StoreClaim, StoreSet, Stores};

/// The next step from what runs towards the spec.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StorePlan {
    /// The number of pods. It is above the spec while a surplus store has data that the others lack.
    pub replicas: i32,
    /// Pods with lower ordinals are not updated, because one of them would lose its volume by that.
    pub partition: i32,
    /// Whether the StatefulSet must be created again, because its template of claims cannot change. Its pods go on.
    pub replaces_set: bool,
    /// Claims without data that do not fit the spec. They are deleted while no StatefulSet would create them again.
    pub stale_claims: Vec<StoreClaim>,
    /// Claims whose volumes are to grow to the size of the spec, and that request another one.
    pub small_claims: Vec<StoreClaim>,
}

impl Stores {
    /// The next step. `set`: the StatefulSet as it is now.
    pub fn plan(&self, set: Option<&StoreSet>) -> StorePlan {
        let Some(spec) = &self.spec else { return StorePlan::default() };
        let highest_pod = self.pods.keys().next_back().map_or(0, |ordinal| ordinal + 1);
        let mut surplus = spec.replicas..set.map_or(highest_pod, |set| set.replicas);
        let replicas = surplus.rfind(|ordinal| !self.may_remove(*ordinal)).map_or(spec.replicas, |ordinal| ordinal + 1);
        let partition = (0..replicas).rfind(|ordinal| !self.may_restart(*ordinal)).map_or(0, |ordinal| ordinal + 1);
        let template = set.map(|set| &set.template);
        let former_class = template.map(|template| &template.class).filter(|class| **class != spec.storage_class_name);
        let is_resized = template.is_some_and(|template| template.compare_size(spec).is_ne());
        let replaces_set = former_class.is_some() || is_resized || set.is_some_and(|set| set.is_deleted);
        let is_stale = |claim: &StoreClaim| {
            let is_resized =
                if is_resized { claim.compare_size(spec).is_ne() } else { claim.compare_size(spec).is_lt() };
            is_resized || claim.has_other_class(spec) || former_class == Some(&claim.class)
        };
        let kept = self.claims.iter().filter(|(_, claim)| !claim.is_deleted);
        let empty = kept.clone().filter(|(_, claim)| !claim.may_have_data && (replaces_set || set.is_none()));
        let bound = kept.filter(|(ordinal, claim)| **ordinal < spec.replicas && claim.capacity.is_some());
        StorePlan {
            replicas,
            partition,
            replaces_set,
            stale_claims: empty.map(|(_, claim)| claim).filter(|claim| is_stale(claim)).cloned().collect(),
            small_claims: bound.map(|(_, it)| it).filter(|claim| claim.must_resize(spec)).cloned().collect(),
        }
    }

    /// Which store is to hand its data to others. Those that will lose their volumes are asked one after the other, so
    /// that no two rely on each other. `pods`: the ordinals of all pods, also of those that stop.
    pub fn next_to_hand_over(&self, pods: impl Iterator<Item = i32>) -> Option<i32> {
        let goes = |ordinal: &i32| self.is_claim_deleted(*ordinal) || *ordinal >= self.wanted();
        pods.filter(goes).max().filter(|ordinal| self.has_successor(*ordinal))
    }

    /// Whether a surplus store may go. Deleting the claim of one that does not run gives up its data.
    fn may_remove(&self, ordinal: i32) -> bool {
        let pod = self.pods.get(&ordinal);
        match pod.filter(|pod| pod.is_running()) {
            Some(pod) => matches!(pod.handover, Handover::Done | Handover::Unsupported) && self.has_successor(ordinal),
            None if self.is_claim_deleted(ordinal) => true,
            None => {
                let may_have_data = self.claims.get(&ordinal).is_some_and(|claim| claim.may_have_data);
                !may_have_data && pod.is_none_or(|pod| !pod.has_joined)
            }
        }
    }

    /// Whether a new pod of this store would have its data, or another store has.
    fn may_restart(&self, ordinal: i32) -> bool {
        let doomed = if self.is_claim_deleted(ordinal) { self.pods.get(&ordinal) } else { None };
        doomed.is_none_or(|pod| pod.handover == Handover::Done && self.has_successor(ordinal))
    }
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
            let found = (plan.replaces_set, names(&plan.stale_claims), names(&plan.small_claims));
            assert_eq!(found, (replaces_set, stale, small), "{spec}");
        }
    }

    #[test]
    fn request_that_was_mistyped_is_lowered_while_it_stays_above_the_capacity() {
        for (size, small) in [("100Gi", vec!["data-0"]), ("1Gi", vec![])] {
            let mut stores = stores(&format!("{{replicas: 1, size: {size}}}"), 1);
            stores.claim(0).request = "100Ti".into();
            assert_eq!(names(&plan(&stores).small_claims), small, "{size}");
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
