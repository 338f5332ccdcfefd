//! A mesh whose pods are node processes, and machines that join it.

use std::net::{IpAddr, Ipv4Addr};

use anyhow::{Result, ensure};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, Patch, PatchParams, PostParams};
use peat_cluster::binaries::{Binary, BinaryCache};
use peat_cluster::{Cluster, TestNamespace, wait_for, wait_for_object};
use peat_crds::{PeatMesh, PeatPeer};
use peat_test_kit::node::{Node, peat_node};
use peat_test_kit::program;
use peat_test_kit::shell::{Shell, read};
use peat_tests::envtest::node::sidecar_flags;
use peat_tests::envtest::operator::RunningOperator;
use peat_tests::envtest::pods::{annotated_pod, start_pod};
use peat_tests::envtest::{wait_for_admitting_mesh, wait_for_reason};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::process::Command;

pub(super) const MESH: &str = "coast";
pub(super) const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
/// Nodes pause between their attempts, and a slow link takes its time.
pub(super) const TIMEOUT: Duration = Duration::from_secs(180);

pub(super) struct Place<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) client: kube::Client,
    pub(super) namespace: TestNamespace,
    /// Where its nodes join.
    pub(super) membership_url: String,
}

impl<'a> Place<'a> {
    /// A ready mesh in the shared cluster.
    pub(super) async fn new(spec: Value) -> Result<Self> {
        Self::of(Cluster::shared_envtest().await?, RunningOperator::shared().await?, spec).await
    }

    pub(super) async fn of(cluster: &'a Cluster, operator: &RunningOperator, spec: Value) -> Result<Self> {
        let (client, namespace) = (cluster.client().await?, cluster.namespace("sites").await?);
        let place = Self { cluster, client, namespace, membership_url: operator.membership_url.clone() };
        place.create_mesh(spec).await?;
        Ok(place)
    }

    /// A hub with `N` running gateways.
    pub(super) async fn hub<const N: usize>(spec: Value) -> Result<(Self, [Node; N])> {
        Self::hub_with(spec, &[]).await
    }

    /// The same, with flags for the gateways.
    pub(super) async fn hub_with<const N: usize>(spec: Value, flags: &[&str]) -> Result<(Self, [Node; N])> {
        let (hub, mut gateways) = (Self::new(spec).await?, std::array::from_fn(|_| Node::prepare(flags)));
        hub.expose(&gateways).await?;
        for (index, gateway) in gateways.iter_mut().enumerate() {
            hub.run_store(index, gateway, LOOPBACK).await?;
        }
        hub.wait_for_reason("Exposed", "Announced").await?;
        Ok((hub, gateways))
    }

    pub(super) async fn create_mesh(&self, spec: Value) -> Result<()> {
        let mesh = PeatMesh::new(MESH, serde_json::from_value(spec)?);
        self.api().create(&PostParams::default(), &mesh).await?;
        wait_for_admitting_mesh(&self.api(), MESH).await.map(drop)
    }

    pub(super) async fn expose(&self, gateways: &[Node]) -> Result<()> {
        let addresses: Vec<_> = gateways.iter().map(|gateway| format!("127.0.0.1:{}", gateway.port)).collect();
        self.patch(json!({ "persistence": { "replicas": gateways.len() }, "expose": { "addresses": addresses } })).await
    }

    pub(super) fn api<K>(&self) -> Api<K>
    where
        K: kube::Resource<DynamicType = (), Scope = kube::core::NamespaceResourceScope>,
    {
        Api::namespaced(self.client.clone(), self.namespace.name())
    }

    pub(super) async fn patch(&self, spec: Value) -> Result<()> {
        let patch = Patch::Merge(json!({ "spec": spec }));
        Ok(self.api::<PeatMesh>().patch(MESH, &PatchParams::default(), &patch).await.map(drop)?)
    }

