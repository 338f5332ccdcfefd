//! The PeatPeer of a site: its terms for the site table, and its status.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use peat_crds::names::{annotation, label};
use peat_crds::peer::site::{InvitationSpec, SiteConnection, SiteSpec, SiteStatus, SiteType};
use peat_crds::peer::{MeshRef, PeatPeerStatus, PeerPhase, PeerSummary, PeerType};
use peat_crds::{PeatPeer, PeatPeerSpec};
use peat_federation::{Grants, MAX_NAME, Message as _, Signed, Site, SiteError, SiteTerms};

use super::budget::{self, BudgetUse};
use super::condition::CONNECTED;
use super::{seconds, time};
use crate::conditions::{self, NewCondition};
use crate::mesh::ValidatedMesh;
use crate::mesh::status::AUTHORITY_LOST;
use crate::names::{EndpointId, EndpointIdError, NamespacedName};
use crate::peer::status::condition::READY;

/// The reason of the condition `Ready` for a shared invitation that has admitted machines, and admits no more.
pub const INVITATION_ENDED: &str = "InvitationEnded";
/// Seconds after which the status of a connected site is written again.
const REFRESH_INTERVAL: u64 = 9 * 60;
/// Seconds without such a write after which the site counts as disconnected.
const STALE_AFTER: u64 = 25 * 60;
/// A large fleet has so many of these writes in a second, so it prolongs both times.
const REFRESHES_PER_SECOND: usize = 4;
const CLONED: &str = "Cloned";
const DISK_FULL: &str = "DiskFull";
const LACKS_MEMORY: &str = "LacksMemory";
const OVER_BUDGET: &str = "OverBudget";
const CLOCK_WRONG: &str = "ClockWrong";

/// Why the PeatPeer of a site is not used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// The mesh does not exist, has another UID, or is invalid.
    #[error("spec.meshRef names PeatMesh {0}, which does not exist, is invalid or has another UID")]
    NoMesh(NamespacedName),
    /// The Secret with the CA and the site table is missing.
    #[error("PeatMesh {0} has lost its CA, and cannot certify the site: see its condition AuthorityReady")]
    NoAuthority(NamespacedName),
    /// Otherwise sites of two namespaces could have one name.
    #[error("a site must be in the namespace of its mesh, {0}")]
    Namespace(String),
    /// The name is too long.
    #[error("the name of a site has at most {MAX_NAME} characters")]
    Name,
    /// An older CustomResourceDefinition has accepted it.
    #[error("spec.site needs either key or invitation")]
    Incomplete,
    /// A cluster cannot choose its name.
    #[error("spec.site.invitation.count is only for machines: invite each cluster by itself")]
    SharedByClusters,
    /// A certificate has no room for them.
    #[error("spec.site.read and spec.site.write have more than {} bytes together: shorten them", Grants::MAX_BYTES)]
    Grants,
    /// A key is invalid.
    #[error(transparent)]
    Key(#[from] EndpointIdError),
    /// The mesh is a site itself.
    #[error(
        "the mesh is a site itself, and only a hub admits other sites: invite them there, or set spec.site.member to give \
         a machine the rights of this site"
    )]
    NoHub,
    /// The members of a hub would have all rights.
    #[error("spec.site.member is only for a mesh that has joined a hub: remove it to admit a site")]
    NoHost,
    /// They would have no effect.
    #[error("a member has the rights of its cluster: remove member, or type, read, write, mayOrder and budget")]
    MemberWithRights,
    /// The site table refuses it.
    #[error(transparent)]
    SiteTable(SiteError),
}

impl Rejection {
    const fn category(&self) -> &'static str {
        match self {
            Self::NoMesh(_) => "NoMesh",
            Self::NoAuthority(_) => AUTHORITY_LOST,
            Self::Namespace(_) => "NamespaceNotAdmitted",
            Self::Name | Self::Incomplete | Self::SharedByClusters | Self::Grants | Self::Key(_) => "InvalidSite",
            Self::NoHost | Self::MemberWithRights => "InvalidSite",
            Self::NoHub => "NoHub",
            Self::SiteTable(SiteError::RevokedSinceBackup(_)) => "RevokedSinceBackup",
            Self::SiteTable(SiteError::Revoked) => "Revoked",
            Self::SiteTable(SiteError::Superseded(_) | SiteError::Replaced(_)) => "Superseded",
            Self::SiteTable(_) => "SiteConflict",
        }
    }
}

