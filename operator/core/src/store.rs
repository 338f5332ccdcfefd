//! Builds the stores of `spec.persistence`: a StatefulSet of nodes with volumes, and its PodDisruptionBudget.
//!
//! A store is the sidecar of its mesh as the only container of a pod. The webhook has no part in it, so that a store
//! restarts while the operator is away.

mod placement;

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    Container, EnvVar, EnvVarSource, PersistentVolumeClaim, Pod, PodSpec, SecretKeySelector, Volume, VolumeMount,
};
use peat_crds::{
    mesh::PersistenceSpec,
    names::{GROUP, VERSION, annotation, env, label, port, sidecar},
};
use serde_json::{Value, json};

use crate::{
    inject::{InjectConfig, Limits, SidecarTemplate},
    labels,
    mesh::{StorePlan, Stores, ValidatedMesh, check_resources, requirements},
    names::{NamespacedName, store_name, store_ordinal},
    registry,
};

pub(crate) use placement::{
    KEY_ADVICE, VALUE_ADVICE, is_annotation_key, is_label_key, is_label_value, is_set_by_operator,
};

/// Value of the label `app.kubernetes.io/component`.
const COMPONENT: &str = "store";
/// Name of the claim template. Claims are named `data-<pod>`.
const CLAIM: &str = "data";
/// Time for a new store to join and sync, before a rolling update stops the next one.
const MIN_READY_SECONDS: i32 = 10;

/// The objects of the stores, for server-side apply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoreObjects {
    /// The StatefulSet.
    pub stateful_set: Value,
    /// The PodDisruptionBudget.
    pub budget: Value,
    /// The Service of `spec.registry`.
    pub registry: Option<Value>,
}

/// Whether the operator created an object with these labels for stores.
pub fn is_own(labels: &BTreeMap<String, String>) -> bool {
    let has = |key: &str, value: &str| labels.get(key).is_some_and(|found| found == value);
    has(label::MANAGED_BY, labels::MANAGER) && has(label::COMPONENT, COMPONENT)
}

/// The ordinal of a claim in the namespace of `mesh`, if it belongs to one of its stores.
pub fn claim_ordinal(mesh: &NamespacedName, claim: &str) -> Option<i32> {
    store_ordinal(mesh, &mesh.namespace, claim.strip_prefix(CLAIM)?.strip_prefix('-')?)
}

impl StoreObjects {
    /// The StatefulSet, as far as `plan` lets it follow the spec.
    pub fn planned_set(&self, plan: &StorePlan) -> Value {
        let mut set = self.stateful_set.clone();
        set["spec"]["replicas"] = json!(plan.replicas);
        set["spec"]["updateStrategy"] =
            json!({"type": "RollingUpdate", "rollingUpdate": {"partition": plan.partition}});
        set
    }

    /// The PodDisruptionBudget. It allows no eviction while that would delete the only copy of a document.
    pub fn planned_budget(&self, stores: &Stores) -> Value {
        let mut budget = self.budget.clone();
        if !stores.may_evict() {
            budget["spec"]["maxUnavailable"] = json!(0);
            // A store that is not ready, for example because its disk is full, still has its documents.
            budget["spec"]["unhealthyPodEvictionPolicy"] = json!("IfHealthyBudget");
        }
        budget
    }
}

