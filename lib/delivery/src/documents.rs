//! The documents of the collection `peat.deliveries`. Both are in the partition of their site.

use crate::signature::Statement;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Seconds in which a release must become ready, unless its order has another time.
const DEFAULT_DEADLINE: u64 = 30 * 60;

/// The id of a document: `SITE:KIND:DELIVERY`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Id<'a> {
    /// The name of the site.
    pub site: &'a str,
    /// The [`Statement::KIND`].
    pub kind: &'a str,
    /// The name of the PeatDelivery.
    pub delivery: &'a str,
}

/// An artifact with all that it includes, each by its digest.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Release {
    /// Follows from the names and digests.
    pub id: String,
    /// The SHA-256 of the file that lists its blobs. It changes when a signature is added.
    pub lock: String,
    /// The name of the artifact, with its digest.
    pub artifact: String,
    /// The Helm releases that it carries, each as `NAMESPACE/NAME`.
    #[serde(default, rename = "helmReleases", skip_serializing_if = "BTreeSet::is_empty")]
    pub helm_releases: BTreeSet<String>,
}

/// What the hub wants of a site. Without any release, the site keeps what it has.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Order {
    /// The name of the site.
    pub site: String,
    /// The name of the PeatDelivery.
    pub delivery: String,
    /// Grows with each change, and is at least its time in milliseconds.
    pub generation: u64,
    /// When a person last changed the delivery before this order, in milliseconds. None from a hub up to `753cf511`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub decision: Option<u64>,
    /// The release to serve.
    pub live: Option<Release>,
    /// The release to fetch in advance.
    pub next: Option<Release>,
    /// The id of the release that a rollback would return to. A site that has it keeps it.
    pub keep: Option<String>,
    /// The wave in which the site got `live`, from 0.
    pub wave: usize,
    /// Seconds for which `live` must stay ready.
    pub soak: u64,
    /// Seconds in which it must become ready. None: the default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deadline: Option<u64>,
    /// With a new value, the site tries a failed release again.
    pub retry: i64,
    /// Whether the site stops serving the delivery, and frees its space.
    pub withdrawn: bool,
    /// Those of the site's PeatPeer, for a release that carries its own objects. The ones at the switch are its variables.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// The hub's record of the mandatory releases that the site has passed, by their ids.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub passed: BTreeSet<String>,
}

/// How far a site is with a release.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// A store lacks blobs.
    #[default]
    Fetching,
    /// They do not fit, or a disk has failed.
    NoSpace,
    /// The stores have all, and nothing applies it.
    Staged,
    /// Flux or Argo CD works on it.
    Applying,
    /// It reports the release as applied and healthy.
    Ready,
    /// It reports a failure.
    Failed,
    /// The site has no release.
    Withdrawn,
}

/// Why a site does not switch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Blocker {
    /// It cannot run the release.
    Platform,
    /// It holds updates, or its windows are closed.
    Crew,
}

/// What a site says about its order.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Report {
    /// The name of the site.
    pub site: String,
    /// The name of the PeatDelivery.
    pub delivery: String,
    /// That of the order.
    pub generation: u64,
    /// That of the order.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub decision: Option<u64>,
    /// That of the order.
    pub retry: i64,
    /// The id of the release that `phase` is about.
    pub release: String,
    /// The release that the site serves.
    pub serving: Option<Release>,
    /// How far it is.
    pub phase: Phase,
    /// The bytes that it has yet to fetch.
    pub missing: u64,
    /// Why it is in that phase.
    pub message: String,
    /// When that phase began, in seconds by the site's clock.
    pub since: u64,
    /// Whether it has been ready for the soak time.
    pub soaked: bool,
    /// Whether it has had a pod that is meant to keep running.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub had_workload: bool,
    /// When it was written, in seconds by the site's clock.
    pub at: u64,
    /// The id of the release that Flux or Argo CD has last applied with success.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub applied: Option<String>,
    /// The ids of the releases that Flux, Argo CD or a pod uses. The stores keep them.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub in_use: BTreeSet<String>,
    /// Since when some of `in_use` have been unused, in seconds by the site's clock.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unused_since: Option<u64>,
    /// The id of the last release that has passed its soak time here. The stores keep it too.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_ready: Option<String>,
    /// Some images that pods in the namespaces of the release use, and that the site's registry has refused.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub refused: BTreeSet<String>,
    /// Why the site does not switch to `release`, even in its wave.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub blocker: Option<Blocker>,
    /// Set if the site ignores the order, because another delivery has taken its repository: the generation of that order.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outranked_by: Option<u64>,
}

impl<'a> Id<'a> {
    /// None if it has another form.
    pub fn parse(id: &'a str) -> Option<Self> {
        let (site, rest) = id.split_once(':')?;
        rest.split_once(':').map(|(kind, delivery)| Self { site, kind, delivery })
    }
}

impl std::fmt::Display for Id<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}:{}", self.site, self.kind, self.delivery)
    }
}

impl Release {
    /// The repository of its artifact.
    pub fn repository(&self) -> &str {
        self.artifact.split([':', '@']).next().unwrap_or_default()
    }

    /// What only one delivery can own at a site: its repository, and its Helm releases.
    pub fn claims(&self) -> impl Iterator<Item = String> {
        let helm_releases = self.helm_releases.iter().map(|name| format!("Helm release {name}"));
        helm_releases.chain([self.repository().to_owned()])
    }
}

impl Order {
    /// Whether it replaces `old`. What a restored hub derives from an old decision does not, although it is written later.
    pub fn outranks(&self, old: &Self) -> bool {
        let rank = |order: &Self| (order.decision.unwrap_or(order.generation), order.generation);
        rank(self) > rank(old)
    }

    /// Seconds in which `live` must become ready.
    pub fn deadline_or_default(&self) -> u64 {
        self.deadline.unwrap_or(DEFAULT_DEADLINE)
    }

    /// The newest release that it names.
    pub fn newest(&self) -> Option<&Release> {
        self.next.as_ref().or(self.live.as_ref())
    }
}

impl Statement for Order {
    const KIND: &'static str = "order";

    fn id(&self) -> Id<'_> {
        Id { site: &self.site, kind: Self::KIND, delivery: &self.delivery }
    }
}

impl Statement for Report {
    const KIND: &'static str = "report";

    fn id(&self) -> Id<'_> {
        Id { site: &self.site, kind: Self::KIND, delivery: &self.delivery }
    }
}
