//! Runs the operator in this process, on its own runtime, with its webhook registered by URL.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Mutex;
use std::thread::JoinHandle;

use anyhow::{Context, Result, anyhow, bail};
use k8s_openapi::api::admissionregistration::v1::{MutatingWebhookConfiguration, ValidatingWebhookConfiguration};
use k8s_openapi::api::core::v1::Namespace;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{Api, ObjectMeta, Patch, PatchParams};
use kube::runtime::conditions::is_crd_established;
use kube::runtime::wait::await_condition;
use kube::{Client, ResourceExt};
use peat_cluster::{Cluster, wait_for, wait_for_object};
use peat_operator::config::{Config, ListenAddresses, LogFormat};
use peat_operator::webhook::{Target, validation, webhook_configuration};
use peat_operator::{Listeners, run};
use serde_json::json;
use tokio::sync::OnceCell;
use tokio_util::sync::CancellationToken;

use super::TIMEOUT;
use crate::http_client;

/// Namespace of the operator.
pub const NAMESPACE: &str = "peat-system";
/// Name of its MutatingWebhookConfiguration.
pub const WEBHOOK_CONFIGURATION: &str = "peat-operator";
/// The default image of the sidecar.
pub const SIDECAR_IMAGE: &str = "peat.example/peat-node:test";
/// The label of a namespace whose objects the operator does not validate, as if they were applied while it was down.
pub const UNCHECKED: (&str, &str) = ("peat.example/unchecked", "true");
/// Has the addresses of the shared operator, if another process runs it.
const VARIABLE: &str = "PEAT_TEST_OPERATOR";
/// Field manager of the tests.
const MANAGER: &str = "peat-tests";

/// An operator for tests.
#[derive(Debug)]
pub struct RunningOperator {
    /// `https://127.0.0.1:port` of the membership server.
    pub membership_url: String,
    /// The address of the health and metrics endpoints.
    pub admin: SocketAddr,
    webhook: SocketAddr,
    stop: CancellationToken,
    kill: CancellationToken,
    thread: Mutex<Option<JoinHandle<Result<()>>>>,
}

