//! The parts of a node behind its API: driver, transport, discovery and membership.

use super::{RunError, former_peers, missing_folders, termination};
use crate::access_policy;
use crate::config::{Config, ConfiguredPeer, Join, ManagedMesh, MeshKey, Mode, UnmanagedMesh};
use crate::deliveries;
use crate::discovery::{self, DiscoveryTasks};
use crate::federation::{self, Federation, FirstRelay};
use crate::membership::Membership;
use crate::metrics::Metrics;
use crate::stray_commands;
use futures::future::OptionFuture;
use peat_content::{Contents, Holder};
use peat_federation::{Lineage, TrustError, TrustState};
use peat_names::config_map;
use peat_node_core::access::AccessPolicy;
use peat_node_core::docs::compaction::CompactionLimits;
use peat_node_core::event::{Address, Input, Source};
use peat_node_core::ids::PeerId;
use peat_node_identity::site_state::SiteState;
use peat_node_identity::{Identity, hold};
use peat_node_messages::{Message, RadioSilence, Traffic as _, fresh_view};
use peat_node_service::budget::Budget;
use peat_node_service::changes::FeedSource;
use peat_node_service::checkpoint::{self, Checkpoint, document_format};
use peat_node_service::command_policy::{self, CommandPolicy};
use peat_node_service::drain::{Drain, DrainError, DrainFor};
use peat_node_service::handle::{Backend, NodeHandle};
use peat_node_service::indexes::{self, Indexes};
use peat_node_service::reclaim::Reclaimer;
use peat_node_service::{driver, expiry, files};
use peat_node_transport::{ConnectionStats, Credentials, Keyring, MeshCredentials, Relay, Sites, Transport};
use peat_store::Store;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

/// Most memory for cached documents: about 1,400 of 17 KB each.
const CACHE_BYTES: usize = 24 * 1024 * 1024;

/// A drain gives up after this time without progress, since a peer with sync off never acknowledges documents.
const ACK_TIMEOUT: Duration = Duration::from_secs(4);

/// Time for closing connections gracefully, last frames included.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(1900);

/// Time for the driver's last commit.
const LAST_COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// Time for the last checkpoint.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_millis(500);

/// What [`Mesh::start`] needs.
#[derive(Debug)]
pub(super) struct Setup<'a> {
    pub(super) config: &'a Config,
    pub(super) identity: &'a Identity,
    pub(super) node_id: &'a str,
    pub(super) node: &'a NodeHandle,
    pub(super) traffic: &'a Arc<ConnectionStats>,
    pub(super) store: Arc<dyn Store>,
    pub(super) silence: RadioSilence,
    pub(super) metrics: &'a Arc<Metrics>,
    pub(super) stop: &'a CancellationToken,
}

/// The configured mesh, and the credentials that this node shows to its peers.
enum Authentication<'a> {
    /// The operator issues the certificate later.
    Managed(&'a ManagedMesh, Arc<MeshCredentials>),
    /// Without a keyring, the node refuses all peers. With `--allow-empty-key`, there is a keyring without a key.
    Unmanaged(&'a UnmanagedMesh, Option<Arc<Keyring>>),
    /// A site of a hub.
    Machine(&'a UnmanagedMesh, &'a Join, Arc<Sites>),
}

impl Authentication<'_> {
    fn credentials(&self) -> Credentials {
        match self {
            Self::Managed(_, credentials) => Credentials::Certificate(Arc::clone(credentials)),
            Self::Unmanaged(_, Some(keyring)) => Credentials::SharedKey(Arc::clone(keyring)),
            Self::Unmanaged(_, None) => Credentials::Absent,
            Self::Machine(_, _, sites) => Credentials::Machine(Arc::clone(sites)),
        }
    }
}

/// The running parts of a node behind its API.
#[derive(Debug)]
pub(super) struct Mesh {
    messages: mpsc::Sender<Message>,
    transport: Transport,
    /// None in a mesh that the operator manages.
    discovery: Option<DiscoveryTasks>,
    /// False until the driver has the peers that the operator names, and while it expects more. Then a drain may wait
    /// for peers although none is known. Always true without an operator.
    peers_known: watch::Receiver<bool>,
    /// None in a mesh without an operator.
    credentials: Option<Arc<MeshCredentials>>,
    driver_ended: oneshot::Receiver<()>,
    traffic: Arc<ConnectionStats>,
    checkpoints: Checkpoints,
    contents: Option<Contents>,
    content_folder: PathBuf,
    /// Whether the data folder ends with the pod.
    is_ephemeral_sidecar: bool,
}

