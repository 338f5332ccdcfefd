//! Discovery by documents of the mesh: each node keeps one with its addresses, and all nodes get it.
//!
//! So a node that reaches one peer finds the whole mesh, however far away it is. A node signs its document. The others
//! ignore a document with any other signature, so nobody can move a node to another address.
//!
//! A node that holds only a part reads these documents and has none, so the ring of the mesh has full nodes only.

use super::metrics::Ignored;
use super::{Context, INITIAL_INTERVAL, jittered};
use futures::StreamExt as _;
use peat_backoff::Backoff;
use peat_node_core::docs::Document;
use peat_node_core::docs::lifecycle::Ttl;
use peat_node_core::event::{Address, Edit, PeerAddresses, Source, WriteOptions, candidate_changes};
use peat_node_core::ids::{ADDRESS_COLLECTION, Collection, Key, PeerId};
use peat_node_core::peers::gossip::choose_peers;
use peat_node_identity::{Identity, is_signed_by};
use peat_node_messages::Message;
use peat_node_messages::address::is_relay_url;
use peat_node_service::handle::HandleError;
use peat_node_transport::Transport;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;
use std::future::ready;
use std::net::SocketAddr;
use std::time::{SystemTime, UNIX_EPOCH};
use tokio::time::sleep;
use tracing::debug;

/// How long the mesh knows a node that is away, in seconds. A site may be cut off for days.
const LIFETIME: u64 = 7 * 24 * 3600;

/// A node signs its addresses again after this time in seconds.
const RENEWAL: u64 = LIFETIME / 7;

/// Most addresses that are used of one node.
const MAX_ADDRESSES: usize = 16;

/// The document of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct AddressRecord {
    /// `IP:PORT`, or the URL of a relay.
    addresses: Vec<Address>,
    /// In seconds since the Unix epoch.
    signed_at: u64,
    /// Of [`signed_text`], by the key of the node, in hexadecimal digits.
    signature: String,
}

fn signed_text(node: &PeerId, addresses: &[Address], signed_at: u64) -> String {
    json!(["peat addresses 1", node.to_string(), signed_at, addresses]).to_string()
}

impl AddressRecord {
    fn sign(identity: &Identity, addresses: Vec<Address>, signed_at: u64) -> Self {
        let signature = hex::encode(identity.sign(signed_text(&identity.id(), &addresses, signed_at).as_bytes()));
        Self { addresses, signed_at, signature }
    }

    /// Reads the record of `node`. None: it is not signed by that node.
    fn parse(node: &PeerId, json: &str) -> Option<Self> {
        let record: Self = serde_json::from_str(json).ok()?;
        let text = signed_text(node, &record.addresses, record.signed_at);
        is_signed_by(node, text.as_bytes(), &hex::decode(&record.signature).ok()?).then_some(record)
    }

    /// The addresses to dial.
    fn dialable(self) -> Vec<Address> {
        self.addresses.into_iter().filter(is_dialable).take(MAX_ADDRESSES).collect()
    }
}

/// Whether `address` is an IP address with a port, or a relay. Host names are left out: a node must not make others ask
/// DNS.
fn is_dialable(address: &Address) -> bool {
    address.parse::<SocketAddr>().is_ok() || is_relay_url(address)
}

/// Runs until it is dropped.
pub(super) async fn run(context: Context, identity: Identity, transport: Transport) {
    let Ok(collection) = Collection::parse(ADDRESS_COLLECTION) else { return };
    let mut gossip = Gossip { context, identity, transport, collection, found: PeerAddresses::new() };
    let mut rounds_without_news: u32 = 0;
    loop {
        let has_news = gossip.run_once().await.unwrap_or_else(|error| {
            debug!(%error, "cannot exchange addresses with the mesh: the node tries again");
            false
        });
        rounds_without_news = if has_news { 0 } else { rounds_without_news.saturating_add(1) };
        let interval = Backoff::new(INITIAL_INTERVAL, gossip.context.interval).delay_after(rounds_without_news);
        sleep(jittered(interval)).await;
    }
}

