//! Builds the agent's reports: a heartbeat, and a document for each workload.

use super::agent::Agent;
use super::node::Node;
use super::write_buffer::{LAST_SEEN, SIGNATURE, STATUS, WriteBuffer};
use crate::clock::now;
use crate::machine::Memory;
use crate::manager::Manager;
use peat_agent_core::fleet::clones::Clones;
use peat_agent_core::fleet::health::{Health, Monitor};
use peat_agent_core::fleet::report::{self, AGENT_TYPE, DELETED, DEPLOYMENTS, PLATFORMS, Report};
use peat_agent_core::secrets::without_output;
use peat_client::CallError;
use peat_proto::agent::persys::agent::v1::{ActualState, DesiredState, WorkloadStatus, WorkloadType};
use serde::Deserialize as _;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The maximum length in bytes of the message in a workload's report. It is limited because every node of the mesh
/// stores the report.
const MAX_MESSAGE: usize = 512;

/// The least difference from the node's time, in seconds, that counts as a clock error. A smaller one may be only the
/// duration of the call.
const MIN_CLOCK_ERROR: i64 = 60;

/// The text fields of a workload's report, each with its key in the metadata of the status. `NUMBERS` has the numeric
/// fields. Other metadata is not reported, because it may contain secrets, such as a container's output.
const TEXTS: [(&str, &str); 4] = [
    ("reason", "reason"),
    ("target_revision", "target_revision"),
    ("spec_hash", "spec_hash"),
    ("ips", "vm.ip_addresses"),
];
const NUMBERS: [(&str, &str); 4] = [
    ("generation", "generation"),
    ("spec_generation", "spec_generation"),
    ("restarts", "restarts"),
    ("exit_code", "container.exit_code"),
];

/// The state of the machine, which it reports regularly and after each change.
#[derive(Debug)]
pub(super) struct Heartbeat {
    agent: Arc<Agent>,
    pub(super) interval: Duration,
    /// Changes when the machine starts.
    boot_id: String,
    /// The number of heartbeats since the agent started.
    seq: u64,
    pub(super) has_peers: bool,
    /// A random id of this process, by which the agent tells its own heartbeats from those of another process.
    run_id: String,
    clones: Clones,
    /// A random text that the controller echoes, which proves that headquarters can reach this machine
    /// ([`report::Heartbeat::challenge`]).
    pub(super) challenge: String,
    /// Seconds by which the machine's clock is behind the time of its Peat node. The node can detect that the clock is
    /// wrong. Reports use the node's time, because headquarters decides from the time in a heartbeat whether the
    /// machine is offline.
    clock_error: i64,
    /// What [`Self::clock_at_start`] was when `clock_error` was measured.
    measured_clock: i64,
    capacity: Value,
    used: Value,
    started: Instant,
    /// The health monitor of each workload, by the workload's id.
    monitors: BTreeMap<String, Monitor>,
    /// Whether a workload is healthy, but has not completed its soak time. The caller must then poll, because no event
    /// announces the end of that time.
    pub(super) is_soaking: bool,
}

impl Heartbeat {
    pub(super) fn new(agent: Arc<Agent>, interval: Duration) -> Self {
        let boot_id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
        let memory = Memory::read().map_or(0, |memory| memory.total);
        let cpus = std::thread::available_parallelism().map_or(1, usize::from);
        Self {
            agent,
            interval,
            boot_id: boot_id.trim().to_owned(),
            seq: 0,
            has_peers: false,
            run_id: format!("{:08x}", uuid::Uuid::new_v4().as_fields().0),
            clones: Clones::default(),
            challenge: String::new(),
            clock_error: 0,
            measured_clock: 0,
            capacity: json!({ "cpus": cpus, "memory_mb": memory >> 20 }),
            used: Value::Null,
            started: Instant::now(),
            monitors: BTreeMap::new(),
            is_soaking: false,
        }
    }

    pub(super) async fn check_peers(&mut self, node: &Node) -> Result<(), CallError> {
        self.has_peers = node.has_peers().await?;
        Ok(())
    }

    /// Examines `other`, a heartbeat that has overwritten this agent's own. If another process has signed it with this
    /// agent's key, the machine may have a *clone*: a second machine that runs from a copy of its disk.
    pub(super) fn check_for_clone(&mut self, other: report::Heartbeat) {
        let has_own_key = self.agent.seal_key.as_ref().is_some_and(|key| key.public == other.seal_key);
        if has_own_key && other.run_id != self.run_id && other.is_signed_by(&self.agent.id) {
            self.clones.observe(other, self.started.elapsed());
        }
    }

