//! A request to send files, and the checks that need no I/O. Their order is part of the API.

use crate::attachments::AttachmentConfig;
use crate::handle::{FileError, HandleError};
use peat_content::{Hash, Priority};
use sha2::{Digest as _, Sha256};
use std::path::{Component, Path};

/// Most bytes of a bundle id, a node's id and a media type.
const MAX_TEXT_BYTES: usize = 255;

/// Why a call about attachments failed.
#[expect(missing_docs, reason = "the messages describe the variants")]
#[derive(Debug, thiserror::Error)]
pub enum AttachmentError {
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    Limit(String),
    #[error("{count} bundles have not finished, which is the limit of {flag}: wait for one, or cancel it")]
    Busy { count: u64, flag: &'static str },
    #[error("scope.{0} is not supported: use all_nodes or node_list")]
    Scope(&'static str),
    #[error("bundle_id `{0}` was used for other files: choose a new id")]
    Exists(String),
    #[error(
        "this node has no {kind} `{id}`: another node sent it, or it finished more than --attachment-handle-retention-secs ago"
    )]
    NotFound { kind: &'static str, id: String },
    #[error(transparent)]
    File(#[from] FileError),
}

impl From<HandleError> for AttachmentError {
    fn from(error: HandleError) -> Self {
        Self::File(error.into())
    }
}

/// The receivers of a request.
#[derive(Debug, Clone)]
pub enum Scope {
    /// The caller named none, which is an error.
    Unset,
    /// Every node of the mesh.
    AllNodes,
    /// The named nodes.
    Nodes(Vec<String>),
    /// The name of its field.
    Unsupported(&'static str),
}

/// One file of a request.
#[derive(Debug, Clone, Default)]
pub struct FileRequest {
    /// Name of an `--attachment-root`.
    pub root: String,
    /// Path below the root.
    pub path: String,
    /// The size that it must have, in bytes.
    pub size: u64,
    /// None: any.
    pub sha256: Option<Vec<u8>>,
    /// Its media type.
    pub content_type: String,
    /// Its place in an inbox, if that is not `path`.
    pub display_name: Option<String>,
}

/// A bundle to send.
#[derive(Debug, Clone)]
pub struct Request {
    /// Chosen by the caller, so that a repeated request sends nothing twice.
    pub bundle_id: String,
    /// The files.
    pub files: Vec<FileRequest>,
    /// The receivers.
    pub scope: Scope,
    /// None: `--attachment-default-priority`.
    pub priority: Option<Priority>,
}

impl Request {
    /// Returns the targets of its descriptions.
    pub(super) fn check(&self, config: &AttachmentConfig) -> Result<Vec<String>, AttachmentError> {
        require(!self.files.is_empty(), "files is empty")?;
        at_most(self.files.len() as u64, config.max_files, "files has", "--attachment-max-files-per-bundle")?;
        let bytes = self.files.iter().map(|file| file.size).fold(0, u64::saturating_add);
        at_most(bytes, config.max_bundle_bytes, "the sum of size_bytes is", "--attachment-max-bundle-bytes")?;
        let targets = match &self.scope {
            Scope::Unset => {
                return Err(AttachmentError::Invalid("scope is not set: use all_nodes or node_list".into()));
            }
            Scope::Unsupported(field) => return Err(AttachmentError::Scope(field)),
            Scope::AllNodes => vec!["*".to_owned()],
            Scope::Nodes(ids) => {
                let field = "scope.node_list.node_ids";
                require(!ids.is_empty(), format_args!("{field} is empty"))?;
                at_most(
                    ids.len() as u64,
                    config.max_nodes,
                    format_args!("{field} has"),
                    "--attachment-max-node-list-len",
                )?;
                for (index, id) in ids.iter().enumerate() {
                    require(!["", "*"].contains(&id.as_str()), format_args!("{field}[{index}] names no node"))?;
                    check_text(id, format_args!("{field}[{index}]"))?;
                }
                ids.clone()
            }
        };
        check_text(&self.bundle_id, "bundle_id")?;
        self.files.iter().enumerate().try_for_each(|(index, file)| file.check(index, config))?;
        Ok(targets)
    }

    /// Equal for requests with the same files in the same order.
    pub(super) fn identity(&self) -> Hash {
        let files: Vec<_> = self.files.iter().map(|file| (&file.root, &file.path, file.size, &file.sha256)).collect();
        Hash(Sha256::digest(serde_json::json!(files).to_string()).into())
    }
}

impl FileRequest {
    fn check(&self, index: usize, config: &AttachmentConfig) -> Result<(), AttachmentError> {
        let length = self.sha256.as_ref().map_or(32, Vec::len);
        require(
            length == 32,
            format_args!("files[{index}].sha256 has {length} bytes: send the 32 raw bytes, not hex"),
        )?;
        let roots = config.roots.keys().cloned().collect::<Vec<_>>().join(", ");
        let has_root = config.roots.contains_key(&self.root);
        require(has_root, format_args!("files[{index}].root_name is not an --attachment-root of this node: {roots}"))?;
        let is_below =
            Path::new(&self.path).components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir));
        let is_valid = is_below && !self.path.is_empty();
        require(is_valid, format_args!("files[{index}].relative_path is empty, absolute, or has `..`"))?;
        check_text(&self.content_type, format_args!("files[{index}].content_type"))
    }
}

pub(super) fn require(holds: bool, otherwise: impl ToString) -> Result<(), AttachmentError> {
    if holds { Ok(()) } else { Err(AttachmentError::Invalid(otherwise.to_string())) }
}

pub(super) fn at_most(count: u64, limit: u64, what: impl std::fmt::Display, flag: &str) -> Result<(), AttachmentError> {
    if count <= limit { Ok(()) } else { Err(AttachmentError::Limit(format!("{what} {count}, and {flag} is {limit}"))) }
}

fn check_text(text: &str, field: impl std::fmt::Display) -> Result<(), AttachmentError> {
    let is_valid = text.len() <= MAX_TEXT_BYTES && !text.contains(char::is_control);
    require(is_valid, format_args!("{field} has more than {MAX_TEXT_BYTES} bytes, or a control character"))
}
