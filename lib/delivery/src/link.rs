//! What a store and its operator send each other on their membership stream, as JSON.
//!
//! The store sends an [`Update`] about once a second, and waits for the [`Tasks`] before it sends the next.

use crate::{Consent, Order, Release};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// From a store.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Update {
    /// At the hub: whether `documents` begins a snapshot.
    pub begins: bool,
    /// At the hub: orders and reports that have changed, by id. None if one is deleted.
    pub documents: Vec<(String, Option<String>)>,
    /// At the hub: whether the operator has all of them now.
    pub is_complete: bool,
    /// At the hub: the answers to [`Tasks::resolve`].
    pub resolved: BTreeMap<String, Result<Resolved, String>>,
    /// At a site: some of its deliveries.
    pub facts: Vec<Facts>,
    /// At a site: the images that its stores have refused to Kubernetes nodes, and still lack.
    pub refused: BTreeSet<String>,
}

/// From the operator. All stores of a site get `consent`, and only one store of a mesh gets the rest.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Tasks {
    /// Whether the operator needs a new snapshot.
    pub restart: bool,
    /// Orders or reports to write, by id.
    pub writes: Vec<(String, String)>,
    /// The releases to lock, each under a key for its answer.
    pub resolve: BTreeMap<String, Resolve>,
    /// All locks that the hub needs. None if the operator does not know.
    pub keep: Option<BTreeSet<String>>,
    /// When a site may switch.
    pub consent: Consent,
}

/// A release to lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resolve {
    /// The artifact, and then all that it includes.
    pub names: Vec<String>,
    /// The host of the hub's registry, or nothing.
    pub host: String,
    /// Its present lock. If the store has that, it only adds new signatures.
    pub base: Option<String>,
}

/// A release that is locked.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resolved {
    /// See [`Release::lock`].
    pub lock: String,
    /// The digests of the names, in hexadecimal. Empty for a request with a base.
    pub digests: Vec<String>,
    /// The bytes of all its blobs, for all platforms.
    pub size: u64,
}

/// What the stores of a site have of one delivery.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Facts {
    /// The newest order that they have verified.
    pub order: Order,
    /// The release that they serve.
    pub serving: Option<Release>,
    /// All releases that they keep, in the order of their switches.
    pub held: Vec<Held>,
    /// The host of the hub's registry, or nothing. The names of images may begin with it.
    pub host: String,
    /// The delivery that has taken over the repository of the order or, without a release there, of the last switch.
    pub rival: Option<Owner>,
    /// Why they do not switch to the newest release of the order, even when they have it.
    pub misfit: Option<String>,
    /// Whether they all have the newest release of the order.
    pub is_staged: bool,
    /// The bytes that this store lacks of the order's releases.
    pub missing: u64,
    /// Why a store does not fetch them.
    pub obstacle: Option<String>,
    /// The document of the last report.
    pub report: Option<String>,
}

/// A release that the registry of a site serves.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Held {
    /// The release.
    pub release: Release,
    /// The [fingerprint](crate::Name::fingerprint) of each of its names, once by tag and once by digest.
    pub images: BTreeSet<u32>,
}

/// The delivery that has last switched a repository at a site. The later one is greater.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Owner {
    /// That of the order by which it has switched.
    pub generation: u64,
    /// The name of the PeatDelivery.
    pub delivery: String,
}
