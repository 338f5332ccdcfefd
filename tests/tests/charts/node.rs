//! The chart `peat-node`, rendered by helm alone and in a parent chart, and installed into a real API server without
//! nodes.

use std::{fs, path::Path};

use anyhow::{Context as _, Result, ensure};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::api::Api;
use peat_cluster::{Cluster, RESTRICTED, wait_for_object};
use peat_tests::{NODE_CHART, envtest::TIMEOUT};
use serde_json::{Value, json};

use super::common::{DRY_RUN, documents};

const RELEASE: &str = "harbour";
/// The name of the objects of [`RELEASE`].
const NAME: &str = "harbour-peat-node";
/// 32 bytes in base64.
const KEY: &str = "KioqKioqKioqKioqKioqKioqKioqKioqKioqKioqKio=";
/// Enables every optional part.
const EVERYTHING: &[&str] = &[
    "--set=replicas=3,sharedKey=KioqKioqKioqKioqKioqKioqKioqKioqKioqKioqKio=,listen=tcp://0.0.0.0:50051",
    "--set=encryptionKeySecret.name=documents,encryptionKeySecret.key=key,networkPolicy.enabled=true",
    "--set=agentAddr=https://agent.zarf:8080,agentTls.enabled=true,agentTls.secretName=agent",
    "--set=persistence.storageClass=fast,irohUdpHostPort=true,server.rpcMaxTimeoutSeconds=60",
    "--set=serviceAccount.name=pilot,imagePullSecrets[0].name=registry,nodeSelector.disk=fast",
    "--set=extraEnv[0].name=PEAT_NODE_ACCESS_POLICY_FILE,extraEnv[0].value=/policy/policy",
    "--set=extraVolumes[0].name=policy,extraVolumes[0].configMap.name=policy",
    "--set=extraVolumeMounts[0].name=policy,extraVolumeMounts[0].mountPath=/policy",
];
const SINGLE_POD_WITH_CLAIM: &[&str] = &["--set=kind=Deployment,persistence.enabled=true,listen=unix:///run/peat/sock"];
const SIDECAR: &[&str] = &["--set=kind=Sidecar,sharedKey=KioqKioqKioqKioqKioqKioqKioqKioqKioqKioqKio="];

/// All values of the chart of peat-node 0.4.15 with their defaults, except for the image.
const EARLIER_VALUES: &str = r#"
image: { repository: registry.example/peat-node, tag: v1, pullPolicy: IfNotPresent }
listen: tcp://127.0.0.1:50051
server:
  { rpcDefaultTimeoutSeconds: 120, rpcMaxTimeoutSeconds: 300, httpHeaderReadTimeoutSeconds: 30,
    httpMaxConnectionIdleSeconds: 300, http2KeepaliveIntervalSeconds: 30, http2KeepaliveTimeoutSeconds: 20,
    http2MaxConcurrentStreams: 128, allocatorStatsIntervalSeconds: 0 }
nodeId: ""
appId: peat-default
sharedKey: ""
encryptionKey: ""
encryptionKeySecret: { name: "", key: "" }
peers: []
autoSync: true
irohUdpPort: 0
irohUdpHostPort: false
agentAddr: ""
agentPollInterval: 10
agentTls: { enabled: false, secretName: "" }
persistence: { enabled: false, storageClass: "", size: 1Gi, accessModes: [ReadWriteOnce] }
resources: { requests: { cpu: 50m, memory: 64Mi }, limits: { cpu: 500m, memory: 256Mi } }
attachment:
  { roots: {}, extraVolumes: [], extraVolumeMounts: [], inbox: "", inboxPollSecs: 1, maxFileBytes: 268435456,
    maxBundleBytes: 1073741824, maxFilesPerBundle: 64, maxNodeListLen: 256, maxConcurrentDistributions: 4,
    queueWhenFull: false, defaultPriority: routine, discoveryGraceSecs: 30, handleRetentionSecs: 86400,
    maxKnownBundles: 4096 }
disableMdns: true
discovery:
  { enabled: false, namespace: "", labelSelector: app.kubernetes.io/name=peat-node, annotationPrefix: peat.,
    intervalSecs: 30 }
verbose: false
package: { enabled: false, serviceMeshMode: "", additionalNetworkAllow: [] }
"#;

async fn render(namespace: &str, flags: &[&str]) -> Result<Vec<Value>> {
    render_chart(NODE_CHART, namespace, flags).await
}

async fn render_chart(chart: &str, namespace: &str, flags: &[&str]) -> Result<Vec<Value>> {
    let args = ["template", RELEASE, chart, "--namespace", namespace];
    documents(&Cluster::shared_envtest().await?.helm(args.iter().chain(flags)).await?)
}

