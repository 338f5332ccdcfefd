//! The hub of a fleet: a real API server, and operator and stores as processes.

use crate::Plan;
use crate::operator::Operator;
use crate::process::{Process, free_ports};
use anyhow::{Context as _, Result};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, ListParams, PostParams};
use peat_cluster::{Cluster, EnvtestOptions, TestNamespace, wait_for_object};
use peat_crds::{PeatMesh, PeatPeer};
use peat_federation::{Invitation, Message as _, SecretKey, Signer as _, SiteTerms};
use peat_operator_core::federation::site;
use peat_operator_core::names::NamespacedName;
use peat_tests::envtest::node::sidecar_flags;
use peat_tests::envtest::pods::start_pod;
use peat_tests::envtest::{wait_for_ready_mesh, wait_for_reason};
use serde_json::json;
use std::net::{IpAddr, Ipv4Addr};
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};
use tempfile::TempDir;

const MESH: &str = "coast";
const BATCH: &str = "vessel";
const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const TIMEOUT: Duration = Duration::from_secs(120);

pub(super) struct Hub {
    stores: Vec<Store>,
    operator: Operator,
    client: kube::Client,
    namespace: TestNamespace,
    cluster: Cluster,
}

struct Store {
    /// None during a restart.
    process: Option<Process>,
    command: Command,
    folder: TempDir,
}

impl Hub {
    pub(super) async fn start(plan: &Plan) -> Result<Self> {
        let cluster = Cluster::envtest(EnvtestOptions::default()).await?;
        let operator = Operator::start(&plan.operator, &cluster).await?;
        let client = cluster.client().await?;
        let namespace = cluster.namespace("fleet").await?;
        let meshes: Api<PeatMesh> = Api::namespaced(client.clone(), namespace.name());
        let pods: Api<Pod> = Api::namespaced(client.clone(), namespace.name());
        let ports = free_ports::<2>()?;
        let expose = json!({ "addresses": ports.map(|port| format!("{LOOPBACK}:{port}")) });
        let spec = serde_json::from_value(json!({ "profile": "Production", "expose": expose }))?;
        meshes.create(&PostParams::default(), &PeatMesh::new(MESH, spec)).await?;
        let mesh = wait_for_ready_mesh(&meshes, MESH).await?;
        let mut stores = Vec::new();
        for (index, port) in ports.into_iter().enumerate() {
            let name = format!("peat-store-{MESH}-{index}");
            wait_for_object(TIMEOUT, "the store", &pods, &name, |_| true).await?;
            let pod = start_pod(&pods, &name, LOOPBACK).await?;
            let folder = tempfile::tempdir_in(&plan.folder)?;
            let mut command = Command::new(&plan.node);
            command
                .args(sidecar_flags(&client, &operator.membership_url, (&mesh, &pod, LOOPBACK), folder.path()).await?);
            command.arg("--data-dir").arg(folder.path().join("data"));
            command.args(["--iroh-udp-port", &port.to_string(), "--files=all"]);
            command.arg("--listen").arg(format!("unix://{}", folder.path().join("api.sock").display()));
            stores.push(Store { process: Some(Process::start("peat-node", &mut command)?), command, folder });
        }
        wait_for_reason(&meshes, MESH, "Exposed", "Announced").await?;
        Ok(Self { stores, operator, client, namespace, cluster })
    }

    /// An invitation for so many machines, which may also read a collection.
    pub(super) async fn invite(&self, count: usize) -> Result<Invitation> {
        let secret = SecretKey::random_seed().context("read random bytes")?;
        let terms = SiteTerms {
            admits: SecretKey::from_seed(&secret).context("make a key")?.key(),
            invited_until: Some(UNIX_EPOCH.elapsed()?.as_secs() + 24 * 3600),
            count: Some(count.try_into()?),
            grants: Some(peat_federation::Grants { read: vec!["charts".to_owned()], write: Vec::new() }),
            ..SiteTerms::default()
        };
        let peers: Api<PeatPeer> = Api::namespaced(self.client.clone(), self.namespace.name());
        let peer = site::peer(BATCH, site::spec(&terms), &NamespacedName::new(self.namespace.name(), MESH));
        peers.create(&PostParams::default(), &peer).await?;
        wait_for_object(TIMEOUT, "the invitation", &peers, BATCH, |peer| peer.status.is_some()).await?;
        let mesh = Api::<PeatMesh>::namespaced(self.client.clone(), self.namespace.name()).get(MESH).await?;
        let descriptor = mesh.status.and_then(|status| status.hub).context("the mesh is no hub")?.descriptor;
        let hub = peat_federation::Hub::decode(&hex::decode(descriptor)?[..])?;
        Ok(Invitation { hub, secret, batch: BATCH.to_owned(), ..Invitation::default() })
    }

    /// Kills both stores, and starts them again.
    pub(super) fn restart(&mut self) -> Result<()> {
        self.stores.iter_mut().for_each(|store| store.process = None);
        for store in &mut self.stores {
            store.process = Some(Process::start("peat-node", &mut store.command)?);
        }
        Ok(())
    }

    /// How many PeatPeers of sites have the condition `Connected`.
    pub(super) async fn connected_peers(&self) -> Result<usize> {
        let peers = Api::<PeatPeer>::namespaced(self.client.clone(), self.namespace.name());
        Ok(peers.list(&ListParams::default()).await?.iter().filter_map(site::live_connection).count())
    }

    /// How many documents of the sites the first store has.
    pub(super) fn documents(&self) -> Result<u64> {
        let Store { command, folder, .. } = self.stores.first().context("no store")?;
        let api = format!("--api=unix://{}", folder.path().join("api.sock").display());
        let output = Command::new(command.get_program()).args(["doc", "count", "positions", &api]).output()?;
        String::from_utf8(output.stdout)?.trim().parse().context("count the documents")
    }

    /// The writes that the API server has served, except those of leases.
    pub(super) async fn api_writes(&self) -> Result<f64> {
        let metrics = self.cluster.kubectl(["get", "--raw=/metrics"]).await?;
        let lines = metrics.lines().filter(|line| line.starts_with("apiserver_request_total{")).filter(is_write);
        Ok(lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum())
    }

    pub(super) fn operator_time(&self) -> Result<Duration> {
        self.operator.process.processor_time()
    }

    /// The sum of both stores.
    pub(super) fn store_time(&self) -> Result<Duration> {
        self.processes().map(Process::processor_time).sum()
    }

    /// The sum of both stores.
    pub(super) fn store_mebibytes(&self) -> Result<f64> {
        self.processes().map(Process::resident_mib).sum()
    }

    /// That of the larger store.
    pub(super) fn peak_store_mebibytes(&self) -> Result<f64> {
        self.processes().try_fold(0.0, |most, process| Ok(process.peak_mib()?.max(most)))
    }

    fn processes(&self) -> impl Iterator<Item = &Process> {
        self.stores.iter().filter_map(|store| store.process.as_ref())
    }
}

/// Whether a line of metrics counts writes. Leases are left out, because they are renewed even when nothing happens.
fn is_write(line: &&str) -> bool {
    let has_verb = |verb| line.contains(&format!("verb=\"{verb}\""));
    ["POST", "PUT", "PATCH", "APPLY", "DELETE"].into_iter().any(has_verb) && !line.contains("leases")
}
