//! Argo CD's controller and repository server, compiled from a pinned Go module, as one pod.

use anyhow::Result;
use serde_json::{Value, json};

use crate::image::Image;
use crate::packages::{GO_ENV, Packages};
use crate::{Cluster, files};

const IMAGE: &str = "peat.local/argocd:1";

/// The binary `argocd`, and its CRDs in `crds`. Version 3.2.12 does not compile: it calls a function that it lacks.
pub const ARGO_CD: Packages = Packages {
    name: "go-argocd",
    files: &[
        ("go.mod", include_str!("../argocd/go.mod")),
        ("go.sum", include_str!("../argocd/go.sum")),
        ("main.go", include_str!("../argocd/main.go")),
    ],
    install: &[&[
        "env",
        GO_ENV[0],
        GO_ENV[1],
        GO_ENV[2],
        GO_ENV[3],
        "sh",
        "-ec",
        r#"go build -buildvcs=false -o argocd .
           mkdir crds
           install -m 644 "$(go list -m -f '{{.Dir}}' github.com/argoproj/argo-cd/v3)"/manifests/crds/*-crd.yaml crds"#,
    ]],
};

/// Installs Argo CD into the namespace `argocd`. It may do everything in the cluster, as it does by default.
pub async fn install(cluster: &Cluster) -> Result<()> {
    let folder = ARGO_CD.ensure().await?;
    let archive = folder.join(format!("{}.tar", std::process::id()));
    Image::new(IMAGE).file("/argocd", &folder.join("argocd")).write(&archive).await?;
    cluster.load_image(&archive).await?;
    files::remove(&archive)?;

    let kubectl = async |line: &str| cluster.kubectl(line.split(' ')).await;
    cluster.kubectl(["apply", "--server-side", "-f", &folder.join("crds").to_string_lossy()]).await?;
    // Until its names are accepted, a CRD has no conditions, and a wait for one fails.
    for plural in ["appprojects", "applications"] {
        kubectl(&format!("wait crd/{plural}.argoproj.io --for=jsonpath={{.status.acceptedNames.plural}}={plural}"))
            .await?;
    }
    kubectl("wait crd/appprojects.argoproj.io crd/applications.argoproj.io --for=condition=Established").await?;
    kubectl("create namespace argocd").await?;
    kubectl("create clusterrolebinding argocd --clusterrole=cluster-admin --serviceaccount=argocd:default").await?;
    kubectl("create secret generic argocd-secret -n argocd --from-literal=server.secretkey=unused").await?;
    kubectl("create configmap argocd-cm -n argocd").await?;
    kubectl("label configmap argocd-cm -n argocd app.kubernetes.io/part-of=argocd").await?;
    let project = json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "AppProject", "metadata": { "name": "default", "namespace": "argocd" },
        "spec": {
            "sourceRepos": ["*"], "destinations": [{ "server": "*", "namespace": "*" }],
            "clusterResourceWhitelist": [{ "group": "*", "kind": "*" }],
        },
    });
    cluster.apply(&project.to_string()).await?;
    let redis = "--redis=127.0.0.1:6379";
    let containers = [
        container("argocd-repo-server", &["/argocd", redis]),
        container("controller", &["/argocd", redis, "--repo-server=127.0.0.1:8081", "--sync-timeout=60"]),
    ];
    let labels = json!({ "app": "argocd" });
    let volumes = json!([{ "name": "tmp", "emptyDir": {} }]);
    let template =
        json!({ "metadata": { "labels": labels }, "spec": { "containers": containers, "volumes": volumes } });
    let deployment = json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": { "name": "argocd", "namespace": "argocd" },
        "spec": { "selector": { "matchLabels": labels }, "template": template },
    });
    cluster.apply(&deployment.to_string()).await.map(drop)
}

fn container(name: &str, command: &[&str]) -> Value {
    let env = [("ARGOCD_BINARY_NAME", name), ("ARGOCD_GPG_ENABLED", "false"), ("HOME", "/tmp")];
    json!({
        "name": name, "image": IMAGE, "command": command, "volumeMounts": [{ "name": "tmp", "mountPath": "/tmp" }],
        "env": env.map(|(name, value)| json!({ "name": name, "value": value })),
    })
}
