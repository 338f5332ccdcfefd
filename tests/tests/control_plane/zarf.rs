//! Our webhook beside a stand-in of Zarf's, which rewrites the images of a pod and is not called a second time.

use std::net::IpAddr;
use std::sync::Arc;

use anyhow::{Context as _, Result};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use http_body_util::BodyExt as _;
use hyper::{Request, Response, body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use peat_cluster::wait_for;
use peat_test_kit::pki::Authority;
use peat_tests::CHART;
use peat_tests::envtest::operator::SIDECAR_IMAGE;
use peat_tests::envtest::pods::{annotated_pod, sidecar};
use peat_tests::envtest::{Harness, TIMEOUT};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _};
use serde_json::{Value, json};
use tokio::net::TcpListener;

const REGISTRY: &str = "zarf.example/";
const PACKAGE: &str = include_str!("../../../packaging/zarf/zarf.yaml");

async fn rewrite(request: Request<Incoming>) -> Result<Response<String>> {
    let mut review: Value = serde_json::from_slice(&request.into_body().collect().await?.to_bytes())?;
    let request = review["request"].take();
    let mut patch = Vec::new();
    for list in ["initContainers", "containers"] {
        for (index, container) in request["object"]["spec"][list].as_array().into_iter().flatten().enumerate() {
            let image = format!("{REGISTRY}{}", container["image"].as_str().context("no image")?);
            patch.push(json!({ "op": "replace", "path": format!("/spec/{list}/{index}/image"), "value": image }));
        }
    }
    let patch = BASE64_STANDARD.encode(json!(patch).to_string());
    review["response"] = json!({ "uid": request["uid"], "allowed": true, "patchType": "JSONPatch", "patch": patch });
    Ok(Response::builder().header("content-type", "application/json").body(review.to_string())?)
}

/// Serves the stand-in at `address`, and returns its `clientConfig`.
async fn serve(address: IpAddr) -> Result<Value> {
    let authority = Authority::new("zarf");
    let pair = authority.pair(rcgen::CertificateParams::new([address.to_string()])?);
    let chain = vec![CertificateDer::from_pem_slice(pair.chain.as_bytes())?];
    let config = rustls::ServerConfig::builder().with_no_client_auth();
    let config = config.with_single_cert(chain, PrivateKeyDer::from_pem_slice(pair.key.as_bytes())?)?;
    let (tls, listener) = (tokio_rustls::TlsAcceptor::from(Arc::new(config)), TcpListener::bind((address, 0)).await?);
    let url = format!("https://{}", listener.local_addr()?);
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let Ok(stream) = tls.accept(socket).await else { continue };
            tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service_fn(rewrite)));
        }
    });
    Ok(json!({ "url": url, "caBundle": BASE64_STANDARD.encode(authority.pem()) }))
}

/// The sidecar's image in a pod that passed the stand-in, which is registered as `name`.
async fn sidecar_image(name: &str) -> Result<String> {
    let harness = Harness::with_labels("zarf", &[("webhook", name)]).await?;
    harness.create_ready_mesh("harbour", json!({})).await?;
    let configuration = json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": "MutatingWebhookConfiguration", "metadata": { "name": name },
        "webhooks": [{
            "name": "agent-pod.zarf.dev", "clientConfig": serve(harness.cluster.address_of_this_machine()?).await?, "sideEffects": "None",
            "admissionReviewVersions": ["v1"], "namespaceSelector": { "matchLabels": { "webhook": name } },
            "rules": [{ "apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"] }],
        }],
    });
    harness.cluster.apply(&configuration.to_string()).await?;
    // The API server takes a moment to apply a new configuration.
    let mut attempt = 0;
    let pod = wait_for(TIMEOUT, "a rewritten pod", async || {
        attempt += 1;
        let pod = harness.create_pod(&annotated_pod(&format!("ferry-{attempt}"), "harbour")).await?.pod;
        anyhow::ensure!(json!(pod).to_string().contains(REGISTRY), "no image is rewritten");
        Ok(pod)
    })
    .await?;
    harness.cluster.kubectl(["delete", "mutatingwebhookconfiguration", name]).await?;
    harness.namespace.delete().await?;
    sidecar(&pod).and_then(|sidecar| sidecar.image.clone()).context("no sidecar")
}

