//! Sidecar injection: pods created at a real API server that calls a real webhook.

use std::collections::BTreeSet;

use anyhow::{Context, Result};
use k8s_openapi::api::admissionregistration::v1::MutatingWebhookConfiguration;
use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::core::v1::{Namespace, Pod};
use k8s_openapi::api::events::v1::Event;
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams};
use kube::{Resource, ResourceExt};
use peat_cluster::{Cluster, RESTRICTED, wait_for, wait_for_object};
use peat_crds::names::{annotation, label};
use peat_crds::{PeatMesh, names};
use peat_operator::webhook::{Target, webhook_configuration};
use peat_tests::envtest::operator::{NAMESPACE, SIDECAR_IMAGE, apply};
use peat_tests::envtest::pods::{annotated_pod, is_injected, pod, sidecar};
use peat_tests::envtest::{Harness, TIMEOUT, condition, uid};
use peat_tests::{CHART, metrics};
use serde_json::{Value, json};

#[tokio::test]
async fn annotated_pod_gets_sidecar_in_restricted_namespace() -> Result<()> {
    let harness = Harness::with_labels("inject", &[RESTRICTED]).await?;
    let mesh = harness.create_ready_mesh("harbour", json!({})).await?;
    let created = harness.create_pod(&annotated_pod("ferry", "harbour")).await?;
    assert_eq!(created.warnings, Vec::<String>::new());
    let container = sidecar(&created.pod).context("no sidecar")?;
    assert_eq!(container.restart_policy.as_deref(), Some("Always"));
    assert_eq!(container.image.as_deref(), Some(SIDECAR_IMAGE));
    let env = |name: &str| {
        container
            .env
            .iter()
            .flatten()
            .find(|var| var.name == name)
            .and_then(|var| var.value.clone())
            .unwrap_or_default()
    };
    assert_eq!(env(names::env::MESH_ID), uid(&mesh));
    assert_eq!(env(names::env::MEMBERSHIP_URL), harness.operator.membership_url);
    assert!(env(names::env::MEMBERSHIP_CA).starts_with("-----BEGIN CERTIFICATE-----"));
    assert_eq!(created.pod.labels().get(label::MESH_UID), Some(&uid(&mesh)));
    assert!(created.pod.annotations().contains_key(annotation::INJECTED));
    harness.namespace.delete().await?;
    Ok(())
}

#[tokio::test]
async fn pod_created_right_after_its_mesh_is_injected() -> Result<()> {
    let harness = Harness::start("inject").await?;
    for n in 0..5 {
        harness.create_mesh(&format!("mesh-{n}"), json!({})).await?;
        let created = harness.create_pod(&annotated_pod(&format!("pod-{n}"), &format!("mesh-{n}"))).await?;
        assert!(is_injected(&created.pod), "{:?}", created.warnings);
    }
    harness.namespace.delete().await?;
    Ok(())
}

#[tokio::test]
async fn pod_annotations_override_image_and_log_level_of_mesh() -> Result<()> {
    let harness = Harness::start("inject").await?;
    harness
        .create_ready_mesh("harbour", json!({ "sidecar": { "image": "mesh.example/node:2", "logLevel": "warn" } }))
        .await?;
    let plain = harness.create_pod(&annotated_pod("plain", "harbour")).await?.pod;
    assert_eq!(sidecar(&plain).and_then(|c| c.image.as_deref()), Some("mesh.example/node:2"));
    let own = json!({ annotation::INJECT: "harbour", annotation::IMAGE: "own.example/node:3", annotation::LOG_LEVEL: "debug" });
    let own = harness.create_pod(&pod("own", own)).await?.pod;
    let container = sidecar(&own).context("no sidecar")?;
    assert_eq!(container.image.as_deref(), Some("own.example/node:3"));
    let level = container.env.iter().flatten().find(|var| var.name == names::env::LOG_LEVEL);
    assert_eq!(level.and_then(|var| var.value.as_deref()), Some("debug"));
    harness.namespace.delete().await?;
    Ok(())
}

#[tokio::test]
async fn inject_true_selects_the_only_mesh_and_false_opts_out() -> Result<()> {
    let harness = Harness::start("inject").await?;
    let none = harness.create_pod(&annotated_pod("too-early", "true")).await?;
    assert!(!is_injected(&none.pod));
    assert!(none.warnings[0].contains("no Peat sidecar"), "{:?}", none.warnings);
    harness.create_ready_mesh("harbour", json!({})).await?;
    assert!(is_injected(&harness.create_pod(&annotated_pod("only", "true")).await?.pod));
    let refused = harness.create_pod(&annotated_pod("no", "false")).await?;
    assert!(!is_injected(&refused.pod) && refused.warnings.is_empty());
    harness.create_ready_mesh("second", json!({})).await?;
    let ambiguous = harness.create_pod(&annotated_pod("which", "true")).await?;
    assert!(!is_injected(&ambiguous.pod));
    assert!(ambiguous.warnings[0].contains("harbour or second"), "{:?}", ambiguous.warnings);
    harness.namespace.delete().await?;
    Ok(())
}

