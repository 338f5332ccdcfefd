//! The handle of a running cluster, the same for every flavor: clients, kubectl, helm, namespaces and images.

use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use tokio::sync::OnceCell;

use crate::binaries::{Binary, BinaryCache};
use crate::command::{self, Run};
use crate::envtest::{self, EnvtestOptions, EphemeralControlPlane};
use crate::retry::Retryable;
use crate::state::{Flavor, StateDir, default_root};
use crate::{files, kind, local};

/// A running cluster.
#[derive(Debug)]
pub struct Cluster {
    kubeconfig: PathBuf,
    server: String,
    cache: BinaryCache,
    origin: Origin,
}

/// Who started the cluster, which decides what operations it supports.
#[derive(Debug)]
enum Origin {
    /// Started by this value, and stopped when it is dropped.
    Ephemeral(EphemeralControlPlane),
    /// Brought up by name; it outlives this process.
    Named(Flavor, StateDir),
    /// The user's own cluster.
    External,
}

impl Cluster {
    /// Starts a control plane without nodes. It stops when this value is dropped, at the latest with this process.
    pub async fn envtest(options: EnvtestOptions) -> Result<Self> {
        Self::envtest_of(BinaryCache::from_env()?, options).await
    }

    /// Like [`Self::envtest`], of the oldest Kubernetes that the operator supports. Needs micromamba.
    pub async fn oldest_envtest() -> Result<Self> {
        let cache = BinaryCache::from_env()?.with_assets(kind::kubernetes_of("1.33.4").await?);
        Self::envtest_of(cache, EnvtestOptions::default()).await
    }

    async fn envtest_of(cache: BinaryCache, options: EnvtestOptions) -> Result<Self> {
        let control_plane = envtest::start_ephemeral(&cache, &options).await.context(Retryable::SetUp)?;
        let kubeconfig = control_plane.dir.state.kubeconfig();
        let server = control_plane.server.clone();
        Ok(Self { kubeconfig, server, cache, origin: Origin::Ephemeral(control_plane) })
    }

