//! Finds the files that `docker compose up` would use in the folder of a compose file, and adds them to its spec.

#[cfg(test)]
mod tests;

use super::Sources;
use super::bundle::{Bundle, FileError};
use crate::cli::output::warn;
use peat_agent_core::spec::compose_documents;
use peat_agent_core::variables::Variables;
use peat_agent_core::yaml::YamlError;
use peat_proto::agent::persys::agent::v1::ComposeSpec;
use serde_yaml::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// The names under which compose finds a file by itself, and the overrides that it then looks for, the first one first.
const DEFAULT_FILES: [&str; 4] = ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];
const OVERRIDES: [&str; 4] =
    ["compose.override.yml", "compose.override.yaml", "docker-compose.override.yml", "docker-compose.override.yaml"];

/// Deepest chain of `extends` and `include`.
const MAX_CHAIN: usize = 32;

/// The permissions that a container can use in a mount. A file needs its owner if others lack one of them.
const READ_ONLY: i32 = 0o5;
const WRITABLE: i32 = 0o7;

/// What [`complete`] found besides.
#[derive(Debug, Default)]
pub(super) struct Findings {
    /// The compose file and all files that are sent.
    pub(super) paths: BTreeSet<PathBuf>,
    /// Variables that the project uses and nothing sets.
    pub(super) unset: BTreeSet<String>,
}

/// Adds files and overrides to the spec of the compose file at `file`, whose text is `yaml`.
pub(super) fn complete(
    spec: &mut ComposeSpec,
    file: &Path,
    yaml: &str,
    sources: Option<&mut Sources>,
) -> Result<Findings, FileError> {
    let name = Path::new(file.file_name().unwrap_or_default());
    let bundle = Bundle::new(file.parent().unwrap_or(file), yaml.len(), sources)?;
    let mut project = Project {
        bundle,
        unset: BTreeSet::new(),
        builds: BTreeMap::new(),
        followed: BTreeSet::new(),
        mounts: Vec::new(),
    };
    let mut given = Variables(spec.env.clone().into_iter().collect());
    // Compose gets these from the agent.
    given.0.extend(["HOME", "PATH"].map(|name| (name.to_owned(), "~".to_owned())));
    let variables = project.with_dot_env(given, Path::new(""))?;
    let scope = Scope { base: Path::new(""), variables: &variables, depth: 0 };
    let overrides = project.overrides(name, &variables)?;
    let documents = project.parse(name, yaml)?;
    project.walk(&documents, scope)?;
    for path in &overrides {
        let documents = project.load(path)?;
        project.walk(&documents, scope)?;
    }
    project.add_builds()?;

    let Project { mut bundle, unset, mounts, .. } = project;
    for (path, file) in &mut bundle.files {
        let used = mounts.iter().filter(|(above, _)| path.starts_with(above)).fold(0, |all, (_, access)| all | access);
        // Earlier releases refuse an owner, and a spec with one has another hash.
        if spec.ignore_owners || (file.mode >> 6 | file.mode >> 3) & used & !file.mode == 0 {
            file.uid = 0;
            file.gid = 0;
        }
    }
    spec.ignore_owners &= spec.files.iter().any(|file| (file.uid, file.gid) != (0, 0));
    let paths = bundle.files.keys().map(PathBuf::as_path).chain([name]).map(|path| bundle.absolute(path)).collect();
    // The agent writes the compose file under this name.
    if name == DEFAULT_FILES[0] {
        bundle.files.remove(name);
    }
    spec.files.extend(bundle.files.into_values());
    spec.overrides.extend(overrides.iter().map(|path| path.display().to_string()));
    Ok(Findings { paths, unset })
}

struct Project<'a> {
    bundle: Bundle<'a>,
    unset: BTreeSet<String>,
    /// By service. A later file may change a part of a build.
    builds: BTreeMap<String, Build>,
    /// The files that `include` has led to, each with its folder.
    followed: BTreeSet<(PathBuf, PathBuf)>,
    /// The paths that containers mount, each with [`READ_ONLY`] or [`WRITABLE`].
    mounts: Vec<(PathBuf, i32)>,
}

struct Build {
    /// None: it is not in the project's folder.
    context: Option<PathBuf>,
    dockerfile: String,
    is_optional: bool,
}