    /// Increments `seq` and samples the usage, so that the next heartbeat is written even if nothing else has changed.
    pub(super) async fn beat(&mut self, node: &Node, manager: &Manager) -> Result<(), CallError> {
        self.check_peers(node).await?;
        self.measure_clock(node).await;
        self.seq += 1;
        let statuses = manager.statuses(None);
        let usages = || statuses.iter().filter_map(|status| status.usage.as_option());
        self.used = json!({
            // An empty sum of floats is -0.0, and adding 0.0 turns that into 0.0.
            "cpus": usages().map(|usage| usage.cpu_percent).sum::<f64>().round() / 100.0 + 0.0,
            "memory_mb": usages().map(|usage| usage.memory_bytes).sum::<i64>() >> 20,
        });
        Ok(())
    }

    /// Measures the error of the clock again if the clock was set. Otherwise the reports until the next heartbeat would
    /// be dated by the old error, and headquarters would take the machine for offline, or for online for years.
    pub(super) async fn check_clock(&mut self, node: &Node) {
        if (self.clock_at_start() - self.measured_clock).abs() >= MIN_CLOCK_ERROR {
            self.measure_clock(node).await;
        }
    }

    async fn measure_clock(&mut self, node: &Node) {
        self.measured_clock = self.clock_at_start();
        let clock_error = node.time().await.now.seconds() - now().seconds();
        self.clock_error = if clock_error.abs() < MIN_CLOCK_ERROR { 0 } else { clock_error };
    }

    /// When the agent started, by the present clock of the machine. It changes only if that clock is set.
    fn clock_at_start(&self) -> i64 {
        now().seconds() - self.started.elapsed().as_secs().cast_signed()
    }

    /// Seconds since the Unix epoch.
    fn now(&self) -> i64 {
        now().seconds() + self.clock_error
    }

    /// Writes a report for each workload, and then the heartbeat. Only the heartbeat is signed. It lists a digest of
    /// each report, so that headquarters detects a report that is forged or old.
    pub(super) fn report(
        &mut self,
        manager: &Manager,
        soak_times: &BTreeMap<String, Duration>,
        write_buffer: &mut WriteBuffer,
    ) {
        let statuses = manager.statuses(None);
        let reports = self.report_workloads(&statuses, soak_times, write_buffer);
        let mut workloads: BTreeMap<_, u32> =
            ["running", "pending", "failed", "stopped"].into_iter().map(|state| (state, 0)).collect();
        for status in &statuses {
            *workloads.entry(state_name(status)).or_default() += 1;
        }
        let runtimes = manager.runtimes().into_iter();
        let runtimes: BTreeMap<_, _> =
            runtimes.map(|(kind, state)| (kind.name(), if state.is_ok() { "healthy" } else { "unhealthy" })).collect();
        let mut document = json!({
            "agent_id": self.agent.id,
            "platform_type": AGENT_TYPE,
            "version": env!("CARGO_PKG_VERSION"),
            "architecture": match std::env::consts::ARCH {
                "x86_64" => "amd64",
                "aarch64" => "arm64",
                other => other,
            },
            // A node can write the state of another program, the UDS Remote Agent, into the same collection
            // (`docs/reference/uds-remote-agent.md`). Those documents have the following fields, for which this agent
            // has no values.
            "classification": null,
            "k8s_version": null,
            "k8s_node_status": null,
            "zarf_version": null,
            "run_mode": null,
            "labels": self.agent.labels(),
            "seal_key": self.agent.seal_key.as_ref().map_or("", |key| &key.public),
            LAST_SEEN: self.now(),
            "boot_id": self.boot_id,
            "run_id": self.run_id,
            "seq": self.seq,
            "capacity": self.capacity,
            "used": self.used,
            "runtimes": runtimes,
            "workloads": workloads,
            "hub_reachable": self.has_peers,
            "drained": manager.is_drained(),
            "heartbeat_s": self.interval.as_secs(),
            "reports": reports,
        });
        if !self.agent.own_labels.is_empty() {
            document["own_labels"] = json!(self.agent.own_labels);
        }
        if self.clones.exist(self.started.elapsed()) {
            document["has_clone"] = true.into();
        }
        if !self.challenge.is_empty() {
            document["challenge"] = self.challenge.as_str().into();
        }
        let text = report::Heartbeat::deserialize(&document).unwrap_or_default().signed_text();
        document[SIGNATURE] = self.agent.sign(&text).into();
        write_buffer.put(PLATFORMS, self.agent.id.clone(), document);
    }

