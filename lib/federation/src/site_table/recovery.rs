//! Brings a site table that was restored from a backup up to date.
//!
//! The lost table has signed notices and certificates since the backup, and the sites still have them. A notice shows
//! which sites it has revoked, and a certificate which site it has admitted. A table cannot tell that it was restored, so
//! it always checks both. They change nothing if this table has issued them.

use super::{Issuer, Site, SiteTable, SiteTerms};
use crate::lineage::Lineage;
use crate::signed::Signed;
use crate::statements::{Certificate, RevocationList, name_hash};
use crate::trust::Passport;
use prost::Message;
use std::collections::BTreeMap;

/// Most revocations of one site that are remembered one by one.
const MAX_KNOWN_VOIDS: usize = 4;

/// A site that cannot be listed within so many seconds is suspended. Nobody could see it, or suspend it.
pub(super) const LISTING_TIME: u64 = 300;

/// A certificate that this site table has not issued.
#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct Witness {
    #[prost(message, required, tag = "1")]
    certificate: Certificate,
    /// Since when its site is known to be unlisted, or 0.
    #[prost(uint64, tag = "2")]
    unlisted_since: u64,
}

impl Site {
    fn knows_void(&self, serial: u64) -> bool {
        serial <= self.known_until || self.known_voids.contains(&serial)
    }

    pub(super) fn record_void(&mut self, serial: u64) {
        if !self.knows_void(serial) {
            self.known_voids.push(serial);
            self.known_voids.sort_unstable();
        }
        if self.known_voids.len() > MAX_KNOWN_VOIDS {
            self.known_until = self.known_voids.remove(0);
        }
    }
}

impl SiteTable {
    /// Takes over the revocations of a notice of this hub, whether it is newer than the present one or not.
    pub fn recover(&mut self, signed: &Signed, issuer: Issuer<'_>) {
        let Some(RevocationList { hub, voided, compacted, revoked }) =
            signed.unverified().filter(|notice: &RevocationList| {
                let theirs = &notice.hub.lineage;
                let ours = issuer.lineage;
                let is_trusted = theirs.extends(ours) || ours.trusted_keys(issuer.now).contains(&theirs.newest());
                is_trusted && self.notice.is_some() && signed.verify::<RevocationList>(&theirs.newest()).is_some()
            })
        else {
            return;
        };
        self.fill_known_until();
        self.note_rotations(&hub.lineage, issuer);
        let is_newer = hub.number > self.hub.number;
        if is_newer {
            self.hub.number = hub.number;
            self.notice = None;
        }
        self.add_revoked(revoked);
        let withdrawn = self.sites.iter().filter_map(|(name, site)| {
            let serial = *voided.get(&name_hash(name)).filter(|serial| !site.knows_void(**serial))?;
            Some((name.clone(), serial, site.serial >= serial))
        });
        for (name, serial, is_renewed) in withdrawn.collect::<Vec<_>>() {
            self.void(&name, serial, issuer);
            self.sites.entry(name.clone()).and_modify(|site| site.needs_confirmation = true);
            if is_renewed {
                // The site was first, and has a certificate of this site table.
                self.void(&name, self.next_number(issuer), issuer);
            }
        }
        if let Some(void) = compacted {
            self.compacted.get_or_insert_default().raise(void.serial, void.until);
        }
        // A serial is a time in milliseconds. An old notice has entries whose certificates have ended.
        for (site, serial) in voided.into_iter().filter(|(_, at)| is_newer || at / 1000 + issuer.lifetime >= issuer.now)
        {
            if self.voided.get(&site).is_none_or(|void| void.serial < serial) {
                self.voided.entry(site).or_default().raise(serial, issuer.now + issuer.lifetime);
            }
        }
        self.publish(issuer);
    }

    /// A site has connected with `passport`. If the site table lacks its certificate, [`SiteTable::set_sites`] takes that over.
    pub fn witness(&mut self, passport: &Passport, issuer: Issuer<'_>) {
        let shown = Lineage { first: issuer.lineage.first.clone(), links: passport.hub_links.clone() };
        self.note_rotations(&shown, issuer);
        let Some(new) = passport.certificate.as_ref().and_then(Certificate::unverified) else { return };
        if let Some(site) =
            self.sites.get_mut(&new.name).filter(|site| site.key == new.key && new.serial <= site.serial)
        {
            site.has_connected = true;
            return;
        }
        let verified = self.trust_state().and_then(|trust| trust.verify(passport, issuer.now).ok());
        let Some(certificate) = verified.and_then(|verified| verified.site) else { return };
        let witness = self.witnessed.entry(certificate.name.clone()).or_default();
        if witness.certificate.serial < certificate.serial {
            witness.certificate = certificate;
        }
    }

