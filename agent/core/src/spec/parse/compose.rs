//! Parses the spec of a compose project.

use super::SpecError;
use super::field::{At as _, base64_or_text, distinct, each, error, missing, number, stability, variables, wrong};
use crate::id::WorkloadId;
use crate::id::is_lower_alphanumeric;
use crate::spec::{Compose, MAX_PROJECT_BYTES, MeshFile, MeshImage, Owner, ProjectFile};
use crate::yaml::YamlError;
use peat_proto::agent::persys::agent::v1 as proto;
use serde::Deserialize as _;
use serde::de::IgnoredAny;
use std::collections::BTreeMap;
use std::path::Path;

/// Files that the agent writes into the folder of a project.
const OWN_FILE: &str = "compose.yaml";
const OWN_PREFIX: &str = ".peat-";

/// Most bytes of a path, and of each of its names.
const MAX_PATH: usize = 1024;
const MAX_NAME: usize = 255;

/// Most override files. Each may expand to the limit of YAML.
const MAX_OVERRIDES: usize = 16;

pub(super) fn parse(id: &WorkloadId, spec: &proto::ComposeSpec) -> Result<Compose, SpecError> {
    let mut compose = Compose {
        project: project(id, &spec.project_name).at("project_name")?,
        yaml: yaml(base64_or_text(&spec.compose_yaml)).at("compose_yaml")?,
        env: variables(&spec.env).at("env")?,
        take_over: spec.take_over,
        images: spec.images.clone().into_iter().collect(),
        stability: stability(spec.stable_seconds, spec.deadline_seconds)?,
        ..Compose::default()
    };
    if let Some((service, image)) = compose.images.iter().find(|(_, image)| MeshImage::parse(image).is_none()) {
        return Err(wrong(image, "no value: `deploy --with-images` sets it")).at(format_args!("images[{service}]"));
    }
    compose.files = files(&spec.files, compose.yaml.len()).at("files")?;
    if spec.ignore_owners {
        compose.files.values_mut().for_each(|file| file.owner = Owner::default());
    }
    compose.overwrite = each(&spec.overwrite, |text| {
        let path = text.trim_start_matches("./").trim_end_matches('/');
        let is_sent = compose.files.keys().any(|file| !path.is_empty() && Path::new(file).starts_with(path));
        is_sent.then(|| path.to_owned()).ok_or_else(|| wrong(text, "the path of a file or directory that is sent"))
    })
    .at("overwrite")?;
    if spec.overrides.len() > MAX_OVERRIDES {
        return Err(error(format!("write at most {MAX_OVERRIDES}"))).at("overrides");
    }
    compose.overrides = each(&spec.overrides, |path| {
        let content = compose.files.get(path).and_then(ProjectFile::content);
        let content = content.ok_or_else(|| wrong(path, "the path of a file in `files`"))?;
        check_yaml(&String::from_utf8_lossy(&content)).map(|()| path.clone())
    })
    .at("overrides")?;
    compose.ignores_name_in_files = !spec.project_name.is_empty() && compose.name_in_files(id).is_some();
    Ok(compose)
}

fn files(files: &[proto::ProjectFile], yaml_bytes: usize) -> Result<BTreeMap<String, ProjectFile>, SpecError> {
    let bytes = yaml_bytes + files.iter().map(charged_bytes).sum::<usize>();
    if bytes > MAX_PROJECT_BYTES {
        return Err(error(format!("with the compose file they have {bytes} bytes: send at most {MAX_PROJECT_BYTES}")));
    }
    distinct(files.iter().map(|file| file.path.as_str()))?;
    let parsed: BTreeMap<_, _> = each(files, file)?.into_iter().collect();
    let mut below = files.iter().filter(|file| !file.is_folder).map(|file| format!("{}/", file.path));
    match below.find(|below| parsed.range(below.clone()..).next().is_some_and(|(path, _)| path.starts_with(below))) {
        Some(path) => Err(error(format!("{path:?} is a file and a directory"))),
        None => Ok(parsed),
    }
}

/// The bytes that a file counts towards [`MAX_PROJECT_BYTES`]. The overhead also bounds the number of empty files.
fn charged_bytes(file: &proto::ProjectFile) -> usize {
    file.path.len() + file.content.len() + file.mesh_file.len() + ProjectFile::OVERHEAD
}

fn file(file: &proto::ProjectFile) -> Result<(String, ProjectFile), SpecError> {
    let path = &file.path;
    if !(path.len() <= MAX_PATH && path.split('/').all(is_file_name) || path == "." && file.is_folder) {
        return Err(wrong(path, "a relative path without '..'")).at("path");
    }
    let first = path.split('/').next().unwrap_or_default();
    if first == OWN_FILE || path.split('/').any(|name| name.starts_with(OWN_PREFIX)) {
        return Err(wrong(path, "another name, because the agent keeps a file of its own there")).at("path");
    }
    let mode = match number(file.mode, 0..=0o777).at("mode")? {
        0 if file.is_folder => 0o755,
        0 => 0o644,
        mode => mode,
    };
    let owner = Owner(file.uid, file.gid);
    if !file.mesh_file.is_empty() {
        let found = if !file.is_folder && file.content.is_empty() { MeshFile::parse(&file.mesh_file) } else { None };
        let found = found.ok_or_else(|| error("write `peat:SHA256:SIZE`, and no other content")).at("mesh_file")?;
        return Ok((path.clone(), ProjectFile::of_mesh(mode, found).owned_by(owner)));
    }
    Ok((path.clone(), ProjectFile::new(mode, (!file.is_folder).then_some(&file.content)).owned_by(owner)))
}

fn project(id: &WorkloadId, name: &str) -> Result<String, SpecError> {
    if name.is_empty() {
        return Ok(Compose::default_name(id));
    }
    let is_valid = name.len() <= 63
        && name.starts_with(is_lower_alphanumeric)
        && name.chars().all(|c| is_lower_alphanumeric(c) || matches!(c, '_' | '-'));
    let right = "up to 63 lower-case letters, digits, '_' or '-', beginning with a letter or digit";
    if is_valid { Ok(name.to_owned()) } else { Err(wrong(name, right)) }
}

fn yaml(yaml: String) -> Result<String, SpecError> {
    if yaml.trim().is_empty() {
        return Err(missing("a compose file, in base64 or as it is"));
    }
    if yaml.len() > MAX_PROJECT_BYTES {
        return Err(error(format!("it has {} bytes: write at most {MAX_PROJECT_BYTES}", yaml.len())));
    }
    check_yaml(&yaml).map(|()| yaml)
}

fn check_yaml(yaml: &str) -> Result<(), SpecError> {
    crate::yaml::check(yaml).map_err(|cause| match cause {
        YamlError::Syntax(cause) => not_compose(&cause),
        limit => error(limit.to_string()),
    })?;
    // Compose merges the documents of a file.
    for document in serde_yaml::Deserializer::from_str(yaml) {
        BTreeMap::<String, IgnoredAny>::deserialize(document).map_err(|error| not_compose(&error))?;
    }
    Ok(())
}

/// Says where, but not what: the file may have secrets.
fn not_compose(cause: &serde_yaml::Error) -> SpecError {
    let place = cause.location().map(|place| format!(" in line {}, column {}", place.line(), place.column()));
    let place = place.unwrap_or_default();
    error(format!("it is no YAML mapping{place}: write a compose file, in base64 or as it is"))
}

/// Whether a part of a path names an entry of its directory, and so cannot lead out of the project.
fn is_file_name(name: &str) -> bool {
    !matches!(name, "" | "." | "..") && name.len() <= MAX_NAME && !name.contains('\0')
}
