//! Which neighbours may read the values of a release of charts. No I/O.
//!
//! Every site may read the descriptions of the hub's pushes, and can copy one into its own partition. So the layer with
//! the values does not follow its descriptions alone: a neighbour must also be allowed to read an order that names it.

use crate::description::View;
use crate::spec::Hash;
use peat_delivery::root::RELEASES;
use peat_images::is_manifest_type;
use peat_node_core::ids::DELIVERY_COLLECTION;
use peat_node_core::sync::terms::Access;
use std::collections::{BTreeMap, BTreeSet};

/// No site has this name, so only a right to the whole collection includes this partition.
const NO_SITE: &str = "";

/// The configuration of each release is `{}`, which unrelated files have too.
const EMPTY_CONFIG_BYTES: u64 = 2;

/// The sites that the hub has ordered to fetch each artifact, by the digest of its manifest.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Recipients(BTreeMap<Hash, BTreeSet<String>>);

impl Recipients {
    /// Records that an order of `site` names `artifact`.
    pub fn add(&mut self, artifact: Hash, site: &str) {
        self.0.entry(artifact).or_default().insert(site.to_owned());
    }

    /// Whether any order names `artifact`.
    pub fn is_ordered(&self, artifact: &Hash) -> bool {
        self.0.contains_key(artifact)
    }

    /// Whether a neighbour may read all orders, or one that names one of `artifacts`.
    pub(crate) fn admit(&self, access: &Access, artifacts: &[Hash]) -> bool {
        let may_read_orders_of = |site: &str| access.at(DELIVERY_COLLECTION, site).read;
        let mut sites = artifacts.iter().filter_map(|artifact| self.0.get(artifact)).flatten();
        may_read_orders_of(NO_SITE) || sites.any(|site| may_read_orders_of(site))
    }
}

/// Whether `kubectl peat deliver` makes the artifacts of this repository.
pub(crate) fn is_repository_of_releases(repository: &str) -> bool {
    repository.starts_with(RELEASES)
}

/// Whether a blob of an artifact in `repository` may have values. The description of a blob does not say what it is for.
pub(crate) fn has_values(repository: &str, blob: &View) -> bool {
    is_repository_of_releases(repository) && !is_manifest_type(&blob.content_type) && blob.size > EMPTY_CONFIG_BYTES
}
