//! Deliveries that wait for a person, or for a site that cannot answer.

use kube::ResourceExt as _;
use peat_crds::PeatDelivery;
use peat_operator_core::delivery::status::READY;

use super::{Finding, ObjectName};
use crate::objects::Objects;

pub(super) fn find(objects: &Objects) -> Vec<Finding> {
    objects.deliveries.iter().filter_map(stalled).collect()
}

/// A finding if a delivery is stalled or waiting. A paused one is no problem, because a user has asked for that.
fn stalled(delivery: &PeatDelivery) -> Option<Finding> {
    let ready = delivery.condition(READY)?;
    let is_stalled = delivery.condition("Stalled").is_some() && ready.reason != "Paused";
    if !is_stalled && ready.reason != "Waiting" {
        return None;
    }
    let name = delivery.name_any();
    let namespace = delivery.namespace().unwrap_or_default();
    Some(Finding::new(
        "DeliveryStalled",
        ObjectName::of("PeatDelivery", &delivery.metadata),
        format!("{}: {}", ready.reason, peat_cli::output::printable(&ready.message)),
        format!("see kubectl peat delivery describe {name} -n {namespace}"),
    ))
}