/// Builds the objects. The PeatMesh with the UID `owner` owns them, but not the claims.
///
/// The error says which setting of the mesh is invalid.
pub fn build(
    mesh: &ValidatedMesh,
    spec: &PersistenceSpec,
    owner: &str,
    config: &InjectConfig,
    limits: &Limits,
) -> Result<StoreObjects, String> {
    placement::check(spec)?;
    let name = store_name(&mesh.key.name);
    let metadata = metadata(mesh, &name, owner);
    let selector = json!({"matchLabels": {label::STORE: name}});
    let mut annotations = pod_annotations(spec);
    annotations.insert(annotation::EVICTABLE_VOLUMES.to_owned(), sidecar::VOLUME_RUN.to_owned());
    let mut claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": spec.size}}});
    if let Some(class) = &spec.storage_class_name {
        claim["storageClassName"] = json!(class);
    }
    let stateful_set = json!({
        "apiVersion": "apps/v1",
        "kind": "StatefulSet",
        "metadata": metadata,
        "spec": {
            "replicas": spec.replicas,
            "serviceName": name,
            // One store without a volume must not hold up the others.
            "podManagementPolicy": "Parallel",
            "minReadySeconds": MIN_READY_SECONDS,
            "selector": selector,
            "template": {
                "metadata": {"labels": metadata["labels"], "annotations": annotations},
                "spec": pod_spec(mesh, spec, config, limits, &selector)?,
            },
            "volumeClaimTemplates": [{"metadata": {"name": CLAIM}, "spec": claim}],
            "persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Retain", "whenScaled": "Retain"},
        },
    });
    let budget = json!({
        "apiVersion": "policy/v1",
        "kind": "PodDisruptionBudget",
        "metadata": metadata,
        "spec": {"selector": selector, "maxUnavailable": 1, "unhealthyPodEvictionPolicy": "AlwaysAllow"},
    });
    let registry = mesh.registry.as_ref().map(|spec| registry::service(mesh, spec, &metadata));
    Ok(StoreObjects { stateful_set, budget, registry })
}

/// The claim of the first store, and a pod that fills it with the archive on its standard input. The pod runs where and
/// as whom the store will, and is no member of the mesh.
///
/// The error says which setting of the mesh is invalid.
pub fn restore_objects(
    mesh: &ValidatedMesh,
    spec: &PersistenceSpec,
    config: &InjectConfig,
    limits: &Limits,
) -> Result<(PersistentVolumeClaim, Pod), String> {
    let name = store_name(&mesh.key.name);
    let mut set = build(mesh, spec, "", config, limits)?.stateful_set;
    let claim_name = format!("{CLAIM}-{name}-0");
    let metadata = json!({"name": claim_name, "labels": {label::STORE: name}});
    let claim = json!({"metadata": metadata, "spec": set["spec"]["volumeClaimTemplates"][0]["spec"]});
    let mut pod = set["spec"]["template"]["spec"].take();
    pod["restartPolicy"] = json!("Never");
    pod["volumes"] = json!([{"name": CLAIM, "persistentVolumeClaim": {"claimName": claim_name}}]);
    let container = &mut pod["containers"][0];
    container["env"] =
        container["env"].as_array().into_iter().flatten().filter(|var| names_a_directory(var)).cloned().collect();
    container["volumeMounts"] = json!([{"name": CLAIM, "mountPath": sidecar::DATA_DIR}]);
    container["command"] = json!(["peat-node", "restore", "-"]);
    container["stdin"] = json!(true);
    container["stdinOnce"] = json!(true);
    for field in ["startupProbe", "livenessProbe", "readinessProbe", "ports"] {
        container[field] = Value::Null;
    }
    let metadata =
        json!({"name": format!("{name}-restore"), "labels": spec.labels, "annotations": pod_annotations(spec)});
    let claim = serde_json::from_value(claim).map_err(|error| error.to_string())?;
    let pod = serde_json::from_value(json!({"metadata": metadata, "spec": pod})).map_err(|error| error.to_string())?;
    Ok((claim, pod))
}

/// Whether an environment variable names a directory that the restore fills. The restoring pod gets no others, because
/// it does not join the mesh.
fn names_a_directory(var: &Value) -> bool {
    var["name"] == env::DATA_DIR || var["name"] == env::KEY_DIR
}

fn pod_annotations(spec: &PersistenceSpec) -> BTreeMap<String, String> {
    let mut annotations = spec.annotations.clone();
    annotations.insert(annotation::INJECT.to_owned(), "false".to_owned());
    annotations
}

/// The metadata of an object of the stores, which the PeatMesh with the UID `owner` owns.
pub(crate) fn metadata(mesh: &ValidatedMesh, name: &str, owner: &str) -> Value {
    let mut labels = labels::for_mesh_object(&mesh.uid, COMPONENT);
    // The Services of `spec.expose` are built even if `placement::check` fails.
    let of_spec = mesh.persistence.iter().flat_map(|spec| spec.labels.clone());
    labels.extend(of_spec.filter(|(key, _)| !is_set_by_operator(key)));
    labels.insert(label::STORE.to_owned(), store_name(&mesh.key.name));
    let owner = json!({
        "apiVersion": format!("{GROUP}/{VERSION}"), "kind": "PeatMesh", "name": mesh.key.name, "uid": owner, "controller": true,
    });
    json!({"name": name, "namespace": mesh.key.namespace, "labels": labels, "ownerReferences": [owner]})
}

