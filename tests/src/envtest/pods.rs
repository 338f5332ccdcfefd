//! Pods without a kubelet: the API server creates them, and the test writes their IP.

use std::net::IpAddr;
use std::sync::atomic::{AtomicU32, Ordering};

use anyhow::{Context, Result};
use http_body_util::BodyExt;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::{Api, DeleteParams, Patch, PatchParams};
use kube::client::Body;
use peat_crds::names::annotation;
use serde_json::{Value, json};

use super::Harness;

/// A stored pod with the warnings of the API server.
#[derive(Debug)]
pub struct Created {
    /// The pod.
    pub pod: Pod,
    /// The texts of the `Warning` headers.
    pub warnings: Vec<String>,
}

/// A minimal pod that the Pod Security level `restricted` admits.
pub fn pod(name: &str, annotations: Value) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": { "name": name, "annotations": annotations },
        "spec": {
            "securityContext": { "runAsNonRoot": true, "runAsUser": 1000, "seccompProfile": { "type": "RuntimeDefault" } },
            "containers": [{
                "name": "app",
                "image": "app.example/app:1",
                "securityContext": { "allowPrivilegeEscalation": false, "capabilities": { "drop": ["ALL"] } },
            }],
        },
    })
}

/// A pod with the annotation `peat.mesh/inject: <value>`.
pub fn annotated_pod(name: &str, value: &str) -> Value {
    pod(name, json!({ annotation::INJECT: value }))
}

/// A ReplicaSet of one pod with the annotation `peat.mesh/inject: <value>`.
pub fn annotated_replica_set(name: &str, value: &str) -> Value {
    let pod = annotated_pod(name, value);
    let labels = json!({ "app": name });
    let metadata = json!({ "labels": labels, "annotations": pod["metadata"]["annotations"] });
    let template = json!({ "metadata": metadata, "spec": pod["spec"] });
    json!({
        "apiVersion": "apps/v1",
        "kind": "ReplicaSet",
        "metadata": { "name": name },
        "spec": { "replicas": 1, "selector": { "matchLabels": labels }, "template": template },
    })
}

/// Whether a pod has the sidecar.
pub fn is_injected(pod: &Pod) -> bool {
    sidecar(pod).is_some()
}

/// The sidecar of a pod.
pub fn sidecar(pod: &Pod) -> Option<&k8s_openapi::api::core::v1::Container> {
    let first = pod.spec.as_ref()?.init_containers.as_ref()?.first()?;
    (first.name == peat_crds::names::sidecar::CONTAINER).then_some(first)
}

impl Harness {
    /// Creates a pod and returns it with the warnings.
    pub async fn create_pod(&self, pod: &Value) -> Result<Created> {
        let path = format!("/api/v1/namespaces/{}/pods", self.namespace.name());
        let request = http::Request::post(path)
            .header(http::header::CONTENT_TYPE, "application/json")
            .body(Body::from(serde_json::to_vec(pod)?))?;
        let response = self.client.send(request).await?;
        let status = response.status();
        let headers = response.headers().get_all(http::header::WARNING).iter();
        // `299 - "text"`, RFC 7234 5.5.
        let text = |header: &http::HeaderValue| {
            header.to_str().ok()?.splitn(3, ' ').nth(2).map(|t| t.trim_matches('"').to_owned())
        };
        let warnings: Vec<String> = headers.filter_map(text).collect();
        let body = response.into_body().collect().await?.to_bytes();
        let text = String::from_utf8_lossy(&body);
        anyhow::ensure!(status.is_success(), "{status}: {text}");
        Ok(Created { pod: serde_json::from_slice(&body).with_context(|| text.to_string())?, warnings })
    }

    /// Creates a pod of `mesh` and sets its IP. Fails if it was not injected.
    pub async fn create_member(&self, name: &str, mesh: &str) -> Result<(Pod, IpAddr)> {
        let created = self.create_pod(&annotated_pod(name, mesh)).await?;
        anyhow::ensure!(is_injected(&created.pod), "not injected: {:?}", created.warnings);
        let ip = unique_ip();
        self.set_pod_ip(name, ip).await?;
        Ok((created.pod, ip))
    }

    /// Sets the IP of a pod, as a kubelet does.
    pub async fn set_pod_ip(&self, name: &str, ip: IpAddr) -> Result<Pod> {
        start_pod(&self.api(), name, ip).await
    }

    /// Deletes a pod without a grace period.
    pub async fn delete_pod(&self, pod: &Pod) -> Result<()> {
        self.api::<Pod>().delete(&pod.name_any(), &DeleteParams::default().grace_period(0)).await?;
        Ok(())
    }
}

/// Reports a pod as running with this IP, as a kubelet does.
pub async fn start_pod(pods: &Api<Pod>, name: &str, ip: IpAddr) -> Result<Pod> {
    let status = json!({ "status": { "phase": "Running", "podIP": ip, "podIPs": [{ "ip": ip }] } });
    Ok(pods.patch_status(name, &PatchParams::default(), &Patch::Merge(status)).await?)
}

/// An IP address that is unique in this process.
pub fn unique_ip() -> IpAddr {
    static NEXT: AtomicU32 = AtomicU32::new(1);
    let n = NEXT.fetch_add(1, Ordering::Relaxed);
    IpAddr::from(std::net::Ipv4Addr::from(u32::from(std::net::Ipv4Addr::new(10, 80, 0, 0)) + n))
}