impl RunningOperator {
    /// The operator that tests share, on the shared control plane. It runs in the process that printed
    /// [`Self::variable`], or else in this one.
    pub async fn shared() -> Result<&'static Self> {
        static SHARED: OnceCell<RunningOperator> = OnceCell::const_new();
        SHARED.get_or_try_init(Self::attach_or_start).await
    }

    /// Uses the operator of another process if the environment names one, and otherwise starts one.
    async fn attach_or_start() -> Result<Self> {
        match std::env::var(VARIABLE) {
            Ok(addresses) => Self::in_other_process(&addresses),
            Err(_) => Self::start(Cluster::shared_envtest().await?).await,
        }
    }

    /// The variable, with its value, that lets other processes share this operator.
    pub fn variable(&self) -> String {
        format!("{VARIABLE}={},{},{}", self.membership_url, self.admin, self.webhook)
    }

    fn in_other_process(addresses: &str) -> Result<Self> {
        let [membership_url, admin, webhook] = addresses.split(',').collect::<Vec<_>>()[..] else {
            bail!("{VARIABLE} must have three addresses");
        };
        Ok(Self {
            membership_url: membership_url.to_owned(),
            admin: admin.parse()?,
            webhook: webhook.parse()?,
            stop: CancellationToken::new(),
            kill: CancellationToken::new(),
            thread: Mutex::new(None),
        })
    }

    /// Installs the CRDs, the namespace and the webhook configuration, then starts an operator and waits until it is
    /// ready.
    pub async fn start(cluster: &Cluster) -> Result<Self> {
        Self::start_as(cluster, None).await
    }

    /// Like [`RunningOperator::start`], with the permissions of `user`, such as `system:serviceaccount:<ns>:<name>`.
    pub async fn start_as(cluster: &Cluster, user: Option<String>) -> Result<Self> {
        let client = cluster.client().await?;
        install_prerequisites(&client).await?;
        let operator = Self::launch(cluster, config(), user)?;
        let url = format!("https://{}", operator.webhook);
        register_webhook(&client, WEBHOOK_CONFIGURATION, &url).await?;
        register_validation(&client, &url).await?;
        operator.wait_until_ready(&client, WEBHOOK_CONFIGURATION).await?;
        Ok(operator)
    }

    /// Stops the operator, and starts another at its addresses. Running nodes find that one as they would a new pod.
    pub async fn restart(&self, cluster: &Cluster) -> Result<Self> {
        self.stop().await?;
        let membership = self.membership_url.trim_start_matches("https://").parse()?;
        let listen = ListenAddresses { webhook: self.webhook, membership, admin: self.admin };
        let operator = Self::launch(cluster, Config { listen, ..config() }, None)?;
        operator.wait_until_ready(&cluster.client().await?, WEBHOOK_CONFIGURATION).await?;
        Ok(operator)
    }

    /// Starts another replica and waits until it is ready. The API server calls the webhook of the first one.
    pub async fn start_replica(cluster: &Cluster) -> Result<Self> {
        let operator = Self::launch(cluster, config(), None)?;
        operator.wait_until_ready(&cluster.client().await?, WEBHOOK_CONFIGURATION).await?;
        Ok(operator)
    }

    /// Starts another installation, whose namespace and webhook configuration are called `name`.
    pub async fn start_installation(cluster: &Cluster, name: &str, user: Option<String>) -> Result<Self> {
        let client = cluster.client().await?;
        let config = Config { namespace: name.to_owned(), webhook_configuration: name.to_owned(), ..config() };
        let operator = Self::launch(cluster, config, user)?;
        register_webhook(&client, name, &format!("https://{}", operator.webhook)).await?;
        operator.wait_until_ready(&client, name).await?;
        Ok(operator)
    }

    fn launch(cluster: &Cluster, mut config: Config, user: Option<String>) -> Result<Self> {
        let address = cluster.address_of_this_machine()?;
        if !address.is_loopback() {
            config.listen.webhook.set_ip(address);
            config.tls_names.push(address.to_string());
        }
        let (started, addresses) = std::sync::mpsc::channel();
        let stop = CancellationToken::new();
        let kill = CancellationToken::new();
        let kubeconfig = cluster.kubeconfig().to_owned();
        let stopped = stop.clone();
        let killed = kill.clone();
        let thread = std::thread::Builder::new().name("operator".to_owned()).spawn(move || {
            let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
            let operator = killed.run_until_cancelled(serve(config, kubeconfig, user, stopped, started));
            runtime.block_on(operator).unwrap_or(Ok(()))
        })?;
        let [webhook, membership, admin] = addresses.recv().context("the operator did not open its listeners")?;
        let membership_url = format!("https://{membership}");
        Ok(Self { membership_url, admin, webhook, stop, kill, thread: Mutex::new(Some(thread)) })
    }

    /// Ends the operator like SIGKILL: in the middle of its tasks.
    pub async fn kill(&self) -> Result<()> {
        self.kill.cancel();
        self.join().await
    }

    /// Stops the operator and returns its result.
    pub async fn stop(&self) -> Result<()> {
        self.stop.cancel();
        self.join().await
    }

    async fn join(&self) -> Result<()> {
        let thread = self.thread.lock().map_err(|_| anyhow!("a test panicked"))?.take();
        let Some(thread) = thread else { return Ok(()) };
        let joined = tokio::task::spawn_blocking(move || thread.join()).await?;
        joined.map_err(|_| anyhow!("the operator panicked"))?
    }

    /// Gets a path of the health and metrics listener: status code and body.
    pub async fn get(&self, path: &str) -> Result<(u16, String)> {
        http_client::get(self.admin, path).await
    }

    async fn wait_until_ready(&self, client: &Client, configuration: &str) -> Result<()> {
        wait_for(TIMEOUT, "the operator", async || match self.get("/readyz").await {
            Ok((200, _)) => Ok(()),
            Ok((_, text)) => Err(text),
            Err(error) => Err(error.to_string()),
        })
        .await?;
        wait_for_ca_bundle(client, configuration).await
    }
}