    /// Starts `node` as a store.
    pub(super) async fn run_store(&self, index: usize, node: &mut Node, ip: IpAddr) -> Result<()> {
        let name = format!("peat-store-{MESH}-{index}");
        wait_for_object(TIMEOUT, "the store", &self.api::<Pod>(), &name, |_| true).await?;
        self.run(&name, node, ip).await
    }

    /// Creates a pod, and starts its sidecar.
    pub(super) async fn pod(&self, name: &str) -> Result<Node> {
        self.pod_with(name, &[]).await
    }

    /// The same, with flags for the sidecar.
    pub(super) async fn pod_with(&self, name: &str, flags: &[&str]) -> Result<Node> {
        self.start_sidecar(serde_json::from_value(annotated_pod(name, MESH))?, flags).await
    }

    /// The same, with a service account of its own name.
    pub(super) async fn pod_with_account(&self, name: &str) -> Result<Node> {
        self.kubectl(&["create", "serviceaccount", name]).await?;
        let mut pod = annotated_pod(name, MESH);
        pod["spec"]["serviceAccountName"] = json!(name);
        self.start_sidecar(serde_json::from_value(pod)?, &[]).await
    }

    async fn start_sidecar(&self, pod: Pod, flags: &[&str]) -> Result<Node> {
        let name = pod.metadata.name.as_deref().unwrap_or_default();
        self.api().create(&PostParams::default(), &pod).await?;
        let mut node = Node::prepare(flags);
        self.run(name, &mut node, LOOPBACK).await?;
        Ok(node)
    }

    pub(super) async fn run(&self, pod: &str, node: &mut Node, ip: IpAddr) -> Result<()> {
        let (mesh, pod) = (self.api().get(MESH).await?, start_pod(&self.api(), pod, ip).await?);
        let flags = sidecar_flags(&self.client, &self.membership_url, (&mesh, &pod, ip), node.dir()).await?;
        node.start(&flags.iter().map(String::as_str).collect::<Vec<_>>()).await;
        Ok(())
    }

    pub(super) async fn kubectl(&self, args: &[&str]) -> Result<String> {
        self.cluster.kubectl(["-n", self.namespace.name()].iter().chain(args)).await
    }

    /// A shell for the examples of a guide. It runs in the directory of `node`, which its `peat-node` calls.
    pub(super) async fn shell(&self, node: &Node) -> Result<Shell> {
        let kubectl = BinaryCache::from_env()?.ensure(&[Binary::Kubectl]).await?.path(Binary::Kubectl);
        let mut bash = std::process::Command::new("bash");
        bash.env("KUBECONFIG", self.cluster.kubeconfig()).env("PEAT_NODE_API", node.api_url());
        let mut shell = Shell::start(bash.current_dir(node.dir()));
        for binary in [kubectl, program("kubectl-peat")] {
            shell.run(&format!("PATH={}:$PATH", binary.with_file_name("").display()));
        }
        Ok(shell)
    }

    /// The text of a page in `docs`, with this namespace for that of its hub.
    pub(super) fn guide(&self, page: &str) -> String {
        read(&format!("docs/{page}.md")).replace("harbour", self.namespace.name())
    }

    /// Runs `kubectl peat`. The error has its standard error.
    pub(super) async fn peat(&self, args: &[&str]) -> Result<String> {
        let [out, _] = self.run_plugin(args).await?;
        Ok(out)
    }

    /// The same, and returns what it has written to standard error.
    pub(super) async fn notes(&self, args: &[&str]) -> Result<String> {
        let [_, error] = self.run_plugin(args).await?;
        Ok(error)
    }

