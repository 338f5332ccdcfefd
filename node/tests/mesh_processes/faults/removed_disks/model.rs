//! The data that every node must have in the end.
//!
//! Steps run one after the other on one clock, so the last acknowledged write or delete of a document wins.

use super::member::Member;
use crate::faults::pair::documents;
use peat_test_kit::run;
use std::collections::{BTreeMap, BTreeSet};

/// The first merges by field, and the second is last-writer-wins.
pub const COLLECTIONS: [&str; 2] = ["logs", "tracks"];

#[derive(Default)]
pub struct Model {
    /// JSON by collection and id, without deleted documents.
    pub documents: BTreeMap<(&'static str, String), String>,
    /// Content by name.
    pub files: BTreeMap<String, String>,
}

impl Model {
    /// A line for each document that differs on this node, and for each file that it does not list.
    pub async fn differences(&self, member: &Member) -> Vec<String> {
        let mut found = BTreeMap::new();
        for collection in COLLECTIONS {
            let documents = documents(&member.node, collection).await;
            found.extend(documents.into_iter().map(|(id, (json, _))| ((collection, id), json)));
        }
        let keys: BTreeSet<_> = self.documents.keys().chain(found.keys()).collect();
        let documents = keys.into_iter().filter_map(|key @ (collection, id)| {
            let [expected, found] = [&self.documents, &found].map(|all| all.get(key).map_or("absent", String::as_str));
            (expected != found).then(|| format!("{collection}/{id} is {found}, expected {expected}"))
        });
        let listed = member.node.list("peat.files").await;
        let files = self.files.keys().filter(|name| !listed.contains(name));
        documents.chain(files.map(|name| format!("{name} is not listed"))).collect()
    }

    /// Panics unless the node can fetch the content of every file.
    pub fn check_files(&self, member: &Member) {
        for (name, content) in &self.files {
            let found = run(&mut member.command(&["file", "get", name, "-", "--wait", "60s"]));
            assert!(found == *content, "{name} has other content");
        }
    }
}