#[tokio::test]
async fn mesh_injects_only_in_allowed_namespaces() -> Result<()> {
    let home = Harness::start("home").await?;
    let away = Harness::with_labels("away", &[("team", "pilots")]).await?;
    home.create_ready_mesh("closed", json!({})).await?;
    let selector = json!({ "from": "Selector", "selector": { "matchLabels": { "team": "pilots" } } });
    home.create_ready_mesh("open", json!({ "injection": { "allowedNamespaces": selector } })).await?;
    let open = away.create_pod(&annotated_pod("open", &format!("{}/open", home.namespace.name()))).await?;
    assert!(is_injected(&open.pod), "{:?}", open.warnings);
    let closed = away.create_pod(&annotated_pod("closed", &format!("{}/closed", home.namespace.name()))).await?;
    assert!(!is_injected(&closed.pod));
    assert!(closed.warnings[0].contains("allowedNamespaces"), "{:?}", closed.warnings);
    home.namespace.delete().await?;
    away.namespace.delete().await?;
    Ok(())
}

#[tokio::test]
async fn failed_injection_warns_and_annotates_pod() -> Result<()> {
    let harness = Harness::start("inject").await?;
    harness.create_ready_mesh("harbour", json!({})).await?;
    let with = |name: &str, container: Value| {
        let mut pod = annotated_pod(name, "harbour");
        pod["spec"]["containers"].as_array_mut().into_iter().for_each(|all| all.push(container.clone()));
        pod
    };
    let taken = with("container", json!({ "name": "peat-node", "image": "i" }));
    for (pod, cause) in [
        (annotated_pod("unknown", "lighthouse"), "lighthouse"),
        (annotated_pod("nonsense", "a b c"), "peat.mesh/inject"),
        (taken, "peat-node"),
    ] {
        let created = harness.create_pod(&pod).await?;
        assert!(!is_injected(&created.pod), "{cause}");
        assert_eq!(created.warnings.len(), 1, "{:?}", created.warnings);
        assert!(created.warnings[0].contains(cause), "{:?}", created.warnings);
        assert!(created.pod.annotations().contains_key(annotation::STATUS), "{cause}");
    }
    harness.namespace.delete().await?;
    Ok(())
}

#[tokio::test]
async fn pods_with_resources_stay_valid_and_in_their_class() -> Result<()> {
    let harness = Harness::with_labels("inject", &[RESTRICTED]).await?;
    harness.create_ready_mesh("harbour", json!({})).await?;
    // Kubernetes 1.33 drops the resources of a pod, unless its feature gate is set.
    let may_drop_resources = harness.client.apiserver_version().await?.git_version.starts_with("v1.33.");
    let even = json!({ "limits": { "cpu": "1", "memory": "64Mi" } });
    let small = json!({ "requests": { "cpu": "5m", "memory": "8Mi" } });
    for (name, of_pod, of_container, class) in [
        ("limits", json!({ "limits": { "cpu": "2", "memory": "4Gi" } }), json!({}), "Guaranteed"),
        ("small", json!({ "limits": { "cpu": "2", "memory": "4Gi" } }), small, "Burstable"),
        ("part", json!({ "limits": { "cpu": "2" } }), even.clone(), "Burstable"),
        ("even", Value::Null, even, "Guaranteed"),
    ] {
        let mut pod = annotated_pod(name, "harbour");
        pod["spec"]["resources"] = of_pod;
        pod["spec"]["containers"][0]["resources"] = of_container;
        let created = harness.create_pod(&pod).await.with_context(|| name.to_owned())?;
        assert!(is_injected(&created.pod), "{name}: {:?}", created.warnings);
        let has_dropped = !pod["spec"]["resources"].is_null() && json!(created.pod)["spec"]["resources"].is_null();
        if !(may_drop_resources && has_dropped) {
            assert_eq!(created.pod.status.and_then(|status| status.qos_class).as_deref(), Some(class), "{name}");
        }
    }
    harness.namespace.delete().await?;
    Ok(())
}

