//! Keeps a replaced key out when its old PeatPeer is applied again.
//!
//! An edit of the key may be a typo, and its undo must bring the site back. So a key counts as replaced only once its
//! successor has joined. A higher `renewal` shows that an administrator wants the earlier key again.

use super::{MAX_SITES, Site, SiteTable, SiteTerms};
use crate::statements::short_hash;
use prost::Message;

/// Enough for a new key at every site.
const MAX_PREDECESSORS: usize = MAX_SITES;

/// Terms on which a site had joined before it got others. The hashes are short so that all fit into the Secret.
#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct Predecessor {
    #[prost(fixed32, tag = "1")]
    name: u32,
    /// The hash of [`SiteTerms::admits`].
    #[prost(fixed32, tag = "2")]
    admits: u32,
    /// The hash of [`Site::key`].
    #[prost(fixed32, tag = "3")]
    key: u32,
    #[prost(int64, tag = "4")]
    renewal: i64,
    /// Whether a successor has joined, and has been replaced in turn.
    #[prost(bool, tag = "5")]
    was_succeeded: bool,
}

fn hash(bytes: &[u8]) -> u32 {
    short_hash(bytes) as u32
}

impl SiteTable {
    /// Records that `site` loses its name to other terms.
    pub(super) fn record_predecessor(&mut self, name: &str, site: &Site) {
        if !site.has_joined() {
            return;
        }
        let name = hash(name.as_bytes());
        let admits = hash(&site.terms.admits);
        self.predecessors.retain(|earlier| earlier.name != name || earlier.admits != admits);
        for earlier in self.predecessors.iter_mut().filter(|earlier| earlier.name == name) {
            earlier.was_succeeded = true;
        }
        let renewal = site.terms.renewal;
        self.predecessors.push(Predecessor { name, admits, key: hash(&site.key), renewal, was_succeeded: false });
        if self.predecessors.len() > MAX_PREDECESSORS {
            self.predecessors.remove(0);
        }
    }

    /// Whether `terms` are those of a PeatPeer from before the key of the site was replaced.
    pub(super) fn is_replaced(&self, name: &str, terms: &SiteTerms) -> bool {
        let present = self.sites.get(name);
        if self.predecessors.is_empty() || present.is_some_and(|site| site.terms.admits == terms.admits) {
            return false;
        }
        let name = hash(name.as_bytes());
        let admits = hash(&terms.admits);
        let Some(earlier) = self.predecessors.iter().find(|it| it.name == name && it.admits == admits) else {
            return false;
        };
        let is_wanted_again = terms.renewal > earlier.renewal;
        // The same machine may have got a new invitation, or a PeatPeer that names its key.
        let is_same_machine = present.is_some_and(|site| hash(&site.key) == earlier.key);
        let has_successor = earlier.was_succeeded || present.is_some_and(Site::has_joined);
        has_successor && !is_same_machine && !is_wanted_again
    }

    /// Whether a site had `key` before it got another.
    pub(super) fn was_key_of_a_site(&self, key: &[u8]) -> bool {
        let key = hash(key);
        self.predecessors.iter().any(|earlier| earlier.key == key)
    }
}
