//! The report of a site follows what its pods do.

use std::collections::BTreeSet;

use k8s_openapi::jiff::Timestamp;
use peat_crds::mesh::status::{UpgradePhase, UpgradeStatus};
use peat_delivery::link::{Facts, Held};
use peat_delivery::{Name, Order, Phase, Release, Report};
use serde_json::{Value, json};

use super::super::appliers::{HELM_RELEASE, Object};
use super::super::pods::LivePod;
use super::super::report::{self, Cluster};
use super::{ANY_TIME, digest, flux};

/// A site that has switched to each of its releases. Release N has the image `web:N`.
struct Site {
    facts: Facts,
    objects: Vec<Object>,
    pods: Vec<Value>,
    refused: BTreeSet<String>,
    upgrade: Option<UpgradeStatus>,
    report: Option<Report>,
    /// In seconds.
    now: u64,
    watched_since: u64,
}

fn held(version: u8) -> Held {
    let artifact = format!("apps/web:{version}@sha256:{}", digest(version));
    let image = Name::parse(&format!("web:{version}"), "").unwrap().fingerprint();
    Held {
        release: Release { id: version.to_string(), lock: digest(version), artifact, ..Release::default() },
        images: [image].into(),
    }
}

fn pod(image: &str, container: &Value) -> Value {
    let mut status = json!({ "name": "a", "image": image, "imageID": "", "ready": false, "restartCount": 0 });
    status.as_object_mut().unwrap().extend(container.as_object().unwrap().clone());
    let ready = json!({ "type": "Ready", "status": if status["ready"] == true { "True" } else { "False" } });
    let owner = json!({ "apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": "1" });
    json!({
        "metadata": { "name": "web", "namespace": "shop", "ownerReferences": [owner] },
        "spec": { "containers": [{ "name": "a", "image": image }] },
        "status": { "phase": "Running", "conditions": [ready], "containerStatuses": [status] },
    })
}

fn ready(image: &str) -> Value {
    pod(image, &json!({ "ready": true }))
}

fn waiting(image: &str, reason: &str) -> Value {
    pod(image, &json!({ "state": { "waiting": { "reason": reason } } }))
}

fn time(second: u64) -> Timestamp {
    Timestamp::from_second(second.cast_signed()).unwrap()
}

impl Site {
    fn new(releases: u8, applied: u8) -> Self {
        let serving = Some(held(releases).release);
        let order = Order { live: serving.clone(), soak: 60, ..Order::default() };
        let mut site = Self {
            facts: Facts { order, serving, held: (1..=releases).map(held).collect(), ..Facts::default() },
            objects: Vec::new(),
            pods: vec![ready(&format!("docker.io/library/web:{applied}"))],
            refused: BTreeSet::new(),
            upgrade: None,
            report: None,
            now: 1000,
            watched_since: 0,
        };
        site.objects = flux(&held(applied).release.artifact, "True");
        site.objects[1].1["status"]["inventory"] = json!({ "entries": [{ "id": "shop_web_apps_Deployment" }] });
        site
    }

    /// Returns the state in a table.
    fn run(&mut self, seconds: u64) -> String {
        let pods = self.pods.iter().filter_map(|pod| LivePod::of(&serde_json::from_value(pod.clone()).unwrap()));
        let pods = Vec::from_iter(pods);
        for _ in 0..seconds {
            self.now += 1;
            let cluster = Cluster {
                objects: Ok(&self.objects),
                pods: &Vec::from_iter(&pods),
                refused: &self.refused,
                consent: &ANY_TIME,
                watched_for: self.now - self.watched_since,
                upgrade: self.upgrade.as_ref(),
            };
            self.report = report::next(&self.facts, self.report.as_ref(), cluster, time(self.now))
                .0
                .or_else(|| self.report.take());
        }
        report::row(self.report()).state
    }

    fn report(&self) -> &Report {
        self.report.as_ref().unwrap()
    }

    /// The pod has crashed now, and runs again.
    fn crash(&mut self) {
        let end = json!({ "exitCode": 1, "finishedAt": time(self.now).to_string() });
        self.pods = vec![pod("web:1", &json!({ "ready": true, "lastState": { "terminated": end } }))];
    }

