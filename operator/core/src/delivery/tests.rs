use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::jiff::Timestamp;
use peat_crds::delivery::PeatDeliveryStatus;
use peat_delivery::link::{Facts, Resolved};
use peat_delivery::{Consent, Name, Order, Phase, Report};
use serde_json::{Value, json};

use super::appliers::{self, KINDS, Object};
use super::report::{self, Cluster};
use super::rollout::{Site, Step};
use super::spec::{Delivery, Labels, site_labels};

mod changes;
mod running;

static NO_REFUSALS: BTreeSet<String> = BTreeSet::new();
static ANY_TIME: Consent = Consent { hold: false, windows: Vec::new(), approved: BTreeMap::new() };

fn without_pods(objects: &[Object]) -> Cluster<'_> {
    Cluster {
        objects: Ok(objects),
        pods: &[],
        refused: &NO_REFUSALS,
        consent: &ANY_TIME,
        watched_for: u64::MAX,
        upgrade: None,
    }
}

fn digest(version: u8) -> String {
    hex::encode([version; 32])
}

/// A hub, and sites that switch as soon as they have an order.
struct World {
    spec: Value,
    status: PeatDeliveryStatus,
    /// Each with its name, order and report, and whether it is connected.
    sites: Vec<(String, Option<Order>, Option<Report>, bool)>,
    /// The sites whose crews hold updates.
    holding: Vec<&'static str>,
    /// In seconds.
    now: u64,
    is_restored: bool,
    /// `metadata.generation`.
    generation: Option<i64>,
}

impl World {
    fn new(sites: usize) -> Self {
        let spec =
            json!({ "meshRef": { "name": "coast" }, "sites": {}, "waves": [{ "count": 1 }, { "share": "50%" }] });
        let sites = (0..sites).map(|index| (format!("s{index}"), None, None, true)).collect();
        Self {
            spec,
            status: PeatDeliveryStatus::default(),
            sites,
            holding: Vec::new(),
            now: 1_800_000_000,
            is_restored: false,
            generation: None,
        }
    }

    fn delivery(&self) -> Delivery {
        let mut delivery = Delivery::parse("web", &serde_json::from_value(self.spec.clone()).unwrap(), "").unwrap();
        delivery.is_restored = self.is_restored;
        delivery.generation = self.generation;
        delivery
    }

    fn deliver(&mut self, version: u8) {
        self.spec["artifact"] = format!("apps/web:{version}").into();
        self.generation = Some(self.generation.unwrap_or_default() + 1);
        let resolved = Resolved { lock: digest(version), digests: vec![digest(version)], size: 1 };
        self.delivery().resolved(&mut self.status, resolved);
    }