/// The terms on which `mesh` is to admit the site.
pub fn terms(peer: &PeatPeer, mesh: &ValidatedMesh) -> Result<SiteTerms, Rejection> {
    if peer.spec.mesh_ref.uid.as_ref().is_some_and(|uid| *uid != mesh.uid.0) {
        return Err(Rejection::NoMesh(mesh.key.clone()));
    }
    parse(peer)
}

/// The terms in `peer`, whether or not its mesh exists.
pub(crate) fn parse(peer: &PeatPeer) -> Result<SiteTerms, Rejection> {
    let mesh_namespace = &peer.spec.mesh_ref.namespace;
    if peer.metadata.namespace.as_ref() != Some(mesh_namespace) {
        return Err(Rejection::Namespace(mesh_namespace.clone()));
    }
    if peer.metadata.name.as_ref().is_none_or(|name| name.len() > MAX_NAME) {
        return Err(Rejection::Name);
    }
    let site = peer.spec.site.as_ref().ok_or(Rejection::Incomplete)?;
    let (key, invited_until) = match (&site.key, &site.invitation) {
        (Some(key), None) => (key, None),
        (None, Some(invitation)) => (&invitation.public_key, Some(seconds(&invitation.not_after))),
        (Some(_), Some(_)) | (None, None) => return Err(Rejection::Incomplete),
    };
    let count = site.invitation.as_ref().and_then(|invitation| invitation.count);
    if count.is_some() && site.kind == SiteType::Cluster {
        return Err(Rejection::SharedByClusters);
    }
    let admits = key.parse::<EndpointId>()?.0.to_vec();
    let is_cluster = site.kind == SiteType::Cluster;
    let grants = (site.read.is_some() || site.write.is_some())
        .then(|| Grants { read: site.read.clone().unwrap_or_default(), write: site.write.clone().unwrap_or_default() });
    if grants.as_ref().is_some_and(|grants| grants.encoded_len() > Grants::MAX_BYTES) {
        return Err(Rejection::Grants);
    }
    if site.member && (is_cluster || site.may_order || grants.is_some() || site.budget.is_some()) {
        return Err(Rejection::MemberWithRights);
    }
    Ok(SiteTerms {
        admits,
        invited_until,
        is_cluster,
        may_order: site.may_order,
        renewal: site.renewal.unwrap_or(0),
        grants,
        count: count.map(i32::unsigned_abs),
        budget: site.budget.as_deref().and_then(budget::parse),
        is_member: site.member,
    })
}

/// The inverse of [`terms`].
pub fn spec(terms: &SiteTerms) -> SiteSpec {
    let key = hex::encode(&terms.admits);
    let count = terms.count.and_then(|count| count.try_into().ok());
    let invitation =
        terms.invited_until.map(|end| InvitationSpec { public_key: key.clone(), not_after: time(end), count });
    let (read, write) = terms.grants.clone().map(|grants| (grants.read, grants.write)).unzip();
    SiteSpec {
        kind: if terms.is_cluster { SiteType::Cluster } else { SiteType::Machine },
        key: invitation.is_none().then_some(key),
        renewal: (terms.renewal != 0).then_some(terms.renewal),
        invitation,
        may_order: terms.may_order,
        read,
        write,
        budget: terms.budget.map(budget::format),
        member: terms.is_member,
    }
}

/// The PeatPeer of a site of `mesh`.
pub fn peer(name: &str, site: SiteSpec, mesh: &NamespacedName) -> PeatPeer {
    let mesh_ref = MeshRef { namespace: mesh.namespace.clone(), name: mesh.name.clone(), uid: None };
    let spec = PeatPeerSpec { kind: PeerType::Site, mesh_ref, pod_ref: None, external: None, site: Some(site) };
    let mut peer = PeatPeer::new(name, spec);
    peer.metadata.namespace = Some(mesh.namespace.clone());
    peer
}

/// The PeatPeer that the operator creates for a site that a restore has left without one.
pub fn adopted(name: &str, terms: &SiteTerms, mesh: &NamespacedName) -> PeatPeer {
    let mut peer = peer(name, spec(terms), mesh);
    peer.metadata.annotations = Some([(annotation::ADOPTED.to_owned(), "true".to_owned())].into());
    peer
}

