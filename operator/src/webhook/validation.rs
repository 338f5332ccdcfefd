//! The validating admission webhook, which refuses invalid PeatMeshes and PeatPeers, and warns of likely mistakes.
//!
//! Its failure policy is `Ignore`, so that a stopped operator blocks no repair. The chart creates its configuration
//! without rules. The operator adds those with the CA bundle, because they name the annotations that this release knows.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use k8s_openapi::ByteString;
use k8s_openapi::api::admissionregistration::v1::ValidatingWebhookConfiguration;
use kube::api::{Api, Patch, PatchParams};
use peat_crds::names::GROUP;
use peat_crds::{PeatMesh, PeatPeer};
use peat_operator_core::inject::InjectConfig;
use peat_operator_core::names::{MeshUid, NamespacedName};
use peat_operator_core::review::metadata::match_condition;
use peat_operator_core::review::{self, Verdict};
use serde::Deserialize as _;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::Webhook;
use super::changes::Changes;
use crate::authority::mesh::secret_name;
use crate::caches::Caches;
use crate::error::ErrorChain;

/// Path of the webhook.
pub const PATH: &str = "/validate";
/// Its name in the configuration.
pub const NAME: &str = "validate.peat.mesh";
const FIELD_MANAGER: &str = "peat-operator-validation";

/// Answers an AdmissionReview.
pub(super) async fn answer(State(webhook): State<Webhook>, Json(review): Json<Value>) -> Json<Value> {
    let request = &review["request"];
    let mut verdict = judge(request, &webhook.settings.inject_config());
    verdict.warnings.extend(review::metadata::warnings(&request["object"]));
    verdict.warnings.extend(inherited_authority(request, &webhook.caches));
    let mut response =
        json!({ "uid": request["uid"], "allowed": verdict.refusals.is_empty(), "warnings": verdict.warnings });
    if !verdict.refusals.is_empty() {
        // The code of a failed CEL rule. With the reason `Invalid`, kubectl would print no message.
        response["status"] = json!({ "code": 422, "message": verdict.refusals.join("; ") });
    }
    Json(json!({ "apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response }))
}

/// A warning for a new PeatMesh that finds the CA of an earlier one. Its namespace may belong to another team by now.
fn inherited_authority(request: &Value, caches: &Caches) -> Option<String> {
    if request["kind"]["kind"] != "PeatMesh" || request["operation"] != "CREATE" {
        return None;
    }
    let key = NamespacedName::new(request["namespace"].as_str()?, request["name"].as_str()?);
    if caches.mesh_index().find(&key).is_some() {
        return None;
    }
    let secret = secret_name(&MeshUid(caches.mesh_uids(&key).pop_first()?));
    Some(format!(
        "this PeatMesh continues with the CA of an earlier one, and admits its sites. To start afresh, delete the \
         PeatMesh, and then Secret {secret} of the operator"
    ))
}

fn judge(request: &Value, config: &InjectConfig) -> Verdict {
    match request["kind"]["kind"].as_str() {
        Some("PeatMesh") => judge_as::<PeatMesh>(request, |new, old| review::mesh(new, old, config)),
        Some("PeatPeer") => judge_as::<PeatPeer>(request, review::peer),
        _ => Verdict::default(),
    }
}

fn judge_as<K: DeserializeOwned>(request: &Value, review: impl Fn(&K, Option<&K>) -> Verdict) -> Verdict {
    let old = Option::<K>::deserialize(&request["oldObject"]);
    match (serde_path_to_error::deserialize::<_, K>(&request["object"]), old) {
        (Ok(new), Ok(old)) => review(&new, old.as_ref()),
        (Err(error), Ok(_)) => {
            Verdict { refusals: vec![format!("the operator cannot read the object: {error}")], ..Verdict::default() }
        }
        // Any edit may be a step towards its repair.
        (_, Err(_)) => Verdict::default(),
    }
}

/// Writes rules and `ca_bundle` into the configuration `name` whenever that or the bundle changes, until `stop`.
pub async fn keep_registered(
    api: Api<ValidatingWebhookConfiguration>,
    name: String,
    ca_bundle: watch::Receiver<Arc<str>>,
    stop: CancellationToken,
) {
    let mut changes = Changes::new(api.clone(), &name, ca_bundle);
    while let Some(Some((configuration, bundle))) = stop.run_until_cancelled(changes.next()).await {
        if configuration.is_none() {
            tracing::warn!(name, "the ValidatingWebhookConfiguration is missing, so invalid objects are not refused");
            continue;
        }
        let patch = Patch::Apply(registration(&name, &bundle));
        if let Err(error) = api.patch(&name, &PatchParams::apply(FIELD_MANAGER).force(), &patch).await {
            tracing::warn!(name, error = %ErrorChain(&error), "cannot write the ValidatingWebhookConfiguration");
        }
    }
}

/// The operator's part of the configuration, for server-side apply.
fn registration(name: &str, bundle: &str) -> Value {
    let rule = |group: &str, resources: &[&str], operations: &[&str]| json!({ "apiGroups": [group], "apiVersions": ["*"], "resources": resources, "operations": operations, "scope": "*" });
    let writes = ["CREATE", "UPDATE"];
    let webhook = json!({
        "name": NAME,
        "clientConfig": { "caBundle": ByteString(bundle.as_bytes().to_vec()) },
        "matchConditions": [{ "name": "is-peat-or-has-unknown-annotation", "expression": match_condition() }],
        "rules": [
            rule(GROUP, &["peatmeshes", "peatpeers"], &writes),
            rule("apps", &["deployments", "statefulsets", "daemonsets"], &writes),
            rule("batch", &["jobs", "cronjobs"], &writes),
            rule("", &["namespaces"], &writes),
            rule("", &["pods"], &["CREATE"]),
        ],
    });
    json!({
        "apiVersion": "admissionregistration.k8s.io/v1",
        "kind": "ValidatingWebhookConfiguration",
        "metadata": { "name": name },
        "webhooks": [webhook],
    })
}
