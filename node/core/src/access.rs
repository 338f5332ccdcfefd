//! Access policy: which peers may read and write which collections.
//!
//! A line of a policy file has the form `collection right peer`. The right is `read`, `write` or `both`; the peer is an
//! endpoint id, `*` for everybody, `nobody`, or a place: `hub`, `site:NAME`, `site:*` or `own-site`. Commas separate
//! several collections. Default: deny.
//!
//! Reading and writing are decided separately. If lines name the collection for this right, they decide, in any order;
//! otherwise the lines of the collection `*` do. So a named collection is open only to the peers named with it.
//!
//! [`AccessPolicy`] holds these rules. [`Permissions`] is their result for one peer, which neighbours send each other.

mod border;
mod parse;

use crate::ids::{POLICY_COLLECTION, PeerId};
use std::collections::{BTreeMap, BTreeSet};

pub use border::{Border, MAX_LISTED, ORDER_COLLECTIONS, Origin, Place};
pub use parse::{AccessPolicyError, AccessPolicyWarning, MAX_COLLECTIONS, MAX_LINES};

/// Access to one collection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Permission {
    /// Whether the peer may receive its documents.
    pub read: bool,
    /// Whether changes by the peer are accepted.
    pub write: bool,
}

impl Permission {
    /// Read and write.
    pub const ALL: Self = Self { read: true, write: true };
    /// No access.
    pub const NONE: Self = Self { read: false, write: false };
}

/// Most collections that [`Permissions`] name: those of a policy file, and those of a [`Border`].
pub const MAX_NAMED: usize = MAX_COLLECTIONS + ORDER_COLLECTIONS.len() + 2 * MAX_LISTED;

/// A name by which a rule may refer to a peer.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum PeerName {
    Id(PeerId),
    Place(Place),
    AnySite,
    OwnSite,
}

/// The peers that have one right.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Peers {
    All,
    Only(BTreeSet<PeerName>),
}

impl Peers {
    fn has(&self, names: &[PeerName]) -> bool {
        match self {
            Self::All => true,
            Self::Only(peers) => names.iter().any(|name| peers.contains(name)),
        }
    }
}

/// The peers that have one right, by collection.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Rules {
    named: BTreeMap<Box<str>, Peers>,
    rest: Peers,
}

impl Rules {
    const ALL: Self = Self { named: BTreeMap::new(), rest: Peers::All };

    fn of(&self, collection: &str) -> &Peers {
        self.named.get(collection).unwrap_or(&self.rest)
    }
}

/// The rules of a policy file. [`AccessPolicy::default`] allows everything.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AccessPolicy {
    read: Rules,
    write: Rules,
}

impl Default for AccessPolicy {
    fn default() -> Self {
        Self { read: Rules::ALL, write: Rules::ALL }
    }
}

impl AccessPolicy {
    /// The permissions of `peer` in a mesh without sites.
    pub fn permissions(&self, peer: &PeerId) -> Permissions {
        self.permissions_at(&Border::default(), peer, &Origin::OwnSite)
    }

    /// The permissions of `peer`. Every peer may read the [deletion and expiry policies](crate::policy).
    pub fn permissions_at(&self, border: &Border, peer: &PeerId, origin: &Origin) -> Permissions {
        let (place, own_site) = match origin {
            Origin::OwnSite => (border.place.clone(), Some(PeerName::OwnSite)),
            Origin::Other { place, .. } => (Some(place.clone()), None),
        };
        let any_site = matches!(place, Some(Place::Site(_))).then_some(PeerName::AnySite);
        let names = [Some(PeerName::Id(*peer)), place.map(PeerName::Place), any_site, own_site];
        let names: Vec<PeerName> = names.into_iter().flatten().collect();
        let of = |read: &Peers, write: &Peers| Permission { read: read.has(&names), write: write.has(&names) };
        let named = self.read.named.keys().chain(self.write.named.keys()).map(|name| &**name);
        let named = named.map(|name| (name, of(self.read.of(name), self.write.of(name))));
        let policies = of(&Peers::All, self.write.of(POLICY_COLLECTION));
        let rest = of(&self.read.rest, &self.write.rest);
        border.restrict(Permissions::new(rest, named.chain([(POLICY_COLLECTION, policies)])), origin)
    }

    /// Number of collections that the rules name.
    pub fn collections(&self) -> usize {
        self.read.named.keys().chain(self.write.named.keys()).collect::<BTreeSet<_>>().len()
    }
}

/// Access of one peer to each collection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Permissions {
    rest: Permission,
    /// Only entries that differ from `rest`, so that equal permissions are equal values.
    named: BTreeMap<Box<str>, Permission>,
}

impl Permissions {
    /// Read and write for all collections.
    pub const ALL: Self = Self { rest: Permission::ALL, named: BTreeMap::new() };
    /// No access to any collection.
    pub const NONE: Self = Self { rest: Permission::NONE, named: BTreeMap::new() };

    /// `rest` applies to all collections that are not in `named`. Of duplicate names the last one counts.
    pub fn new<'a>(rest: Permission, named: impl IntoIterator<Item = (&'a str, Permission)>) -> Self {
        let mut named: BTreeMap<Box<str>, Permission> =
            named.into_iter().map(|(name, permission)| (name.into(), permission)).collect();
        named.retain(|_, permission| *permission != rest);
        Self { rest, named }
    }

    /// Access to `collection`.
    pub fn of(&self, collection: &str) -> Permission {
        self.named.get(collection).copied().unwrap_or(self.rest)
    }

    /// Access to collections without an entry of their own.
    pub const fn rest(&self) -> Permission {
        self.rest
    }

    /// Collections with an entry of their own.
    pub fn named(&self) -> impl Iterator<Item = (&str, Permission)> {
        self.named.iter().map(|(name, permission)| (&**name, *permission))
    }
}

#[cfg(test)]
mod tests;
