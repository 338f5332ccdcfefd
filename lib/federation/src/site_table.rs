//! The hub's table of its sites, from which it issues certificates and signs the notice, its revocation list.
//!
//! [`SiteTable::set_sites`] admits the sites that have a PeatPeer, and suspends the others. [`SiteTable::answer`] finds
//! the record of a site that sends a request, and certifies its key.
//!
//! Each new notice has a higher number. A certificate gets the number of the current notice as its *serial*. To *void*
//! the certificates of a site, the hub lists the site in the notice with a serial, and all its certificates below that
//! serial become invalid. Such an entry is a *revocation*. Nodes compare only serials, and not times, so a wrong clock
//! cannot lift a revocation.
//!
//! To *remove* a site is to void its certificates, and to issue no more. A removed site is either suspended or revoked.
//! A *suspended* site has no valid PeatPeer, and can return. A *revoked* site cannot return, because its key or
//! invitation is banned permanently. A revocation alone does not make a site revoked: the notice also has one for a
//! site that is suspended or has lost a right.
//!
//! After a restore from a backup, the *lost table* is the newer table that the restored one has replaced. Sites may
//! still have certificates and notices from the lost table (`site_table/recovery.rs`).

mod enrolment;
mod recovery;
mod replaced;
mod revocation;
mod stored;

pub use enrolment::{MAX_NAME, is_suffix};
pub use revocation::Access;

use crate::lineage::Lineage;
use crate::request::{Answer, Application, Request};
use crate::signed::{Key, Signed, Signer};
use crate::statements::{Certificate, Gateway, Grants, Hub, RevocationList, Void, name_hash, short_hash};
use crate::trust::TrustState;
use prost::Message;
use recovery::Witness;
use replaced::Predecessor;
use revocation::Spent;
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of sites, counting suspended and revoked ones whose certificates have not expired. A notice that
/// voids them all must fit into [`MAX_ANSWER_BYTES`](crate::MAX_ANSWER_BYTES), which cannot simply be raised, because
/// the nodes at existing sites refuse a larger answer.
pub const MAX_SITES: usize = 5500;

/// Seconds by which the clocks of two operators may differ.
const CLOCK_SKEW: u64 = 300;

/// The maximum size in bytes of the distinct [`Grants`] of all sites. Duplicates do not count, because the table is
/// stored compressed.
const MAX_GRANT_BYTES: usize = 256 * 1024;

/// Why a site is not admitted. The hub sends the error message to the site.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SiteError {
    /// The request is malformed, or for another hub.
    #[error("the request is not for this hub, or not signed")]
    Invalid,
    /// Neither key nor invitation is in the site table.
    #[error("the hub knows neither this key nor this invitation: run `kubectl peat invite` there")]
    Unknown,
    /// The site's PeatPeer was deleted.
    #[error(
        "the hub has suspended site {0}, and withdrawn its certificate: create its PeatPeer again, or run \
         `kubectl peat resume {0}` there"
    )]
    Removed(String),
    /// The site's key or invitation is revoked.
    #[error("the hub has revoked this key or invitation for good: the site needs a new key and a new invitation")]
    Revoked,
    /// The PeatPeer names a revoked key or invitation, and a site with another key has joined under the same name.
    #[error(
        "this PeatPeer is outdated, and has no effect: its key or invitation is revoked. The site keeps its access with \
         the key {0}. Apply its newer PeatPeer, or run `kubectl peat invite` with that --key and its rights"
    )]
    Superseded(String),
    /// The PeatPeer is from before the site got another key.
    #[error(
        "this PeatPeer is outdated, and has no effect: another key has replaced the one that it admits. Apply the newer \
         PeatPeer of site {0}. To admit the earlier key again, raise spec.site.renewal"
    )]
    Replaced(String),
    /// The hub is restored from a backup, and the site was suspended or lost a right after that.
    #[error(
        "the hub was restored from a backup, and had withdrawn the certificate of site {0} after that: delete its \
         PeatPeer, or run `kubectl peat resume {0}` there"
    )]
    RevokedSinceBackup(String),
    /// The site's invitation has expired.
    #[error("the invitation of site {0} has expired: run `kubectl peat invite` at the hub again")]
    Expired(String),
    /// Another key has already used the invitation.
    #[error("the invitation of site {0} was used by another key: each site needs its own, and keeps its key")]
    Used(String),
    /// A shared invitation has admitted as many machines as it may.
    #[error(
        "the invitation {0} has admitted as many machines as it may: raise spec.site.invitation.count of its PeatPeer"
    )]
    Exhausted(String),
    /// A cluster has the invitation of a machine, or the reverse.
    #[error(
        "site {0} was invited as another type: see spec.site.type of its PeatPeer, or `kubectl peat invite --type`"
    )]
    Type(String),
    /// The key or the invitation already belongs to a site with another name.
    #[error("this key or invitation belongs to site {0}: delete its PeatPeer first")]
    Taken(String),
    /// There are [`MAX_SITES`].
    #[error("the hub has {MAX_SITES} sites, counting suspended and revoked ones whose certificates have not expired")]
    Full,
    /// The Secret of the site table would be too large.
    #[error(
        "the different rights of all sites take more than 256 KiB: move common entries to spec.sites.shared of the PeatMesh"
    )]
    TooManyGrants,
}

