//! A hub with sites. Each site sends and receives some collections, and changes these lists.

use super::access_policies::COLLECTIONS;
use super::apps::EXPIRING;
use super::{Event, Node, World};
use peat_node_core::access::{Border, Origin, Place};
use peat_node_core::event::Input;
use peat_node_core::ids::FILE_COLLECTION;
use rand::Rng as _;
use std::collections::BTreeSet;

impl World {
    /// Puts the first node into the hub, the last one into a site, and the others anywhere. Nodes dial all others of
    /// their place. The first node of a site dials the hub, and some others do.
    pub(super) fn assign_places(&mut self) {
        if !self.scenario.has_sites {
            return;
        }
        let aurora = Place::Site("aurora".into());
        let count = self.nodes.len();
        let places = [Place::Hub, Place::Site("borealis".into()), aurora.clone(), aurora.clone(), aurora];
        for node in 0..count {
            let place =
                if node == 0 { 0 } else { self.mix_rng.random_range(usize::from(node == count - 1)..places.len()) };
            self.nodes[node].border.place = Some(places[place].clone());
            let mut peers: Vec<Node> = (0..node).filter(|other| self.is_same_place(node, *other)).collect();
            let dials_hub = !self.is_hub(node) && (peers.is_empty() || self.mix_rng.random_bool(0.2));
            peers.extend((0..node).filter(|other| dials_hub && self.is_hub(*other)));
            self.nodes[node].peers = peers.clone();
            for other in peers {
                if self.is_same_place(node, other) {
                    self.nodes[other].peers.push(node);
                }
            }
        }
        (0..count).for_each(|node| self.change_border(node));
        let changes = self.mix_rng.random_range(0..count);
        self.plan_mixed(changes, |node| Event::ChangeBorder { node });
    }

    pub(super) fn is_hub(&self, node: Node) -> bool {
        self.nodes[node].border.place == Some(Place::Hub)
    }

    pub(super) fn is_same_place(&self, a: Node, b: Node) -> bool {
        self.nodes[a].border.place == self.nodes[b].border.place
    }

    /// Where `peer` is, as `node` sees it.
    pub(super) fn origin(&self, node: Node, peer: Node) -> Origin {
        match self.nodes[peer].border.place.clone() {
            Some(place) if !self.is_same_place(node, peer) => {
                Origin::Other { place, rights: peat_node_core::access::Rights::ORDERING.into() }
            }
            Some(_) | None => Origin::OwnSite,
        }
    }

    /// The place of `node` gets other lists.
    pub(super) fn change_border(&mut self, node: Node) {
        let send = self.random_border_list();
        let receive = self.random_border_list();
        self.set_border(Border { place: self.nodes[node].border.place.clone(), send, receive, ..Border::default() });
    }

    /// A random list of collections for one direction of a border. None lets all collections pass.
    fn random_border_list(&mut self) -> Option<BTreeSet<String>> {
        let is_listed = self.mix_rng.random_bool(0.3);
        let mut names = BTreeSet::new();
        for name in COLLECTIONS.into_iter().chain([EXPIRING, FILE_COLLECTION]) {
            if self.mix_rng.random_bool(0.7) {
                names.insert(name.to_owned());
            }
        }
        is_listed.then_some(names)
    }

    /// Lets every collection pass.
    pub(super) fn open_borders(&mut self) {
        let places: BTreeSet<Place> = self.nodes.iter().filter_map(|node| node.border.place.clone()).collect();
        places.into_iter().for_each(|place| self.set_border(Border { place: Some(place), ..Border::default() }));
    }

    fn set_border(&mut self, border: Border) {
        for node in 0..self.nodes.len() {
            if self.nodes[node].border.place == border.place {
                self.nodes[node].border = border.clone();
                self.tell(node, Input::Border(border.clone()));
            }
        }
    }
}
