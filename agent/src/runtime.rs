//! Docker, compose, libvirt and Peat itself behind one trait.

mod client;
pub mod collector;
pub mod compose;
pub mod docker;
mod endpoints;
mod health_check_period;
pub mod mesh;
mod storage;
pub mod system;
pub mod vm;

use bollard::models::ContainerInspectResponse;
use futures::TryStreamExt as _;
use futures::stream::BoxStream;
use peat_agent_core::failure::{Cause, Failure};
use peat_agent_core::id::WorkloadId;
use peat_agent_core::instance::Instance;
use peat_agent_core::record::{Data, Record};
use peat_agent_core::spec::MeshFile;
use std::collections::{BTreeMap, VecDeque};
use std::fmt;

/// How much of a container's output is kept: files, and their size.
const LOG_ROTATION: [(&str, &str); 2] = [("max-file", "3"), ("max-size", "10m")];

/// Most bytes of output that are kept of a failed revision, or sent through the mesh, where every node stores them.
pub(crate) const MAX_OUTPUT: usize = 32 << 10;

/// The labels of containers and of libvirt domains, by which the agent finds its instances.
mod label {
    pub(crate) const WORKLOAD: &str = "peat.workload";
    /// The node id of the agent.
    pub(crate) const NODE: &str = "peat.node";
    pub(crate) const REVISION: &str = "peat.revision";
    pub(crate) const SPEC_HASH: &str = "peat.spec-hash";
    /// The whole record, from which a lost state file is rebuilt. It is encrypted if it can have secrets.
    pub(crate) const RECORD: &str = "peat.record";
}

/// Runs the workloads of one type. An instance is the container, compose project or virtual machine of a workload.
///
/// Every call has a deadline of its own and can be repeated. A call that is cancelled may have had its effect. An error
/// with `Cause::Unreachable` or `Cause::Timeout` says nothing about any workload.
#[async_trait::async_trait]
pub trait Runtime: fmt::Debug + Send + Sync {
    /// Fails unless the runtime answers.
    async fn ping(&self) -> Result<(), Failure>;

    /// The instances of all workloads that belong to this agent, inspecting only those that may have changed.
    /// Instances of other owners are left out, even if they have the name of a workload.
    async fn list(&self) -> Result<BTreeMap<WorkloadId, Instance>, Failure>;

    /// The instance of one workload, `None` if the runtime has none.
    async fn observe(&self, id: &WorkloadId) -> Result<Option<Instance>, Failure>;

    /// Stores a part of a large file for a later order, if `offset` is where the stored parts end. Returns their size.
    async fn put_file(&self, _id: &WorkloadId, _file: &MeshFile, _offset: u64, _data: &[u8]) -> Result<u64, Failure> {
        Err(Failure::new(Cause::InvalidSpec, "this type of workload takes no files"))
    }

