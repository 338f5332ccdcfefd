//! Starts and stops the parts of the operator.

use std::io::ErrorKind;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::AsFd as _;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Secret;
use kube::{Api, Client};
use peat_operator_core::mesh::status::WebhookState;
use peat_serve::admin;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::admin::AdminState;
use crate::authority::mesh::MeshAuthorities;
use crate::authority::secret::AuthoritySecret;
use crate::config::{Config, ListenAddresses};
use crate::controller::{self, CACHE_NAMES, Watches};
use crate::installation::{self, Installation};
use crate::leadership::Leadership;
use crate::lease::LeaderLease;
use crate::membership::{self, MembershipService};
use crate::metrics::Metrics;
use crate::readiness::Readiness;
use crate::settings::{NodeSettings, has_ipv6};
use crate::standby;
use crate::tls::{self, Limits, TlsError, TlsIdentity};
use crate::webhook::{self, Webhook, ca_bundle};

/// Name of the TLS certificate in [`Readiness`].
const TLS: &str = "TLS";
/// Time for all tasks to end at a shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);
/// The API server opens few connections to a webhook.
const WEBHOOK_LIMITS: Limits = Limits { connections: 256, streams: 256 };
/// Each node has one connection with one stream, and a few more while it reconnects.
const MEMBERSHIP_LIMITS: Limits = Limits { connections: 20_000, streams: 4 };

