//! The trust state of a node: the hub's keys and notice, by which it verifies the nodes of the hub and of other sites.

use crate::invitation::Invitation;
use crate::lineage::Lineage;
use crate::request::{Answer, Request};
use crate::signed::{Key, Signed, Signer};
use crate::statements::{Certificate, Gateway, Hub, HubRelay, MAX_NOTICED, RevocationList, name_hash, short_hash};
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};

/// Why a certificate or notice is not accepted. A refused peer receives the text.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TrustError {
    /// No trusted key of the hub has signed it.
    #[error("it is not signed by the hub of this node, or by a key that the hub has retired")]
    Untrusted,
    /// It names a key that this site does not have.
    #[error("the certificate of site {0} is for another key")]
    WrongKey(String),
    /// It has ended.
    #[error("the certificate of site {0} has expired")]
    Expired(String),
    /// The notice voids it.
    #[error("the hub has withdrawn the certificate of site {0}")]
    Void(String),
    /// The notice names its key.
    #[error("the hub has revoked this key of site {0} for good")]
    Revoked(String),
    /// Other sites still accept it.
    #[error("the hub has a certificate with wider rights for site {0}")]
    Outdated(String),
}

/// The credentials that a node presents to the hub or to another site, besides the certificate of its pod.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Passport {
    /// The links of the hub, which the other node may not know yet.
    #[prost(message, repeated, tag = "1")]
    pub hub_links: Vec<Signed>,
    /// The certificate of its site. None for the hub.
    #[prost(message, optional, tag = "2")]
    pub certificate: Option<Signed>,
    /// The links of its site since the certified key.
    #[prost(message, repeated, tag = "3")]
    pub site_links: Vec<Signed>,
}

/// A verified [`Passport`]. The node must still show that it has one of the keys, or a certificate signed by one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VerifiedPassport {
    /// None for the hub.
    pub site: Option<Certificate>,
    /// The trusted keys of its site, or of the hub.
    pub keys: Vec<Key>,
}

/// The keys, notice and certificate that a node or cluster has from its hub. It has no secret, and each part is verified
/// before it is added. `membership.proto` calls its encoding `standing`.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct TrustState {
    /// The newest description of the hub, from an invitation or a notice.
    #[prost(message, required, tag = "1")]
    pub hub: Hub,
    /// The newest [`RevocationList`].
    #[prost(message, optional, tag = "2")]
    pub notice: Option<Signed>,
    /// The [`Certificate`] of this site, valid or not.
    #[prost(message, optional, tag = "3")]
    pub certificate: Option<Signed>,
    /// How this site asks for one. None for the hub.
    #[prost(message, optional, tag = "4")]
    pub request: Option<Request>,
    /// The keys of this site.
    #[prost(message, required, tag = "5")]
    pub own: Lineage,
    /// The addresses at which the site has reached its hub, one in each entry, the latest first.
    #[prost(message, repeated, tag = "6")]
    pub worked: Vec<Gateway>,
    /// The relay through which it has last done so.
    #[prost(message, optional, tag = "7")]
    pub worked_relay: Option<HubRelay>,
    /// Only at the hub, by the hash of a site's name: the serial below which its certificates lack some of its rights.
    /// Gateways refuse these, so that the site asks for the new one.
    #[prost(btree_map = "fixed64, uint64", tag = "8")]
    pub outdated: BTreeMap<u64, u64>,
    /// Only at the hub: the most bytes that a site without a budget of its own may store there.
    #[prost(uint64, optional, tag = "9")]
    pub budget: Option<u64>,
    /// Those budgets, by the name of the site.
    #[prost(btree_map = "string, uint64", tag = "10")]
    pub budgets: BTreeMap<String, u64>,
    /// Only in a cluster that is a site: its trust state as the hub of its members.
    #[prost(message, optional, boxed, tag = "11")]
    pub members: Option<Box<Self>>,
    /// The hashes of revoked keys that an earlier notice had, and the present one lacks. A hub that is restored from a
    /// backup may not know them yet.
    #[prost(fixed64, repeated, tag = "12")]
    pub revoked_earlier: Vec<u64>,
}

impl TrustState {
    /// The trust state of a site with the keys `own` that has `invitation`, and had `before`. `site` has one of these keys.
    ///
    /// # Errors
    /// The invitation has a certificate that is not for this site.
    pub fn invited(
        before: Option<Self>,
        invitation: &Invitation,
        own: Lineage,
        site: &dyn Signer,
    ) -> Result<Self, TrustError> {
        let Invitation { hub, is_cluster, certificate, .. } = invitation;
        let before =
            before.filter(|before| before.hub.lineage.first == hub.lineage.first && before.own.first == own.first);
        let mut trust = before.unwrap_or_else(|| Self { hub: hub.clone(), ..Self::default() });
        if hub.number > trust.hub.number && hub.lineage.extends(&trust.hub.lineage) {
            trust.set_hub(hub.clone());
        }
        let wish = if invitation.batch.is_empty() { String::new() } else { invitation.name.clone() };
        let secret = invitation.secret_key();
        let secret = secret.as_ref().map(|secret| secret as &dyn Signer);
        trust.request = Some(Request::new(hub.lineage.first.clone(), own.clone(), site, *is_cluster, secret, wish));
        trust.own = own;
        trust.learn(&Answer { certificate: certificate.clone(), ..Answer::default() })?;
        Ok(trust)
    }

