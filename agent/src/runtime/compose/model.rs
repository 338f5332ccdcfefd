//! A project as `compose config` prints it, and the override file that the agent adds to it.

use crate::runtime::LOG_ROTATION;
use crate::runtime::collector::BUILT_FOR;
use peat_agent_core::failure::{Cause, Failure};
use peat_agent_core::spec::Compose;
use peat_agent_core::yaml::{self, YamlError};
use serde::Deserialize;
use serde_json::json;
use serde_yaml::Value;
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use std::path::Path;

/// A hash of the files, configs and secrets of a service. Compose replaces a container if a label changes, but not if
/// these do.
const CONTENT: &str = "peat.content";

/// What `config` prints, as far as it matters here.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Model {
    pub(super) services: BTreeMap<String, Service>,
    configs: Value,
    secrets: Value,
    volumes: Value,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Service {
    pub(super) image: Option<String>,
    pub(super) build: Option<Value>,
    pub(super) profiles: Vec<String>,
    pub(super) pull_policy: String,
    pub(super) platform: String,
    logging: Value,
    restart: Value,
    deploy: Value,
    volumes: Vec<Value>,
    configs: Vec<Value>,
    secrets: Vec<Value>,
}

impl Model {
    pub(super) fn parse(output: &[u8]) -> Result<Self, Failure> {
        let text = String::from_utf8_lossy(output);
        // Variables and other files may have multiplied the content.
        check_limits(&text)?;
        // Without the error, which may quote a secret.
        serde_yaml::from_str(&text)
            .map_err(|_| Failure::new(Cause::Internal, "compose config: its output is no project"))
    }

    /// With the images that come through the mesh, which are neither built nor pulled.
    pub(super) fn with_images(mut self, spec: &Compose) -> Self {
        for (name, service) in &mut self.services {
            if let Some(image) = spec.images.get(name) {
                (service.image, service.build, service.pull_policy) = (Some(image.clone()), None, "never".to_owned());
            }
        }
        self
    }

    /// Docker's name for a volume of the project.
    pub(super) fn volume_name(&self, project: &str, key: &str) -> String {
        self.volumes[key]["name"].as_str().map_or_else(|| format!("{project}_{key}"), str::to_owned)
    }

    /// The override file for a project in `folder`. `limits_logs`: whether Docker would keep all output.
    pub(super) fn additions(&self, spec: &Compose, folder: &Path, limits_logs: bool) -> serde_json::Value {
        let variables = spec.variables();
        let mut services = serde_json::Map::new();
        for (name, service) in &self.services {
            let definitions = [(&service.configs, &self.configs), (&service.secrets, &self.secrets)].into_iter();
            let definitions: Vec<_> =
                definitions.flat_map(|(used, all)| used.iter().filter_map(|it| all.get(source(it)?))).collect();
            let paths = service
                .volumes
                .iter()
                .filter_map(source)
                .chain(definitions.iter().filter_map(|it| it["file"].as_str()));
            let paths: Vec<_> = paths.filter_map(|path| Path::new(path).strip_prefix(folder).ok()).collect();
            let files =
                spec.files.iter().filter(|(file, _)| paths.iter().any(|path| Path::new(file).starts_with(path)));
            let texts = definitions.iter().filter_map(|it| {
                it["content"].as_str().or_else(|| Some(variables.0.get(it["environment"].as_str()?)?.as_str()))
            });
            let content: Vec<_> = files.map(|file| json!(file)).chain(texts.map(|text| json!(text))).collect();
            let mut added = json!({});
            if !content.is_empty() {
                added["labels"] = json!({ CONTENT: hash(&json!(content)) });
            }
            if limits_logs && service.logging.is_null() {
                added["logging"] = json!({ "driver": "json-file", "options": BTreeMap::from(LOG_ROTATION) });
            }
            // The agent pulls beforehand, so that `up` needs no registry.
            if service.pulls_again() {
                added["pull_policy"] = "if_not_present".into();
            }
            if let Some(image) = spec.images.get(name) {
                (added["image"], added["pull_policy"]) = (json!(image), json!(service.pull_policy));
            }
            if service.build.is_some() {
                added["build"] = json!({ "labels": { BUILT_FOR: folder } });
            }
            services.insert(name.clone(), added);
        }
        json!({ "services": services })
    }
}

impl Service {
    /// The volume or the path of the host that it mounts at a path.
    pub(super) fn source_at(&self, path: &str) -> Option<&str> {
        let is_there = |entry: &&Value| {
            let target = entry.as_str().map_or_else(|| entry["target"].as_str(), |short| short.split(':').nth(1));
            target.is_some_and(|target| Path::new(target) == Path::new(path))
        };
        self.volumes.iter().find(is_there).and_then(source)
    }

    /// Whether its policy asks to pull an image that the machine has.
    pub(super) fn pulls_again(&self) -> bool {
        ["always", "daily", "weekly", "every_", "refresh"].iter().any(|policy| self.pull_policy.starts_with(policy))
    }

    /// Whether the file says that it is not restarted after a failure, or only by Docker for a number of times.
    pub(super) fn runs_once(&self) -> bool {
        let (restart, policy) = (self.restart.as_str().unwrap_or_default(), &self.deploy["restart_policy"]);
        restart == "no"
            || restart.starts_with("on-failure:")
            || policy["condition"] == "none"
            || policy["max_attempts"].is_number()
    }

    /// A hash of all that its image is built from. None if it has no build, or a context that the order does not carry.
    pub(super) fn build_hash(&self, spec: &Compose, folder: &Path) -> Option<String> {
        let build = self.build.as_ref()?;
        let context = Path::new(build["context"].as_str()?);
        let others =
            build["additional_contexts"].as_mapping().into_iter().flatten().filter_map(|(_, path)| path.as_str());
        let mut paths: Vec<_> = others.filter_map(|path| Path::new(path).strip_prefix(folder).ok()).collect();
        paths.push(context.strip_prefix(folder).ok()?);
        // The Dockerfile may be anywhere in the project.
        let dockerfile = build["dockerfile"].as_str().and_then(|path| Path::new(path).file_name());
        let is_used = |file: &Path| paths.iter().any(|path| file.starts_with(path)) || file.file_name() == dockerfile;
        let files: Vec<_> = spec.files.iter().filter(|(file, _)| is_used(Path::new(file))).collect();
        Some(hash(&json!([serde_yaml::to_string(build).ok(), files])))
    }
}

fn hash(value: &serde_json::Value) -> String {
    hex::encode(Sha256::digest(value.to_string()))
}

/// Refuses YAML over the limits. Compose judges the syntax.
pub(super) fn check_limits(text: &str) -> Result<(), Failure> {
    match yaml::check(text) {
        Err(limit @ (YamlError::Deep | YamlError::Large)) => {
            Err(Failure::new(Cause::InvalidSpec, format!("compose.compose_yaml: {limit}")))
        }
        _ => Ok(()),
    }
}

/// The source of a mount, config or secret. Version 1 of compose prints the short forms.
fn source(entry: &Value) -> Option<&str> {
    entry.as_str().map_or_else(|| entry["source"].as_str(), |short| short.split(':').next())
}
