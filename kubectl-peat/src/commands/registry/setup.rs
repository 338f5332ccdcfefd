//! `kubectl peat registry setup`.

mod names;

use std::time::Instant;

use k8s_openapi::api::core::v1::Service;
use peat_delivery::{CURRENT, Name, root};
use peat_operator_core::registry::{PORT, service_name};

use crate::cli::{Program, SetupArgs};
use crate::cluster::Cluster;
use crate::error::Error;
use crate::federation::{OPERATOR_TIMEOUT, POLL_INTERVAL};
use crate::objects::mesh_key;
use crate::output;
use crate::release::{KEPT_KINDS, ZARF, keep, never_prune};
use serde_json::json;

const PRELOAD: &str =
    "Then run `kubectl peat registry verify`, and preload the images of `kubectl peat registry bootstrap`";

pub(super) async fn run(cluster: &Cluster, args: SetupArgs) -> Result<(), Error> {
    let SetupArgs { program, artifact, registry: registries, sops_secret, mesh } = args;
    if program == Program::Zarf {
        return output::line(&zarf());
    }
    let mesh = cluster.mesh(mesh.as_deref()).await?;
    let key = mesh_key(&mesh);
    let spec = mesh.spec.registry.ok_or_else(|| Error::No(format!("PeatMesh {key} has no spec.registry")))?;
    if mesh.spec.join.is_none() {
        output::note(&format!("PeatMesh {key} is no site, so its registry has no tag `{CURRENT}`"));
    }
    let service = service_name(&key.name);
    let is_plain = spec.tls_secret_name.is_none();
    if !is_plain {
        output::note("the registry has TLS: add its CA to this configuration, unless the program already trusts it");
    }
    if program == Program::Flux && artifact.is_none() {
        let host = format!("{service}.{}.svc:{PORT}", key.namespace);
        return output::line(&consent(&host, is_plain, sops_secret.as_deref()));
    }
    if matches!(program, Program::Flux | Program::FluxHelm | Program::Argocd) {
        let artifact =
            Name::parse(&artifact.unwrap_or_default(), "").map_err(|reason| Error::Usage(reason.to_owned()))?;
        let url = format!("oci://{service}.{}.svc:{PORT}/{}", key.namespace, artifact.repository);
        let name = names::choose(artifact.repository.as_str(), &names::followers(cluster, program).await?);
        return output::line(&applier(program, &name, &url, is_plain));
    }
    let address = address(cluster, &key.namespace, &service, spec.cluster_ip.as_ref()).await?;
    if spec.cluster_ip.is_none() {
        output::note(&format!(
            "this address changes if the Service is created again. To keep it, set spec.registry.clusterIP to {address}"
        ));
    }
    let host = if address.contains(':') { format!("[{address}]") } else { address };
    output::line(&mirror(program, &format!("{}://{host}:{PORT}", if is_plain { "http" } else { "https" }), &registries))
}

