//! Stores a node's [`SiteState`], and connects the node's site to its hub.
//!
//! A *hub* is a mesh that admits other clusters and machines, its *sites*. A *gateway* is a store of the hub that sites
//! can dial. The hub signs a certificate for each site, and a *notice*: its revocation list, which also announces the
//! gateways. The state contains the hub's keys, the latest notice, and the certificate of this node's site.
//!
//! A site can admit machines of its own, and then acts as their hub. Its state then has two *roles*, each with its own
//! keys and notice: one as a site of its hub, and one as the hub of those machines.
//!
//! # How a site joins
//! 1. A machine reads its invitation in `config/join.rs`. A pod receives the state from its operator in
//!    `membership/sites.rs`. Both pass it to [`Federation::install`].
//! 2. [`uplink`] decides whether this node connects to the hub, which only one node of each site does. That node sends
//!    the site's signed request to a gateway of the hub (`node/transport/src/request.rs`).
//! 3. The gateway passes the request to the hub's operator, and returns the answer (`node/transport/src/sites.rs`).
//! 4. [`uplink`] verifies the certificate in the answer, and makes the gateway a *dial candidate*: a peer that the sync
//!    engine keeps trying to connect to. [`Federation::run`] saves the certificate, and gives the sync engine the
//!    site's *border*: the rules for what may enter and leave the site.
//! 5. While the site is connected, [`routes`] checks the addresses of the hub, and [`reports`] reports the site's
//!    health. While the site is disconnected, [`relays`] tries each known *relay* in turn: a server that forwards
//!    traffic between nodes which cannot reach each other directly.
//!
//! To renew its certificate, or to replace one that expired while it was offline, a site repeats steps 2 to 4 with the
//! same request (`docs/adr/0025-sites.md`).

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
    /// Holds the state, and shares it with the transport.
    pub(crate) sites: Arc<Sites>,
    /// The input queue of the sync engine, which receives the border and the dial candidates.
    pub(crate) messages: mpsc::Sender<Message>,
}

/// What [`Federation::run`] needs.
#[derive(Debug)]
pub(crate) struct Setup {
    pub(crate) transport: Transport,
    pub(crate) node: NodeHandle,
    /// The name of the node's pod. None for a machine.
    pub(crate) pod: Option<String>,
    pub(crate) key_dir: PathBuf,
    pub(crate) is_metered: bool,
    pub(crate) relay: FirstRelay,
}

/// Turns radio silence on or off as the PeatMesh of a pod requests. During *radio silence*, a node sends packets only
/// on unmetered paths. This function does nothing on a machine, where a local caller controls the silence.
pub(crate) fn follow_silence(transport: &Transport, state: Option<&SiteState>) {
    if !transport.silence().is_of_machine() {
        // `set` fails only if it cannot save the setting to a file, and a pod has no such file.
        let _ = transport.silence().set(state.is_some_and(|state| state.radio_silence));
    }
}

impl Federation {
    /// Installs a new `state`, after [merging](merge) into it what this node has learned from the hub. `state` is None
    /// if the mesh is neither a hub nor a site.
    pub(crate) async fn install(&self, state: Option<SiteState>) {
        if state.is_none() && self.sites.current().is_none() {
            return;
        }
        // The border changes before the state, so that no document crosses under the earlier border.
        let earlier = self.sites.current();
        self.set_border(merge(state.as_ref(), earlier.as_deref()).as_ref()).await;
        self.sites.state.send_if_modified(|current| {
            // The current state may have changed during that wait, so the merge is repeated.
            let state = merge(state.as_ref(), current.as_deref());
            let is_changed = state.as_ref() != current.as_deref();
            *current = state.map(Arc::new);
            is_changed
        });
        // If the hub's operator was restored from a backup, its new notice may lack revocations. So the node passes its
        // earlier notices to `learn`, which compares them with the new one. If an earlier notice has a missing
        // revocation, `learn` queues it for the operator, which recovers the revocation.
        for role in earlier.iter().flat_map(|state| state.trust.roles()) {
            let _ = self.sites.learn(&Answer { notice: role.notice.clone(), ..Answer::default() });
        }
    }

    async fn set_border(&self, state: Option<&SiteState>) {
        self.send(Input::Border(state.map_or_else(closed_border, SiteState::border))).await;
    }

    async fn send(&self, input: Input) {
        // The send fails only if the sync engine has stopped, and then the node stops too.
        let _ = self.messages.send(Message::Event(input)).await;
    }

    /// Saves the state, connects the site, and forwards the certificate requests of machines that cannot reach the hub
    /// themselves. Runs until it is dropped.
    pub(crate) async fn run(self, setup: Setup) {
        tokio::join!(self.save_changes(&setup), Uplink::new(&self, &setup).run(), setup.transport.pass_on_requests());
    }

    /// Applies each change of the state, and saves it, so that the node can connect after a restart without requesting
    /// a new certificate.
    async fn save_changes(&self, setup: &Setup) {
        let mut states = self.sites.state.subscribe();
        let mut saved = None::<Arc<SiteState>>;
        loop {
            let state = states.borrow_and_update().clone();
            follow_silence(&setup.transport, state.as_deref());
            // A new notice or certificate may change the rights of the site, and so its border. The first state needs
            // no update here, because `install` has already set its border.
            if let Some(saved) = &saved
                && state.as_deref().map(SiteState::border) != Some(saved.border())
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
    }
}

/// Adds to a `new` state what this node has learned from the same hub: a newer certificate or notice, revocations, and
/// the addresses and the relay at which the node has reached the hub. The invitation or the operator that provides
/// `new` may not know these.
fn merge(new: Option<&SiteState>, current: Option<&SiteState>) -> Option<SiteState> {
    let mut state = new?.clone();
    if let Some(current) = current {
        state.trust.keep_routes_of(&current.trust);
        state.trust.keep_revocations_of(&current.trust);
        for role in current.trust.roles() {
            // This fails if the certificate and the notice belong to another hub or key. They are then dropped.
            let _ = state.trust.learn(&role.news());
        }
    }
    Some(state)
}

/// The border of a node without a site state. It lets no collection pass, because connections to the hub or to sites
/// may stay open for a moment after the node has lost its state.
fn closed_border() -> Border {
    Border { send: Some(BTreeSet::new()), receive: Some(BTreeSet::new()), ..Border::default() }
}
