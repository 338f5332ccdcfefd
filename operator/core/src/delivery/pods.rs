//! What the pods of a site say about a release. Flux looks at them only once in an interval, and for a chart never again.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{ContainerStatus, Pod};
use peat_crds::mesh::status::{UpgradePhase, UpgradeStatus};
use peat_delivery::Name;

use super::appliers::{Object, items};

/// By convention, a chart puts the name of its Helm release there.
const INSTANCE: &str = "app.kubernetes.io/instance";

/// A pod that runs, or is about to.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LivePod {
    /// Its namespace.
    pub namespace: String,
    name: String,
    /// Those of its containers and image volumes.
    images: BTreeSet<String>,
    /// The [fingerprint](Name::fingerprint) of each, and its first part with the fingerprint of the rest.
    fingerprints: Vec<(u32, Option<(String, u32)>)>,
    /// Its workload, as an inventory of Flux names it. None for one that a person has started by hand.
    workload: Option<String>,
    /// The value of its label [`INSTANCE`].
    instance: Option<String>,
    /// False for one that is meant to end, such as that of a Job.
    is_lasting: bool,
    /// Why it is not ready. None if it is.
    obstacle: Option<String>,
    is_in_crash_loop: bool,
    /// The images whose pull has failed.
    unpulled: BTreeSet<String>,
    /// When a container last ended with an error, in seconds.
    crashed_at: Option<u64>,
}

/// The state of the pods of one release.
#[derive(Debug, Default)]
pub(super) struct Health {
    /// Names a pod that keeps crashing, or whose image the site lacks.
    pub(super) fault: Option<String>,
    /// The images that the registry has refused. A Kubernetes node may have fetched them from elsewhere.
    pub(super) refused: BTreeSet<String>,
    /// Whether it has a pod that is meant to keep running.
    pub(super) has_workload: bool,
    /// Whether the stores are on their way to an image of the release.
    pub(super) is_upgrading: bool,
    not_ready: Option<String>,
    last_crash: Option<(u64, String)>,
}

impl LivePod {
    /// None if it has ended, or is being deleted.
    pub fn of(pod: &Pod) -> Option<Self> {
        let spec = pod.spec.as_ref()?;
        let status = pod.status.clone().unwrap_or_default();
        if pod.metadata.deletion_timestamp.is_some() || matches!(status.phase.as_deref(), Some("Succeeded" | "Failed"))
        {
            return None;
        }
        let containers = || spec.init_containers.iter().flatten().chain(&spec.containers);
        let of_volumes = spec.volumes.iter().flatten().filter_map(|volume| volume.image.as_ref()?.reference.clone());
        let mut live = Self {
            namespace: pod.metadata.namespace.clone()?,
            name: pod.metadata.name.clone()?,
            images: containers().filter_map(|container| container.image.clone()).chain(of_volumes).collect(),
            workload: workload(pod),
            instance: pod.metadata.labels.as_ref().and_then(|labels| labels.get(INSTANCE)).cloned(),
            is_lasting: spec.restart_policy.as_deref().is_none_or(|policy| policy == "Always"),
            ..Self::default()
        };
        let fingerprint = |image: &str| Some(Name::parse(image, "").ok()?.fingerprint());
        for image in &live.images {
            let below_host = image.split_once('/').and_then(|(host, rest)| Some((host.to_owned(), fingerprint(rest)?)));
            live.fingerprints.extend(fingerprint(image).map(|whole| (whole, below_host)));
        }
        let mut obstacle = status.phase.as_deref().unwrap_or("Pending");
        for container in status.init_container_statuses.iter().chain(&status.container_statuses).flatten() {
            live.crashed_at = live.crashed_at.max(crashed_at(container));
            let waiting = container.state.as_ref().and_then(|state| state.waiting.as_ref()?.reason.as_deref());
            match waiting {
                None | Some("PodInitializing") => continue,
                Some("CrashLoopBackOff") => live.is_in_crash_loop = true,
                Some("ErrImagePull" | "ImagePullBackOff") => {
                    live.unpulled
                        .extend(containers().find(|it| it.name == container.name).and_then(|it| it.image.clone()));
                }
                Some(_) => {}
            }
            obstacle = waiting.unwrap_or(obstacle);
        }
        let is_ready = status.conditions.iter().flatten().any(|it| it.type_ == "Ready" && it.status == "True");
        live.obstacle = (!is_ready).then(|| obstacle.to_owned());
        Some(live)
    }

