//! What a hub signs.

use crate::lineage::Lineage;
use crate::signed::{Key, Signed, Statement};
use prost::Message;
use ring::digest::{SHA256, digest};
use std::collections::BTreeMap;

/// Longest time between two renewals of a certificate.
const WEEK: u64 = 7 * 24 * 3600;

/// The notice names the latest revocations, so that a hub which is restored from a backup learns them from its sites.
pub(crate) const MAX_NOTICED: usize = 2000;

/// A node of the hub that sites dial.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Gateway {
    /// Its endpoint id.
    #[prost(bytes, tag = "1")]
    pub id: Key,
    /// `HOST:PORT`, for UDP.
    #[prost(string, repeated, tag = "2")]
    pub addresses: Vec<String>,
}

/// A relay of the hub.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct HubRelay {
    /// Its URL.
    #[prost(string, tag = "1")]
    pub url: String,
    /// Its certificate authorities as PEM. Empty: those that browsers trust.
    #[prost(string, tag = "2")]
    pub ca: String,
}

/// Who and where a hub is.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Hub {
    /// The keys of its authority.
    #[prost(message, required, tag = "1")]
    pub lineage: Lineage,
    /// Grows with each change of the [`RevocationList`].
    #[prost(uint64, tag = "2")]
    pub number: u64,
    /// Its gateways.
    #[prost(message, repeated, tag = "3")]
    pub gateways: Vec<Gateway>,
    /// URL of its relay, or empty.
    #[prost(string, tag = "4")]
    pub relay: String,
    /// Certificate authorities of the relay as PEM. Empty: those that browsers trust.
    #[prost(string, tag = "5")]
    pub relay_ca: String,
    /// Whether its sites are restricted.
    #[prost(bool, tag = "6")]
    pub restricts_sites: bool,
    /// What restricted sites may all read and write, as entries of [`Grants`].
    #[prost(string, repeated, tag = "7")]
    pub shared: Vec<String>,
    /// Present if it is a site itself, and admits members. The rules above are then those of its own hub.
    #[prost(message, optional, tag = "8")]
    pub host: Option<Host>,
}

/// A cluster that is a site, as its members must know it. They act under its name, and with its rights.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Host {
    /// Its name. Empty until its hub has certified it.
    #[prost(string, tag = "1")]
    pub name: String,
    /// As in its certificate.
    #[prost(bool, tag = "2")]
    pub may_order: bool,
    /// As in its certificate.
    #[prost(message, optional, tag = "3")]
    pub grants: Option<Grants>,
    /// Whether only the collections of `send` leave it.
    #[prost(bool, tag = "4")]
    pub limits_sending: bool,
    /// Those collections.
    #[prost(string, repeated, tag = "5")]
    pub send: Vec<String>,
    /// The collections that never leave it.
    #[prost(string, repeated, tag = "6")]
    pub local: Vec<String>,
}

/// What a restricted site may do besides writing its own partition: `COLLECTION`, `COLLECTION:PARTITION`, `*:PARTITION`
/// or `*`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Message)]
pub struct Grants {
    /// What it may read.
    #[prost(string, repeated, tag = "1")]
    pub read: Vec<String>,
    /// What it may read and write.
    #[prost(string, repeated, tag = "2")]
    pub write: Vec<String>,
}

impl Grants {
    /// Most bytes of its encoding. A handshake has room for no more.
    pub const MAX_BYTES: usize = 1024;

    /// Whether these grant all that `other` does.
    pub(crate) fn cover(&self, other: &Self) -> bool {
        other.write.iter().all(|entry| self.cover_writing(entry))
            && other.read.iter().all(|entry| self.cover_reading(entry))
    }

    /// Whether these grant writing all of `entry`.
    fn cover_writing(&self, entry: &str) -> bool {
        self.write.iter().any(|own| covers(own, entry))
    }