    async fn run_plugin(&self, args: &[&str]) -> Result<[String; 2]> {
        let mut command = Command::new(program("kubectl-peat"));
        command.env("KUBECONFIG", self.cluster.kubeconfig()).args(["-n", self.namespace.name()]).args(args);
        let output = command.output().await?;
        let [out, error] = [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        ensure!(output.status.success(), "{}: {out}{error}", output.status);
        Ok([out, error])
    }

    /// Runs `kubectl peat join` with the text of an invitation.
    pub(super) async fn join(&self, invitation: &str, flags: &[&str]) -> Result<String> {
        let file = tempfile::NamedTempFile::new()?;
        std::fs::write(file.path(), invitation)?;
        self.peat(&[&["join", &file.path().to_string_lossy()], flags].concat()).await
    }

    /// Invites a machine, and starts it.
    pub(super) async fn machine(&self, name: &str, flags: &[&str]) -> Result<Node> {
        let mut node = invited(Node::prepare(flags), &self.peat(&["invite", name]).await?);
        node.start(&[]).await;
        Ok(node)
    }

    pub(super) async fn wait_for_reason(&self, kind: &str, reason: &str) -> Result<String> {
        wait_for_reason(&self.api(), MESH, kind, reason).await
    }

    /// Waits until a condition of a site has this reason.
    pub(super) async fn wait_for_site(&self, name: &str, reason: &str) -> Result<PeatPeer> {
        let has_reason = |peer: &PeatPeer| peer.status.iter().flat_map(|s| &s.conditions).any(|c| c.reason == reason);
        wait_for_object(TIMEOUT, &format!("{name} to be {reason}"), &self.api(), name, has_reason).await
    }
}

/// Gives a node the text of an invitation.
pub(super) fn invited(mut node: Node, invitation: &str) -> Node {
    let file = node.dir().join("invitation");
    std::fs::write(&file, invitation).expect("write the invitation");
    node.add_flags(&["--join-file", &file.to_string_lossy()]);
    node
}

/// Runs a command of `peat-node` against `node`. The error has its standard error.
pub(super) async fn command(node: &Node, args: &[&str]) -> Result<String> {
    let output = Command::from(peat_node(&[args, &["--api", &node.api_url()]].concat())).output().await?;
    let [out, error] = [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    ensure!(output.status.success(), "{}: {out}{error}", output.status);
    Ok(out)
}

/// Waits until `run` returns a text or an error that contains `text`.
pub(super) async fn wait_for_text(text: &str, run: impl AsyncFn() -> Result<String>) -> Result<()> {
    wait_for(TIMEOUT, text, async || {
        let output = run().await.unwrap_or_else(|error| format!("{error:#}"));
        if output.contains(text) { Ok(()) } else { Err(output) }
    })
    .await
}

/// Writes a document on `from`, and waits until `to` has it.
pub(super) async fn crosses(from: &Node, to: &Node, id: &str) -> Result<()> {
    from.put("logs", id, "{}").await;
    wait_for_document(to, "logs", id).await
}

pub(super) async fn wait_for_document(node: &Node, collection: &str, id: &str) -> Result<()> {
    let what = format!("{collection}/{id}");
    wait_for(TIMEOUT, &what, async || node.get(collection, id).await.map(drop).ok_or_else(|| node.log())).await
}

pub(super) async fn wait_for_peers(node: &Node, count: usize) -> Result<()> {
    wait_for(TIMEOUT, &format!("{count} peers"), async || {
        (node.peers().await == count).then_some(()).ok_or_else(|| node.log())
    })
    .await
}

pub(super) async fn wait_for_log(node: &Node, text: &str) -> Result<()> {
    wait_for(TIMEOUT, text, async || Some(node.log()).filter(|log| !log.contains(text)).map_or(Ok(()), Err)).await
}

/// Waits until the node has stored a notice with this text.
pub(super) async fn wait_for_notice(site: &Node, text: &str) -> Result<()> {
    wait_for(TIMEOUT, &format!("a notice with {text}"), async || {
        let file = std::fs::read(site.data().join("site")).unwrap_or_default();
        String::from_utf8_lossy(&file).contains(text).then_some(()).ok_or_else(|| site.log())
    })
    .await
}

/// The text of an error that must occur.
pub(super) fn refusal<T: std::fmt::Debug>(result: Result<T>) -> String {
    format!("{:#}", result.expect_err("it was accepted"))
}