fn pod_spec(
    mesh: &ValidatedMesh,
    spec: &PersistenceSpec,
    config: &InjectConfig,
    limits: &Limits,
    selector: &Value,
) -> Result<Value, String> {
    if let Some(error) = &mesh.sidecar_error {
        return Err(error.to_string());
    }
    let (mut container, mut volumes) =
        SidecarTemplate::for_store(mesh, config, spec.run_as_user).map_err(|error| error.to_string())?;
    use_claim(&mut container, &mut volumes);
    use_relay(&mut container, mesh);
    use_proxy(&mut container, mesh, config);
    if let Some(registry) = &mesh.registry {
        if container.env.iter().flatten().all(|var| var.name != env::FILES || var.value.as_deref() != Some("all")) {
            return Err(format!("spec.registry needs files: remove {} from spec.sidecar.env", env::FILES));
        }
        registry::serve(&mut container, &mut volumes, (registry, mesh.join.is_some()), config.has_ipv6);
    }
    if let Some(resources) = &spec.resources {
        check_resources("spec.persistence", resources).map_err(|error| error.to_string())?;
        container.resources = Some(requirements(resources));
    }
    let fitted = limits.fit(container.resources.get_or_insert_default(), &PodSpec::default());
    fitted.map_err(|resource| format!("the LimitRange of the namespace allows a store too little {resource}"))?;
    container.restart_policy = None;
    let mut container = json!(container);
    // The condition `Durable` quotes why a store has exited.
    container["terminationMessagePolicy"] = json!("FallbackToLogsOnError");
    container["readinessProbe"] =
        json!({"httpGet": {"path": "/readyz", "port": port::NODE_ADMIN}, "periodSeconds": 5, "timeoutSeconds": 3});
    let mut pod = json!({
        "containers": [container],
        "volumes": volumes,
        "securityContext": {"fsGroup": spec.run_as_user, "fsGroupChangePolicy": "OnRootMismatch"},
        "automountServiceAccountToken": false,
        "enableServiceLinks": false,
        "imagePullSecrets": mesh.sidecar.pull_secrets.iter().map(|name| json!({"name": name})).collect::<Vec<_>>(),
    });
    placement::apply(&mut pod, spec, selector);
    Ok(pod)
}

/// Gives the store the relay of the hub, unless the mesh names one for all its nodes.
fn use_relay(container: &mut Container, mesh: &ValidatedMesh) {
    let joined = mesh.join.as_ref().and_then(|join| join.relay.as_ref());
    let relay = joined.or_else(|| mesh.expose.as_ref()?.relay.as_ref());
    let vars = container.env.get_or_insert_default();
    if vars.iter().any(|var| var.name == env::RELAY) {
        return;
    }
    let Some(relay) = relay else { return };
    let values = [(env::RELAY, Some(relay.url.clone())), (env::RELAY_CA, relay.ca.clone())];
    let values = values.into_iter().filter(|(_, value)| value.is_some());
    vars.extend(values.map(|(name, value)| EnvVar { name: name.to_owned(), value, value_from: None }));
}

/// Gives the store of a site its web proxy, unless `spec.sidecar.env` names one.
///
/// A store must start whatever the Secret has. So that is optional, and goes into the usual variable, of whose faults the
/// node only warns.
fn use_proxy(container: &mut Container, mesh: &ValidatedMesh, config: &InjectConfig) {
    let Some(join) = &mesh.join else { return };
    let Some(proxy) = join.proxy.as_ref().or(config.proxy.as_ref()) else { return };
    let has_plain_relay = join.relay.as_ref().is_some_and(|relay| relay.url.starts_with("http://"));
    let name = if has_plain_relay { "HTTP_PROXY" } else { "HTTPS_PROXY" }.to_owned();
    let url = match &proxy.secret_name {
        Some(secret) => {
            let key = SecretKeySelector { name: secret.clone(), key: "url".to_owned(), optional: Some(true) };
            let value_from = Some(EnvVarSource { secret_key_ref: Some(key), ..EnvVarSource::default() });
            EnvVar { name, value: None, value_from }
        }
        None => EnvVar { name, value: proxy.url.clone(), value_from: None },
    };
    let ca = EnvVar { name: env::PROXY_CA.to_owned(), value: proxy.ca.clone(), value_from: None };
    let vars = container.env.get_or_insert_default();
    for var in [url, ca].into_iter().filter(|var| var.value.is_some() || var.value_from.is_some()) {
        if vars.iter().all(|own| own.name != var.name) {
            vars.push(var);
        }
    }
}

