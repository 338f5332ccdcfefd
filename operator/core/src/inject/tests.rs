//! Tests of the injection rules. The complete sidecar is compared with golden files in `tests/golden`.

use k8s_openapi::api::core::v1::{Container, Pod, PodSpec};
use peat_crds::{mesh::Profile, names::env};
use serde_json::{Value, json};

use super::{pod_status::PodStatus, *};
use crate::mesh::validate;

/// `coast` has a mesh for all namespaces, `inland` has two meshes, `swamp` an invalid one and `hills` one with a
/// selector.
fn meshes() -> MeshIndex {
    meshes_with(None)
}

fn meshes_with(profile: Option<Profile>) -> MeshIndex {
    let mut index = MeshIndex::default();
    for (namespace, name, spec) in [
        ("coast", "harbour", "{injection: {allowedNamespaces: {from: All}}}"),
        ("inland", "north", "{}"),
        ("inland", "south", "{sidecar: {image: 'mesh/image:1', logLevel: warn, env: [{name: PEAT_NODE_X, value: y}]}}"),
        ("sea", "aurora", "{sidecar: {hold: [charts, '*:aurora']}}"),
        ("swamp", "mud", "{discovery: {bootstrapPeers: 99}}"),
        ("marsh", "reed", "{sidecar: {resources: {limits: {cpus: 1}}}}"),
        ("hills", "closed", "{injection: {allowedNamespaces: {from: Selector, selector: {matchLabels: {a: b}}}}}"),
    ] {
        let text = format!(
            "{{apiVersion: peat.mesh/v1alpha1, kind: PeatMesh, metadata: {{name: {name}, namespace: {namespace}, \
             uid: {name}-0000-uid}}, spec: {spec}}}"
        );
        let mut mesh: peat_crds::PeatMesh = serde_yaml::from_str(&text).unwrap();
        mesh.spec.profile = profile;
        index.insert(NamespacedName::new(namespace, name), &mesh.spec, validate(&mesh));
    }
    index
}

fn config() -> InjectConfig {
    InjectConfig {
        image: "operator/image:1".into(),
        membership_url: "https://membership.test.svc:8443".into(),
        membership_ca: "PEM".into(),
        has_ipv6: false,
        proxy: None,
    }
}

/// Name, labels and annotations of a namespace.
type Namespace<'a> = (&'a str, &'a [(&'a str, &'a str)], &'a [(&'a str, &'a str)]);