impl Drop for RunningOperator {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

/// The flags of the chart, with loopback addresses.
fn config() -> Config {
    let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    Config {
        namespace: NAMESPACE.to_owned(),
        pod_name: None,
        membership_url: String::new(),
        listen: ListenAddresses { webhook: any, membership: any, admin: any },
        sidecar_image: SIDECAR_IMAGE.to_owned(),
        image: None,
        proxy: None,
        webhook_configuration: WEBHOOK_CONFIGURATION.to_owned(),
        tls_names: vec![Ipv4Addr::LOCALHOST.to_string()],
        evict_pods: true,
        log_level: "info".to_owned(),
        log_format: LogFormat::Text,
    }
}

async fn serve(
    mut config: Config,
    kubeconfig: std::path::PathBuf,
    user: Option<String>,
    stop: CancellationToken,
    started: std::sync::mpsc::Sender<[SocketAddr; 3]>,
) -> Result<()> {
    let listeners = Listeners::bind(&config).await?;
    let addresses =
        [listeners.webhook.local_addr()?, listeners.membership.local_addr()?, listeners.admin.local_addr()?];
    config.membership_url = format!("https://{}", addresses[1]);
    let kubeconfig = kube::config::Kubeconfig::read_from(kubeconfig)?;
    let options = kube::config::KubeConfigOptions::default();
    let mut access = kube::Config::from_custom_kubeconfig(kubeconfig, &options).await?;
    access.auth_info.impersonate = user;
    let client = Client::try_from(access)?;
    started.send(addresses).map_err(|_| anyhow!("the starting test is gone"))?;
    Ok(run(config, listeners, client, stop).await?)
}

/// Installs the CRDs and the operator's namespace.
pub async fn install_prerequisites(client: &Client) -> Result<()> {
    install_definitions(client).await?;
    let metadata = ObjectMeta { name: Some(NAMESPACE.to_owned()), ..ObjectMeta::default() };
    let namespace = Namespace { metadata, ..Namespace::default() };
    apply(&Api::all(client.clone()), NAMESPACE, &namespace).await?;
    Ok(())
}

/// Applies the CRDs and waits until they are established.
pub async fn install_definitions(client: &Client) -> Result<()> {
    let api: Api<CustomResourceDefinition> = Api::all(client.clone());
    for definition in peat_crds::all() {
        let name = definition.name_any();
        apply(&api, &name, &definition).await?;
        tokio::time::timeout(TIMEOUT, await_condition(api.clone(), &name, is_crd_established())).await??;
    }
    Ok(())
}

/// Registers the webhook by URL.
pub async fn register_webhook(client: &Client, name: &str, url: &str) -> Result<MutatingWebhookConfiguration> {
    let configuration = webhook_configuration(name, NAMESPACE, &Target::Url(url.to_owned()));
    apply(&Api::all(client.clone()), name, &configuration).await
}

/// Creates the configuration of the validating webhook as the chart does, but with a URL.
async fn register_validation(client: &Client, url: &str) -> Result<()> {
    let webhook = json!({
        "name": validation::NAME,
        "admissionReviewVersions": ["v1"],
        "clientConfig": { "url": format!("{url}{}", validation::PATH) },
        "failurePolicy": "Ignore",
        "sideEffects": "None",
        "namespaceSelector": { "matchExpressions": [{ "key": UNCHECKED.0, "operator": "DoesNotExist" }] },
    });
    let configuration = json!({ "metadata": { "name": WEBHOOK_CONFIGURATION }, "webhooks": [webhook] });
    let configuration: ValidatingWebhookConfiguration = serde_json::from_value(configuration)?;
    apply(&Api::all(client.clone()), WEBHOOK_CONFIGURATION, &configuration).await.map(drop)
}

/// Waits until the API server asks the operator about PeatMeshes.
pub async fn wait_for_validation(cluster: &Cluster) -> Result<()> {
    let spec = json!({ "sidecar": { "hold": ["charts:"] } });
    let mesh =
        json!({ "apiVersion": "peat.mesh/v1alpha1", "kind": "PeatMesh", "metadata": { "name": "a" }, "spec": spec });
    wait_for(TIMEOUT, "the validating webhook", async || {
        match cluster.kubectl_with_input(["create", "--dry-run=server", "-f", "-"], &mesh.to_string()).await {
            Err(error) if format!("{error:#}").contains("spec.sidecar.hold") => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await
}

/// Waits until both webhooks of a configuration have a CA bundle.
pub async fn wait_for_ca_bundle(client: &Client, name: &str) -> Result<()> {
    let is_set = |configuration: &MutatingWebhookConfiguration| {
        let webhooks = configuration.webhooks.iter().flatten();
        webhooks.filter(|webhook| webhook.client_config.ca_bundle.is_some()).count() == 2
    };
    wait_for_object(TIMEOUT, "the CA bundle", &Api::all(client.clone()), name, is_set).await?;
    Ok(())
}

/// Applies an object server-side.
pub async fn apply<K>(api: &Api<K>, name: &str, object: &K) -> Result<K>
where
    K: Clone + std::fmt::Debug + serde::de::DeserializeOwned + serde::Serialize,
{
    let applied = api.patch(name, &PatchParams::apply(MANAGER), &Patch::Apply(object)).await;
    applied.with_context(|| format!("apply {name}"))
}
