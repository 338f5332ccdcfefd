//! Keeps a second installation of the operator from harming the first.
//!
//! The API server calls the webhooks of both and rejects a pod if one does not answer. So the second operator is ready,
//! and admits every pod unchanged. It writes nothing but its own Secret and webhook configuration.

use std::time::Duration;

use axum::extract::DefaultBodyLimit;
use axum::routing::post;
use axum::{Json, Router};
use kube::Client;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::error::ErrorChain;
use crate::installation::{self, Installation};
use crate::webhook::{MAX_REVIEW_BYTES, configuration::PATH};

/// Interval at which to look for the first installation.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Time without the first installation before this one takes over. The clean-up of the first deletes its webhook
/// configuration at once, and ends within 25 seconds.
const TAKEOVER_DELAY: Duration = Duration::from_secs(26);

/// A webhook that changes no pod, and warns of the two installations.
pub(crate) fn router(namespace: &str, first: &Installation) -> Router {
    let warning = format!("the Peat operator in {namespace} is on standby for {first}: uninstall one");
    let admit = move |Json(review): Json<Value>| async move {
        let response = json!({ "uid": review["request"]["uid"], "allowed": true, "warnings": [warning] });
        Json(json!({ "apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response }))
    };
    Router::new().route(PATH, post(admit)).layer(DefaultBodyLimit::max(MAX_REVIEW_BYTES))
}

/// Returns when no other installation comes before that of the webhook configuration `own`.
pub(crate) async fn wait_for_takeover(client: &Client, own: &str) {
    let mut seen_at = Instant::now();
    let mut annotated = None;
    while seen_at.elapsed() < TAKEOVER_DELAY {
        let look = async {
            let Some(first) = installation::find_first(client, own).await? else { return Ok(false) };
            installation::annotate(client, own, Some(&first)).await?;
            if annotated.replace(first.clone()).as_ref() != Some(&first) {
                tracing::error!(%first, "another operator manages the cluster, so this one is on standby: uninstall one");
            }
            Ok::<bool, kube::Error>(true)
        };
        let found = look.await.inspect_err(|error| {
            tracing::warn!(error = %ErrorChain(error), "cannot look for the first installation, retrying");
        });
        if found.unwrap_or(true) {
            seen_at = Instant::now();
        }
        sleep(POLL_INTERVAL).await;
    }
    tracing::info!("the first installation is gone, so this one takes over");
}