/// The terms on which the hub admits a site, as its PeatPeer states them.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SiteTerms {
    /// The public key of the site's invitation, or the site's own public key.
    #[prost(bytes, tag = "1")]
    pub admits: Key,
    /// When the invitation expires. None if `admits` is the key of the site.
    #[prost(uint64, optional, tag = "2")]
    pub invited_until: Option<u64>,
    /// True for a cluster, and false for a machine.
    #[prost(bool, tag = "3")]
    pub is_cluster: bool,
    /// Whether the site may write collection policies and orders, which are the requests to workload agents.
    #[prost(bool, tag = "4")]
    pub may_order: bool,
    /// A new certificate is issued whenever this number changes.
    #[prost(int64, tag = "5")]
    pub renewal: i64,
    /// What the site may read and write besides its own *partition*: the documents whose IDs have the site's name
    /// before the first colon. None if the hub does not restrict its sites.
    #[prost(message, optional, tag = "6")]
    pub grants: Option<Grants>,
    /// If set, the invitation is a *shared* one, and admits up to this number of machines.
    #[prost(uint32, optional, tag = "7")]
    pub count: Option<u32>,
    /// The maximum number of bytes that the site may store at the hub.
    #[prost(uint64, optional, tag = "8")]
    pub budget: Option<u64>,
    /// Whether this is a *member*: a machine that joins a site as a part of it, and is not a site of its own.
    #[prost(bool, tag = "9")]
    pub is_member: bool,
}

impl SiteTerms {
    /// The terms of a site that has presented a valid `certificate`.
    pub fn of(certificate: &Certificate) -> Self {
        let Certificate { key, is_cluster, may_order, grants, is_member, .. } = certificate.clone();
        Self { admits: key, is_cluster, may_order, grants, is_member, ..Self::default() }
    }

    /// Whether these terms include every right that `may_order` and `grants` give.
    fn have_rights(&self, may_order: bool, grants: Option<&Grants>) -> bool {
        let none = Grants::default();
        (self.may_order || !may_order) && self.grants.as_ref().unwrap_or(&none).cover(grants.unwrap_or(&none))
    }

    /// Whether certificates that were issued on the `earlier` terms may stay valid.
    fn continue_from(&self, earlier: &Self) -> bool {
        self.admit_same_site(earlier) && self.have_rights(earlier.may_order, earlier.grants.as_ref())
    }

    fn admit_same_site(&self, other: &Self) -> bool {
        self.admits == other.admits
            && self.is_cluster == other.is_cluster
            && self.is_member == other.is_member
            && self.invited_until.is_some() == other.invited_until.is_some()
    }
}