struct Gossip {
    context: Context,
    identity: Identity,
    transport: Transport,
    collection: Collection,
    /// The peers that the engine knows from here.
    found: PeerAddresses,
}

impl Gossip {
    /// Publishes the addresses of this node if they have changed, and reads those of others. Returns whether these have
    /// changed.
    async fn run_once(&mut self) -> Result<bool, HandleError> {
        let documents = self.context.node.list_documents(&self.collection, None)?;
        // A damaged document is quarantined, and its node writes it again.
        let documents = documents.filter_map(|document| ready(document.ok()));
        let records = documents
            .filter_map(|document| ready(PeerId::parse(document.key.doc_id()).ok().map(|node| (node, document.json))));
        let records: BTreeMap<PeerId, String> = records.collect().await;
        self.publish_own(&records).await?;
        let nodes: Vec<PeerId> = records.keys().copied().collect();
        let mut found = PeerAddresses::new();
        for peer in choose_peers(self.identity.id(), &nodes) {
            match AddressRecord::parse(&peer, &records[&peer]) {
                Some(record) => drop(found.insert(peer, record.dialable())),
                None => self.context.metrics.ignored(Ignored::Malformed),
            }
        }
        let changes = candidate_changes(Source::Gossip, &self.found, &found);
        let has_news = !changes.is_empty();
        for change in changes {
            // Fails only when the driver has stopped, and with it the node.
            let _ = self.context.messages.send(Message::Event(change)).await;
        }
        self.found = found;
        Ok(has_news)
    }

    async fn publish_own(&self, records: &BTreeMap<PeerId, String>) -> Result<(), HandleError> {
        let local = self.identity.id();
        let addresses = self.transport.addresses();
        let Ok(key) = Key::new(&self.collection, &local.to_string()) else { return Ok(()) };
        if !self.context.node.hold().is_all() {
            return if records.contains_key(&local) { self.context.node.delete(key).await } else { Ok(()) };
        }
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let stored = records.get(&local).and_then(|json| AddressRecord::parse(&local, json));
        let is_current =
            stored.is_some_and(|record| record.addresses == addresses && record.signed_at.abs_diff(now) < RENEWAL);
        if is_current || addresses.is_empty() {
            return Ok(());
        }
        let record = json!(AddressRecord::sign(&self.identity, addresses, now)).to_string();
        let Ok(document) = Document::parse(&record) else { return Ok(()) };
        let options = WriteOptions { ttl: Ttl::from_secs(LIFETIME), ..WriteOptions::default() };
        self.context.node.write(key, Edit::Put(document), options).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_node_itself_can_say_where_it_is() {
        let folders = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
        let [node, other] = folders.map(|folder| Identity::generate(folder.path()).unwrap());
        let addresses = vec!["10.0.0.1:7".to_owned(), "https://relay.example/".to_owned(), "name.example:7".to_owned()];
        let record = AddressRecord::sign(&node, addresses.clone(), 1_800_000_000);
        let json = json!(record).to_string();
        let parsed = AddressRecord::parse(&node.id(), &json).unwrap();
        assert_eq!(parsed, record);
        assert_eq!(parsed.dialable(), addresses[..2], "nobody makes this node ask DNS");
        let moved = AddressRecord { addresses: vec!["10.0.0.2:7".to_owned()], ..record.clone() };
        let renewed = AddressRecord { signed_at: record.signed_at + 1, ..record };
        for forged in [moved, renewed, AddressRecord::sign(&other, addresses, 1_800_000_000)] {
            assert_eq!(AddressRecord::parse(&node.id(), &json!(forged).to_string()), None);
        }
        assert_eq!(AddressRecord::parse(&other.id(), &json), None);
        assert_eq!(AddressRecord::parse(&node.id(), "{}"), None);
    }
}