/// The stores as they run in a namespace with these annotations. OpenShift admits only the users of the namespace, so its
/// first one replaces the default.
pub fn in_namespace(spec: &PersistenceSpec, annotations: &BTreeMap<String, String>) -> PersistenceSpec {
    let range = if spec.run_as_user == sidecar::UID { annotations.get(annotation::OPENSHIFT_USERS) } else { None };
    let first = range.and_then(|range| range.split(['/', '-']).next()?.parse().ok()).filter(|user| *user > 0);
    PersistenceSpec { run_as_user: first.unwrap_or(spec.run_as_user), ..spec.clone() }
}

/// Moves store and key into folders of the claim. The node creates them: with `subPath` the kubelet would, as root.
fn use_claim(container: &mut Container, volumes: &mut Vec<Volume>) {
    let is_replaced = |name: &str| [sidecar::VOLUME_KEYS, sidecar::VOLUME_DATA].contains(&name);
    volumes.retain(|volume| !is_replaced(&volume.name));
    let mounts = container.volume_mounts.get_or_insert_default();
    mounts.retain(|mount| !is_replaced(&mount.name));
    mounts.push(VolumeMount { name: CLAIM.into(), mount_path: sidecar::DATA_DIR.into(), ..VolumeMount::default() });
    for var in container.env.iter_mut().flatten() {
        match var.name.as_str() {
            env::DATA_DIR => var.value = Some(format!("{}/data", sidecar::DATA_DIR)),
            env::KEY_DIR => var.value = Some(format!("{}/keys", sidecar::DATA_DIR)),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::names::{NamespacedName, is_dns_label, is_store, store_name};

    #[test]
    fn every_mesh_has_a_valid_name_of_its_own_for_its_stores() {
        let long = "m".repeat(250);
        let names = ["a.b", "a-b", &long, &format!("{long}x")].map(store_name);
        assert!(names.iter().all(|name| is_dns_label(name) && name.len() <= 52), "{names:?}");
        assert!(names[0] != names[1] && names[2] != names[3], "{names:?}");
        let mesh = NamespacedName::new("coast", "a");
        assert!(is_store(&mesh, "coast", "peat-store-a-1"));
        assert!(!is_store(&mesh, "inland", "peat-store-a-1") && !is_store(&mesh, "coast", "peat-store-a-1-0"));
    }

    #[test]
    fn labels_of_the_spec_replace_all_but_the_reserved_ones() {
        let labels = "{app.kubernetes.io/name: ferries, app.kubernetes.io/managed-by: Helm}";
        let text =
            format!("{{metadata: {{name: a, namespace: b, uid: c}}, spec: {{persistence: {{labels: {labels}}}}}}}");
        let mesh = crate::mesh::validate(&serde_yaml::from_str(&text).unwrap()).unwrap();
        let labels = super::metadata(&mesh, "a", "c")["labels"].take();
        assert_eq!(labels["app.kubernetes.io/name"], "ferries");
        assert_eq!(labels["app.kubernetes.io/part-of"], "peat");
        assert!(super::is_own(&serde_json::from_value(labels).unwrap()));
    }

    #[test]
    fn stores_on_openshift_run_as_the_first_user_of_their_namespace_unless_one_is_chosen() {
        let user = |spec: &str, range: &str| {
            let annotations = [("openshift.io/sa.scc.uid-range".to_owned(), range.to_owned())].into();
            super::in_namespace(&serde_yaml::from_str(spec).unwrap(), &annotations).run_as_user
        };
        assert_eq!(["1000680000/10000", "1000680000-1000689999"].map(|range| user("{}", range)), [1_000_680_000; 2]);
        assert_eq!([user("{}", "0/10"), user("{}", "any"), user("{runAsUser: 7}", "5/10")], [65_532, 65_532, 7]);
    }
}
