//! Where peers are in a mesh of a hub and its sites, and which collections pass between these.

use super::rights::{Restriction, Rights, SiteRules};
use super::{Permission, Permissions};
use crate::base::ids::{Key, POLICY_COLLECTION};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Collections that only the hub writes, and sites that may order. Agents execute the first two.
pub const ORDER_COLLECTIONS: [&str; 3] = ["commands", "desired", POLICY_COLLECTION];

/// Most collections in each list of a [`Border`].
pub const MAX_LISTED: usize = 32;

/// The hub, or one of its sites.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Place {
    /// The cluster that admits the sites.
    Hub,
    /// The cluster or machine with this name.
    Site(Box<str>),
}

/// Where a peer is, as its certificates prove.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Origin {
    /// In the same cluster as this node, or in its mesh with a shared key.
    #[default]
    OwnSite,
    /// In the same cluster, in a pod that has only these rights.
    RestrictedPod(Arc<Rights>),
    /// Elsewhere.
    Other {
        /// Where.
        place: Place,
        /// What its certificate grants.
        rights: Arc<Rights>,
    },
}

/// Where this node is, and what it exchanges with other places. The default has no restrictions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Border {
    /// None: the mesh has no sites.
    pub place: Option<Place>,
    /// The collections that leave. None: all.
    pub send: Option<BTreeSet<String>>,
    /// The collections that enter. None: all.
    pub receive: Option<BTreeSet<String>>,
    /// The collections that never leave.
    pub local: BTreeSet<String>,
    /// What the hub says about all sites.
    pub rules: SiteRules,
    /// What the certificate of this site grants.
    pub rights: Rights,
    /// What this node may do within its cluster. None unless its pod is restricted.
    pub pod: Option<Arc<Rights>>,
    /// At the hub: how much its sites may store.
    pub budgets: crate::policies::site_budget::Limits,
}

/// A write that the peers of this pod, or the hub of this site, would never accept.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct NotPermitted(String);

impl Border {
    /// Whether `collection` leaves for other places.
    pub(crate) fn sends(&self, collection: &str) -> bool {
        collection == POLICY_COLLECTION
            || !self.local.contains(collection) && self.send.as_ref().is_none_or(|list| list.contains(collection))
    }

    /// Whether all collections leave.
    pub(crate) fn sends_all(&self) -> bool {
        self.send.is_none() && self.local.is_empty()
    }

    /// A hash of the collections that leave; 0 if all do.
    pub(crate) fn sent_hash(&self) -> u64 {
        let join = |list: &BTreeSet<String>| Vec::from_iter(list.iter().map(String::as_str)).join(",");
        let local = if self.local.is_empty() { String::new() } else { format!(":{}", join(&self.local)) };
        let hash = Sha256::digest(self.send.as_ref().map_or_else(|| "*".to_owned(), join) + &local);
        if self.sends_all() { 0 } else { hash.first_chunk().copied().map_or(0, u64::from_be_bytes) }
    }

    /// Refuses a write that the other pods would not accept, or the hub.
    pub(crate) fn check_write(&self, key: &Key) -> Result<(), NotPermitted> {
        self.check_write_of_pod(key)?;
        self.check_write_of_site(key)
    }

    fn check_write_of_pod(&self, key: &Key) -> Result<(), NotPermitted> {
        let (Some(rights), collection) = (&self.pod, key.collection()) else { return Ok(()) };
        let advice = if ORDER_COLLECTIONS.contains(&collection) && !rights.may_order {
            "set mayOrder in"
        } else if !Restriction::of_pod(rights).at(collection, Some(key.partition())).write {
            "add it to the list `write` of"
        } else {
            return Ok(());
        };
        Err(NotPermitted(format!(
            "this pod may not write this document of `{}`: {advice} its entry in spec.podRights of the PeatMesh",
            collection.escape_debug()
        )))
    }

