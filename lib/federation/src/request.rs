//! A site asks the hub for its certificate.
//!
//! A request is no secret and may be repeated: the answer is public, and an invitation signs only this one key.

use crate::lineage::Lineage;
use crate::signed::{Key, Signed, Signer, Statement};
use prost::Message;

/// What the site and its invitation sign.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Application {
    /// The first key of the hub.
    #[prost(bytes, tag = "1")]
    pub(crate) hub: Key,
    /// The keys of the site.
    #[prost(message, required, tag = "2")]
    pub(crate) lineage: Lineage,
    /// The one to certify.
    #[prost(bytes, tag = "3")]
    pub(crate) key: Key,
    #[prost(bool, tag = "4")]
    pub(crate) is_cluster: bool,
    /// The public key of the invitation, or empty.
    #[prost(bytes, tag = "5")]
    pub(crate) invitation: Key,
    /// The name that the holder of a shared invitation asks for, or empty.
    #[prost(string, tag = "6")]
    pub(crate) wish: String,
}

impl Statement for Application {
    const PURPOSE: &'static str = "peat request 1";
}

/// A random number of a site, which shows that an answer is new.
pub type Nonce = [u8; 16];

/// The time of the hub when it answered.
#[derive(Clone, PartialEq, Eq, Message)]
struct Time {
    #[prost(bytes, tag = "1")]
    nonce: Vec<u8>,
    #[prost(uint64, tag = "2")]
    now: u64,
}

impl Statement for Time {
    const PURPOSE: &'static str = "peat time 1";
}

/// The request of a site.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Request {
    /// Signed by the key to certify.
    #[prost(message, required, tag = "1")]
    application: Signed,
    /// The invitation's signature of the same.
    #[prost(bytes, tag = "2")]
    invitation: Vec<u8>,
    /// A [`Nonce`], or empty.
    #[prost(bytes, tag = "3")]
    nonce: Vec<u8>,
}

impl Request {
    /// Asks `hub`, its first key, to certify `site`, which is one of the keys of `lineage`. `wish`: the name for a
    /// shared invitation.
    pub fn new(
        hub: Key,
        lineage: Lineage,
        site: &dyn Signer,
        is_cluster: bool,
        invitation: Option<&dyn Signer>,
        wish: String,
    ) -> Self {
        let invited = invitation.map(Signer::key).unwrap_or_default();
        let application = Application { hub, lineage, key: site.key(), is_cluster, invitation: invited, wish };
        let invitation = invitation.map(|key| Signed::new(&application, key).signature).unwrap_or_default();
        Self { application: Signed::new(&application, site), invitation, nonce: Vec::new() }
    }

    /// The same request, which also asks for the time.
    #[must_use]
    pub fn with_nonce(&self, nonce: Nonce) -> Self {
        Self { nonce: nonce.to_vec(), ..self.clone() }
    }

    /// The time for its answer, if it asks for that.
    pub(crate) fn sign_time(&self, now: u64, hub: &dyn Signer) -> Option<Signed> {
        let nonce = Nonce::try_from(&self.nonce[..]).ok()?;
        Some(Signed::new(&Time { nonce: nonce.to_vec(), now }, hub))
    }

    /// The content, if all its signatures are valid.
    pub(crate) fn verify(&self) -> Option<Application> {
        let application: Application = self.application.verify(&self.application.unverified::<Application>()?.key)?;
        if !application.invitation.is_empty() {
            let invited = Signed { body: self.application.body.clone(), signature: self.invitation.clone() };
            invited.verify::<Application>(&application.invitation)?;
        }
        (application.lineage.is_valid() && application.lineage.keys().contains(&application.key)).then_some(application)
    }

    /// Whether it is valid, and meant for the hub with this first key.
    pub fn is_for(&self, hub: &[u8]) -> bool {
        self.verify().is_some_and(|application| application.hub == hub)
    }
}

/// The answer of a hub.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Answer {
    /// The [`Certificate`](crate::Certificate) of the site.
    #[prost(message, optional, tag = "1")]
    pub certificate: Option<Signed>,
    /// The current [`RevocationList`](crate::RevocationList).
    #[prost(message, optional, tag = "2")]
    pub notice: Option<Signed>,
    /// Why there is no certificate, for people. It is not signed.
    #[prost(string, tag = "3")]
    pub refusal: String,
    /// Whether the same request may succeed in a moment.
    #[prost(bool, tag = "4")]
    pub is_temporary: bool,
    /// See [`Answer::time`]. Earlier releases send none.
    #[prost(message, optional, tag = "5")]
    pub signed_time: Option<Signed>,
}

impl Answer {
    /// The time of the hub, if its newest key has signed that for the request with `nonce`.
    pub fn time(&self, nonce: Nonce, hub: &Lineage) -> Option<u64> {
        let time: Time = self.signed_time.as_ref()?.verify(&hub.newest())?;
        (time.nonce == nonce).then_some(time.now)
    }

    /// A refusal that holds until somebody acts.
    pub fn refused(reason: impl ToString) -> Self {
        Self { refusal: reason.to_string(), ..Self::default() }
    }

    /// A refusal for the moment.
    pub fn later(reason: impl ToString) -> Self {
        Self { is_temporary: true, ..Self::refused(reason) }
    }
}