    fn in_use(&self) -> String {
        Vec::from_iter(self.report().in_use.iter().cloned()).join(" ")
    }
}

#[test]
fn pod_of_another_delivery_with_the_same_namespace_and_image_does_not_count() {
    for (has_inventory, is_own) in [(true, false), (false, false), (true, true)] {
        let mut site = Site::new(1, 1);
        let mut crashing = waiting("web:1", "CrashLoopBackOff");
        crashing["metadata"]["ownerReferences"][0]["name"] = "web-a-646b6958fc".into();
        crashing["metadata"]["labels"] = json!({ "app.kubernetes.io/instance": if has_inventory { "" } else { "a" } });
        site.pods.push(crashing);
        let metadata = json!({ "namespace": "shop", "name": "a", "annotations": { "peat.mesh/release": "1" } });
        let entries = Vec::from_iter(has_inventory.then(|| json!({ "id": "shop_web-a_apps_Deployment" })));
        let release = json!({ "metadata": metadata, "status": { "inventory": { "entries": entries } } });
        site.objects.push(Object(HELM_RELEASE, release));
        if is_own {
            site.objects[1].1["status"]["inventory"]["entries"][0]["id"] =
                "shop_a_helm.toolkit.fluxcd.io_HelmRelease".into();
        }
        assert_eq!(site.run(70), if is_own { "Failed" } else { "Ready" });
    }
}

#[test]
fn soak_needs_pods_that_stay_ready_while_the_operator_watches() {
    let mut site = Site::new(1, 1);
    assert_eq!(site.run(50), "Soaking");
    site.crash();
    assert_eq!((site.run(50).as_str(), site.report().message.as_str()), ("Soaking", "pod shop/web has crashed"));
    site.watched_since = site.now;
    assert_eq!((site.run(50).as_str(), &site.report().last_ready), ("Soaking", &None));
    assert_eq!((site.run(15).as_str(), site.report().last_ready.as_deref()), ("Ready", Some("1")));
    site.pods.push(waiting("web:1", "ContainerCreating"));
    site.pods.push(waiting("other:1", "CrashLoopBackOff"));
    assert_eq!(site.run(5), "Ready", "a new pod, or that of another release, is no fault");
}

#[test]
fn crash_loop_fails_a_release_that_flux_calls_ready_until_it_has_ended() {
    let mut site = Site::new(1, 1);
    site.run(25);
    site.pods = vec![waiting("web:1", "CrashLoopBackOff")];
    assert_eq!(site.run(35), "Soaking");
    assert_eq!(
        (site.run(1).as_str(), site.report().message.as_str()),
        ("Failed", "pod shop/web is in CrashLoopBackOff")
    );
    site.crash();
    assert_eq!([site.run(100), site.run(30), site.run(60)], ["Failed", "Soaking", "Ready"]);
}

#[test]
fn release_that_is_never_applied_or_never_ready_fails_at_its_deadline() {
    let mut unready = Site::new(1, 1);
    unready.pods = vec![waiting("web:1", "CreateContainerConfigError")];
    for (mut site, state, cause) in [(Site::new(2, 1), "Applying", "not fetched"), (unready, "Soaking", "ConfigError")]
    {
        site.facts.order.deadline = Some(300);
        assert_eq!([site.run(290), site.run(80), site.run(600)], [state, "Failed", "Failed"]);
        let message = &site.report().message;
        assert!(message.contains("progressDeadline") && message.contains(cause), "{message}");
    }
}

#[test]
fn deadline_of_a_correction_begins_when_flux_has_given_up_the_broken_release() {
    let queued = || {
        let mut site = Site::new(2, 1);
        site.facts.order.deadline = Some(300);
        site.objects = flux(&held(1).release.artifact, "Unknown");
        site.objects[0] = flux(&held(2).release.artifact, "Unknown").remove(0);
        assert_eq!(site.run(320), "Applying");
        site
    };
    let mut site = queued();
    site.objects = flux(&held(2).release.artifact, "Unknown");
    assert_eq!([site.run(290), site.run(20)], ["Applying", "Failed"]);

    let mut stuck = queued();
    assert_eq!(stuck.run(290), "Failed");
    assert!(stuck.report().message.contains("busy with the previous release"));
}

