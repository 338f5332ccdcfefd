//! Notices a PeatDelivery that another tool has taken back to an earlier state, such as by a snapshot of etcd.
//!
//! The status is written before the orders that follow from it. So an order that is later than the status knows was
//! given by a state that is lost. Such an order is in the hub's store, or its site reports on it.

use peat_crds::delivery::PeatDeliveryStatus;

/// Whether the status is older than the order with the generation `latest`. One of an earlier release does not know.
pub(super) fn is_behind(status: &PeatDeliveryStatus, latest: Option<u64>) -> bool {
    status.last_order.zip(latest).is_some_and(|(recorded, latest)| latest > recorded.cast_unsigned())
}

/// Records that the status knows of all orders up to the generation `latest`.
pub(super) fn record_order(status: &mut PeatDeliveryStatus, latest: Option<u64>) {
    status.last_order = status.last_order.max(latest.map(u64::cast_signed));
}