/// The PeatPeer that the operator creates for a site that the site table has admitted without one.
pub fn missing(name: &str, site: &Site, mesh: &NamespacedName) -> PeatPeer {
    if site.batch.is_empty() {
        return adopted(name, &site.terms, mesh);
    }
    let mut peer = peer(name, spec(&site.terms), mesh);
    peer.metadata.labels = Some([(label::INVITATION.to_owned(), site.batch.clone())].into());
    peer
}

/// What the site table has of a PeatPeer.
#[derive(Debug, Clone)]
pub struct Record {
    /// Its entry.
    pub site: Site,
    /// The certificate to show.
    pub certificate: Option<Signed>,
    /// The number of machines that its shared invitation has admitted.
    pub enrolled: u32,
}

/// The status of a site, without its connection.
pub fn status(peer: &PeatPeer, record: Result<&Record, &Rejection>, now: &Time) -> PeatPeerStatus {
    let unmet = |reason, message: String| NewCondition::unmet(READY, reason, message);
    let (phase, ready) = match record {
        Err(rejection) => (PeerPhase::Rejected, unmet(rejection.category(), rejection.to_string())),
        Ok(record) if record.site.key.is_empty() => (PeerPhase::Pending, invited(record, now)),
        Ok(Record { site, .. }) if site.not_after < seconds(now) => {
            let message = "other sites refuse it until it reaches a gateway, which renews its certificate";
            (PeerPhase::Registered, unmet("CertificateExpired", message.into()))
        }
        Ok(_) => (PeerPhase::Registered, NewCondition::met(READY, "Certified", "")),
    };
    let site =
        record.ok().filter(|record| !record.site.key.is_empty()).map(|Record { site, certificate, .. }| SiteStatus {
            key: hex::encode(&site.key),
            certificate_not_after: time(site.not_after),
            has_connected: site.has_connected,
            certificate: certificate.as_ref().map(|certificate| hex::encode(certificate.encode_to_vec())),
        });
    let summary =
        |site: &SiteStatus| PeerSummary { endpoint: site.key.chars().take(10).collect(), addresses: String::new() };
    let generation = peer.metadata.generation;
    PeatPeerStatus {
        observed_generation: generation,
        phase: Some(phase),
        conditions: conditions::merge(old_conditions(peer), vec![ready], generation, now),
        summary: site.as_ref().map(summary),
        site,
        ..PeatPeerStatus::default()
    }
}

/// The condition `Ready` of an invitation that is unused or shared.
fn invited(Record { site, enrolled, .. }: &Record, now: &Time) -> NewCondition {
    let end = time(site.terms.invited_until.unwrap_or(0));
    let (reason, message) = match site.terms.count {
        _ if end < *now && *enrolled == 0 => {
            ("InvitationExpired", "its invitation was not used in time: run kubectl peat invite again".to_owned())
        }
        None => ("Invited", format!("it has not used its invitation yet, which expires at {}", end.0)),
        Some(count) if end < *now || *enrolled >= count => {
            (INVITATION_ENDED, format!("{enrolled} of {count} machines have joined. They do not need this PeatPeer"))
        }
        Some(count) => ("Invited", format!("{enrolled} of {count} machines have joined, and it expires at {}", end.0)),
    };
    NewCondition::unmet(READY, reason, message)
}

/// The part of the current status that [`status`] builds.
pub fn current_status(peer: &PeatPeer) -> PeatPeerStatus {
    let all = peer.status.clone().unwrap_or_default();
    let mut status = PeatPeerStatus { connection: None, health: None, deliveries: Vec::new(), ..all };
    status.conditions.retain(|condition| condition.type_ != CONNECTED);
    status
}

fn old_conditions(peer: &PeatPeer) -> &[Condition] {
    peer.status.as_ref().map_or(&[], |status| status.conditions.as_slice())
}

/// The connection of the site, unless it has ended.
pub fn live_connection(peer: &PeatPeer) -> Option<&SiteConnection> {
    let is_connected = old_conditions(peer).iter().any(|found| found.type_ == CONNECTED && found.status == "True");
    if is_connected { peer.status.as_ref()?.connection.as_ref() } else { None }
}

