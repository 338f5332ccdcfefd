//! Manifests: workloads in files, for people and repositories.

mod bundle;
mod fields;
mod project;
mod short;
mod sources;

pub use bundle::FileError;
pub(super) use sources::Sources;

use super::output::warn;
use buffa_descriptor::DescriptorPool;
use fields::{FILE, Message, read_text};
use peat_agent_core::fleet::machine_record;
use peat_agent_core::id::{IdError, WorkloadId};
use peat_agent_core::spec::{Kind, Spec, SpecError, check_revision};
use peat_agent_core::yaml::{self, YamlError};
use peat_proto::agent::DESCRIPTOR_SET;
use peat_proto::agent::persys::agent::v1::__buffa::oneof::workload_spec::Spec as OneSpec;
use peat_proto::agent::persys::agent::v1::{ApplyWorkloadRequest, WorkloadType};
use serde::de::DeserializeSeed as _;
use serde_json::{Map, Value};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

/// Compose files, which manifests in the same folder refer to.
const COMPOSE_FILES: [&str; 2] = ["compose", "docker-compose"];

/// Manifests that cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ManifestError {
    /// A file or folder cannot be read.
    #[error("read {from}")]
    Read {
        /// The file, the folder or "standard input".
        from: String,
        /// The cause.
        source: io::Error,
    },
    /// There is nothing to apply.
    #[error("{0} has no workload")]
    Empty(String),
    /// It is no YAML or over its limits, or has an unknown key or a wrong value.
    #[error("{from}")]
    Content {
        /// The file or "standard input".
        from: String,
        /// The key, what is wrong with it, and the line.
        source: YamlError,
    },
    /// A workload that no agent accepts.
    #[error("{from}: workload {id:?}")]
    Workload {
        /// The file or "standard input".
        from: String,
        /// Its id, as it was written.
        id: String,
        /// What is wrong with it.
        source: WorkloadError,
    },
}