fn map(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

fn pod(value: &Value) -> Pod {
    serde_json::from_value(value.clone()).unwrap()
}

fn mutate_in(namespace: Namespace<'_>, value: &Value) -> Injection {
    let (name, labels, annotations) = (namespace.0, map(namespace.1), map(namespace.2));
    let namespace = NamespaceView { name, labels: &labels, annotations: &annotations };
    mutate(&InjectRequest { pod: &pod(value), namespace, meshes: &meshes(), config: &config() })
}

fn pod_requesting(annotation: &str) -> Value {
    json!({
        "metadata": {"name": "ferry", "annotations": {"peat.mesh/inject": annotation}},
        "spec": {"containers": [{"name": "app", "image": "app"}]},
    })
}

fn patched(value: &Value, injection: &Injection) -> Value {
    let mut patched = value.clone();
    if let Some(patch) = injection.patch() {
        json_patch::patch(&mut patched, patch).unwrap();
    }
    patched
}

fn mesh_or_outcome(injection: &Injection) -> String {
    match injection {
        Injection::Injected { mesh, .. } => mesh.to_string(),
        Injection::Skipped(_) | Injection::Failed { .. } => injection.outcome().to_owned(),
    }
}

#[test]
fn annotation_selects_the_mesh() {
    for (namespace, value, outcome) in [
        ("coast", "harbour", "coast/harbour"),
        ("coast", "coast/harbour", "coast/harbour"),
        ("coast", "true", "coast/harbour"),
        ("coast", " harbour ", "coast/harbour"),
        ("coast", "false", "opted_out"),
        ("city", "coast/harbour", "coast/harbour"),
        ("inland", "north", "inland/north"),
        ("inland", "true", "ambiguous_mesh"),
        ("city", "true", "no_mesh"),
        ("city", "harbour", "unknown_mesh"),
        ("city", "inland/north", "namespace_not_admitted"),
        ("city", "hills/closed", "namespace_not_admitted"),
        ("swamp", "mud", "invalid_mesh"),
        ("swamp", "true", "invalid_mesh"),
        ("coast", "", "bad_value"),
        ("coast", "True", "bad_value"),
        ("coast", "a/b/c", "bad_value"),
        ("coast", "/harbour", "bad_value"),
        ("coast", "coast/", "bad_value"),
        ("coast", "ha rbour", "bad_value"),
    ] {
        assert_eq!(
            mesh_or_outcome(&mutate_in((namespace, &[], &[]), &pod_requesting(value))),
            outcome,
            "{value:?} in {namespace}"
        );
    }
}

#[test]
fn pod_annotation_overrides_namespace() {
    let enabled: &[(&str, &str)] = &[("peat.mesh/inject", "enabled")];
    let plain = json!({"metadata": {"name": "ferry"}, "spec": {"containers": []}});
    for (namespace, pod, outcome) in [
        (("coast", &[][..], &[][..]), &plain, "not_asked"),
        (("coast", &[("peat.mesh/inject", "true")][..], &[][..]), &plain, "not_asked"),
        (("coast", &[][..], &[("peat.mesh/inject", "harbour")][..]), &plain, "not_asked"),
        (("coast", enabled, &[][..]), &plain, "coast/harbour"),
        (("city", enabled, &[("peat.mesh/inject", "coast/harbour")][..]), &plain, "coast/harbour"),
        (("coast", enabled, &[("peat.mesh/inject", "false")][..]), &plain, "opted_out"),
        (("inland", enabled, &[("peat.mesh/inject", "north")][..]), &pod_requesting("south"), "inland/south"),
        (("inland", enabled, &[("peat.mesh/inject", "north")][..]), &pod_requesting("true"), "inland/north"),
        (("inland", &[][..], &[("peat.mesh/inject", "north")][..]), &pod_requesting("true"), "inland/north"),
        (("coast", enabled, &[][..]), &pod_requesting("false"), "opted_out"),
    ] {
        assert_eq!(mesh_or_outcome(&mutate_in(namespace, pod)), outcome, "{namespace:?}");
    }
}

#[test]
fn every_error_is_explained_on_the_pod() {
    let with = |spec: Value| {
        let mut pod = pod_requesting("harbour");
        pod["spec"] = spec;
        pod
    };
    let annotated = |key: &str, value: &str| {
        let mut pod = pod_requesting("harbour");
        pod["metadata"]["annotations"][key] = value.into();
        pod
    };
    let mount =
        |volume: &str| json!({"containers": [{"name": "app", "volumeMounts": [{"name": volume, "mountPath": "/x"}]}]});
    let stored = |context: Value, mounts: Value| {
        let mut pod = annotated("peat.mesh/store-volume", "data");
        pod["spec"] = json!({
            "securityContext": context,
            "containers": [{"name": "app", "volumeMounts": mounts}],
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data-0"}}],
        });
        pod
    };
    for (namespace, pod, outcome, advice) in [
        ("coast", pod_requesting("a/b/c"), "bad_value", "write <mesh>, <namespace>/<mesh>"),
        ("city", pod_requesting("harbour"), "unknown_mesh", "write peat.mesh/inject: coast/harbour"),
        ("inland", pod_requesting("nroth"), "unknown_mesh", "create it, or write peat.mesh/inject: north or south"),
        ("city", pod_requesting("x"), "unknown_mesh", "create it, or remove"),
        ("city", pod_requesting("true"), "no_mesh", "create one, or write"),
        ("inland", pod_requesting("true"), "ambiguous_mesh", "select one with peat.mesh/inject: north or south"),
        ("city", pod_requesting("inland/north"), "namespace_not_admitted", "spec.injection.allowedNamespaces"),
        ("swamp", pod_requesting("mud"), "invalid_mesh", "write 1 to 16"),
        ("marsh", pod_requesting("reed"), "invalid_mesh", "write cpu, memory"),
        ("coast", with(json!({"containers": [{"name": "peat-node"}]})), "container_taken", "rename it"),
        (
            "coast",
            with(json!({"containers": [], "initContainers": [{"name": "peat-node"}]})),
            "container_taken",
            "rename it",
        ),
        ("coast", with(json!({"containers": [], "volumes": [{"name": "peat-run"}]})), "volume_taken", "rename it"),
        ("coast", with(mount("peat-keys")), "private_volume", "remove that volumeMount"),
        ("coast", with(mount("peat-token")), "private_volume", "remove that volumeMount"),
        ("coast", with(mount("peat-data")), "private_volume", "remove that volumeMount"),
        ("coast", with(json!({"containers": [], "os": {"name": "windows"}})), "windows", "Linux only"),
        ("coast", annotated("kubernetes.io/config.mirror", "x"), "static_pod", "remove peat.mesh/inject"),
        ("coast", annotated("peat.mesh/image", "two words"), "bad_annotation", "write an image reference"),
        ("coast", annotated("peat.mesh/image", "https://a.example/b"), "bad_annotation", "write an image reference"),
        ("coast", annotated("peat.mesh/image", ""), "bad_annotation", "write an image reference"),
        ("coast", annotated("peat.mesh/memory-limit", "1Gi"), "bad_annotation", "256Mi, which is the most"),
        ("coast", annotated("peat.mesh/env", "PEAT_NODE_QUOTA_BYTES=1"), "bad_annotation", "podOverrides.env"),
        ("coast", annotated("peat.mesh/store-volume", "data"), "bad_annotation", "with a persistentVolumeClaim"),
        ("coast", stored(json!({}), json!([])), "bad_annotation", "set spec.securityContext.fsGroup"),
        (
            "coast",
            stored(json!({"fsGroup": 1}), json!([{"name": "data", "mountPath": "/data"}])),
            "private_volume",
            "remove that volumeMount",
        ),
        ("coast", annotated("peat.mesh/api-port", "80"), "bad_annotation", "from 1024 to 65535"),
        ("coast", annotated("peat.mesh/log-level", "loud!"), "bad_annotation", "debug or trace"),
        ("coast", annotated("peat.mesh/log-level", "info,iroh=loud"), "bad_annotation", "debug or trace"),
    ] {
        let injection = mutate_in((namespace, &[], &[]), &pod);
        assert_eq!(injection.outcome(), outcome, "{pod}");
        let warnings = injection.warnings();
        assert_eq!(warnings.len(), 1);
        assert!(warnings[0].contains(advice), "{}", warnings[0]);
        assert!(warnings[0].starts_with("no Peat sidecar: ") && warnings[0].chars().count() <= 256);
        let after = patched(&pod, &injection);
        let status = after["metadata"]["annotations"]["peat.mesh/status"].as_str().unwrap();
        assert!(warnings[0].ends_with(status));
        assert_eq!(after["spec"], pod["spec"], "the spec does not change");
        assert_eq!(mutate_in((namespace, &[], &[]), &after).patch(), None, "a second call changes nothing");

        assert_eq!(injection.refusal(), None, "{pod}");
        let view = NamespaceView { name: namespace, labels: &map(&[]), annotations: &map(&[]) };
        let meshes = &meshes_with(Some(Profile::Production));
        let in_production =
            mutate(&InjectRequest { pod: &self::pod(&pod), namespace: view, meshes, config: &config() });
        let is_admitted = ["no_mesh", "windows", "static_pod"].contains(&outcome) || pod == pod_requesting("x");
        match in_production.refusal() {
            Some(refusal) => assert!(!is_admitted && refusal.contains(advice), "{refusal}"),
            None => assert!(is_admitted, "{pod}"),
        }
    }
}

/// Whether the pod is refused if all meshes have this profile.
fn is_refused(profile: Option<Profile>, namespace: Namespace<'_>, value: &Value) -> bool {
    let namespace = NamespaceView { name: namespace.0, labels: &map(namespace.1), annotations: &map(namespace.2) };
    let request = InjectRequest { pod: &pod(value), namespace, meshes: &meshes_with(profile), config: &config() };
    mutate(&request).refusal().is_some()
}

#[test]
fn request_for_no_mesh_is_refused_if_it_may_mean_a_production_mesh() {
    for (namespace, value, expected) in [
        ("coast", "True", true),
        ("coast", "enabled", true),
        ("coast", "Harbour", true),
        ("coast", "", true),
        ("coast", "elsewhere/other", true),
        ("swamp", "mudd", true),
        ("coast", "false", false),
        ("coast", "False", false),
        ("coast", "disabled", false),
        ("coast", CHECK_MESH, false),
        // `city` has no mesh. `coast/harbour` admits it, and `inland/north` does not.
        ("city", "harbour", true),
        ("city", "Coast/Harbour", true),
        ("city", "cost/harbour", true),
        ("city", "coast/harbor", true),
        ("city", "north", false),
        ("city", "inland/nroth", false),
        ("city", "enabled", false),
        ("city", "true", false),
    ] {
        let pod = pod_requesting(value);
        assert_eq!(is_refused(Some(Profile::Production), (namespace, &[], &[]), &pod), expected, "{namespace} {value}");
        assert!(!is_refused(None, (namespace, &[], &[]), &pod), "{namespace} {value}");
    }
}

#[test]
fn any_wrong_request_is_refused_in_a_namespace_that_a_production_mesh_selects() {
    for value in ["true", "enabled", "closed.hills", "clsed"] {
        let pod = pod_requesting(value);
        assert!(is_refused(Some(Profile::Production), ("city", &[("a", "b")], &[]), &pod), "{value}");
        assert!(!is_refused(Some(Profile::Production), ("city", &[("a", "c")], &[]), &pod), "{value}");
        assert!(!is_refused(None, ("city", &[("a", "b")], &[]), &pod), "{value}");
    }
}

#[test]
fn wrong_default_of_a_namespace_refuses_only_pods_that_could_have_a_sidecar() {
    let enabled = [("peat.mesh/inject", "enabled")];
    let mistyped = [("peat.mesh/inject", "coast/harbor")];
    for namespace in [("city", &enabled[..], &mistyped[..]), ("inland", &enabled, &[])] {
        for (pod, expected) in [
            (json!({"spec": {"containers": []}}), true),
            (json!({"spec": {"containers": [], "os": {"name": "windows"}}}), false),
            (json!({"metadata": {"annotations": {"kubernetes.io/config.mirror": "x"}}}), false),
        ] {
            assert_eq!(is_refused(Some(Profile::Production), namespace, &pod), expected, "{pod}");
        }
    }
}

#[test]
fn init_containers_mount_the_socket_if_that_is_the_only_way_to_the_api() {
    let mut pod = pod_requesting("harbour");
    pod["spec"]["initContainers"] = json!([{"name": "migrate"}, {"name": "seed"}]);
    let mounts = |pod: &Value| {
        let after = patched(pod, &mutate_in(("coast", &[], &[]), pod));
        [1, 2].map(|index| after["spec"]["initContainers"][index]["volumeMounts"][0]["mountPath"].clone())
    };
    assert_eq!(mounts(&pod), [Value::Null, Value::Null]);
    pod["metadata"]["annotations"]["peat.mesh/api-port"] = "0".into();
    assert_eq!(mounts(&pod), ["/run/peat", "/run/peat"]);
}

#[test]
fn long_warnings_are_truncated() {
    let name = "a".repeat(253);
    let warning = mutate_in(("city", &[], &[]), &pod_requesting(&format!("coast/{name}"))).warnings().remove(0);
    assert_eq!(warning.chars().count(), 256);
}

#[test]
fn pods_that_request_no_sidecar_are_unchanged() {
    let plain = json!({"metadata": {"name": "ferry"}, "spec": {"containers": []}});
    for pod in [pod_requesting("false"), plain] {
        let injection = mutate_in(("coast", &[], &[]), &pod);
        assert_eq!((injection.patch(), injection.warnings().len()), (None, 0));
    }
}

#[test]
fn injection_is_idempotent() {
    for pod in [pod_requesting("harbour"), pod_requesting("coast/harbour")] {
        let once = patched(&pod, &mutate_in(("coast", &[], &[]), &pod));
        let again = mutate_in(("coast", &[], &[]), &once);
        assert_eq!(again, Injection::Skipped(SkipReason::AlreadyInjected));
    }
}

#[test]
fn copied_pod_keeps_its_sidecar_without_the_mesh() {
    let once = patched(&pod_requesting("harbour"), &mutate_in(("coast", &[], &[]), &pod_requesting("harbour")));
    assert_eq!(mutate_in(("city", &[], &[]), &once), Injection::Skipped(SkipReason::AlreadyInjected));
}

#[test]
fn restored_pod_gets_the_sidecar_of_the_mesh_that_has_the_name_now() {
    let coast: Namespace<'_> = ("coast", &[], &[]);
    let mut with_resources = pod_requesting("harbour");
    with_resources["spec"]["resources"] = json!({"requests": {"cpu": "100m"}, "limits": {"memory": "1Gi"}});
    for plain in [pod_requesting("harbour"), with_resources] {
        let fresh = patched(&plain, &mutate_in(coast, &plain));
        let uid = fresh["metadata"]["labels"]["peat.mesh/mesh-uid"].as_str().unwrap();
        let restored: Value = serde_json::from_str(&fresh.to_string().replace(uid, "earlier")).unwrap();
        assert_eq!(patched(&restored, &mutate_in(coast, &restored)), fresh);
    }
}

#[test]
fn debug_copies_join_the_mesh() {
    let original = patched(&pod_requesting("harbour"), &mutate_in(("coast", &[], &[]), &pod_requesting("harbour")));
    let enabled: Namespace<'_> = ("coast", &[("peat.mesh/inject", "enabled")], &[]);
    // `kubectl debug --copy-to` drops labels and annotations, unless --keep-labels or --keep-annotations are given.
    for dropped in [&["labels", "annotations"][..], &["annotations"], &["labels"]] {
        let mut copy = original.clone();
        for field in dropped {
            copy["metadata"].as_object_mut().unwrap().remove(*field);
        }
        let injection = mutate_in(enabled, &copy);
        assert_eq!((mesh_or_outcome(&injection).as_str(), injection.warnings().len()), ("coast/harbour", 0));
        let joined = patched(&copy, &injection);
        assert_eq!(joined["spec"], original["spec"], "the spec does not change");
        let meta = pod(&joined).metadata;
        let (labels, annotations) = (map(enabled.1), BTreeMap::new());
        let namespace = NamespaceView { name: "coast", labels: &labels, annotations: &annotations };
        let status = PodStatus::of(&meta, namespace, &meshes(), &config());
        assert_eq!(status, PodStatus::Injected(NamespacedName::new("coast", "harbour")), "without {dropped:?}");
        assert_eq!(mutate_in(enabled, &joined), Injection::Skipped(SkipReason::AlreadyInjected));
    }
}

#[test]
fn injected_annotation_alone_is_not_trusted() {
    let mut pod = pod_requesting("harbour");
    pod["metadata"]["annotations"]["peat.mesh/injected"] = "0123456789abcdef".into();
    assert_eq!(mutate_in(("coast", &[], &[]), &pod).outcome(), "injected");
    pod["spec"]["initContainers"] = json!([{"name": "peat-node", "restartPolicy": "Always"}]);
    assert_eq!(mutate_in(("coast", &[], &[]), &pod).outcome(), "container_taken");
}

#[test]
fn other_fields_of_the_pod_are_kept() {
    let pod = json!({
        "metadata": {"annotations": {"peat.mesh/inject": "harbour", "a": "b", "peat.mesh/status": "old"}, "labels": {"c": "d"}},
        "spec": {
            "initContainers": [{"name": "setup", "image": "i", "fieldOfTheFuture": {"x": 1}}],
            "containers": [{"name": "app", "image": "i", "anotherOne": true}],
            "volumes": [{"name": "own", "emptyDir": {}}],
            "terminationGracePeriodSeconds": 7,
        },
    });
    let mut after = patched(&pod, &mutate_in(("coast", &[], &[]), &pod));
    let init = after["spec"]["initContainers"].as_array_mut().unwrap();
    let sidecar = init.remove(0);
    assert_eq!(sidecar["name"], "peat-node");
    let grace = json!({"name": "PEAT_NODE_GRACE_PERIOD_SECS", "value": "7"});
    assert!(sidecar["env"].as_array().unwrap().contains(&grace), "{sidecar}");
    after["spec"]["volumes"].as_array_mut().unwrap().truncate(1);
    assert_eq!(after["spec"], pod["spec"]);
    assert_eq!(after["metadata"]["labels"], json!({"c": "d", "peat.mesh/mesh-uid": "harbour-0000-uid"}));
    let annotations = after["metadata"]["annotations"].as_object().unwrap();
    assert!(annotations.contains_key("peat.mesh/injected") && !annotations.contains_key("peat.mesh/status"));
    assert_eq!(annotations["a"], "b");
}

#[test]
fn image_of_pod_overrides_mesh_and_operator() {
    let image = |namespace: &str, pod: &Value| {
        let after = patched(pod, &mutate_in((namespace, &[], &[]), pod));
        after["spec"]["initContainers"][0]["image"].as_str().unwrap().to_owned()
    };
    assert_eq!(image("coast", &pod_requesting("harbour")), "operator/image:1");
    assert_eq!(image("inland", &pod_requesting("south")), "mesh/image:1");
    let mut overridden = pod_requesting("south");
    overridden["metadata"]["annotations"]["peat.mesh/image"] = "own/image:1".into();
    assert_eq!(image("inland", &overridden), "own/image:1");
}

#[test]
fn environment_has_every_reserved_variable_once() {
    let pod = pod_requesting("south");
    let after = patched(&pod, &mutate_in(("inland", &[], &[]), &pod));
    let vars = after["spec"]["initContainers"][0]["env"].as_array().unwrap();
    let names: Vec<&str> = vars.iter().map(|e| e["name"].as_str().unwrap()).collect();
    for name in env::INJECTED {
        assert_eq!(names.iter().filter(|n| **n == name).count(), 1, "{name}");
    }
    let others: Vec<&str> = names.into_iter().filter(|n| !env::INJECTED.contains(n)).collect();
    assert_eq!(
        others,
        [env::EPHEMERAL, env::SOCKET_MODE, env::API, "PEAT_NODE_X", env::DISK_LIMIT],
        "spec.sidecar.env can override those before it, and the last is added only if it is missing"
    );
}

fn variable(container: &Value, name: &str) -> Value {
    let var = container["env"].as_array().unwrap().iter().find(|var| var["name"] == name);
    var.map(|var| var["value"].clone()).unwrap_or_default()
}

#[test]
fn application_may_have_the_ports_of_the_sidecar() {
    const SOCKET: &str = "unix:///run/peat/peat.sock";
    const BOTH: &str = "tcp://127.0.0.1:50052,unix:///run/peat/peat.sock";
    for (annotation, ports, listen, metrics, warning) in [
        (None, json!([{"containerPort": 50051}]), SOCKET, true, Some("declares 50051/TCP")),
        (
            None,
            json!([{"containerPort": 11205}]),
            "tcp://127.0.0.1:50051,unix:///run/peat/peat.sock",
            false,
            Some("no metrics"),
        ),
        (Some("50052"), json!([{"containerPort": 50051}]), BOTH, true, None),
        (Some("50052"), json!([{"containerPort": 50052}]), SOCKET, true, Some("declares 50052/TCP")),
        (Some("0"), json!([]), SOCKET, true, None),
    ] {
        let mut pod = pod_requesting("harbour");
        pod["spec"]["containers"][0]["ports"] = ports;
        if let Some(port) = annotation {
            pod["metadata"]["annotations"]["peat.mesh/api-port"] = port.into();
        }
        let injection = mutate_in(("coast", &[], &[]), &pod);
        assert_eq!((injection.outcome(), injection.warnings().len()), ("injected", usize::from(warning.is_some())));
        assert!(injection.warnings().iter().all(|text| text.contains(warning.unwrap()) && text.len() <= 256));
        let after = patched(&pod, &injection);
        let sidecar = &after["spec"]["initContainers"][0];
        assert_eq!(variable(sidecar, env::LISTEN), format!("{listen},unix:///run/peat/probe.sock").as_str());
        assert_eq!(variable(sidecar, env::ADMIN_LISTEN).is_string(), metrics);
        assert_eq!(after["spec"]["containers"][0]["volumeMounts"].is_array(), listen == SOCKET);
        let status = &after["metadata"]["annotations"]["peat.mesh/status"];
        assert_eq!(status.as_str(), injection.warnings().first().map(String::as_str));
    }
}

#[test]
fn pod_that_cannot_resolve_services_is_warned() {
    for (spec, advice) in [
        (json!({"dnsPolicy": "Default"}), Some("dnsPolicy: ClusterFirst")),
        (json!({"dnsPolicy": "None", "dnsConfig": {"nameservers": ["192.0.2.1"]}}), Some("dnsConfig.searches")),
        (json!({"dnsPolicy": "None", "dnsConfig": {"searches": ["cluster.local"]}}), None),
        (json!({"dnsPolicy": "ClusterFirst"}), None),
        (json!({"hostNetwork": true, "dnsPolicy": "ClusterFirst"}), Some("dnsPolicy: ClusterFirstWithHostNet")),
        (json!({"hostNetwork": true, "dnsPolicy": "ClusterFirstWithHostNet"}), None),
    ] {
        let spec: PodSpec = serde_json::from_value(spec).unwrap();
        let warnings = |url| PodSettings::of(&spec, None, url).warnings;
        let of_dns = warnings("https://peat.svc:8443").into_iter().find(|text| text.contains("does not join its mesh"));
        assert_eq!(of_dns.is_some(), advice.is_some(), "{spec:?}");
        assert!(of_dns.is_none_or(|text| text.ends_with(advice.unwrap())), "{spec:?}");
        assert!(!warnings("https://192.0.2.1:8443").iter().any(|text| text.contains("does not join")));
    }
}

#[test]
fn declared_mesh_port_makes_the_sidecar_use_an_ephemeral_one() {
    let mut pod = pod_requesting("harbour");
    pod["spec"]["containers"][0]["ports"] = json!([{"containerPort": 11204, "protocol": "UDP"}]);
    let injection = mutate_in(("coast", &[], &[]), &pod);
    assert_eq!(injection.outcome(), "injected");
    assert!(injection.warnings()[0].contains("container app declares 11204/UDP"), "{:?}", injection.warnings());
    let sidecar = patched(&pod, &injection)["spec"]["initContainers"][0].clone();
    assert_eq!(variable(&sidecar, env::IROH_UDP_PORT), "0");
    // A TCP port of the same number does not conflict.
    pod["spec"]["containers"][0]["ports"] = json!([{"containerPort": 11204}]);
    assert!(mutate_in(("coast", &[], &[]), &pod).warnings().is_empty());
}

#[test]
fn host_network_sidecar_uses_no_fixed_port() {
    let mut pod = pod_requesting("harbour");
    pod["spec"]["hostNetwork"] = true.into();
    pod["spec"]["containers"][0]["ports"] = json!([{"containerPort": 50051}, {"containerPort": 11205}]);
    let injection = mutate_in(("coast", &[], &[]), &pod);
    assert_eq!((injection.outcome(), injection.warnings().len()), ("injected", 2));
    assert!(injection.warnings().iter().all(|warning| warning.chars().count() <= 256));
    pod["spec"]["dnsPolicy"] = "ClusterFirstWithHostNet".into();
    let injection = mutate_in(("coast", &[], &[]), &pod);
    assert_eq!(injection.warnings().len(), 1, "{:?}", injection.warnings());
    let sidecar = patched(&pod, &injection)["spec"]["initContainers"][0].clone();
    assert!(sidecar["ports"].is_null() && sidecar["startupProbe"]["exec"].is_object());
    let text = sidecar["env"].to_string();
    assert!(!text.contains("tcp://") && !text.contains("ADMIN_LISTEN") && text.contains("unix:///run/peat/peat.sock"));
}

#[test]
fn sidecar_complies_with_pod_security_restricted() {
    let pod = pod_requesting("harbour");
    let after = patched(&pod, &mutate_in(("coast", &[], &[]), &pod));
    let context = &after["spec"]["initContainers"][0]["securityContext"];
    assert_eq!(
        *context,
        json!({
            "allowPrivilegeEscalation": false,
            "capabilities": {"drop": ["ALL"]},
            "readOnlyRootFilesystem": true,
            "runAsNonRoot": true,
            "seccompProfile": {"type": "RuntimeDefault"},
        })
    );
    for volume in after["spec"]["volumes"].as_array().unwrap() {
        let kinds: Vec<&String> = volume.as_object().unwrap().keys().filter(|k| *k != "name").collect();
        assert!(kinds.iter().all(|k| ["emptyDir", "projected", "configMap"].contains(&k.as_str())), "{kinds:?}");
    }
}

/// The sidecar of a pod with this spec, and the whole patched spec.
fn injected_spec(mesh: &str, spec: Value) -> (Value, Value) {
    let mut pod = pod_requesting(mesh);
    pod["spec"] = spec;
    let injection = mutate_in(("inland", &[], &[]), &pod);
    assert_eq!(injection.outcome(), "injected", "{injection:?}");
    let spec = patched(&pod, &injection)["spec"].clone();
    (spec["initContainers"][0].clone(), spec)
}

#[test]
fn sidecar_runs_as_the_application_unless_that_is_root() {
    let app = |context: Value| json!({"name": "app", "securityContext": context});
    let [own, none] = [json!([65532, 65532]), json!([null, null])];
    for (mesh, of_pod, containers, ids) in [
        ("north", json!({}), json!([app(json!({}))]), &none),
        // The image may name no user, or root.
        ("south", json!({}), json!([app(json!({}))]), &own),
        ("north", json!({"runAsUser": 0}), json!([app(json!({}))]), &own),
        ("north", json!({}), json!([app(json!({"runAsUser": 0}))]), &own),
        ("north", json!({"runAsUser": 7, "runAsGroup": 8}), json!([app(json!({}))]), &json!([7, 8])),
        ("north", json!({"runAsGroup": 8}), json!([app(json!({"runAsUser": 9}))]), &json!([9, 8])),
        ("south", json!({}), json!([app(json!({"runAsUser": 1_000_650_000}))]), &json!([1_000_650_000, null])),
        ("north", json!({}), json!([app(json!({"runAsUser": 0})), app(json!({"runAsUser": 5}))]), &json!([5, null])),
    ] {
        let (sidecar, _) = injected_spec(mesh, json!({"securityContext": of_pod, "containers": containers}));
        let context = &sidecar["securityContext"];
        assert_eq!(json!([context["runAsUser"], context["runAsGroup"]]), *ids, "{of_pod} {containers}");
        assert_eq!(context["runAsNonRoot"], true);
    }
}

#[test]
fn resources_of_the_pod_grow_by_those_of_the_sidecar() {
    // The API server has set the requests from those of the container.
    let resources = json!({
        "limits": {"cpu": "2", "memory": "4Gi", "hugepages-2Mi": "2Mi"},
        "requests": {"cpu": "5m", "memory": "8Mi", "hugepages-2Mi": "2Mi"},
    });
    let (_, spec) = injected_spec("north", json!({"containers": [{"name": "app"}], "resources": resources}));
    assert_eq!(
        spec["resources"],
        json!({
            "limits": {"cpu": "3", "memory": "4352Mi", "hugepages-2Mi": "2Mi"},
            "requests": {"cpu": "25m", "memory": "72Mi", "hugepages-2Mi": "2Mi"},
        })
    );
    let limits = json!({"limits": {"memory": "1Gi"}});
    let (_, spec) = injected_spec("north", json!({"containers": [{"name": "app"}], "resources": limits}));
    assert_eq!(spec["resources"], json!({"limits": {"memory": "1280Mi"}}));
}

#[test]
fn guaranteed_pod_stays_guaranteed() {
    let even = json!({"limits": {"cpu": "1", "memory": "64Mi"}, "requests": {"cpu": "1000m", "memory": "64Mi"}});
    let app = |resources: &Value| json!({"name": "app", "resources": resources});
    let [kept, usual] = [("200m", "256Mi"), ("20m", "64Mi")];
    for (spec, requests) in [
        (json!({"containers": [app(&even)]}), kept),
        (json!({"containers": [app(&json!({"limits": {"cpu": "1", "memory": "64Mi"}}))]}), kept),
        (json!({"containers": [app(&json!({}))], "resources": even}), kept),
        (json!({"containers": [app(&even), app(&json!({}))]}), usual),
        (json!({"containers": [app(&json!({"limits": {"cpu": "1"}}))]}), usual),
        (json!({"containers": [app(&even)], "resources": {"limits": {"cpu": "2"}}}), usual),
    ] {
        let (sidecar, after) = injected_spec("north", spec);
        let resources = &sidecar["resources"];
        assert_eq!(resources["requests"], json!({"cpu": requests.0, "memory": requests.1}), "{after}");
        assert_eq!(resources["requests"] == resources["limits"], requests == kept);
    }
}

#[test]
fn pod_overrides_resources_within_the_limits_of_the_mesh() {
    // The mesh requests 20m and 64Mi, with limits of 1 and 256Mi.
    for (annotations, requests, limits) in [
        (&[("memory-request", "128Mi")][..], ("20m", "128Mi"), ("1", "256Mi")),
        (&[("memory-limit", "32Mi"), ("cpu-limit", "500m")], ("20m", "32Mi"), ("500m", "32Mi")),
        (&[("cpu-request", "1"), ("cpu-limit", "100m")], ("100m", "64Mi"), ("100m", "256Mi")),
    ] {
        let mut pod = pod_requesting("north");
        for (name, value) in annotations {
            pod["metadata"]["annotations"][format!("peat.mesh/{name}")] = (*value).into();
        }
        let after = patched(&pod, &mutate_in(("inland", &[], &[]), &pod));
        let amounts = |(cpu, memory): (&str, &str)| json!({"cpu": cpu, "memory": memory});
        let resources = json!({"requests": amounts(requests), "limits": amounts(limits)});
        assert_eq!(after["spec"]["initContainers"][0]["resources"], resources, "{annotations:?}");
    }
}

#[test]
fn cluster_autoscaler_may_evict_with_the_volumes_of_the_sidecar() {
    const KEY: &str = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes";
    for (own, all) in [(None, "peat-keys,peat-run,peat-data"), (Some("tmp, "), "tmp,peat-keys,peat-run,peat-data")] {
        let mut pod = pod_requesting("harbour");
        if let Some(own) = own {
            pod["metadata"]["annotations"][KEY] = own.into();
        }
        let after = patched(&pod, &mutate_in(("coast", &[], &[]), &pod));
        assert_eq!(after["metadata"]["annotations"][KEY], all);
    }
}

#[test]
fn sidecar_listens_on_ipv6_where_pods_have_it() {
    let (labels, annotations) = (BTreeMap::new(), BTreeMap::new());
    let namespace = NamespaceView { name: "coast", labels: &labels, annotations: &annotations };
    let config = InjectConfig { has_ipv6: true, ..config() };
    let pod = pod(&pod_requesting("harbour"));
    let injection = mutate(&InjectRequest { pod: &pod, namespace, meshes: &meshes(), config: &config });
    let text = json!(injection.patch().unwrap()).to_string();
    assert!(text.contains("\"[::]:11205\""), "{text}");
    assert!(text.contains("\"tcp://127.0.0.1:50051,tcp://[::1]:50051,unix:///run/peat/peat.sock,"), "{text}");
}

#[test]
fn template_hash_changes_with_the_sidecar_only() {
    let index = meshes();
    let hash = |mesh: &str, annotations: &[(&str, &str)], config: &InjectConfig| {
        let mesh = index.find(&NamespacedName::new("inland", mesh)).unwrap().as_ref().unwrap();
        SidecarTemplate::new(mesh, &map(annotations), config).unwrap().hash()
    };
    let base = hash("north", &[], &config());
    assert_eq!(base.len(), 16);
    assert_eq!(base, hash("north", &[("unrelated", "x")], &config()));
    let rotated = InjectConfig { membership_ca: "NEW".into(), membership_url: "https://new:1".into(), ..config() };
    assert_eq!(base, hash("north", &[], &rotated));
    assert_ne!(base, hash("north", &[("peat.mesh/log-level", "debug")], &config()));
    assert_ne!(base, hash("north", &[], &InjectConfig { image: "operator/image:2".into(), ..config() }));
    assert_ne!(base, hash("south", &[], &config()));
}

#[test]
fn mistyped_log_level_gets_a_sidecar_and_a_warning() {
    let mut pod = pod_requesting("harbour");
    pod["metadata"]["annotations"]["peat.mesh/log-level"] = "debgu".into();
    let injection = mutate_in(("coast", &[], &[]), &pod);
    assert!(matches!(injection, Injection::Injected { .. }));
    assert_eq!(injection.warnings(), ["\"debgu\" is no log level, so the Peat sidecar logs at info"]);
}

/// The status of a pod in `namespace`, from its metadata.
fn status_of(namespace: &str, value: &Value, config: &InjectConfig) -> PodStatus {
    let (labels, annotations) = (BTreeMap::new(), BTreeMap::new());
    let namespace = NamespaceView { name: namespace, labels: &labels, annotations: &annotations };
    PodStatus::of(&pod(value).metadata, namespace, &meshes(), config)
}

#[test]
fn pods_are_counted_per_mesh() {
    let injected = patched(&pod_requesting("harbour"), &mutate_in(("coast", &[], &[]), &pod_requesting("harbour")));
    let newer = InjectConfig { image: "operator/image:2".into(), ..config() };
    let mut deleted = injected.clone();
    deleted["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z".into();
    let harbour = NamespacedName::new("coast", "harbour");
    assert_eq!(status_of("coast", &injected, &config()), PodStatus::Injected(harbour.clone()));
    assert_eq!(status_of("coast", &injected, &newer), PodStatus::Outdated(harbour.clone()));
    assert_eq!(status_of("coast", &deleted, &config()), PodStatus::Ignored);
    assert_eq!(status_of("coast", &pod_requesting("false"), &config()), PodStatus::Ignored);

    let mut counts = BTreeMap::new();
    for (namespace, pod, config) in [
        ("coast", &injected, &config()),
        ("coast", &injected, &newer),
        ("coast", &pod_requesting("harbour"), &config()),
        ("city", &pod_requesting("true"), &config()),
        ("city", &pod_requesting("inland/north"), &config()),
    ] {
        status_of(namespace, pod, config).count(&mut counts);
    }
    let of =
        |key: &NamespacedName| (counts[key].matched, counts[key].injected, counts[key].missing, counts[key].outdated);
    assert_eq!(of(&harbour), (3, 2, 1, 1));
    assert_eq!(of(&NamespacedName::new("inland", "north")), (1, 0, 1, 0));
    assert_eq!(counts.len(), 2, "a pod without a single mesh is not counted");
}

#[test]
fn missing_sidecar_is_explained() {
    let message = |pod: &Value| {
        let status = status_of("coast", pod, &config());
        let PodStatus::Missing { reason, message, .. } = status else { panic!("{status:?}") };
        (reason, message)
    };
    let (reason, text) = message(&pod_requesting("harbour"));
    assert_eq!(reason, "restart_needed");
    assert!(text.contains("recreate it"), "{text}");
    let mut failed = pod_requesting("harbour");
    failed["spec"]["volumes"] = json!([{"name": "peat-run"}]);
    let failed = patched(&failed, &mutate_in(("coast", &[], &[]), &failed));
    let (reason, text) = message(&failed);
    assert_eq!(reason, "refused");
    assert!(text.contains("rename it"), "{text}");
}

#[test]
fn pods_that_cannot_run_on_linux_get_no_sidecar() {
    let term = |operator: &str, os: &str| json!({"matchExpressions": [{"key": "kubernetes.io/os", "operator": operator, "values": [os]}]});
    let affinity = |terms: Value| json!({"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}}});
    for (field, value, outcome) in [
        ("nodeSelector", json!({"kubernetes.io/os": "windows"}), "windows"),
        ("nodeSelector", json!({"node.kubernetes.io/windows-build": "10.0.20348"}), "windows"),
        ("nodeSelector", json!({"kubernetes.io/os": "linux"}), "injected"),
        ("affinity", affinity(json!([term("In", "windows"), term("NotIn", "linux")])), "windows"),
        ("affinity", affinity(json!([term("In", "windows"), term("In", "linux")])), "injected"),
        ("affinity", affinity(json!([term("NotIn", "windows")])), "injected"),
    ] {
        let mut pod = pod_requesting("harbour");
        pod["spec"][field] = value;
        assert_eq!(mutate_in(("coast", &[], &[]), &pod).outcome(), outcome, "{pod}");
    }
}

#[test]
fn pod_waits_for_the_first_sync_as_its_annotation_says() {
    let sidecar = |timeout: &str| {
        let mut pod = pod_requesting("harbour");
        pod["metadata"]["annotations"]["peat.mesh/first-sync-timeout"] = json!(timeout);
        patched(&pod, &mutate_in(("coast", &[], &[]), &pod))["spec"]["initContainers"][0].clone()
    };
    let variable = json!({"name": env::FIRST_SYNC_TIMEOUT, "value": "600"});
    assert!(sidecar("10m")["env"].as_array().unwrap().contains(&variable));
    assert_eq!(sidecar("10m")["startupProbe"]["failureThreshold"], 900, "the kubelet waits as long");
    assert!(!sidecar("0s").to_string().contains(env::FIRST_SYNC_TIMEOUT));
    for invalid in ["true", "-1s", "25h"] {
        assert_eq!(sidecar(invalid), Value::Null, "{invalid}");
    }
}

#[test]
fn pod_holds_what_its_mesh_holds_or_a_part_of_that() {
    let held = |(namespace, mesh): (&str, &str), own: Option<&str>| {
        let mut pod = pod_requesting(mesh);
        own.into_iter().for_each(|own| pod["metadata"]["annotations"]["peat.mesh/hold"] = json!(own));
        let injected = patched(&pod, &mutate_in((namespace, &[], &[]), &pod));
        let mut variables = injected["spec"]["initContainers"][0]["env"].as_array()?.iter();
        Some(variables.find(|it| it["name"] == env::HOLD).map_or(Value::Null, |it| it["value"].clone()))
    };
    let (full, site) = (("coast", "harbour"), ("sea", "aurora"));
    assert_eq!(held(full, None), Some(Value::Null));
    assert_eq!(held(full, Some("charts,\n*:aurora\n")), Some(json!("charts,*:aurora")));
    assert_eq!(held(site, None), Some(json!("charts,*:aurora")));
    assert_eq!(held(site, Some("logs:aurora")), Some(json!("logs:aurora")));
    assert_eq!([held(site, Some("logs")), held(full, Some("logs:*"))], [None, None]);
}

#[test]
fn store_volume_of_a_pod_with_a_generated_name_is_ephemeral_and_gets_a_warning() {
    let is_ephemeral = |pod: &Value| {
        let injected = patched(pod, &mutate_in(("coast", &[], &[]), pod));
        let variables = injected["spec"]["initContainers"][0]["env"].as_array().unwrap();
        variables.contains(&json!({"name": env::EPHEMERAL, "value": "true"}))
    };
    let mut pod = pod_requesting("harbour");
    assert!(is_ephemeral(&pod));
    pod["metadata"]["annotations"]["peat.mesh/store-volume"] = json!("peat");
    pod["spec"]["securityContext"] = json!({"fsGroup": 1000});
    pod["spec"]["volumes"] = json!([{"name": "peat", "persistentVolumeClaim": {"claimName": "peat"}}]);
    pod["metadata"]["generateName"] = json!("ferry-");
    assert_eq!(mutate_in(("coast", &[], &[]), &pod).warnings(), [""; 0], "as in a StatefulSet");
    assert!(!is_ephemeral(&pod));
    pod["metadata"]["name"] = Value::Null;
    assert!(is_ephemeral(&pod));
    assert_eq!(mutate_in(("coast", &[], &[]), &pod).warnings(), [GENERATED_NAME]);
}

#[test]
fn store_does_not_count_against_the_disk_limit_of_the_application() {
    let mut pod = pod_requesting("harbour");
    pod["spec"]["containers"][0]["resources"] = json!({"limits": {"ephemeral-storage": "10Mi"}});
    let injected = patched(&pod, &mutate_in(("coast", &[], &[]), &pod));
    assert_eq!(injected["spec"]["initContainers"][0]["resources"]["limits"]["ephemeral-storage"], "1Gi");
}

#[test]
fn disk_budget_of_the_node_follows_a_lower_limit_of_the_namespace() {
    for (most, budget) in [("200Mi", "200Mi"), ("1Gi", "1024Mi"), ("2Gi", "1024Mi")] {
        let mut value = pod_requesting("harbour");
        value["spec"]["containers"][0]["resources"] = json!({"limits": {"ephemeral-storage": "10Mi"}});
        let range = serde_json::from_value(json!({"type": "Container", "max": {"ephemeral-storage": most}})).unwrap();
        let none = BTreeMap::new();
        let namespace = NamespaceView { name: "coast", labels: &none, annotations: &none };
        let request = InjectRequest { pod: &pod(&value), namespace, meshes: &meshes(), config: &config() };
        let injected = patched(&value, &mutate_within(&request, &Limits { ranges: vec![range], ..Limits::default() }));
        let vars = injected["spec"]["initContainers"][0]["env"].as_array().unwrap();
        let found = vars.iter().find(|var| var["name"] == env::DISK_LIMIT).unwrap();
        assert_eq!(found["value"], budget, "{most}");
    }
}

#[test]
fn pods_learn_the_limit_of_their_volume_and_stores_keep_all_files() {
    let of_files = |container: &Container| {
        let vars = container
            .env
            .iter()
            .flatten()
            .filter(|var| var.name.starts_with(env::FILES) || var.name == env::DISK_LIMIT);
        vars.map(|var| var.value.clone().unwrap()).collect::<Vec<_>>().join(" ")
    };
    for (sidecar, pod, store) in [
        ("", "1024Mi", ""),
        ("env: [{name: PEAT_NODE_DISK_LIMIT_BYTES, value: 128Mi}]", "128Mi", "128Mi"),
        ("storage: {sizeLimit: 1.5Gi}, env: [{name: PEAT_NODE_FILES, value: none}]", "none 1536Mi", "none"),
        ("resources: {limits: {ephemeral-storage: 200Mi}}", "200Mi", ""),
        ("env: [{name: PEAT_NODE_FILES, value: wanted}]", "wanted 1024Mi", "all"),
        ("image: earlier, env: [{name: PEAT_NODE_FILES, value: wanted}]", "wanted 1024Mi 512Mi", "all"),
        (
            "env: [{name: PEAT_NODE_FILES, value: all}, {name: PEAT_NODE_FILES_MAX_BYTES, value: 1M}]",
            "all 1M 1024Mi",
            "all",
        ),
    ] {
        let text =
            format!("{{metadata: {{name: a, namespace: b, uid: a-0000-uid}}, spec: {{sidecar: {{{sidecar}}}}}}}");
        let (mesh, config) = (validate(&serde_yaml::from_str(&text).unwrap()).unwrap(), config());
        let sidecar = SidecarTemplate::new(&mesh, &BTreeMap::new(), &config).unwrap().container(&Default::default());
        assert_eq!(
            [of_files(&sidecar), of_files(&SidecarTemplate::for_store(&mesh, &config, 1).unwrap().0)],
            [pod, store]
        );
    }
}

#[test]
fn only_the_stores_of_a_production_site_skip_other_platforms() {
    let own = "sidecar: {env: [{name: PEAT_NODE_IMAGE_PLATFORMS, value: all}]}";
    for (spec, expected) in [
        ("profile: Production, join: {invitationSecretName: hub}".to_owned(), Some("native")),
        (format!("profile: Production, join: {{invitationSecretName: hub}}, {own}"), Some("all")),
        ("profile: Production".to_owned(), None),
        ("join: {invitationSecretName: hub}".to_owned(), None),
    ] {
        let text = format!("{{metadata: {{name: a, namespace: b, uid: a-0000-uid}}, spec: {{{spec}}}}}");
        let (mesh, config) = (validate(&serde_yaml::from_str(&text).unwrap()).unwrap(), config());
        let variables = SidecarTemplate::for_store(&mesh, &config, 1).unwrap().0.env.unwrap();
        let platforms = variables.into_iter().find(|var| var.name == "PEAT_NODE_IMAGE_PLATFORMS");
        assert_eq!(platforms.and_then(|var| var.value).as_deref(), expected, "{spec}");
    }
}

#[test]
fn document_format_reaches_sidecars_and_stores_only_if_it_is_set() {
    for (spec, expected) in [("", None), ("documentFormat: 1", Some("1")), ("documentFormat: 2", Some("2"))] {
        let text = format!("{{metadata: {{name: a, namespace: b, uid: a-0000-uid}}, spec: {{{spec}}}}}");
        let (mesh, config) = (validate(&serde_yaml::from_str(&text).unwrap()).unwrap(), config());
        let sidecar = SidecarTemplate::new(&mesh, &BTreeMap::new(), &config).unwrap().container(&Default::default());
        for container in [sidecar, SidecarTemplate::for_store(&mesh, &config, 1).unwrap().0] {
            let format = container.env.unwrap().into_iter().find(|var| var.name == env::DOCUMENT_FORMAT);
            assert_eq!(format.and_then(|var| var.value).as_deref(), expected, "{spec}");
        }
    }
}