    /// The hub has no say in what stays within the site.
    fn check_write_of_site(&self, key: &Key) -> Result<(), NotPermitted> {
        let (Some(Place::Site(site)), collection) = (&self.place, key.collection()) else { return Ok(()) };
        let restriction = if self.sends(collection) { Restriction::new(&self.rules, site, &self.rights) } else { None };
        let advice = match restriction {
            Some(_) if ORDER_COLLECTIONS.contains(&collection) && !self.rights.may_order => {
                "write it at the hub, or set spec.site.mayOrder in the site's PeatPeer".to_owned()
            }
            Some(restriction) if !restriction.at(collection, Some(key.partition())).write => {
                format!("begin its id with `{site}:`, or add it to spec.site.write in the site's PeatPeer")
            }
            Some(_) | None => return Ok(()),
        };
        Err(NotPermitted(format!(
            "the hub does not let site {site} write this document of `{}`: {advice}. If the collection is only for this \
             site, name it in spec.exchange.local or --local-collections",
            collection.escape_debug()
        )))
    }

    /// Takes from `granted` what may not pass between this node and a peer of `origin`.
    ///
    /// Collection policies decide about deletes, so all places need the same: the lists do not apply to them.
    pub(super) fn restrict(&self, granted: Permissions, origin: &Origin) -> Permissions {
        match origin {
            Origin::OwnSite => granted,
            // The lists are about other places.
            Origin::RestrictedPod(rights) => Self::default().restrict_by_lists(&granted, rights),
            Origin::Other { rights, .. } => self.restrict_by_lists(&granted, rights),
        }
    }

    /// Also takes the orders, unless `rights` allow them.
    fn restrict_by_lists(&self, granted: &Permissions, rights: &Rights) -> Permissions {
        let listed = [&self.send, &self.receive].into_iter().flatten().flat_map(|list| list.iter().take(MAX_LISTED));
        let listed = listed.chain(&self.local);
        let names = granted.named().map(|(name, _)| name).chain(ORDER_COLLECTIONS).chain(listed.map(String::as_str));
        let Permission { read, write } = granted.rest();
        let rest = Permission { read: read && self.send.is_none(), write: write && self.receive.is_none() };
        Permissions::new(rest, names.map(|name| (name, self.restrict_collection(name, granted, rights))))
    }