    /// Whether these grant reading all of `entry`. The right to write includes the right to read.
    fn cover_reading(&self, entry: &str) -> bool {
        self.cover_writing(entry) || self.read.iter().any(|own| covers(own, entry))
    }
}

/// Whether one entry of [`Grants`] includes another.
fn covers(wide: &str, narrow: &str) -> bool {
    let collection = |entry| str::split(entry, ':').next();
    let partition = |entry| str::split_once(entry, ':').map(|(_, partition)| partition);
    let has_collection = collection(wide) == Some("*") || collection(wide) == collection(narrow);
    has_collection && (partition(wide).is_none() || partition(wide) == partition(narrow))
}

/// What all sites must know. They pass it on to each other.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RevocationList {
    /// Its newest key signs the notice.
    #[prost(message, required, tag = "1")]
    pub hub: Hub,
    /// By the hash of a site's name: the serial below which its certificates are void.
    #[prost(btree_map = "fixed64, uint64", tag = "2")]
    pub voided: BTreeMap<u64, u64>,
    /// Stands for the revocations that `voided` has no room for, and applies to every site. It voids only expired
    /// certificates unless the hub's clock was ahead. Sites that are not revoked then ask for new ones.
    #[prost(message, optional, tag = "3")]
    pub compacted: Option<Void>,
    /// The hashes of the keys and invitations that were revoked last.
    #[prost(fixed64, repeated, tag = "4")]
    pub revoked: Vec<u64>,
}

/// A revocation of certificates.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Void {
    /// Their serials are below this.
    #[prost(uint64, tag = "1")]
    pub(crate) serial: u64,
    /// When they have all expired.
    #[prost(uint64, tag = "2")]
    pub(crate) until: u64,
}

impl Void {
    pub(crate) fn raise(&mut self, serial: u64, until: u64) {
        *self = Self { serial: self.serial.max(serial), until: self.until.max(until) };
    }
}

impl Statement for RevocationList {
    const PURPOSE: &'static str = "peat notice 1";
}

/// The hub admits a site. It is public, and useless without the site's key.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Certificate {
    /// Name of the site.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The endpoint id of a machine, or a key of a cluster's authority.
    #[prost(bytes, tag = "2")]
    pub key: Key,
    /// Whether the key certifies pods.
    #[prost(bool, tag = "3")]
    pub is_cluster: bool,
    /// Whether the site may write orders and collection policies.
    #[prost(bool, tag = "4")]
    pub may_order: bool,
    /// The number of the notice when it was issued.
    #[prost(uint64, tag = "5")]
    pub serial: u64,
    /// When it was issued.
    #[prost(uint64, tag = "6")]
    pub issued: u64,
    /// The end of its validity.
    #[prost(uint64, tag = "7")]
    pub not_after: u64,
    /// What else it may do if the [`Hub`] restricts its sites.
    #[prost(message, optional, tag = "8")]
    pub grants: Option<Grants>,
    /// Whether the machine is a member of the [`Host`] that has signed this, like one of its pods.
    #[prost(bool, tag = "9")]
    pub is_member: bool,
}

impl Statement for Certificate {
    const PURPOSE: &'static str = "peat site certificate 1";
}

impl Certificate {
    /// The content of `signed`, without a check of its signature.
    pub fn unverified(signed: &Signed) -> Option<Self> {
        signed.unverified()
    }

    /// Seconds from its issue to its renewal.
    pub fn renewal_period(&self) -> u64 {
        (self.not_after.saturating_sub(self.issued) / 3).clamp(1, WEEK)
    }
}

/// The key of a site in [`RevocationList::voided`].
pub(crate) fn name_hash(name: &str) -> u64 {
    short_hash(name.as_bytes())
}

pub(crate) fn short_hash(bytes: &[u8]) -> u64 {
    digest(&SHA256, bytes).as_ref().iter().take(8).fold(0, |hash, byte| hash << 8 | u64::from(*byte))
}
