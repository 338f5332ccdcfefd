//! The health that a site reports, and whether the site needs attention. `check`, `sites` and the metrics share this.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use peat_crds::PeatPeer;
use peat_crds::names::annotation;
use peat_crds::peer::site::{Pressure, SiteHealth};

use super::not_at_hub::{self, reason};
use super::seconds;
use super::site::{
    INVITATION_ENDED, clock_warning, clone_warning, is_disk_full, is_over_budget, lacks_memory, live_connection,
};
use crate::peer::status::condition::READY;

/// Sites are often offline, so that alone needs attention only after so many seconds.
const MAX_OFFLINE_TIME: u64 = 24 * 3600;
const EXPIRES_SOON: u64 = 30 * 24 * 3600;

/// Why a site needs attention.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// Its PeatPeer is rejected, or its invitation or certificate has expired.
    NotReady,
    /// The operator has created its PeatPeer after a restore.
    Adopted,
    /// Two nodes have its key.
    Cloned,
    /// It stores more at the hub than it may.
    OverBudget,
    /// It has used most of that budget.
    NearBudget,
    /// Its disk is full.
    DiskFull,
    /// It refuses documents for lack of memory.
    LacksMemory,
    /// Its clock is wrong.
    ClockWrong,
    /// Its disk is read-only, or has damage that no peer has repaired.
    Damaged,
    /// It has writes that waiting does not bring to the hub.
    WritesBlocked,
    /// It has used most of its disk or its memory.
    NearlyFull,
    /// It is offline, and its certificate expires soon.
    CertificateEnding,
    /// It has been offline for a day.
    Silent,
    /// It has had a certificate for a day, and no connection.
    NeverConnected,
}

impl Fault {
    /// The reason of its finding.
    pub const fn reason(self) -> &'static str {
        match self {
            Self::NotReady => "SiteNotReady",
            Self::Adopted => "SiteAdopted",
            Self::Cloned => "SiteCloned",
            Self::OverBudget => "SiteOverBudget",
            Self::NearBudget => "SiteNearBudget",
            Self::DiskFull => "SiteDiskFull",
            Self::LacksMemory => "SiteLacksMemory",
            Self::ClockWrong => "SiteClockWrong",
            Self::Damaged => "SiteDamaged",
            Self::WritesBlocked => "SiteWritesBlocked",
            Self::NearlyFull => "SiteNearlyFull",
            Self::CertificateEnding => "SiteCertificateEnding",
            Self::Silent => "SiteSilent",
            Self::NeverConnected => "SiteNeverConnected",
        }
    }
}

/// The last report of a site.
pub fn reported(peer: &PeatPeer) -> Option<&SiteHealth> {
    peer.status.as_ref()?.health.as_ref()
}

/// The worst fault of a site, and a message for it.
pub fn fault(peer: &PeatPeer, now: &Time) -> Option<(Fault, String)> {
    let ready = peer.status.as_ref()?.conditions.iter().find(|found| found.type_ == READY)?;
    if ready.status != "True" && !["Invited", INVITATION_ENDED].contains(&ready.reason.as_str()) {
        return Some((Fault::NotReady, format!("{}: {}", ready.reason, ready.message)));
    }
    if peer.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(annotation::ADOPTED)) {
        let problem = "the operator has created its PeatPeer, because the hub was restored or created again without it";
        return Some((Fault::Adopted, problem.to_owned()));
    }
    fault_of_connection(peer)
        .or_else(|| fault_of_health(reported(peer)?))
        .or_else(|| fault_of_absence(peer, &ready.last_transition_time, now))
        .or_else(|| fault_of_budget(peer))
}

fn fault_of_budget(peer: &PeatPeer) -> Option<(Fault, String)> {
    let connection = peer.status.as_ref()?.connection.as_ref()?;
    let is_near = connection.stored_bytes? > connection.budget_bytes? / 5 * 4;
    is_near.then(|| (Fault::NearBudget, "it has used over 80 % of its budget at the hub".to_owned()))
}

fn fault_of_connection(peer: &PeatPeer) -> Option<(Fault, String)> {
    if let Some(message) = clone_warning(peer) {
        return Some((Fault::Cloned, message.to_owned()));
    }
    if is_over_budget(peer) {
        return Some((
            Fault::OverBudget,
            "it is over its budget at the hub, so its writes wait at the site".to_owned(),
        ));
    }
    if is_disk_full(peer) {
        return Some((Fault::DiskFull, "its disk is full, so it receives no documents".to_owned()));
    }
    if lacks_memory(peer) {
        return Some((Fault::LacksMemory, "it lacks the memory for some documents".to_owned()));
    }
    clock_warning(peer).map(|message| (Fault::ClockWrong, message.to_owned()))
}

fn fault_of_health(health: &SiteHealth) -> Option<(Fault, String)> {
    let found = |fault, message: &str| Some((fault, message.to_owned()));
    if health.damaged {
        return found(Fault::Damaged, "its disk is read-only, or has damage that no peer has repaired");
    }
    if let Some(unsent) = health.unsent.as_ref().filter(|unsent| unsent.reason != reason::IN_TRANSIT) {
        let (_, cause) = not_at_hub::explain(&unsent.reason);
        return found(Fault::WritesBlocked, &format!("it has writes that do not reach the hub: {cause}"));
    }
    match (health.disk, health.memory) {
        (Pressure::Full, _) => found(Fault::DiskFull, "its disk is full, so it refuses writes"),
        (_, Pressure::Full) => found(Fault::LacksMemory, "it lacks the memory for some documents"),
        (Pressure::NearlyFull, _) => found(Fault::NearlyFull, "it has used over 80 % of its disk budget"),
        (_, Pressure::NearlyFull) => found(Fault::NearlyFull, "it has used over 80 % of its memory budget"),
        (Pressure::Normal, Pressure::Normal) => None,
    }
}

fn fault_of_absence(peer: &PeatPeer, certified: &Time, now: &Time) -> Option<(Fault, String)> {
    let status = peer.status.as_ref()?;
    let site = status.site.as_ref()?;
    if live_connection(peer).is_some() {
        return None;
    }
    let (fault, message) = match &status.connection {
        _ if seconds(&site.certificate_not_after) < seconds(now) + EXPIRES_SOON => {
            (Fault::CertificateEnding, "its certificate expires within 30 days, and other sites then refuse it")
        }
        Some(last) if is_long_ago(&last.last_seen, now) => {
            (Fault::Silent, "it has not been connected for more than a day")
        }
        None if is_long_ago(certified, now) && site.has_connected => {
            (Fault::Silent, "it has not been connected for more than a day")
        }
        None if is_long_ago(certified, now) => {
            (Fault::NeverConnected, "it has not connected in the day since it was admitted")
        }
        Some(_) | None => return None,
    };
    Some((fault, message.to_owned()))
}

/// Whether a site that has been offline since `time` needs attention.
fn is_long_ago(time: &Time, now: &Time) -> bool {
    seconds(now) > seconds(time) + MAX_OFFLINE_TIME
}
