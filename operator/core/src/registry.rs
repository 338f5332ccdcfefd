//! What `spec.registry` adds to the stores of a mesh: a port, its Secrets, and a Service.

use k8s_openapi::api::core::v1::{Container, ContainerPort, EnvVar, SecretVolumeSource, Volume, VolumeMount};
use peat_crds::mesh::RegistrySpec;
use peat_crds::names::{STORE_PREFIX, env, label, port};
use serde_json::{Value, json};

use crate::mesh::ValidatedMesh;
use crate::names::store_name;

/// The port of the Service.
pub const PORT: u16 = 5000;

/// Name of the Service.
pub fn service_name(mesh: &str) -> String {
    store_name(mesh).replacen(STORE_PREFIX, "peat-registry-", 1)
}

/// The Service, for server-side apply.
pub(crate) fn service(mesh: &ValidatedMesh, spec: &RegistrySpec, metadata: &Value) -> Value {
    let port = json!({"name": "registry", "protocol": "TCP", "port": PORT, "targetPort": port::REGISTRY});
    let selector = json!({label::STORE: store_name(&mesh.key.name)});
    let mut service = json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": {"selector": selector, "ports": [port]}});
    service["metadata"]["name"] = json!(service_name(&mesh.key.name));
    spec.cluster_ip.iter().for_each(|address| service["spec"]["clusterIP"] = json!(address));
    service
}

/// Makes a store serve the registry.
pub(crate) fn serve(
    container: &mut Container,
    volumes: &mut Vec<Volume>,
    (spec, is_site): (&RegistrySpec, bool),
    has_ipv6: bool,
) {
    let listen = format!("{}:{}", if has_ipv6 { "[::]" } else { "0.0.0.0" }, port::REGISTRY);
    let role = if is_site { "site" } else { "hub" };
    let mut values = vec![(env::REGISTRY_LISTEN, listen), (env::DELIVERIES, role.to_owned())];
    let secrets = [
        ("peat-registry-tokens", &spec.push_secret_name, &[(env::REGISTRY_TOKEN_FILE, "tokens")][..]),
        (
            "peat-registry-tls",
            &spec.tls_secret_name,
            &[(env::REGISTRY_TLS_CERT, "tls.crt"), (env::REGISTRY_TLS_KEY, "tls.key")],
        ),
    ];
    for (name, secret, files) in secrets.into_iter().filter(|(_, secret, _)| secret.is_some()) {
        let source = SecretVolumeSource { secret_name: secret.clone(), ..SecretVolumeSource::default() };
        volumes.push(Volume { name: name.to_owned(), secret: Some(source), ..Volume::default() });
        let mount_path = format!("/run/{name}");
        values.extend(files.iter().map(|(variable, file)| (*variable, format!("{mount_path}/{file}"))));
        let mount = VolumeMount { name: name.to_owned(), mount_path, read_only: Some(true), ..VolumeMount::default() };
        container.volume_mounts.get_or_insert_default().push(mount);
    }
    let variable =
        |(name, value): (&str, String)| EnvVar { name: name.to_owned(), value: Some(value), value_from: None };
    container.env.get_or_insert_default().extend(values.into_iter().map(variable));
    let name = Some("peat-registry".to_owned());
    let container_port = port::REGISTRY.into();
    container.ports.get_or_insert_default().push(ContainerPort { name, container_port, ..ContainerPort::default() });
}
