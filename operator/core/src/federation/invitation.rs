//! Decides what `spec.join` and its invitation make of a mesh's standing as a site.

use peat_federation::{Invitation, Lineage, Signer, Standing};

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
    pub standing: Standing,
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

/// The membership that `secret` gives a mesh which has the `present` one, and PeatPeers for these `sites`.
pub fn follow(
    secret: &InvitationSecret,
    present: Option<&Membership>,
    sites: &Sites,
    keys: Keys<'_>,
) -> Result<Membership, Refusal> {
    if present.is_none() && sites.values().any(|terms| !terms.is_member) {
        return Err(Refusal::IsHub);
    }
    let invitation = match &secret.content {
        Some(Ok(invitation)) if invitation.hub.lineage.first == keys.lineage.first => {
            return Err(Refusal::Invalid("the invitation is that of this mesh: use it in the other cluster".into()));
        }
        Some(Ok(invitation)) => invitation.clone(),
        Some(Err(message)) => return Err(Refusal::Invalid(message.clone())),
        None => {
            let Some(used) = present.filter(|membership| membership.invitation_name == secret.name) else {
                return Err(Refusal::Missing(secret.name.clone()));
            };
            if used.standing.certificate.is_none() {
                // Its request has the signature of the invitation, and cannot be made again.
                return Ok(used.clone());
            }
            // The hub knows the key of the mesh, so it needs no invitation.
            Invitation { hub: used.standing.hub.clone(), is_cluster: true, ..Invitation::default() }
        }
    };
    let before = present.map(|membership| membership.standing.clone());
    match Standing::invited(before, &invitation, keys.lineage.clone(), keys.signer) {
        Ok(standing) => Ok(Membership { standing, invitation_name: secret.name.clone() }),
        Err(error) => Err(Refusal::Invalid(format!("{error}: `kubectl peat sites` prints the key of this mesh"))),
    }
}