/// The record of a site. The table keeps it after the site's removal, so that no other key can use the site's
/// invitation.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Site {
    /// The terms on which it is admitted.
    #[prost(message, required, tag = "1")]
    pub terms: SiteTerms,
    /// Whether the site is suspended or revoked.
    #[prost(bool, tag = "2")]
    pub is_removed: bool,
    /// Its newest certified key. Empty while its invitation is unused.
    #[prost(bytes, tag = "3")]
    pub key: Key,
    /// Serial of its last certificate.
    #[prost(uint64, tag = "4")]
    serial: u64,
    /// When its last certificate was issued, or 0 if it needs a new one.
    #[prost(uint64, tag = "5")]
    issued: u64,
    /// When the last of its certificates expires.
    #[prost(uint64, tag = "6")]
    pub not_after: u64,
    /// With this field and `known_voids`, a restored table detects that a lost table has voided the site's
    /// certificates. The table knows every revocation of the site's name up to this serial. If a notice has a
    /// revocation that the table does not know, the table sets `needs_confirmation`. The field is 0 if an earlier
    /// release wrote the record.
    #[prost(uint64, tag = "7")]
    known_until: u64,
    /// The serials of the revocations above `known_until` that this table knows. Any other comes from a lost table.
    #[prost(uint64, repeated, tag = "8")]
    known_voids: Vec<u64>,
    /// Whether the PeatPeer may be from a backup that was taken before the site was suspended or lost a right. The site
    /// then gets no certificate until an administrator confirms the PeatPeer by changing `renewal`.
    #[prost(bool, tag = "9")]
    needs_confirmation: bool,
    /// The highest issue time among the site's previous certificates. The lifetime of a new certificate counts from
    /// this time at the earliest. Otherwise a hub whose clock is behind would replace a valid certificate by an expired
    /// one.
    #[prost(uint64, tag = "10")]
    latest_issued: u64,
    /// The site's certificates below this serial lack rights that it has gained since. Gateways refuse them, which
    /// makes the site request a new one.
    #[prost(uint64, tag = "11")]
    outdated_below: u64,
    /// The time since which the site is admitted without a PeatPeer, or 0. That happens after it has used a shared
    /// invitation, and after a restore of the namespace.
    #[prost(uint64, tag = "12")]
    unlisted_since: u64,
    /// The name of the shared invitation that has admitted it, until it has a PeatPeer.
    #[prost(string, tag = "13")]
    pub batch: String,
    /// Whether a gateway has ever reported a connection with its key. The table records this, because a PeatPeer that
    /// was created again does not show the connections before its creation.
    #[prost(bool, tag = "14")]
    pub has_connected: bool,
}

impl Site {
    /// Whether a node has proved that it has the key, by using the invitation or by connecting. The key in a PeatPeer
    /// may be a typo.
    pub const fn has_joined(&self) -> bool {
        let has_used_invitation = self.terms.invited_until.is_some() && !self.key.is_empty();
        has_used_invitation || self.has_connected
    }

    const fn is_admitted(&self) -> bool {
        !self.is_removed && !self.needs_confirmation
    }

    /// Whether this record keeps a site with `terms` and `key` from being admitted under another name.
    fn conflicts(&self, terms: &SiteTerms, key: &Key) -> bool {
        // An invitation stays used after its site is removed, but the key of a removed site is free for a new name.
        let has_invitation = terms.invited_until.is_some() && self.terms.admits == terms.admits;
        let has_key = !self.is_removed && !key.is_empty() && self.key == *key;
        has_invitation || has_key
    }

    /// Makes [`SiteTable::renew`] issue a new certificate.
    fn outdate_certificate(&mut self) {
        self.latest_issued = self.latest_issued.max(self.issued);
        self.issued = 0;
    }
}

fn to_hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The authority of the hub at one moment.
#[derive(Clone, Copy)]
pub struct Issuer<'a> {
    /// The public keys of the CA through all its rotations.
    pub lineage: &'a Lineage,
    /// Signs with the newest key.
    pub signer: &'a dyn Signer,
    /// Lifetime of certificates in seconds.
    pub lifetime: u64,
    /// The current time in seconds since the Unix epoch.
    pub now: u64,
}

impl std::fmt::Debug for Issuer<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Issuer").field("now", &self.now).finish_non_exhaustive()
    }
}

