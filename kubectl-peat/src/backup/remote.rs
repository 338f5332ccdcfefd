//! A process in a pod, with pipes that block. Its standard error goes to ours.

use std::io::{self, Read, Write};
use std::thread::JoinHandle;

use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Status;
use kube::ResourceExt as _;
use kube::api::{AttachParams, AttachedProcess};
use peat_crds::names::sidecar;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, ReadHalf, SimplexStream, WriteHalf};
use tokio::runtime::Handle;

use crate::cluster::Cluster;
use crate::error::Error;

const BUFFER_BYTES: usize = 1 << 20;

/// Resolves when the connection has ended, with the status of the process if that has arrived.
type Ended = Shared<BoxFuture<'static, Option<Status>>>;

/// `peat-node` in a pod.
pub(crate) struct Remote {
    process: AttachedProcess,
    ended: Ended,
    errors: Option<JoinHandle<()>>,
    pod: String,
}

/// One end of a stream. The library does not close it when the connection breaks.
pub(crate) struct Pipe<T> {
    half: Option<T>,
    ended: Ended,
    runtime: Handle,
}

impl Remote {
    /// Runs `peat-node` with `args` in the container of the node.
    pub(crate) async fn exec(cluster: &Cluster, pod: &Pod, args: &[&str], has_input: bool) -> Result<Self, Error> {
        let pods = cluster.within::<Pod>(&pod.namespace().unwrap_or_default());
        let name = pod.name_any();
        let process = pods.exec(&name, ["peat-node"].iter().chain(args).copied(), &params(has_input)).await;
        Ok(Self::new(process.map_err(Error::api(format!("run peat-node in pod {name}")))?, name))
    }

    /// Attaches to the container of the node.
    pub(crate) async fn attach(cluster: &Cluster, pod: &Pod) -> Result<Self, Error> {
        let pods = cluster.within::<Pod>(&pod.namespace().unwrap_or_default());
        let name = pod.name_any();
        let process = pods.attach(&name, &params(true).stdout(false)).await;
        Ok(Self::new(process.map_err(Error::api(format!("attach to pod {name}")))?, name))
    }

    fn new(mut process: AttachedProcess, pod: String) -> Self {
        let status = process.take_status();
        let ended = async { status?.await }.boxed().shared();
        let mut errors = Pipe { half: process.stderr(), ended: ended.clone(), runtime: Handle::current() };
        let errors = Some(std::thread::spawn(move || drop(io::copy(&mut errors, &mut io::stderr()))));
        Self { process, ended, errors, pod }
    }

    pub(crate) fn input(&mut self) -> Pipe<WriteHalf<SimplexStream>> {
        Pipe { half: self.process.stdin(), ended: self.ended.clone(), runtime: Handle::current() }
    }

    pub(crate) fn output(&mut self) -> Pipe<ReadHalf<SimplexStream>> {
        Pipe { half: self.process.stdout(), ended: self.ended.clone(), runtime: Handle::current() }
    }

    /// Waits for the end of a process of [`Remote::exec`].
    pub(crate) async fn finish(mut self) -> Result<(), Error> {
        let status = self.ended.clone().await;
        let pod = &self.pod;
        // It ends with the connection.
        let _ = self.errors.take().map(JoinHandle::join);
        let status = status.ok_or_else(|| Error::Failed(format!("the connection to pod {pod} broke")))?;
        let causes = status.details.into_iter().flat_map(|details| details.causes.unwrap_or_default());
        let is_usage = causes.filter_map(|cause| cause.message).any(|code| code == peat_cli::EXIT_USAGE.to_string());
        match status.status.as_deref() {
            Some("Success") => Ok(()),
            _ if is_usage => Err(Error::Failed(format!(
                "peat-node in pod {pod} has refused its arguments: if it is of an earlier release, upgrade it"
            ))),
            _ => {
                Err(Error::Failed(format!("peat-node in pod {pod} has failed: {}", status.message.unwrap_or_default())))
            }
        }
    }
}

fn params(has_input: bool) -> AttachParams {
    let params = AttachParams::default().container(sidecar::CONTAINER).stdin(has_input);
    params.max_stdin_buf_size(BUFFER_BYTES).max_stdout_buf_size(BUFFER_BYTES)
}

impl Read for Pipe<ReadHalf<SimplexStream>> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(half) = &mut self.half else { return Ok(0) };
        self.runtime.block_on(async {
            tokio::select! {
                biased;
                read = half.read(buffer) => read,
                // What the process wrote last may have arrived just now.
                _ = self.ended.clone() => half.read(buffer).now_or_never().unwrap_or(Ok(0)),
            }
        })
    }
}

impl Write for Pipe<WriteHalf<SimplexStream>> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let half = self.half.as_mut().ok_or(io::ErrorKind::BrokenPipe)?;
        self.runtime.block_on(async {
            tokio::select! {
                biased;
                _ = self.ended.clone() => Err(io::ErrorKind::BrokenPipe.into()),
                written = half.write(bytes) => written,
            }
        })
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
