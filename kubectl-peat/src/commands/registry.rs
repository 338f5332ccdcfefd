//! `kubectl peat registry setup`.

use k8s_openapi::api::core::v1::Service;
use peat_delivery::{CURRENT, Name};
use peat_operator_core::registry::{PORT, service_name};

use crate::cli::{Program, RegistryCommand};
use crate::cluster::Cluster;
use crate::error::Error;
use crate::objects::mesh_key;
use crate::output;

const PRELOAD: &str =
    "Peat cannot serve the images that it needs itself: preload those, as docs/kubernetes/deliveries.md says";

pub(super) async fn run(cluster: &Cluster, command: RegistryCommand) -> Result<(), Error> {
    let RegistryCommand::Setup { program, artifact, mesh } = command;
    let mesh = cluster.mesh(mesh.as_deref()).await?;
    let key = mesh_key(&mesh);
    let spec = mesh.spec.registry.ok_or_else(|| Error::No(format!("PeatMesh {key} has no spec.registry")))?;
    if mesh.spec.join.is_none() {
        output::note(&format!("PeatMesh {key} is no site, so its registry has no tag `{CURRENT}`"));
    }
    let (service, is_plain) = (service_name(&key.name), spec.tls_secret_name.is_none());
    if !is_plain {
        output::note("the registry has TLS: add its CA to this configuration, unless the program trusts that already");
    }
    if matches!(program, Program::Flux | Program::FluxHelm | Program::Argocd) {
        let artifact =
            Name::parse(&artifact.unwrap_or_default(), "").map_err(|reason| Error::Usage(reason.to_owned()))?;
        let url = format!("oci://{service}.{}.svc:{PORT}/{}", key.namespace, artifact.repository);
        let name = artifact.repository.as_str().rsplit('/').next().unwrap_or_default().replace(['_', '.'], "-");
        return output::line(&applier(program, &name, &url, is_plain));
    }
    let found = cluster.within::<Service>(&key.namespace).get_opt(&service).await;
    let found = found.map_err(Error::api(format!("read Service {service}")))?.and_then(|it| it.spec?.cluster_ip);
    let missing = || Error::No(format!("Service {service} lacks its address: `kubectl peat status` says why"));
    let address = found.filter(|it| spec.cluster_ip.as_ref().is_none_or(|wanted| wanted == it)).ok_or_else(missing)?;
    if spec.cluster_ip.is_none() {
        output::note(&format!(
            "this address changes if the Service is created again. To keep it, set spec.registry.clusterIP to {address}"
        ));
    }
    let host = if address.contains(':') { format!("[{address}]") } else { address };
    output::line(&mirror(program, &format!("{}://{host}:{PORT}", if is_plain { "http" } else { "https" })))
}

fn mirror(program: Program, url: &str) -> String {
    match program {
        Program::K3s => format!(
            r#"# /etc/rancher/k3s/registries.yaml, or /etc/rancher/rke2/registries.yaml, on each Kubernetes node. Restart the service.
# With --disable-default-registry-endpoint, no pull falls back to the internet.
# {PRELOAD}.
mirrors:
  "*":
    endpoint: ["{url}"]"#
        ),
        Program::Talos => format!(
            r#"# For `talosctl patch machineconfig`. With skipFallback: true, no pull falls back to the internet.
# {PRELOAD}.
apiVersion: v1alpha1
kind: RegistryMirrorConfig
name: "*"
endpoints:
  - url: "{url}""#
        ),
        _ => format!(
            r#"# _default/hosts.toml below containerd's config_path, usually /etc/containerd/certs.d, on each Kubernetes node.
# {PRELOAD}.
# With the next line, no pull falls back to the internet.
# server = "{url}"

[host."{url}"]
capabilities = ["pull", "resolve"]"#
        ),
    }
}

fn applier(program: Program, name: &str, url: &str, is_plain: bool) -> String {
    let source = format!(
        r#"apiVersion: source.toolkit.fluxcd.io/v1
kind: OCIRepository
metadata: {{ name: "{name}", namespace: flux-system }}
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
  # The hub sees Ready only when all objects are healthy, and Failed after the timeout.
  wait: true
  timeout: 5m
  interval: 10m
  retryInterval: 2m"#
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
  timeout: 5m
  interval: 10m
  values: {{}}"#
        ),
        _ => format!(
            r#"# Argo CD 3.1 or newer. The artifact needs one layer of the type application/vnd.oci.image.layer.v1.tar+gzip.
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
    automated: {{ prune: true }}
    syncOptions: [CreateNamespace=true]"#
        ),
    }
}