/// The task that writes checkpoints. When `stop` is cancelled, it writes a last one and ends.
#[derive(Debug)]
struct Checkpoints {
    stop: CancellationToken,
    task: JoinHandle<()>,
}

impl Mesh {
    pub(super) async fn start(setup: Setup<'_>) -> Result<Self, RunError> {
        let (messages, queue) = mpsc::channel(driver::QUEUE_CAPACITY);
        setup.metrics.driver.watch_inputs(messages.downgrade());
        let commands = setup.command_policy()?;
        let authentication = setup.authentication();
        let data_dir = &setup.config.data_dir;
        let part = &setup.config.mesh.part;
        let epoch = hold::record(data_dir, part, || checkpoint::repeat_first_sync(data_dir));
        let epoch = epoch.map_err(|source| RunError::DataDir { path: data_dir.join(hold::FILE), source })?;
        let contents = setup.open_contents().await?;
        let transport = setup.bind_transport(&messages, &authentication, contents.clone()).await?;
        let reached = Checkpoint::read(data_dir).clock.unwrap_or_default().time();
        setup.traffic.restore(checkpoint::last_seen::read(data_dir, reached));
        let budget = Arc::new(Budget::default());
        let cipher = setup.config.document_cipher.clone();
        let indexes = Arc::new(Indexes::new(Arc::clone(&setup.store), cipher, data_dir.join(indexes::FOLDER)));
        let driver::Running { committed, recent, read_view, ended } =
            setup.start_driver(&messages, queue, &transport, Arc::clone(&budget), Arc::clone(&indexes)).await?;
        if let Some(contents) = &contents {
            let store = Arc::clone(&setup.store);
            let committed = committed.clone();
            let recent = Arc::clone(&recent);
            let feed =
                FeedSource { store, committed, recent, read_view: read_view.clone(), subscribers: Arc::default() };
            files::start(contents.clone(), feed, messages.clone(), setup.stop.child_token()).await;
        }
        // After the catalog of files, so that their share of the disk holds from the first call on.
        setup.start_reclaimer(&messages, contents.clone(), Arc::clone(&budget), Arc::clone(&indexes)).await;
        let build = indexes::run(Arc::clone(&indexes), Arc::clone(&budget), messages.clone());
        tokio::spawn(setup.stop.child_token().run_until_cancelled_owned(build));
        // Before any write. A disk that refuses this refuses those too, and the next checkpoint tries again.
        let _ = setup.node.view().map(|view| checkpoint::mark_first_sync(&setup.config.data_dir, &view));
        let (set_peers_known, peers_known) = watch::channel(!matches!(authentication, Authentication::Managed(..)));
        // Before the first read, which must not find a document that the site hides.
        let (bundles, bundle_requests) = mpsc::channel(1);
        setup.start_federation(&authentication, &messages, &transport, bundle_requests).await?;
        fresh_view(&messages).await;
        setup.node.attach(Backend {
            messages: messages.clone(),
            store: Arc::clone(&setup.store),
            indexes,
            budget,
            committed,
            recent,
            read_view,
            bundles,
            peers_known: peers_known.clone(),
            document_cipher: setup.config.document_cipher.clone(),
            contents: contents.clone(),
            commands,
            hold: Arc::new(part.hold.clone()),
            epoch,
            kinds: setup.config.kinds.clone(),
            tombstone_ttl: setup.config.gc.tombstone_ttl,
            relay: setup.relay(),
            udp: transport.bound_sockets(),
            silence: transport.silence().clone(),
        });
        let strays = stray_commands::run(setup.node.clone(), setup.metrics.stray_commands.clone());
        tokio::spawn(setup.stop.child_token().run_until_cancelled_owned(strays));
        if !matches!(authentication, Authentication::Managed(..)) {
            let awaited = checkpoint::last_seen::awaited(data_dir);
            former_peers::expect(awaited, setup.node.clone(), messages.clone(), setup.stop).await;
        }
        transport.listen();
        info!(udp = ?transport.bound_sockets(), "the node accepts connections of peers");
        let requests = setup.start_deliveries(&authentication);
        let (discovery, credentials) = match authentication {
            Authentication::Managed(mesh, credentials) => {
                let shared = Arc::clone(&credentials);
                setup.start_membership((mesh, shared), &messages, &transport, set_peers_known, requests);
                (None, Some(credentials))
            }
            Authentication::Unmanaged(mesh, _) | Authentication::Machine(mesh, ..) => {
                (Some(setup.start_discovery(mesh, &messages, &transport).await), None)
            }
        };
        Ok(Self {
            discovery,
            messages,
            transport,
            peers_known,
            credentials,
            driver_ended: ended,
            traffic: Arc::clone(setup.traffic),
            checkpoints: setup.write_checkpoints(),
            is_ephemeral_sidecar: matches!(&setup.config.mode, Mode::Managed(mesh) if mesh.is_ephemeral),
            contents,
            content_folder: data_dir.join(peat_content::FOLDER),
        })
    }

