//! Access policy: which peers may read and write which collections.
//!
//! A line of a policy file has the form `collection right peer`. The right is `read`, `write` or `both`; the peer is an
//! endpoint id, `*` for everybody, `nobody`, or a place: `hub`, `site:NAME`, `site:*` or `own-site`. Commas separate
//! several collections. Default: deny.
//!
//! Reading and writing are decided separately. If lines name the collection for this right, they decide, in any order;
//! otherwise the lines of the collection `*` do. So a named collection is open only to the peers named with it.
//!
//! `collection:partition` grants one [partition](crate::hold), and names the collection. `$site` is the peer's site.
//!
//! [`AccessPolicy`] holds these rules. [`Permissions`] is their result for one peer, which neighbours send each other.

mod border;
mod parse;
mod rights;
mod visibility;

use crate::base::ids::{OTHER, POLICY_COLLECTION, PeerId};
use std::collections::{BTreeMap, BTreeSet};

pub use border::{Border, MAX_LISTED, NotPermitted, ORDER_COLLECTIONS, Origin, Place};
pub use parse::{AccessPolicyError, AccessPolicyWarning, MAX_COLLECTIONS, MAX_LINES, MAX_PARTITIONS};
use rights::Restriction;
pub use rights::{Rights, SiteRules};
pub use visibility::Visibility;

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

/// In a rule, the partition with the name of the peer's site.
const SITE: &str = "$site";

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
    /// Further peers for single partitions. Their collections are among `named`.
    partitions: BTreeMap<Box<str>, Self>,
}

impl Rules {
    const ALL: Self = Self { named: BTreeMap::new(), rest: Peers::All, partitions: BTreeMap::new() };

    /// Whether the peer with these names has the right in `collection`, by the lines for all of it or for `partitions`.
    fn grant(&self, names: &[PeerName], collection: &str, partitions: &[&str]) -> bool {
        let is_named = self.named.contains_key(collection);
        self.lists_peer(names, collection, is_named)
            || partitions
                .iter()
                .filter_map(|partition| self.partitions.get(*partition))
                .any(|rules| rules.lists_peer(names, collection, is_named))
    }

    /// Whether these lines list a peer with `names` for `collection`. If the policy names the collection, the lines for
    /// all other collections do not apply to it.
    fn lists_peer(&self, names: &[PeerName], collection: &str, is_named: bool) -> bool {
        let peers = if is_named { self.named.get(collection) } else { Some(&self.rest) };
        peers.is_some_and(|peers| peers.has(names))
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
            Origin::OwnSite | Origin::RestrictedPod(_) => (border.place.clone(), Some(PeerName::OwnSite)),
            Origin::Other { place, .. } => (Some(place.clone()), None),
        };
        let site = match &place {
            Some(Place::Site(name)) => Some(&**name),
            Some(Place::Hub) | None => None,
        };
        let any_site = site.map(|_| PeerName::AnySite);
        // A site of that name does not own what is for everybody.
        let site = site.filter(|name| *name != peat_names::command::EVERYBODY);
        let names = [Some(PeerName::Id(*peer)), place.clone().map(PeerName::Place), any_site, own_site];
        let names: Vec<PeerName> = names.into_iter().flatten().collect();
        let restriction = match origin {
            Origin::Other { place: Place::Site(name), rights } => Restriction::new(&border.rules, name, rights),
            Origin::RestrictedPod(rights) => Some(Restriction::of_pod(rights)),
            Origin::Other { place: Place::Hub, .. } | Origin::OwnSite => None,
        };
        let table = |partitions: &[&str]| {
            let named = self.read.named.keys().chain(self.write.named.keys()).map(|name| &**name);
            let named = named.chain([POLICY_COLLECTION]).map(|name| (name, self.permission(&names, name, partitions)));
            let granted = border.restrict(Permissions::new(self.permission(&names, OTHER, partitions), named), origin);
            restriction.as_ref().map(|it| it.apply(&granted, partitions.first().copied())).unwrap_or(granted)
        };
        let partitions = self.read.partitions.keys().chain(self.write.partitions.keys());
        let partitions = partitions.filter_map(|name| if &**name == SITE { site } else { Some(&**name) });
        let partitions = partitions.chain(restriction.iter().flat_map(Restriction::partitions));
        let all = table(&[]).with_partitions(partitions.map(|name| (name, table(&rule_names(name, site)))));
        if exceeds_frame_limits(&all) {
            return Permissions::NONE;
        }
        all
    }

    /// What this policy grants a peer with `names` in `collection`, by the rules for `partitions`.
    fn permission(&self, names: &[PeerName], collection: &str, partitions: &[&str]) -> Permission {
        if collection == POLICY_COLLECTION {
            // All nodes need the same policies, so every peer reads them, and a partition gives no right to write them.
            return Permission { read: true, write: self.write.grant(names, collection, &[]) };
        }
        Permission {
            read: self.read.grant(names, collection, partitions),
            write: self.write.grant(names, collection, partitions),
        }
    }

    /// Number of collections that the rules name.
    pub fn collections(&self) -> usize {
        self.read.named.keys().chain(self.write.named.keys()).collect::<BTreeSet<_>>().len()
    }
}

