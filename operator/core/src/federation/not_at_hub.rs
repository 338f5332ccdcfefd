//! The writes of a site that its hub has not confirmed: `status.notAtHub` and the condition `HubStoresWrites`.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use peat_crds::mesh::federation::NotAtHub;

use super::condition::HUB_STORES_WRITES;
use super::{seconds, time};
use crate::conditions::NewCondition;

/// Values of `status.notAtHub.reason`, and the other reasons of the condition.
pub mod reason {
    /// The hub has confirmed every write.
    pub const UP_TO_DATE: &str = "UpToDate";
    /// No pod reports a count.
    pub const NOT_REPORTED: &str = "NotReported";
    /// The writes or their receipts are on their way.
    pub const IN_TRANSIT: &str = "InTransit";
    /// The hub is not connected.
    pub const OFFLINE: &str = "Offline";
    /// Sync is off, in the site or at the hub.
    pub const SYNC_OFF: &str = "SyncOff";
    /// An access policy refuses the writes.
    pub const REFUSED_BY_POLICY: &str = "RefusedByPolicy";
    /// The gateway does not hold them.
    pub const NOT_HELD: &str = "NotHeld";
    /// The gateway's disk is full.
    pub const PEER_DISK_FULL: &str = "PeerDiskFull";
    /// The gateway's disk fails for another reason.
    pub const PEER_DISK_FAILED: &str = "PeerDiskFailed";
    /// The gateway lacks the memory for them.
    pub const PEER_MEMORY: &str = "PeerMemory";
    /// The site is over its budget at the hub.
    pub const OVER_BUDGET: &str = "OverBudget";
    /// The monthly budget of a metered link is used up.
    pub const LINK_BUDGET: &str = "LinkBudget";
    /// They have expired by the gateway's clock.
    pub const CLOCK: &str = "Clock";
    /// The gateway runs an earlier release, which cannot confirm them, or does not take their document format.
    pub const EARLIER_RELEASE: &str = "EarlierRelease";
    /// The node names a reason that this operator does not know.
    pub const OTHER: &str = "Other";
}

/// Seconds after which an unchanged report of blocked writes is written again. Nodes repeat theirs every minute.
const REFRESH_INTERVAL: u64 = 100;
/// Seconds without such a write after which the report of another pod replaces it.
const STALE_AFTER: u64 = 200;

/// What a pod that dials the hub reports.
#[derive(Debug, Clone, Copy)]
pub struct Report {
    /// The number of documents.
    pub documents: u64,
    /// When the oldest write was made, in seconds since the Unix epoch.
    pub oldest: Option<u64>,
    /// One of [`reason`].
    pub reason: &'static str,
}

/// `status.notAtHub` after a report of `pod`. Without `report`, that pod does not know the count.
///
/// Several pods dial the hub if they cannot reach each other, or if none holds all that the others hold. One whose writes
/// arrive must not hide one whose writes are blocked. `is_live`: whether a pod with that name runs.
pub fn reported(
    old: Option<&NotAtHub>,
    pod: &str,
    report: Option<Report>,
    is_live: impl Fn(&str) -> bool,
    now: &Time,
) -> Option<NotAtHub> {
    let new = report.map(|Report { documents, oldest, reason }| NotAtHub {
        documents: documents.try_into().unwrap_or(i64::MAX),
        oldest: if documents > 0 { oldest.map(time) } else { None },
        reason: (documents > 0).then(|| reason.to_owned()),
        pod: pod.to_owned(),
        reported_at: now.clone(),
    });
    let Some(old) = old else { return new };
    let age = seconds(now).abs_diff(seconds(&old.reported_at));
    let keeps_old = if old.pod == pod {
        let is_same = new.as_ref() == Some(&NotAtHub { reported_at: now.clone(), ..old.clone() });
        is_same && (!is_blocked(old) || age < REFRESH_INTERVAL)
    } else {
        is_blocked(old) && !new.as_ref().is_some_and(is_blocked) && age < STALE_AFTER && is_live(&old.pod)
    };
    if keeps_old { Some(old.clone()) } else { new }
}

fn is_blocked(writes: &NotAtHub) -> bool {
    writes.reason.as_ref().is_some_and(|reason| reason != reason::IN_TRANSIT)
}

