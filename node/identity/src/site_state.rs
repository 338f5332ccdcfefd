//! What a node knows of its hub or its sites, and the file beside its key that keeps it.

use crate::Identity;
use crate::spare::SparedFile;
use peat_federation::{Certificate, Grants, Host, Message as _, PodRule, Signer, TrustState};
use peat_files::durable;
use peat_node_core::access::{Border, Place, Rights, SiteRules};
use peat_node_core::site_budget::Limits;
use peat_proto::membership::{Collections, Federation};
use std::io;
use std::path::Path;
use std::sync::Arc;

/// A `peat.membership.v1.Federation` behind [`MAGIC`].
pub const FILE: &str = "site";
const MAGIC: &[u8] = b"peat site 1\n";

/// The place of a node among a hub and its sites.
#[derive(Debug, Clone, PartialEq)]
pub struct SiteState {
    /// Hub, notice and certificate.
    pub trust: TrustState,
    /// The collections that leave. None: all.
    pub send: Option<Collections>,
    /// The collections that enter. None: all.
    pub receive: Option<Collections>,
    /// The collections that never leave.
    pub local: Vec<String>,
    /// Whether a cluster sends nothing to its hub.
    pub radio_silence: bool,
}

/// The rights of a site in the form of the engine.
pub fn rights_of(site: &Certificate) -> Rights {
    rights(site.may_order, site.grants.clone().unwrap_or_default())
}

/// Those of a restricted pod.
pub fn rights_of_pod(rule: &PodRule) -> Arc<Rights> {
    rights(rule.may_order, rule.grants.clone()).into()
}

fn rights(may_order: bool, Grants { read, write }: Grants) -> Rights {
    Rights { may_order, read, write }
}

/// A member has the border of its host's pods. It meets no other place, so nothing enters through it.
fn border_of_member(Host { name, may_order, grants, limits_sending, send, local }: Host) -> Border {
    Border {
        place: (!name.is_empty()).then(|| Place::Site(name.into())),
        send: limits_sending.then(|| send.into_iter().collect()),
        local: local.into_iter().collect(),
        rights: rights(may_order, grants.unwrap_or_default()),
        ..Border::default()
    }
}

impl SiteState {
    /// None if the mesh is neither hub nor site.
    pub fn from_wire(Federation { standing, send, receive, local, radio_silence }: Federation) -> Option<Self> {
        let trust = TrustState::decode(&standing[..]).ok().filter(|trust| trust.hub.lineage.is_valid())?;
        Some(Self { trust, send, receive, local, radio_silence })
    }

    /// The same facts in the form of the engine.
    pub fn border(&self) -> Border {
        let hub = self.trust.latest_hub();
        let rules = SiteRules { restricts_all: hub.restricts_sites, shared: hub.shared };
        let site = self.trust.site();
        if site.as_ref().is_some_and(|site| site.is_member) {
            return Border { rules, ..border_of_member(hub.host.unwrap_or_default()) };
        }
        let place = match &site {
            Some(site) => Some(Place::Site(site.name.as_str().into())),
            None => self.trust.is_hub().then_some(Place::Hub),
        };
        let names = |list: &Option<Collections>| list.as_ref().map(|list| list.names.iter().cloned().collect());
        Border {
            place,
            send: names(&self.send),
            receive: names(&self.receive),
            local: self.local.iter().cloned().collect(),
            rules,
            rights: site.as_ref().map(rights_of).unwrap_or_default(),
            pod: None,
            budgets: Limits { of_all: self.trust.budget, of_sites: self.trust.budgets.clone() },
        }
    }

    /// None if `folder` has no such file.
    pub fn load(folder: &Path) -> io::Result<Option<Self>> {
        let bytes = match file(folder).read() {
            Err(error) if error.kind() == io::ErrorKind::NotADirectory => None,
            bytes => bytes?,
        };
        let Some(bytes) = bytes else { return Ok(None) };
        Self::parse(&bytes).map(Some).ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "it is damaged"))
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        Self::from_wire(Federation::decode(bytes.strip_prefix(MAGIC)?).ok()?)
    }

    /// Replaces or removes the file in `folder`.
    pub fn save(state: Option<&Self>, folder: &Path) -> io::Result<()> {
        let file = file(folder);
        let Some(Self { trust, send, receive, local, radio_silence }) = state.cloned() else {
            file.remove_spare()?;
            return Ok(durable::remove(&file.path)?);
        };
        let wire = Federation { standing: trust.encode_to_vec(), send, receive, local, radio_silence };
        file.replace(&[MAGIC, &wire.encode_to_vec()].concat())
    }
}

pub(crate) fn file(folder: &Path) -> SparedFile {
    SparedFile { path: folder.join(FILE), is_valid: |bytes| SiteState::parse(bytes).is_some() }
}

impl Signer for Identity {
    fn key(&self) -> Vec<u8> {
        self.id().0.to_vec()
    }

    fn sign(&self, message: &[u8]) -> Vec<u8> {
        Self::sign(self, message).to_vec()
    }
}
