//! Deliveries that wait for a person.

use kube::ResourceExt as _;
use peat_crds::PeatDelivery;
use peat_operator_core::delivery::status::READY;

use super::{Finding, ObjectName};
use crate::objects::Objects;

pub(super) fn find(objects: &Objects) -> Vec<Finding> {
    let check = |delivery: &PeatDelivery| {
        delivery.condition("Stalled").filter(|it| it.reason != "Paused")?;
        let ready = delivery.condition(READY)?;
        let (name, namespace) = (delivery.name_any(), delivery.namespace().unwrap_or_default());
        Some(Finding::new(
            "DeliveryStalled",
            ObjectName::of("PeatDelivery", &delivery.metadata),
            format!("{}: {}", ready.reason, peat_cli::output::printable(&ready.message)),
            format!("see kubectl peat delivery describe {name} -n {namespace}"),
        ))
    };
    objects.deliveries.iter().filter_map(check).collect()
}
