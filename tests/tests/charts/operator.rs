//! The chart `peat-operator`, rendered by helm and installed into a real API server without nodes.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, ensure};
use base64::Engine as _;
use k8s_openapi::api::{
    admissionregistration::v1::MutatingWebhookConfiguration, authorization::v1::SubjectAccessReview,
    core::v1::Namespace,
};
use kube::api::{Api, Patch, PatchParams, PostParams};
use peat_cluster::{Cluster, RESTRICTED, TestNamespace, wait_for};
use peat_tests::CHART;
use peat_tests::envtest::TIMEOUT;
use serde_json::{Value, json};

use super::common::{DRY_RUN, documents};

mod installations;
mod monitoring;

const RELEASE: &str = "harbour";
/// The name of the objects of [`RELEASE`].
const NAME: &str = "harbour-peat-operator";
/// Enables every optional part.
const EVERYTHING: &[&str] = &[
    "--set=replicas=3,networkPolicy.enabled=true,priorityClassName=system-cluster-critical,logFormat=text",
    "--set=membership.url=https://peat.example.org:8443,membership.extraNames={peat.example.org}",
    "--set=relay.enabled=true,relay.tlsSecretName=relay,relay.service.annotations.a=b",
    "--set=proxy.url=http://squid:3128,proxy.secretName=proxy",
    "--set=serviceAccount.name=pilot,test.namespace=kube-public",
    "--set=imagePullSecrets[0].name=registry,webhook.excludedNamespaces={quiet},nodeSelector.disk=fast",
    "--set=hostNetwork=true,ports.webhook=10443,grafanaDashboard.enabled=true",
    "--set=networkPolicy.sidecars.ingress={default},networkPolicy.sidecars.egress={default,kube-public}",
    "--set-json=tolerations=[{\"key\":\"edge\",\"operator\":\"Exists\"}]",
];

async fn render(cluster: &Cluster, namespace: &str, flags: &[&str]) -> Result<String> {
    let args = ["template", RELEASE, CHART, "--namespace", namespace, "--include-crds"];
    cluster.helm(args.iter().chain(flags)).await
}

#[tokio::test]
async fn rendering_is_deterministic() -> Result<()> {
    let cluster = Cluster::shared_envtest().await?;
    for flags in [&[], EVERYTHING] {
        assert_eq!(render(cluster, "peat-system", flags).await?, render(cluster, "peat-system", flags).await?);
    }
    Ok(())
}

