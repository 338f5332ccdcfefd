//! Chooses the relay of a site. A node is at one relay at a time, so without a connection it tries each in turn: the
//! hub may have moved to the one that it announces, or have announced a wrong one.

use crate::config::relay_of_hub;
use peat_backoff::Backoff;
use peat_federation::HubRelay;
use peat_node_transport::{Relay, Transport};
use std::time::Duration;
use tokio::time::Instant;
use tracing::info;

/// The time for each relay doubles, until it is enough for the slowest link.
const TURN: Backoff = Backoff::new(Duration::from_secs(15), Duration::from_secs(600));

/// How a site is connected to its hub.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Path {
    None,
    Direct,
    Relayed,
}

/// The relay with which a node has started.
#[derive(Debug, Clone)]
pub(crate) enum FirstRelay {
    /// The node has no relay, or its user has chosen one. The node never changes it.
    Fixed,
    /// The relay of `spec.join.relay`. It stays among those that the node tries.
    OfCluster(Relay),
    /// One that the hub has announced.
    OfHub(Relay),
}

#[derive(Debug)]
pub(super) struct Relays {
    first: FirstRelay,
    /// The relays that the hub had announced when `choices` was built.
    known: Option<Vec<HubRelay>>,
    /// The relays to try, the preferred one first. Each comes with the hub's announcement of it, if there is one.
    choices: Vec<(Relay, Option<HubRelay>)>,
    current: Option<Relay>,
    since: Instant,
    turn: Backoff,
}

impl Relays {
    pub(super) fn new(first: FirstRelay) -> Self {
        let current = match &first {
            FirstRelay::Fixed => None,
            FirstRelay::OfCluster(relay) | FirstRelay::OfHub(relay) => Some(relay.clone()),
        };
        Self { first, known: None, choices: Vec::new(), current, since: Instant::now(), turn: TURN }
    }

    /// Changes the relay if that is due. Returns the one of the hub that carries the connection.
    pub(super) fn advance(&mut self, of_hub: Vec<HubRelay>, path: Path, transport: &Transport) -> Option<HubRelay> {
        // Only `FirstRelay::Fixed` has no current relay.
        self.current.as_ref()?;
        if self.known.as_ref() != Some(&of_hub) {
            self.set_choices(&of_hub);
            self.known = Some(of_hub);
        }
        let at = self.choices.iter().position(|(relay, _)| Some(relay) == self.current.as_ref());
        if path != Path::None {
            self.since = Instant::now();
            self.turn.reset();
        }
        let next = match path {
            Path::Relayed => return self.choices[at?].1.clone(),
            // The site does not need a relay for its hub, but other sites meet it at the preferred one.
            Path::Direct => 0,
            Path::None if self.since.elapsed() < self.turn.delay() => return None,
            Path::None => {
                self.since = Instant::now();
                self.turn.next_delay();
                at.map_or(0, |at| (at + 1) % self.choices.len())
            }
        };
        if let Some((relay, _)) = self.choices.get(next)
            && at != Some(next)
        {
            info!("the node looks for its hub at the relay {}", relay.url);
            transport.use_relay(relay);
            self.current = Some(relay.clone());
        }
        None
    }

    fn set_choices(&mut self, of_hub: &[HubRelay]) {
        self.choices = of_hub.iter().filter_map(|relay| Some((relay_of_hub(relay)?, Some(relay.clone())))).collect();
        if let FirstRelay::OfCluster(own) = &self.first
            && self.choices.iter().all(|(relay, _)| relay != own)
        {
            self.choices.insert(0, (own.clone(), None));
        }
    }
}