    /// Returns the reason of the condition Ready.
    fn plan(&mut self) -> &'static str {
        let step = self.step();
        self.delivery().verdict(&mut self.status, &step, None).0
    }

    /// Advances the rollout, and gives the sites their orders.
    fn step(&mut self) -> Step {
        let now = self.now;
        let delivery = self.delivery();
        let labels = Vec::from_iter(self.sites.iter().map(|site| site_labels(&site.0, &Labels::new())));
        let sites = self.sites.iter().zip(&labels).map(|((name, order, report, is_connected), labels)| {
            let last_seen = if *is_connected { now } else { 0 };
            Site { name, labels, last_seen, order: order.as_ref(), report: report.as_ref() }
        });
        let step = delivery.advance(&mut self.status, &Vec::from_iter(sites), now * 1000);
        self.status.observed_generation = self.generation;
        for order in &step.orders {
            self.sites.iter_mut().find(|site| site.0 == order.site).unwrap().1 = Some(order.clone());
        }
        step
    }

    /// Runs for two hours. `bad`: the version that fails.
    fn run(&mut self, bad: u8) -> &'static str {
        self.run_for(120, bad)
    }

    fn run_for(&mut self, minutes: usize, bad: u8) -> &'static str {
        for _ in 0..minutes {
            self.now += 60;
            self.plan();
            for (name, order, old, _) in self.sites.iter_mut().filter(|site| site.3) {
                let Some(order) = order.clone() else { continue };
                // It goes on with an order that the hub has lost.
                if old.as_ref().is_some_and(|old| old.decision > order.decision) {
                    continue;
                }
                let consent = Consent { hold: self.holding.contains(&name.as_str()), ..Consent::default() };
                let serving = order.live.clone().filter(|_| !consent.hold).or_else(|| old.as_ref()?.serving.clone());
                let revision = serving.as_ref().map(|it| it.artifact.clone()).unwrap_or_default();
                let objects = flux(&revision, if revision.ends_with(&digest(bad)) { "False" } else { "True" });
                let facts = Facts { order, serving, is_staged: true, ..Facts::default() };
                let now = Timestamp::from_second(self.now.cast_signed()).unwrap();
                *old = report::next(&facts, old.as_ref(), Cluster { consent: &consent, ..without_pods(&objects) }, now)
                    .0
                    .or_else(|| old.take());
            }
        }
        self.plan()
    }

    /// The version that each site serves.
    fn serving(&self) -> String {
        let version = |report: &Option<Report>| report.as_ref()?.serving.as_ref()?.id.chars().next();
        self.sites.iter().map(|(_, _, report, _)| version(report).unwrap_or('-')).collect()
    }
}

/// A source and a Kustomization that have tried this revision.
fn flux(revision: &str, ready: &str) -> Vec<Object> {
    let metadata = json!({ "namespace": "flux-system", "name": "web", "generation": 1 });
    let spec = json!({ "url": "oci://registry:5000/apps/web", "ref": { "tag": "current" } });
    let source = json!({ "metadata": metadata, "spec": spec, "status": { "artifact": { "revision": revision } } });
    let ready = json!({ "type": "Ready", "status": ready, "observedGeneration": 1, "message": "health check failed" });
    let status = json!({ "lastAttemptedRevision": revision, "lastAppliedRevision": revision, "conditions": [ready] });
    let spec = json!({ "sourceRef": { "kind": "OCIRepository", "name": "web" }, "wait": true });
    vec![Object(KINDS[0], source), Object(KINDS[1], json!({ "metadata": metadata, "spec": spec, "status": status }))]
}

#[test]
fn broken_canary_halts_the_rollout_and_a_rollback_has_no_waves() {
    let mut world = World::new(5);
    world.sites[0].3 = false;
    world.deliver(1);
    assert_eq!((world.run(2), world.serving().as_str()), ("Complete", "-1111"));
    world.deliver(2);
    assert_eq!((world.run(2), world.serving().as_str()), ("Halted", "-2111"));
    let reason = world.status.rollout.as_ref().unwrap().halted.as_deref();
    assert_eq!(reason, Some("s1: Kustomization flux-system/web: health check failed"));
    // A site that returns meanwhile gets the release that has passed.
    world.sites[0].3 = true;
    assert_eq!((world.run(2), world.serving().as_str()), ("Halted", "12111"));

    let earlier = world.status.rollback_target().unwrap().clone();
    world.spec["artifact"] = earlier.names[0].clone().into();
    assert_eq!(world.delivery().request(&world.status).1.base, Some(earlier.lock.clone()));
    world.delivery().resolved(&mut world.status, Resolved { lock: earlier.lock, ..Resolved::default() });
    world.plan();
    assert!(world.sites.iter().all(|site| site.1.as_ref().unwrap().live.as_ref().unwrap().id == earlier.id));
    assert_eq!((world.run(2), world.serving().as_str()), ("Complete", "11111"));
}