    /// What remains of the `granted` permission for the collection `name`. Only a peer that may give orders writes
    /// their collections. Policies pass any list, because all nodes need the same ones.
    fn restrict_collection(&self, name: &str, granted: &Permissions, rights: &Rights) -> Permission {
        let Permission { read, write } = granted.of(name);
        let is_trusted = rights.may_order || !ORDER_COLLECTIONS.contains(&name);
        let is_received = name == POLICY_COLLECTION || self.receive.as_ref().is_none_or(|list| list.contains(name));
        Permission { read: read && self.sends(name), write: write && is_trusted && is_received }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ids::PeerId;
    use crate::policies::access::AccessPolicy;

    const READ: Permission = Permission { read: true, write: false };
    const WRITE: Permission = Permission { read: false, write: true };

    fn site(name: &str, may_order: bool) -> Origin {
        Origin::Other { place: Place::Site(name.into()), rights: Rights { may_order, ..Rights::default() }.into() }
    }

    fn of(policy: &str, border: &Border, origin: &Origin, collection: &str) -> Permission {
        AccessPolicy::parse(policy).unwrap().permissions_at(border, &PeerId([1; 32]), origin).of(collection)
    }

    #[test]
    fn site_writes_orders_only_if_it_was_invited_to() {
        let border = Border::default();
        for collection in ORDER_COLLECTIONS {
            assert_eq!(of("* both *", &border, &site("tablet", false), collection), READ);
            assert_eq!(of("* both site:tablet", &border, &site("tablet", false), collection), READ);
            assert_eq!(of("* both *", &border, &site("tablet", true), collection), Permission::ALL);
        }
        assert_eq!(of("* both *", &border, &site("tablet", false), "command_results"), Permission::ALL);
    }

    #[test]
    fn lists_restrict_other_places_only() {
        let list = |name: &str| Some(BTreeSet::from([name.to_owned()]));
        let border =
            Border { place: Some(Place::Hub), send: list("charts"), receive: list("reports"), ..Border::default() };
        let ship = site("aurora", true);
        let rights = ["charts", "reports", "wages", POLICY_COLLECTION].map(|name| of("* both *", &border, &ship, name));
        assert_eq!(rights, [READ, WRITE, Permission::NONE, Permission::ALL]);
        assert_eq!(of("* both *", &border, &Origin::OwnSite, "wages"), Permission::ALL);
        assert_eq!(of("* both *\ncharts read nobody", &border, &ship, "charts"), Permission::NONE);
    }

    #[test]
    fn one_line_gives_each_site_its_partition() {
        let text = "*:$site both site:*\n*:all read site:*\nwages read hub\nlogs:$site write site:*\nlogs:old read *";
        let (policy, warnings) = AccessPolicy::parse_with_warnings(text).unwrap();
        let ship = policy.permissions_at(&Border::default(), &PeerId([1; 32]), &site("aurora", false));
        for (collection, partition, expected) in [
            ("reports", "aurora", Permission::ALL),
            ("reports", "borealis", Permission::NONE),
            ("reports", "$site", Permission::NONE),
            ("reports", "all", READ),
            ("commands", "aurora", READ),
            ("wages", "aurora", WRITE),
            ("logs", "aurora", WRITE),
            ("logs", "old", READ),
            (POLICY_COLLECTION, "aurora", READ),
        ] {
            assert_eq!(ship.at(collection, partition), expected, "{collection}:{partition}");
        }
        assert_eq!(policy.permissions(&PeerId([1; 32])).at("reports", "aurora"), Permission::NONE);
        assert_eq!((warnings.len(), AccessPolicy::parse_with_warnings("*:$site both site:*").unwrap().1.len()), (0, 1));
    }

    #[test]
    fn pod_has_only_its_entries_whatever_leaves_its_cluster() {
        let rights =
            Rights { may_order: false, read: vec!["cache".into()], write: vec!["*:galley".into(), "commands".into()] };
        let border = Border { local: ["cache".to_owned()].into(), send: Some(BTreeSet::new()), ..Border::default() };
        let origin = Origin::RestrictedPod(rights.clone().into());
        let granted = AccessPolicy::default().permissions_at(&border, &PeerId([1; 32]), &origin);
        let own = Border { pod: Some(rights.into()), ..border };
        for (collection, partition, expected) in [
            ("cache", "1", READ),
            ("menus", "galley", Permission::ALL),
            ("menus", "all", Permission::NONE),
            ("commands", "galley", READ),
            (POLICY_COLLECTION, "galley", READ),
        ] {
            assert_eq!(granted.at(collection, partition), expected, "{collection}:{partition}");
            let key =
                Key::new(&crate::base::ids::Collection::parse(collection).unwrap(), &format!("{partition}:1")).unwrap();
            assert_eq!(own.check_write(&key).is_ok(), expected.write, "{collection}:{partition}");
        }
    }

    #[test]
    fn policy_names_places() {
        let policy = "a read hub\nb read site:aurora\nc read site:*\nd read own-site";
        let readable = |place: Option<Place>, origin: Origin| {
            let border = Border { place, ..Border::default() };
            ["a", "b", "c", "d"].into_iter().filter(|name| of(policy, &border, &origin, name).read).collect::<String>()
        };
        let aurora = || Some(Place::Site("aurora".into()));
        assert_eq!(readable(aurora(), Origin::Other { place: Place::Hub, rights: Rights::ORDERING.into() }), "a");
        assert_eq!(readable(aurora(), site("borealis", false)), "c");
        assert_eq!(readable(aurora(), Origin::OwnSite), "bcd");
        assert_eq!(readable(Some(Place::Hub), site("aurora", false)), "bc");
        assert_eq!(readable(Some(Place::Hub), Origin::OwnSite), "ad");
        assert_eq!(readable(None, Origin::OwnSite), "d");
    }
}
