//! Decides what `spec.join` and its invitation make of a mesh's trust state as a site.

use peat_federation::{Invitation, Lineage, Signer, TrustState};

use super::admission::Sites;
use super::condition::JOINED;
use crate::conditions::NewCondition;

/// The Secret that `spec.join` names.
#[derive(Debug, Clone)]
pub struct InvitationSecret {
    /// Its name.
    pub name: String,
    /// None if it does not exist. The error says why its content is no invitation for this mesh.
    pub content: Option<Result<Invitation, String>>,
}

/// The place of a mesh at a hub.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Membership {
    /// Its certificate, and what it knows of the hub.
    pub trust: TrustState,
    /// The Secret of the invitation that it has used last.
    pub invitation_name: String,
}

/// The keys of the mesh's CA.
#[derive(Clone, Copy)]
pub struct Keys<'a> {
    /// All that it has had.
    pub lineage: &'a Lineage,
    /// The one that a hub certifies.
    pub signer: &'a dyn Signer,
}

impl std::fmt::Debug for Keys<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Keys").finish_non_exhaustive()
    }
}

/// Why a mesh does not follow `spec.join`. Its present membership stays as it is.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// Its sites would lose their hub.
    #[error("the mesh has sites, and a hub cannot join another")]
    IsHub,
    /// The Secret does not exist, and the mesh has not used it.
    #[error("the operator's namespace has no Secret {0}")]
    Missing(String),
    /// The Secret has no usable invitation.
    #[error("{0}")]
    Invalid(String),
}

impl Refusal {
    /// The condition `Joined`.
    pub fn condition(&self) -> NewCondition {
        let reason = match self {
            Self::IsHub => "IsHub",
            Self::Missing(_) => "InvitationMissing",
            Self::Invalid(_) => "InvalidInvitation",
        };
        NewCondition::unmet(JOINED, reason, self.to_string())
    }
}

/// The memberships that a mesh keeps.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Memberships {
    /// The one in use.
    pub present: Option<Membership>,
    /// The one before the last edit of `spec.join`. That edit may be a mistake, and the Secret of the earlier invitation
    /// may be gone. Without this, only a visit would bring the site back.
    pub former: Option<Membership>,
}

impl Memberships {
    /// Follows the removal of `spec.join`.
    pub fn leave(&mut self) {
        if let Some(left) = self.present.take() {
            self.former = Some(left);
        }
    }

    /// Makes `new` the present membership.
    pub fn enter(&mut self, new: Membership) {
        let has_other_invitation = |old: &Membership| old.invitation_name != new.invitation_name;
        if self.present.as_ref().is_some_and(has_other_invitation) {
            self.former = self.present.take();
        } else if !self.former.as_ref().is_some_and(has_other_invitation) {
            // The edit is undone, and `new` continues the former membership.
            self.former = None;
        }
        self.present = Some(new);
    }

    /// Both, the present one first.
    pub fn iter(&self) -> impl Iterator<Item = &Membership> {
        self.present.iter().chain(&self.former)
    }
}

/// The membership that `secret` gives a mesh which has the `known` ones, and PeatPeers for these `sites`.
pub fn follow(
    secret: &InvitationSecret,
    known: &Memberships,
    sites: &Sites,
    keys: Keys<'_>,
) -> Result<Membership, Refusal> {
    if known.present.is_none() && sites.values().any(|terms| !terms.is_member) {
        return Err(Refusal::IsHub);
    }
    let invitation = match &secret.content {
        Some(Ok(invitation)) if invitation.hub.lineage.first == keys.lineage.first => {
            return Err(Refusal::Invalid(
                "this mesh has issued the invitation itself: use it in the other cluster".into(),
            ));
        }
        Some(Ok(invitation)) => invitation.clone(),
        Some(Err(message)) => return Err(Refusal::Invalid(message.clone())),
        None => {
            let Some(used) = known.iter().find(|membership| membership.invitation_name == secret.name) else {
                return Err(Refusal::Missing(secret.name.clone()));
            };
            if used.trust.certificate.is_none() {
                // Its request has the signature of the invitation, and cannot be made again.
                return Ok(used.clone());
            }
            // The hub knows the key of the mesh, so it needs no invitation.
            Invitation { hub: used.trust.hub.clone(), is_cluster: true, ..Invitation::default() }
        }
    };
    let mut trust_states = known.iter().map(|membership| &membership.trust);
    let before = trust_states.find(|trust| trust.hub.lineage.first == invitation.hub.lineage.first).cloned();
    match TrustState::invited(before, &invitation, keys.lineage.clone(), keys.signer) {
        Ok(trust) => Ok(Membership { trust, invitation_name: secret.name.clone() }),
        Err(error) => Err(Refusal::Invalid(format!("{error}: `kubectl peat sites` prints the key of this mesh"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use peat_federation::{Issuer, SecretKey, SiteTable, SiteTerms};

    fn key(seed: u8) -> SecretKey {
        SecretKey::from_seed(&[seed; 32]).unwrap()
    }

    /// The invitation of the hub with the key `seed`, with a certificate for the site's key.
    fn invitation(seed: u8) -> Invitation {
        let lineage = Lineage::new(key(seed).key());
        let issuer = Issuer { lineage: &lineage, signer: &key(seed), lifetime: 1000, now: 1_800_000_000 };
        let terms = SiteTerms { admits: key(9).key(), is_cluster: true, ..SiteTerms::default() };
        let mut site_table = SiteTable::default();
        site_table.set_sites(&[("ship".to_owned(), terms)].into(), issuer);
        let certificate = site_table.certificate("ship", issuer);
        Invitation { hub: site_table.hub, is_cluster: true, certificate, ..Invitation::default() }
    }

    fn edit(known: &mut Memberships, join: Option<(&str, Option<Invitation>)>) {
        let Some((name, invitation)) = join else { return known.leave() };
        let secret = InvitationSecret { name: name.to_owned(), content: invitation.map(Ok) };
        let keys = Keys { lineage: &Lineage::new(key(9).key()), signer: &key(9) };
        if let Ok(membership) = follow(&secret, known, &Sites::new(), keys) {
            known.enter(membership);
        }
    }

    #[test]
    fn site_keeps_its_certificate_through_any_edit_that_is_undone_without_its_invitation() {
        let other_hub = Some(("other hub", Some(invitation(2))));
        for mistake in [None, Some(("typo", None)), Some(("same hub", Some(invitation(1)))), other_hub] {
            let mut known = Memberships::default();
            edit(&mut known, Some(("right", Some(invitation(1)))));
            // The operator reconciles more than once.
            for _ in 0..2 {
                edit(&mut known, mistake.clone());
            }
            assert_eq!(known.present.is_some(), mistake.is_some());
            for _ in 0..2 {
                edit(&mut known, Some(("right", None)));
            }
            let present = known.present.unwrap();
            assert_eq!(present.invitation_name, "right", "{mistake:?}");
            assert_eq!(present.trust.certificate, invitation(1).certificate, "{mistake:?}");
        }
    }
}
