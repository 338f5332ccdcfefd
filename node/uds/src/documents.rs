//! Maps answers of the agent to documents.
//!
//! Readers depend on the members of a document, so all of them are always present, and `null` if the agent omits the
//! value.

use super::response::{self, DeployedPackages, Package, PulledPackages, Registry, Repository, Scalar, Status, Tag};
use crate::config::StatusCollection;
use peat_node_core::docs::Document;
use peat_node_core::ids::{Collection, Key, NameError};
use serde_json::value::RawValue;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

/// Member with the time of the agent's last answer, in seconds since the Unix epoch.
pub(super) const LAST_SEEN: &str = "last_seen";

/// Member that says whether the agent answers.
pub(super) const REACHABLE: &str = "reachable";

/// Members that agent sync always writes, in documents of `deployments` and `packages`.
const STATUS_NAMES: [&str; 2] = ["status_name", "pull_status_name"];

/// Whether a document has the form that agent sync writes. An agent that writes its documents itself omits the names.
pub(super) fn is_from_agent_sync(document: &Document) -> bool {
    let members = document.members();
    STATUS_NAMES.iter().chain([&REACHABLE]).any(|name| members.contains_key(*name))
}

/// Maximum size of a document in bytes: every node of the mesh stores it.
const MAX_DOCUMENT: usize = 64 * 1024;

/// Maximum length of an annotation's name in bytes. A path in a document has up to 1,024, of which each `/` takes two.
const MAX_ANNOTATION_NAME: usize = 500;

const AGENT: &str = "uds-remote-agent";

/// What is wrong with an entry of an answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Flaw {
    /// It has no name or reference, or one that a document id cannot contain. The entry is skipped.
    Name,
    /// It is too large for a document. The entry is skipped.
    TooLarge,
    /// Another entry has the same id. The last one is used.
    Duplicate,
    /// The annotations are not an object, or too large. They are omitted.
    Annotations,
    /// This release does not know the status.
    Status,
    /// The size is not a number of bytes.
    Bytes,
}

impl Flaw {
    /// The label of metrics.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Name => "name",
            Self::TooLarge => "too_large",
            Self::Duplicate => "twice",
            Self::Annotations => "annotations",
            Self::Status => "status",
            Self::Bytes => "bytes",
        }
    }
}

/// The documents that follow from an answer.
#[derive(Debug, Default)]
pub struct DesiredDocuments {
    /// By key.
    pub documents: BTreeMap<Key, Document>,
    /// One for each flawed entry, in the order of the answer.
    pub flaws: Vec<Flaw>,
}

/// Maps answers to documents of one node.
#[derive(Debug, Clone)]
pub struct DocumentMapper {
    node_id: String,
    /// The key of the status document.
    pub(super) status: Key,
    /// Member of the status document that names the kind of the agent.
    type_member: &'static str,
    /// The collection of deployed packages.
    pub(super) deployed: Collection,
    /// The collection of pulled packages.
    pub(super) pulled: Collection,
    /// Maximum size of a document in bytes.
    limit: usize,
}

impl DocumentMapper {
    /// `node_id`: without `:`, which separates it from the rest of a document id. `limit`: maximum size of a document
    /// in bytes.
    ///
    /// # Errors
    /// [`NameError`] if a document id cannot contain `node_id`.
    pub fn new(node_id: &str, status: StatusCollection, limit: usize) -> Result<Self, NameError> {
        if node_id.contains(':') {
            return Err(NameError::DocumentId("would have a second `:`"));
        }
        let (collection, type_member) = match status {
            StatusCollection::Platforms => ("platforms", "platform_type"),
            StatusCollection::Nodes => ("nodes", "node_type"),
        };
        Ok(Self {
            node_id: node_id.to_owned(),
            status: Key::new(&Collection::parse(collection)?, node_id)?,
            type_member,
            deployed: Collection::parse("deployments")?,
            pulled: Collection::parse("packages")?,
            limit: limit.min(MAX_DOCUMENT),
        })
    }

    /// The prefix of this node's document ids in both collections.
    pub(super) fn id_prefix(&self) -> String {
        format!("{}:", self.node_id)
    }