#[tokio::test]
async fn sidecar_gets_files_and_a_store_that_outlives_the_pod() -> Result<()> {
    let harness = Harness::with_labels("inject", &[RESTRICTED]).await?;
    let sidecar_spec = json!({
        "imagePullSecrets": [{ "name": "registry" }],
        "volumes": [{ "name": "keys", "secret": { "secretName": "keys" } }],
        "env": [
            { "name": "PEAT_NODE_STORE_KEY_FILE", "value": "/etc/peat/keys/store" },
            { "name": "PEAT_NODE_ENCRYPTION_KEY", "valueFrom": { "secretKeyRef": { "name": "keys", "key": "documents" } } },
        ],
    });
    harness.create_ready_mesh("harbour", json!({ "sidecar": sidecar_spec })).await?;
    let mut ferry = pod("ferry-0", json!({ annotation::INJECT: "harbour", annotation::STORE_VOLUME: "store" }));
    ferry["spec"]["securityContext"]["fsGroup"] = json!(1000);
    ferry["spec"]["volumes"] = json!([{ "name": "store", "persistentVolumeClaim": { "claimName": "store-ferry-0" } }]);
    let created = harness.create_pod(&ferry).await?;
    let container = sidecar(&created.pod).with_context(|| format!("{:?}", created.warnings))?;
    let mounts: Vec<&str> = container.volume_mounts.iter().flatten().map(|mount| mount.mount_path.as_str()).collect();
    assert!(mounts.contains(&"/etc/peat/keys") && mounts.contains(&names::sidecar::DATA_DIR), "{mounts:?}");
    harness.namespace.delete().await?;
    Ok(())
}

#[tokio::test]
async fn namespace_label_injects_by_default_and_pods_can_opt_out() -> Result<()> {
    let harness = Harness::with_labels("default-on", &[(label::INJECT, label::INJECT_ENABLED)]).await?;
    harness.create_ready_mesh("harbour", json!({})).await?;
    let silent = harness.create_pod(&pod("silent", json!({}))).await?;
    assert!(is_injected(&silent.pod), "{:?}", silent.warnings);
    assert!(!is_injected(&harness.create_pod(&annotated_pod("out", "false")).await?.pod));
    harness.create_ready_mesh("second", json!({})).await?;
    let namespaces: Api<Namespace> = Api::all(harness.client.clone());
    let names_it = json!({ "metadata": { "annotations": { annotation::INJECT: "second" } } });
    namespaces.patch(harness.namespace.name(), &PatchParams::default(), &Patch::Merge(names_it)).await?;
    let second = harness.api::<PeatMesh>().get("second").await?;
    // The webhook watches the namespace, so the first pod may still get the old annotation.
    let mut attempt = 0;
    wait_for(TIMEOUT, "the namespace's annotation to take effect", async || {
        attempt += 1;
        let created =
            harness.create_pod(&pod(&format!("later-{attempt}"), json!({}))).await.map_err(|e| e.to_string())?;
        let mesh = created.pod.labels().get(label::MESH_UID).cloned();
        if mesh == Some(uid(&second)) { Ok(()) } else { Err(format!("{mesh:?} {:?}", created.warnings)) }
    })
    .await?;
    harness.namespace.delete().await?;
    Ok(())
}

#[tokio::test]
async fn pod_without_annotation_never_reaches_the_webhook() -> Result<()> {
    let harness = Harness::start("silent").await?;
    harness.create_ready_mesh("harbour", json!({})).await?;
    let reviews = async || -> Result<f64> {
        let (_, text) = harness.operator.get("/metrics").await?;
        let lines =
            text.lines().filter(|line| line.starts_with("peat_operator_admissions_total{outcome=\"not_asked\""));
        Ok(lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum())
    };
    let before = reviews().await?;
    for name in ["one", "two", "three"] {
        assert!(!is_injected(&harness.create_pod(&pod(name, json!({}))).await?.pod));
    }
    assert_eq!(reviews().await?, before);
    harness.namespace.delete().await?;
    Ok(())
}

#[tokio::test]
async fn recreated_injected_pod_is_not_injected_twice() -> Result<()> {
    let harness = Harness::start("inject").await?;
    harness.create_ready_mesh("harbour", json!({})).await?;
    let first = harness.create_pod(&annotated_pod("ferry", "harbour")).await?.pod;
    let mut again = serde_json::to_value(&first)?;
    for key in ["uid", "resourceVersion", "creationTimestamp", "managedFields"] {
        again["metadata"].as_object_mut().into_iter().for_each(|meta| drop(meta.remove(key)));
    }
    again["metadata"]["name"] = json!("ferry-copy");
    again["status"] = Value::Null;
    let second = harness.create_pod(&again).await?.pod;
    let names = |pod: &Pod| -> Vec<String> {
        pod.spec.iter().flat_map(|spec| spec.init_containers.iter().flatten()).map(|c| c.name.clone()).collect()
    };
    assert_eq!(names(&second), names(&first));
    let volumes = |pod: &Pod| -> BTreeSet<String> {
        pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten()).map(|v| v.name.clone()).collect()
    };
    assert!(volumes(&second).is_superset(&BTreeSet::from(["peat-keys".to_owned(), "peat-token".to_owned()])));
    harness.namespace.delete().await?;
    Ok(())
}

