//! `--join-file`: a machine that is a site of a hub.

use super::relay::relay_of_hub;
use peat_cli::value::collections;
use peat_federation::{Invitation, TrustState};
use peat_files::text;
use peat_node_cli::value::{ConfigError, given, invalid};
use peat_node_core::access::MAX_LISTED;
use peat_node_core::ids::Collection;
use peat_node_identity::site_state::{self, SiteState};
use peat_node_transport::Relay;
use std::fs::File;
use std::io::ErrorKind;
use std::path::Path;

const FLAG: &str = "join-file";

/// How a machine joins its hub. It has at least one of both.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Join {
    /// From the file.
    pub invitation: Option<Invitation>,
    /// From an earlier run.
    pub saved: Option<TrustState>,
    /// `--local-collections`.
    pub local: Vec<String>,
}

impl Join {
    /// None if there is no `file`, and the node in `key_dir` has never joined.
    pub(super) fn read(file: &Option<String>, key_dir: &Path) -> Result<Option<Self>, ConfigError> {
        let saved = match SiteState::load(key_dir) {
            Err(error) if error.kind() == ErrorKind::InvalidData && given(file).is_none() => {
                let path = key_dir.join(site_state::FILE);
                return Err(invalid(FLAG, format!("{} is damaged: name the invitation again", path.display())));
            }
            // The node reports a folder that it cannot read when it loads its key.
            saved => saved.ok().flatten(),
        };
        // Not that of a pod, whose folder this may be.
        let saved = saved.map(|state| state.trust).filter(|saved| saved.site().is_none_or(|site| !site.is_cluster));
        let saved = saved.filter(|saved| !saved.is_hub());
        let Some(path) = given(file) else {
            return Ok(saved.map(|saved| Self { invitation: None, saved: Some(saved), local: Vec::new() }));
        };
        let invitation = match File::open(path).and_then(text::read_start) {
            Err(error) if error.kind() == ErrorKind::NotFound && saved.is_some() => None,
            Err(error) if path.starts_with("peat-invitation-") => {
                return Err(invalid(FLAG, format!("takes the name of a file, not the invitation itself: {error}")));
            }
            Err(error) => return Err(invalid(FLAG, format!("cannot read {path}: {error}"))),
            Ok(content) => Some(Invitation::parse(&content)),
        };
        let joined = saved.as_ref().and_then(|saved| Some((saved.site()?.name, saved.hub.lineage.first.clone())));
        match (invitation.transpose().map_err(|error| invalid(FLAG, format!("{path} {error}")))?, joined) {
            (Some(Invitation { is_cluster: true, .. }), _) => {
                Err(invalid(FLAG, format!("{path} invites a cluster: use `kubectl peat join`, or invite a machine")))
            }
            (Some(invitation), Some((name, hub))) if invitation.hub.lineage.first != hub => {
                let advice = "To move it, and give all its documents to the new hub, run `peat-node reset site`";
                Err(invalid(
                    FLAG,
                    format!(
                        "this node is the site {name} of a hub, but {path} is an invitation of another hub. {advice}"
                    ),
                ))
            }
            (invitation, _) => Ok(Some(Self { invitation, saved, local: Vec::new() })),
        }
    }

    /// Parses `--local-collections`. `join`: None unless the node is a machine that is a site.
    pub(super) fn keep_local(join: Option<&mut Self>, names: &[String]) -> Result<(), ConfigError> {
        let names = collections(names);
        let refusal = |reason: String| invalid("local-collections", reason);
        for name in &names {
            Collection::parse(name).map_err(|error| refusal(format!("`{name}`: {error}")))?;
        }
        match join {
            _ if names.len() > MAX_LISTED => return Err(refusal(format!("name at most {MAX_LISTED} collections"))),
            Some(join) if join.is_member() && !names.is_empty() => {
                return Err(refusal(
                    "a member shares all collections with its cluster: set spec.exchange.local there".to_owned(),
                ));
            }
            Some(join) => join.local = names,
            None if names.is_empty() => {}
            None => return Err(refusal("needs --join-file. In a cluster, set spec.exchange.local".to_owned())),
        }
        Ok(())
    }

    fn is_member(&self) -> bool {
        match self.saved.as_ref().and_then(TrustState::site) {
            Some(site) => site.is_member,
            None => self.invitation.as_ref().is_some_and(|invitation| invitation.hub.host.is_some()),
        }
    }

    /// The relay that the hub announces, or else one that has worked.
    pub(crate) fn relay(&self) -> Option<Relay> {
        let invited = self.invitation.as_ref().map(|invitation| &invitation.hub);
        let saved = self.saved.as_ref();
        let saved = saved.filter(|saved| invited.is_none_or(|hub| hub.lineage.first == saved.hub.lineage.first));
        let hub = invited.into_iter().chain(saved.map(|saved| &saved.hub)).max_by_key(|hub| hub.number)?;
        let earlier = saved.map(TrustState::relays).unwrap_or_default();
        hub.announced_relay().into_iter().chain(earlier).find_map(|relay| relay_of_hub(&relay))
    }
}