    /// Reports each workload, and those that were deleted. `write_buffer` skips a report that the node already has.
    /// Returns the digest of the report of each existing workload.
    fn report_workloads(
        &mut self,
        statuses: &[WorkloadStatus],
        soak_times: &BTreeMap<String, Duration>,
        write_buffer: &mut WriteBuffer,
    ) -> BTreeMap<String, String> {
        let prefix = self.agent.prefix();
        let mut digests = BTreeMap::new();
        self.is_soaking = false;
        for status in statuses {
            let id = prefix.clone() + &status.id;
            let soak = soak_times.get(&status.id).copied();
            let health =
                self.monitors.entry(status.id.clone()).or_default().observe(status, soak, self.started.elapsed());
            self.is_soaking |= soak.is_some() && health == Health::Healthy;
            let mut document = workload_report(&self.agent.id, status, self.now());
            document["health"] = json!(health);
            // Once the instance is removed, the status has no revision. The report of the deletion keeps the last one.
            if status.revision_id.is_empty()
                && document["reason"] == "removing"
                && let Some((_, last)) = write_buffer.stored(DEPLOYMENTS).find(|(other, _)| *other == id)
            {
                document["version"] = last["version"].as_str().unwrap_or_default().into();
            }
            digests.insert(status.id.clone(), Report::deserialize(&document).unwrap_or_default().digest());
            write_buffer.put(DEPLOYMENTS, id, document);
        }
        self.monitors.retain(|id, _| digests.contains_key(id));
        let mut gone = Vec::new();
        for (id, last) in write_buffer.stored(DEPLOYMENTS) {
            if !digests.contains_key(&id[prefix.len()..]) && !reports_deletion(last) {
                gone.push((id.to_owned(), last.clone()));
            }
        }
        for (id, mut document) in gone {
            document[STATUS] = DELETED.into();
            document["actual"] = DELETED.into();
            document[LAST_SEEN] = self.now().into();
            write_buffer.put(DEPLOYMENTS, id, document);
        }
        digests
    }
}

/// Builds the report of one workload. The reports of the UDS Remote Agent are in the same collection, so this one has
/// their fields too, such as `package` and `flavor` (`docs/reference/uds-remote-agent.md`).
fn workload_report(agent: &str, status: &WorkloadStatus, now: i64) -> Value {
    let end = without_output(&status.message).floor_char_boundary(MAX_MESSAGE);
    let state = state_name(status);
    let mut document = json!({
        "agent_id": agent,
        "package": status.id,
        "version": status.revision_id,
        STATUS: state,
        "flavor": null,
        "namespace_override": null,
        "annotations": {},
        LAST_SEEN: now,
        "type": match status.r#type.as_known() {
            Some(WorkloadType::Compose) => "compose",
            Some(WorkloadType::Vm) => "vm",
            Some(WorkloadType::System) => "system",
            _ => "container",
        },
        "desired": if status.desired_state == DesiredState::Stopped { "stopped" } else { "running" },
        "actual": state,
        "message": &status.message[..end],
        "last_transition": status.updated_at,
    });
    let known = |name: &str| status.metadata.get(name);
    let texts = TEXTS.iter().filter_map(|(name, key)| Some((*name, known(key)?.as_str().into())));
    let numbers = NUMBERS.iter().filter_map(|(name, key)| Some((*name, known(key)?.parse::<i64>().ok()?.into())));
    let details: Vec<(&str, Value)> = texts.chain(numbers).collect();
    for (name, value) in details {
        document[name] = value;
    }
    document
}

fn state_name(status: &WorkloadStatus) -> &'static str {
    match status.actual_state.as_known() {
        Some(ActualState::Running) => "running",
        Some(ActualState::Stopped) => "stopped",
        Some(ActualState::Failed) => "failed",
        Some(ActualState::Pending) => "pending",
        _ => "unknown",
    }
}

/// Whether a report already says that its workload was deleted. Such a report expires after a day, and writing it again
/// would put that off.
fn reports_deletion(document: &Value) -> bool {
    document[STATUS] == DELETED && document["actual"] == DELETED
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deployment_has_only_known_details_and_a_short_message() {
        let metadata =
            [("generation", "7"), ("container.exit_code", "137"), ("spec_hash", "12"), ("container.stderr", "s3cret")];
        let status = WorkloadStatus {
            id: "web".to_owned(),
            message: "é".repeat(MAX_MESSAGE),
            metadata: metadata.map(|(name, value)| (name.to_owned(), value.to_owned())).into_iter().collect(),
            ..Default::default()
        };
        let document = workload_report("aurora", &status, 1);
        assert_eq!(document["message"].as_str().map(str::len), Some(MAX_MESSAGE));
        assert_eq!((&document["generation"], &document["exit_code"]), (&json!(7), &json!(137)));
        assert_eq!(document["spec_hash"], "12");
        assert!(!document.to_string().contains("s3cret"), "{document}");
    }
}
