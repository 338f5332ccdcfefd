//! etcd as a peer: its own process on the same disk, and a client of its key-value service.
//!
//! The messages have only the fields that are needed of etcd's `api/etcdserverpb/rpc.proto`.

use super::grpc::Connection;
use super::process::{Process, free_ports};
use super::{Plan, Report, ensure_binaries};
use anyhow::Result;
use peat_cluster::binaries::{Binary, BinaryCache};
use prost::Message as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use tempfile::TempDir;

#[derive(Clone, PartialEq, prost::Message)]
struct PutRequest {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct RangeRequest {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    range_end: Vec<u8>,
    #[prost(bool, tag = "9")]
    count_only: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
struct RangeResponse {
    #[prost(int64, tag = "4")]
    count: i64,
}

/// A running etcd with one member.
#[derive(Debug)]
pub(super) struct Etcd {
    pub(super) process: Process,
    pub(super) port: u16,
    /// Time from the start of the process to the first response.
    pub(super) startup: Duration,
    /// Dropped after the process is gone.
    _data: TempDir,
}

impl Etcd {
    /// Starts an etcd on the disk of `plan`, or leaves it out of the report if it cannot be built.
    pub(super) async fn start_or_leave_out(plan: &Plan, report: &mut Report) -> Result<Option<Self>> {
        match ensure_binaries(report, "etcd", BinaryCache::from_env()?.optimised(), &[Binary::Etcd]).await? {
            Some(binaries) => Ok(Some(Self::start(&binaries.path(Binary::Etcd), &plan.folder).await?)),
            None => Ok(None),
        }
    }

    /// Starts an etcd with an empty store in `folder`. All flags except addresses have their defaults.
    async fn start(binary: &Path, folder: &Path) -> Result<Self> {
        let data = tempfile::tempdir_in(folder)?;
        let ports @ [port, _] = free_ports()?;
        let [client, peer] = ports.map(|port| format!("http://127.0.0.1:{port}"));
        let mut command = Command::new(binary);
        command.args(["--name=bench", "--log-level=warn"]).arg("--data-dir").arg(data.path());
        command.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
        command.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
        command.args(["--initial-cluster", &format!("bench={peer}")]);
        let mut process = Process::start("etcd", &mut command)?;
        let ((), startup) = process.wait_for(async || count(port).await.ok().map(drop)).await?;
        Ok(Self { process, port, startup, _data: data })
    }
}

/// Writes a value. It is durable when this returns.
pub(super) async fn put(connection: &Connection, key: String, value: String) -> Result<()> {
    let request = PutRequest { key: key.into(), value: value.into() };
    connection.call("/etcdserverpb.KV/Put", &request.encode_to_vec()).await.map(drop)
}

/// The number of keys.
pub(super) async fn count(port: u16) -> Result<i64> {
    // One zero byte in both fields: every key.
    let request = RangeRequest { key: vec![0], range_end: vec![0], count_only: true };
    let answer = Connection::open(port).await?.call("/etcdserverpb.KV/Range", &request.encode_to_vec()).await?;
    Ok(RangeResponse::decode(&answer[..])?.count)
}