fn find<'a>(manifests: &'a [Value], kind: &str, name: &str) -> Result<&'a Value> {
    let mut found = manifests.iter().filter(|object| object["kind"] == kind && object["metadata"]["name"] == name);
    found.next().with_context(|| format!("no {kind} {name} in {manifests:#?}"))
}

/// The value of a variable in the container of the node.
fn variable<'a>(container: &'a Value, name: &str) -> Option<&'a str> {
    let variables = container["env"].as_array()?.iter().filter(|variable| variable["name"] == name);
    variables.map(|variable| variable["value"].as_str().unwrap_or_default()).next()
}

async fn dry_run(cluster: &Cluster, manifests: &[Value]) -> Result<()> {
    let list = json!({ "apiVersion": "v1", "kind": "List", "items": manifests });
    let accepted = cluster.kubectl_with_input(DRY_RUN, &list.to_string()).await?;
    ensure!(accepted.lines().count() == manifests.len(), "accepted: {accepted}");
    Ok(())
}

#[tokio::test]
async fn strict_lint_passes() -> Result<()> {
    let cluster = Cluster::shared_envtest().await?;
    cluster.helm(["lint", "--strict", NODE_CHART]).await?;
    Ok(())
}

#[tokio::test]
async fn api_server_accepts_every_object() -> Result<()> {
    let cluster = Cluster::shared_envtest().await?;
    let namespace = cluster.namespace("chart").await?;
    for flags in [&[], EVERYTHING, SINGLE_POD_WITH_CLAIM, SIDECAR] {
        dry_run(cluster, &render(namespace.name(), flags).await?).await?;
    }
    Ok(())
}

#[tokio::test]
async fn nodes_find_each_other_by_the_service_of_the_release() -> Result<()> {
    let manifests = render("default", &["--set=replicas=2", &format!("--set=sharedKey={KEY}")]).await?;
    let pod = &find(&manifests, "StatefulSet", NAME)?["spec"]["template"];
    let container = &pod["spec"]["containers"][0];
    assert_eq!(variable(container, "PEAT_NODE_DISCOVERY_MODE"), Some("dns"));
    let service = variable(container, "PEAT_NODE_DISCOVERY_SERVICE").context("no service")?;
    let service = &find(&manifests, "Service", service)?["spec"];
    assert_eq!(service["publishNotReadyAddresses"], true);
    let selector = service["selector"].as_object().context("no selector")?;
    assert!(selector.iter().all(|(key, value)| pod["metadata"]["labels"][key] == *value), "{selector:?}");
    let port = &service["ports"][0];
    assert_eq!((&port["name"], &port["targetPort"]), (&json!("peat"), &container["ports"][0]["name"]));
    Ok(())
}

#[tokio::test]
async fn keys_are_in_the_secret_only_and_stay_the_same() -> Result<()> {
    let key = format!("--set=sharedKey={KEY},encryptionKey={KEY}");
    let flags = [key.as_str()];
    let manifests = render("default", &flags).await?;
    assert_eq!(manifests, render("default", &flags).await?);
    let (secrets, others): (Vec<&Value>, Vec<&Value>) = manifests.iter().partition(|object| object["kind"] == "Secret");
    assert_eq!(secrets.len(), 1);
    assert!(others.iter().all(|object| !object.to_string().contains(KEY)));
    assert!(render("default", &[]).await?.iter().all(|object| object["kind"] != "Secret"));
    Ok(())
}

#[tokio::test]
async fn own_variables_replace_those_of_the_chart() -> Result<()> {
    let flag = "--set=extraEnv[0].name=PEAT_NODE_ADMIN_LISTEN,extraEnv[0].value=[::]:11205";
    let manifests = render("default", &[flag]).await?;
    let container = &find(&manifests, "StatefulSet", NAME)?["spec"]["template"]["spec"]["containers"][0];
    let variables = container["env"].as_array().context("no variables")?;
    let set: Vec<&Value> = variables.iter().filter(|variable| variable["name"] == "PEAT_NODE_ADMIN_LISTEN").collect();
    assert_eq!(set, [&json!({ "name": "PEAT_NODE_ADMIN_LISTEN", "value": "[::]:11205" })]);
    Ok(())
}