/// The sites of a hub.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SiteTable {
    /// The keys and addresses of the hub, as the last notice announces them.
    #[prost(message, required, tag = "1")]
    pub hub: Hub,
    /// The record of each site, by its name.
    #[prost(btree_map = "string, message", tag = "2")]
    pub sites: BTreeMap<String, Site>,
    /// By the hash of a site's name: the serial below which its certificates are void. The site can still get a new
    /// certificate. In contrast, `revoked` bans a key or an invitation permanently.
    #[prost(btree_map = "fixed64, message", tag = "3")]
    voided: BTreeMap<u64, Void>,
    /// The last signed notice. Clearing it makes `publish` sign a new one, with a higher number.
    #[prost(message, optional, tag = "4")]
    notice: Option<Signed>,
    /// The certificates of a lost table that sites have presented, by name. Once such a site has a PeatPeer again,
    /// [`SiteTable::set_sites`] copies the key and the serial of its certificate into its record.
    #[prost(btree_map = "string, message", tag = "5")]
    witnessed: BTreeMap<String, Witness>,
    /// The highest number of CA rotations that a site has proved. If this table knows fewer, it was restored from a
    /// backup that lacks the newest key.
    #[prost(uint64, tag = "6")]
    rotations_seen: u64,
    /// One serial below which the certificates of every site are void. It replaces the entries of `voided` whose
    /// certificates have expired, if those no longer fit into the notice.
    #[prost(message, optional, tag = "7")]
    compacted: Option<Void>,
    /// The hashes of the revoked keys and invitations, oldest revocation first.
    #[prost(fixed64, repeated, tag = "8")]
    revoked: Vec<u64>,
    /// The used invitations whose records have been deleted from `sites` or replaced, oldest entry first. Each stays
    /// bound to the key that has used it, because its old PeatPeer may be applied again.
    #[prost(message, repeated, tag = "9")]
    spent: Vec<Spent>,
    /// The UID of the mesh's namespace. A new UID shows that the namespace was restored from a backup.
    #[prost(string, tag = "10")]
    namespace: String,
    /// By the hash of a shared invitation: the number of machines that it has admitted.
    #[prost(btree_map = "fixed64, uint32", tag = "11")]
    enrolled: BTreeMap<u64, u32>,
    /// The maximum number of bytes that a site without a budget of its own may store.
    #[prost(uint64, optional, tag = "12")]
    pub budget: Option<u64>,
    /// The earlier keys of sites, in the order of their replacement. They keep an old PeatPeer from admitting a
    /// replaced key again.
    #[prost(message, repeated, tag = "13")]
    predecessors: Vec<Predecessor>,
}

impl SiteTable {
    /// Makes `wanted` the sites of the hub, and suspends all others. Returns those that it cannot admit.
    pub fn set_sites(
        &mut self,
        wanted: &BTreeMap<String, SiteTerms>,
        issuer: Issuer<'_>,
    ) -> BTreeMap<String, SiteError> {
        let serial = self.next_number(issuer);
        let now = issuer.now;
        // Records from an earlier release have no `known_until`. This sets it to the number of the current notice.
        self.fill_known_until();

        // Removals come before admissions. A site that gets a new key or loses a right goes through both, so its old
        // certificates become void and it gets a new one.
        let removed = self.remove_sites_without_access(wanted, now);
        // The notice has a size limit, so the table compacts revocations of expired certificates. The first call makes
        // space for the new revocations. The second leaves one entry free for the next revocation, because `void`
        // shortens the life of a revocation if the notice is full.
        self.compact_voids_beyond(MAX_SITES.saturating_sub(removed.len()), now);
        for name in &removed {
            self.void(name, serial, issuer);
        }
        self.compact_voids_beyond(MAX_SITES - 1, now);

        // A removed site that never had a key has not used its invitation, so there is nothing to remember.
        self.sites.retain(|name, site| !site.is_removed || !site.key.is_empty() || wanted.contains_key(name));
        self.evict_expired(wanted, now);

        let mut refused = BTreeMap::new();
        for (name, terms) in wanted {
            if let Err(error) = self.admit(name, terms) {
                refused.insert(name.clone(), error);
            }
        }
        self.apply_witnessed(wanted, issuer);
        for (name, site) in &self.sites {
            if site.needs_confirmation && !site.is_removed {
                refused.insert(name.clone(), SiteError::RevokedSinceBackup(name.clone()));
            }
        }

        // A new certificate takes its serial from the current notice. So the new notice is published first. Otherwise
        // the new certificates would have a serial below `serial`, and be void too.
        self.publish(issuer);
        // This call is repeated for the records that were added before the very first notice. The table had no number
        // then, so their `known_until` is still 0.
        self.fill_known_until();
        for (name, _) in wanted.iter().filter(|(_, terms)| terms.invited_until.is_none()) {
            // A site whose PeatPeer names its key may have no link, and get its certificate by hand. So the certificate
            // is issued without a request.
            if self.sites.get(name).is_some_and(|site| site.is_admitted() && site.issued == 0) {
                self.renew(name, issuer);
            }
        }
        refused
    }

