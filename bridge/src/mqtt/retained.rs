//! The last retained message of each topic that a receiver has published, as documents of its stream.
//!
//! Their ids are `PARTITION:BRIDGE:retained:SITE:HASH`, and each is a batch with one message.

use crate::health::Route;
use crate::node::{self, MAX_EDITS, Node};
use crate::stream::format::{self, Message};
use anyhow::Result;
use peat_proto::sidecar::peat::node::v1::Edit;
use ring::digest::{SHA256, digest};
use std::collections::BTreeMap;

pub(crate) struct Retained {
    node: Node,
    collection: String,
    prefix: String,
}

impl Retained {
    pub(crate) fn new(node: Node, stream: &str, partition: &str, bridge: &str) -> Self {
        Self { node, collection: format::collection(stream), prefix: format!("{partition}:{bridge}:retained:") }
    }

    /// Records those of the published messages that have the retain flag. An empty one removes the value.
    pub(super) async fn save(&self, site: &str, messages: &[Message], route: &Route) -> Result<()> {
        let id = |message: &Message| {
            format!("{}{site}:{}", self.prefix, hex::encode(&digest(&SHA256, message.topic.as_bytes()).as_ref()[..16]))
        };
        let last = BTreeMap::from_iter(messages.iter().filter(|it| it.retain).map(|message| (id(message), message)));
        let mut edits = Vec::new();
        for (id, message) in last {
            edits.push(if message.payload.is_empty() {
                node::delete(&self.collection, id, None)
            } else {
                let ttl_secs = message.time_to_live(format::now()).map_or(0, |seconds| seconds.max(1).into());
                // Without a time, the same value is the same document, and does not cross the link again.
                Edit { ttl_secs, ..node::put(&self.collection, id, format::encode_batch(0, 0, &[message])?.1) }
            });
        }
        for edits in edits.chunks(MAX_EDITS) {
            if let Some(reason) = self.node.write(edits.to_vec()).await?.iter().find_map(node::refusal) {
                route.warn(
                    "retained",
                    format_args!("a retained value would not return after the broker's restart: {reason}"),
                );
            }
        }
        Ok(())
    }

    pub(super) async fn ids(&self) -> Result<Vec<String>> {
        self.node.ids(&self.collection, &self.prefix).await
    }

    /// A value with its site. None if it is gone or cannot be read.
    pub(super) async fn read(&self, id: &str) -> Result<Option<(String, Message)>> {
        let json = self.node.read_some_json(&self.collection, &[id.to_owned()]).await?.pop().flatten();
        let message = json.and_then(|json| format::decode_batch(&json).ok()?.1.pop());
        Ok(site_of(id).map(str::to_owned).zip(message))
    }
}

/// The site that a value came from. None for the other documents of a stream.
pub(crate) fn site_of(id: &str) -> Option<&str> {
    match id.split(':').collect::<Vec<_>>()[..] {
        [_, _, "retained", site, _] => Some(site),
        _ => None,
    }
}