    /// The certificates of sites that have connected, and are not among those of [`SiteTable::set_sites`].
    pub fn unlisted(&self) -> impl Iterator<Item = &Certificate> {
        self.witnessed.values().map(|witness| &witness.certificate)
    }

    /// Whether the authority was rotated after the backup. Sites then accept no notice of this site table.
    pub fn lacks_newest_key(&self) -> bool {
        self.rotations_seen > self.hub.lineage.links.len() as u64
    }

    fn note_rotations(&mut self, shown: &Lineage, issuer: Issuer<'_>) {
        let ours = issuer.lineage;
        // It may also have been rotated again since, to a key that the sites do not follow.
        if shown.first == ours.first && !ours.links.starts_with(&shown.links) && shown.is_valid() {
            self.rotations_seen = self.rotations_seen.max(shown.links.len().max(ours.links.len() + 1) as u64);
        }
    }

    /// The records of an earlier release are complete up to its last notice.
    pub(super) fn fill_known_until(&mut self) {
        for site in self.sites.values_mut().filter(|site| site.known_until == 0) {
            site.known_until = self.hub.number;
        }
    }

    pub(super) fn apply_witnessed(&mut self, wanted: &BTreeMap<String, SiteTerms>, issuer: Issuer<'_>) {
        for (name, mut witness) in std::mem::take(&mut self.witnessed) {
            if self.voided.get(&name_hash(&name)).is_some_and(|void| witness.certificate.serial < void.serial) {
                continue;
            }
            if witness.unlisted_since == 0 {
                witness.unlisted_since = issuer.now;
            }
            let now = self.next_number(issuer).max(witness.certificate.serial + 1);
            let is_revoked = self.is_revoked(&witness.certificate.key);
            let has_outdated_peer = wanted.get(&name).is_some_and(|terms| self.is_revoked(&terms.admits));
            let void = match self.sites.get_mut(&name).filter(|site| !site.is_removed) {
                _ if is_revoked => Some(witness.certificate.serial + 1),
                Some(site) => take_over(site, witness.certificate, now),
                // The operator cannot create a second PeatPeer, and this one lists the site.
                None if has_outdated_peer => {
                    let Certificate { serial, issued, not_after, .. } = witness.certificate;
                    let terms = SiteTerms::of(&witness.certificate);
                    let key = witness.certificate.key;
                    let site = Site { terms, key, serial, issued, not_after, known_until: serial, ..Site::default() };
                    self.sites.insert(name.clone(), site);
                    None
                }
                None if issuer.now > witness.unlisted_since + LISTING_TIME => Some(now),
                None => {
                    self.witnessed.insert(name, witness);
                    continue;
                }
            };
            if let Some(serial) = void {
                self.void(&name, serial, issuer);
                // New certificates get the number of the notice.
                self.hub.number = self.hub.number.max(serial);
            }
        }
    }
}

/// Makes `shown` the last certificate of `site`, unless a later one is. Returns the serial below which certificates must
/// be voided, if any must. `now`: one above all serials so far.
fn take_over(site: &mut Site, shown: Certificate, now: u64) -> Option<u64> {
    let is_newer_than_terms = shown.serial > site.known_until;
    if !site.key.is_empty() && site.key != shown.key && shown.serial < site.known_until.max(site.serial) {
        // An earlier holder of the name, or the same cluster before a rotation.
        let first_own = if site.serial == 0 { site.known_until } else { site.known_until.min(site.serial) };
        return (shown.serial < first_own).then_some(first_own);
    }
    let terms = &site.terms;
    let is_first = site.serial == 0;
    let has_same_type = (terms.is_cluster, terms.is_member) == (shown.is_cluster, shown.is_member);
    let has_same_terms = has_same_type && (terms.may_order, &terms.grants) == (shown.may_order, &shown.grants);
    let may_grant_more = !SiteTerms::of(&shown).have_rights(terms.may_order, terms.grants.as_ref());
    // The terms are those of the backup, and must not give back a right that was withdrawn since.
    site.needs_confirmation = !has_same_type || is_newer_than_terms && may_grant_more;
    site.known_until = if is_first { shown.serial } else { site.known_until.max(shown.serial) };
    site.key = shown.key;
    site.serial = shown.serial;
    site.issued = if has_same_terms { shown.issued } else { 0 };
    site.not_after = site.not_after.max(shown.not_after);
    (!has_same_terms).then_some(now)
}
