//! Which documents are replicated between this node and one neighbour, and in which direction.
//!
//! A document flows to a neighbour that holds it, may read it here, and lets this node write it there; and likewise back.
//! Those that flow both ways are *shared* and compared by digests. Those that flow one way are acknowledged by their
//! receiver: see [`super::one_way`]. Both sides derive the same sets once they know each other's [`Terms`].

use super::scope::{KeyBits, Names, Scope, Sketch};
use super::terms::{Access, Terms};
use crate::base::ids::Key;
use crate::policies::access::Permissions;
use std::sync::Arc;

/// The documents that flow on one link.
#[derive(Debug)]
pub(crate) struct Flow {
    /// Those of this node, and those of the neighbour as far as it has sent them.
    terms: Arc<[Terms; 2]>,
    is_all: bool,
    is_plain: bool,
    covers: bool,
    shared: Scope,
    outbound: Scope,
    inbound: Scope,
    /// What is shared or outbound, and what is shared or inbound.
    sent: Scope,
    received: Scope,
    sketch_of_sent: Sketch,
    /// What is outbound or [checked](Terms::check_at) by this node, and what is inbound or checked by the neighbour.
    probed: [Scope; 2],
    /// What the neighbour can confirm to this node, and what this node can confirm to the neighbour.
    confirmable: [Scope; 2],
}

impl Flow {
    /// `has_receipts`: whether the neighbour has [`Capability::Receipts`](crate::capability::Capability::Receipts).
    pub(crate) fn new(ours: Terms, theirs: Terms, has_receipts: bool) -> Self {
        let mut names = Names::default();
        [&ours, &theirs].into_iter().for_each(|terms| terms.add_names(&mut names));
        let [shared, outbound, inbound] = [(true, true), (true, false), (false, true)].map(|directions| {
            Scope::new(&names, |name, partition| {
                (ours.flow_to(&theirs, name, partition), theirs.flow_to(&ours, name, partition)) == directions
            })
        });
        let sent = shared.union(&outbound, &names);
        let received = shared.union(&inbound, &names);
        let probed = [(&outbound, &ours, &theirs), (&inbound, &theirs, &ours)].map(|(one_way, from, to)| {
            one_way.union(&Scope::new(&names, |name, partition| from.check_at(to, name, partition, false)), &names)
        });
        let confirmable = [(&sent, &ours, &theirs), (&received, &theirs, &ours)]
            .map(|(flowing, from, to)| flowing.union(&checked_scope(&names, from, to, has_receipts), &names));
        let is_plain = ours.are_plain() && theirs.are_plain();
        let is_all = is_plain && ours.permissions == Permissions::ALL && theirs.permissions == Permissions::ALL;
        // A site that may have only its own partition holds no more than that, whatever it asks for.
        let is_confined = ours.hold.is_all() && !ours.are_plain();
        let covers = theirs.hold.covers(&ours.hold) && !is_confined;
        Self {
            terms: Arc::new([ours, theirs]),
            is_all,
            is_plain,
            covers,
            shared,
            outbound,
            inbound,
            sketch_of_sent: sent.sketch(),
            sent,
            received,
            probed,
            confirmable,
        }
    }

    /// Whether everything is shared, because both nodes hold it and no access policy restricts it.
    pub(crate) const fn is_all(&self) -> bool {
        self.is_all
    }

    /// Whether the terms of both nodes [are plain](Terms::are_plain).
    pub(crate) const fn is_plain(&self) -> bool {
        self.is_plain
    }

    /// Whether no access policy restricts it.
    pub(crate) fn is_unrestricted(&self) -> bool {
        self.ours().permissions == Permissions::ALL && self.theirs().permissions == Permissions::ALL
    }

    /// Whether the neighbour holds all that this node holds.
    pub(crate) const fn covers(&self) -> bool {
        self.covers
    }

    pub(crate) fn access(&self) -> Access {
        Access(Arc::clone(&self.terms))
    }

    pub(crate) fn ours(&self) -> &Terms {
        &self.terms[0]
    }