    /// Whether this is the hub itself.
    pub const fn is_hub(&self) -> bool {
        self.request.is_none()
    }

    /// Itself, and its trust state towards its members if it has one.
    pub fn roles(&self) -> impl Iterator<Item = &Self> {
        std::iter::once(self).chain(self.members.as_deref())
    }

    /// The role in which `node` is a gateway for the sites or the members of this cluster.
    pub fn role_of_gateway(&self, node: &[u8]) -> Option<&Self> {
        self.roles().find(|role| role.is_hub() && role.hub.gateways.iter().any(|gateway| gateway.id == node))
    }

    /// The role in which this node meets the holder of `passport`.
    pub fn role_towards(&self, passport: &Passport) -> &Self {
        match self.members.as_deref() {
            // This cluster has certified the holder, so it is one of its members.
            Some(members) if members.has_signed(passport) => members,
            Some(_) | None => self,
        }
    }

    fn has_signed(&self, passport: &Passport) -> bool {
        passport.certificate.as_ref().is_some_and(|signed| verify(signed, &self.hub.lineage.keys()).is_ok())
    }

    /// The latest description of the hub. An operator of an earlier release drops fields of `hub`, but not of the signed
    /// notice.
    pub fn latest_hub(&self) -> Hub {
        let noticed = self.notice().hub;
        if noticed.number >= self.hub.number { noticed } else { self.hub.clone() }
    }

    /// The content of the site's certificate.
    pub fn site(&self) -> Option<Certificate> {
        self.certificate.as_ref()?.unverified()
    }

    /// The content of the notice; empty if there is none.
    pub fn notice(&self) -> RevocationList {
        self.notice.as_ref().and_then(Signed::unverified).unwrap_or_default()
    }

    /// The certificate and the notice, for [`Self::learn`] on another node.
    pub fn news(&self) -> Answer {
        Answer { certificate: self.certificate.clone(), notice: self.notice.clone(), ..Answer::default() }
    }

    /// Takes the notice and the certificate of `news` where they are newer. Returns whether one was.
    ///
    /// # Errors
    /// The certificate is not for this site. A notice that is not the hub's is ignored.
    pub fn learn(&mut self, news: &Answer) -> Result<bool, TrustError> {
        let has_notice = news.notice.as_ref().is_some_and(|notice| {
            self.learn_notice(notice) || self.members.as_mut().is_some_and(|members| members.learn_notice(notice))
        });
        if self.is_hub() {
            return Ok(has_notice);
        }
        let Some(signed) = news.certificate.as_ref() else { return Ok(has_notice) };
        if self.certificate.as_ref() == Some(signed) {
            return Ok(has_notice);
        }
        let new: Certificate = verify(signed, &self.hub.lineage.keys())?;
        if !self.own.keys().contains(&new.key) {
            return Err(TrustError::WrongKey(new.name));
        }
        let is_newer = self.site().is_none_or(|old| rank(&old) < rank(&new));
        if is_newer {
            self.certificate = Some(signed.clone());
        }
        Ok(has_notice || is_newer)
    }

    fn learn_notice(&mut self, signed: &Signed) -> bool {
        let Some(RevocationList { hub, .. }) = signed.unverified() else { return false };
        let known = self.notice().hub;
        // Only the newest key may sign, so a retired one cannot end the updates by a high number.
        let is_accepted = (hub.lineage.links.len(), hub.number) > (known.lineage.links.len(), known.number)
            && hub.lineage.extends(&self.hub.lineage)
            // A restored hub may lack the newest key, and its nodes must still obey its own notices.
            && (!self.is_hub() || hub.lineage == self.hub.lineage)
            && signed.verify::<RevocationList>(&hub.lineage.newest()).is_some();
        if is_accepted {
            let revoked = self.notice().revoked;
            self.notice = Some(signed.clone());
            self.keep_revoked(revoked);
            if hub.number >= self.hub.number || hub.lineage != self.hub.lineage {
                self.set_hub(hub);
            }
        }
        is_accepted
    }

    /// Takes over the revoked keys that `earlier` knew, which this replaces.
    pub fn keep_revocations_of(&mut self, earlier: &Self) {
        if self.hub.lineage.first == earlier.hub.lineage.first {
            self.keep_revoked([earlier.revoked_earlier.clone(), earlier.notice().revoked].concat());
        }
        if let Some((members, earlier)) = self.members.as_mut().zip(earlier.members.as_ref()) {
            members.keep_revocations_of(earlier);
        }
    }