#[tokio::test]
async fn unavailable_webhook_blocks_only_annotated_pods() -> Result<()> {
    let harness = Harness::with_labels("dead", &[("webhook", "dead")]).await?;
    // Bound, but nobody listens: connections are refused, as if the operator were gone.
    let socket = tokio::net::TcpSocket::new_v4()?;
    socket.bind("127.0.0.1:0".parse()?)?;
    let port = socket.local_addr()?.port();
    let mut dead = webhook_configuration("peat-dead", NAMESPACE, &Target::Url(format!("https://127.0.0.1:{port}")));
    for webhook in dead.webhooks.iter_mut().flatten() {
        let selector = webhook.namespace_selector.get_or_insert_default();
        selector.match_labels.get_or_insert_default().insert("webhook".into(), "dead".into());
    }
    let configurations: Api<MutatingWebhookConfiguration> = Api::all(harness.client.clone());
    apply(&configurations, "peat-dead", &dead).await?;
    // The API server takes a moment to apply a new configuration.
    let mut attempt = 0;
    let error = wait_for(TIMEOUT, "the dead webhook to be called", async || {
        attempt += 1;
        match harness.create_pod(&annotated_pod(&format!("asks-{attempt}"), "harbour")).await {
            Ok(_) => Err("the pod was created"),
            Err(error) => Ok(error.to_string()),
        }
    })
    .await?;
    assert!(error.contains("failed calling webhook") && error.contains("pod.inject.peat.mesh"), "{error}");
    assert!(!is_injected(&harness.create_pod(&pod("silent", json!({}))).await?.pod));
    assert!(!is_injected(&harness.create_pod(&annotated_pod("out", "false")).await?.pod));
    configurations.delete("peat-dead", &DeleteParams::default()).await?;
    harness.namespace.delete().await?;
    Ok(())
}

#[tokio::test]
async fn chart_and_tests_register_the_same_webhooks() -> Result<()> {
    let cluster = Cluster::shared_envtest().await?;
    let args = ["template", "peat", CHART, "--namespace", "quay", "--show-only", "templates/webhook.yaml"];
    let rendered: MutatingWebhookConfiguration = serde_yaml::from_str(&cluster.helm(args).await?)?;
    let name = rendered.name_any();
    let service = Target::Service { name: format!("{name}-webhook"), namespace: "quay".to_owned() };
    assert_eq!(rendered.webhooks, webhook_configuration(&name, "quay", &service).webhooks);
    Ok(())
}

#[tokio::test]
async fn pods_without_sidecar_are_counted_and_reported_to_their_owner() -> Result<()> {
    let harness = Harness::start("missed").await?;
    let mut template = annotated_pod("unused", "harbour");
    template["metadata"].as_object_mut().into_iter().for_each(|meta| drop(meta.remove("name")));
    template["metadata"]["labels"] = json!({ "app": "ferry" });
    // The name conflicts with the sidecar's, so the webhook does not inject one.
    template["spec"]["containers"][0]["name"] = json!("peat-node");
    harness.create_ready_mesh("harbour", json!({})).await?;
    let set: ReplicaSet = harness
        .create(&json!({
            "apiVersion": "apps/v1", "kind": "ReplicaSet", "metadata": { "name": "ferry" },
            "spec": {
                "replicas": 2,
                "selector": { "matchLabels": { "app": "ferry" } },
                "template": { "metadata": template["metadata"], "spec": template["spec"] },
            },
        }))
        .await?;
    let events: Api<Event> = harness.api();
    let selector = ListParams::default().fields("reason=PeatNotInjected");
    let event = wait_for(TIMEOUT, "an event on the ReplicaSet", async || {
        let found = events.list(&selector).await.map_err(|error| error.to_string())?;
        let about = |event: &&Event| event.regarding.as_ref().and_then(|r| r.uid.clone()) == set.meta().uid;
        found.iter().find(about).cloned().ok_or_else(|| format!("{} events", found.items.len()))
    })
    .await?;
    assert!(event.note.as_deref().unwrap_or_default().contains("rename it"), "{:?}", event.note);
    assert_eq!(event.type_.as_deref(), Some("Warning"));
    let meshes = harness.api::<PeatMesh>();
    let counts_both_pods = |mesh: &PeatMesh| {
        let pods = mesh.status.as_ref().and_then(|status| status.pods).unwrap_or_default();
        (pods.matched, pods.missing, condition(mesh, "PodsInjected")) == (2, 2, Some("False"))
    };
    wait_for_object(TIMEOUT, "the mesh to count both pods", &meshes, "harbour", counts_both_pods).await?;
    let (_, text) = harness.operator.get("/metrics").await?;
    assert!(metrics::value(&text, "peat_operator_pods_not_served_total{reason=\"refused\"}")? >= 2.0);
    harness.namespace.delete().await?;
    Ok(())
}