/// The names under which the policy has rules for `partition`. The partition of the peer's own `site` also has those
/// for [`SITE`].
fn rule_names<'a>(partition: &'a str, site: Option<&str>) -> [&'a str; 2] {
    if Some(partition) == site { [partition, SITE] } else { [partition; 2] }
}

/// Whether a peer would refuse the frame with these permissions. That takes a policy file, lists and rights that are
/// all near their limits.
fn exceeds_frame_limits(all: &Permissions) -> bool {
    all.partitions.len() > MAX_PARTITIONS
        || all.partitions.values().chain([all]).any(|table| table.named.len() > MAX_NAMED)
}

/// Access of one peer to each collection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Permissions {
    rest: Permission,
    /// Only entries that differ from `rest`, so that equal permissions are equal values.
    named: BTreeMap<Box<str>, Permission>,
    /// The partitions in which the peer may do more.
    partitions: BTreeMap<Box<str>, Self>,
}

impl Permissions {
    /// Read and write for all collections.
    pub const ALL: Self = Self { rest: Permission::ALL, named: BTreeMap::new(), partitions: BTreeMap::new() };
    /// No access to any collection.
    pub const NONE: Self = Self { rest: Permission::NONE, named: BTreeMap::new(), partitions: BTreeMap::new() };

    /// `rest` applies to all collections that are not in `named`. Of duplicate names the last one counts.
    pub fn new<'a>(rest: Permission, named: impl IntoIterator<Item = (&'a str, Permission)>) -> Self {
        let mut named: BTreeMap<Box<str>, Permission> =
            named.into_iter().map(|(name, permission)| (name.into(), permission)).collect();
        named.retain(|_, permission| *permission != rest);
        Self { rest, named, partitions: BTreeMap::new() }
    }

    /// These permissions, with others in `partitions` and in no further ones.
    #[must_use]
    pub fn with_partitions<'a>(self, partitions: impl IntoIterator<Item = (&'a str, Self)>) -> Self {
        let whole = Self { partitions: BTreeMap::new(), ..self };
        let differing = partitions.into_iter().filter(|(_, own)| *own != whole);
        Self { partitions: differing.map(|(name, own)| (name.into(), own)).collect(), ..whole }
    }

    /// Access to one partition of `collection`.
    pub fn at(&self, collection: &str, partition: &str) -> Permission {
        self.partitions.get(partition).unwrap_or(self).of(collection)
    }

    /// Partitions with permissions of their own.
    pub fn partitions(&self) -> impl Iterator<Item = (&str, &Self)> {
        self.partitions.iter().map(|(name, own)| (&**name, own))
    }

    /// Access to all of `collection`.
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