/// Whether the site has reported no health, as those of earlier releases do not. It may have joined just now, before its
/// status shows that.
pub fn may_be_of_earlier_release(peer: &PeatPeer) -> bool {
    let invitation = peer.spec.site.as_ref().and_then(|site| site.invitation.as_ref());
    let is_shared = invitation.is_some_and(|invitation| invitation.count.is_some());
    !is_shared && peer.status.as_ref().is_none_or(|status| status.health.is_none())
}

/// The message of the condition `Connected`, while copies of a machine take the connection from each other.
pub fn clone_warning(peer: &PeatPeer) -> Option<&str> {
    connected_message(peer, CLONED)
}

/// Whether the site is connected, and receives no documents because its disk is full.
pub fn is_disk_full(peer: &PeatPeer) -> bool {
    old_conditions(peer).iter().any(|found| found.type_ == CONNECTED && found.reason == DISK_FULL)
}

/// Whether the site is connected, and refuses some or all documents for lack of memory.
pub fn lacks_memory(peer: &PeatPeer) -> bool {
    old_conditions(peer).iter().any(|found| found.type_ == CONNECTED && found.reason == LACKS_MEMORY)
}

/// Whether the site is connected, and its writes wait because it is over its budget.
pub fn is_over_budget(peer: &PeatPeer) -> bool {
    old_conditions(peer).iter().any(|found| found.type_ == CONNECTED && found.reason == OVER_BUDGET)
}

/// The message of the condition `Connected`, if the site's clock was wrong at its last contact.
pub fn clock_warning(peer: &PeatPeer) -> Option<&str> {
    connected_message(peer, CLOCK_WRONG)
}

/// The message of the condition `Connected`, if that has this reason.
fn connected_message<'a>(peer: &'a PeatPeer, reason: &str) -> Option<&'a str> {
    let found = old_conditions(peer).iter().find(|found| found.type_ == CONNECTED && found.reason == reason)?;
    Some(&found.message)
}

/// What a gateway reports about a connected site.
#[derive(Debug, Clone, Copy, Default)]
pub struct Link<'a> {
    /// Whether both have had the same documents since the last report.
    pub is_up_to_date: bool,
    /// In milliseconds.
    pub round_trip: u32,
    /// Documents that wait for the site.
    pub backlog: u64,
    /// Whether two nodes use its key.
    pub has_clone: bool,
    /// Whether its disk is full. `backlog` then omits the documents that it lacks.
    pub is_disk_full: bool,
    /// Whether it refuses documents for lack of memory. `backlog` omits those too.
    pub lacks_memory: bool,
    /// None from a gateway of an earlier release.
    pub budget: Option<BudgetUse>,
    /// How far its clock is off, in words, if it is wrong.
    pub wrong_clock: Option<&'a str>,
}

/// Whether the status shows all that matters of `link`. Round trip and backlog change all the time, so they alone cause no
/// write until the next refresh.
fn is_current(peer: &PeatPeer, live: &SiteConnection, link: Link<'_>, sites: usize, now: &Time) -> bool {
    let has_caught_up = link.is_up_to_date && live.last_sync.as_ref() != Some(&live.last_seen);
    let reason = connected(Some(link)).reason;
    let has_same_reason = old_conditions(peer).iter().any(|found| found.type_ == CONNECTED && found.reason == reason);
    let shows_budget = link.budget.is_none_or(|budget| budget.is_shown_by(live));
    !is_refresh_due(peer, &live.last_seen, sites, now) && !has_caught_up && has_same_reason && shows_budget
}

/// The seconds in which each of so many sites has one turn to have its status written again.
fn round(sites: usize) -> u64 {
    (sites / REFRESHES_PER_SECOND).max(1) as u64
}

/// Whether a status that was written at `written` is old, and the site has had a turn since. The turns depend on the
/// names, so sites that connected at the same time are not written at the same time.
fn is_refresh_due(peer: &PeatPeer, written: &Time, sites: usize, now: &Time) -> bool {
    let offset = BuildHasherDefault::<DefaultHasher>::default().hash_one(&peer.metadata.name) % round(sites);
    let turns_until = |time: &Time| (seconds(time) + offset) / round(sites);
    seconds(now).abs_diff(seconds(written)) >= REFRESH_INTERVAL && turns_until(now) != turns_until(written)
}