    /// Whether an operator names the peers.
    pub(super) const fn is_managed(&self) -> bool {
        self.discovery.is_none()
    }

    /// Resolves when the engine enforces the rights of this pod, which come with its certificate.
    pub(super) fn rights_known(&self) -> impl Future<Output = ()> + use<> {
        let credentials = self.credentials.clone();
        let messages = self.messages.clone();
        async move {
            if let Some(credentials) = credentials {
                credentials.wait_until_issued().await;
                fresh_view(&messages).await;
            }
        }
    }

    /// Addresses of the UDP sockets.
    pub(super) fn udp(&self) -> Vec<SocketAddr> {
        self.transport.bound_sockets()
    }

    /// Resolves with the reason when the node cannot go on.
    pub(super) async fn failed(&mut self) -> RunError {
        let contents = OptionFuture::from(self.contents.as_ref().map(Contents::failed));
        tokio::select! {
            Some(source) = contents => RunError::Content { path: self.content_folder.clone(), source },
            // The driver's thread sends nothing: it drops the sender when it ends.
            _ = &mut self.driver_ended => RunError::DriverEnded,
            () = self.transport.lost() => RunError::SocketsLost,
        }
    }

    /// Drains for up to `drain_timeout`, closes connections gracefully, and ends the driver. Once `abort` is cancelled,
    /// only the driver ends, with its last commit.
    pub(super) async fn leave(mut self, drain_timeout: Duration, abort: &CancellationToken) {
        let drain = Drain {
            caller: DrainFor::Shutdown,
            messages: &self.messages,
            contents: self.contents.as_ref(),
            peers_known: &self.peers_known,
            traffic: &*self.traffic,
            timeout: drain_timeout,
            stall_timeout: ACK_TIMEOUT,
        };
        if self.is_ephemeral_sidecar {
            termination::set_message(Some(termination::KILLED));
        }
        let drained = abort.run_until_cancelled(drain.run()).await.unwrap_or(Err(DrainError::Aborted));
        if let Err(reason) = drained {
            warn!(%reason, "the node shuts down with data that perhaps no peer has: keep its data directory");
        }
        let files = self.contents.as_ref().map_or(0, |contents| contents.totals().unconfirmed);
        if files > 0 {
            warn!(files, "the node shuts down with files that perhaps no peer keeps: keep its data directory");
        }
        if self.is_ephemeral_sidecar
            && let Ok(Some(view)) = timeout(CHECKPOINT_TIMEOUT, fresh_view(&self.messages)).await
        {
            termination::set_message(termination::loss(view.stats.unsent.documents, files, drained).as_deref());
        }
        let close = async {
            if let Some(discovery) = &self.discovery {
                discovery.stop().await;
            }
            self.transport.close(CLOSE_TIMEOUT).await;
        };
        abort.run_until_cancelled(close).await;
        stop_driver(&self.messages, &mut self.driver_ended, LAST_COMMIT_TIMEOUT).await;
        self.checkpoints.stop.cancel();
        // If this one cannot be written, an older one is used.
        let _ = timeout(CHECKPOINT_TIMEOUT, &mut self.checkpoints.task).await;
    }
}

