//! Answers the AdmissionReviews of the API server. The injection of a pod begins here:
//!
//! 1. [`review`] parses the request, and [`inject`] reads the meshes and the pod's namespace from the operator's
//!    caches. Watches fill these caches, so a new object appears in them with a delay.
//! 2. `operator/core/src/inject/mod.rs` decides, without I/O. It lists its own steps and their files.
//! 3. [`answer`] turns the decision into a patch, warnings or a refusal.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use k8s_openapi::api::core::v1::Pod;
use kube::core::DynamicObject;
use kube::core::admission::{AdmissionRequest, AdmissionResponse, AdmissionReview};
use peat_operator_core::inject::{InjectError, InjectRequest, Injection, has_sidecar_without_mesh, mutate_within};
use tokio::time::{Instant, sleep};

use super::configuration::PATH;
use super::validation;
use crate::caches::Caches;
use crate::metrics::Metrics;
use crate::readiness::Readiness;
use crate::settings::NodeSettings;

/// Maximum size of an AdmissionReview. etcd limits a pod to 1.5 MiB, and the review also has fields such as `userInfo`.
pub(crate) const MAX_REVIEW_BYTES: usize = 3 * 1024 * 1024;
/// How long the webhook waits for a pod's mesh to appear in the caches, in case the mesh was created just before the
/// pod. This must stay well below the webhook's timeout of three seconds, after which the API server rejects the pod.
const CACHE_WAIT: Duration = Duration::from_millis(400);
/// Interval at which the webhook reads the caches again during `CACHE_WAIT`.
const CACHE_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// What the webhook needs to answer.
#[derive(Clone, Debug)]
pub struct Webhook {
    /// Meshes and namespaces.
    pub caches: Arc<Caches>,
    /// Settings for sidecars.
    pub settings: NodeSettings,
    /// Metrics of the operator.
    pub metrics: Arc<Metrics>,
    /// The parts of the operator that are still starting, such as caches that are not filled yet.
    pub readiness: Readiness,
}

/// The routes of the webhook.
pub fn router(webhook: Webhook) -> Router {
    Router::new()
        .route(PATH, post(review))
        .route(validation::PATH, post(validation::answer))
        .layer(DefaultBodyLimit::max(MAX_REVIEW_BYTES))
        .route("/healthz", get(async || "ok"))
        .with_state(webhook)
}

async fn review(State(webhook): State<Webhook>, body: Bytes) -> Response {
    let start = Instant::now();
    // With incomplete caches, a pod would start without its sidecar because its mesh seems not to exist.
    if let Some(part) = webhook.readiness.pending() {
        webhook.metrics.admission("not_ready", start.elapsed());
        return (StatusCode::SERVICE_UNAVAILABLE, format!("peat-operator is starting: waiting for {part}"))
            .into_response();
    }
    let (response, outcome) = match parse(&body) {
        Ok(request) => answer(&webhook, &request).await,
        Err(error) => (AdmissionResponse::invalid(format!("cannot parse the AdmissionReview: {error}")), "invalid"),
    };
    webhook.metrics.admission(outcome, start.elapsed());
    Json::<AdmissionReview<DynamicObject>>(response.into_review()).into_response()
}

fn parse(body: &[u8]) -> Result<AdmissionRequest<Pod>, String> {
    let review: AdmissionReview<Pod> = serde_json::from_slice(body).map_err(|error| error.to_string())?;
    review.try_into().map_err(|_| "it has no request".to_owned())
}

/// Returns the response and the value of the metric label `outcome`.
async fn answer(webhook: &Webhook, request: &AdmissionRequest<Pod>) -> (AdmissionResponse, &'static str) {
    let mut response = AdmissionResponse::from(request);
    let Some(pod) = &request.object else { return (response, "no_object") };
    let namespace = request.namespace.as_deref().or(pod.metadata.namespace.as_deref()).unwrap_or_default();
    let injection = inject(webhook, pod, namespace).await;
    let outcome = injection.outcome();
    tracing::debug!(namespace, outcome, "answered an admission review");
    if let Some(refusal) = injection.refusal() {
        return (response.deny(refusal), outcome);
    }
    let warnings = injection.warnings();
    response.warnings = if warnings.is_empty() { None } else { Some(warnings) };
    let Some(patch) = injection.patch() else { return (response, outcome) };
    match response.clone().with_patch(patch.clone()) {
        Ok(response) => (response, outcome),
        // Without its patch, the pod would start without the sidecar that it requests.
        Err(error) => (response.deny(format!("cannot serialize the patch: {error}")), "error"),
    }
}

/// Decides about the pod. If the caches do not have its mesh, waits briefly for the watches: a single `kubectl apply`
/// can create the mesh and the pod.
async fn inject(webhook: &Webhook, pod: &Pod, namespace: &str) -> Injection {
    let deadline = Instant::now() + CACHE_WAIT;
    loop {
        let record = webhook.caches.namespace(namespace);
        let meshes = webhook.caches.mesh_index();
        let config = webhook.settings.inject_config();
        let request = InjectRequest { pod, namespace: record.view(), meshes: &meshes, config: &config };
        let injection = mutate_within(&request, &webhook.caches.limits(namespace));
        if !may_be_stale(&request, &injection) || Instant::now() >= deadline {
            return injection;
        }
        sleep(CACHE_POLL_INTERVAL).await;
    }
}

/// Whether the decision could change with a PeatMesh or a namespace label that the watches have yet to deliver.
fn may_be_stale(request: &InjectRequest<'_>, injection: &Injection) -> bool {
    // A pod that is restored from a backup already has a sidecar, and its PeatMesh may be restored at the same time.
    // The webhook needs that mesh to detect a sidecar that was built for an earlier mesh, which it must replace.
    if has_sidecar_without_mesh(request) {
        return true;
    }
    let Injection::Failed { error, .. } = injection else { return false };
    matches!(
        error,
        InjectError::UnknownMesh { .. } | InjectError::NoMesh { .. } | InjectError::NamespaceNotAdmitted { .. }
    )
}
