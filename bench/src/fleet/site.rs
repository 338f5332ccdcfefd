//! Light sites, all in one thread. Each has the engine and the transport of a node, its own UDP socket, and its rows in
//! memory. Their links count as metered, so that they have the timers and the compression of satellite links.

use anyhow::{Context as _, Result};
use peat_federation::{Gateway, Invitation, Lineage, Signer as _, TrustState};
use peat_node_core::docs::Document;
use peat_node_core::event::{Edit, Input, Source, WriteOptions};
use peat_node_core::ids::{Collection, Key, PeerId, RequestId};
use peat_node_core::rows::MemoryRows;
use peat_node_core::{Config, MeshEngine, Now, Outputs};
use peat_node_identity::site_state::SiteState;
use peat_node_identity::{Identity, SharedKey};
use peat_node_messages::{Message, Network as _};
use peat_node_transport::{Credentials, Setup, Sites, Transport};
use peat_proto::membership::SiteHealth;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, UNIX_EPOCH};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::{LocalSet, spawn_local};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::{CancellationToken, DropGuard};

const WRITE_INTERVAL: Duration = Duration::from_secs(60);

/// So many machines are being set up at a time.
const ENROLLING: usize = 48;

/// The running sites. They stop when this is dropped.
pub(super) struct Fleet {
    counts: Arc<Counts>,
    _stop: DropGuard,
}

#[derive(Default)]
struct Counts {
    /// For each site: whether it is connected to a gateway.
    connected: Vec<std::sync::atomic::AtomicBool>,
    connections: AtomicUsize,
}

impl Fleet {
    pub(super) fn start(invitation: Invitation, sites: usize) -> Result<Self> {
        let counts = Arc::new(Counts { connected: (0..sites).map(|_| false.into()).collect(), ..Counts::default() });
        let stop = CancellationToken::new();
        let fleet = Self { counts: Arc::clone(&counts), _stop: stop.clone().drop_guard() };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let start_all = async move {
            let enrolling = Arc::new(Semaphore::new(ENROLLING));
            for number in 0..sites {
                let Ok(turn) = Arc::clone(&enrolling).acquire_owned().await else { return };
                let invitation = Invitation { name: format!("{}-{number}", invitation.batch), ..invitation.clone() };
                let counts = Arc::clone(&counts);
                spawn_local(async move {
                    let joined = Site::join(number, &invitation, counts).await;
                    drop(turn);
                    match joined {
                        Ok(site) => site.run().await,
                        Err(error) => eprintln!("site {number} has failed: {error:#}"),
                    }
                });
            }
            std::future::pending().await
        };
        std::thread::spawn(move || LocalSet::new().block_on(&runtime, stop.run_until_cancelled(start_all)));
        Ok(fleet)
    }

    pub(super) fn connected(&self) -> usize {
        self.counts.connected.iter().filter(|site| site.load(Relaxed)).count()
    }

    /// From now on, only new connections count. The sites have yet to notice that the old ones are dead.
    pub(super) fn forget_connections(&self) {
        self.counts.connected.iter().for_each(|site| site.store(false, Relaxed));
    }

    /// How many connections all sites have made.
    pub(super) fn connections(&self) -> usize {
        self.counts.connections.load(Relaxed)
    }
}

struct Site {
    number: usize,
    name: String,
    engine: MeshEngine,
    rows: MemoryRows,
    transport: Transport,
    messages: mpsc::Receiver<Message>,
    started: Instant,
    written: u64,
    counts: Arc<Counts>,
}