    /// Fetches what the workload needs, such as an image that is not on this machine. May take long, and changes nothing
    /// that runs.
    async fn prepare(&self, record: &Record, progress: OnProgress<'_>) -> Result<(), Failure>;

    /// Creates the instance of this record, or replaces one that was made from another spec, and starts it if it is to
    /// run. Data in volumes and on disks stays. If the new one fails its trial, the old one runs again and the call fails.
    async fn deploy(&self, record: &Record) -> Result<(), Failure>;

    /// Starts an instance that is stopped, and restarts one that is unhealthy.
    async fn start(&self, id: &WorkloadId) -> Result<(), Failure>;

    /// Stops a running instance without removing it. It stays stopped when the runtime restarts.
    async fn stop(&self, id: &WorkloadId) -> Result<(), Failure>;

    /// Removes the instance and its secrets. With [`Data::ByPolicy`], it also removes the volumes that are deleted with
    /// their workload. Other data stays.
    async fn remove(&self, id: &WorkloadId, data: Data) -> Result<(), Failure>;

    /// Removes the volumes that [`Self::remove`] would and that have outlived the instance, as after a crash.
    /// Also removes the images that only this workload needed.
    async fn remove_leftovers(&self, _record: &Record) -> Result<(), Failure> {
        Ok(())
    }

    /// Streams the ids of workloads whose state may have changed. Ends when the connection to the runtime ends.
    async fn watch(&self) -> Result<BoxStream<'static, WorkloadId>, Failure>;

    /// The output of a workload.
    async fn logs(&self, id: &WorkloadId, options: LogOptions) -> Result<LogStream, Failure>;

    /// The present usage of all running workloads.
    async fn usage(&self) -> Result<BTreeMap<WorkloadId, Usage>, Failure>;
}

/// The names of the anonymous volumes of a container, by their paths in it.
fn anonymous_volumes(container: &ContainerInspectResponse) -> BTreeMap<String, String> {
    let volumes = container.mounts.iter().flatten().filter(|mount| mount.typ.as_deref() == Some("volume"));
    let volumes = volumes.filter_map(|mount| mount.destination.clone().zip(mount.name.clone()));
    volumes.filter(|(_, name)| is_anonymous(name)).collect()
}

/// Whether Docker has chosen the name of a volume.
fn is_anonymous(volume: &str) -> bool {
    volume.len() == 64 && volume.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Receives progress messages of a long call, such as an image pull.
pub type OnProgress<'a> = &'a (dyn Fn(String) + Sync);

/// Which output to return.
#[derive(Debug, Clone, Copy, Default)]
pub struct LogOptions {
    /// Whether to keep streaming new output.
    pub follow: bool,
    /// The number of last lines. None: all.
    pub tail: Option<u32>,
    /// Only output since this time, in seconds since the Unix epoch.
    pub since: i64,
}

/// Parts of a log, in order.
pub type LogStream = BoxStream<'static, Result<LogPart, Failure>>;

/// The last [`MAX_OUTPUT`] bytes of a log. Lines of a project begin with their service.
pub(crate) async fn end_of(mut parts: LogStream) -> Result<Vec<u8>, Failure> {
    let mut output = VecDeque::new();
    let mut is_cut = false;
    while let Some(LogPart { data, service, .. }) = parts.try_next().await? {
        for line in data.split_inclusive(|byte| *byte == b'\n') {
            if !service.is_empty() {
                output.extend(format!("{service} | ").bytes());
            }
            output.extend(line);
        }
        is_cut |= output.drain(..output.len().saturating_sub(MAX_OUTPUT)).len() > 0;
    }
    let note = if is_cut { format!("[only the last {} KiB]\n", MAX_OUTPUT >> 10) } else { String::new() };
    Ok(note.bytes().chain(output).collect())
}

/// The text for [`Failure::output`], as far as the runtime returns it soon.
async fn last_output<F: Future<Output = Result<LogStream, Failure>>>(logs: impl FnOnce(LogOptions) -> F) -> String {
    let read = async { end_of(logs(LogOptions { tail: Some(1000), ..LogOptions::default() }).await?).await };
    let output = tokio::time::timeout(std::time::Duration::from_secs(10), read).await;
    String::from_utf8_lossy(&output.ok().and_then(Result::ok).unwrap_or_default()).into_owned()
}

/// A part of a log.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LogPart {
    /// In any encoding.
    pub data: bytes::Bytes,
    /// Whether it was written to standard error.
    pub is_stderr: bool,
    /// The service of a compose project, else empty.
    pub service: String,
}

/// What a workload uses. Counters are totals since its start.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct Usage {
    /// Percent of one processor, since the previous call.
    pub cpu_percent: f64,
    /// Memory without caches that the kernel can free.
    pub memory_bytes: i64,
    /// Read from disks.
    pub disk_read_bytes: i64,
    /// Written to disks.
    pub disk_write_bytes: i64,
    /// Received.
    pub net_rx_bytes: i64,
    /// Sent.
    pub net_tx_bytes: i64,
}
