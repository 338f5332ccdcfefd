//! A project as `compose config` prints it, and the override file that the agent adds to it.

use crate::runtime::LOG_ROTATION;
use crate::runtime::collector::BUILT_FOR;
use peat_agent_core::failure::{Cause, Failure};
use peat_agent_core::spec::{Compose, NetworkOptions};
use peat_agent_core::yaml::{self, YamlError};
use serde::Deserialize;
use serde_json::json;
use serde_yaml::Value;
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use std::ffi::OsStr;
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
    networks: Value,
}

/// The names of anonymous volumes, by service and by their path in it.
pub(super) type KeptVolumes = BTreeMap<String, BTreeMap<String, String>>;

/// What the override file depends on besides the project.
pub(super) struct Context<'a> {
    pub(super) spec: &'a Compose,
    pub(super) revision: &'a str,
    pub(super) folder: &'a Path,
    /// Whether Docker would keep all output.
    pub(super) limits_logs: bool,
    /// The volumes that have outlived an earlier removal.
    pub(super) kept_volumes: &'a KeptVolumes,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Service {
    pub(super) image: Option<String>,
    pub(super) build: Option<Value>,
    pub(super) profiles: Vec<String>,
    pub(super) pull_policy: String,
    pub(super) platform: String,
    network_mode: Option<String>,
    networks: Value,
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
                service.image = Some(image.clone());
                service.build = None;
                service.pull_policy = "never".to_owned();
            }
        }
        self
    }

    /// Docker's name for a volume of the project.
    pub(super) fn volume_name(&self, project: &str, key: &str) -> String {
        self.volumes[key]["name"].as_str().map_or_else(|| format!("{project}_{key}"), str::to_owned)
    }

    /// The number of networks that a service declares.
    pub(super) fn network_count(&self, service: &str) -> usize {
        self.services
            .get(service)
            .and_then(|service| service.networks.as_mapping())
            .map_or(0, |networks| networks.len())
    }

    /// The options of a service in the network that Docker knows by this name. None if it does not join that.
    pub(super) fn network_options(&self, project: &str, service: &str, network: &str) -> Option<NetworkOptions> {
        let Service { network_mode, networks, .. } = self.services.get(service)?;
        if let Some(mode) = network_mode {
            return (mode == network).then(NetworkOptions::default);
        }
        let keys =
            networks.as_mapping().map_or_else(|| vec!["default"], |it| it.keys().filter_map(Value::as_str).collect());
        let name =
            |key: &str| self.networks[key]["name"].as_str().map_or_else(|| format!("{project}_{key}"), str::to_owned);
        let options = &networks[keys.into_iter().find(|key| name(key) == network)?];
        let aliases = options["aliases"].as_sequence().into_iter().flatten().filter_map(Value::as_str);
        Some(NetworkOptions {
            ipv4_address: options["ipv4_address"].as_str().and_then(|address| address.parse().ok()),
            ipv6_address: options["ipv6_address"].as_str().and_then(|address| address.parse().ok()),
            aliases: aliases.chain([service]).map(str::to_owned).collect(),
        })
    }

    /// The definitions of the configs and secrets of a service.
    fn definitions(&self, service: &Service) -> Vec<&Value> {
        let kinds = [(&service.configs, &self.configs), (&service.secrets, &self.secrets)].into_iter();
        kinds.flat_map(|(used, all)| used.iter().filter_map(|it| all.get(source(it)?))).collect()
    }

    /// The paths of the order's files that a service mounts.
    fn mounted<'a>(&self, service: &Service, spec: &'a Compose, folder: &Path) -> Vec<&'a String> {
        let definitions = self.definitions(service);
        let paths =
            service.volumes.iter().filter_map(source).chain(definitions.iter().filter_map(|it| it["file"].as_str()));
        let paths: Vec<_> = paths.filter_map(|path| Path::new(path).strip_prefix(folder).ok()).collect();
        spec.files.keys().filter(|file| paths.iter().any(|path| Path::new(file).starts_with(path))).collect()
    }

    /// Whether a service mounts a file that each revision writes again.
    pub(super) fn is_overwritten(&self, service: &str, spec: &Compose, folder: &Path) -> bool {
        self.services
            .get(service)
            .is_some_and(|it| self.mounted(it, spec, folder).iter().any(|path| spec.overwrites(path)))
    }

    /// The agent's override file.
    pub(super) fn additions(&self, context: &Context<'_>) -> serde_json::Value {
        let Context { spec, revision, folder, limits_logs, kept_volumes } = *context;
        let variables = spec.variables();
        let mut services = serde_json::Map::new();
        let mut volumes = serde_json::Map::new();
        for (name, service) in &self.services {
            let definitions = self.definitions(service);
            let files = self.mounted(service, spec, folder).into_iter().map(|path| json!((path, &spec.files[path])));
            let texts = definitions.iter().filter_map(|it| {
                it["content"].as_str().or_else(|| Some(variables.0.get(it["environment"].as_str()?)?.as_str()))
            });
            let mut content: Vec<_> = files.chain(texts.map(|text| json!(text))).collect();
            content.extend(self.is_overwritten(name, spec, folder).then(|| json!(revision)));
            let mut added = json!({});
            let kept =
                kept_volumes.get(name).into_iter().flatten().filter(|(path, _)| service.source_at(path).is_none());
            let kept: Vec<_> = kept.collect();
            if !kept.is_empty() {
                added["volumes"] =
                    kept.iter().map(|(path, volume)| format!("{volume}:{}", path.replace('$', "$$"))).collect();
                volumes.extend(kept.iter().map(|(_, volume)| ((*volume).clone(), json!({ "external": true }))));
            }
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
                added["image"] = json!(image);
                added["pull_policy"] = json!(service.pull_policy);
            }
            if service.build.is_some() {
                added["build"] = json!({ "labels": { BUILT_FOR: folder } });
            }
            services.insert(name.clone(), added);
        }
        json!({ "services": services, "volumes": volumes })
    }
}

impl Service {
    /// The volume or the path of the host that it mounts at a path.
    pub(super) fn source_at(&self, path: &str) -> Option<&str> {
        self.volumes.iter().find(|entry| is_mounted_at(entry, path)).and_then(source)
    }

    /// Whether its policy asks to pull an image that the machine has.
    pub(super) fn pulls_again(&self) -> bool {
        ["always", "daily", "weekly", "every_", "refresh"].iter().any(|policy| self.pull_policy.starts_with(policy))
    }

    /// Whether the file says that it is not restarted after a failure, or only by Docker for a number of times.
    pub(super) fn runs_once(&self) -> bool {
        let restart = self.restart.as_str().unwrap_or_default();
        let policy = &self.deploy["restart_policy"];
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
        let files: Vec<_> =
            spec.files.iter().filter(|(file, _)| is_build_input(Path::new(file), &paths, dockerfile)).collect();
        Some(hash(&json!([serde_yaml::to_string(build).ok(), files])))
    }
}

/// Whether a build can read `file`: it is in one of the contexts, or has the name of the Dockerfile.
fn is_build_input(file: &Path, contexts: &[&Path], dockerfile: Option<&OsStr>) -> bool {
    contexts.iter().any(|path| file.starts_with(path)) || file.file_name() == dockerfile
}

/// Whether an entry of `volumes` has `path` as its target, in the short syntax of Compose or in the long one.
fn is_mounted_at(entry: &Value, path: &str) -> bool {
    let target = entry.as_str().map_or_else(|| entry["target"].as_str(), |short| short.split(':').nth(1));
    target.is_some_and(|target| Path::new(target) == Path::new(path))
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