/// The connection's part of the status after a report of `gateway`. None if it is not worth a write. `sites`: how many
/// the mesh has.
pub fn reported(
    peer: &PeatPeer,
    gateway: &str,
    link: Option<Link<'_>>,
    sites: usize,
    now: &Time,
) -> Option<PeatPeerStatus> {
    let live = live_connection(peer).filter(|live| live.gateway == gateway);
    let Some(link) = link else {
        return live
            .map(|live| with_connection(peer, SiteConnection { last_seen: now.clone(), ..live.clone() }, None, now));
    };
    if live.is_some_and(|live| is_current(peer, live, link, sites, now)) {
        return None;
    }
    let last_sync = peer.status.as_ref().and_then(|status| status.connection.as_ref()?.last_sync.clone());
    let connection = SiteConnection {
        gateway: gateway.to_owned(),
        last_seen: now.clone(),
        last_sync: link.is_up_to_date.then(|| now.clone()).or(last_sync),
        round_trip_milliseconds: link.round_trip.into(),
        backlog: link.backlog.try_into().unwrap_or(i64::MAX),
        stored_bytes: link.budget.map(|budget| budget.stored.try_into().unwrap_or(i64::MAX)),
        budget_bytes: link.budget.map(|budget| budget.limit.try_into().unwrap_or(i64::MAX)),
    };
    Some(with_connection(peer, connection, Some(link), now))
}

/// The connection's part of the status after the site has broken off a handshake, with its clock off by `wrong_clock`.
/// None if it is not worth a write. It stays until the site connects.
pub fn kept_out(peer: &PeatPeer, wrong_clock: &str, now: &Time) -> Option<PeatPeerStatus> {
    let message = format!("its clock is {wrong_clock}, and it does not complete the handshake with its gateway");
    if clock_warning(peer) == Some(&message) {
        return None;
    }
    let condition = NewCondition::unmet(CONNECTED, CLOCK_WRONG, message);
    Some(PeatPeerStatus {
        conditions: conditions::merge(old_conditions(peer), vec![condition], None, now),
        connection: peer.status.as_ref().and_then(|status| status.connection.clone()),
        ..PeatPeerStatus::default()
    })
}

/// When a site was last connected, in seconds. 0 if it never was.
pub fn last_seen(peer: &PeatPeer, now: &Time) -> u64 {
    let last = peer.status.as_ref().and_then(|status| status.connection.as_ref()).map(|it| &it.last_seen);
    live_connection(peer).map(|_| now).or(last).map_or(0, seconds)
}

/// The connection's part of the status if its gateway has ended or fallen silent.
pub fn abandoned(
    peer: &PeatPeer,
    is_running: impl Fn(&str) -> bool,
    sites: usize,
    now: &Time,
) -> Option<PeatPeerStatus> {
    let live = live_connection(peer)?;
    let is_stale = seconds(now) > seconds(&live.last_seen) + STALE_AFTER + round(sites);
    let last_seen = if is_stale {
        live.last_seen.clone()
    } else if !is_running(&live.gateway) {
        // The gateway would have reported an earlier end, while `last_seen` is only as new as the last write.
        now.clone()
    } else {
        return None;
    };
    Some(with_connection(peer, SiteConnection { last_seen, ..live.clone() }, None, now))
}

fn with_connection(peer: &PeatPeer, connection: SiteConnection, link: Option<Link<'_>>, now: &Time) -> PeatPeerStatus {
    let conditions = conditions::merge(old_conditions(peer), vec![connected(link)], None, now);
    PeatPeerStatus { conditions, connection: Some(connection), ..PeatPeerStatus::default() }
}

