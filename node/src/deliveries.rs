//! The part of a store in PeatDeliveries. docs/internals/deliveries.md has the whole path of a release.

mod hub;
mod keeper;
mod operator;
mod owners;
pub(crate) mod recipients;
mod reporting;
mod site;
mod state;

pub(crate) use operator::{Answer, Operator, Requests};

use peat_content::{Mode, Role};
use peat_node_service::handle::NodeHandle;
use peat_node_transport::Sites;
use std::sync::Arc;

/// Runs until it is dropped. `store`: None unless an operator manages the node.
pub(crate) async fn run(node: NodeHandle, config: peat_content::Config, store: Option<(Arc<Sites>, Operator, String)>) {
    node.wait_for_files().await;
    match (config.role, store) {
        (Some(Role::Site), Some((sites, operator, pod))) => site::run(&node, &sites, &operator, &pod).await,
        (Some(Role::Hub), Some((_, operator, _))) => {
            tokio::join!(hub::run(&node, &operator), keeper::run(&node, config.role));
        }
        _ if config.mode != Mode::All || !config.platforms.is_empty() => {}
        (_, None) => keeper::run(&node, config.role).await,
        // A store reaches its new hub before it restarts with the settings of a site.
        (_, Some((sites, ..))) => {
            let mut state = sites.state.subscribe();
            tokio::select! {
                biased;
                _ = state.wait_for(|state| state.as_ref().is_some_and(|it| it.trust.site().is_some())) => {}
                () = keeper::run(&node, config.role) => {}
            }
            node.contents().iter().for_each(|contents| contents.set_site());
        }
    }
}