/// Where a compose file is read.
#[derive(Clone, Copy)]
struct Scope<'a> {
    /// Its relative paths begin here.
    base: &'a Path,
    variables: &'a Variables,
    depth: usize,
}

/// Directories have names such as `data` or `conf.d`.
fn looks_like_file(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension != "d")
}

impl Project<'_> {
    fn with_dot_env(&mut self, variables: Variables, folder: &Path) -> Result<Variables, FileError> {
        let path = folder.join(".env");
        // Python's virtual environments are often folders of this name.
        let is_there = self.bundle.has(&path) && !self.bundle.absolute(&path).is_dir();
        Ok(if is_there { variables.with_file(&self.bundle.read(&path)?) } else { variables })
    }

    /// The files that compose merges into the file `name` if it is started without arguments.
    fn overrides(&self, name: &Path, variables: &Variables) -> Result<Vec<PathBuf>, FileError> {
        let is_default = DEFAULT_FILES.iter().any(|default| name == *default);
        let Some(list) = variables.0.get("COMPOSE_FILE").filter(|list| !list.is_empty()) else {
            return Ok(OVERRIDES
                .iter()
                .map(PathBuf::from)
                .find(|path| is_default && self.bundle.has(path))
                .into_iter()
                .collect());
        };
        let wrong = |reason| self.bundle.error(Path::new(".env"), format_args!("COMPOSE_FILE {reason}"));
        let paths = list.split(variables.0.get("COMPOSE_PATH_SEPARATOR").map_or(":", String::as_str));
        let paths =
            paths.map(|path| self.bundle.resolve(Path::new(""), path)?.ok_or_else(|| wrong("has an absolute path")));
        match paths.collect::<Result<Vec<_>, _>>()?.split_first() {
            Some((first, others)) if first == name => Ok(others.to_vec()),
            _ if is_default => Err(wrong("begins with another file than the manifest's compose file")),
            _ => Ok(Vec::new()),
        }
    }

    fn load(&mut self, path: &Path) -> Result<Vec<Value>, FileError> {
        let content = self.bundle.read(path)?;
        self.parse(path, &peat_files::text::read(content.as_slice()).map_err(|error| self.bundle.error(path, error))?)
    }

    fn parse(&self, path: &Path, text: &str) -> Result<Vec<Value>, FileError> {
        compose_documents(text).map_err(|error| match error {
            // Without the reason, which may quote a secret.
            YamlError::Syntax(error) => {
                self.bundle.error(path, YamlError::Line(error.location().map_or(1, |place| place.line())))
            }
            limit => self.bundle.error(path, limit),
        })
    }

    fn walk(&mut self, documents: &[Value], scope: Scope<'_>) -> Result<(), FileError> {
        for document in documents {
            self.find_unset(document, scope.variables);
            for (name, service) in document["services"].as_mapping().into_iter().flatten() {
                self.service(name.as_str().unwrap_or_default(), service, documents, scope)?;
            }
            for definition in ["configs", "secrets"].iter().flat_map(|key| values(&document[key])) {
                let path = self.path_text(&definition["file"], scope)?;
                self.mount(path, scope, false, READ_ONLY)?;
            }
            for options in values(&document["volumes"]).map(|volume| &volume["driver_opts"]) {
                if options["o"] == "bind" {
                    let path = self.path_text(&options["device"], scope)?;
                    self.mount(path, scope, true, WRITABLE)?;
                }
            }
            items(&document["include"]).try_for_each(|include| self.include(include, scope))?;
        }
        Ok(())
    }

    /// `documents`: those of the file that has the service.
    fn service(&mut self, name: &str, service: &Value, documents: &[Value], scope: Scope<'_>) -> Result<(), FileError> {
        self.extends(name, &service["extends"], documents, scope)?;
        // Compose does not miss the files of a service whose profile is off.
        let is_optional = items(&service["profiles"]).next().is_some();
        for volume in items(&service["volumes"]) {
            let source = match self.path_text(volume, scope)? {
                Some(short) => {
                    short.split_once(':').map(|(source, _)| source.to_owned()).filter(|it| it.starts_with('.'))
                }
                None => {
                    let source = self.path_text(&volume["source"], scope)?;
                    if volume["type"] == "bind" { source } else { None }
                }
            };
            let options = text(volume, scope).and_then(|short| Some(short.splitn(3, ':').nth(2)?.to_owned()));
            let is_read_only =
                volume["read_only"] == true || options.is_some_and(|it| it.split(',').any(|it| it == "ro"));
            // Docker creates a missing folder.
            self.mount(source, scope, true, if is_read_only { READ_ONLY } else { WRITABLE })?;
        }
        for file in items(&service["env_file"]).chain(items(&service["label_file"])) {
            let is_optional = is_optional || file["required"] == false || file["required"] == "false";
            self.send(or_field(file, "path"), scope, is_optional)?;
        }
        for option in items(&service["security_opt"]).filter_map(|option| text(option, scope)) {
            let profile = option.strip_prefix("seccomp").and_then(|rest| rest.strip_prefix([':', '=']));
            // `unconfined` is no file.
            profile.map_or(Ok(()), |profile| self.send_path(profile, scope, true))?;
        }
        self.build(name, &service["build"], is_optional, scope)
    }

    fn build(&mut self, name: &str, build: &Value, is_optional: bool, scope: Scope<'_>) -> Result<(), FileError> {
        if build.as_str().is_none() && build.as_mapping().is_none() {
            return Ok(());
        }
        let context = self.path_text(or_field(build, "context"), scope)?;
        let context = context.map(|context| self.context(&context, scope)).transpose()?;
        let default =
            || Build { context: Some(scope.base.to_owned()), dockerfile: "Dockerfile".to_owned(), is_optional };
        let merged = self.builds.entry(name.to_owned()).or_insert_with(default);
        merged.context = context.unwrap_or_else(|| merged.context.take());
        merged.dockerfile = text(&build["dockerfile"], scope).unwrap_or_else(|| merged.dockerfile.clone());
        let others = &build["additional_contexts"];
        let listed = items(others).filter_map(|entry| Some(text(entry, scope)?.split_once('=')?.1.to_owned()));
        for other in values(others).filter_map(|other| text(other, scope)).chain(listed) {
            if let Some(path) = self.context(&other, scope)? {
                self.bundle.add_context(&path, None)?;
            }
        }
        Ok(())
    }

    /// The path of a context in the project. One that stays on this machine may be anywhere.
    fn context(&self, reference: &str, scope: Scope<'_>) -> Result<Option<PathBuf>, FileError> {
        self.local(reference, scope).or_else(|error| if self.bundle.sends_images() { Ok(None) } else { Err(error) })
    }

    fn add_builds(&mut self) -> Result<(), FileError> {
        for Build { context, dockerfile, is_optional } in std::mem::take(&mut self.builds).into_values() {
            let Some(context) = context.filter(|context| !is_optional || self.bundle.has(context)) else { continue };
            let dockerfile =
                if self.bundle.sends_images() { None } else { self.bundle.resolve(&context, &dockerfile)? };
            let dockerfile = dockerfile.filter(|file| self.bundle.has(file));
            dockerfile.iter().try_for_each(|file| self.bundle.add(file))?;
            self.bundle.add_context(&context, dockerfile.as_deref())?;
        }
        Ok(())
    }

    fn extends(&mut self, name: &str, extends: &Value, documents: &[Value], scope: Scope<'_>) -> Result<(), FileError> {
        if scope.depth >= MAX_CHAIN {
            return Ok(());
        }
        let Some(parent) = text(or_field(extends, "service"), scope) else {
            return Ok(());
        };
        let (path, loaded);
        let (documents, base) = match text(&extends["file"], scope) {
            Some(file) => {
                let Some(local) = self.local(&file, scope)? else { return Ok(()) };
                loaded = self.load(&local)?;
                path = local;
                (loaded.as_slice(), path.parent().unwrap_or(&path))
            }
            None => (documents, scope.base),
        };
        let Some(service) = documents.iter().rev().find_map(|document| document["services"].get(&parent)) else {
            return Ok(());
        };
        self.find_unset(service, scope.variables);
        self.service(name, service, documents, Scope { base, depth: scope.depth + 1, ..scope })
    }

    fn include(&mut self, include: &Value, scope: Scope<'_>) -> Result<(), FileError> {
        let paths = |value| -> Result<Vec<_>, _> {
            items(value).filter_map(|path| self.local(&text(path, scope)?, scope).transpose()).collect()
        };
        let files = paths(or_field(include, "path"))?;
        let env_files = paths(&include["env_file"])?;
        let folder = paths(&include["project_directory"])?.pop();
        let Some(base) = folder.as_deref().or_else(|| files.first()?.parent()) else { return Ok(()) };
        let mut variables = scope.variables.clone();
        for file in env_files.iter().rev() {
            variables = variables.with_file(&self.bundle.read(file)?);
        }
        if env_files.is_empty() {
            variables = self.with_dot_env(variables, base)?;
        }
        for file in &files {
            if scope.depth < MAX_CHAIN && self.followed.insert((file.clone(), base.to_owned())) {
                let documents = self.load(file)?;
                self.walk(&documents, Scope { base, variables: &variables, depth: scope.depth + 1 })?;
            }
        }
        Ok(())
    }

    /// Sends a file or folder that containers mount, if any.
    fn mount(
        &mut self,
        path: Option<String>,
        scope: Scope<'_>,
        is_optional: bool,
        access: i32,
    ) -> Result<(), FileError> {
        let Some(path) = path else { return Ok(()) };
        let local = self.bundle.resolve(scope.base, &path)?;
        if is_optional && local.as_ref().is_some_and(|local| looks_like_file(local) && !self.bundle.has(local)) {
            warn(format_args!("{path} does not exist here, so Docker will mount an empty directory of that name"));
        }
        self.mounts.extend(local.map(|path| (path, access)));
        self.send_path(&path, scope, is_optional)
    }

    /// Sends the file or folder that a value names, if any.
    fn send(&mut self, value: &Value, scope: Scope<'_>, is_optional: bool) -> Result<(), FileError> {
        self.path_text(value, scope)?.map_or(Ok(()), |path| self.send_path(&path, scope, is_optional))
    }

    fn send_path(&mut self, reference: &str, scope: Scope<'_>, is_optional: bool) -> Result<(), FileError> {
        let path = self.bundle.resolve(scope.base, reference)?.filter(|path| !is_optional || self.bundle.has(path));
        path.map_or(Ok(()), |path| self.bundle.add(&path))
    }

    /// The text of a value that has a path. Only a shell sets `PWD`, so `$PWD/data` would be `/data` of the agent's machine.
    fn path_text(&self, value: &Value, scope: Scope<'_>) -> Result<Option<String>, FileError> {
        match value.as_str().filter(|text| scope.variables.missing(text).contains("PWD")) {
            Some(path) => Err(self.bundle.error(Path::new(path), "PWD is not set on the agent: write `.` instead")),
            None => Ok(text(value, scope)),
        }
    }

    /// The path in the project, unless the reference names the agent's machine, a repository, an image or a service.
    fn local(&self, reference: &str, scope: Scope<'_>) -> Result<Option<PathBuf>, FileError> {
        let is_remote = reference.contains("://")
            || ["git@", "github.com/", "service:", "target:"].iter().any(|start| reference.starts_with(start));
        if is_remote { Ok(None) } else { self.bundle.resolve(scope.base, reference) }
    }

    fn find_unset(&mut self, value: &Value, variables: &Variables) {
        match value.as_str() {
            Some(text) => self.unset.extend(variables.missing(text)),
            None => values(value).chain(items(value)).for_each(|inner| self.find_unset(inner, variables)),
        }
    }
}

fn text(value: &Value, scope: Scope<'_>) -> Option<String> {
    Some(scope.variables.replace(value.as_str()?))
}

/// A text that is the short form of a mapping, or else this field of the mapping.
fn or_field<'a>(value: &'a Value, field: &str) -> &'a Value {
    if value.is_string() { value } else { &value[field] }
}

/// The entries of a list. A text counts as a list of one.
fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_sequence().into_iter().flatten().chain(value.is_string().then_some(value))
}

/// The values of a mapping.
fn values(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_mapping().into_iter().flat_map(|mapping| mapping.values())
}