impl Drop for Mesh {
    /// Ends the driver's thread, also if [`Mesh::leave`] was not called. If the queue is full, the driver has ended or
    /// is stuck.
    fn drop(&mut self) {
        let _ = self.messages.try_send(Message::Stop);
    }
}

async fn stop_driver(messages: &mpsc::Sender<Message>, ended: &mut oneshot::Receiver<()>, limit: Duration) {
    let stop = async {
        if messages.send(Message::Stop).await.is_ok() {
            let _ = ended.await;
        }
    };
    if timeout(limit, stop).await.is_err() {
        warn!("the driver does not stop, and the process exits without it; every acknowledged write is on disk");
    }
}

impl Setup<'_> {
    fn authentication(&self) -> Authentication<'_> {
        match &self.config.mode {
            Mode::Managed(mesh) => {
                let node = self.node.clone();
                let credentials = MeshCredentials::new(mesh.mesh_id.clone(), move |peer| node.is_candidate(peer));
                Authentication::Managed(mesh, Arc::new(credentials))
            }
            Mode::Unmanaged(mesh) => {
                let keys = match &mesh.key {
                    MeshKey::Shared(keys) => Some(keys),
                    MeshKey::Empty => None,
                    MeshKey::Site(join) => return Authentication::Machine(mesh, join, Arc::default()),
                    MeshKey::Absent => return Authentication::Unmanaged(mesh, None),
                };
                Authentication::Unmanaged(mesh, Some(Arc::new(Keyring::new(mesh.app_id.clone(), keys))))
            }
        }
    }

    fn command_policy(&self) -> Result<Option<CommandPolicy>, RunError> {
        let Some(path) = &self.config.mesh.command_issuers_file else { return Ok(None) };
        Ok(Some(CommandPolicy {
            issuers: command_policy::open(path)?.follow(self.stop.child_token()),
            identity: self.identity.clone(),
            metrics: Arc::clone(&self.metrics.commands),
        }))
    }

    fn relay(&self) -> Option<Address> {
        self.config.mesh.relay.as_ref().map(Relay::address)
    }

    async fn open_contents(&self) -> Result<Option<Contents>, RunError> {
        let Some(config) = self.config.files.clone() else { return Ok(None) };
        let path = self.config.data_dir.join(peat_content::FOLDER);
        let holder = Holder {
            node_id: self.node_id.to_owned(),
            endpoint: self.identity.id(),
            hold: self.config.mesh.part.hold.clone(),
            cipher: self.config.document_cipher.clone(),
        };
        let opened = Contents::open(path.clone(), self.config.store_keys.clone(), config, holder).await;
        if self.has_no_folder_for_files() {
            tracing::warn!(path = %path.display(), "the disk has no folder of files, and takes none: the node runs without files");
            return Ok(None);
        }
        let contents = opened.map_err(|source| RunError::Content { path, source })?;
        missing_folders::mark_files(&self.config.data_dir);
        Ok(Some(contents))
    }

    /// Whether the node can only rescue its documents. It restarts once the disk takes writes again.
    fn has_no_folder_for_files(&self) -> bool {
        let folder = self.config.data_dir.join(peat_content::FOLDER);
        self.store.is_closed() && matches!(folder.try_exists(), Ok(false))
    }

    /// Binds the sockets, and follows the file of mesh keys if there is one.
    async fn bind_transport(
        &self,
        messages: &mpsc::Sender<Message>,
        authentication: &Authentication<'_>,
        contents: Option<Contents>,
    ) -> Result<Transport, RunError> {
        let transport = Transport::bind(peat_node_transport::Setup {
            identity: self.identity,
            name: self.node_id,
            config: &self.config.mesh.transport(&self.config.mode, &self.config.data_dir),
            credentials: authentication.credentials(),
            view: self.node.shared_view(),
            messages: messages.clone(),
            traffic: Arc::clone(self.traffic),
            metrics: Arc::clone(&self.metrics.transport),
            files: contents.map(|contents| peat_node_transport::Files { contents, view: self.node.shared_view() }),
            silence: self.silence.clone(),
            stop: self.stop.child_token(),
        })
        .await?;
        if let Authentication::Unmanaged(UnmanagedMesh { key_file: Some(file), .. }, Some(keyring)) = authentication {
            transport.watch_key_file(keyring, file)?;
        }
        Ok(transport)
    }

    /// Starts the driver, and the tasks that send it expired documents and changes of the access policy file.
    async fn start_driver(
        &self,
        messages: &mpsc::Sender<Message>,
        queue: mpsc::Receiver<Message>,
        transport: &Transport,
        budget: Arc<Budget>,
        indexes: Arc<Indexes>,
    ) -> Result<driver::Running, RunError> {
        let config = self.config;
        let metrics = self.metrics;
        let stop = self.stop;
        let (file, policy) = config.mesh.access_policy_file.as_deref().map(access_policy::read).transpose()?.unzip();
        let running = driver::start(driver::Setup {
            config: self.engine_config(policy.unwrap_or_default()),
            quotas: config.quotas,
            budget,
            store: Arc::clone(&self.store),
            indexes,
            network: transport.clone(),
            messages: queue,
            view: self.node.shared_view(),
            metrics: Arc::clone(&metrics.driver),
        })
        .await?;
        tokio::spawn(expiry::run(Arc::clone(&self.store), messages.clone(), config.gc, stop.child_token()));
        if let Some(file) = file {
            let metrics = Arc::clone(&metrics.access_policy);
            tokio::spawn(access_policy::follow(file, messages.clone(), metrics, stop.child_token()));
        }
        Ok(running)
    }

    async fn start_reclaimer(
        &self,
        messages: &mpsc::Sender<Message>,
        contents: Option<Contents>,
        budget: Arc<Budget>,
        indexes: Arc<Indexes>,
    ) {
        let Config { data_dir, disk_limit: limit, quotas, .. } = self.config;
        let store = Arc::clone(&self.store);
        let folder = data_dir.join(peat_store::FOLDER);
        let messages = messages.clone();
        let claim_file = match &self.config.mode {
            Mode::Managed(mesh) => mesh.mesh_dir.as_ref().map(|dir| dir.join(config_map::claim_size(&mesh.pod_name))),
            Mode::Unmanaged(_) => None,
        };
        let quota = quotas.bytes;
        let reclaimer =
            Reclaimer { store, folder, indexes, contents, limit: *limit, claim_file, quota, budget, messages };
        tokio::spawn(self.stop.child_token().run_until_cancelled_owned(reclaimer.start().await));
    }

    fn engine_config(&self, access_policy: AccessPolicy) -> peat_node_core::Config {
        let memory = crate::memory_limit::budget();
        let config = self.config;
        let Checkpoint { clock, counts, first_sync } = Checkpoint::read(&config.data_dir);
        let peers = self.traffic.contacts().into_iter().map(|(peer, _)| peer).collect();
        peat_node_core::Config {
            format: document_format::choose(&config.data_dir, config.mesh.document_format, self.store.has_format_2()),
            me: self.identity.id(),
            actor: rand::random(),
            seed: rand::random(),
            sync_active: config.mesh.auto_sync,
            cache_bytes: CACHE_BYTES.min(memory.cache()),
            memory,
            tombstone_ttl: config.gc.tombstone_ttl,
            clock_checkpoint: clock,
            machine: checkpoint::machine(),
            earlier: peat_node_core::EarlierCounts { peers, ..counts },
            first_sync,
            compaction: CompactionLimits::default(),
            access_policy,
            kinds: config.kinds.clone(),
            is_metered: config.mesh.is_all_metered(&config.mode),
            hold: config.mesh.part.hold.clone(),
            is_ephemeral: config.mode.is_ephemeral(),
            has_operator: matches!(config.mode, Mode::Managed(_)),
            has_content: (config.files.is_some() && !self.has_no_folder_for_files())
                || peat_content::has_content(&config.data_dir.join(peat_content::FOLDER)),
        }
    }

    fn write_checkpoints(&self) -> Checkpoints {
        let stop = self.stop.child_token();
        let task = tokio::spawn(checkpoint::run(self.config.data_dir.clone(), self.node.clone(), stop.clone()));
        Checkpoints { stop, task }
    }

    /// Continues as the hub or site that this node was, or that its invitation makes it.
    async fn start_federation(
        &self,
        authentication: &Authentication<'_>,
        messages: &mpsc::Sender<Message>,
        transport: &Transport,
        bundle_requests: mpsc::Receiver<peat_node_service::handle::BundleRequest>,
    ) -> Result<(), RunError> {
        let key_dir = self.config.key_dir.clone();
        let (sites, pod, state) = match authentication {
            Authentication::Unmanaged(..) => return Ok(()),
            // If the file is damaged, the operator sends it again.
            Authentication::Managed(mesh, credentials) => {
                (&credentials.sites, Some(mesh.pod_name.clone()), SiteState::load(&key_dir).ok().flatten())
            }
            Authentication::Machine(_, join, sites) => {
                let trust = trust_state_of(join, self.identity).map_err(RunError::Join)?;
                (
                    sites,
                    None,
                    Some(SiteState {
                        trust,
                        send: None,
                        receive: None,
                        local: join.local.clone(),
                        radio_silence: false,
                    }),
                )
            }
        };
        let node = self.node.clone();
        let metrics = Arc::clone(self.metrics);
        sites.bundles.set_source(move || {
            metrics.measure();
            federation::bundle::make(&node, metrics.encode(&node).unwrap_or_default())
        });
        let fetch = federation::bundle::fetch_all(Arc::clone(sites), bundle_requests);
        tokio::spawn(self.stop.child_token().run_until_cancelled_owned(fetch));
        let federation = Federation { sites: Arc::clone(sites), messages: messages.clone() };
        federation::follow_silence(transport, state.as_ref());
        federation.install(state).await;
        let transport = transport.clone();
        let node = self.node.clone();
        let is_metered = self.config.mesh.tariff.is_paid;
        let relay = match (authentication, self.config.mesh.relay.clone()) {
            (Authentication::Managed(..), Some(relay)) => FirstRelay::OfCluster(relay),
            (Authentication::Machine(_, join, _), Some(relay)) if join.relay().as_ref() == Some(&relay) => {
                FirstRelay::OfHub(relay)
            }
            _ => FirstRelay::Fixed,
        };
        let run = federation.run(federation::Setup { transport, node, pod, key_dir, is_metered, relay });
        tokio::spawn(self.stop.child_token().run_until_cancelled_owned(run));
        Ok(())
    }

    /// Returns what a store with a registry has to send to its operator.
    fn start_deliveries(&self, authentication: &Authentication<'_>) -> deliveries::Requests {
        let (operator, requests) = deliveries::Operator::new();
        let store = match authentication {
            Authentication::Managed(mesh, it) => Some((Arc::clone(&it.sites), operator, mesh.pod_name.clone())),
            Authentication::Unmanaged(..) | Authentication::Machine(..) => None,
        };
        let Some(config) = self.config.files.clone() else { return requests };
        // Only stores and machines meet other sites.
        let sites = match authentication {
            Authentication::Managed(_, it) if config.mode == peat_content::Mode::All => Some(Arc::clone(&it.sites)),
            Authentication::Machine(_, _, sites) => Some(Arc::clone(sites)),
            Authentication::Managed(..) | Authentication::Unmanaged(..) => None,
        };
        if let Some(sites) = sites {
            let follow = deliveries::recipients::run(self.node.clone(), sites);
            tokio::spawn(self.stop.child_token().run_until_cancelled_owned(follow));
        }
        let run = deliveries::run(self.node.clone(), config, store);
        tokio::spawn(self.stop.child_token().run_until_cancelled_owned(run));
        requests
    }

    /// Starts to follow the operator, which issues the certificate and names the peers to dial.
    fn start_membership(
        &self,
        (mesh, credentials): (&ManagedMesh, Arc<MeshCredentials>),
        messages: &mpsc::Sender<Message>,
        transport: &Transport,
        peers_known: watch::Sender<bool>,
        deliveries: deliveries::Requests,
    ) {
        let membership = Membership {
            managed: mesh.clone(),
            key_dir: self.config.key_dir.clone(),
            identity: self.identity.clone(),
            relay: self.relay(),
            port: advertised_port(&transport.bound_sockets(), mesh).unwrap_or(self.config.mesh.udp_port),
            credentials,
            messages: messages.clone(),
            node: self.node.clone(),
            peers_known,
            deliveries,
            metrics: Arc::clone(&self.metrics.membership),
        };
        tokio::spawn(membership.run(self.stop.child_token()));
    }

    /// Starts to look for peers as the flags say.
    async fn start_discovery(
        &self,
        mesh: &UnmanagedMesh,
        messages: &mpsc::Sender<Message>,
        transport: &Transport,
    ) -> DiscoveryTasks {
        add_peer_flags(messages, &mesh.peers).await;
        DiscoveryTasks::start(discovery::Setup {
            config: &mesh.discovery,
            app_id: &mesh.app_id,
            identity: self.identity,
            transport,
            node: self.node.clone(),
            messages: messages.clone(),
            metrics: Arc::clone(&self.metrics.discovery),
        })
    }
}