    /// Marks the sites that lose their access as removed. Returns the names of those whose certificates must be voided.
    fn remove_sites_without_access(&mut self, wanted: &BTreeMap<String, SiteTerms>, now: u64) -> Vec<String> {
        let revoked = BTreeSet::from_iter(self.revoked.iter().copied());
        let outdated = wanted.iter().filter(|(name, terms)| self.is_replaced(name, terms));
        let outdated: BTreeSet<&String> = outdated.map(|(name, _)| name).collect();
        let mut removed = Vec::new();
        for (name, site) in self.sites.iter_mut().filter(|(_, site)| !site.is_removed) {
            if Self::keeps_access(site, wanted.get(name), outdated.contains(name), &revoked, now) {
                continue;
            }
            site.is_removed = true;
            site.outdate_certificate();
            // A site that a lost table has already revoked gets no new revocation. That table may have certified
            // another key under the same name afterwards, and a new revocation would void that certificate too.
            let is_void = self.voided.get(&name_hash(name)).is_some_and(|void| site.serial < void.serial);
            let is_revoked_by_lost_table =
                is_void && site.needs_confirmation && revoked.contains(&short_hash(&site.terms.admits));
            if !is_revoked_by_lost_table {
                removed.push(name.clone());
            }
        }
        removed
    }

    /// Makes space for new sites by deleting the records of removed sites whose invitation and certificates have
    /// expired. It deletes no record before the space is needed, because a wrong clock may make a record only look
    /// expired.
    fn evict_expired(&mut self, wanted: &BTreeMap<String, SiteTerms>, now: u64) {
        let mut expired = Vec::new();
        for (name, site) in &self.sites {
            let end = site.not_after.max(site.terms.invited_until.unwrap_or(0));
            if site.is_removed && end < now && !wanted.contains_key(name) {
                expired.push((end, name.clone()));
            }
        }
        expired.sort_unstable();
        let new_sites = wanted.keys().filter(|name| !self.sites.contains_key(*name)).count();
        let surplus = (self.sites.len() + new_sites).saturating_sub(MAX_SITES);
        // Expired records with grants are deleted once all grants take half of `MAX_GRANT_BYTES`, so that the rights of
        // removed sites never keep a new site out.
        let has_many_grants = !expired.is_empty() && self.grant_bytes(None) > MAX_GRANT_BYTES / 2;
        for (place, (_, name)) in expired.into_iter().enumerate() {
            let frees_grants = has_many_grants && self.sites[&name].terms.grants.is_some();
            let must_go = place < surplus || frees_grants;
            if must_go && let Some(site) = self.sites.remove(&name) {
                self.record_spent(&site);
            }
        }
    }

    /// Merges revocations of expired certificates into [`RevocationList::compacted`], until at most `most` are left. It
    /// merges no more than that, because a wrong clock may make a certificate only look expired.
    fn compact_voids_beyond(&mut self, most: usize, now: u64) {
        let surplus = self.voided.len().saturating_sub(most);
        for site in self.expired_voids(now).into_iter().take(surplus) {
            if let Some(void) = self.voided.remove(&site) {
                self.compacted.get_or_insert_default().raise(void.serial, void.until);
            }
        }
    }

    /// The revocations whose certificates have expired, earliest expiry first.
    fn expired_voids(&self, now: u64) -> Vec<u64> {
        let expired = self.voided.iter().filter(|(_, void)| void.until < now);
        let mut sites: Vec<u64> = expired.map(|(site, _)| *site).collect();
        sites.sort_by_key(|site| self.voided[site].until);
        sites
    }

    /// Voids the certificates of `name` below `serial`.
    fn void(&mut self, name: &str, serial: u64, issuer: Issuer<'_>) {
        // `until` is the time after which the revocation may be compacted, because the voided certificates have
        // expired. A lost table may have issued a certificate just now, so that is normally a whole lifetime from now.
        // If the notice is full, `until` is only the expiry of the certificates that this table knows, which frees the
        // entry sooner.
        let mut until = if self.voided.len() < MAX_SITES { issuer.now + issuer.lifetime } else { 0 };
        if let Some(site) = self.sites.get_mut(name) {
            site.record_void(serial);
            until = until.max(site.not_after);
        }
        self.voided.entry(name_hash(name)).or_default().raise(serial, until);
    }

