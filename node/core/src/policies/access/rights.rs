//! What a hub lets a restricted site read and write. Hub, site and other sites derive it from the same signed facts.
//!
//! Such a site writes its own partition, what the hub shares with all sites, and what its certificate grants. It also
//! reads the partition `all`. A restricted pod has only what its entry in the PeatMesh grants.

use super::{ORDER_COLLECTIONS, Permission, Permissions};
use crate::base::ids::{ADDRESS_COLLECTION, POLICY_COLLECTION};
use peat_names::command::EVERYBODY;
use peat_names::hold::ANY;

/// The rights of a site or a pod. Entries are `COLLECTION`, `COLLECTION:PARTITION`, `*:PARTITION` or `*`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rights {
    /// Whether it may write the [`ORDER_COLLECTIONS`].
    pub may_order: bool,
    /// What else it may read.
    pub read: Vec<String>,
    /// What else it may read and write.
    pub write: Vec<String>,
}

impl Rights {
    /// Those of a place that may order, and has no entries.
    pub const ORDERING: Self = Self { may_order: true, read: Vec::new(), write: Vec::new() };
}

/// What a hub says about all its sites.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SiteRules {
    /// Whether they are restricted. Otherwise the entries of [`Rights`] have no effect.
    pub restricts_all: bool,
    /// What restricted sites may read and write, as entries of [`Rights`].
    pub shared: Vec<String>,
}

/// A collection or [`ANY`], its partition unless all are meant, and whether that may be written too.
type Entry<'a> = (&'a str, Option<&'a str>, bool);

/// All that one restricted site or pod may do.
#[derive(Debug)]
pub(super) struct Restriction<'a>(Vec<Entry<'a>>);

fn parse(text: &str, is_written: bool) -> Entry<'_> {
    match text.split_once(':') {
        Some((collection, partition)) => (collection, Some(partition), is_written),
        None => (text, None, is_written),
    }
}

impl<'a> Restriction<'a> {
    /// None if the site is not restricted.
    pub(super) fn new(rules: &'a SiteRules, site: &'a str, rights: &'a Rights) -> Option<Self> {
        if !rules.restricts_all {
            return None;
        }
        let Self(mut entries) = Self::of_pod(rights);
        // A site of that name does not own what is for everybody. Addresses are signed by their nodes.
        entries.extend([
            (ANY, Some(site), site != EVERYBODY),
            (ANY, Some(EVERYBODY), false),
            (ADDRESS_COLLECTION, None, true),
        ]);
        entries.extend(rules.shared.iter().map(|text| parse(text, true)));
        Some(Self(entries))
    }

    /// A pod owns no partition. It needs the settings of collections, because those decide about deletes.
    pub(super) fn of_pod(rights: &'a Rights) -> Self {
        let mut entries = vec![(POLICY_COLLECTION, None, false)];
        if rights.may_order {
            entries.extend(ORDER_COLLECTIONS.map(|name| (name, None, true)));
        }
        entries.extend(rights.write.iter().map(|text| parse(text, true)));
        entries.extend(rights.read.iter().map(|text| parse(text, false)));
        Self(entries)
    }

    /// `partition`: None for those that no entry names.
    pub(super) fn at(&self, collection: &str, partition: Option<&str>) -> Permission {
        let entries = || self.0.iter().filter(|entry| applies(entry, collection, partition));
        Permission { read: entries().next().is_some(), write: entries().any(|(_, _, is_written)| *is_written) }
    }

    pub(super) fn partitions(&self) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter_map(|(_, partition, _)| *partition)
    }

    /// The collection and the partition of each entry, in their order.
    pub(super) fn readable(&self) -> std::collections::BTreeSet<(&'a str, Option<&'a str>)> {
        self.0.iter().map(|(collection, partition, _)| (*collection, *partition)).collect()
    }

    /// Takes from the permissions for one partition what the site may not do there.
    pub(super) fn apply(&self, granted: &Permissions, partition: Option<&str>) -> Permissions {
        let own = self.0.iter().map(|(name, ..)| *name).filter(|name| *name != ANY);
        let names = granted.named().map(|(name, _)| name).chain(own);
        let named = names.map(|name| (name, both(granted.of(name), self.at(name, partition))));
        Permissions::new(both(granted.rest(), self.at(ANY, partition)), named)
    }
}

