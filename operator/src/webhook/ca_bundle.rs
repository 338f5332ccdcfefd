//! Keeps the `caBundle` of the MutatingWebhookConfiguration current.
//!
//! The chart creates the object. The operator applies only this field, with its own field manager, so that an upgrade
//! of the chart keeps it. Only the leader replaces a bundle, because replicas may know different ones for a moment.

use std::sync::Arc;

use k8s_openapi::ByteString;
use k8s_openapi::api::admissionregistration::v1::MutatingWebhookConfiguration;
use kube::api::{Api, Patch, PatchParams};
use peat_operator_core::mesh::status::WebhookState;
use serde_json::json;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::changes::Changes;
use crate::error::ErrorChain;

const FIELD_MANAGER: &str = "peat-operator-ca-bundle";

/// Writes `ca_bundle` into the configuration `name` whenever the bundle or the configuration changes, until `stop`.
/// Reports the result in `state`. A replica that does not lead only adds a missing bundle.
pub async fn keep_current(
    api: Api<MutatingWebhookConfiguration>,
    name: String,
    ca_bundle: watch::Receiver<Arc<str>>,
    state: watch::Sender<WebhookState>,
    is_leader: bool,
    stop: CancellationToken,
) {
    let mut changes = Changes::new(api.clone(), &name, ca_bundle);
    while let Some(Some((configuration, bundle))) = stop.run_until_cancelled(changes.next()).await {
        let result = apply(&api, &name, configuration.as_ref(), &bundle, is_leader).await;
        if let WebhookState::Failed(message) = &result {
            tracing::warn!(error = message, "the webhook is not registered, new pods get no sidecar");
        }
        state.send_if_modified(|state| {
            let is_changed = *state != result;
            *state = result;
            is_changed
        });
    }
}

async fn apply(
    api: &Api<MutatingWebhookConfiguration>,
    name: &str,
    configuration: Option<&MutatingWebhookConfiguration>,
    bundle: &str,
    is_leader: bool,
) -> WebhookState {
    let Some(configuration) = configuration else {
        return WebhookState::Failed(format!(
            "MutatingWebhookConfiguration {name} does not exist: install the chart again"
        ));
    };
    let mut webhooks = configuration.webhooks.iter().flatten();
    if !is_leader && webhooks.all(|webhook| webhook.client_config.ca_bundle.is_some()) {
        return WebhookState::Ready;
    }
    let Some(patch) = bundle_patch(configuration, bundle) else { return WebhookState::Ready };
    match api.patch(name, &PatchParams::apply(FIELD_MANAGER).force(), &Patch::Apply(patch)).await {
        Ok(_) => WebhookState::Ready,
        Err(error) => WebhookState::Failed(format!(
            "cannot write the CA bundle of MutatingWebhookConfiguration {name}: {}",
            ErrorChain(&error)
        )),
    }
}

/// The patch for server-side apply. `None` if all webhooks have the bundle.
fn bundle_patch(configuration: &MutatingWebhookConfiguration, bundle: &str) -> Option<serde_json::Value> {
    let webhooks = configuration.webhooks.as_deref().unwrap_or_default();
    let bundle = ByteString(bundle.as_bytes().to_vec());
    if webhooks.iter().all(|webhook| webhook.client_config.ca_bundle.as_ref() == Some(&bundle)) {
        return None;
    }
    let entries: Vec<_> = webhooks
        .iter()
        .map(|webhook| json!({ "name": webhook.name, "clientConfig": { "caBundle": bundle } }))
        .collect();
    Some(json!({
        "apiVersion": "admissionregistration.k8s.io/v1",
        "kind": "MutatingWebhookConfiguration",
        "metadata": { "name": configuration.metadata.name },
        "webhooks": entries,
    }))
}

#[cfg(test)]
mod tests {
    use super::super::configuration::{Target, webhook_configuration};
    use super::*;

    #[test]
    fn patch_has_only_name_and_changed_bundle() {
        let mut configuration =
            webhook_configuration("peat", "peat-system", &Target::Url("https://127.0.0.1:1".into()));
        let patch = bundle_patch(&configuration, "PEM").unwrap();
        assert_eq!(patch["webhooks"].as_array().unwrap().len(), 2);
        assert_eq!(patch["webhooks"][0].as_object().unwrap().len(), 2);
        for webhook in configuration.webhooks.as_mut().unwrap() {
            webhook.client_config.ca_bundle = Some(ByteString(b"PEM".to_vec()));
        }
        assert_eq!(bundle_patch(&configuration, "PEM"), None);
        assert!(bundle_patch(&configuration, "other").is_some());
    }
}
