//! The addresses and relays at which a site looks for its hub.
//!
//! A notice may announce a wrong one, and no later notice can correct that if the site has forgotten the right one. So
//! a site also keeps those that have worked. Until one has, it keeps the first that it knew.

use crate::statements::{Gateway, Hub, HubRelay};
use crate::trust::TrustState;

/// Most addresses that a site keeps besides the announced ones. Each costs a few small datagrams in each dial.
const MAX_WORKED: usize = 8;

impl Hub {
    /// The relay that it announces.
    pub fn announced_relay(&self) -> Option<HubRelay> {
        (!self.relay.is_empty()).then(|| HubRelay { url: self.relay.clone(), ca: self.relay_ca.clone() })
    }

    /// One entry for each address.
    fn routes(&self) -> Vec<Gateway> {
        let mut routes = Vec::new();
        for Gateway { id, addresses } in &self.gateways {
            for address in addresses {
                routes.push(Gateway { id: id.clone(), addresses: vec![address.clone()] });
            }
        }
        routes
    }
}

impl TrustState {
    /// The announced gateways, each also with the addresses that have worked for it.
    pub fn gateways_to_dial(&self) -> Vec<Gateway> {
        let mut gateways = self.hub.gateways.clone();
        let announced = self.hub.routes();
        for worked in &self.worked {
            let has_gateway = announced.iter().any(|route| route.id == worked.id);
            if !has_gateway && announced.iter().any(|route| route.addresses == worked.addresses) {
                // Its gateway has a new key, and the notice says which.
                continue;
            }
            // Otherwise any gateway may be the successor.
            for gateway in gateways.iter_mut().filter(|gateway| gateway.id == worked.id || !has_gateway) {
                for address in &worked.addresses {
                    if !gateway.addresses.contains(address) {
                        gateway.addresses.push(address.clone());
                    }
                }
            }
        }
        gateways
    }

    /// The announced relay, and then the one that has worked.
    pub fn relays(&self) -> Vec<HubRelay> {
        let mut relays = Vec::from_iter(self.hub.announced_relay().into_iter().chain(self.worked_relay.clone()));
        relays.dedup();
        relays
    }

    /// The site is connected to its hub at this address. One that the hub does not announce is ignored.
    pub fn record_address(&mut self, address: &str) {
        if let Some(route) = self.new_route(address) {
            self.worked.retain(|earlier| earlier.addresses != route.addresses);
            self.worked.insert(0, route);
            self.worked.truncate(MAX_WORKED);
        }
    }

    /// Whether [`TrustState::record_address`] would change nothing.
    pub fn has_recorded(&self, address: &str) -> bool {
        self.new_route(address).is_none()
    }

    fn new_route(&self, address: &str) -> Option<Gateway> {
        let announced = self.hub.routes().into_iter().find(|route| route.addresses == [address]);
        announced.filter(|route| !self.worked.contains(route))
    }

    /// Takes over what has worked for `earlier`, which this replaces.
    pub fn keep_routes_of(&mut self, earlier: &Self) {
        if self.is_hub() || self.hub.lineage.first != earlier.hub.lineage.first {
            return;
        }
        let mut earlier = earlier.clone();
        if earlier.hub != self.hub {
            earlier.keep_first_routes();
        }
        self.worked.retain(|route| earlier.worked.iter().all(|kept| kept.addresses != route.addresses));
        self.worked.splice(0..0, earlier.worked);
        self.worked.truncate(MAX_WORKED);
        if earlier.worked_relay.is_some() {
            self.worked_relay = earlier.worked_relay;
        }
    }

    /// Replaces what the hub has announced.
    pub(crate) fn set_hub(&mut self, hub: Hub) {
        if !self.is_hub() {
            self.keep_first_routes();
        }
        self.hub = hub;
    }

    fn keep_first_routes(&mut self) {
        if self.worked.is_empty() {
            self.worked = self.hub.routes();
            self.worked.truncate(MAX_WORKED);
        }
        if self.worked_relay.is_none() {
            self.worked_relay = self.hub.announced_relay();
        }
    }
}