    /// Gives the site `name` these `terms`, in its present record or in a new one.
    fn admit(&mut self, name: &str, terms: &SiteTerms) -> Result<(), SiteError> {
        if self.is_revoked(&terms.admits) {
            return Err(match self.sites.get(name).filter(|site| !site.is_removed) {
                Some(successor) => SiteError::Superseded(to_hex(&successor.key)),
                None => SiteError::Revoked,
            });
        }
        if self.is_replaced(name, terms) {
            return Err(SiteError::Replaced(name.to_owned()));
        }
        if self.sites.get(name).is_none_or(|site| site.terms.grants != terms.grants || site.is_removed) {
            self.check_grants(name, terms)?;
        }
        let Some(site) = self.sites.get_mut(name).filter(|site| !site.is_removed) else {
            return self.add_site(name, terms);
        };
        // An administrator changes `renewal` to request a new certificate, or to confirm a PeatPeer that was restored
        // from a backup.
        if site.terms.renewal != terms.renewal {
            site.needs_confirmation = false;
            site.outdate_certificate();
        }
        // `set_sites` has already removed each site that loses a right, so any difference here widens the rights.
        let has_wider_rights = site.terms.may_order != terms.may_order || site.terms.grants != terms.grants;
        if has_wider_rights && site.serial != 0 {
            // Gateways refuse the old certificate, which makes the site ask for the new one.
            site.outdate_certificate();
            site.outdated_below = site.serial + 1;
            // The new certificate needs a higher serial, and only a new notice provides one.
            self.notice = None;
        }
        // The site has a PeatPeer now.
        site.unlisted_since = 0;
        site.batch.clear();
        site.terms = terms.clone();
        Ok(())
    }

    /// Writes a new record for a name that is unknown, or belongs to a removed site.
    fn add_site(&mut self, name: &str, terms: &SiteTerms) -> Result<(), SiteError> {
        let earlier = self.sites.get(name).cloned().unwrap_or_default();
        let is_returning = terms.admit_same_site(&earlier.terms);
        if !is_returning {
            self.record_spent(&earlier);
        }
        let key = match terms.invited_until {
            _ if is_returning => earlier.key.clone(),
            // An invitation that was used before stays bound to that key. An unused one has no key yet.
            Some(_) => self.spender_of(name, terms)?,
            None => terms.admits.clone(),
        };
        if self.is_revoked(&key) {
            return Err(SiteError::Revoked);
        }
        if let Some((other, _)) = self.sites.iter().find(|(other, site)| *other != name && site.conflicts(terms, &key))
        {
            return Err(SiteError::Taken(other.clone()));
        }
        if self.sites.len() >= MAX_SITES && !self.sites.contains_key(name) {
            return Err(SiteError::Full);
        }
        let mut site = Site { terms: terms.clone(), key, not_after: earlier.not_after, ..Site::default() };
        if is_returning {
            // The new record keeps the site's known revocations and the other fields below, because its removal may be
            // an accident: if a backup tool restores the PeatMesh before the PeatPeers, every site is removed for a
            // moment.
            site.known_until = earlier.known_until;
            site.known_voids = earlier.known_voids;
            site.needs_confirmation = earlier.needs_confirmation && earlier.terms.renewal == terms.renewal;
            site.latest_issued = earlier.latest_issued;
            site.has_connected = earlier.has_connected;
        } else {
            self.record_predecessor(name, &earlier);
            // Revocations from before this record concern an earlier site of this name. They count as known, so that
            // the new site needs no confirmation because of them.
            site.known_until = self.voided.get(&name_hash(name)).map_or(0, |void| void.serial).max(self.hub.number);
        }
        self.sites.insert(name.to_owned(), site);
        Ok(())
    }

    /// Fails if the rights in `terms` would make the table too large for its Secret.
    fn check_grants(&self, name: &str, terms: &SiteTerms) -> Result<(), SiteError> {
        let Some(grants) = &terms.grants else { return Ok(()) };
        if self.sites.values().any(|site| site.terms.grants.as_ref() == Some(grants)) {
            return Ok(());
        }
        let bytes = self.grant_bytes(Some(name)) + grants.encoded_len();
        if bytes > MAX_GRANT_BYTES { Err(SiteError::TooManyGrants) } else { Ok(()) }
    }

    /// The size of the different grants of all sites, or of all but one.
    fn grant_bytes(&self, except: Option<&str>) -> usize {
        let sites = self.sites.iter().filter(|(name, _)| Some(name.as_str()) != except);
        let different: BTreeSet<&Grants> = sites.filter_map(|(_, site)| site.terms.grants.as_ref()).collect();
        different.into_iter().map(Grants::encoded_len).sum()
    }