#[tokio::test]
async fn values_of_earlier_chart_are_accepted() -> Result<()> {
    let values = tempfile::NamedTempFile::new()?;
    fs::write(values.path(), EARLIER_VALUES)?;
    let values = format!("--values={}", values.path().display());
    let manifests = render("default", &[&values]).await?;
    let spec = &find(&manifests, "StatefulSet", NAME)?["spec"];
    assert_eq!(spec["volumeClaimTemplates"], Value::Null);
    let container = &spec["template"]["spec"]["containers"][0];
    assert_eq!(container["image"], "registry.example/peat-node:v1");
    assert_eq!(variable(container, "PEAT_NODE_HTTP2_KEEPALIVE_TIMEOUT_SECS"), Some("20"));
    let flags = [
        values.as_str(),
        "--set=verbose=true,autoSync=false,attachment.inbox=/inbox,attachment.roots.a=/a,attachment.roots.b=/b",
    ];
    let manifests = render("default", &flags).await?;
    let container = &find(&manifests, "StatefulSet", NAME)?["spec"]["template"]["spec"]["containers"][0];
    assert_eq!(variable(container, "PEAT_NODE_LOG_LEVEL"), Some("debug"));
    assert_eq!(variable(container, "PEAT_NODE_AUTO_SYNC"), Some("false"));
    assert_eq!(variable(container, "PEAT_NODE_ATTACHMENT_INBOX"), Some("/inbox"));
    assert_eq!(variable(container, "PEAT_NODE_ATTACHMENT_ROOT"), Some("a=/a,b=/b"));
    assert_eq!(variable(container, "PEAT_NODE_ATTACHMENT_MAX_BUNDLE_BYTES"), Some("1073741824"));
    assert_eq!(variable(container, "PEAT_NODE_ATTACHMENT_MAX_NODE_LIST_LEN"), Some("256"));
    Ok(())
}

/// UDS Core refuses a Package with a rule that names no other side.
#[tokio::test]
async fn every_rule_of_the_uds_package_names_the_other_side() -> Result<()> {
    let manifests = render("default", &["--set=package.enabled=true,listen=tcp://0.0.0.0:50051"]).await?;
    let rules = &find(&manifests, "Package", "peat-node")?["spec"]["network"]["allow"];
    let rules = rules.as_array().context("no rules")?;
    assert!(rules.len() == 5 && rules.iter().all(|rule| rule["remoteGenerated"].is_string()), "{rules:?}");
    Ok(())
}

#[tokio::test]
async fn refused_values_are_named_with_their_replacement() -> Result<()> {
    let key = format!("sharedKey={KEY}");
    for (values, words) in [
        ("replica=2", &["replica"][..]),
        ("kind=DaemonSet", &["kind"]),
        ("image.repository=ghcr.io/defenseunicorns/peat-node", &["image.repository", "this release"]),
        ("listen=0.0.0.0:50051", &["listen", "tcp://"]),
        ("replicas=2", &["replicas", "sharedKey", "base64"]),
        ("peers={a@b:1}", &["peers", "sharedKey"]),
        ("disableMdns=false", &["disableMdns", "sharedKey"]),
        (&format!("{key},sharedKeySecret.name=mesh"), &["sharedKeySecret.name", "remove one"]),
        (&format!("{key},replicas=2,kind=Deployment,persistence.enabled=true"), &["replicas", "StatefulSet"]),
        (&format!("{key},replicas=2,persistence.existingClaim=data"), &["replicas", "existingClaim"]),
        ("irohUdpPort=0,irohUdpHostPort=true", &["irohUdpHostPort", "set irohUdpPort"]),
        ("agentTls.enabled=true", &["agentTls.secretName"]),
        ("agentAddr=http://a:1,agentTls.enabled=true,agentTls.secretName=a", &["agentAddr", "https://"]),
        ("agentAddr=https://a:1", &["agentAddr", "agentTls.enabled"]),
        ("discovery.namespace=fleet", &["discovery.service", "NAME.fleet"]),
        ("discovery.labelSelector=app=x", &["discovery.labelSelector", "discovery.service"]),
        ("kind=Sidecar,package.enabled=true", &["package.enabled", "your own chart"]),
    ] {
        let rendered = render("default", &[&format!("--set={values}")]).await;
        let error = rendered.err().with_context(|| format!("{values} was accepted"))?;
        let error = format!("{error:#}");
        // The command line, which comes first, names the values too.
        let (_, reason) = error.split_once(" failed with ").context("helm did not run")?;
        assert!(words.iter().all(|word| reason.contains(word)), "{values}: {reason}");
    }
    Ok(())
}