#[test]
fn halt_lasts_until_a_retry_and_a_pause_holds_back_only_the_switch() {
    let mut world = World::new(3);
    world.deliver(1);
    assert_eq!((world.run(1), world.serving().as_str()), ("Halted", "1--"));
    assert_eq!(world.run(0), "Halted");
    (world.spec["retry"], world.spec["paused"]) = (1.into(), true.into());
    assert_eq!((world.run(0), world.serving().as_str()), ("Paused", "1--"));
    assert_eq!(world.sites[2].2.as_ref().unwrap().phase, Phase::Staged);
    world.spec["paused"] = false.into();
    assert_eq!((world.run(0), world.serving().as_str()), ("Complete", "111"));
    assert_eq!(world.run(1), "Degraded");
}

#[test]
fn hub_that_has_lost_its_state_outranks_later_orders_and_takes_nothing_back() {
    let mut world = World::new(3);
    world.deliver(1);
    world.run(0);
    let backup: Vec<_> = world.sites.iter().map(|site| site.1.clone()).collect();
    world.deliver(2);
    world.run(0);
    let known = world.sites[0].1.as_ref().unwrap().generation;
    world.sites.iter_mut().zip(backup).for_each(|(site, order)| site.1 = order);
    (world.status, world.now) = (PeatDeliveryStatus::default(), world.now - 86_400);
    world.deliver(2);
    world.plan();
    for order in world.sites.iter().map(|site| site.1.as_ref().unwrap()) {
        assert!(order.generation > known && order.live.iter().all(|live| live.id.starts_with('2')), "{order:?}");
    }
    assert_eq!((world.run(0), world.serving().as_str()), ("Complete", "222"));
}

#[test]
fn site_that_holds_updates_blocks_no_wave_and_follows_when_its_crew_lets_it() {
    let mut world = World::new(3);
    world.deliver(1);
    world.run(0);
    world.holding = vec!["s0", "s1", "s2"];
    world.deliver(2);
    assert_eq!((world.run(0), world.serving().as_str()), ("Waiting", "111"));
    world.holding = vec!["s0"];
    assert_eq!((world.run(0), world.serving().as_str()), ("Complete", "122"));
    assert_eq!(world.status.sites.as_deref(), Some("2/3"));
    world.holding.clear();
    assert_eq!((world.run(0), world.serving().as_str()), ("Complete", "222"));
}

#[test]
fn site_that_was_away_takes_each_mandatory_release_in_turn_and_a_new_site_none() {
    let mut world = World::new(3);
    world.sites[2].3 = false;
    let newcomer = world.sites.pop().unwrap();
    world.deliver(1);
    world.run(0);
    world.sites[0].3 = false;
    for (version, mandatory) in [(2, &["apps/web:2"][..]), (3, &["apps/web:2", "apps/web:3"])] {
        world.spec["mandatory"] = json!(mandatory);
        world.deliver(version);
        assert_eq!(world.run(0), "Complete");
    }
    for version in 4..7 {
        world.deliver(version);
        world.run(0);
    }
    world.sites.push(newcomer);
    world.sites.iter_mut().for_each(|site| site.3 = true);
    assert_eq!((world.run(2), world.serving().as_str()), ("Degraded", "266"));
    assert_eq!((world.run(3), world.serving().as_str()), ("Degraded", "366"));
    assert_eq!((world.run(0), world.serving().as_str()), ("Complete", "666"));

    // An edit of the list sends no site back.
    for (mandatory, verdict) in [("apps/web:3", "Complete"), ("apps/web:2", "Invalid"), ("apps/web:5", "Invalid")] {
        world.spec["mandatory"] = json!([mandatory]);
        assert_eq!((world.run(0), world.serving().as_str()), (verdict, "666"));
    }
}

#[test]
fn no_site_gets_a_later_release_while_a_mandatory_one_has_not_passed_its_waves() {
    let mut world = World::new(3);
    world.deliver(1);
    world.run(0);
    world.spec["mandatory"] = json!(["apps/web:2"]);
    world.deliver(2);
    assert_eq!((world.run(2), world.serving().as_str()), ("Halted", "211"));
    world.deliver(3);
    assert_eq!((world.run(2), world.serving().as_str()), ("Invalid", "211"));
    world.spec["mandatory"] = json!(["apps/web:3"]);
    assert_eq!((world.run(2), world.serving().as_str()), ("Complete", "333"));
}