    /// Maps the answer of `/status`. `now`: seconds since the Unix epoch.
    ///
    /// # Errors
    /// If `body` is not such an answer.
    pub fn map_status(&self, body: &[u8], now: u64) -> Result<DesiredDocuments, serde_json::Error> {
        let status: Status = response::parse(body)?;
        let document = json!({
            "agent_id": self.node_id,
            self.type_member: AGENT,
            "version": status.version.text(),
            "architecture": status.architecture.text(),
            "classification": status.classification.text(),
            "k8s_version": status.k8s_version.text(),
            "k8s_node_status": status.k8s_node_status.text(),
            "zarf_version": status.zarf_version.text(),
            "run_mode": status.run_mode.text(),
            REACHABLE: true,
            LAST_SEEN: now,
        });
        let mut desired = DesiredDocuments::default();
        desired.add(Ok(self.status.clone()), document, self.limit);
        Ok(desired)
    }

    /// Maps the answer of `ListPackages`.
    ///
    /// # Errors
    /// See [`DocumentMapper::map_status`].
    pub fn map_deployed(&self, body: &[u8], now: u64) -> Result<DesiredDocuments, serde_json::Error> {
        let answer: DeployedPackages<'_> = response::parse(body)?;
        let mut desired = DesiredDocuments::default();
        let mut deployments = BTreeMap::<_, usize>::new();
        for package in &answer.packages {
            *deployments.entry(package.name.text()).or_default() += 1;
        }
        for package in &answer.packages {
            let Some(name) = package.name.text() else {
                desired.flaws.push(Flaw::Name);
                continue;
            };
            // Zarf deploys a package several times if each deployment has a namespace of its own.
            let id = match package.namespace_override.text() {
                Some(namespace) if deployments[&Some(name)] > 1 => format!("{name}:{namespace}"),
                _ => name.to_owned(),
            };
            self.add_deployment(&mut desired, package, &id, now);
        }
        Ok(desired)
    }

    fn add_deployment(&self, desired: &mut DesiredDocuments, package: &Package<'_>, id: &str, now: u64) {
        let (status, status_name) = desired.decode_enum(&package.status, &PACKAGE_STATUS);
        let mut document = json!({
            "agent_id": self.node_id,
            "package": package.name.text(),
            "version": package.version.text(),
            "status": status,
            "status_name": status_name,
            "flavor": package.flavor.text(),
            "namespace_override": package.namespace_override.text(),
            LAST_SEEN: now,
        });
        let annotations = package.annotations.map_or_else(|| Some(Map::new()), |raw| annotations(raw, self.limit / 2));
        if annotations.is_none() {
            document["annotations_dropped"] = true.into();
            desired.flaws.push(Flaw::Annotations);
        }
        document["annotations"] = annotations.unwrap_or_default().into();
        desired.add(Key::new(&self.deployed, &format!("{}{id}", self.id_prefix())), document, self.limit);
    }

    /// Maps the answer of `ListPulledPackages`.
    ///
    /// # Errors
    /// See [`DocumentMapper::map_status`].
    pub fn map_pulled(&self, body: &[u8], now: u64) -> Result<DesiredDocuments, serde_json::Error> {
        let answer: PulledPackages = response::parse(body)?;
        let mut desired = DesiredDocuments::default();
        for registry in &answer.registries {
            for repository in &registry.packages {
                for tag in &repository.tags {
                    self.add_pulled(&mut desired, registry, repository, tag, now);
                }
            }
        }
        Ok(desired)
    }

    fn add_pulled(
        &self,
        desired: &mut DesiredDocuments,
        registry: &Registry,
        repository: &Repository,
        tag: &Tag,
        now: u64,
    ) {
        let Some(reference) = tag.reference.text() else { return desired.flaws.push(Flaw::Name) };
        let arch = tag.arch.text().unwrap_or("unknown");
        let status = tag.pull_info.as_ref().map_or(&Scalar::Absent, |info| &info.status);
        let (pull_status, pull_status_name) = desired.decode_enum(status, &PULL_STATUS);
        let total_bytes = decode_bytes(&tag.total_bytes);
        if total_bytes.is_none() {
            desired.flaws.push(Flaw::Bytes);
        }
        let document = json!({
            "agent_id": self.node_id,
            "registry": registry.host.text(),
            "package": repository.package_name.text(),
            "reference": reference,
            "arch": arch,
            "version": tag.version.text(),
            "total_bytes": total_bytes,
            "pull_status": pull_status,
            "pull_status_name": pull_status_name,
            LAST_SEEN: now,
        });
        desired.add(Key::new(&self.pulled, &format!("{}{reference}-{arch}", self.id_prefix())), document, self.limit);
    }
}