    pub(crate) fn theirs(&self) -> &Terms {
        &self.terms[1]
    }

    /// What both sides compare; none: everything.
    pub(crate) fn shared(&self) -> Option<&Scope> {
        (!self.is_all).then_some(&self.shared)
    }

    /// What flows to the neighbour only.
    pub(crate) const fn outbound(&self) -> &Scope {
        &self.outbound
    }

    /// What flows from the neighbour only.
    pub(crate) const fn inbound(&self) -> &Scope {
        &self.inbound
    }

    /// What this node asks the neighbour about: what is outbound, and leftovers that it may only read there.
    pub(crate) const fn probed_there(&self) -> &Scope {
        &self.probed[0]
    }

    /// What the neighbour asks this node about.
    pub(crate) const fn probed_here(&self) -> &Scope {
        &self.probed[1]
    }

    /// All that flows to the neighbour; none: everything.
    pub(crate) fn sent(&self) -> Option<&Scope> {
        (!self.is_all).then_some(&self.sent)
    }

    /// All that the neighbour can confirm: what flows to it, and what this node may only read there. None: everything.
    pub(crate) fn confirmable_there(&self) -> Option<&Scope> {
        (!self.is_all).then_some(&self.confirmable[0])
    }

    /// All that this node can confirm to the neighbour; none: everything.
    pub(crate) fn confirmable_here(&self) -> Option<&Scope> {
        (!self.is_all).then_some(&self.confirmable[1])
    }

    /// Whether the neighbour can confirm `key`.
    pub(crate) fn confirms(&self, key: &Key) -> bool {
        self.is_all || self.confirmable[0].has(key)
    }

    /// The scopes whose digests are compared.
    pub(crate) fn scopes(&self) -> impl Iterator<Item = &Scope> {
        let scopes = [&self.shared].into_iter().chain(&self.probed).chain(&self.confirmable);
        let in_use = if self.is_all { None } else { Some(scopes) };
        in_use.into_iter().flatten()
    }

    /// Whether `key` is sent to the neighbour.
    pub(crate) fn sends(&self, key: &Key) -> bool {
        self.is_all || self.sent.has(key)
    }

    /// Like [`Flow::sends`], and much faster if that is false.
    pub(crate) fn sends_with(&self, key: &Key, bits: KeyBits) -> bool {
        self.is_all || self.sketch_of_sent.may_have(bits) && self.sent.has(key)
    }

    /// Whether `key` is accepted and requested from the neighbour.
    pub(crate) fn receives(&self, key: &Key) -> bool {
        self.is_all || self.received.has(key)
    }

    /// Whether the neighbour may be asked to acknowledge `key`.
    pub(crate) fn may_ask(&self, key: &Key) -> bool {
        self.confirms(key) || self.probed_there().has(key)
    }

    /// Whether the neighbour may ask that of this node.
    pub(crate) fn may_answer(&self, key: &Key) -> bool {
        self.is_all || self.confirmable[1].has(key) || self.probed_here().has(key)
    }

    /// Whether the neighbour's copy of a leftover can replace that of this node. If it may not write it here, the document
    /// could never come back.
    pub(crate) fn may_take_over(&self, key: &Key) -> bool {
        self.ours().permissions.at(key.collection(), key.partition()).write
    }

    pub(crate) fn shares(&self, key: &Key) -> bool {
        self.is_all || self.shared.has(key)
    }

    /// Whether `key` flows to the neighbour only.
    pub(crate) fn sends_only(&self, key: &Key) -> bool {
        !self.is_all && self.outbound.has(key)
    }

    /// Whether `key` flows from the neighbour only.
    pub(crate) fn receives_only(&self, key: &Key) -> bool {
        !self.is_all && self.inbound.has(key)
    }

    /// Whether the neighbour holds `key` and may read it here, whatever it permits this node.
    pub(crate) fn may_read(&self, key: &Key) -> bool {
        self.is_all || self.ours().permissions.at(key.collection(), key.partition()).read && self.theirs().hold.has(key)
    }