/// What is wrong with a workload.
#[derive(Debug, thiserror::Error)]
pub enum WorkloadError {
    /// The id cannot be used.
    #[error(transparent)]
    Id(#[from] IdError),
    /// Another manifest has the id too.
    #[error("another manifest has this id too")]
    Twice,
    /// There is no spec, or more than one.
    #[error("write one of the keys `container`, `compose` and `vm`")]
    Specs,
    /// The type is not that of the spec.
    #[error("`type` is not the type of the spec: remove it")]
    Type,
    /// A field of the spec cannot be used.
    #[error(transparent)]
    Spec(#[from] SpecError),
    /// A file of a compose project cannot be sent.
    #[error(transparent)]
    File(#[from] FileError),
    /// The fields do not fit the proto.
    #[error("read its fields")]
    Fields(#[from] serde_json::Error),
}

/// Reads the workloads of `path`: a file, a folder, or `-` for standard input. None is returned if one is invalid.
///
/// # Errors
/// [`ManifestError`]
pub fn read(path: &str) -> Result<Vec<ApplyWorkloadRequest>, ManifestError> {
    read_for_mesh(path, None)
}

/// As [`read`]. With `sources`, disks and large files are named by their hash, and left to the caller to send.
pub(super) fn read_for_mesh(
    path: &str,
    mut sources: Option<&mut Sources>,
) -> Result<Vec<ApplyWorkloadRequest>, ManifestError> {
    let mut workloads: Vec<ApplyWorkloadRequest> = Vec::new();
    let mut project_files = BTreeSet::new();
    let mut errors = Vec::new();
    let mut add = |from: &str, folder: &Path, text: io::Result<String>| {
        let text = text.map_err(|source| ManifestError::Read { from: from.to_owned(), source })?;
        // Text copied from a web page has non-breaking blanks, which YAML takes for letters.
        let text = text.replace('\u{a0}', " ");
        let parsed = parse(from, folder, &text, &mut project_files, sources.as_deref_mut())?;
        add_workloads(&mut workloads, parsed, from)
    };
    if path == "-" {
        add("standard input", Path::new("."), read_text(io::stdin()))?;
    } else {
        for file in files(path)? {
            let folder = file.parent().unwrap_or_else(|| Path::new("."));
            let added = add(&file.display().to_string(), folder, File::open(&file).and_then(read_text));
            errors.extend(added.err().map(|error| (file, error)));
        }
    }
    for (file, error) in errors {
        if is_mistake(&file, &error, Path::new(path), &project_files) {
            return Err(error);
        }
    }
    if workloads.is_empty() { Err(ManifestError::Empty(path.to_owned())) } else { Ok(workloads) }
}

/// Adds the workloads of one manifest. An id may appear only once in all manifests.
fn add_workloads(
    workloads: &mut Vec<ApplyWorkloadRequest>,
    parsed: Vec<ApplyWorkloadRequest>,
    from: &str,
) -> Result<(), ManifestError> {
    for workload in parsed {
        if workloads.iter().any(|other| other.id == workload.id) {
            return Err(ManifestError::Workload {
                from: from.to_owned(),
                id: workload.id,
                source: WorkloadError::Twice,
            });
        }
        workloads.push(workload);
    }
    Ok(())
}

/// Whether a file belongs to a Compose project, as an override or a mounted file does.
fn is_of_project(file: &Path, project_files: &BTreeSet<PathBuf>) -> bool {
    let is_compose = file.file_prefix().is_some_and(|prefix| COMPOSE_FILES.iter().any(|name| prefix == *name));
    is_compose && !project_files.is_empty() || file.canonicalize().is_ok_and(|file| project_files.contains(&file))
}

/// Whether an error in `file` fails the command. `named` is the file or directory that the user gave. Other YAML in a
/// directory is no mistake if it belongs to a Compose project, unless it has the id of a workload.
fn is_mistake(file: &Path, error: &ManifestError, named: &Path, project_files: &BTreeSet<PathBuf>) -> bool {
    match error {
        ManifestError::Workload { id, .. } if !id.is_empty() => true,
        _ => file == named || !is_of_project(file, project_files),
    }
}

/// For commands that leave `${machine.KEY}` as it is.
pub(super) fn warn_of_variables(workloads: &[ApplyWorkloadRequest]) {
    for workload in workloads {
        for key in machine_record::variables(&serde_json::json!(workload.spec.as_option())) {
            warn(format_args!("{}: ${{machine.{key}}} stays as it is: only `deploy` fills in values", workload.id));
        }
    }
}

/// Checks the text of a manifest that names no files.
pub(super) fn check(from: &str, text: &str) -> Result<(), ManifestError> {
    parse(from, Path::new("."), text, &mut BTreeSet::new(), None).map(drop)
}

/// The file itself, or the manifests in a folder by name.
fn files(path: &str) -> Result<Vec<PathBuf>, ManifestError> {
    let read = |source| ManifestError::Read { from: path.to_owned(), source };
    if !fs::metadata(path).map_err(read)?.is_dir() {
        return Ok(vec![path.into()]);
    }
    let entries: io::Result<Vec<_>> =
        fs::read_dir(path).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut files = entries.map_err(read)?;
    let is = |part: Option<&std::ffi::OsStr>, names: &[&str]| {
        part.is_some_and(|part| names.iter().any(|name| part == *name))
    };
    files.retain(|file| is(file.extension(), &["yaml", "yml", "json"]) && !is(file.file_stem(), &COMPOSE_FILES));
    files.sort();
    Ok(files)
}

/// Reads the documents of a text. `from` is for errors; names of files in the text begin in `folder`.
/// The files of compose projects are added to `project_files`.
fn parse(
    from: &str,
    folder: &Path,
    text: &str,
    project_files: &mut BTreeSet<PathBuf>,
    mut sources: Option<&mut Sources>,
) -> Result<Vec<ApplyWorkloadRequest>, ManifestError> {
    let content = |source| ManifestError::Content { from: from.to_owned(), source: YamlError::Syntax(source) };
    let protos = DescriptorPool::decode(DESCRIPTOR_SET).map_err(|error| content(serde::de::Error::custom(error)))?;
    let message = |name| protos.message_by_name(name);
    let [request, spec] = ["ApplyWorkloadRequest", "WorkloadSpec"].map(|name| format!("persys.agent.v1.{name}"));
    let Some(descriptor) = message(&request) else { return Ok(Vec::new()) };
    let reader = Message { protos: &protos, descriptor, inlined: message(&spec), folder };
    let mut json = serde_json::Deserializer::from_str(text);
    let documents = match reader.deserialize(&mut json) {
        // JSON may have a character beyond U+FFFF as two escapes, which YAML does not know.
        Ok(document) if json.end().is_ok() => vec![document],
        _ => {
            yaml::check(text).map_err(|source| ManifestError::Content { from: from.to_owned(), source })?;
            let documents = serde_yaml::Deserializer::from_str(text).map(|document| reader.deserialize(document));
            documents.collect::<Result<_, _>>().map_err(content)?
        }
    };
    let mut workloads = Vec::new();
    for document in documents {
        // Null: nothing but comments.
        if let Value::Object(fields) = document {
            let id = fields.get("id").and_then(Value::as_str).unwrap_or_default().to_owned();
            let workload = complete(fields, folder, project_files, sources.as_deref_mut());
            workloads.push(workload.map_err(|source| ManifestError::Workload { from: from.to_owned(), id, source })?);
        }
    }
    Ok(workloads)
}

/// Checks the fields of a manifest as the agent will, and adds type, revision and the files of a compose project.
fn complete(
    mut fields: Map<String, Value>,
    folder: &Path,
    project_files: &mut BTreeSet<PathBuf>,
    mut sources: Option<&mut Sources>,
) -> Result<ApplyWorkloadRequest, WorkloadError> {
    let mut specs = match fields.remove("spec") {
        Some(Value::Object(specs)) => specs,
        _ => Map::new(),
    };
    specs.extend(Kind::ALL.iter().filter_map(|kind| fields.remove_entry(kind.name())));
    if specs.len() != 1 {
        return Err(WorkloadError::Specs);
    }
    let file = specs.get_mut(Kind::Compose.name()).and_then(|compose| compose.as_object_mut()?.remove(FILE));
    let sent = specs.get(Kind::Container.name()).and_then(|container| container["files"].as_array());
    project_files
        .extend(sent.into_iter().flatten().filter_map(|it| folder.join(it[FILE].as_str()?).canonicalize().ok()));
    fields.insert("spec".to_owned(), specs.into());
    let mut request: ApplyWorkloadRequest = serde_json::from_value(fields.into())?;
    let id = WorkloadId::parse(&request.id)?;
    if let (Some(sources), Some(OneSpec::System(system))) =
        (&mut sources, &mut request.spec.get_or_insert_default().spec)
        && !sources.is_direct
    {
        sources.add_binaries(system, folder)?;
    }
    let mut sources = sources.filter(|sources| sources.includes(id.as_str()));
    if let (Some(sources), Some(OneSpec::Vm(vm))) = (&mut sources, &mut request.spec.get_or_insert_default().spec)
        && !sources.is_direct
    {
        sources.add_disks(vm, folder)?;
    }
    let mut overwrite = Vec::new();
    if let (Some(_), Some(OneSpec::Compose(compose))) = (&file, &mut request.spec.get_or_insert_default().spec) {
        // It names files that are yet to be added.
        overwrite = std::mem::take(&mut compose.overwrite);
    }
    let mut spec = Spec::parse(&id, None, &request.spec)?;
    if let (Some(Value::String(file)), Spec::Compose(parsed)) = (file, &spec)
        && let Some(OneSpec::Compose(compose)) = &mut request.spec.get_or_insert_default().spec
    {
        let file = folder.join(file);
        sources.iter_mut().for_each(|sources| _ = sources.projects.insert(id.to_string(), file.clone()));
        compose.overwrite = overwrite;
        // A project that fits into its order has the same revision by `apply` and by `order`.
        let is_direct = sources.as_ref().is_some_and(|sources| sources.is_direct);
        let whole = is_direct.then(|| project::complete(compose, &file, &parsed.yaml, None).ok()).flatten();
        let findings = whole.map_or_else(|| project::complete(compose, &file, &parsed.yaml, sources), Ok)?;
        for name in findings.unset {
            warn(format_args!(
                "{id}: the environment variable {name} is not set: write it into `env` of the manifest, or into .env"
            ));
        }
        project_files.extend(findings.paths);
        spec = Spec::parse(&id, None, &request.spec)?;
    }
    check_revision(&request.revision_id)?;
    let workload_type = WorkloadType::from(spec.kind());
    if request.r#type != WorkloadType::Unspecified && request.r#type != workload_type {
        return Err(WorkloadError::Type);
    }
    request.r#type = workload_type.into();
    if request.revision_id.is_empty() {
        request.revision_id = spec.hash().revision();
    }
    Ok(request)
}

#[cfg(test)]
mod tests {
    use super::*;
    use peat_agent_core::spec::REVISION_DIGITS;
    use peat_proto::agent::persys::agent::v1::{ContainerSpec, DesiredState, PortMapping, VolumeMount};

    fn read_text(text: &str) -> Result<Vec<ApplyWorkloadRequest>, String> {
        parse("web.yaml", Path::new("."), text, &mut BTreeSet::new(), None)
            .map_err(|error| peat_cli::output::ErrorChain(&error).to_string())
    }

    fn container(text: &str) -> ContainerSpec {
        let workloads = read_text(text).unwrap();
        let Some(OneSpec::Container(container)) = workloads.into_iter().next().unwrap().spec.spec.clone() else {
            panic!("no container: {text}")
        };
        *container
    }

    #[test]
    fn short_and_full_forms_mean_the_same() {
        let short = "id: web\ndesired: stopped\ncontainer:\n  image: nginx:1.10\n  ports: ['[::1]:8080:80/udp', 81:81]\n  \
                     volumes: [/a:/b:ro]\n  restart: on-failure:3\n  env: {VERSION: 1.10, DEBUG: yes, MODE: 0640}\n";
        let full = r#"{"id": "web", "type": "WORKLOAD_TYPE_CONTAINER", "desired_state": "DESIRED_STATE_STOPPED",
            "spec": {"container": {"image": "nginx:1.10", "volumes": [{"hostPath": "/a", "container_path": "/b", "readOnly": true}],
            "ports": [{"host_ip": "::1", "host_port": 8080, "container_port": "80", "protocol": "udp"},
                      {"hostPort": 81, "containerPort": 81, "protocol": "tcp"}],
            "restart_policy": {"policy": "on-failure", "max_retry_count": 3},
            "env": {"VERSION": "1.10", "DEBUG": "yes", "MODE": "0640"}}}}"#;
        let (short, full) = (read_text(short).unwrap(), read_text(full).unwrap());
        assert_eq!(short, full);
        assert_eq!(short[0].desired_state, DesiredState::Stopped);
        assert_eq!(short[0].revision_id.len(), REVISION_DIGITS);
        let container = container("id: web\ncontainer: {image: a, ports: ['8080:80'], volumes: [/a:/b]}");
        let port =
            PortMapping { host_port: 8080, container_port: 80, protocol: "tcp".to_owned(), ..Default::default() };
        assert_eq!(container.ports, [port]);
        let mount = VolumeMount { host_path: "/a".to_owned(), container_path: "/b".to_owned(), ..Default::default() };
        assert_eq!(container.volumes, [mount]);
    }

    #[test]
    fn mistakes_are_refused_with_line_and_remedy() {
        for (text, words) in [
            ("id: web\ncontainer:\n  image: a\n  prots: []\n", &["container: ", "`ports`?", "line 4"][..]),
            ("id: web\ncontainers: {}\n", &["`container`?", "line 2"]),
            ("apiVersion: v1\n", &["\"apiVersion\"", "write one of id, "]),
            ("services: {web: {image: a}}\n", &["compose file", "file: PATH"]),
            ("id: web\nid: db\n", &["`id` is set twice", "line 2"]),
            ("id: web\nrevision: a\nrevision_id: b\n", &["`revision_id` is set twice", "line 3"]),
            ("id: web\ndesired: up\n", &["desired: ", "\"up\"", "`running` or `stopped`", "line 2"]),
            ("id: web\ncontainer:\n  image: [a]\n", &["container.image: ", "a text", "line 3"]),
            ("id: web\ncontainer:\n  command: sh -c true\n", &["container.command: ", "a list", "line 3"]),
            ("id: web\ncontainer:\n  ports: ['80']\n", &["container.ports[0]: ", "HOST:CONTAINER", "line 3"]),
            ("id: web\ncontainer:\n  ports: ['8080:99999']\n", &["HOST:CONTAINER"]),
            (
                "id: web\ncontainer:\n  ports:\n  - host_port: 3000000000\n",
                &["container.ports[0].host_port: ", "up to 2147483647", "line 4"],
            ),
            ("id: web\ncontainer:\n  ports:\n  - host_port: 010\n", &["\"010\"", "whole number"]),
            ("id: web\ncontainer:\n  ports:\n  -\n", &["entry 1 has no value"]),
            ("id: web\ncontainer:\n  volumes: [data:/data]\n", &["/HOST:/CONTAINER"]),
            ("id: web\ncontainer:\n  restart: sometimes\n", &["unless-stopped"]),
            ("id: web\ncontainer:\n  env: [A=B]\n", &["container.env: ", "`NAME: VALUE`"]),
            ("id: web\ncontainer:\n  env:\n    A:\n", &["`A` has no value", "\"\""]),
            ("id: web\ncontainer:\n  env: {A: 1, A: 2}\n", &["`A` is set twice"]),
            ("id: web\nvm: {disks: [{boot: 1}]}\n", &["vm.disks[0].boot: ", "`true` or `false`"]),
            ("id: web\nvm: {vcpus: 1.5}\n", &["vm.vcpus: ", "whole number"]),
            ("id: web\ncompose: {file: no.yml}\n", &["no.yml cannot be read", "line 2"]),
            ("- id: web\n", &["`KEY: VALUE`"]),
            ("id: web\ncontainer: {image: a\n", &["line"]),
            ("id: Web\ncontainer: {image: a}\n", &["workload \"Web\"", "lower-case"]),
            ("id: web\n", &["workload \"web\"", "`container`, `compose` and `vm`"]),
            ("id: web\ncontainer: {image: a}\nvm: {}\n", &["write one of"]),
            ("id: web\ntype: vm\ncontainer: {image: a}\n", &["`type` is not"]),
        ] {
            let error = read_text(text).unwrap_err();
            assert!(words.iter().all(|word| error.contains(word)), "{text}: {error}");
            assert!(error.starts_with("web.yaml") && error.lines().count() == 1, "{error}");
        }
    }

    #[test]
    fn input_over_a_limit_is_refused_with_the_limit() {
        let deep = "[".repeat(200_000) + &"]".repeat(200_000);
        let aliases = format!("[&a {}, {}]", "x".repeat(100_000), "*a,".repeat(5000));
        for (text, words) in [
            (format!("container: {{image: a, args: {deep}}}"), "64 deep"),
            (format!("container: {{image: a, args: {aliases}}}"), "4 MiB"),
            (format!("compose: {{compose_yaml: 'a: {deep}'}}"), "compose.compose_yaml: lists and mappings"),
            (format!("compose: {{compose_yaml: 'a: {aliases}'}}"), "compose.compose_yaml: it has more than 4 MiB"),
            (
                format!(
                    "vm: {{vcpus: 1, memory_mb: 128, disks: [{{path: /a}}], cloud_init_config: {{meta_data: 'a: {aliases}'}}}}"
                ),
                "meta_data: it has more",
            ),
            (
                format!("container: {{image: a, args: [{}]}}", "a,".repeat(10_001)),
                "container.args: it has 10001 entries",
            ),
            (format!("revision: {}\ncontainer: {{image: a}}", "7".repeat(1025)), "revision_id: it has 1025 bytes"),
            ("compose: {file: /dev/zero}".to_owned(), "more than 4 MiB"),
        ] {
            let error = read_text(&format!("id: web\n{text}")).unwrap_err();
            assert!(error.contains(words), "{words}: {error}");
        }
    }

    #[test]
    fn folder_has_manifests_beside_the_compose_file_that_they_name() {
        let folder = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| fs::write(folder.path().join(name), text).unwrap();
        write("b.yaml", "# one\n---\nid: web\ncontainer: {image: a}\n---\nid: db\ncontainer: {image: b}\n---\n");
        write("a.json", r#"{"id": "app", "compose": {"file": "docker-compose.yml"}}"#);
        write("docker-compose.yml", "services: {a: {image: ä}}\r\n");
        write("README.md", "no manifest");
        let path = folder.path().to_str().unwrap();
        let workloads = read(path).unwrap();
        assert_eq!(workloads.iter().map(|workload| workload.id.as_str()).collect::<Vec<_>>(), ["app", "web", "db"]);
        let Some(OneSpec::Compose(compose)) = &workloads[0].spec.spec else { panic!("{workloads:?}") };
        assert_eq!(compose.compose_yaml, "c2VydmljZXM6IHthOiB7aW1hZ2U6IMOkfX0K");
        assert_eq!(workloads[0].r#type, WorkloadType::Compose);

        write("docker-compose.override.yml", "services: {a: {volumes: ['./alerts.yml:/alerts.yml']}}");
        write("alerts.yml", "groups: []");
        assert_eq!(read(path).unwrap().len(), 3, "files of the project are no manifests");

        write("c.yml", "id: web\ncontainer: {image: c}\n");
        assert!(matches!(read(path), Err(ManifestError::Workload { source: WorkloadError::Twice, .. })));
        write("c.yml", "# nothing\n");
        assert!(matches!(read(folder.path().join("c.yml").to_str().unwrap()), Err(ManifestError::Empty(_))));
        assert!(matches!(read("/no/such/file"), Err(ManifestError::Read { .. })));
    }
    #[test]
    fn json_may_escape_every_character() {
        let container = container(r#"{"id": "web", "container": {"image": "a", "env": {"A": "\u00e9\ud83d\ude00"}}}"#);
        assert_eq!(container.env["A"], "é😀");
    }

    #[test]
    fn examples_are_valid() {
        let workloads = read(concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/agent")).unwrap();
        assert_eq!(
            workloads.iter().map(|workload| workload.id.as_str()).collect::<Vec<_>>(),
            ["router", "shop", "web"]
        );
    }
}
