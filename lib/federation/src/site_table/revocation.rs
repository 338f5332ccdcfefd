//! The two ways to end the access of a site.
//!
//! A site whose PeatPeer is missing is *suspended*: that may be a mistake, so its record stays and it can return. A
//! *revoked* key or invitation is never admitted again, under any name.

use super::recovery::LISTING_TIME;
use super::{Site, SiteError, SiteTable, SiteTerms};
use crate::signed::Key;
use crate::statements::{MAX_NOTICED, short_hash};
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};

/// Most invitations that stay bound to their keys after their sites' records are replaced.
const MAX_SPENT: usize = 1000;

/// Seconds for which the tool that restores a namespace may create its PeatPeers, before the operator does.
const RESTORING_TIME: u64 = 30;

/// Whether a site that has joined has access.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// It has a PeatPeer.
    Admitted,
    /// It has none, or waits for a confirmation after a restore.
    Suspended,
    /// Its key is revoked.
    Revoked,
}

/// An invitation that a key has used.
#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct Spent {
    /// The hash of its public key.
    #[prost(fixed64, tag = "1")]
    invitation: u64,
    #[prost(bytes, tag = "2")]
    key: Key,
    #[prost(bool, tag = "3")]
    is_cluster: bool,
}

impl Site {
    /// Whether it is suspended although it has a PeatPeer, because that may be older than the loss of a right.
    pub const fn awaits_confirmation(&self) -> bool {
        self.needs_confirmation
    }

    /// The terms on which it returns from a suspension.
    pub fn terms_to_resume(&self) -> SiteTerms {
        // Only another number confirms that this is no old manifest.
        SiteTerms { renewal: self.terms.renewal + i64::from(self.needs_confirmation), ..self.terms.clone() }
    }
}

