//! What a node sends a neighbour, so that both know which documents flow between them.

use super::scope::Names;
use crate::base::ids::OTHER;
use crate::policies::access::{Permission, Permissions};
use crate::policies::hold::Hold;
use std::sync::Arc;

/// The terms of one node for one neighbour.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Terms {
    /// What the neighbour may read and write.
    pub permissions: Permissions,
    /// What the node holds. It is the same as long as the process runs.
    pub hold: Arc<Hold>,
    /// Whether it also offers other documents: those that it held before.
    pub has_leftovers: bool,
}

/// What a neighbour holds, and what it may do at this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Access(pub(super) Arc<[Terms; 2]>);

impl Access {
    /// From the terms of this node and those of the neighbour.
    pub fn new(ours: Terms, theirs: Terms) -> Self {
        Self(Arc::new([ours, theirs]))
    }

    /// What the neighbour holds.
    pub fn hold(&self) -> &Hold {
        &self.0[1].hold
    }

    /// Whether neither node holds a part, and no single partition is permitted.
    pub fn is_plain(&self) -> bool {
        self.0.iter().all(Terms::are_plain)
    }

    /// Whether the neighbour holds a partition.
    pub fn holds(&self, collection: &str, partition: &str) -> bool {
        self.hold().has_in(collection, partition)
    }

    /// Whether the neighbour lets this node neither read nor write a partition.
    pub fn is_denied(&self, collection: &str, partition: &str) -> bool {
        self.0[1].permissions.at(collection, partition) == Permission::NONE
    }

    /// The same for the partitions that its terms do not name.
    pub fn is_denied_by_default(&self, collection: &str) -> bool {
        self.is_denied(collection, OTHER)
    }

    /// What the neighbour may do in a partition: nothing, unless it holds that or may have leftovers there.
    pub fn at(&self, collection: &str, partition: &str) -> Permission {
        if self.0[1].has_leftovers || self.holds(collection, partition) {
            self.0[0].permissions.at(collection, partition)
        } else {
            Permission::NONE
        }
    }
}

impl From<Permissions> for Terms {
    /// Those of a node that holds everything.
    fn from(permissions: Permissions) -> Self {
        Self { permissions, hold: Arc::default(), has_leftovers: false }
    }
}

impl Terms {
    /// Whether they name no partition and hold everything, so that every release understands them.
    pub(crate) fn are_plain(&self) -> bool {
        self.hold.is_all() && self.permissions.partitions().next().is_none()
    }

    /// Whether a partition of a collection flows from the node with these terms to that with `theirs`.
    pub(super) fn flow_to(&self, theirs: &Self, collection: &str, partition: &str) -> bool {
        self.permissions.at(collection, partition).read
            && theirs.permissions.at(collection, partition).write
            && (self.has_leftovers || self.hold.has_in(collection, partition))
            && theirs.hold.has_in(collection, partition)
    }

    /// Whether the node with these terms may ask that with `theirs` to confirm rows of a partition, which it may only read
    /// there. Their content never flows. That applies to its leftovers, and with `is_held` also to the rows that it holds.
    pub(super) fn check_at(&self, theirs: &Self, collection: &str, partition: &str, is_held: bool) -> bool {
        let permitted = theirs.permissions.at(collection, partition);
        (if self.hold.has_in(collection, partition) { is_held } else { self.has_leftovers })
            && theirs.hold.has_in(collection, partition)
            && self.permissions.at(collection, partition).read
            && permitted.read
            && !permitted.write
    }

    pub(super) fn add_names<'a>(&'a self, names: &mut Names<'a>) {
        let tables = [(OTHER, &self.permissions)].into_iter().chain(self.permissions.partitions());
        let permitted = tables.flat_map(|(partition, table)| {
            table.named().map(|(collection, _)| collection).chain([OTHER]).map(move |name| (name, partition))
        });
        for (collection, partition) in permitted.chain(self.hold.pairs()) {
            names.collections.insert(collection);
            names.partitions.insert(partition);
        }
    }
}
