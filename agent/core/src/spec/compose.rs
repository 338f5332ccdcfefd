//! A compose project with its files, and what can be read from them without compose.

use super::{MeshFile, Stability, is_default};
use crate::id::WorkloadId;
use crate::variables::Variables;
use crate::yaml::{self, YamlError};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde::{Deserialize, Serialize};
use serde_yaml::Value;
use std::collections::BTreeMap;
use std::path::Path;

/// The most bytes of a compose file together with the files of its project. In base64 they fit into a document.
pub const MAX_PROJECT_BYTES: usize = 1 << 20;

/// A compose project.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Compose {
    /// The name of the project: lower-case letters, digits, `-` and `_`. See also [`Self::name_in_files`].
    pub project: String,
    /// The compose file, decoded.
    pub yaml: String,
    /// Variables for the compose file.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub env: BTreeMap<String, String>,
    /// The files of the project, by their path in its folder.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub files: BTreeMap<String, ProjectFile>,
    /// Paths of `files` that are merged into the compose file.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub overrides: Vec<String>,
    /// Whether the caller chose the default name although the files have another one.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub ignores_name_in_files: bool,
    /// Whether it may replace the containers of a project of its name that belongs to no agent.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub take_over: bool,
    /// By service: the [`super::MeshImage`] that replaces its image and its build.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub images: BTreeMap<String, String>,
    /// The times of its health check period.
    #[serde(skip_serializing_if = "is_default")]
    pub stability: Stability,
    /// Paths of `files`. See [`Self::overwrites`].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub overwrite: Vec<String>,
}

/// The user and the group of a file. Zero is that of the agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub struct Owner(pub u32, pub u32);

/// A file or folder of a project.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProjectFile {
    /// Its permissions.
    pub mode: u32,
    /// In base64. None for a folder, and for a file of the mesh.
    content: Option<String>,
    /// Its content, if that travels through the mesh.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub in_mesh: Option<MeshFile>,
    /// Its owner.
    #[serde(default, skip_serializing_if = "is_default")]
    pub owner: Owner,
}

impl ProjectFile {
    /// What each file counts towards [`MAX_PROJECT_BYTES`] in addition to its path and content.
    pub const OVERHEAD: usize = 64;

    /// A file, or without content a folder.
    pub fn new(mode: u32, content: Option<&[u8]>) -> Self {
        Self { mode, content: content.map(|content| BASE64.encode(content)), in_mesh: None, owner: Owner(0, 0) }
    }

    /// A file whose content travels through the mesh.
    pub const fn of_mesh(mode: u32, file: MeshFile) -> Self {
        Self { mode, content: None, in_mesh: Some(file), owner: Owner(0, 0) }
    }

    /// The same file with an owner.
    #[must_use]
    pub fn owned_by(self, owner: Owner) -> Self {
        Self { owner, ..self }
    }

    /// None for a folder, and for a file of the mesh.
    pub fn content(&self) -> Option<Vec<u8>> {
        BASE64.decode(self.content.as_ref()?).ok()
    }
}

impl Compose {
    /// The name of a project that has no other.
    pub fn default_name(id: &WorkloadId) -> String {
        // The only character of ids that names of projects cannot have.
        id.as_str().replace('.', "-")
    }

    /// Whether a new revision writes the file at this path even if it was changed on the machine.
    pub fn overwrites(&self, path: &str) -> bool {
        self.overwrite.iter().any(|above| above == "." || Path::new(path).starts_with(above))
    }

    /// The variables of `env` and of the file `.env`.
    pub fn variables(&self) -> Variables {
        let file = self.files.get(".env").and_then(ProjectFile::content);
        Variables(self.env.clone()).with_file(&file.unwrap_or_default())
    }

    /// The name that the project's own files give it, unless the caller has chosen one.
    pub fn name_in_files(&self, id: &WorkloadId) -> Option<String> {
        if self.ignores_name_in_files || self.project != Self::default_name(id) {
            return None;
        }
        let variables = self.variables();
        let in_variable = variables.0.get("COMPOSE_PROJECT_NAME").filter(|name| !name.is_empty()).cloned();
        let in_yaml =
            || self.documents().filter_map(|document| Some(variables.replace(document["name"].as_str()?))).last();
        let mut name = in_variable.or_else(in_yaml)?.to_lowercase();
        name.retain(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '-'));
        Some(name.trim_start_matches(['_', '-']).to_owned()).filter(|name| !name.is_empty() && *name != self.project)
    }

    /// The YAML documents of the compose file and its overrides. A file over the limits has none: earlier releases stored
    /// such files.
    pub(super) fn documents(&self) -> impl Iterator<Item = Value> {
        let overrides =
            self.overrides.iter().filter_map(|path| String::from_utf8(self.files.get(path)?.content()?).ok());
        std::iter::once(self.yaml.clone())
            .chain(overrides)
            .flat_map(|text| compose_documents(&text).unwrap_or_default())
    }
}

/// The documents of a compose file, with their merge keys applied.
///
/// # Errors
/// The text is no YAML, or over the limits.
pub fn compose_documents(text: &str) -> Result<Vec<Value>, YamlError> {
    yaml::check(text)?;
    let read = |document| {
        let mut value = Value::deserialize(document).map_err(YamlError::Syntax)?;
        // Each pass resolves one level of anchors that have merge keys themselves. Compose refuses a wrong merge key.
        let _ = (0..MERGE_LEVELS).try_for_each(|_| value.apply_merge());
        Ok(value)
    };
    serde_yaml::Deserializer::from_str(text).map(read).collect()
}

const MERGE_LEVELS: usize = 8;