fn trust_state_of(Join { invitation, saved, .. }: &Join, identity: &Identity) -> Result<TrustState, TrustError> {
    let own = Lineage::new(identity.id().0.to_vec());
    let Some(invitation) = invitation else {
        let name = saved.as_ref().and_then(TrustState::site).map(|site| site.name).unwrap_or_default();
        return saved.clone().filter(|saved| saved.own == own).ok_or(TrustError::WrongKey(name));
    };
    if let Some(site) = saved.as_ref().and_then(TrustState::site).filter(|site| site.name != invitation.name)
        && invitation.batch.is_empty()
    {
        let site = site.name;
        let invited = &invitation.name;
        warn!(site, invited, "this node keeps its name as a site until its PeatPeer is deleted at the hub");
    }
    TrustState::invited(saved.clone(), invitation, own, identity)
}

/// Makes the peers of `--peer` dial candidates. A peer may have several flags, one for each address.
async fn add_peer_flags(messages: &mpsc::Sender<Message>, flags: &[ConfiguredPeer]) {
    let mut peers: BTreeMap<PeerId, Vec<String>> = BTreeMap::new();
    for ConfiguredPeer { id, address } in flags {
        peers.entry(*id).or_default().extend(address.clone());
    }
    for (peer, addresses) in peers {
        let input = Input::AddCandidate { source: Source::Flag, peer, addresses };
        // Fails only if the driver has ended, which `run` notices by itself.
        let _ = messages.send(Message::Event(input)).await;
    }
}