#[tokio::test]
async fn sidecar_image_is_rewritten_only_if_our_webhook_sorts_first() -> Result<()> {
    assert_eq!(sidecar_image("zarf").await?, format!("{REGISTRY}{SIDECAR_IMAGE}"));
    assert_eq!(sidecar_image("a-zarf").await?, SIDECAR_IMAGE);
    Ok(())
}

#[tokio::test]
async fn package_sorts_before_zarf_and_has_every_image_and_bundle_adds_the_rules() -> Result<()> {
    let package: Value = serde_yaml::from_str(PACKAGE)?;
    let (component, chart) = (&package["components"][0], &package["components"][0]["charts"][0]);
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let bundle: Value = serde_yaml::from_str(include_str!("../../../packaging/zarf/uds-bundle.yaml"))?;
    let value = &bundle["packages"][0]["overrides"][text(&component["name"])][text(&chart["name"])]["values"][0];
    let values = format!("--set={}={},relay.enabled=true,relay.tlsSecretName=a", text(&value["path"]), value["value"]);
    let cluster = peat_cluster::Cluster::shared_envtest().await?;
    let rendered = cluster.helm(["template", &text(&chart["releaseName"]), CHART, &values]).await?;
    let objects = rendered.split("\n---\n").map(serde_yaml::from_str).collect::<Result<Vec<Value>, _>>()?;
    let of_kind = |kind| objects.iter().find(|object| object["kind"] == kind).with_context(|| format!("no {kind}"));

    assert!(*text(&of_kind("MutatingWebhookConfiguration")?["metadata"]["name"]) < *"zarf");
    let image = regex::Regex::new(&format!("\"([a-z-]+):{}\"", env!("CARGO_PKG_VERSION")))?;
    let names: std::collections::BTreeSet<_> =
        image.captures_iter(&rendered).map(|found| found[1].to_owned()).collect();
    let is_packaged = |name| PACKAGE.contains(&format!("@REPOSITORY@/{name}:@VERSION@"));
    assert!(names.len() == 3 && names.iter().all(is_packaged), "{names:?}");
    // UDS Core refuses a rule without a remote.
    let rules = of_kind("Package")?["spec"]["network"]["allow"].as_array().context("no rules")?;
    assert!(rules.iter().all(|rule| rule["remoteGenerated"].is_string() != rule["remoteNamespace"].is_string()));
    assert_eq!(of_kind("PeerAuthentication")?["spec"]["portLevelMtls"]["9443"]["mode"], "PERMISSIVE");
    Ok(())
}

/// Zarf replaces the marker of a variable with the content of its file, or with nothing.
#[tokio::test]
async fn package_passes_a_file_of_values_to_the_chart() -> Result<()> {
    let package: Value = serde_yaml::from_str(PACKAGE)?;
    let name = package["components"][0]["charts"][0]["valuesFiles"][0].as_str().context("no values file")?;
    let template = std::fs::read_to_string(format!("{}/../packaging/zarf/{name}", env!("CARGO_MANIFEST_DIR")))?;
    let marker = format!("###ZARF_VAR_{}###", package["variables"][0]["name"].as_str().context("no variable")?);
    let (cluster, file) = (peat_cluster::Cluster::shared_envtest().await?, tempfile::NamedTempFile::new()?);
    for values in ["", "replicas: 2\nrelay:\n  enabled: true\n  tlsSecretName: a\n"] {
        std::fs::write(file.path(), template.replace(&marker, values))?;
        let flag = format!("--values={}", file.path().display());
        let rendered = cluster.helm(["template", "peat-operator", CHART, &flag]).await?;
        assert_eq!(rendered.contains("peat-operator-relay"), !values.is_empty());
    }
    Ok(())
}