/// The condition `Connected`, with the worst problem as its reason.
fn connected(link: Option<Link<'_>>) -> NewCondition {
    match link {
        Some(Link { has_clone: true, .. }) => {
            NewCondition::met(CONNECTED, CLONED, "two nodes have its key, and take the connection from each other")
        }
        Some(Link { budget: Some(BudgetUse { is_over: true, .. }), .. }) => {
            NewCondition::met(CONNECTED, OVER_BUDGET, "it is over its budget, so its writes wait at the site")
        }
        Some(Link { is_disk_full: true, .. }) => {
            NewCondition::met(CONNECTED, DISK_FULL, "its disk is full, so it receives no documents")
        }
        Some(Link { lacks_memory: true, .. }) => {
            NewCondition::met(CONNECTED, LACKS_MEMORY, "it lacks the memory for some documents")
        }
        Some(Link { wrong_clock: Some(offset), .. }) => {
            NewCondition::met(CONNECTED, CLOCK_WRONG, format!("its clock is {offset}"))
        }
        Some(_) => NewCondition::met(CONNECTED, "Connected", ""),
        None => NewCondition::unmet(CONNECTED, "Disconnected", ""),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refreshes_of_a_large_fleet_are_few_and_even_and_no_site_counts_as_lost() {
        const SITES: usize = 5000;
        let quiet = Some(Link { is_up_to_date: true, ..Link::default() });
        let mut writes_by_report = [0; 12];
        for number in 0..SITES {
            let mut peer: PeatPeer =
                serde_yaml::from_str("{metadata: {}, spec: {type: Site, meshRef: {namespace: a, name: b}}}").unwrap();
            peer.metadata.name = Some(format!("vessel-{number}"));
            for (report, writes) in writes_by_report.iter_mut().enumerate() {
                let now = time(300 * report as u64);
                assert_eq!(abandoned(&peer, |_| true, SITES, &now), None);
                if let Some(status) = reported(&peer, "one", quiet, SITES, &now) {
                    peer.status = Some(status);
                    *writes += 1;
                }
            }
        }
        assert_eq!(writes_by_report[0], SITES);
        assert!(writes_by_report[3..].iter().all(|writes| (1000..1400).contains(writes)), "{writes_by_report:?}");
    }

    #[test]
    fn connection_is_written_when_it_begins_syncs_and_ends_and_rarely_between() {
        let mut peer: PeatPeer =
            serde_yaml::from_str("{metadata: {}, spec: {type: Site, meshRef: {namespace: a, name: b}}}").unwrap();
        let mut report = |second, gateway, is_up_to_date: Option<bool>| {
            let link = is_up_to_date.map(|is_up_to_date| Link {
                is_up_to_date,
                round_trip: 600,
                backlog: 1,
                ..Link::default()
            });
            let status = reported(&peer, gateway, link, 1, &time(second));
            let is_written = status.is_some();
            peer.status = status.or_else(|| peer.status.take());
            (is_written, live_connection(&peer).is_some())
        };
        assert_eq!(report(0, "one", None), (false, false));
        assert_eq!(report(1, "one", Some(false)), (true, true));
        assert_eq!(report(2, "one", Some(false)), (false, true));
        assert_eq!(report(3, "one", Some(true)), (true, true));
        assert_eq!(report(300, "one", Some(true)), (false, true));
        assert_eq!(report(600, "one", Some(true)), (true, true));
        assert_eq!(report(601, "two", Some(true)), (true, true));
        assert_eq!(report(602, "one", None), (false, true), "it has moved to another gateway");
        let seen = |is_running, second| {
            Some(seconds(&abandoned(&peer, |_| is_running, 1, &time(second))?.connection?.last_seen))
        };
        assert_eq!([seen(true, 700), seen(false, 700), seen(true, 700 + STALE_AFTER)], [None, Some(700), Some(601)]);
        for is_full in [true, false] {
            let link = Link { is_disk_full: is_full, ..Link::default() };
            peer.status = reported(&peer, "two", Some(link), 1, &time(603));
            assert_eq!((live_connection(&peer).is_some(), is_disk_full(&peer)), (true, is_full));
        }
        peer.status = kept_out(&peer, "9 days ahead", &time(604));
        assert!(live_connection(&peer).is_none() && clock_warning(&peer).unwrap().contains("9 days ahead"));
        assert_eq!(kept_out(&peer, "9 days ahead", &time(605)), None);
        assert_eq!(reported(&peer, "two", None, 1, &time(606)), None, "the reason stays between its attempts");
        for wrong_clock in [Some("2 hours behind"), None] {
            let link = Link { wrong_clock, ..Link::default() };
            peer.status = reported(&peer, "two", Some(link), 1, &time(607));
            assert_eq!(
                (live_connection(&peer).is_some(), clock_warning(&peer).is_some()),
                (true, wrong_clock.is_some())
            );
        }
    }
}
