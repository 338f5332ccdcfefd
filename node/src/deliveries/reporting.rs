//! A store of a site passes its facts to the operator, and writes the reports that it answers with.

use super::operator::{INTERVAL, Operator, key, put};
use peat_delivery::link::Update;
use peat_delivery::{Consent, Id, Report, Statement as _};
use peat_node_core::ids::DELIVERY_COLLECTION;
use peat_node_service::handle::NodeHandle;
use serde_json::json;
use tokio::sync::watch;
use tokio::time::sleep;

/// An update ends with the delivery that brings its facts to so many bytes. The operator takes messages of 128 KiB.
const UPDATE_BYTES: usize = 32 << 10;

/// A longer report does not reach the hub's operator.
const MAX_REPORT_BYTES: usize = 12 << 10;

/// What passes between the task that serves releases and this one.
#[derive(Default)]
pub(super) struct Exchange {
    /// The facts of all deliveries.
    pub(super) update: watch::Sender<Update>,
    /// None until the operator has answered.
    pub(super) consent: watch::Sender<Option<Consent>>,
}

pub(super) async fn run(node: &NodeHandle, operator: &Operator, exchange: &Exchange) {
    loop {
        sleep(INTERVAL).await;
        let Update { facts, refused, .. } = exchange.update.borrow().clone();
        let mut rest = facts.into_iter().peekable();
        while rest.peek().is_some() {
            let mut update = Update { refused: refused.clone(), ..Update::default() };
            let mut bytes = 0;
            while bytes < UPDATE_BYTES
                && let Some(mut facts) = rest.next()
            {
                facts.report = stored_report(node, Id { kind: Report::KIND, ..facts.order.id() }).await;
                bytes += json!(facts).to_string().len();
                update.facts.push(facts);
            }
            let Some(tasks) = operator.ask(&update).await else { break };
            exchange.consent.send_replace(Some(tasks.consent));
            for (id, json) in tasks.writes {
                put(node, DELIVERY_COLLECTION, &id, &json).await;
            }
        }
    }
}

async fn stored_report(node: &NodeHandle, id: Id<'_>) -> Option<String> {
    let document = node.get(key(DELIVERY_COLLECTION, &id.to_string())?).await.ok()??;
    Some(document.to_json()).filter(|json| json.len() <= MAX_REPORT_BYTES)
}