impl DesiredDocuments {
    fn add(&mut self, key: Result<Key, NameError>, document: Value, limit: usize) {
        let (Ok(key), Value::Object(members)) = (key, document) else { return self.flaws.push(Flaw::Name) };
        let document = Document::from_map(members);
        if document.to_json().len() > limit {
            return self.flaws.push(Flaw::TooLarge);
        }
        if self.documents.insert(key, document).is_some() {
            self.flaws.push(Flaw::Duplicate);
        }
    }

    /// The number and the name of an enum value. Of an unknown value, the part that the agent sent.
    fn decode_enum(&mut self, value: &Scalar, names: &EnumNames) -> (i64, Option<String>) {
        let number = match value {
            Scalar::Absent => Some(0),
            Scalar::Integer(number) => Some(*number),
            Scalar::Text(name) => names.number(name),
            Scalar::Other => None,
        };
        let name = number.and_then(|number| names.name(number));
        if name.is_none() {
            self.flaws.push(Flaw::Status);
        }
        (number.unwrap_or_default(), name.or_else(|| value.text().map(str::to_owned)))
    }
}

/// The names of an enum's values by number, without their common prefix.
struct EnumNames {
    prefix: &'static str,
    values: &'static [&'static str],
}

const PACKAGE_STATUS: EnumNames = EnumNames {
    prefix: "DEPLOY_PACKAGE_STATUS_",
    values: &[
        "UNSPECIFIED",
        "DEPLOYING",
        "DEPLOYED",
        "DEPLOY_ERROR",
        "CANCELLED",
        "RECEIVING",
        "REMOVING",
        "REMOVED",
        "REMOVE_ERROR",
    ],
};

const PULL_STATUS: EnumNames = EnumNames {
    prefix: "PULL_STATUS_",
    values: &["UNSPECIFIED", "PENDING", "PULLING", "PULLED", "CANCELLED", "ERROR"],
};

impl EnumNames {
    fn number(&self, name: &str) -> Option<i64> {
        let value = name.strip_prefix(self.prefix)?;
        (0..).zip(self.values).find(|(_, known)| **known == value).map(|(number, _)| number)
    }

    fn name(&self, number: i64) -> Option<String> {
        let value = self.values.get(usize::try_from(number).ok()?)?;
        Some(format!("{}{value}", self.prefix))
    }
}

/// A size in bytes, which proto3 JSON encodes as a string and omits when it is 0.
fn decode_bytes(value: &Scalar) -> Option<i64> {
    let size = match value {
        Scalar::Absent => Some(0),
        Scalar::Integer(size) => Some(*size),
        Scalar::Text(size) => size.parse().ok(),
        Scalar::Other => None,
    };
    size.filter(|size| *size >= 0)
}

/// The annotations that are strings. None if `raw` is not an object, or is longer than `limit`.
fn annotations(raw: &RawValue, limit: usize) -> Option<Map<String, Value>> {
    let raw = raw.get();
    if raw.len() > limit {
        return None;
    }
    let annotations: BTreeMap<String, Scalar> = serde_json::from_str(raw).ok()?;
    if annotations.keys().any(|name| name.len() > MAX_ANNOTATION_NAME) {
        return None;
    }
    let texts = annotations.into_iter().filter_map(|(name, value)| match value {
        Scalar::Text(text) => Some((name, text.into())),
        Scalar::Absent => Some((name, "".into())),
        Scalar::Integer(_) | Scalar::Other => None,
    });
    Some(texts.collect())
}

#[cfg(test)]
mod tests;