#[tokio::test]
async fn namespace_stays_text_whatever_its_name() -> Result<()> {
    let flags = [EVERYTHING, &["--set-string=webhook.excludedNamespaces={1234}"]].concat();
    let manifests = render(Cluster::shared_envtest().await?, "1234", &flags).await?;
    let json = serde_json::to_string(&documents(&manifests)?)?;
    assert!(json.contains(r#":"1234""#) && ![":1234", "[1234", ",1234"].iter().any(|number| json.contains(number)));
    Ok(())
}

#[tokio::test]
async fn no_secrets_are_rendered() -> Result<()> {
    let cluster = Cluster::shared_envtest().await?;
    let manifests = render(cluster, "peat-system", EVERYTHING).await?;
    for word in ["caBundle", "PRIVATE KEY", "END CERTIFICATE"] {
        assert!(!manifests.contains(word), "{word} is rendered");
    }
    assert!(documents(&manifests)?.iter().all(|document| document["kind"] != "Secret"));
    Ok(())
}

#[tokio::test]
async fn values_withdraw_the_rights_to_evict_and_to_run_stores() -> Result<()> {
    let cluster = Cluster::shared_envtest().await?;
    for (value, resource) in [("evictions", "pods/eviction"), ("persistence", "statefulsets")] {
        for is_enabled in [true, false] {
            let manifests = render(cluster, "peat-system", &[&format!("--set={value}.enabled={is_enabled}")]).await?;
            assert_eq!(manifests.contains(resource), is_enabled, "{value}");
            assert_eq!(manifests.contains("PEAT_OPERATOR_EVICT_PODS"), value == "evictions" && !is_enabled);
        }
    }
    Ok(())
}

#[tokio::test]
async fn values_set_the_ports_of_the_relay() -> Result<()> {
    let cluster = Cluster::shared_envtest().await?;
    for (values, expected) in [
        (r#"{"port":null,"nodePort":null}"#, json!([443, null])),
        (r#"{"port":8443,"nodePort":30443}"#, json!([8443, 30443])),
        (r#"{"type":"ClusterIP","nodePort":30443}"#, json!([443, null])),
    ] {
        let relay = format!(r#"--set-json=relay={{"enabled":true,"tlsSecretName":"a","service":{values}}}"#);
        let objects = documents(&render(cluster, "peat-system", &["--show-only=templates/relay.yaml", &relay]).await?)?;
        let port =
            &objects.iter().find(|object| object["kind"] == "Service").context("no Service")?["spec"]["ports"][0];
        assert_eq!(json!([port["port"], port["nodePort"]]), expected, "{values}");
    }
    Ok(())
}

#[tokio::test]
async fn strict_lint_passes() -> Result<()> {
    let cluster = Cluster::shared_envtest().await?;
    cluster.helm(["lint", "--strict", CHART]).await?;
    Ok(())
}

#[tokio::test]
async fn invalid_values_are_rejected_by_name() -> Result<()> {
    let cluster = Cluster::shared_envtest().await?;
    let wrong = [
        ("--set=replica=2", "replica"),
        ("--set=replicas=many", "replicas"),
        ("--set=image.pullPolicy=Sometimes", "pullPolicy"),
        ("--set=membership.url=http://plain.example.org", "membership"),
        ("--set=crds.kep=false", "kep"),
        ("--set=serviceMonitor.interval=often", "interval"),
        ("--set=test.namespace=No_Where", "namespace"),
        ("--set=networkPolicy.sidecars.egress={No_Where}", "egress"),
        ("--set=ports.webhook=443", "webhook"),
        ("--set=proxy.url=http://me:secret@squid:3128", "proxy.secretName"),
    ];
    for (flag, word) in wrong {
        let error =
            render(cluster, "peat-system", &[flag]).await.err().with_context(|| format!("{flag} was accepted"))?;
        assert!(format!("{error:#}").contains(word), "{flag}: {error:#}");
    }
    Ok(())
}

#[tokio::test]
async fn api_server_accepts_every_object() -> Result<()> {
    let cluster = Cluster::shared_envtest().await?;
    let namespace = cluster.namespace("chart").await?;
    // The pod of `helm test` needs its ServiceAccount, which a dry run does not create.
    let account = format!("{NAME}-check");
    cluster.kubectl(["-n", namespace.name(), "create", "serviceaccount", &account]).await?;
    for flags in [&[], EVERYTHING] {
        let manifests = render(cluster, namespace.name(), flags).await?;
        let accepted = cluster.kubectl_with_input(DRY_RUN, &manifests).await?;
        assert_eq!(accepted.lines().count(), documents(&manifests)?.len());
    }
    Ok(())
}

#[tokio::test]
async fn operator_listens_on_chosen_ports_of_its_kubernetes_node() -> Result<()> {
    let cluster = Cluster::shared_envtest().await?;
    let flags = ["--set=hostNetwork=true,ports.webhook=10443,ports.membership=10444,ports.admin=10445"];
    let rendered = documents(&render(cluster, "peat-system", &flags).await?)?;
    let deployment = rendered.iter().find(|document| document["kind"] == "Deployment").context("no Deployment")?;
    let pod = &deployment["spec"]["template"]["spec"];
    assert_eq!((&pod["hostNetwork"], &pod["dnsPolicy"]), (&json!(true), &json!("ClusterFirstWithHostNet")));
    let container = &pod["containers"][0];
    let has = |field: &str, entry: Value| container[field].as_array().is_some_and(|entries| entries.contains(&entry));
    for (name, port) in [("webhook", 10443), ("membership", 10444), ("admin", 10445)] {
        assert!(has("ports", json!({ "name": name, "containerPort": port })), "{container}");
        let variable = format!("PEAT_OPERATOR_{}_LISTEN", name.to_uppercase());
        assert!(has("env", json!({ "name": variable, "value": format!("[::]:{port}") })), "{container}");
        // Services and probes refer to the name, so that they need no change.
        let targets = rendered.iter().filter(|document| document["spec"]["ports"][0]["targetPort"] == name);
        assert_eq!(targets.count(), 1, "{name}");
    }
    Ok(())
}

#[tokio::test]
async fn pods_have_no_fixed_ids_on_openshift_unless_they_are_chosen() -> Result<()> {
    let cluster = Cluster::shared_envtest().await?;
    let users = async |flags: &[&str]| {
        let manifests = render(cluster, "peat-system", &[EVERYTHING, flags].concat()).await?;
        let lines = manifests.lines().map(str::trim);
        let ids =
            lines.filter(|line| ["runAsUser: ", "runAsGroup: ", "fsGroup: "].iter().any(|it| line.starts_with(it)));
        anyhow::Ok(Vec::from_iter(std::collections::BTreeSet::from_iter(ids.map(str::to_owned))))
    };
    let openshift = "--api-versions=security.openshift.io/v1";
    assert_eq!(users(&[]).await?, ["fsGroup: 65532", "runAsGroup: 65532", "runAsUser: 65532"]);
    assert_eq!(users(&[openshift]).await?, [""; 0]);
    assert_eq!(users(&[openshift, "--set=podSecurityContext.runAsUser=7"]).await?, ["runAsUser: 7"]);
    Ok(())
}

/// The plugin's check of NetworkPolicies is the judge.
#[tokio::test]
async fn policies_for_sidecars_open_a_namespace_that_denies_everything() -> Result<()> {
    let cluster = Cluster::shared_envtest().await?;
    let flags = ["--set=networkPolicy.sidecars.ingress={harbour},networkPolicy.sidecars.egress={harbour}"];
    let rendered = documents(&render(cluster, "peat-system", &flags).await?)?;
    let operator = rendered.iter().find(|document| document["kind"] == "Deployment").context("no Deployment")?;
    let operator = json!({ "namespace": "peat-system", "labels": operator["spec"]["template"]["metadata"]["labels"] });
    let pod = json!({ "name": "ferry", "namespace": "harbour", "uid": "p", "labels": { "peat.mesh/mesh-uid": "u" } });
    let mesh = json!({ "metadata": { "name": "coast", "namespace": "harbour", "uid": "u" }, "spec": {} });
    let spec = json!({ "nodeName": "quay", "containers": [] });
    let deny = json!({ "metadata": { "namespace": "harbour" }, "spec": { "policyTypes": ["Ingress", "Egress"] } });
    let mut objects = kubectl_peat::objects::Objects {
        operator_pods: vec![serde_json::from_value(json!({ "metadata": operator }))?],
        pods: vec![serde_json::from_value(json!({ "metadata": pod, "spec": spec }))?],
        meshes: vec![serde_json::from_value(mesh)?],
        network_policies: vec![serde_json::from_value(deny)?],
        ..Default::default()
    };
    let blocked = |objects: &_| {
        let findings = kubectl_peat::findings::find(objects, Default::default());
        findings.iter().filter(|finding| finding.reason == "NetworkPolicy").count()
    };
    assert_eq!(blocked(&objects), 2, "from the operator and from peers");
    for policy in rendered.into_iter().filter(|document| document["kind"] == "NetworkPolicy") {
        objects.network_policies.push(serde_json::from_value(policy)?);
    }
    assert_eq!(blocked(&objects), 0);
    Ok(())
}

/// The ServiceMonitor is rendered only: the CRDs of the Prometheus operator are not installed here.
#[tokio::test]
async fn optional_service_monitor_selects_metrics_service() -> Result<()> {
    let cluster = Cluster::shared_envtest().await?;
    let kind = |document: &&Value, kind: &str| document["kind"] == kind;
    let plain = documents(&render(cluster, "peat-system", &[]).await?)?;
    assert!(!plain.iter().any(|document| kind(&document, "ServiceMonitor")));
    let flags =
        ["--set=serviceMonitor.enabled=true,serviceMonitor.interval=30s,serviceMonitor.labels.release=prometheus"];
    let rendered = documents(&render(cluster, "peat-system", &flags).await?)?;
    let monitor = rendered.iter().find(|document| kind(document, "ServiceMonitor")).context("no monitor")?;
    assert_eq!(monitor["metadata"]["labels"]["release"], "prometheus");
    assert_eq!(monitor["spec"]["endpoints"][0]["interval"], "30s");
    let wanted = monitor["spec"]["selector"]["matchLabels"].as_object().context("no selector")?;
    let selected = |service: &&Value| wanted.iter().all(|(key, value)| service["metadata"]["labels"][key] == *value);
    let services: Vec<&Value> = rendered.iter().filter(|d| kind(d, "Service")).filter(selected).collect();
    assert_eq!(services.len(), 1);
    assert_eq!(services[0]["spec"]["ports"][0]["name"], monitor["spec"]["endpoints"][0]["port"]);
    Ok(())
}

#[tokio::test]
async fn webhooks_have_the_required_settings() -> Result<()> {
    let cluster = Cluster::shared_envtest().await?;
    let manifests = documents(&render(cluster, "peat-system", &[]).await?)?;
    let configuration = manifests.iter().find(|document| document["kind"] == "MutatingWebhookConfiguration");
    let webhooks = configuration.and_then(|found| found["webhooks"].as_array()).context("no webhook is rendered")?;
    assert_eq!(webhooks.len(), 2);
    for webhook in webhooks {
        assert_eq!(webhook["failurePolicy"], "Fail");
        assert_eq!(webhook["sideEffects"], "None");
        assert_eq!(webhook["timeoutSeconds"], 3);
        assert_eq!(webhook["matchConditions"].as_array().map(Vec::len), Some(1), "{webhook}");
        let excluded = &webhook["namespaceSelector"]["matchExpressions"][0]["values"];
        assert_eq!(excluded, &json!(["kube-system", "peat-system"]));
    }
    Ok(())
}

/// One test with its own cluster, because the release contains cluster-wide objects.
#[tokio::test]
async fn release_installs_upgrades_and_uninstalls_cleanly() -> Result<()> {
    let cluster = Cluster::envtest(peat_cluster::EnvtestOptions::default()).await?;
    let namespace = cluster.labelled_namespace("release", &[RESTRICTED]).await?;
    let folder = tempfile::tempdir()?;
    let folder = folder.path().to_str().context("the path is not UTF-8")?;
    cluster.helm(["package", CHART, "--destination", folder, "--version=9.8.7"]).await?;
    let package = format!("{folder}/peat-operator-9.8.7.tgz");
    let notes = cluster.helm(["install", RELEASE, &package, "--namespace", namespace.name()]).await?;
    check_mesh_in_notes(&cluster, &notes).await?;
    check_pods_fit_restricted_namespace(&cluster, &namespace).await?;
    check_least_privilege(&cluster, &namespace).await?;
    check_upgrade_keeps_ca_bundle(&cluster, &namespace).await?;
    // Without a kubelet, the cleanup job cannot run.
    cluster.helm(["uninstall", RELEASE, "--no-hooks", "--namespace", namespace.name()]).await?;
    check_only_crds_are_left(&cluster, &namespace).await?;
    cluster.helm(["install", RELEASE, CHART, "--set=crds.keep=false", "--namespace", namespace.name()]).await?;
    cluster.helm(["uninstall", RELEASE, "--no-hooks", "--namespace", namespace.name()]).await?;
    wait_for(TIMEOUT, "the deletion of the CRDs", async || match crds(&cluster).await {
        Ok(left) if left.is_empty() => Ok(()),
        left => Err(format!("{left:?}")),
    })
    .await?;
    namespace.delete().await
}

/// The notes contain a PeatMesh to copy, which the API server must accept.
async fn check_mesh_in_notes(cluster: &Cluster, notes: &str) -> Result<()> {
    let (_, from) = notes.split_once("<<EOF\n").context("no mesh in the notes")?;
    let (mesh, _) = from.split_once("\nEOF\n").context("no end of the mesh in the notes")?;
    // CRDs are served a moment after they are established.
    let accepted =
        wait_for(TIMEOUT, "the mesh to be accepted", async || cluster.kubectl_with_input(DRY_RUN, mesh).await);
    ensure!(accepted.await?.trim() == "peatmesh.peat.mesh/my-mesh");
    Ok(())
}

/// Creates the pods themselves, because Pod Security admits Deployments and Jobs with any pod template.
async fn check_pods_fit_restricted_namespace(cluster: &Cluster, namespace: &TestNamespace) -> Result<()> {
    let manifests = documents(&render(cluster, namespace.name(), &[]).await?)?;
    let spec = |owner: &Value| match owner["kind"].as_str() {
        // The pod of `helm test`.
        Some("Pod") => owner["spec"].clone(),
        _ => owner["spec"]["template"]["spec"].clone(),
    };
    let mut seen = BTreeMap::new();
    for owner in manifests.iter().filter(|owner| spec(owner).is_object()) {
        let kind = owner["kind"].as_str().context("no kind")?;
        let mut pod = json!({ "apiVersion": "v1", "kind": "Pod", "metadata": { "name": kind.to_lowercase(), "namespace": namespace.name() } });
        pod["spec"] = spec(owner);
        // The ServiceAccounts of hooks exist only while the hooks run.
        pod["spec"]["serviceAccountName"] = json!("default");
        let created = cluster.kubectl_with_input(["create", "--dry-run=server", "-f", "-"], &pod.to_string()).await?;
        seen.insert(kind.to_owned(), created);
    }
    ensure!(seen.keys().eq(["Deployment", "Job", "Pod"]), "{seen:?}");
    Ok(())
}

async fn check_least_privilege(cluster: &Cluster, namespace: &TestNamespace) -> Result<()> {
    let own = Some(namespace.name());
    let other = Some("default");
    // Verb, group, resource with subresource, name, namespace, and whether it is allowed.
    type Permission<'a> = (&'a str, &'a str, &'a str, &'a str, Option<&'a str>, bool);
    let permissions: [Permission<'_>; 21] = [
        ("get", "", "secrets", "", own, true),
        ("update", "", "secrets", "", own, true),
        ("patch", "", "secrets", "", own, false),
        ("get", "", "secrets", "", other, false),
        ("watch", "", "nodes", "", None, true),
        ("get", "", "nodes", "", None, false),
        ("patch", "", "nodes", "", None, false),
        ("get", "", "namespaces", "", None, false),
        ("create", "", "events", "", other, false),
        ("create", "events.k8s.io", "events", "", other, true),
        ("update", "peat.mesh", "peatpeers", "", other, false),
        ("list", "", "configmaps", "", None, false),
        ("patch", "", "configmaps", "", other, true),
        ("patch", "admissionregistration.k8s.io", "mutatingwebhookconfigurations", NAME, None, true),
        ("patch", "admissionregistration.k8s.io", "mutatingwebhookconfigurations", "another", None, false),
        ("create", "authentication.k8s.io", "tokenreviews", "", None, true),
        ("patch", "peat.mesh", "peatpeers/status", "", other, true),
        // It may patch their managed fields. `control_plane/api_versions.rs` shows that it can patch nothing else.
        ("update", "peat.mesh", "peatmeshes", "", other, false),
        ("patch", "", "pods", "", other, false),
        ("create", "", "pods/exec", "", other, false),
        ("get", "apps", "deployments", "", other, false),
    ];
    let reviews: Api<SubjectAccessReview> = Api::all(cluster.client().await?);
    for (verb, group, resource, name, target, expected) in permissions {
        let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
        let review = serde_json::from_value(json!({ "spec": {
            "user": format!("system:serviceaccount:{}:{NAME}", namespace.name()),
            "groups": ["system:serviceaccounts", "system:authenticated"],
            "resourceAttributes": {
                "verb": verb, "group": group, "resource": resource, "subresource": subresource, "name": name, "namespace": target,
            },
        }}))?;
        let answer = reviews.create(&PostParams::default(), &review).await?.status.context("no answer")?;
        ensure!(answer.allowed == expected, "{verb} {group}/{resource}/{subresource} {name} in {target:?}: {answer:?}");
    }
    Ok(())
}

async fn check_upgrade_keeps_ca_bundle(cluster: &Cluster, namespace: &TestNamespace) -> Result<()> {
    let api: Api<MutatingWebhookConfiguration> = Api::all(cluster.client().await?);
    // The API server accepts only valid certificates in a CA bundle.
    let pem = rcgen::generate_simple_self_signed(vec![NAME.to_owned()])?.cert.pem();
    let pem = base64::engine::general_purpose::STANDARD.encode(pem);
    let bundle = |name: &str| json!({ "name": name, "clientConfig": { "caBundle": pem } });
    let patch = json!({
        "apiVersion": "admissionregistration.k8s.io/v1",
        "kind": "MutatingWebhookConfiguration",
        "webhooks": [bundle("pod.inject.peat.mesh"), bundle("namespace.inject.peat.mesh")],
    });
    api.patch(NAME, &PatchParams::apply("another-manager"), &Patch::Apply(patch)).await?;
    let flags = ["upgrade", RELEASE, CHART, "--set=logLevel=debug", "--namespace", namespace.name()];
    cluster.helm(flags).await?;
    let upgraded = api.get(NAME).await?;
    for webhook in upgraded.webhooks.unwrap_or_default() {
        ensure!(
            webhook.client_config.ca_bundle.is_some_and(|bundle| !bundle.0.is_empty()),
            "{} lost its CA bundle",
            webhook.name
        );
    }
    Ok(())
}

async fn check_only_crds_are_left(cluster: &Cluster, namespace: &TestNamespace) -> Result<()> {
    ensure!(crds(cluster).await?.len() == peat_crds::all().len());
    let ours = "app.kubernetes.io/part-of=peat";
    let kinds = "deployments,services,serviceaccounts,roles,rolebindings,secrets,jobs";
    let left = cluster.kubectl(["get", kinds, "-l", ours, "-o=name", "-n", namespace.name()]).await?;
    let kinds = "clusterroles,clusterrolebindings,mutatingwebhookconfigurations,validatingwebhookconfigurations";
    let wide = cluster.kubectl(["get", kinds, "-l", ours, "-o=name"]).await?;
    ensure!(left.trim().is_empty() && wide.trim().is_empty(), "left: {left}{wide}");
    Api::<Namespace>::all(cluster.client().await?).get(namespace.name()).await?;
    Ok(())
}

async fn crds(cluster: &Cluster) -> Result<Vec<String>> {
    let names = cluster.kubectl(["get", "customresourcedefinitions", "-o=name"]).await?;
    Ok(names.lines().filter(|name| name.ends_with(".peat.mesh")).map(str::to_owned).collect())
}