/// Waits for the address of the Service, which the operator creates shortly after `spec.registry` is set.
async fn address(cluster: &Cluster, namespace: &str, service: &str, wanted: Option<&String>) -> Result<String, Error> {
    let began = Instant::now();
    while began.elapsed() < OPERATOR_TIMEOUT {
        let found = cluster.within::<Service>(namespace).get_opt(service).await;
        let found = found.map_err(Error::api(format!("read Service {service}")))?.and_then(|it| it.spec?.cluster_ip);
        if let Some(address) = found.filter(|address| wanted.is_none_or(|wanted| wanted == address)) {
            return Ok(address);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Err(Error::No(format!("Service {service} has no cluster IP: run `kubectl peat status` to see why")))
}

/// `registries`: those that have a configuration of their own.
fn mirror(program: Program, url: &str, registries: &[String]) -> String {
    let each = |text: &dyn Fn(&String) -> String| String::from_iter(registries.iter().map(text));
    match program {
        Program::K3s => format!(
            r#"# /etc/rancher/k3s/registries.yaml, or /etc/rancher/rke2/registries.yaml, on each Kubernetes node. Restart the service.
# A registry that is named under `mirrors` or `configs` ignores "*". Name it with --registry, to get its entry.
# With --disable-default-registry-endpoint, no pull falls back to the internet.
# {PRELOAD}.
mirrors:
  "*":
    endpoint: ["{url}"]{}"#,
            each(&|host| format!("\n  \"{host}\":\n    endpoint: [\"{url}\"]"))
        ),
        Program::Talos => format!(
            r#"# For `talosctl patch machineconfig`. With skipFallback: true, no pull falls back to the internet.
# {PRELOAD}.
# A registry with a mirror or TLS settings of its own ignores "*". Name it with --registry, to get its document.
# This document needs Talos 1.12. For earlier versions, use this patch instead:
#   machine: {{ registries: {{ mirrors: {{ "*": {{ endpoints: ["{url}"] }} }} }} }}
apiVersion: v1alpha1
kind: RegistryMirrorConfig
name: "*"
endpoints:
  - url: "{url}"{}"#,
            each(&|host| {
                format!(
                    "\n---\napiVersion: v1alpha1\nkind: RegistryMirrorConfig\nname: \"{host}\"\nendpoints:\n  - url: \"{url}\""
                )
            })
        ),
        _ => format!(
            r#"# Save this as /etc/containerd/certs.d/_default/hosts.toml on each Kubernetes node.
#
# By default, containerd ignores that directory. Set it in /etc/containerd/config.toml, and restart containerd:
#   [plugins."io.containerd.grpc.v1.cri".registry]     # with `version = 2`
#   [plugins."io.containerd.cri.v1.images".registry]   # with `version = 3` or `4`
#   config_path = "/etc/containerd/certs.d"
# First move each table `registry.mirrors` and `registry.configs."HOST".tls` of that file into a hosts.toml.
# containerd refuses them beside config_path, and the Kubernetes node then starts no pod.
#
# A registry with a directory of its own ignores _default. Add the table below to its hosts.toml, before other hosts.{}
# {PRELOAD}.
# With the next line, no pull falls back to the internet.
# server = "{url}"

[host."{url}"]
capabilities = ["pull", "resolve"]"#,
            each(&|host| format!("\n#   /etc/containerd/certs.d/{host}/hosts.toml"))
        ),
    }
}

/// The objects by which a site consents to each release that carries its own.
fn consent(host: &str, is_plain: bool, sops_secret: Option<&str>) -> String {
    let name = root::NAME;
    let repository = root::REPOSITORY;
    let registry = root::REGISTRY;
    let insecure = root::INSECURE;
    let decryption = sops_secret.map(|secret| {
        let value = json!({ "provider": "sops", "secretRef": { "name": secret } });
        let patch = json!([
            { "op": "add", "path": "/spec/decryption", "value": value },
            { "op": "add", "path": format!("/spec/postBuild/substitute/{}", root::SOPS), "value": "set" },
        ])
        .to_string();
        format!("\n  patches: [{}]", json!({ "target": { "kind": "Kustomization" }, "patch": patch }))
    });
    format!(
        r#"# With these objects, Flux installs each chart that the hub delivers to this site.
apiVersion: v1
kind: ConfigMap
metadata: {{ name: {name}, namespace: flux-system }}
data: {{ {registry}: "{host}", {insecure}: "{is_plain}" }}
---
apiVersion: source.toolkit.fluxcd.io/v1
kind: OCIRepository
metadata: {{ name: {name}, namespace: flux-system, labels: {{ zarf.dev/agent: ignore }} }}
spec:
  url: oci://{host}/{repository}
  ref: {{ tag: {CURRENT} }}
  insecure: {is_plain}
  interval: 10m
---
apiVersion: kustomize.toolkit.fluxcd.io/v1
kind: Kustomization
metadata: {{ name: {name}, namespace: flux-system }}
spec:
  sourceRef: {{ kind: OCIRepository, name: {name} }}
  targetNamespace: flux-system
  # So that deleting a delivery, or these objects, uninstalls nothing.
  prune: false
  interval: 10m
  retryInterval: 30s
  postBuild: {{ substituteFrom: [{{ kind: ConfigMap, name: {name} }}] }}{}"#,
        decryption.unwrap_or_default()
    )
}

fn zarf() -> String {
    format!(
        r#"# With these objects and those of `setup flux`, a Job deploys each Zarf package that the hub delivers with --zarf.
apiVersion: v1
kind: Namespace
metadata: {{ name: {ZARF}, labels: {{ zarf.dev/agent: ignore }} }}
---
apiVersion: v1
kind: ServiceAccount
metadata: {{ name: {ZARF}, namespace: {ZARF} }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {{ name: {ZARF} }}
roleRef: {{ apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin }}
subjects: [{{ kind: ServiceAccount, name: {ZARF}, namespace: {ZARF} }}]"#
    )
}

fn applier(program: Program, name: &str, url: &str, is_plain: bool) -> String {
    let source = format!(
        r#"apiVersion: source.toolkit.fluxcd.io/v1
kind: OCIRepository
# Without the label, Zarf's webhook would send Flux to Zarf's registry. The namespaces of your pods need it too.
metadata: {{ name: "{name}", namespace: flux-system, labels: {{ zarf.dev/agent: ignore }} }}
spec:
  url: {url}
  ref: {{ tag: {CURRENT} }}
  insecure: {is_plain}
  interval: 10m"#
    );
    match program {
        Program::Flux => format!(
            r#"{source}
---
apiVersion: kustomize.toolkit.fluxcd.io/v1
kind: Kustomization
metadata: {{ name: "{name}", namespace: flux-system }}
spec:
  sourceRef: {{ kind: OCIRepository, name: "{name}" }}
  # For objects that name no namespace, add targetNamespace.
  path: ./
  prune: true
  # So that neither a rollback nor a later release deletes data.
  patches: [{}]
  # The hub sees Ready only when all objects are healthy, and Failed after the timeout.
  wait: true
  timeout: 5m
  interval: 10m
  retryInterval: 2m"#,
            never_prune(&KEPT_KINDS.into())
        ),
        Program::FluxHelm => format!(
            r#"{source}
  layerSelector: {{ mediaType: application/vnd.cncf.helm.chart.content.v1.tar+gzip, operation: copy }}
---
apiVersion: helm.toolkit.fluxcd.io/v2
kind: HelmRelease
metadata: {{ name: "{name}", namespace: flux-system }}
spec:
  chartRef: {{ kind: OCIRepository, name: "{name}" }}
  releaseName: "{name}"
  targetNamespace: "{name}"
  install: {{ createNamespace: true }}
  # Otherwise the CRDs of the chart stay as they were first installed.
  upgrade: {{ crds: CreateReplace }}
  # So that neither a rollback nor a later release deletes data.
  postRenderers: [{{ kustomize: {{ patches: [{}] }} }}]
  timeout: 5m
  interval: 10m
  values: {{}}"#,
            keep(&KEPT_KINDS.into())
        ),
        _ => format!(
            r#"# Argo CD 3.1 or newer. The artifact needs one layer of the type application/vnd.oci.image.layer.v1.tar+gzip.
# Set controller.sync.timeout.seconds in its ConfigMap argocd-cmd-params-cm, such as to "600". Otherwise a sync that
# waits for a crashing pod never ends, and blocks a rollback.
apiVersion: v1
kind: Secret
metadata:
  name: "peat-{name}"
  namespace: argocd
  labels: {{ argocd.argoproj.io/secret-type: repository }}
stringData: {{ type: oci, url: "{url}", insecureOCIForceHttp: "{is_plain}" }}
---
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata: {{ name: "{name}", namespace: argocd }}
spec:
  project: default
  source: {{ repoURL: "{url}", targetRevision: {CURRENT}, path: . }}
  destination: {{ server: "https://kubernetes.default.svc", namespace: "{name}" }}
  syncPolicy:
    # A rollback deletes what only the later release has. Give claims and CRDs the annotation
    # argocd.argoproj.io/sync-options: Prune=false.
    automated: {{ prune: true }}
    syncOptions: [CreateNamespace=true]"#
        ),
    }
}