    /// Whether it is known to be of this HelmRelease. Flux lists the objects of one only since its version 2.8.
    pub(super) fn is_of(&self, release: &Object) -> bool {
        match items(&release.status()["inventory"]["entries"]) {
            [] => self.instance.as_deref().is_some_and(|name| release.key() == (&self.namespace, name)),
            entries => self.workload.as_ref().is_some_and(|id| entries.iter().any(|entry| entry["id"] == *id)),
        }
    }

    /// The [fingerprints](Name::fingerprint) of its images. `host`: that of the hub's registry.
    pub(super) fn fingerprints<'a>(&'a self, host: &'a str) -> impl Iterator<Item = u32> + 'a {
        self.fingerprints.iter().map(move |(whole, below_host)| match below_host {
            Some((first, rest)) if first == host => *rest,
            _ => *whole,
        })
    }
}

/// `NAMESPACE_NAME_GROUP_KIND` of its owner. A ReplicaSet stands for its Deployment, whose name it extends.
fn workload(pod: &Pod) -> Option<String> {
    let owner = pod.metadata.owner_references.as_ref()?.first()?;
    let namespace = pod.metadata.namespace.as_ref()?;
    let group = owner.api_version.split_once('/').map_or("", |(group, _)| group);
    Some(match owner.name.rsplit_once('-') {
        Some((deployment, _)) if owner.kind == "ReplicaSet" => format!("{namespace}_{deployment}_{group}_Deployment"),
        Some(_) | None => format!("{namespace}_{}_{group}_{}", owner.name, owner.kind),
    })
}

fn crashed_at(container: &ContainerStatus) -> Option<u64> {
    let ends = container.state.iter().chain(&container.last_state).filter_map(|state| state.terminated.as_ref());
    let crashes = ends.filter(|end| end.exit_code != 0).filter_map(|end| end.finished_at.as_ref());
    crashes.map(|time| time.0.as_second().unsigned_abs()).max()
}

impl Health {
    /// Adds a pod in a namespace of the release. `refused`: all that the site's registry has refused.
    pub(super) fn add_pulls(&mut self, pod: &LivePod, refused: &BTreeSet<String>) {
        if refused.is_empty() {
            return;
        }
        for image in &pod.images {
            if !Name::parse(image, "").is_ok_and(|name| refused.contains(&name.reference().to_string())) {
                continue;
            }
            self.refused.insert(image.clone());
            if pod.workload.is_some() && pod.unpulled.contains(image) {
                let text = format!("pod {}/{} needs {image}, which no release includes", pod.namespace, pod.name);
                self.fault.get_or_insert(text);
            }
        }
    }

    /// Adds a pod that also has an image of the release. `now` is in seconds.
    pub(super) fn add_state(&mut self, pod: &LivePod, now: u64) {
        if pod.workload.is_none() {
            return;
        }
        self.has_workload |= pod.is_lasting;
        let name = format!("pod {}/{}", pod.namespace, pod.name);
        if pod.is_in_crash_loop {
            self.fault.get_or_insert_with(|| format!("{name} is in CrashLoopBackOff"));
        }
        if let Some(obstacle) = &pod.obstacle {
            self.not_ready.get_or_insert_with(|| format!("{name} is not ready ({obstacle})"));
        }
        // A later time is from a clock that has been corrected since.
        let crash = pod.crashed_at.filter(|at| *at <= now + 60).map(|at| (at, format!("{name} has crashed")));
        self.last_crash = self.last_crash.take().max(crash);
    }

    /// Adds an upgrade of the stores to an image of the release.
    pub(super) fn add_upgrade(&mut self, UpgradeStatus { phase, message, .. }: &UpgradeStatus) {
        self.is_upgrading = true;
        match phase {
            UpgradePhase::Pulling | UpgradePhase::Trial => self.not_ready = Some(message.clone()),
            UpgradePhase::Reverted => self.fault = Some(message.clone()),
        }
    }

    /// Names a pod that is not ready, or has crashed after the time `since`.
    pub(super) fn trouble(&self, since: u64) -> Option<&String> {
        let crash = self.last_crash.as_ref().filter(|(at, _)| *at > since).map(|(_, text)| text);
        self.fault.as_ref().or(self.not_ready.as_ref()).or(crash)
    }
}
