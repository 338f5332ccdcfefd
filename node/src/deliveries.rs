//! The part of a store in PeatDeliveries. docs/internals/deliveries.md has the whole path of a release.

mod hub;
mod keeper;
mod operator;
mod site;
mod state;

pub(crate) use operator::{Answer, Operator, Requests};

use peat_content::{Mode, Role};
use peat_node_service::handle::NodeHandle;
use peat_node_transport::Sites;
use std::sync::Arc;

/// Runs until it is dropped. `store`: None unless the operator has given the node a registry.
pub(crate) async fn run(node: NodeHandle, config: peat_content::Config, store: Option<(Arc<Sites>, Operator, String)>) {
    match (config.role, store) {
        (Some(Role::Site), Some((sites, operator, pod))) => site::run(&node, &sites, &operator, &pod).await,
        (Some(Role::Hub), Some((_, operator, _))) => drop(tokio::join!(hub::run(&node, &operator), keeper::run(&node))),
        _ if config.mode == Mode::All && config.platforms.is_empty() => keeper::run(&node).await,
        _ => {}
    }
}