/// The operator could not start.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// An address is in use or not available.
    #[error("cannot listen on {address} for {purpose}")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// What the operator serves there.
        purpose: &'static str,
        /// The cause.
        source: std::io::Error,
    },
    /// It is not known whether another installation manages the cluster.
    #[error("cannot look for other installations of the operator")]
    Installations(#[source] kube::Error),
    /// There is no TLS certificate.
    #[error(transparent)]
    Tls(#[from] TlsError),
}

/// The listening sockets. They are bound before the operator starts, so that it fails early if a port is in use.
#[derive(Debug)]
pub struct Listeners {
    /// Admission webhook.
    pub webhook: TcpListener,
    /// Membership server.
    pub membership: TcpListener,
    /// Health and metrics.
    pub admin: TcpListener,
}

impl Listeners {
    /// Binds the listen addresses of the configuration.
    pub async fn bind(config: &Config) -> Result<Self, RunError> {
        let bind = async |address, purpose| {
            bind_socket(address).await.map_err(|source| RunError::Listen { address, purpose, source })
        };
        let ListenAddresses { webhook, membership, admin } = config.listen;
        Ok(Self {
            webhook: bind(webhook, "the webhook").await?,
            membership: bind(membership, "the membership server").await?,
            admin: bind(admin, "health and metrics").await?,
        })
    }
}

/// Binds a socket. On a machine without IPv6, `[::]` falls back to `0.0.0.0`.
async fn bind_socket(address: SocketAddr) -> std::io::Result<TcpListener> {
    match TcpListener::bind(address).await {
        Err(error) if address.ip() == Ipv6Addr::UNSPECIFIED && error.kind() != ErrorKind::AddrInUse => {
            TcpListener::bind((Ipv4Addr::UNSPECIFIED, address.port())).await
        }
        result => result,
    }
}

/// A second handle of a listening socket, which stays open when that is dropped.
fn share(listener: &TcpListener, purpose: &'static str) -> Result<TcpListener, RunError> {
    let address = listener.local_addr().unwrap_or_else(|_| (Ipv4Addr::UNSPECIFIED, 0).into());
    let shared = listener.as_fd().try_clone_to_owned().and_then(|socket| TcpListener::from_std(socket.into()));
    shared.map_err(|source| RunError::Listen { address, purpose, source })
}

/// Runs the operator until `stop` is cancelled.
pub async fn run(
    config: Config,
    listeners: Listeners,
    client: Client,
    stop: CancellationToken,
) -> Result<(), RunError> {
    let version = env!("CARGO_PKG_VERSION");
    tracing::info!(version, namespace = config.namespace, membership = config.membership_url, "starting peat-operator");
    let tasks = TaskTracker::new();
    let started = Operator::new(config, client, tasks.clone(), stop.clone()).start(listeners).await;
    if started.is_err() {
        stop.cancel();
    }
    stop.cancelled().await;
    tasks.close();
    if timeout(SHUTDOWN_TIMEOUT, tasks.wait()).await.is_err() {
        tracing::warn!(timeout = ?SHUTDOWN_TIMEOUT, "some tasks did not finish before the timeout");
    }
    started
}

/// What the parts of the operator share.
struct Operator {
    config: Config,
    context: controller::Context,
    metrics: Arc<Metrics>,
    authorities: Arc<MeshAuthorities>,
    readiness: Readiness,
    tasks: TaskTracker,
    stop: CancellationToken,
}

impl Operator {
    fn new(config: Config, client: Client, tasks: TaskTracker, stop: CancellationToken) -> Self {
        let parts: Vec<&str> = CACHE_NAMES.into_iter().chain([TLS]).collect();
        Self {
            authorities: Arc::new(MeshAuthorities::new(Api::namespaced(client.clone(), &config.namespace))),
            context: controller::Context { client, caches: Arc::default(), queues: Arc::default() },
            config,
            metrics: Arc::default(),
            readiness: Readiness::waiting_for(&parts),
            tasks,
            stop,
        }
    }

    /// Starts the admin server early, so that the kubelet can probe it. The controllers wait for the caches.
    async fn start(&self, listeners: Listeners) -> Result<(), RunError> {
        let Listeners { webhook, membership, admin } = listeners;
        let client = &self.context.client;
        let own = &self.config.webhook_configuration;
        if let Some(first) = installation::find_first(client, own).await.map_err(RunError::Installations)? {
            self.stand_back(&first, share(&webhook, "the webhook")?, share(&admin, "health")?).await?;
        }
        if self.stop.is_cancelled() {
            return Ok(());
        }
        installation::annotate(client, own, None).await.map_err(RunError::Installations)?;
        let state = AdminState {
            metrics: Arc::clone(&self.metrics),
            caches: Arc::clone(&self.context.caches),
            readiness: self.readiness.clone(),
        };
        self.tasks.spawn(admin::serve(admin, admin::routes(state), self.stop.clone()));
        let watches = Watches {
            context: self.context.clone(),
            operator_namespace: self.config.namespace.clone(),
            readiness: self.readiness.clone(),
            tasks: self.tasks.clone(),
            stop: self.stop.clone(),
        };
        watches.start();
        let tls = self.load_tls_identity().await?;
        let settings = NodeSettings {
            sidecar_image: self.config.sidecar_image.clone(),
            operator_image: self.config.image.clone(),
            membership_url: self.config.membership_url.clone(),
            ca_bundle: tls.ca_bundle(),
            has_ipv6: has_ipv6(),
            proxy: self.config.proxy.clone(),
            evict_pods: self.config.evict_pods,
        };
        self.start_webhook(webhook, &tls, &settings);
        self.start_controllers(settings);
        if self.stop.run_until_cancelled(self.readiness.complete()).await.is_none() {
            return Ok(());
        }
        self.start_membership_server(membership, &tls);
        tracing::info!("peat-operator is ready");
        Ok(())
    }

    /// Admits all pods unchanged, until this installation takes over from `first` or stops.
    async fn stand_back(&self, first: &Installation, webhook: TcpListener, admin: TcpListener) -> Result<(), RunError> {
        let client = &self.context.client;
        let own = &self.config.webhook_configuration;
        let stop = self.stop.child_token();
        let _stop_at_return = stop.clone().drop_guard();
        let secrets: Api<Secret> = Api::namespaced(client.clone(), &self.config.namespace);
        let tls = TlsIdentity::load(&secrets, AuthoritySecret::of_operator(), self.config.tls_names.clone()).await?;
        self.tasks.spawn(Arc::clone(&tls).keep_current(secrets, stop.clone()));
        let api = Api::all(client.clone());
        let state = watch::Sender::new(WebhookState::Pending);
        self.tasks.spawn(ca_bundle::keep_current(api, own.clone(), tls.ca_bundle(), state, true, stop.clone()));
        let app = standby::router(&self.config.namespace, first);
        self.tasks.spawn(tls::serve(webhook, tls, app, WEBHOOK_LIMITS, self.tasks.clone(), stop.clone()));
        let state = AdminState {
            metrics: Arc::clone(&self.metrics),
            caches: Arc::clone(&self.context.caches),
            readiness: Readiness::default(),
        };
        self.tasks.spawn(admin::serve(admin, admin::routes(state), stop.clone()));
        stop.run_until_cancelled(standby::wait_for_takeover(client, own)).await;
        Ok(())
    }

    async fn load_tls_identity(&self) -> Result<Arc<TlsIdentity>, RunError> {
        let secrets: Api<Secret> = Api::namespaced(self.context.client.clone(), &self.config.namespace);
        let names = self.config.tls_names.clone();
        let tls = TlsIdentity::load(&secrets, AuthoritySecret::of_operator(), names).await?;
        self.tasks.spawn(Arc::clone(&tls).keep_current(secrets, self.stop.clone()));
        self.readiness.set_ready(TLS);
        Ok(tls)
    }

    fn start_webhook(&self, listener: TcpListener, tls: &Arc<TlsIdentity>, settings: &NodeSettings) {
        let webhook = Webhook {
            caches: Arc::clone(&self.context.caches),
            settings: settings.clone(),
            metrics: Arc::clone(&self.metrics),
            readiness: self.readiness.clone(),
        };
        self.serve(listener, tls, webhook::router(webhook), WEBHOOK_LIMITS);
    }

    fn start_membership_server(&self, listener: TcpListener, tls: &Arc<TlsIdentity>) {
        let context = membership::Context::new(
            self.context.client.clone(),
            Arc::clone(&self.context.caches),
            Arc::clone(&self.authorities),
            Arc::clone(&self.metrics),
            self.stop.clone(),
        );
        self.serve(listener, tls, MembershipService::router(context, self.tasks.clone()), MEMBERSHIP_LIMITS);
    }

    fn serve(&self, listener: TcpListener, tls: &Arc<TlsIdentity>, app: axum::Router, limits: Limits) {
        let tasks = self.tasks.clone();
        let stop = self.stop.clone();
        self.tasks.spawn(tls::serve(listener, Arc::clone(tls), app, limits, tasks, stop));
    }

    fn start_controllers(&self, settings: NodeSettings) {
        let leadership = Leadership {
            lease: LeaderLease::new(&self.context.client, &self.config),
            context: self.context.clone(),
            authorities: Arc::clone(&self.authorities),
            settings,
            webhook_configuration: self.config.webhook_configuration.clone(),
            webhook_state: watch::Sender::new(WebhookState::Pending),
            metrics: Arc::clone(&self.metrics),
            readiness: self.readiness.clone(),
        };
        self.tasks.spawn(leadership.run(self.stop.clone()));
    }
}