/// The UDP port of the pod IP's address family. The ports of IPv4 and IPv6 differ if the system chose them. None if no
/// socket has that family.
fn advertised_port(bound: &[SocketAddr], mesh: &ManagedMesh) -> Option<u16> {
    let of_family = |address: &&SocketAddr| mesh.pod_ip.is_none_or(|ip| ip.is_ipv4() == address.is_ipv4());
    bound.iter().find(of_family).map(SocketAddr::port)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOON: Duration = Duration::from_millis(50);

    #[tokio::test]
    async fn stuck_driver_does_not_block_shutdown() {
        for (capacity, name) in [(1, "full queue"), (9, "queue with room")] {
            let (messages, _inputs) = mpsc::channel(capacity);
            messages.try_send(Message::Stop).unwrap();
            let (_set_peers_known, peers_known) = watch::channel(true);
            let (_driver, mut ended) = oneshot::channel();
            let shutdown = async {
                let drain = Drain {
                    contents: None,
                    caller: DrainFor::Shutdown,
                    messages: &messages,
                    peers_known: &peers_known,
                    traffic: &ConnectionStats::default(),
                    timeout: SOON,
                    stall_timeout: SOON,
                };
                let drained = drain.run().await;
                stop_driver(&messages, &mut ended, SOON).await;
                drained
            };
            let drained = timeout(Duration::from_secs(30), shutdown).await.expect(name);
            assert_eq!(drained, Err(DrainError::NoAnswer), "{name}");
        }
    }
}
