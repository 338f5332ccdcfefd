//! Notices a PeatDelivery that another tool has taken back to an earlier state, such as by a snapshot of etcd.
//!
//! Each order has the time of the last decision, which is a change of the spec. The status records that time before the
//! orders are written. So a later one, in the hub's store or in a report, belongs to a state that is lost. A site that is
//! offline protects itself, because it refuses an order with an earlier decision than it has followed.

use super::site::Site;
use peat_crds::delivery::PeatDeliveryStatus;

/// The time of the last decision. None in a status from an earlier release.
pub(super) fn last_decision(status: &PeatDeliveryStatus) -> Option<u64> {
    status.last_decision.map(i64::cast_unsigned)
}

/// Whether a site has an order from a later decision than the status knows.
pub(super) fn is_ahead(site: &Site<'_>, status: &PeatDeliveryStatus) -> bool {
    last_decision(status).is_some_and(|recorded| latest_decision(site) > Some(recorded))
}

/// Records a decision, which outranks all that the sites have followed. `now` is in milliseconds.
pub(super) fn record_decision(status: &mut PeatDeliveryStatus, sites: &[Site<'_>], now: u64) {
    // An order without a decision counts as decided when it was written.
    let orders = sites.iter().filter_map(|site| site.order).map(|order| order.generation);
    let known = sites.iter().filter_map(latest_decision).chain(orders).chain(last_decision(status)).max();
    let decision = now.max(known.map_or(0, |known| known.saturating_add(1)));
    status.last_decision = Some(i64::try_from(decision).unwrap_or(i64::MAX));
}

/// The latest decision that the order or the report of a site shows.
fn latest_decision(site: &Site<'_>) -> Option<u64> {
    let ordered = site.order.and_then(|order| order.decision);
    let Some(report) = site.report else { return ordered };
    // A site of an earlier release reports no decision. An order that the hub has lost may have had any.
    let has_lost_order = site.order.is_none_or(|order| order.generation < report.generation);
    ordered.max(report.decision.or_else(|| has_lost_order.then_some(report.generation)))
}