impl SiteTable {
    /// Revokes the keys of sites or invitations, each with the other one of its site. [`SiteTable::set_sites`] then ends
    /// the access of these sites.
    pub fn revoke<'a>(&mut self, keys: impl IntoIterator<Item = &'a Key>) {
        let known = BTreeSet::from_iter(&self.revoked);
        let mut new: BTreeSet<Key> =
            keys.into_iter().filter(|key| !known.contains(&short_hash(key))).cloned().collect();
        // Only now: a restored site table may later give the record of a revoked invitation to the site's successor.
        for site in self.sites.values().filter(|site| !site.key.is_empty()) {
            if new.contains(&site.key) || new.contains(&site.terms.admits) {
                new.extend([site.key.clone(), site.terms.admits.clone()]);
            }
        }
        self.add_revoked(new.iter().map(|key| short_hash(key)));
    }

    /// Whether a site has or had this key or invitation, as far as the site table remembers.
    pub fn knows(&self, key: &[u8]) -> bool {
        let is_in_record = self.sites.values().any(|site| site.key == key || site.terms.admits == key);
        let has_spent_an_invitation = self.spent.iter().any(|spent| spent.key == key);
        is_in_record || has_spent_an_invitation || self.is_revoked(key) || self.was_key_of_a_site(key)
    }

    /// Whether the key of a site or an invitation is revoked.
    pub fn is_revoked(&self, key: &[u8]) -> bool {
        !key.is_empty() && self.revoked.contains(&short_hash(key))
    }

    /// The sites that have joined. One that has a new name is not listed under its old one.
    pub fn access(&self) -> BTreeMap<String, Access> {
        let revoked = BTreeSet::from_iter(&self.revoked);
        let in_use: BTreeSet<&Key> =
            self.sites.values().filter(|site| !site.is_removed).map(|site| &site.key).collect();
        let mut all = BTreeMap::new();
        // A site that waits for a confirmation has no key here if it joined after the backup.
        for (name, site) in self.sites.iter().filter(|(_, site)| !site.key.is_empty() || site.needs_confirmation) {
            let access = if site.is_admitted() {
                Access::Admitted
            } else if [&site.key, &site.terms.admits].into_iter().any(|key| revoked.contains(&short_hash(key))) {
                Access::Revoked
            } else if site.is_removed && in_use.contains(&site.key) {
                continue;
            } else {
                Access::Suspended
            };
            all.insert(name.clone(), access);
        }
        all
    }

    /// Records the UID of the mesh's namespace. Another one than before means that the objects are those of a backup:
    /// they may lack later sites, and have sites that were suspended since.
    pub fn set_namespace(&mut self, uid: &str, now: u64) {
        let earlier = std::mem::replace(&mut self.namespace, uid.to_owned());
        if earlier.is_empty() || earlier == uid {
            return;
        }
        // If no site was left, their PeatPeers were only deleted before their namespace.
        let has_sites = self.sites.values().any(|site| !site.is_removed && !site.key.is_empty());
        for site in self.sites.values_mut() {
            if !site.is_removed {
                site.unlisted_since = now;
            } else if has_sites && !site.key.is_empty() {
                site.needs_confirmation = true;
            }
        }
    }

    /// Whether some sites are admitted although they have no PeatPeers yet.
    pub fn has_missing_peers(&self) -> bool {
        self.sites.values().any(|site| !site.is_removed && site.unlisted_since != 0)
    }

    /// Those of these sites whose PeatPeers the operator must create.
    pub fn missing_peers(&self, now: u64) -> impl Iterator<Item = (&String, &Site)> {
        let unlisted = self.sites.iter().filter(|(_, site)| !site.is_removed && site.unlisted_since != 0);
        unlisted.filter(move |(_, site)| !site.batch.is_empty() || now.abs_diff(site.unlisted_since) >= RESTORING_TIME)
    }

    pub(super) fn add_revoked(&mut self, hashes: impl IntoIterator<Item = u64>) {
        let mut known = BTreeSet::from_iter(self.revoked.iter().copied());
        self.revoked.extend(hashes.into_iter().filter(|hash| known.insert(*hash)));
    }

    /// Whether a site that has had access keeps it. `new`: the terms of its PeatPeer. `is_outdated`: whether they
    /// are those of a key that the site has replaced.
    pub(super) fn keeps_access(
        site: &Site,
        new: Option<&SiteTerms>,
        is_outdated: bool,
        revoked: &BTreeSet<u64>,
        now: u64,
    ) -> bool {
        let is_revoked = |key: &Key| is_among(key, revoked);
        match new {
            _ if is_revoked(&site.key) => false,
            // The manifest is that of a revoked site, and must not push out its successor under the same name.
            Some(new) if is_revoked(&new.admits) => !site.key.is_empty() && !site.needs_confirmation,
            // Neither must the manifest of a key that was replaced.
            Some(_) if is_outdated => true,
            Some(new) => new.continue_from(&site.terms),
            // After an enrolment or a restore, the operator needs some time to create the PeatPeer.
            None => site.unlisted_since != 0 && now <= site.unlisted_since + LISTING_TIME,
        }
    }

    pub(super) fn noticed_revocations(&self) -> Vec<u64> {
        self.revoked[self.revoked.len().saturating_sub(MAX_NOTICED)..].to_vec()
    }

    /// Keeps the invitation of a record that is replaced bound to its key: the old manifest may be applied again.
    pub(super) fn record_spent(&mut self, site: &Site) {
        if site.terms.invited_until.is_none() || site.key.is_empty() {
            return;
        }
        let invitation = short_hash(&site.terms.admits);
        self.spent.retain(|spent| spent.invitation != invitation);
        self.spent.push(Spent { invitation, key: site.key.clone(), is_cluster: site.terms.is_cluster });
        if self.spent.len() > MAX_SPENT {
            self.spent.remove(0);
        }
    }

    /// The key that has used the invitation of `terms`. Empty if none has.
    pub(super) fn spender_of(&self, name: &str, terms: &SiteTerms) -> Result<Key, SiteError> {
        let invitation = short_hash(&terms.admits);
        match self.spent.iter().find(|spent| spent.invitation == invitation) {
            None => Ok(Key::new()),
            // Otherwise only the site would see the mistake.
            Some(spent) if spent.is_cluster != terms.is_cluster => Err(SiteError::Type(name.to_owned())),
            Some(spent) => Ok(spent.key.clone()),
        }
    }
}

/// Whether `revoked` has the hash of `key`. An empty set needs no hashing.
fn is_among(key: &Key, revoked: &BTreeSet<u64>) -> bool {
    !revoked.is_empty() && revoked.contains(&short_hash(key))
}