    /// Announces the gateways and the relay at which sites reach the hub.
    pub fn set_gateways(&mut self, gateways: Vec<Gateway>, relay: String, relay_ca: String, issuer: Issuer<'_>) {
        self.hub.gateways = gateways;
        self.hub.relay = relay;
        self.hub.relay_ca = relay_ca;
        self.publish(issuer);
    }

    /// The number of the next notice. It is at least the time in milliseconds, so that a table that is restored from a
    /// backup continues above the numbers of the lost one.
    fn next_number(&self, issuer: Issuer<'_>) -> u64 {
        (self.hub.number + 1).max(issuer.now.saturating_mul(1000))
    }

    /// Signs a new notice if its content has changed.
    fn publish(&mut self, issuer: Issuer<'_>) {
        self.hub.lineage = issuer.lineage.clone();
        let voided = self.voided.iter().map(|(site, void)| (*site, void.serial)).collect();
        let revoked = self.noticed_revocations();
        let mut notice = RevocationList { hub: self.hub.clone(), voided, compacted: self.compacted, revoked };
        if self.notice.as_ref().and_then(Signed::unverified).as_ref() != Some(&notice) {
            self.hub.number = self.next_number(issuer);
            notice.hub.number = self.hub.number;
            self.notice = Some(Signed::new(&notice, issuer.signer));
        }
    }

    /// The trust state of the hub's own nodes. None before the first notice.
    pub fn trust_state(&self) -> Option<TrustState> {
        let outdated = self.sites.iter().filter(|(_, site)| site.outdated_below != 0 && !site.is_removed);
        let outdated = outdated.map(|(name, site)| (name_hash(name), site.outdated_below)).collect();
        let admitted = self.sites.iter().filter(|(_, site)| !site.is_removed);
        Some(TrustState {
            hub: self.hub.clone(),
            notice: Some(self.notice.clone()?),
            outdated,
            budget: self.budget,
            budgets: admitted.filter_map(|(name, site)| Some((name.clone(), site.terms.budget?))).collect(),
            ..TrustState::default()
        })
    }

    /// Answers a certificate request. The first request that is signed with an invitation sets the key of the invited
    /// site.
    pub fn answer(&mut self, request: &Request, issuer: Issuer<'_>) -> Answer {
        let application = request.verify().filter(|application| application.hub == issuer.lineage.first);
        let name =
            application.ok_or(SiteError::Invalid).and_then(|application| self.recognise(application, issuer.now));
        match name {
            Ok(name) => {
                self.replace_certificate_from_the_future(&name, issuer);
                self.publish(issuer);
                self.renew(&name, issuer);
                Answer {
                    certificate: self.certificate(&name, issuer),
                    notice: self.notice.clone(),
                    signed_time: request.sign_time(issuer.now, issuer.signer),
                    ..Answer::default()
                }
            }
            Err(error @ SiteError::Invalid) => Answer::refused(error),
            // A restored table refuses a site that joined after the backup. The refusal includes the notice, because
            // the restore may have changed the gateways. The site can then connect to a present gateway, and show its
            // certificate, from which the table recovers it.
            Err(error) => Answer { notice: self.notice.clone(), ..Answer::refused(error) },
        }
    }

    /// The name of the record for a site that has the `keys`, and shows `invitation`.
    fn find_record(&self, keys: &[Key], invitation: &Key) -> Result<String, SiteError> {
        if keys.iter().any(|key| self.is_revoked(key)) {
            return Err(SiteError::Revoked);
        }
        // A machine that has joined with a shared invitation still presents that invitation. If the invitation is
        // revoked later, the machine stays admitted by its own key.
        let has_record = self.sites.values().any(|site| keys.contains(&site.key));
        if self.is_revoked(invitation) && !has_record {
            return Err(SiteError::Revoked);
        }
        let mut candidates = Vec::new();
        for (name, site) in &self.sites {
            let has_key = keys.contains(&site.key);
            let has_invitation = site.terms.invited_until.is_some() && site.terms.admits == *invitation;
            // A shared invitation counts only for a machine without a record. Otherwise a suspended machine could use
            // it again, and return under a new name.
            let may_use_invitation = site.terms.count.is_none() || !has_record;
            if has_key || (has_invitation && may_use_invitation) {
                candidates.push((name, site, has_key));
            }
        }
        // An admitted record wins over a removed one, and then a match by key over a match by invitation.
        let best = candidates.into_iter().min_by_key(|(_, site, has_key)| (site.is_removed, !*has_key));
        let (name, _, _) = best.ok_or(SiteError::Unknown)?;
        Ok(name.clone())
    }