    /// The control plane that tests share. Each test creates its own namespace.
    ///
    /// Cluster-wide objects (CRDs, webhook configurations) are shared too: use server-side apply, and give each webhook
    /// configuration a unique name and selector.
    ///
    /// `cargo xtask test` names it in `PEAT_CONTROL_PLANE`. It must be new, and schedule no pods. Without that variable,
    /// one is started that stops with this process.
    pub async fn shared_envtest() -> Result<&'static Self> {
        static SHARED: OnceCell<Cluster> = OnceCell::const_new();
        SHARED.get_or_try_init(Self::attach_or_start_envtest).await
    }

    /// Uses the control plane that the environment names, and otherwise starts one.
    async fn attach_or_start_envtest() -> Result<Self> {
        let Ok(name) = std::env::var("PEAT_CONTROL_PLANE") else {
            return Self::envtest(EnvtestOptions::default()).await;
        };
        let state = StateDir::new(&default_root(), &name);
        let record = state.read_record().with_context(|| format!("the cluster {name} is not up"))?;
        Ok(Self::named(record.flavor, state, record.server, BinaryCache::from_env()?))
    }

    /// The cluster of the current context in `$KUBECONFIG`, else in `~/.kube/config`.
    pub(crate) fn from_user_kubeconfig() -> Result<Self> {
        let from_env = std::env::var_os("KUBECONFIG").filter(|value| !value.is_empty()).map(PathBuf::from);
        let default = || std::env::var_os("HOME").map(|home| Path::new(&home).join(".kube/config"));
        let kubeconfig = from_env
            .or_else(default)
            .filter(|path| path.is_file())
            .context("find your kubeconfig: set KUBECONFIG to one file, or write ~/.kube/config")?;
        Ok(Self { kubeconfig, server: String::new(), cache: BinaryCache::from_env()?, origin: Origin::External })
    }

    /// A cluster that was brought up by name.
    pub(crate) fn named(flavor: Flavor, state: StateDir, server: String, cache: BinaryCache) -> Self {
        Self { kubeconfig: state.kubeconfig(), server, cache, origin: Origin::Named(flavor, state) }
    }

    /// The administrator's kubeconfig.
    pub fn kubeconfig(&self) -> &Path {
        &self.kubeconfig
    }

    /// The value of `PEAT_CONTROL_PLANE` with which another process uses this cluster. None for the user's own.
    pub fn name(&self) -> Option<&str> {
        let state = match &self.origin {
            Origin::Ephemeral(control_plane) => &control_plane.dir.state,
            Origin::Named(_, state) => state,
            Origin::External => return None,
        };
        state.path().file_name()?.to_str()
    }

    /// Whether kind runs it.
    pub fn is_kind(&self) -> bool {
        matches!(self.origin, Origin::Named(Flavor::Kind, _))
    }

    /// The API server's URL; empty for the user's own cluster.
    pub fn server(&self) -> &str {
        &self.server
    }

    /// Puts a local cluster behind address translation, apart from the pods of others. Unless `is_up`, no UDP passes.
    pub async fn set_site_link(&self, is_up: bool) -> Result<()> {
        local::set_site_link(self.local()?, is_up).await
    }

    /// Enforces the NetworkPolicies of a local cluster. The last rules stay when the result is dropped, so the cluster must
    /// not be a shared one.
    pub async fn enforce_network_policies(&self) -> Result<tokio::process::Child> {
        local::policies::enforce(self.local()?).await
    }

    /// Limits the UDP of that link to so many kbit/s in each direction.
    pub async fn limit_site_link(&self, kilobits: u32) -> Result<()> {
        local::limit_site_link(self.local()?, kilobits).await
    }

    /// The bytes that have passed that limit in both directions.
    pub async fn site_link_bytes(&self) -> Result<u64> {
        local::site_link_bytes(self.local()?).await
    }

    /// Sets the `hosts.toml` that containerd uses for all registries.
    pub fn set_registry_hosts(&self, hosts: &str) -> Result<()> {
        local::set_registry_hosts(self.local()?, hosts)
    }

    /// Removes an image from the node.
    pub async fn remove_image(&self, name: &str) -> Result<()> {
        local::remove_image(self.local()?, name).await
    }

    fn local(&self) -> Result<&StateDir> {
        let Origin::Named(Flavor::Local, state) = &self.origin else { bail!("only a local cluster can do that") };
        Ok(state)
    }

    /// Runs kubectl and returns its standard output.
    pub async fn kubectl<S: AsRef<str>>(&self, args: impl IntoIterator<Item = S>) -> Result<String> {
        self.run_tool(Binary::Kubectl, args, "").await
    }

    /// Runs kubectl with `input` on standard input, for arguments like `-f -`, and returns its standard output.
    pub async fn kubectl_with_input<S: AsRef<str>>(
        &self,
        args: impl IntoIterator<Item = S>,
        input: &str,
    ) -> Result<String> {
        self.run_tool(Binary::Kubectl, args, input).await
    }

    /// Runs `kubectl apply --server-side` on `manifests` (YAML or JSON) and returns its standard output.
    pub async fn apply(&self, manifests: &str) -> Result<String> {
        self.kubectl_with_input(command::SERVER_SIDE_APPLY, manifests).await
    }

    /// Runs helm and returns its standard output. The user's own helm caches and repositories are not used.
    pub async fn helm<S: AsRef<str>>(&self, args: impl IntoIterator<Item = S>) -> Result<String> {
        self.run_tool(Binary::Helm, args, "").await
    }

    /// Loads the docker-archive `archive` (see [`crate::image`]) into the nodes. Not supported by the user's own
    /// cluster, which needs a registry.
    pub async fn load_image(&self, archive: &Path) -> Result<()> {
        match &self.origin {
            Origin::Named(Flavor::Local, state) => Ok(local::load_image(state, archive).await?),
            Origin::Named(Flavor::Kind, state) => kind::load_image(state, archive).await,
            Origin::Named(Flavor::Envtest, _) | Origin::Ephemeral(_) | Origin::External => {
                bail!("only local and kind clusters can load images")
            }
        }
    }

    /// Power-cycles the node of a local cluster: containers die, memory volumes are emptied, pods keep their UIDs.
    /// Returns when the node is Ready, which is before its pods are.
    pub async fn reboot_node(&self) -> Result<()> {
        match &self.origin {
            Origin::Named(Flavor::Local, state) => Ok(local::reboot_node(&self.cache, state).await?),
            Origin::Named(..) | Origin::Ephemeral(_) | Origin::External => {
                bail!("only a local cluster can reboot its node")
            }
        }
    }

    /// The names of the nodes that are not part of the control plane.
    pub async fn workers(&self) -> Result<Vec<String>> {
        let get =
            ["get", "nodes", "-l=!node-role.kubernetes.io/control-plane", "-o=jsonpath={.items[*].metadata.name}"];
        Ok(self.kubectl(get).await?.split_whitespace().map(str::to_owned).collect())
    }

    /// Cuts or restores the power of a node of a kind cluster. Kubernetes notices it later.
    pub async fn set_power(&self, node: &str, is_on: bool) -> Result<()> {
        let Origin::Named(Flavor::Kind, state) = &self.origin else { bail!("only kind can switch a node off") };
        kind::set_power(state, node, is_on).await
    }

    /// Runs a script of the shell as root on a node of a kind cluster.
    pub async fn run_on(&self, node: &str, script: &str) -> Result<()> {
        let Origin::Named(Flavor::Kind, state) = &self.origin else { bail!("only the nodes of kind have a shell") };
        kind::run_on(state, node, script).await.map(drop)
    }

    /// Does [`Self::run_on`] on each worker.
    pub async fn run_on_workers(&self, script: &str) -> Result<()> {
        for worker in self.workers().await? {
            self.run_on(&worker, script).await?;
        }
        Ok(())
    }

    /// The address at which the API server reaches this process.
    pub fn address_of_this_machine(&self) -> Result<IpAddr> {
        let Origin::Named(Flavor::Kind, state) = &self.origin else { return Ok(Ipv4Addr::LOCALHOST.into()) };
        Ok(kind::machine_address(state)?.parse()?)
    }

    /// Restarts etcd, API server and controllers. Pods of workers keep running. Returns when the API server is ready.
    pub async fn restart_control_plane(&self) -> Result<()> {
        match &self.origin {
            Origin::Named(Flavor::Local, state) => Ok(local::restart_control_plane(&self.cache, state).await?),
            Origin::Named(Flavor::Kind, state) => kind::restart_control_plane(state).await,
            Origin::Named(..) | Origin::Ephemeral(_) | Origin::External => {
                bail!("only local and kind clusters can restart their control plane")
            }
        }
    }

    async fn run_tool<S: AsRef<str>>(
        &self,
        binary: Binary,
        args: impl IntoIterator<Item = S>,
        input: &str,
    ) -> Result<String> {
        let path = self.cache.ensure(&[binary]).await?.path(binary);
        let tool_dir = self.tool_dir();
        files::create_dir(&tool_dir)?;
        let args: Vec<String> = args.into_iter().map(|arg| arg.as_ref().to_owned()).collect();
        let run = Run::new(path)
            .args(args)
            .env("KUBECONFIG", &self.kubeconfig)
            .env("KUBECACHEDIR", tool_dir.join("kubectl"))
            .env("HELM_CACHE_HOME", tool_dir.join("helm/cache"))
            .env("HELM_CONFIG_HOME", tool_dir.join("helm/config"))
            .env("HELM_DATA_HOME", tool_dir.join("helm/data"));
        run.input(input).output().await
    }

    /// The folder for the caches of kubectl and helm.
    fn tool_dir(&self) -> PathBuf {
        match &self.origin {
            Origin::Ephemeral(control_plane) => control_plane.dir.state.path().join("tools"),
            Origin::Named(_, state) => state.path().join("tools"),
            Origin::External => default_root().join("user-tools"),
        }
    }
}