/// Also tests that the packaged chart is complete.
#[tokio::test]
async fn parent_chart_gets_the_node_as_a_container() -> Result<()> {
    let cluster = Cluster::shared_envtest().await?;
    let namespace = cluster.labelled_namespace("parent", &[RESTRICTED]).await?;
    let folder = tempfile::tempdir()?;
    write_parent_chart(folder.path())?;
    let charts = folder.path().join("charts").display().to_string();
    cluster.helm(["package", NODE_CHART, "--destination", &charts]).await?;
    let parent = folder.path().display().to_string();
    let manifests = render_chart(&parent, namespace.name(), &[]).await?;
    let pod = find(&manifests, "Pod", "app")?;
    let container = &pod["spec"]["containers"][1];
    let mut native = container.clone();
    native["restartPolicy"] = json!("Always");
    assert_eq!(find(&manifests, "Pod", "native")?["spec"]["initContainers"], json!([native]));
    assert!(native["startupProbe"].is_object(), "the application waits for the store");
    for direction in ["ingress", "egress"] {
        let policy = manifests.iter().find(|object| object["spec"][direction].is_array()).context(direction)?;
        assert_eq!(policy["spec"]["podSelector"]["matchLabels"], pod["metadata"]["labels"]);
        assert_eq!(policy["spec"][direction][0]["ports"][0], json!({ "protocol": "UDP", "port": 11204 }));
    }
    assert_eq!(container["name"], "peat-node");
    let service = variable(container, "PEAT_NODE_DISCOVERY_SERVICE").context("no discovery")?;
    let selector = &find(&manifests, "Service", service)?["spec"]["selector"];
    assert_eq!(selector, &pod["metadata"]["labels"], "the Service of the chart selects pods of the release");
    let kinds: Vec<&Value> = manifests.iter().map(|object| &object["kind"]).collect();
    assert!(!kinds.contains(&&json!("StatefulSet")) && kinds.contains(&&json!("Secret")), "{kinds:?}");
    // The default ServiceAccount exists, so this also checks the Pod Security level.
    dry_run(cluster, &manifests).await
}

/// A chart with two pods, which include the node in both ways of its documentation.
fn write_parent_chart(folder: &Path) -> Result<()> {
    let chart =
        "apiVersion: v2\nname: parent\nversion: 0.1.0\ndependencies: [{ name: peat-node, version: '>=0.0.0-0' }]\n";
    let pod = r#"
apiVersion: v1
kind: Pod
metadata:
  name: app
  namespace: {{ .Release.Namespace }}
  labels: { app.kubernetes.io/instance: {{ .Release.Name }} }
spec:
  containers:
    - name: app
      image: app
      securityContext: {{- toYaml (index .Values "peat-node").securityContext | nindent 8 }}
    {{- include "peat-node.container" (index .Subcharts "peat-node") | nindent 4 }}
  volumes:
    {{- include "peat-node.volumes" (index .Subcharts "peat-node") | nindent 4 }}
"#;
    fs::create_dir_all(folder.join("templates"))?;
    fs::write(folder.join("Chart.yaml"), chart)?;
    fs::write(
        folder.join("values.yaml"),
        format!(
            "peat-node: {{ kind: Sidecar, sharedKey: {KEY}, networkPolicy: {{ allowMesh: [Ingress, Egress] }} }}\n"
        ),
    )?;
    fs::write(folder.join("templates/pod.yaml"), pod)?;
    let native = pod.replacen("name: app", "name: native", 1);
    let native =
        native.replace("  {{- include \"peat-node.container", "initContainers:\n    {{- include \"peat-node.sidecar");
    fs::write(folder.join("templates/native.yaml"), native)?;
    Ok(())
}

#[tokio::test]
async fn release_installs_upgrades_and_keeps_its_volumes() -> Result<()> {
    let cluster = Cluster::shared_envtest().await?;
    let namespace = cluster.labelled_namespace("release", &[RESTRICTED]).await?;
    let run = async |command: &str, flags: &[&str]| {
        cluster.helm([command, RELEASE, "--namespace", namespace.name()].iter().chain(flags)).await
    };
    let notes = run("install", &[NODE_CHART]).await?;
    ensure!(notes.contains("No mesh key is set"), "{notes}");
    // The pod is created, so it fits the namespace. It does not run, because there are no nodes.
    let pods: Api<Pod> = Api::namespaced(cluster.client().await?, namespace.name());
    wait_for_object(TIMEOUT, "the pod of the StatefulSet", &pods, &format!("{NAME}-0"), |_| true).await?;
    let key = format!("--set=sharedKey={KEY},replicas=2,logLevel=debug");
    let notes = run("upgrade", &[NODE_CHART, &key]).await?;
    ensure!(!notes.contains("No mesh key is set"), "{notes}");
    wait_for_object(TIMEOUT, "the second pod", &pods, &format!("{NAME}-1"), |_| true).await?;
    run("uninstall", &[]).await?;
    let claims: Api<PersistentVolumeClaim> = Api::namespaced(cluster.client().await?, namespace.name());
    ensure!(claims.get(&format!("peat-node-data-{NAME}-0")).await?.metadata.deletion_timestamp.is_none());
    Ok(())
}

/// The API server refuses `Recreate` beside the defaults of a rolling update.
#[tokio::test]
async fn deployment_gets_a_claim_by_an_upgrade() -> Result<()> {
    let cluster = Cluster::shared_envtest().await?;
    let namespace = cluster.namespace("deployment").await?;
    for flags in ["--set=kind=Deployment", "--set=kind=Deployment,persistence.enabled=true"] {
        let args = ["upgrade", "--install", RELEASE, NODE_CHART, "--namespace", namespace.name(), flags];
        cluster.helm(args).await?;
    }
    Ok(())
}
