//! What a runtime reports about a workload.

use crate::record::{Record, Time};
use crate::spec::SpecHash;
use std::collections::BTreeMap;
use std::time::Duration;

/// The key in [`Instance::details`] for the files of a project that the agent did not replace.
pub const KEPT_FILES: &str = "compose.kept_files";

/// The key in [`Instance::details`] for a service that has failed and must not run again, if all others are well.
pub const FAILED_JOB: &str = "compose.failed_job";

/// The key in [`Instance::details`] for the reason of a virtual machine's state.
pub const DOMAIN_REASON: &str = "vm.domain_reason";

/// Explains the value of [`KEPT_FILES`].
pub fn describe_kept(files: &str) -> String {
    format!("changed on the machine, and therefore not replaced: {files}")
}

/// The state of a workload at its runtime.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Observed {
    /// The runtime did not answer. The workload may still exist, so nothing may be deleted.
    Unknown {
        /// Why there is no answer.
        reason: String,
    },
    /// The runtime answered that it has no such workload.
    Absent,
    /// The runtime has it.
    Present(Instance),
}

/// A container, a compose project or a virtual machine that belongs to a workload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Instance {
    /// The revision it was made from.
    pub revision: String,
    /// The hash of the spec it was made from. Instances that another program created have none.
    pub hash: Option<SpecHash>,
    /// Whether it runs.
    pub state: InstanceState,
    /// How the instance was changed outside the agent, such as by a removed service. Empty if it was not.
    pub drift: String,
    /// Seconds since the Unix epoch, 0 if it never ran.
    pub started_at: i64,
    /// The time after the latest start of its containers. A virtual machine needs a health check for that.
    pub health_check_period: HealthCheckPeriod,
    /// What the API shows as metadata, such as `container.id`.
    pub details: BTreeMap<String, String>,
    /// The record that the runtime keeps beside the instance, from which a lost state file is rebuilt.
    pub record: Option<Box<Record>>,
}

impl Instance {
    /// Why the runtime has paused it, unless a person did.
    pub(crate) fn stall(&self) -> Option<&'static str> {
        let has_disk_error = self.details.get(DOMAIN_REASON).is_some_and(|reason| reason == "io-error");
        has_disk_error.then_some("it was paused because a disk is full or has failed, and the agent resumes it")
    }

    /// Identifies one start of a container. Returns `None` if it never ran.
    pub(crate) fn run_id(&self) -> Option<&String> {
        self.details.get("container.started_at")
    }
}

/// What a runtime knows about the health check period of an instance. See [`crate::status::stability`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct HealthCheckPeriod {
    /// The latest start of any of its containers.
    pub started_at: Time,
    /// The stable time of a spec that sets none. Zero: the instance has no such period.
    pub length: Duration,
    /// How often the runtime has started the instance again by itself.
    pub restarts: u32,
    /// The exit code before the latest of those starts, if the instance is up and the runtime still knows it.
    pub last_exit_code: Option<i64>,
}

/// Whether an instance runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum InstanceState {
    /// Created or booting, or its health check has not passed yet.
    Starting,
    /// It runs, and no health check fails.
    Running,
    /// It runs, but its health check fails.
    Unhealthy(String),
    /// It is paused. The agent resumes it only after an error of a disk.
    Paused,
    /// It ended or never started.
    Exited {
        /// 0 is success.
        code: i64,
        /// Why, as far as the runtime knows. For a compose project the service that failed.
        reason: String,
        /// How often the runtime has restarted it since its creation.
        restarts: u32,
    },
    /// The runtime is removing it.
    Removing,
}
