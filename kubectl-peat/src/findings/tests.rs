//! Plants one fault at a time into a healthy cluster.

use std::path::Path;

use k8s_openapi::api::core::v1::Pod;
use peat_operator_core::inject::{InjectRequest, mutate};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::*;

/// The reason that is found, its object, and the changes that cause it.
type Fault = (&'static str, &'static str, Vec<(&'static str, Value)>);

/// An hour after the objects of the healthy cluster were created.
pub(crate) const NOW: &str = "2026-01-01T01:00:00Z";
const BEFORE: &str = "2026-01-01T00:55:00Z";

pub(crate) fn healthy() -> Value {
    let mut yaml: serde_yaml::Value = serde_yaml::from_str(include_str!("healthy.yaml")).unwrap();
    yaml.apply_merge().unwrap();
    let mut cluster = serde_json::to_value(yaml).unwrap();
    cluster["definitions"] = serde_json::to_value(peat_crds::all()).unwrap();
    let objects = parse(&cluster);
    let (meshes, config) = (objects.mesh_index(), objects.inject_config());
    let pod: &Pod = &objects.pods[0];
    let namespace = objects.namespace("harbour");
    let injection = mutate(&InjectRequest { pod, namespace, meshes: &meshes, config: &config });
    json_patch::patch(&mut cluster["pods"][0], injection.patch().unwrap()).unwrap();
    cluster
}

pub(crate) fn parse(cluster: &Value) -> Objects {
    fn field<T: DeserializeOwned>(cluster: &Value, name: &str) -> Vec<T> {
        serde_json::from_value(cluster[name].clone()).unwrap_or_else(|error| panic!("{name}: {error}"))
    }
    Objects {
        definitions: field(cluster, "definitions"),
        webhooks: field(cluster, "webhooks"),
        operators: field(cluster, "operators"),
        operator_pods: field(cluster, "operator_pods"),
        endpoint_slices: field(cluster, "endpoint_slices"),
        namespaces: field(cluster, "namespaces"),
        meshes: field(cluster, "meshes"),
        peers: field(cluster, "peers"),
        deliveries: field(cluster, "deliveries"),
        pods: field(cluster, "pods"),
        deployments: field(cluster, "deployments"),
        stateful_sets: field(cluster, "stateful_sets"),
        daemon_sets: field(cluster, "daemon_sets"),
        replica_sets: field(cluster, "replica_sets"),
        jobs: field(cluster, "jobs"),
        config_maps: field(cluster, "config_maps"),
        quotas: field(cluster, "quotas"),
        network_policies: field(cluster, "network_policies"),
        events: field(cluster, "events"),
        ..Objects::default()
    }
}

/// Sets the element at a JSON pointer; `-` adds to a list, and null removes.
pub(crate) fn set(cluster: &mut Value, pointer: &str, value: Value) {
    let (parent, key) = pointer.rsplit_once('/').unwrap();
    match cluster.pointer_mut(parent).unwrap_or_else(|| panic!("{parent} does not exist")) {
        Value::Array(items) if key == "-" => items.push(value),
        Value::Array(items) if value.is_null() => drop(items.remove(key.parse().unwrap())),
        Value::Array(items) => items[key.parse::<usize>().unwrap()] = value,
        Value::Object(fields) if value.is_null() => drop(fields.remove(&key.replace("~1", "/")).unwrap()),
        Value::Object(fields) => drop(fields.insert(key.replace("~1", "/"), value)),
        other => panic!("{parent} is {other}"),
    }
}

fn find_at(cluster: &Value, now: &str) -> Vec<Finding> {
    find(&parse(cluster), now.parse().unwrap())
}

/// A pod without a sidecar.
fn pod(namespace: &str, request: &str) -> Value {
    json!({"metadata": {"name": "tug", "namespace": namespace, "annotations": {"peat.mesh/inject": request}}})
}

fn waiting(reason: &str) -> Value {
    json!({"waiting": {"reason": reason, "message": "back-off"}})
}

fn condition(kind: &str, reason: &str) -> Value {
    json!({"type": kind, "status": "False", "reason": reason, "message": "as said", "lastTransitionTime": BEFORE})
}

fn refusal(message: &str) -> Value {
    json!({
        "metadata": {}, "reason": "FailedCreate", "lastTimestamp": BEFORE, "message": message,
        "involvedObject": {"kind": "ReplicaSet", "namespace": "harbour", "name": "ferry-1", "uid": "rs"},
    })
}

fn failed_mount() -> Value {
    let pod = json!({"uid": healthy()["pods"][0]["metadata"]["uid"]});
    json!({"metadata": {}, "reason": "FailedMount", "count": 3, "message": "secret push not found", "involvedObject": pod})
}

fn zarf() -> Value {
    json!({"metadata": {"name": "zarf"}, "webhooks": [{"name": "agent-pod.zarf.dev"}]})
}

#[test]
pub(crate) fn healthy_cluster_has_no_findings() {
    let mut cluster = healthy();
    assert_eq!(find_at(&cluster, NOW), Vec::<Finding>::new());
    set(&mut cluster, "/webhooks/-", zarf());
    assert_eq!(find_at(&cluster, NOW), Vec::<Finding>::new(), "Zarf's webhook runs after ours");
}

#[test]
fn every_planted_fault_is_found_and_explained() {
    let not_joined = || ("/peers/0/status", Value::Null);
    let authority = |reason: &str| ("/meshes/0/status/conditions/1", condition("AuthorityReady", reason));
    let schema = "/definitions/0/spec/versions/0/schema/openAPIV3Schema/properties/spec/properties/paused";
    let sidecar = "/pods/0/status/initContainerStatuses/0/state";
    let killed = json!({"terminated": {"exitCode": 137, "reason": "OOMKilled"}});
    let out_of_memory = ("/pods/0/status/initContainerStatuses/0/lastState", killed);
    let policy = json!({"metadata": {"name": "closed", "namespace": "harbour"}, "spec": {"policyTypes": ["Egress"],
        "egress": [{"ports": [{"port": 53, "protocol": "UDP"}]}, {"to": [{"podSelector": {}}]}]}});
    let no_ingress = json!({"metadata": {"name": "deny", "namespace": "harbour"}, "spec": {"policyTypes": ["Ingress"],
        "ingress": [{"ports": [{"port": 11204}]}]}});
    let quota = json!({"metadata": {"name": "objects", "namespace": "harbour"},
        "status": {"hard": {"configmaps": "1"}, "used": {"configmaps": "1"}}});
    let no_pods = || ("/replica_sets/0/status/replicas", json!(0));
    let unmet = |kind: &str| ("/meshes/0/status/conditions/-", condition(kind, "Cause"));
    let mut degraded = condition("Durable", "Degraded");
    degraded["status"] = json!("True");
    let outdated = || {
        let hash = ("/pods/0/metadata/annotations/peat.mesh~1injected", json!("old"));
        vec![hash, ("/meshes/0/status/pods/outdated", json!(1))]
    };
    let never_started = || {
        [outdated(), vec![(sidecar, waiting("ImagePullBackOff")), ("/pods/0/status/phase", json!("Pending"))]].concat()
    };
    let owned_by = |kind: &str| {
        let owner = json!({"apiVersion": "v1", "kind": kind, "name": "a", "uid": "a", "controller": true});
        vec![("/pods/0/metadata/ownerReferences", json!([owner]))]
    };
    let in_manifest = ("/replica_sets/0/spec/template/metadata/labels", json!({"peat.mesh/mesh-uid": "mesh-uid"}));
    let store =
        json!([{"name": "store", "mountPath": "/var/lib/peat", "subPathExpr": "peat-data-$(PEAT_NODE_POD_NAME)"}]);
    let claim = json!({"name": "store", "persistentVolumeClaim": {"claimName": "store"}});
    let halted = json!({"metadata": {"name": "web"}, "spec": {"meshRef": {"name": "coast"}, "artifact": "web", "sites": {}},
        "status": {"conditions": [condition("Ready", "Halted"), condition("Stalled", "Halted")]}});
    let mut waiting_delivery = halted.clone();
    waiting_delivery["status"]["conditions"] =
        json!([condition("Ready", "Waiting"), condition("Reconciling", "Waiting")]);
    let faults: Vec<Fault> = vec![
        ("DeliveryStalled", "Waiting: as said", vec![("/deliveries/-", waiting_delivery)]),
        ("DefinitionMissing", "peatpeers.peat.mesh", vec![("/definitions/1", Value::Null)]),
        ("DeliveryStalled", "Halted: as said", vec![("/deliveries/-", halted)]),
        ("DefinitionOutdated", "no field spec.paused", vec![(schema, Value::Null)]),
        ("WebhookAfterZarf", "zone", vec![("/webhooks/0/metadata/name", json!("zone")), ("/webhooks/-", zarf())]),
        ("OperatorMissing", "helm install", vec![("/operators/0", Value::Null)]),
        ("OperatorNotReady", "0 of 1 pods", vec![("/operators/0/status/readyReplicas", json!(0))]),
        ("OperatorNotReady", "kubectl scale", vec![("/operators/0/spec/replicas", json!(0))]),
        (
            "OperatorImage",
            "operator:1",
            vec![("/operator_pods/0/status/containerStatuses/0/state", waiting("ErrImagePull"))],
        ),
        (
            "OperatorImage",
            "of the sidecar",
            vec![("/operators/0/spec/template/spec/containers/0/image", json!("registry/peat-node:1"))],
        ),
        ("WebhookMissing", "install the chart again", vec![("/webhooks/0", Value::Null)]),
        ("WebhookWithoutCA", "no caBundle", vec![("/webhooks/0/webhooks/0/clientConfig/caBundle", Value::Null)]),
        ("WebhookWithoutEndpoints", "peat-operator-webhook", vec![("/endpoint_slices/0/endpoints", json!([]))]),
        (
            "MembershipWithoutEndpoints",
            "peat-operator-membership",
            vec![("/endpoint_slices/1/endpoints/0/conditions/ready", json!(false))],
        ),
        (
            "MeshNotAccepted",
            "as said",
            vec![("/meshes/0/status/conditions/0", condition("Accepted", "InvalidSelector"))],
        ),
        ("AuthorityLost", "backup", vec![authority("AuthorityLost")]),
        ("AuthorityPending", "wait", vec![authority("AuthorityPending")]),
        ("AuthorityFailed", "log", vec![authority("AuthorityFailed")]),
        ("MeshPaused", "spec.paused", vec![("/meshes/0/spec/paused", json!(true))]),
        (
            "MeshWithoutOperator",
            "install",
            vec![("/meshes/0/status/conditions", json!([condition("Ready", "NoOperator")]))],
        ),
        ("MeshIgnored", "has not looked", vec![("/meshes/0/status", Value::Null)]),
        ("NoSidecar", "recreate it", vec![("/pods/-", pod("harbour", "coast"))]),
        ("UnknownMesh", "harbour/cost does not exist", vec![("/pods/-", pod("harbour", "cost"))]),
        ("NamespaceNotAdmitted", "allowedNamespaces", vec![("/pods/-", pod("fleet", "harbour/coast"))]),
        ("AmbiguousMesh", "north or south", vec![("/pods/-", pod("twins", "true"))]),
        ("NamespaceExcluded", "kube-system", vec![("/pods/-", pod("kube-system", "harbour/coast"))]),
        ("AnnotationMisplaced", "template", vec![("/deployments/0/spec/template/metadata/annotations", Value::Null)]),
        ("NamespaceLabel", "enabled", vec![("/namespaces/0/metadata/labels/peat.mesh~1inject", json!("true"))]),
        ("PodsNotCreated", "start the operator", vec![no_pods(), ("/events/-", refusal("pod.inject.peat.mesh"))]),
        ("PodsNotCreated", "securityContext", vec![no_pods(), ("/events/-", refusal("violates PodSecurity"))]),
        ("PodsNotCreated", "exceeded quota", vec![no_pods(), ("/events/-", refusal("exceeded quota"))]),
        ("SeveralOperators", "uninstall", vec![("/webhooks/-", healthy()["webhooks"][0].clone())]),
        ("NotDurable", "last pod", vec![("/peers/1", Value::Null)]),
        ("NotDurable", "as said", vec![("/peers/1", Value::Null), unmet("Durable")]),
        ("StoreDegraded", "as said", vec![("/meshes/0/status/conditions/-", degraded)]),
        ("MeshCondition", "OfTomorrow is False (Cause): as said", vec![unmet("OfTomorrow")]),
        ("MeshCondition", "PodsJoined", vec![unmet("PodsJoined")]),
        ("ConfigMapMissing", "log", vec![("/config_maps/0", Value::Null)]),
        ("ConfigMapMissing", "harbour/objects", vec![("/config_maps/0", Value::Null), ("/quotas/-", quota)]),
        (
            "StoreVolumeWithoutEffect",
            "StatefulSet",
            vec![("/pods/0/spec/initContainers/0/volumeMounts", store), ("/pods/0/spec/volumes/-", claim)],
        ),
        ("NetworkPolicy", "ingress at 11204/UDP", vec![("/network_policies/-", no_ingress)]),
        ("SidecarImage", "sidecar.image", vec![(sidecar, waiting("ImagePullBackOff"))]),
        ("SidecarCrashing", "kubectl logs", vec![(sidecar, waiting("CrashLoopBackOff"))]),
        ("SidecarCrashing", "raise its memory limit", vec![(sidecar, waiting("CrashLoopBackOff")), out_of_memory]),
        ("SidecarOutdated", "rollout restart", outdated()),
        ("SidecarOutdated", "kubectl peat inject", [outdated(), vec![in_manifest]].concat()),
        ("SidecarOutdated", "delete the pod, so that", [never_started(), owned_by("ReplicaSet")].concat()),
        ("SidecarOutdated", "backoffLimit", [never_started(), owned_by("Job")].concat()),
        ("SidecarOutdated", "and create it again", never_started()),
        ("PodNotScheduled", "not scheduled", vec![not_joined(), ("/pods/0/spec/nodeName", Value::Null)]),
        (
            "VolumeNotMounted",
            "secret push not found",
            vec![not_joined(), (sidecar, waiting("ContainerCreating")), ("/events/-", failed_mount())],
        ),
        ("PeerNotRegistered", "two minutes", vec![not_joined()]),
        (
            "WaitingForInitialSync",
            "firstSyncTimeout",
            vec![
                ("/pods/0/status/initContainerStatuses/0/state", json!({"running": {"startedAt": BEFORE}})),
                ("/pods/0/status/initContainerStatuses/0/started", json!(false)),
            ],
        ),
        (
            "PodWritesRefused",
            "doc refused",
            vec![(
                "/peers/0/status/conditions",
                json!([{"type": "WritesAccepted", "status": "False", "reason": "Refused", "message": "it has writes", "lastTransitionTime": BEFORE}]),
            )],
        ),
        ("DnsPolicy", "ClusterFirst", vec![not_joined(), ("/pods/0/spec/dnsPolicy", json!("Default"))]),
        ("DnsPolicy", "WithHostNet", vec![not_joined(), ("/pods/0/spec/hostNetwork", json!(true))]),
        ("NetworkPolicy", "closed", vec![not_joined(), ("/network_policies/-", policy)]),
        (
            "ExternalPeerNotReady",
            "NoAddress: as said",
            vec![("/peers/1/status/conditions/0", condition("Ready", "NoAddress"))],
        ),
    ];
    for (reason, words, changes) in faults {
        let mut cluster = healthy();
        changes.into_iter().for_each(|(pointer, value)| set(&mut cluster, pointer, value));
        let findings = find_at(&cluster, NOW);
        assert_eq!(findings.iter().map(|finding| finding.reason).collect::<Vec<_>>(), [reason], "{findings:?}");
        assert!(format!("{:?}", findings[0]).contains(words), "{words}: {findings:?}");
        assert_is_explained(&findings[0]);
    }
}

#[test]
fn new_objects_get_time_and_resolved_faults_are_no_findings() {
    let mut cluster = healthy();
    set(&mut cluster, "/peers/0/status", Value::Null);
    assert_eq!(find_at(&cluster, "2026-01-01T00:01:00Z"), Vec::<Finding>::new());

    let mut cluster = healthy();
    let allowed = json!({"metadata": {"namespace": "harbour"}, "spec": {"policyTypes": ["Egress"], "egress": [
        {"to": [{"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "peat-system"}}}],
         "ports": [{"port": 8000, "endPort": 9000}]}]}});
    set(&mut cluster, "/peers/0/status", Value::Null);
    set(&mut cluster, "/network_policies/-", allowed);
    assert_eq!(find_at(&cluster, NOW)[0].reason, "PeerNotRegistered", "the policy allows the operator");
}

#[test]
fn refusals_count_only_while_a_controller_lacks_pods_with_sidecars() {
    let mut cluster = healthy();
    set(&mut cluster, "/events/-", refusal("exceeded quota"));
    assert_eq!(find_at(&cluster, NOW), Vec::<Finding>::new());
    set(&mut cluster, "/replica_sets/0/status/replicas", json!(0));
    set(&mut cluster, "/replica_sets/0/spec/template/metadata/annotations", Value::Null);
    assert_eq!(find_at(&cluster, NOW), Vec::<Finding>::new());
}

#[test]
fn namespaces_of_a_mesh_need_a_link_in_one_direction() {
    let mut cluster = healthy();
    let mut tug = cluster["pods"][0].clone();
    tug["metadata"]["namespace"] = json!("fleet");
    set(&mut cluster, "/pods/-", tug);
    let is_found = |cluster: &Value| find_at(cluster, NOW).iter().any(|finding| finding.reason == "NetworkPolicy");
    for (namespace, is_cut) in [("harbour", false), ("fleet", true)] {
        let own_only =
            json!({"metadata": {"namespace": namespace}, "spec": {"ingress": [{"from": [{"podSelector": {}}]}]}});
        set(&mut cluster, "/network_policies/-", own_only);
        assert_eq!(is_found(&cluster), is_cut, "{namespace}");
    }
    let port = json!({"ports": [{"port": 11204, "protocol": "UDP"}]});
    set(&mut cluster, "/network_policies/0/spec/ingress/-", port);
    assert!(!is_found(&cluster));
}

#[test]
fn api_is_reached_at_the_port_of_the_sidecar() {
    let pod = parse(&healthy()).pods.remove(0);
    let with = |listen: &str| {
        let text = serde_json::to_string(&pod).unwrap().replace("tcp://127.0.0.1:50051,", listen);
        crate::objects::api_port(&serde_json::from_str(&text).unwrap())
    };
    assert_eq!([with("tcp://127.0.0.1:6000,"), with("tcp://[::1]:7000,"), with("")], [Some(6000), Some(7000), None]);
}

#[test]
fn pods_with_the_same_fault_share_a_finding() {
    let mut cluster = healthy();
    set(&mut cluster, "/pods/-", pod("harbour", "cost"));
    set(&mut cluster, "/pods/-", pod("harbour", "cost"));
    let findings = find_at(&cluster, NOW);
    assert_eq!((findings.len(), findings[0].objects.len()), (1, 2));
}

#[test]
fn pod_whose_mesh_is_gone_is_not_said_to_lack_its_sidecar() {
    let mut cluster = healthy();
    set(&mut cluster, "/meshes/0", Value::Null);
    let found = find_at(&cluster, NOW);
    let finding = found.iter().find(|finding| finding.reason == "UnknownMesh").unwrap();
    assert_eq!(finding.problem, "its sidecar cannot join the mesh that it requests");
}

#[test]
fn pods_of_a_mesh_that_was_created_again_are_in_it() {
    let mut cluster = healthy();
    set(&mut cluster, "/meshes/0/metadata/uid", json!("second"));
    assert_eq!(find(&parse(&cluster), NOW.parse().unwrap()), Vec::<Finding>::new());
}

#[test]
fn nothing_is_missing_that_the_user_may_not_read() {
    let unreadable = ["definitions", "webhooks", "operators", "endpoint_slices", "meshes"];
    let mut objects = Objects {
        pods: vec![serde_json::from_value(pod("harbour", "elsewhere/coast")).unwrap()],
        unreadable: unreadable.into(),
        ..Objects::default()
    };
    assert_eq!(find(&objects, NOW.parse().unwrap()), Vec::<Finding>::new());
    objects.pods[0].metadata.annotations.get_or_insert_default().insert("peat.mesh/status".into(), "as said".into());
    assert_eq!(find(&objects, NOW.parse().unwrap())[0].hint, "as said", "the webhook could read it");
}

#[test]
fn mesh_reports_a_webhook_that_the_user_may_not_read() {
    let mut cluster = healthy();
    set(&mut cluster, "/meshes/0/status/conditions/2", condition("InjectionReady", "WebhookFailed"));
    let mut objects = parse(&cluster);
    objects.unreadable.insert("webhooks");
    assert_eq!(find(&objects, NOW.parse().unwrap())[0].reason, "InjectionNotReady");
}

#[test]
fn site_is_reported_when_it_is_long_silent_or_its_certificate_ends() {
    let reasons = |connected: &str, now: &str| {
        let mut cluster = healthy();
        let condition = |kind, status| json!({"type": kind, "status": status, "reason": "Any", "message": "", "lastTransitionTime": BEFORE});
        let site = json!({
            "metadata": {"name": "aurora", "namespace": "harbour"},
            "spec": {"type": "Site", "meshRef": {"namespace": "harbour", "name": "coast"}, "site": {"key": "ab"}},
            "status": {
                "conditions": [condition("Ready", "True"), condition("Connected", connected)],
                "site": {"key": "ab", "certificateNotAfter": "2026-06-01T00:00:00Z"},
                "connection": {"gateway": "store", "lastSeen": BEFORE, "roundTripMilliseconds": 1, "backlog": 0},
            },
        });
        set(&mut cluster, "/peers/-", site);
        assert_eq!(unconfirmed_writes(&parse(&cluster), now.parse().unwrap()).len(), 1, "only the site knows");
        let found = sites::find(&parse(&cluster), now.parse().unwrap());
        found.into_iter().map(|finding| finding.reason).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(reasons("False", NOW), "");
    assert_eq!(reasons("False", "2026-01-03T00:00:00Z"), "SiteSilent");
    assert_eq!(reasons("False", "2026-05-10T00:00:00Z"), "SiteCertificateEnding");
    assert_eq!(reasons("True", "2026-05-10T00:00:00Z"), "");
}

#[test]
fn site_is_reported_for_the_worst_fault_of_its_health_and_if_it_never_connects() {
    let reasons = |health: Value, now: &str| {
        let mut cluster = healthy();
        let mut site = json!({
            "metadata": {"name": "aurora", "namespace": "harbour"},
            "spec": {"type": "Site", "meshRef": {"namespace": "harbour", "name": "coast"}, "site": {"key": "ab"}},
            "status": {
                "conditions": [{"type": "Ready", "status": "True", "reason": "Any", "message": "", "lastTransitionTime": BEFORE}],
                "site": {"key": "ab", "certificateNotAfter": "2026-06-01T00:00:00Z"},
                "health": {"version": "1", "disk": "Normal", "memory": "Normal", "damaged": false},
            },
        });
        site["status"]["health"].as_object_mut().unwrap().extend(health.as_object().unwrap().clone());
        set(&mut cluster, "/peers/-", site);
        let found = sites::find(&parse(&cluster), now.parse().unwrap());
        found.iter().for_each(assert_is_explained);
        found.into_iter().map(|finding| finding.reason).collect::<Vec<_>>().join(" ")
    };
    let unsent = |reason| json!({"documents": 2, "reason": reason});
    assert_eq!(reasons(json!({"unsent": unsent("InTransit")}), NOW), "");
    assert_eq!(reasons(json!({"unsent": unsent("RefusedByPolicy"), "disk": "NearlyFull"}), NOW), "SiteWritesBlocked");
    assert_eq!(reasons(json!({"damaged": true, "memory": "Full"}), NOW), "SiteDamaged");
    assert_eq!(reasons(json!({"memory": "NearlyFull"}), NOW), "SiteNearlyFull");
    assert_eq!(reasons(json!({}), "2026-01-03T00:00:00Z"), "SiteNeverConnected");
}

/// The remark about document formats after these changes of a cluster without external peers.
fn format_remark(changes: &[(&str, Value)]) -> String {
    let mut cluster = healthy();
    set(&mut cluster, "/peers/1", Value::Null);
    for (pointer, value) in changes {
        set(&mut cluster, pointer, value.clone());
    }
    let remarks = document_formats(&parse(&cluster));
    remarks.iter().for_each(assert_is_explained);
    remarks.iter().map(|remark| format!("{}: {}", remark.problem, remark.hint)).collect()
}

/// A site with a certificate. `health`: its last report.
fn site_with(kind: &str, is_connected: bool, health: Value) -> (&'static str, Value) {
    let mut connected = condition("Connected", "Any");
    connected["status"] = json!(if is_connected { "True" } else { "False" });
    let site = json!({
        "metadata": {"name": "aurora", "namespace": "harbour"},
        "spec": {"type": "Site", "meshRef": {"namespace": "harbour", "name": "coast"}, "site": {"type": kind}},
        "status": {
            "conditions": [connected],
            "site": {"key": "ab", "certificateNotAfter": "2026-06-01T00:00:00Z"},
            "connection": {"gateway": "a", "lastSeen": BEFORE, "roundTripMilliseconds": 1, "backlog": 0},
            "health": health,
        },
    });
    ("/peers/-", site)
}

#[test]
fn document_format_2_is_offered_only_if_every_node_has_reported_that_it_knows_it() {
    let health = |format: Option<i32>| json!({"version": "1", "disk": "Normal", "memory": "Normal", "damaged": false, "documentFormat": format});
    let mut waits = condition("DocumentFormat1", "Format2Off");
    waits["status"] = json!("True");
    let off = ("/peers/0/status/conditions", json!([waits]));
    let on = ("/meshes/0/spec/documentFormat", json!(2));
    let upgraded = site_with("Machine", true, health(Some(1)));
    assert_eq!(format_remark(&[]), "", "a new mesh");
    assert_eq!(format_remark(&[off.clone(), on.clone()]), "");
    assert!(format_remark(&[off.clone(), upgraded.clone()]).contains("you can set spec.documentFormat: 2"));
    assert!(format_remark(&[on, upgraded]).contains("off at these sites, which may lack such documents: aurora"));
    for (change, doubt) in [
        (site_with("Machine", false, health(Some(1))), "site aurora (offline)"),
        (site_with("Machine", true, health(None)), "site aurora (an earlier release"),
        (site_with("Machine", true, Value::Null), "site aurora (an earlier release"),
        (site_with("Cluster", true, health(Some(1))), "run check there"),
        (("/peers/-", healthy()["peers"][0].clone()), "pod harbour/ferry (an earlier release"),
        (("/peers/-", healthy()["peers"][1].clone()), "external peer buoy"),
        (("/meshes/0/spec/join", json!({"invitationSecretName": "hub"})), "run check at the hub"),
    ] {
        let remark = format_remark(&[off.clone(), change]);
        assert!(remark.contains(doubt) && !remark.contains("you can set"), "{doubt}: {remark}");
    }
}

#[test]
fn hub_with_sites_is_reported_when_it_is_no_longer_exposed() {
    let mut cluster = healthy();
    let spec = json!({"type": "Site", "meshRef": {"namespace": "harbour", "name": "coast"}, "site": {"key": "ab"}});
    set(&mut cluster, "/peers/-", json!({"metadata": {"name": "aurora", "namespace": "harbour"}, "spec": spec}));
    set(
        &mut cluster,
        "/meshes/0/status/hub",
        json!(peat_crds::mesh::federation::HubStatus { addresses: vec!["a:1".into()], ..Default::default() }),
    );
    let is_reported =
        |cluster: &_| sites::find(&parse(cluster), NOW.parse().unwrap()).iter().any(|it| it.reason == "HubNotExposed");
    assert!(is_reported(&cluster));
    set(&mut cluster, "/meshes/0/spec/expose", json!({}));
    assert!(!is_reported(&cluster));
}

#[test]
fn blocked_writes_of_a_site_are_a_finding_and_waiting_or_unknown_ones_a_remark() {
    let check = |state: Option<(&str, &str, &str)>| {
        let mut cluster = healthy();
        set(&mut cluster, "/meshes/0/spec/join", json!({"invitationSecretName": "invitation"}));
        if let Some((status, reason, oldest)) = state {
            let mut writes = condition("HubStoresWrites", reason);
            writes["status"] = json!(status);
            set(&mut cluster, "/meshes/0/status/conditions/-", writes);
            let count = json!({"documents": 1, "oldest": oldest, "pod": "ferry", "reportedAt": NOW});
            set(&mut cluster, "/meshes/0/status/notAtHub", count);
        }
        let reasons: Vec<_> = find_at(&cluster, NOW).into_iter().map(|finding| finding.reason).collect();
        (reasons.join(" "), unconfirmed_writes(&parse(&cluster), NOW.parse().unwrap()).len())
    };
    assert_eq!(check(Some(("True", "InTransit", BEFORE))), (String::new(), 0));
    assert_eq!(check(Some(("False", "PeerDiskFull", BEFORE))), ("WritesNotAtHub".into(), 0));
    let late = ("True", "InTransit", "2026-01-01T00:00:00Z");
    for state in [None, Some(late), Some(("False", "Offline", BEFORE)), Some(("Unknown", "NotReported", BEFORE))] {
        assert_eq!(check(state), (String::new(), 1), "{state:?}");
    }
}

#[test]
fn each_unsafe_setting_is_one_finding_for_production() {
    let site = |site: Value| {
        let spec = json!({"type": "Site", "meshRef": {"namespace": "harbour", "name": "coast"}, "site": site});
        ("/peers/-", json!({"metadata": {"name": "aurora", "namespace": "harbour"}, "spec": spec}))
    };
    let cluster_site = || site(json!({"type": "Cluster", "read": ["charts"]}));
    let no_profile = || ("/meshes/0/spec/profile", Value::Null);
    let exposed = |expose| ("/meshes/0/spec/expose", expose);
    for (reasons, changes) in [
        ("", vec![cluster_site(), exposed(json!({"type": "NodePort", "port": 31204}))]),
        ("SingleOperator", vec![("/operators/0/spec/replicas", json!(1))]),
        ("NoProfile", vec![no_profile()]),
        ("NoProfile SiteUnrestricted", vec![no_profile(), cluster_site()]),
        ("SingleStore", vec![("/meshes/0/spec/persistence", json!({"replicas": 1}))]),
        ("NoInitialSync", vec![("/meshes/0/spec/sidecar", json!({"firstSyncTimeout": "0s"}))]),
        ("ImagePinned", vec![exposed(json!({})), ("/meshes/0/spec/sidecar", json!({"image": "peat-node:0"}))]),
        ("BackupLacksRevocation", backed_up("aaaaaaaa")),
        ("", backed_up("aaaaaaaa,bbbbbbbb")),
        ("NoDefaultPodRights", vec![("/meshes/0/spec/podRights", json!([{"namespace": "harbour"}]))]),
        ("", vec![("/meshes/0/spec/podRights", json!([{"namespace": "harbour"}, {"namespace": "*"}]))]),
        ("PodRightsUnused", vec![("/meshes/0/spec/podRights", json!([{"namespace": "harbor"}, {"namespace": "*"}]))]),
        ("PortsNotFixed", vec![exposed(json!({"type": "NodePort"}))]),
        ("", vec![site(json!({"type": "Machine"}))]),
        ("SiteWritesAll", vec![site(json!({"type": "Cluster", "write": ["*"]}))]),
        ("SiteWritesAll", vec![cluster_site(), ("/meshes/0/spec/sites", json!({"shared": ["*"]}))]),
    ] {
        let mut cluster = healthy();
        cluster["meshes"].as_array_mut().unwrap().truncate(1);
        let safe = [("/meshes/0/spec/profile", json!("Production")), ("/operators/0/spec/replicas", json!(2))];
        safe.into_iter().chain(changes).for_each(|(pointer, value)| set(&mut cluster, pointer, value));
        let findings = find_for_production(&parse(&cluster));
        assert_eq!(findings.iter().map(|finding| finding.reason).collect::<Vec<_>>().join(" "), reasons);
        findings.iter().for_each(assert_is_explained);
    }
}

fn assert_is_explained(Finding { reason, docs, .. }: &Finding) {
    let (page, anchor) = docs.split_once('#').unwrap();
    let has_section = read(page).lines().any(|line| line.to_lowercase() == format!("### {anchor}"));
    assert!(has_section, "{page} has no section for {reason}");
}

fn read(page: &str) -> String {
    std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(page)).unwrap()
}

/// A hub with two revoked keys, whose last backup has these.
fn backed_up(keys: &str) -> Vec<(&'static str, serde_json::Value)> {
    let annotations = json!({"peat.mesh/last-backup": "2026-01-01T00:00:00Z", "peat.mesh/last-backup-revoked": keys});
    let sites = json!({"revoked": ["a".repeat(64), "b".repeat(64)]});
    vec![("/meshes/0/metadata/annotations", annotations), ("/meshes/0/spec/sites", sites)]
}

#[test]
fn backup_of_a_hub_from_before_a_rotation_is_found() {
    let is_found = |key_in_backup: Option<&str>| {
        let mut cluster = healthy();
        let certificate =
            |digit: &str, end: &str| json!({"subject": "", "publicKey": digit.repeat(64), "notAfter": end});
        let certificates = [certificate("a", "2036-01-01T00:00:00Z"), certificate("b", "2042-01-01T00:00:00Z")];
        set(&mut cluster, "/meshes/0/status/authority", json!({"certificates": certificates}));
        set(&mut cluster, "/meshes/0/status/hub", json!(peat_crds::mesh::federation::HubStatus::default()));
        let annotations = key_in_backup.map_or_else(|| json!({}), |key| json!({"peat.mesh/last-backup-key": key}));
        set(&mut cluster, "/meshes/0/metadata/annotations", annotations);
        find_at(&cluster, NOW).iter().any(|finding| finding.reason == "BackupLacksKey")
    };
    assert_eq!([Some("aaaaaaaa"), Some("bbbbbbbb"), None].map(is_found), [true, false, false]);
}

#[test]
fn policy_that_closes_a_gateway_or_the_way_to_the_hub_is_found() {
    let hints = |cluster: &Value| {
        let found = find_at(cluster, NOW).into_iter().filter(|finding| finding.reason == "NetworkPolicy");
        format!("{:?}", Vec::from_iter(found))
    };
    let mut cluster = healthy();
    set(&mut cluster, "/pods/0/metadata/labels/peat.mesh~1store", json!("peat-store-coast"));
    set(&mut cluster, "/meshes/0/spec/persistence", json!({}));
    set(&mut cluster, "/meshes/0/spec/expose", json!({}));
    set(&mut cluster, "/meshes/0/status/hubAddresses", json!(["192.0.2.7:31204", "hub.example:31205"]));
    set(&mut cluster, "/meshes/0/status/conditions/-", condition("HubConnected", "Unreachable"));
    let pods = json!([{"namespaceSelector": {}}]);
    let spec = json!({"ingress": [{"from": pods}], "egress": [{"to": pods}]});
    set(&mut cluster, "/network_policies/-", json!({"metadata": {"namespace": "harbour"}, "spec": spec}));
    assert!(hints(&cluster).contains("this gateway") && hints(&cluster).contains("31204/UDP or 31205/UDP"));

    let rule = |cidr| json!({"to": [{"ipBlock": {"cidr": cidr}}], "ports": [{"port": 31204, "protocol": "UDP"}]});
    set(&mut cluster, "/network_policies/0/spec/ingress/-", json!({"ports": [{"port": 11204, "protocol": "UDP"}]}));
    set(&mut cluster, "/network_policies/0/spec/egress/-", rule("10.0.0.0/8"));
    assert!(!hints(&cluster).contains("this gateway") && hints(&cluster).contains("its hub"));
    set(&mut cluster, "/network_policies/0/spec/egress/-", rule("192.0.2.0/24"));
    assert_eq!(hints(&cluster), "[]");
}