/// What both permissions allow. A restriction can take rights away, but never adds one.
const fn both(one: Permission, other: Permission) -> Permission {
    Permission { read: one.read && other.read, write: one.write && other.write }
}

/// Whether an entry covers `partition` of `collection`. An entry without a partition covers all partitions.
fn applies((name, part, _): &Entry<'_>, collection: &str, partition: Option<&str>) -> bool {
    [ANY, collection].contains(name) && (part.is_none() || *part == partition)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ids::{Collection, Key, PeerId};
    use crate::policies::access::{AccessPolicy, Border, Origin, Place};

    fn texts(list: &str) -> Vec<String> {
        list.split_whitespace().map(str::to_owned).collect()
    }

    fn production() -> SiteRules {
        SiteRules { restricts_all: true, shared: texts("chat notes:board") }
    }

    /// The rights of site aurora for each document, as `r`, `w` or `-`. The site itself must agree about writes.
    fn rights_for(policy: &str, rules: SiteRules, rights: &Rights, documents: &str) -> String {
        let place = Place::Site("aurora".into());
        let origin = Origin::Other { place: place.clone(), rights: rights.clone().into() };
        let hub = Border { rules, ..Border::default() };
        let site = Border { place: Some(place), rights: rights.clone(), ..hub.clone() };
        let granted = AccessPolicy::parse(policy).unwrap().permissions_at(&hub, &PeerId([1; 32]), &origin);
        let letter = |document: &str| {
            let (collection, id) = document.split_once('/').unwrap();
            let key = Key::new(&Collection::parse(collection).unwrap(), id).unwrap();
            let Permission { read, write } = granted.at(collection, key.partition());
            if policy == "* both *" && hub.rules.restricts_all {
                assert_eq!(site.check_write(&key).is_ok(), write, "{document}");
            }
            [['-', '?'], ['r', 'w']][usize::from(read)][usize::from(write)]
        };
        documents.split(' ').map(letter).collect()
    }

    #[test]
    fn restricted_site_has_its_partition_and_what_is_shared() {
        let of = |documents| rights_for("* both *", production(), &Rights::default(), documents);
        assert_eq!(of("logs/aurora:1 logs/aurora logs/borealis:1 logs/all:1 logs/other"), "ww-r-");
        assert_eq!(of("chat/borealis:1 notes/board:1 notes/1"), "ww-");
        assert_eq!(of("commands/aurora:1 commands/4b1f desired/aurora:web commands/borealis:1"), "rrr-");
        assert_eq!(of("peat.files/aurora:a.jpg peat.files/firmware peat.collections/aurora"), "wrr");
    }

    #[test]
    fn certificate_grants_more_but_orders_only_by_its_own_field() {
        let rights = Rights { read: texts("charts"), write: texts("*:fleet commands"), ..Rights::default() };
        let documents = "charts/1 logs/fleet:1 commands/borealis:1 logs/borealis:1";
        assert_eq!(rights_for("* both *", production(), &rights, documents), "rwr-");
        assert_eq!(rights_for("* both *", production(), &Rights::ORDERING, documents), "--w-");
        let all = Rights { write: texts("*"), ..Rights::default() };
        assert_eq!(rights_for("* both *", production(), &all, documents), "wwrw");
    }

    #[test]
    fn entries_restrict_nobody_without_the_profile() {
        let rights = Rights { read: texts("charts"), ..Rights::default() };
        assert_eq!(rights_for("* both *", SiteRules::default(), &rights, "logs/borealis:1 charts/1"), "ww");
    }

    #[test]
    fn access_policy_restricts_further() {
        let policy = "* both *\nwages both hub\nchat read *\nchat write hub";
        assert_eq!(
            rights_for(policy, production(), &Rights::default(), "wages/aurora chat/1 logs/aurora logs/x"),
            "-rw-"
        );
    }

    #[test]
    fn local_collection_may_be_written_and_does_not_leave() {
        let (place, local) = (Some(Place::Site("aurora".into())), ["cache".to_owned()].into());
        let site = Border { place, local, rules: production(), ..Border::default() };
        assert_eq!(site.check_write(&Key::new(&Collection::parse("cache").unwrap(), "1").unwrap()), Ok(()));
        let hub = Origin::Other { place: Place::Hub, rights: Rights::ORDERING.into() };
        let granted = AccessPolicy::default().permissions_at(&site, &PeerId([1; 32]), &hub);
        assert!(!granted.at("cache", "aurora").read && granted.at("logs", "aurora").read);
    }
}