#[test]
fn order_outranks_that_of_an_earlier_delivery_from_a_clock_that_was_ahead() {
    let mut world = World::new(1);
    world.deliver(1);
    world.plan();
    let generation = |world: &World| world.sites[0].1.as_ref().unwrap().generation;
    let ahead = generation(&world) * 2;
    world.sites[0].2 = Some(Report { outranked_by: Some(ahead), ..Report::default() });
    world.plan();
    let raised = generation(&world);
    world.plan();
    assert!(raised > ahead && generation(&world) == raised);
}

#[test]
fn short_timeout_of_a_carried_kustomization_is_no_failure() {
    let artifact = Name::parse(&format!("peat.mesh/releases/web:1@sha256:{}", digest(1)), "").unwrap();
    let phase = |message: &str| {
        let mut objects = flux(&format!("sha256:{}", digest(1)), "False");
        objects[0].1["spec"]["url"] = format!("oci://registry:5000/{}", artifact.repository).into();
        let kustomization = &mut objects[1].1;
        (kustomization["metadata"]["name"], kustomization["spec"]["path"]) = ("peat.mesh.web".into(), "./1".into());
        kustomization["status"]["conditions"][0]["message"] = message.into();
        appliers::read(&objects, &artifact, false, Timestamp::UNIX_EPOCH).phase
    };
    assert_eq!(["timeout waiting for: [Job/a]", "failed early"].map(phase), [Phase::Applying, Phase::Failed]);
}

#[test]
fn release_is_not_ready_until_helm_has_applied_it_after_a_suspension() {
    let artifact = Name::parse(&format!("peat.mesh/releases/web:1@sha256:{}", digest(1)), "").unwrap();
    let phase = |is_suspended: bool, status: serde_json::Value| {
        let mut objects = flux(&format!("sha256:{}", digest(1)), "True");
        objects[0].1["spec"]["url"] = format!("oci://registry:5000/{}", artifact.repository).into();
        let kustomization = &mut objects[1].1;
        kustomization["metadata"]["name"] = "peat.mesh.web".into();
        kustomization["spec"]["path"] = "./1".into();
        kustomization["status"]["inventory"] =
            json!({ "entries": [{ "id": "a_b_helm.toolkit.fluxcd.io_HelmRelease" }] });
        let release = json!({ "metadata": { "namespace": "a", "name": "b", "generation": 2 }, "spec": { "suspend": is_suspended }, "status": status });
        objects.push(Object(KINDS[2], release));
        appliers::read(&objects, &artifact, false, Timestamp::UNIX_EPOCH).phase
    };
    let status = |generation: u8, released: &str, stalled: &str| {
        let conditions = json!([{ "type": "Released", "status": released }, { "type": "Stalled", "status": stalled }]);
        json!({ "observedGeneration": generation, "conditions": conditions })
    };
    assert_eq!(phase(true, status(1, "True", "False")), Phase::Staged);
    assert_eq!(phase(false, status(1, "True", "False")), Phase::Applying);
    assert_eq!(phase(false, status(2, "False", "True")), Phase::Failed);
    assert_eq!(phase(false, status(2, "True", "False")), Phase::Ready);
}