#[test]
fn refused_image_is_named_and_fails_the_release_if_a_workload_cannot_start() {
    let mut site = Site::new(1, 1);
    site.refused = ["acme/helper:1".to_owned(), "unused:1".to_owned()].into();
    site.pods.push(ready("docker.io/acme/helper:1"));
    assert_eq!(
        (site.run(70).as_str(), &site.report().refused),
        ("Ready", &["docker.io/acme/helper:1".to_owned()].into())
    );
    assert_eq!(report::condition([site.report()].into_iter()).reason, "ImageRefused");
    site.pods[1] = waiting("acme/helper:1", "ImagePullBackOff");
    assert_eq!(site.run(1), "Failed");
    site.pods[1]["metadata"]["ownerReferences"] = Value::Null;
    assert_eq!(site.run(70), "Ready", "a pod that a person has started halts no rollout");
}

#[test]
fn pod_that_a_correction_replaces_does_not_fail_it() {
    let mut site = Site::new(2, 1);
    site.facts.order.soak = 0;
    site.refused = ["helper:1".to_owned()].into();
    site.pods = vec![waiting("helper:1", "ImagePullBackOff"), waiting("web:2", "CrashLoopBackOff")];
    assert_eq!(site.run(100), "Applying");
    site.objects = Site::new(2, 2).objects;
    assert_eq!(site.run(30), "Soaking");
    site.pods = vec![ready("web:2")];
    assert_eq!(site.run(1), "Ready");
}

#[test]
fn releases_stay_in_use_while_flux_or_a_pod_has_them_also_after_a_withdrawal() {
    let mut site = Site::new(4, 2);
    site.objects.iter_mut().for_each(|object| object.1["spec"]["suspend"] = true.into());
    site.pods = vec![ready("web:1")];
    site.pods[0]["metadata"]["namespace"] = "elsewhere".into();
    assert_eq!(site.run(1), "Staged");
    assert_eq!((site.report().applied.as_deref(), site.in_use().as_str()), (Some("2"), "1 2"));

    site.facts.order = Order { withdrawn: true, generation: 1, ..Order::default() };
    site.facts.serving = None;
    site.pods[0]["status"]["phase"] = "Succeeded".into();
    site.run(100);
    assert_eq!(site.in_use(), "1 2", "one look frees nothing");
    site.run(30);
    assert_eq!((site.report().phase, site.in_use().as_str()), (Phase::Withdrawn, "2"));
    site.objects.clear();
    site.run(130);
    assert_eq!((site.in_use().as_str(), site.report().message.as_str()), ("", ""));
}

#[test]
fn release_with_a_new_image_for_the_stores_is_ready_only_when_they_are_back() {
    let mut site = Site::new(1, 1);
    let upgrade = |image: &str, phase| Some(UpgradeStatus { image: image.into(), phase, message: "why".into() });
    site.upgrade = upgrade("other:1", UpgradePhase::Reverted);
    assert_eq!(site.run(70), "Ready");
    site.upgrade = upgrade("web:1", UpgradePhase::Trial);
    assert_eq!(site.run(300), "Soaking");
    site.upgrade = upgrade("web:1", UpgradePhase::Reverted);
    assert_eq!((site.run(1).as_str(), site.report().message.as_str()), ("Failed", "why"));
    site.upgrade = None;
    assert_eq!(site.run(70), "Ready");
}

#[test]
fn release_that_has_lost_its_pods_says_so_unless_they_were_meant_to_end() {
    for (policy, expected) in [("Always", report::NO_PODS), ("Never", "")] {
        let mut site = Site::new(1, 1);
        site.pods[0]["spec"]["restartPolicy"] = policy.into();
        site.run(70);
        site.pods.clear();
        site.run(15);
        assert_eq!(site.report().message, expected);
    }
}