/// The condition `HubStoresWrites`.
pub fn condition(writes: Option<&NotAtHub>) -> NewCondition {
    use reason::*;
    let Some(NotAtHub { documents, oldest, reason, .. }) = writes else {
        let message = "it is unknown which writes the hub lacks: the pod that dials it runs an earlier release, or the \
                       mesh has no pod or no certificate";
        return NewCondition::unknown(HUB_STORES_WRITES, NOT_REPORTED, message);
    };
    let Some(reason) = reason else {
        return NewCondition::met(HUB_STORES_WRITES, UP_TO_DATE, "the hub has confirmed every reported write");
    };
    let (reason, cause) = explain(reason);
    let noun = if *documents == 1 { "document" } else { "documents" };
    let oldest = oldest.as_ref().map(|oldest| format!(", the oldest written at {}", oldest.0)).unwrap_or_default();
    let message = format!("the hub has not confirmed {documents} {noun}{oldest}: {cause}");
    match reason {
        IN_TRANSIT => NewCondition::met(HUB_STORES_WRITES, reason, message),
        _ => NewCondition::unmet(HUB_STORES_WRITES, reason, message),
    }
}

/// A known [`reason`] for this one, and its cause in words.
pub(super) fn explain(reason: &str) -> (&'static str, &'static str) {
    use reason::*;
    match reason {
        IN_TRANSIT => (IN_TRANSIT, "in transit"),
        OFFLINE => (OFFLINE, "the hub is not connected"),
        SYNC_OFF => (SYNC_OFF, "sync is off, in the site or at the hub"),
        REFUSED_BY_POLICY => (
            REFUSED_BY_POLICY,
            "refused by an access policy, the site's rights or the hub's spec.exchange. If the hub was restored from a \
             backup, they may be its own later changes",
        ),
        NOT_HELD => (NOT_HELD, "not held by the hub, which is a partial replica"),
        PEER_DISK_FULL => (PEER_DISK_FULL, "the disk of the hub's gateway is full"),
        PEER_DISK_FAILED => (PEER_DISK_FAILED, "the disk of the hub's gateway fails"),
        PEER_MEMORY => (PEER_MEMORY, "the hub's gateway lacks the memory for them"),
        OVER_BUDGET => (OVER_BUDGET, "the site is over its budget at the hub"),
        LINK_BUDGET => (LINK_BUDGET, "the monthly budget of the site's metered link is used up"),
        CLOCK => (CLOCK, "expired by the hub's clock, so check both clocks"),
        EARLIER_RELEASE => (
            EARLIER_RELEASE,
            "the hub runs an earlier release or has document format 2 off, so upgrade it and set spec.documentFormat: 2 there",
        ),
        _ => (OTHER, "peat-node status in the site has the reason"),
    }
}

#[cfg(test)]
mod tests {
    use super::reason::*;
    use super::*;

    const NONE: Option<Report> = Some(Report { documents: 0, oldest: None, reason: OTHER });
    const REFUSED: Option<Report> = Some(Report { documents: 2, oldest: Some(60), reason: REFUSED_BY_POLICY });

    fn after(old: Option<&NotAtHub>, pod: &str, report: Option<Report>, second: u64) -> Option<NotAtHub> {
        reported(old, pod, report, |pod| pod != "gone", &time(second))
    }

    #[test]
    fn node_of_an_earlier_release_makes_the_count_unknown_and_not_zero() {
        let state = |writes: Option<NotAtHub>| {
            let condition = condition(writes.as_ref());
            (writes.map(|writes| writes.documents), condition.status.as_str(), condition.reason)
        };
        let new = after(None, "new", NONE, 0);
        assert_eq!(state(after(new.as_ref(), "old", None, 1)), (None, "Unknown", NOT_REPORTED));
        assert_eq!(state(after(new.as_ref(), "new", REFUSED, 1)), (Some(2), "False", REFUSED_BY_POLICY));
        assert_eq!(state(new), (Some(0), "True", UP_TO_DATE));
    }

    #[test]
    fn repeated_report_changes_the_status_only_to_keep_blocked_writes_fresh() {
        let [idle, refused] = [NONE, REFUSED].map(|report| after(None, "one", report, 0));
        assert_eq!(after(idle.as_ref(), "one", NONE, 3600), idle);
        assert_eq!(after(refused.as_ref(), "one", REFUSED, 60), refused);
        assert_eq!(after(refused.as_ref(), "one", REFUSED, 120).unwrap().reported_at, time(120));
    }

    #[test]
    fn pod_whose_writes_arrive_does_not_hide_one_whose_writes_are_blocked() {
        let documents = |blocked: &str, pod: &str, second| {
            after(after(None, blocked, REFUSED, 0).as_ref(), pod, NONE, second).unwrap().documents
        };
        assert_eq!(documents("one", "two", 120), 2);
        assert_eq!(
            [documents("one", "one", 1), documents("gone", "two", 1), documents("one", "two", STALE_AFTER)],
            [0; 3]
        );
    }
}