#[test]
fn lasting_refusal_of_helm_is_a_failure_whatever_its_words() {
    let artifact = Name::parse(&format!("peat.mesh/releases/web:1@sha256:{}", digest(1)), "").unwrap();
    let phase = |age: i64, generation: u8| {
        let mut objects = flux(&format!("sha256:{}", digest(1)), "False");
        objects[0].1["spec"]["url"] = format!("oci://registry:5000/{}", artifact.repository).into();
        let kustomization = &mut objects[1].1;
        kustomization["metadata"]["name"] = "peat.mesh.web".into();
        kustomization["spec"]["path"] = "./1".into();
        kustomization["status"]["conditions"][0]["reason"] = "HealthCheckFailed".into();
        kustomization["status"]["inventory"] =
            json!({ "entries": [{ "id": "a_b_helm.toolkit.fluxcd.io_HelmRelease" }] });
        let refusal = |kind| {
            json!({
                "type": kind, "status": "False", "message": "no matches for kind", "observedGeneration": 1,
                "lastTransitionTime": Timestamp::UNIX_EPOCH.to_string(),
            })
        };
        let metadata = json!({ "namespace": "a", "name": "b", "generation": generation });
        let status = json!({ "conditions": [refusal("Ready"), refusal("Released")] });
        objects.push(Object(KINDS[2], json!({ "metadata": metadata, "status": status })));
        appliers::read(&objects, &artifact, false, Timestamp::from_second(age).unwrap()).phase
    };
    // The last one is about the values from before a correction.
    assert_eq!([phase(59, 1), phase(60, 1), phase(60, 2)], [Phase::Applying, Phase::Failed, Phase::Applying]);
}

#[test]
fn only_a_status_about_the_served_digest_counts() {
    let [old, ours] = [1, 2].map(|version| format!("sha256:{}", digest(version)));
    let (artifact, now) =
        (Name::parse(&format!("apps/web@{ours}"), "").unwrap(), Timestamp::from_second(3600).unwrap());
    let read = |objects: &[Object], is_new| {
        let outcome = appliers::read(objects, &artifact, is_new, now);
        (outcome.phase, Vec::from_iter(outcome.wake.iter().map(|(object, _)| object.0.name)).join(" "))
    };
    assert_eq!(read(&[], false).0, Phase::Staged);
    assert_eq!(read(&flux(&old, "True"), false), (Phase::Applying, "OCIRepository".into()));
    assert_eq!(read(&[flux(&ours, "").remove(0), flux(&old, "False").remove(1)], false).0, Phase::Applying);
    assert_eq!(read(&flux(&ours, "False"), true), (Phase::Applying, "Kustomization".into()));
    let mut asked = flux(&ours, "False");
    asked[1].1["metadata"]["annotations"] = json!({ "reconcile.fluxcd.io/requestedAt": "now" });
    assert_eq!(read(&asked, false).0, Phase::Applying);

    for (reason, since, expected) in [
        ("VerificationError", "00:59:59", Phase::Failed),
        ("OCIArtifactPullFailed", "00:59:59", Phase::Applying),
        ("OCIArtifactPullFailed", "00:58:00", Phase::Failed),
    ] {
        let (mut objects, since) = (flux(&old, "True"), format!("1970-01-01T{since}Z"));
        let ready = json!({ "type": "Ready", "status": "False", "reason": reason, "lastTransitionTime": since });
        objects[0].1["status"]["conditions"] = json!([ready]);
        assert_eq!(read(&objects, false).0, expected, "{reason} since {since}");
    }
    for (revision, sync, health, operation, expected) in [
        (&old, "Synced", "Healthy", "Succeeded", Phase::Applying),
        (&old, "OutOfSync", "Degraded", "Failed", Phase::Applying),
        (&ours, "Synced", "Progressing", "Succeeded", Phase::Applying),
        (&ours, "Synced", "Degraded", "Succeeded", Phase::Failed),
        (&ours, "OutOfSync", "Healthy", "Failed", Phase::Failed),
        (&ours, "Synced", "Healthy", "Failed", Phase::Failed),
        (&ours, "Synced", "Healthy", "Succeeded", Phase::Ready),
    ] {
        let source = json!({ "repoURL": "oci://registry:5000/apps/web", "targetRevision": "current" });
        let status = json!({
            "sync": { "status": sync, "revisions": ["main", revision] }, "health": { "status": health },
            "resources": [{ "kind": "Deployment" }],
            "operationState": { "phase": operation, "syncResult": { "revisions": ["main", revision] } },
        });
        let spec = json!({ "sources": [{}, source], "syncPolicy": { "automated": {} } });
        let mut application = [Object(KINDS[3], json!({ "spec": spec, "status": status }))];
        assert_eq!(read(&application, false).0, expected, "{status}");
        application[0].1["status"]["resources"] = Value::Null;
        assert_ne!(read(&application, false).0, Phase::Ready, "it has applied nothing");
    }
}

