//! The support bundle that a site sends its hub on request: the state, the metrics and the end of the log of one node.

use peat_cli::recent;
use peat_federation::MAX_ANSWER_BYTES;
use peat_node_service::handle::{BundleRequest, NodeHandle, PeerDetail};
use peat_node_transport::Sites;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

/// Most requests that wait for their sites at a time.
const MAX_REQUESTS: usize = 16;

/// Most peers that a bundle names.
const MAX_PEERS: usize = 100;

/// Most bytes of all files. A site is not trusted.
const MAX_BYTES: usize = 4 << 20;

type Files = BTreeMap<String, String>;

/// The compressed bundle of this node, with the text of its `metrics`.
pub(crate) fn make(node: &NodeHandle, metrics: String) -> Vec<u8> {
    let files = [("status.json", format!("{:#}\n", status(node))), ("log", recent::lines()), ("metrics.txt", metrics)];
    let mut files: Files = files.iter().map(|(name, text)| ((*name).to_owned(), without_credentials(text))).collect();
    loop {
        let bundle = zstd::bulk::compress(json!(files).to_string().as_bytes(), 9).unwrap_or_default();
        // The gateway ends a stream with a longer message. Only the metrics of many peers can be that long.
        if bundle.len() < MAX_ANSWER_BYTES - 64 || files.remove("metrics.txt").is_none() {
            return bundle;
        }
    }
}

fn status(node: &NodeHandle) -> Value {
    let peer = |PeerDetail { view, contact, link, .. }: PeerDetail| {
        json!({
            "name": contact.name,
            "endpointId": view.peer.to_string(),
            "isConnected": link.is_some(),
            "isUpToDate": view.is_up_to_date,
            "backlog": view.backlog,
            "lastFailure": view.last_failure,
        })
    };
    let stats = node.view().map(|view| view.stats).unwrap_or_default();
    let disk = node.disk_use();
    let not_at_hub = crate::health::not_at_hub(stats.not_at_hub.unwrap_or_default());
    json!({
        "version": env!("CARGO_PKG_VERSION"),
        "endpointId": node.status().endpoint.to_string(),
        "time": node.time().as_secs(),
        "clock": format!("{:?}", stats.clock),
        "firstSync": format!("{:?}", stats.first_sync),
        "hold": node.hold().entries(),
        "notAtHub": { "documents": not_at_hub.documents, "oldest": not_at_hub.oldest, "reason": not_at_hub.reason().as_str_name() },
        "disk": { "usedBytes": disk.used, "budgetBytes": disk.budget, "readOnly": node.read_only_reason() },
        "damage": node.damage().sentences(),
        "memory": { "usedBytes": stats.memory.used, "limitBytes": stats.memory.limit },
        "peers": Vec::from_iter(node.peer_details().into_iter().take(MAX_PEERS).map(peer)),
    })
}

/// Removes the user, the password and the query of each URL.
fn without_credentials(text: &str) -> String {
    let mut parts = text.split("://");
    let mut clean = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let end = part.find(|letter: char| letter.is_whitespace() || letter == '"').unwrap_or(part.len());
        let (url, rest) = part.split_at(end);
        let url = url.split_once('?').map_or(url, |(before, _)| before);
        clean += "://";
        clean += url.rsplit_once('@').map_or(url, |(_, host)| host);
        clean += rest;
    }
    clean
}

/// Passes the requests of this node's API to the sites. Returns when that has ended.
pub(crate) async fn fetch_all(sites: Arc<Sites>, mut requests: mpsc::Receiver<BundleRequest>) {
    let mut fetches = JoinSet::new();
    while let Some(BundleRequest { site, mut answer }) = requests.recv().await {
        while fetches.try_join_next().is_some() {}
        if fetches.len() >= MAX_REQUESTS {
            fetches.join_next().await;
        }
        let sites = Arc::clone(&sites);
        fetches.spawn(async move {
            tokio::select! {
                () = answer.closed() => {}
                bundle = sites.bundles.fetch(&site) => drop(answer.send(bundle.and_then(|bytes| unpack(&bytes)))),
            }
        });
    }
}

fn unpack(bundle: &[u8]) -> Option<Files> {
    serde_json::from_slice(&zstd::bulk::decompress(bundle, MAX_BYTES).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_lose_their_credentials() {
        let text = r#"relay=https://anna:hunter2@relay.example/a?token=hunter2 failed; "b": "http://c?d=hunter2"}"#;
        assert_eq!(without_credentials(text), r#"relay=https://relay.example/a failed; "b": "http://c"}"#);
    }
}