    /// Whether the neighbour's changes of `key` are accepted.
    pub(crate) fn may_write(&self, key: &Key) -> bool {
        self.is_all || self.ours().permissions.at(key.collection(), key.partition()).write && self.ours().hold.has(key)
    }
}

/// The documents that `from` can have confirmed by `to` although they do not flow. That needs receipts.
fn checked_scope(names: &Names, from: &Terms, to: &Terms, has_receipts: bool) -> Scope {
    Scope::new(names, |name, partition| has_receipts && from.check_at(to, name, partition, true))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ids::Collection;
    use crate::policies::access::Permission;
    use crate::policies::hold::Hold;
    use crate::storage::ledger::Ledger;
    use crate::sync::digest::{Bucket, Index, Indexed};
    use rand::{Rng as _, SeedableRng as _};
    use rand_chacha::ChaCha8Rng;

    fn keys() -> Vec<Key> {
        let ids =
            |name| ["p", "p:1", "q:1", "r:1", "s"].map(|id| Key::new(&Collection::parse(name).unwrap(), id).unwrap());
        ["c", "d", "e"].map(ids).concat()
    }

    fn random_terms(rng: &mut ChaCha8Rng) -> Terms {
        let mut right = || Permission { read: rng.random_bool(0.8), write: rng.random_bool(0.8) };
        let mut table = || Permissions::new(right(), [("c", right())]);
        let permissions = table().with_partitions([("p", table())]);
        let entries = ["c", "d", "*:p", "*:q", "c:r", "d:p"].into_iter().filter(|_| rng.random_bool(0.3));
        Terms { permissions, hold: Hold::parse(entries).unwrap().into(), has_leftovers: rng.random() }
    }

    #[test]
    fn everything_is_shared_without_policies() {
        let flow = Flow::new(Permissions::ALL.into(), Permissions::ALL.into(), true);
        assert!(flow.is_all() && flow.covers() && flow.scopes().count() == 0);
        assert!(keys().iter().all(|key| flow.shares(key) && flow.sends(key) && !flow.sends_only(key)));
    }

    #[test]
    fn both_sides_derive_the_same_sets_and_their_trees_have_just_those_rows() {
        let (rng, mut index) = (&mut ChaCha8Rng::seed_from_u64(1), Index::new(Ledger::in_memory(), 1 << 24));
        for round in 0..300 {
            let (here, there) = (random_terms(rng), random_terms(rng));
            let (one, other) =
                (Flow::new(here.clone(), there.clone(), true), Flow::new(there.clone(), here.clone(), true));
            for key in &keys() {
                index.set(key, rng.random_bool(0.8).then_some(Indexed::of_version([round as u8; 16])));
                assert_eq!(one.sends(key), here.flow_to(&there, key.collection(), key.partition()));
                assert_eq!((one.sends(key), one.receives(key)), (other.receives(key), other.sends(key)));
                assert_eq!(one.shares(key), one.sends(key) && one.receives(key));
                assert_eq!(one.sends_only(key), one.sends(key) && !one.receives(key));
            }
            assert_eq!((one.shared(), one.outbound()), (other.shared(), other.inbound()));
            assert_eq!(one.confirmable_there(), other.confirmable_here());
            for scope in one.scopes().chain(one.sent()) {
                let mut only = Index::new(Ledger::in_memory(), 0);
                keys().iter().filter(|key| scope.has(key)).for_each(|key| _ = only.set(key, index.get(key)));
                let only = only.view(None);
                let view = index.view(Some(scope));
                assert_eq!((view.root(), view.count(Bucket::ROOT)), (only.root(), only.count(Bucket::ROOT)));
                assert_eq!(view.children(Bucket::ROOT), only.children(Bucket::ROOT));
                assert!(view.members(Bucket::ROOT, None).eq(only.members(Bucket::ROOT, None)));
            }
            index.drop_unused_parts(|| one.scopes());
        }
    }
}