#[test]
fn progress_is_reported_rarely() {
    let next = Some(peat_delivery::Release { id: "1".into(), ..Default::default() });
    let (mut old, mut count) = (None, 0);
    // An hour at 9.6 kbit/s.
    for second in 0..3600 {
        let order = Order { next: next.clone(), ..Order::default() };
        let facts = Facts { order, missing: 1200 * (3600 - second), ..Facts::default() };
        let new = report::next(
            &facts,
            old.as_ref(),
            without_pods(&[]),
            Timestamp::from_second(second.cast_signed()).unwrap(),
        )
        .0;
        count += usize::from(new.is_some());
        old = new.or(old);
    }
    assert!((10..20).contains(&count), "{count}");
}

#[test]
fn pause_takes_back_the_order_of_a_site_that_is_offline() {
    for waves in [json!([]), json!([{ "count": 1 }])] {
        let mut world = World::new(2);
        world.spec["waves"] = waves;
        world.deliver(1);
        world.run(0);
        world.deliver(2);
        assert_eq!(world.plan(), "Rolling");
        world.sites[1].3 = false;
        world.run(0);
        world.spec["paused"] = true.into();
        world.plan();
        world.sites[1].3 = true;
        assert_eq!((world.run(0), world.serving().as_str()), ("Paused", "21"));
        world.spec["paused"] = false.into();
        assert_eq!((world.run(0), world.serving().as_str()), ("Complete", "22"));
    }
}

#[test]
fn shared_artifacts_conflict_and_tags_with_two_images_are_named() {
    let release = |name: &str, artifact: &str, sites: Value, redis: u8| {
        let spec =
            json!({ "meshRef": { "name": "coast" }, "artifact": artifact, "include": ["redis:7"], "sites": sites });
        let (delivery, mut status) =
            (Delivery::parse(name, &serde_json::from_value(spec).unwrap(), "").unwrap(), PeatDeliveryStatus::default());
        delivery.resolved(&mut status, Resolved { digests: vec![digest(0), digest(redis)], ..Resolved::default() });
        (delivery, status)
    };
    let (web, mut status) = release("web", "apps/web:1", json!({}), 1);
    let sites = [&Labels::new()];
    let conflict = |artifact, selector| web.conflict(&release("old", artifact, selector, 1).0, &sites);
    assert!(conflict("apps/web:2", json!({})).unwrap().1.contains("old"));
    assert_eq!(conflict("apps/db:1", json!({})), None);
    assert_eq!(conflict("apps/web:2", json!({ "matchLabels": { "a": "b" } })), None);

    let [same, other] = [1, 2].map(|redis| release("db", "apps/db:1", json!({}), redis));
    assert_eq!(web.warning(&status, &[(&same.0, &same.1)], &sites), None);
    assert!(web.warning(&status, &[(&other.0, &other.1)], &sites).unwrap().contains("delivery db has another redis:7"));
    status.history.extend(other.1.release);
    assert!(web.warning(&status, &[], &sites).unwrap().contains("redis:7 has moved"));
}

#[test]
fn edit_that_ends_a_pause_and_names_another_release_switches_no_site_to_the_paused_one() {
    let mut world = World::new(2);
    world.deliver(1);
    world.run(0);
    world.spec["paused"] = true.into();
    world.deliver(2);
    world.run(0);
    (world.spec["paused"], world.spec["artifact"]) = (false.into(), "apps/web:3".into());
    assert_eq!((world.run(0), world.serving().as_str()), ("Resolving", "11"));
    world.deliver(3);
    assert_eq!((world.run(0), world.serving().as_str()), ("Complete", "33"));
}
