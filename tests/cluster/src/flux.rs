//! Flux's source, kustomize and helm controllers, compiled from a pinned Go module, as pods of a cluster.

use anyhow::Result;
use serde_json::json;

use crate::image::Image;
use crate::packages::{GO_ENV, Packages};
use crate::{Cluster, files};

const CONTROLLERS: [&str; 3] = ["source-controller", "kustomize-controller", "helm-controller"];

/// The binaries in `bin`, and their CRDs in `crds`.
pub const FLUX: Packages = Packages {
    name: "go-flux",
    files: &[("go.mod", include_str!("../flux/go.mod")), ("go.sum", include_str!("../flux/go.sum"))],
    install: &[&[
        "env",
        GO_ENV[0],
        GO_ENV[1],
        GO_ENV[2],
        GO_ENV[3],
        "sh",
        "-ec",
        r#"go build -buildvcs=false -o bin/ tool
           mkdir crds
           for module in $(go list -f '{{.Dir}}' tool); do install -m 644 "$module"/config/crd/bases/* crds; done"#,
    ]],
};

/// Installs Flux into the namespace `flux-system`. It may do everything in the cluster, as it does by default.
pub async fn install(cluster: &Cluster) -> Result<()> {
    let folder = FLUX.ensure().await?;
    let kubectl = async |line: &str| cluster.kubectl(line.split(' ')).await;
    cluster.kubectl(["apply", "--server-side", "-f", &folder.join("crds").to_string_lossy()]).await?;
    kubectl("create namespace flux-system").await?;
    kubectl("create clusterrolebinding flux --clusterrole=cluster-admin --serviceaccount=flux-system:default").await?;
    for name in CONTROLLERS {
        let image = format!("peat.local/{name}:1");
        let archive = folder.join(format!("{name}-{}.tar", std::process::id()));
        Image::new(&image)
            .file("/manager", &folder.join("bin").join(name))
            .entrypoint(["/manager"])
            .write(&archive)
            .await?;
        cluster.load_image(&archive).await?;
        files::remove(&archive)?;
        let storage =
            ["--storage-path=/tmp", "--storage-adv-addr=source-controller.flux-system.svc.cluster.local.:9090"];
        let container = json!({
            "name": "manager", "image": image, "args": if name == CONTROLLERS[0] { &storage[..] } else { &[] },
            "env": [{ "name": "RUNTIME_NAMESPACE", "value": "flux-system" }, { "name": "TUF_ROOT", "value": "/tmp/.sigstore" }],
            "volumeMounts": [{ "name": "tmp", "mountPath": "/tmp" }],
        });
        let labels = json!({ "app": name });
        let volumes = json!([{ "name": "tmp", "emptyDir": {} }]);
        let template =
            json!({ "metadata": { "labels": labels }, "spec": { "containers": [container], "volumes": volumes } });
        let deployment = json!({
            "apiVersion": "apps/v1", "kind": "Deployment", "metadata": { "name": name, "namespace": "flux-system" },
            "spec": { "selector": { "matchLabels": labels }, "template": template },
        });
        cluster.apply(&deployment.to_string()).await?;
    }
    kubectl("expose -n flux-system deployment/source-controller --port=9090").await.map(drop)
}
