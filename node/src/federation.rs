//! The life of a node among a hub and its sites: it keeps its [`SiteState`], and connects its site to the hub.

pub(crate) mod bundle;
mod relays;
mod reports;
mod routes;
mod uplink;

pub(crate) use relays::FirstRelay;

use peat_federation::Answer;
use peat_node_core::access::Border;
use peat_node_core::event::Input;
use peat_node_identity::site_state::SiteState;
use peat_node_messages::Message;
use peat_node_service::handle::NodeHandle;
use peat_node_transport::{Sites, Transport};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::mpsc;
use tracing::warn;
use uplink::Uplink;

/// Changes the [`SiteState`] of a node.
#[derive(Debug, Clone)]
pub(crate) struct Federation {
    /// Has the state, for the transport.
    pub(crate) sites: Arc<Sites>,
    /// Receives the border and dial candidates.
    pub(crate) messages: mpsc::Sender<Message>,
}

/// What [`Federation::run`] needs.
#[derive(Debug)]
pub(crate) struct Setup {
    pub(crate) transport: Transport,
    pub(crate) node: NodeHandle,
    /// The name of its pod. None for a machine.
    pub(crate) pod: Option<String>,
    pub(crate) key_dir: PathBuf,
    pub(crate) is_metered: bool,
    pub(crate) relay: FirstRelay,
}

/// A pod keeps the radio silence of its PeatMesh.
pub(crate) fn follow_silence(transport: &Transport, state: Option<&SiteState>) {
    if !transport.silence().is_of_machine() {
        // It has no file to fail on.
        let _ = transport.silence().set(state.is_some_and(|state| state.radio_silence));
    }
}

impl Federation {
    /// Replaces the state, but keeps a newer certificate or notice of the same hub, its revocations, and the ways to it
    /// that have worked.
    pub(crate) async fn install(&self, state: Option<SiteState>) {
        if state.is_none() && self.sites.current().is_none() {
            return;
        }
        let merged = |current: Option<&SiteState>| {
            let mut state = state.clone()?;
            if let Some(current) = current {
                state.standing.keep_routes_of(&current.standing);
                state.standing.keep_revocations_of(&current.standing);
                for role in current.standing.roles() {
                    // An error: they are those of another hub or key.
                    let _ = state.standing.learn(&role.news());
                }
            }
            Some(state)
        };
        // First, so that no document crosses under the earlier border.
        let earlier = self.sites.current();
        self.set_border(merged(earlier.as_deref()).as_ref()).await;
        self.sites.state.send_if_modified(|current| {
            let state = merged(current.as_deref());
            let is_changed = state.as_ref() != current.as_deref();
            *current = state.map(Arc::new);
            is_changed
        });
        // If the operator has been restored from a backup, these become the evidence of what it lacks.
        for role in earlier.iter().flat_map(|state| state.standing.roles()) {
            let _ = self.sites.learn(&Answer { notice: role.notice.clone(), ..Answer::default() });
        }
    }

    async fn set_border(&self, state: Option<&SiteState>) {
        // Connections to other places may last for another moment.
        let closed = || Border { send: Some(BTreeSet::new()), receive: Some(BTreeSet::new()), ..Border::default() };
        self.send(Input::Border(state.map_or_else(closed, SiteState::border))).await;
    }

    async fn send(&self, input: Input) {
        // Fails only when the driver has stopped, and with it the node.
        let _ = self.messages.send(Message::Event(input)).await;
    }

    /// Runs until it is dropped.
    pub(crate) async fn run(self, setup: Setup) {
        let save = async {
            let mut states = self.sites.state.subscribe();
            let mut saved = None::<Arc<SiteState>>;
            loop {
                let state = states.borrow_and_update().clone();
                follow_silence(&setup.transport, state.as_deref());
                // A notice or a certificate may have other rights.
                if saved.is_some() && state.as_deref().map(SiteState::border) != saved.as_deref().map(SiteState::border)
                {
                    self.set_border(state.as_deref()).await;
                }
                if state != saved
                    && let Err(error) = SiteState::save(state.as_deref(), &setup.key_dir)
                {
                    warn!(%error, "cannot save the certificate of the site: after a restart this node must ask for it again");
                }
                saved = state;
                let _ = states.changed().await;
            }
        };
        tokio::join!(save, Uplink::new(&self, &setup).run(), setup.transport.pass_on_requests());
    }
}