    /// Checks that the site which applies may have a certificate, and records its key. Returns its name.
    fn recognise(&mut self, application: Application, now: u64) -> Result<String, SiteError> {
        let Application { lineage, key, is_cluster, invitation, wish, .. } = application;
        let keys = lineage.keys();
        let name = self.find_record(&keys, &invitation)?;
        let site = self.sites.get_mut(&name).ok_or(SiteError::Unknown)?;
        if site.is_removed {
            return Err(SiteError::Removed(name));
        }
        if site.needs_confirmation {
            return Err(SiteError::RevokedSinceBackup(name));
        }
        if site.terms.is_cluster != is_cluster {
            return Err(SiteError::Type(name));
        }
        if site.key.is_empty() {
            // The expiry of an invitation is checked only at its first use. After that, the recorded key identifies the
            // site.
            if site.terms.invited_until.is_some_and(|end| end < now) {
                return Err(SiteError::Expired(name));
            }
            if site.terms.count.is_some() {
                return self.enrol(&name, key, &wish, now);
            }
        } else if !keys.contains(&site.key) {
            return Err(SiteError::Used(name));
        }
        let may_record_key = match lineage.since(&site.key) {
            // The record has no key yet, because the check above has refused a request whose `lineage` lacks the
            // recorded key.
            None => true,
            // Only a cluster rotates its key, and it never returns to an earlier one.
            Some(later) => is_cluster && later.keys().contains(&key),
        };
        if site.key != key && may_record_key {
            site.key = key;
            site.outdate_certificate();
        }
        Ok(name)
    }

    /// Replaces a certificate that the hub issued while its clock was ahead.
    ///
    /// A site uses the issue time of its certificate as a lower bound for the current time. If the issue time is far in
    /// the future, the certificates of all other nodes look expired to the site. Only a certificate with a higher
    /// serial replaces that one.
    ///
    /// The hub cannot tell whether its clock was ahead then, or is behind now. So `outdate_certificate` saves the old
    /// issue time in `latest_issued`, and the new certificate expires no earlier than the old one.
    fn replace_certificate_from_the_future(&mut self, name: &str, issuer: Issuer<'_>) {
        if let Some(site) = self.sites.get_mut(name)
            && site.issued > issuer.now + CLOCK_SKEW
        {
            site.outdate_certificate();
            if site.serial >= self.hub.number {
                // The new certificate needs a higher serial, and only a new notice provides one.
                self.notice = None;
            }
        }
    }

    /// Issues a new certificate if the last one is due or void. Repeated requests change nothing.
    fn renew(&mut self, name: &str, issuer: Issuer<'_>) {
        let Some(site) = self.sites.get_mut(name) else { return };
        let last =
            Certificate { issued: site.issued, not_after: site.issued + issuer.lifetime, ..Certificate::default() };
        // A site requests a new certificate once the renewal period has passed. The hub already renews after half of
        // that period, so that a site whose clock is a little ahead does not ask in vain.
        let is_due = site.issued == 0 || issuer.now.abs_diff(site.issued) >= last.renewal_period() / 2;
        let mut voids = self.voided.get(&name_hash(name)).into_iter().chain(&self.compacted);
        let is_void = voids.any(|void| site.serial < void.serial);
        if is_due || is_void {
            site.outdate_certificate();
            site.serial = self.hub.number;
            site.issued = issuer.now;
        }
        site.not_after = site.not_after.max(site.issued + issuer.lifetime);
    }

    /// The last certificate of a site, signed by the newest key. None if it has none, or is not admitted.
    pub fn certificate(&self, name: &str, issuer: Issuer<'_>) -> Option<Signed> {
        let site = self.sites.get(name).filter(|site| site.is_admitted() && site.issued != 0)?;
        let Site { terms, key, serial, issued, not_after, .. } = site.clone();
        let SiteTerms { is_cluster, may_order, grants, is_member, .. } = terms;
        let not_after = not_after.min(issued.max(site.latest_issued) + issuer.lifetime);
        let certificate = Certificate {
            name: name.to_owned(),
            key,
            is_cluster,
            may_order,
            serial,
            issued,
            not_after,
            grants,
            is_member,
        };
        Some(Signed::new(&certificate, issuer.signer))
    }
}