impl Site {
    /// Gets its certificate, and begins to dial one of the gateways.
    async fn join(number: usize, invitation: &Invitation, counts: Arc<Counts>) -> Result<Self> {
        let identity = Identity::derived(&SharedKey::from(rand::random::<[u8; 32]>()), &invitation.name);
        let standing = TrustState::invited(None, invitation, Lineage::new(identity.key()), &identity)?;
        let request = standing.request.clone().context("no request")?;
        let sites = Arc::new(Sites::default());
        sites.state.send_replace(Some(Arc::new(SiteState {
            trust: standing,
            send: None,
            receive: None,
            local: Vec::new(),
            radio_silence: false,
        })));
        let (sender, messages) = mpsc::channel(64);
        let transport = bind(&identity, &invitation.name, &sites, sender).await?;
        let gateways = &invitation.hub.gateways;
        while sites.current().is_none_or(|state| state.trust.site().is_none()) {
            let answer = transport.ask_hub(gateways, &request).await;
            sites.learn(&answer)?;
            if answer.certificate.is_none() {
                sleep(Duration::from_secs(1)).await;
            }
        }
        sites.health.send_replace(Some(SiteHealth { version: "0.0.0-bench".to_owned(), ..SiteHealth::default() }));
        let state = sites.current().context("no state")?;
        let name = state.trust.site().context("no certificate")?.name;

        let config = Config::new(identity.id(), rand::random(), rand::random(), 1 << 16, Duration::from_secs(3600));
        let mut rows = MemoryRows::default();
        let mut engine = MeshEngine::new(Config { is_metered: true, ..config }, rows.ledger());
        let started = Instant::now();
        engine.restore(&mut rows.loader(), now(started)).map_err(|error| anyhow::anyhow!("{error}"))?;
        let mut site = Self { number, name, engine, rows, transport, messages, started, written: 0, counts };
        site.handle(Input::Border(state.border()));
        let Gateway { id, addresses } = gateways[number % gateways.len()].clone();
        let peer = PeerId(id[..].try_into()?);
        site.handle(Input::AddCandidate { source: Source::Membership, peer, addresses });
        Ok(site)
    }

    async fn run(mut self) {
        let mut next_write = Instant::now() + WRITE_INTERVAL.mul_f64(rand::random());
        loop {
            let deadline = self.engine.deadline().map_or(next_write, |uptime| self.started + uptime);
            let input = tokio::select! {
                message = self.messages.recv() => match message {
                    Some(Message::Event(input) | Message::Frame { input, .. }) => input,
                    Some(_) => continue,
                    None => return,
                },
                () = sleep_until(deadline) => Input::Tick,
                () = sleep_until(next_write) => {
                    next_write += WRITE_INTERVAL;
                    let Some(write) = self.next_write() else { return };
                    write
                }
            };
            self.handle(input);
        }
    }

    fn next_write(&mut self) -> Option<Input> {
        self.written += 1;
        let key = Key::new(&Collection::parse("positions").ok()?, &format!("{}:{}", self.name, self.written)).ok()?;
        let json = format!(r#"{{"lat":{},"lon":{},"speed":12}}"#, rand::random::<f32>(), rand::random::<f32>());
        let edit = Edit::Put(Document::parse(&json).ok()?);
        Some(Input::Write { request: RequestId(self.written), key, edit, options: WriteOptions::default() })
    }

    fn handle(&mut self, input: Input) {
        match input {
            Input::Connected { .. } => {
                self.counts.connections.fetch_add(1, Relaxed);
                self.counts.connected[self.number].store(true, Relaxed);
            }
            Input::Disconnected { .. } => self.counts.connected[self.number].store(false, Relaxed),
            _ => {}
        }
        let now = now(self.started);
        let mut outputs = Outputs::default();
        self.engine.handle(now, input, &self.rows, &mut outputs);
        let flushed = self.engine.flush(now, &self.rows, &mut outputs);
        assert!(flushed.is_ok(), "a ledger in memory can be read");
        self.rows.commit(outputs.writes);
        self.rows.commit_ledger(&outputs.ledger);
        outputs.actions.into_iter().for_each(|action| self.transport.execute(action));
    }
}

async fn bind(
    identity: &Identity,
    name: &str,
    sites: &Arc<Sites>,
    messages: mpsc::Sender<Message>,
) -> Result<Transport> {
    let config = peat_node_transport::Config {
        udp_port: 0,
        bind: Some(Ipv4Addr::LOCALHOST.into()),
        relay: None,
        proxy: Default::default(),
        tariff: Default::default(),
        is_metered: true,
        is_partial: false,
        is_ephemeral: false,
        memory_limit: 256 << 20,
    };
    let setup = Setup {
        identity,
        name,
        config: &config,
        credentials: Credentials::Machine(Arc::clone(sites)),
        view: Arc::default(),
        messages,
        traffic: Arc::default(),
        metrics: Arc::default(),
        files: None,
        silence: Default::default(),
        stop: CancellationToken::new(),
    };
    Ok(Transport::bind(setup).await?)
}

fn now(started: Instant) -> Now {
    Now { wall: UNIX_EPOCH.elapsed().unwrap_or_default(), uptime: started.elapsed(), is_synchronised: true }
}
