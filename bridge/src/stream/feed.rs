//! Follows the documents of a stream on the node, without keeping their messages.
//!
//! The watch only names documents, which are then read. So what a caller learns is never older than its own writes.

use super::epoch::Stored;
use super::format::{self, Content, EpochId, Part};
use crate::node::{self, Document, NO_KEY, Node, Watch};
use anyhow::Result;
use peat_proto::sidecar::peat::node::v1::{WatchEvent, WatchRequest};
use std::collections::BTreeMap;

/// One is enough to report, and the others outlast its correction.
const MAX_UNREADABLE: usize = 100;

/// The present state of a document.
pub(crate) struct Update {
    pub(crate) id: EpochId,
    pub(crate) part: Part,
    /// None if it is deleted, or if this release cannot read it.
    pub(crate) document: Option<Stored<Content>>,
}

pub(crate) struct Feed {
    node: Node,
    pub(crate) collection: String,
    watch: Watch,
    /// Whether the documents that were stored at the start have all been reported.
    pub(crate) is_complete: bool,
    /// Why documents cannot be read, by their ids.
    unreadable: BTreeMap<String, Unreadable>,
}

enum Unreadable {
    Encrypted(Part),
    Invalid(String),
}

impl Feed {
    /// `site`: the only one to follow.
    pub(crate) async fn open(node: &Node, stream: &str, site: Option<&str>) -> Result<Self> {
        let collection = format::collection(stream);
        let request = WatchRequest {
            collections: vec![collection.clone()],
            id_prefix: site.map(|site| format!("{site}:")).unwrap_or_default(),
            omit_documents: true,
            ..Default::default()
        };
        Ok(Self {
            node: node.clone(),
            collection,
            watch: node.watch(request).await?,
            is_complete: false,
            unreadable: BTreeMap::new(),
        })
    }

    /// Waits for events to pass to [`Self::read`]. Safe to cancel.
    pub(crate) async fn events(&mut self) -> Result<Vec<WatchEvent>> {
        self.watch.next().await
    }

    /// Reads the documents of `events`.
    pub(crate) async fn read(&mut self, events: Vec<WatchEvent>) -> Result<Vec<Update>> {
        self.is_complete |= events.iter().any(|event| event.snapshot_complete);
        let mut names: Vec<String> = events.into_iter().map(|event| event.doc_id).collect();
        names.retain(|name| EpochId::parse(name).is_some());
        names.sort_unstable();
        names.dedup();
        let mut updates = Vec::new();
        let mut left = &names[..];
        while !left.is_empty() {
            let documents = self.node.read_some(&self.collection, left).await?;
            let (read, rest) = left.split_at(documents.len());
            for (name, document) in read.iter().zip(&documents) {
                let document = document.as_ref();
                updates.extend(EpochId::parse(name).map(|(id, part)| Update {
                    id,
                    part,
                    document: self.parse(name, part, document),
                }));
            }
            left = rest;
        }
        Ok(updates)
    }

    fn parse(&mut self, name: &str, part: Part, document: Option<&Document>) -> Option<Stored<Content>> {
        self.unreadable.remove(name);
        let Document { json, version } = document?;
        let reason = match Content::parse(part, json) {
            Ok(content) => return Some(Stored { content, version: version.clone(), bytes: json.len() }),
            Err(_) if node::is_encrypted(json) => Unreadable::Encrypted(part),
            Err(error) => Unreadable::Invalid(error.to_string()),
        };
        if self.unreadable.len() < MAX_UNREADABLE {
            self.unreadable.insert(name.to_owned(), reason);
        }
        None
    }

    /// The id of a batch for which the node lacks the key.
    pub(crate) fn encrypted_batch(&self) -> Option<&String> {
        self.unreadable.iter().find(|(_, it)| matches!(it, Unreadable::Encrypted(Part::Batch(_)))).map(|(name, _)| name)
    }

    /// Says why messages wait although their documents have arrived.
    pub(crate) fn problem(&self) -> Option<String> {
        let (name, unreadable) = self.unreadable.first_key_value()?;
        let reason = match unreadable {
            Unreadable::Encrypted(_) => NO_KEY,
            Unreadable::Invalid(reason) => reason,
        };
        Some(format!("the document {name} cannot be read: {reason}"))
    }
}