    /// Keeps the latest of those that the notice does not name.
    fn keep_revoked(&mut self, revoked: Vec<u64>) {
        let mut known = BTreeSet::from_iter(self.notice().revoked);
        self.revoked_earlier.extend(revoked);
        self.revoked_earlier.retain(|key| known.insert(*key));
        self.revoked_earlier.drain(..self.revoked_earlier.len().saturating_sub(MAX_NOTICED));
    }

    /// Whether `signed` is a notice of the hub that has a revocation which the present one has not.
    pub fn lacks_revocation_of(&self, signed: &Signed) -> bool {
        if self.notice.as_ref() == Some(signed) {
            return false;
        }
        let Some(RevocationList { hub, voided, revoked, .. }) = signed.unverified() else {
            return false;
        };
        let ours = &self.hub.lineage;
        let known = self.notice();
        let lacks_void = voided.iter().any(|(site, serial)| known.voided.get(site) != Some(serial));
        let lacks_key = revoked.iter().any(|key| !known.revoked.contains(key));
        (lacks_void || lacks_key)
            && (hub.lineage.extends(ours) || ours.extends(&hub.lineage))
            && signed.verify::<RevocationList>(&hub.lineage.newest()).is_some()
    }

    /// None for a site without a certificate.
    pub fn passport(&self) -> Option<Passport> {
        let site_links = if self.is_hub() { Vec::new() } else { self.own.since(&self.site()?.key)?.links };
        Some(Passport { hub_links: self.hub.lineage.links.clone(), certificate: self.certificate.clone(), site_links })
    }

    /// `now`, or a later time that has certainly passed. So a clock that was never set accepts no old certificates.
    pub fn earliest(&self, now: u64) -> u64 {
        self.site().map_or(now, |site| now.max(site.issued))
    }

    /// Verifies the passport of another node. No certificate is refused for being too new, since clocks may be behind.
    ///
    /// # Errors
    /// [`TrustError`].
    pub fn verify(&self, passport: &Passport, now: u64) -> Result<VerifiedPassport, TrustError> {
        let known = &self.hub.lineage;
        let now = self.earliest(now);
        let shown = Lineage { first: known.first.clone(), links: passport.hub_links.clone() };
        let keys = if shown.extends(known) { &shown } else { known }.trusted_keys(now);
        let Some(signed) = &passport.certificate else { return Ok(VerifiedPassport { site: None, keys }) };
        let site: Certificate = verify(signed, &keys)?;
        self.check(&site, now)?;
        let lineage = Lineage { first: site.key.clone(), links: passport.site_links.clone() };
        if !lineage.is_valid() || !(site.is_cluster || lineage.links.is_empty()) {
            return Err(TrustError::WrongKey(site.name));
        }
        Ok(VerifiedPassport { site: Some(site), keys: lineage.trusted_keys(now) })
    }

    /// Whether `passport` shows that the hub has certified `key` at some time, and has not revoked it since.
    pub fn has_certified(&self, passport: &Passport, key: &[u8]) -> bool {
        let site = passport.certificate.as_ref().and_then(|signed| verify(signed, &self.hub.lineage.keys()).ok());
        site.is_some_and(|site| site.key == key && !matches!(self.check(&site, 0), Err(TrustError::Revoked(_))))
    }

    /// Checks a certificate of the hub against notice and time.
    ///
    /// # Errors
    /// It is revoked, void, outdated or expired.
    pub fn check(&self, site: &Certificate, now: u64) -> Result<(), TrustError> {
        let notice = self.notice();
        let key = short_hash(&site.key);
        if notice.revoked.contains(&key) || self.revoked_earlier.contains(&key) {
            return Err(TrustError::Revoked(site.name.clone()));
        }
        if notice.voided.get(&name_hash(&site.name)).is_some_and(|serial| site.serial < *serial) {
            return Err(TrustError::Void(site.name.clone()));
        }
        if self.outdated.get(&name_hash(&site.name)).is_some_and(|serial| site.serial < *serial) {
            return Err(TrustError::Outdated(site.name.clone()));
        }
        if now > site.not_after {
            return Err(TrustError::Expired(site.name.clone()));
        }
        if notice.compacted.is_some_and(|void| site.serial < void.serial && site.not_after <= void.until) {
            return Err(TrustError::Void(site.name.clone()));
        }
        Ok(())
    }
}

/// Orders the certificates of a site, oldest first. The expiry counts too, because a longer lifetime at the hub extends
/// the same certificate.
fn rank(site: &Certificate) -> (u64, u64, u64) {
    (site.serial, site.issued, site.not_after)
}

fn verify(signed: &Signed, keys: &[Key]) -> Result<Certificate, TrustError> {
    keys.iter().rev().find_map(|key| signed.verify(key)).ok_or(TrustError::Untrusted)
}
