//! `peat-agent manifest`: translates the arguments of `docker run` into a manifest.

use super::output::warn;
use super::{CommandError, manifest};
use clap::error::{ContextKind, ErrorKind};
use clap::{Arg, ArgAction, Command};
use peat_cli::value;
use serde_json::{Value, json};
use std::io::{self, Write as _};
use std::path::{Component, Path, PathBuf};

/// How an option becomes a field.
#[derive(Clone, Copy)]
enum Form {
    Switch,
    Text,
    List,
    /// Several `NAME=VALUE`.
    Map,
    /// Several names of files, each with lines `NAME=VALUE`.
    MapFile,
    /// One value, which is converted.
    One(fn(&str) -> Result<Value, String>),
    /// Several values, each an entry of the list that the function names.
    Entry(fn(&str) -> Result<(&'static str, Value), String>),
}
use Form::{Entry, List, Map, MapFile, One, Switch, Text};

/// Each option: its names, its field in a container, and the form. Fields that begin with `-` are none of a manifest.
const OPTIONS: &[(&str, &str, Form)] = &[
    ("name", "-name", Text),
    ("detach d", "-detach", Switch),
    ("rm", "-rm", Switch),
    ("entrypoint", "entrypoint", One(entrypoint)),
    ("restart", "restart", Text),
    ("env-file", "env", MapFile),
    ("env e", "env", Map),
    ("label l", "labels", Map),
    ("publish p", "", Entry(port)),
    ("volume v", "", Entry(volume)),
    ("mount", "", Entry(mount)),
    ("tmpfs", "tmpfs", List),
    ("network net", "networks", List),
    ("ip", "-endpoint.ipv4_address", Text),
    ("ip6", "-endpoint.ipv6_address", Text),
    ("network-alias net-alias", "-endpoint.aliases", List),
    ("add-host", "extra_hosts", List),
    ("dns", "dns", List),
    ("hostname h", "hostname", Text),
    ("device", "devices", List),
    ("device-cgroup-rule", "device_cgroup_rules", List),
    ("gpus", "gpus", One(|text| Ok(text.trim_matches('"').into()))),
    ("runtime", "runtime", Text),
    ("privileged", "privileged", Switch),
    ("cap-add", "cap_add", List),
    ("cap-drop", "cap_drop", List),
    ("security-opt", "security_opt", List),
    ("read-only", "read_only", Switch),
    ("user u", "user", Text),
    ("group-add", "group_add", List),
    ("workdir w", "working_dir", Text),
    ("init", "init", Switch),
    ("tty t", "tty", Switch),
    ("interactive i", "stdin_open", Switch),
    ("pid", "pid", Text),
    ("ipc", "ipc", Text),
    ("sysctl", "sysctls", Map),
    ("ulimit", "ulimits", List),
    ("shm-size", "shm_size_bytes", One(bytes)),
    ("memory m", "resources.memory_bytes", One(bytes)),
    ("memory-swap", "resources.memory_swap_bytes", One(bytes)),
    ("cpus", "resources.cpu_millicores", One(|text| scaled(text, 1000.0))),
    ("cpu-shares c", "resources.cpu_shares", One(whole)),
    ("health-cmd", "health_check.shell", Text),
    ("health-interval", "health_check.interval_seconds", One(seconds)),
    ("health-timeout", "health_check.timeout_seconds", One(seconds)),
    ("health-start-period", "health_check.start_period_seconds", One(seconds)),
    ("health-retries", "health_check.retries", One(whole)),
    ("no-healthcheck", "health_check.disable", Switch),
    ("stop-signal", "stop_signal", Text),
    ("stop-timeout", "stop_timeout_seconds", One(stop_timeout)),
];

/// Prints the manifest for a command line that begins with `docker run`.
pub(super) fn print(words: &[String]) -> Result<(), CommandError> {
    let (text, warnings) = translate(words).map_err(CommandError::Usage)?;
    manifest::check("docker run", &text)?;
    warnings.into_iter().for_each(warn);
    Ok(io::stdout().write_all(text.as_bytes())?)
}

/// The manifest, and warnings.
fn translate(words: &[String]) -> Result<(String, Vec<String>), String> {
    let words: Vec<_> = words.iter().map(String::as_str).skip_while(|word| *word == "sudo").collect();
    let (["docker" | "podman", "run", words @ ..] | ["docker" | "podman", "container", "run", words @ ..]) = &words[..]
    else {
        return Err("write `peat-agent manifest -- docker run OPTIONS IMAGE COMMAND`".to_owned());
    };
    let matches = parser().try_get_matches_from(words).map_err(|error| match error.get(ContextKind::InvalidArg) {
        Some(option) if error.kind() == ErrorKind::UnknownArgument => {
            format!("{option}: a manifest has no such option: leave it out, or write a compose file")
        }
        _ => format!(
            "docker run: {}",
            error.to_string().lines().next().unwrap_or_default().trim_start_matches("error: ")
        ),
    })?;
    let values = |name| matches.get_many::<String>(name).into_iter().flatten();
    let image = values("image").next().ok_or("docker run: the image is missing")?;
    let mut container = json!({});
    for &(names, field, form) in OPTIONS {
        let name = names.split(' ').next().unwrap_or_default();
        for text in values(name) {
            add(&mut container, field, form, text).map_err(|reason| format!("--{name}: {reason}"))?;
        }
    }
    for word in values("image").skip(1) {
        push(&mut container["command"], word.as_str().into());
    }

    if let Some(options) = container.get("-endpoint").cloned() {
        // As in Docker, they belong to the first network.
        let network = values("network").next().ok_or("--ip, --ip6 and --network-alias need --network")?;
        container["network_options"][network] = options;
    }

    let mut warnings = Vec::new();
    if values("volume").chain(values("mount")).any(|mount| has_relative_source(mount)) {
        warnings.push("a relative mount has become an absolute path, which the agent's machine must have".to_owned());
    }
    if values("env-file").next().is_some() {
        warnings.push("--env-file: the manifest has its values, so keep it as private as that file".to_owned());
    }
    let repository = image.rsplit('/').next().and_then(|last| last.split([':', '@']).next()).unwrap_or_default();
    let name = container["-name"].as_str().unwrap_or(repository).to_owned();
    let id = name.to_lowercase();
    if id != name {
        warnings.push(format!("--name: ids have no capital letters, so the container is named {id}"));
    }
    if container["-rm"] == true {
        warnings.push("--rm: the agent keeps a container that has exited, until its workload is deleted".to_owned());
    }
    if container["restart"].is_null() {
        container["restart"] = "no".into();
        warnings.push("without --restart the container runs once: remove `restart` to keep it running".to_owned());
    }
    let yaml = |value: &Value| serde_yaml::to_value(value).map_err(|error| error.to_string());
    let mut fields = serde_yaml::Mapping::from_iter([("image".into(), image.as_str().into())]);
    for (name, value) in container.as_object().into_iter().flatten().filter(|(name, _)| !name.starts_with('-')) {
        fields.insert(name.as_str().into(), yaml(value)?);
    }
    let manifest = serde_yaml::Mapping::from_iter([("id".into(), id.into()), ("container".into(), fields.into())]);
    Ok((serde_yaml::to_string(&manifest).map_err(|error| error.to_string())?, warnings))
}

/// Whether the value of `--volume` or `--mount` has a relative source, which means nothing on the agent's machine.
fn has_relative_source(text: &str) -> bool {
    text.starts_with('.') || text.contains("source=.") || text.contains("src=.")
}

fn parser() -> Command {
    let image = Arg::new("image").num_args(1..).trailing_var_arg(true);
    Command::new("docker run")
        .no_binary_name(true)
        .disable_help_flag(true)
        .args(OPTIONS.iter().copied().map(argument))
        .arg(image)
}

/// The argument for one option of `docker run`. As in Docker, a switch takes a value only after `=`, and the value of
/// any other option may begin with `-`.
fn argument((names, _, form): (&'static str, &str, Form)) -> Arg {
    let (name, other) = names.split_once(' ').unwrap_or((names, ""));
    let arg = Arg::new(name).long(name).action(ArgAction::Append);
    let arg = match other.len() {
        0 => arg,
        1 => arg.short(other.chars().next()),
        _ => arg.alias(other),
    };
    match form {
        Switch => arg.num_args(0..=1).require_equals(true).default_missing_value("true"),
        _ => arg.allow_hyphen_values(true),
    }
}

/// Adds one value of an option to the fields of a container.
fn add(container: &mut Value, field: &str, form: Form, text: &str) -> Result<(), String> {
    if let Entry(entry) = form {
        return entry(text).map(|(list, value)| push(&mut container[list], value));
    }
    let place = field.split('.').fold(container, |parent, name| &mut parent[name]);
    match form {
        Switch => *place = value::boolean(text)?.into(),
        Text | Entry(_) => *place = text.into(),
        List => push(place, text.into()),
        Map => match text.split_once('=') {
            Some((name, value)) => place[name] = value.into(),
            None if field == "labels" => place[text] = "".into(),
            None => return Err(format!("{text} has no value, and your shell's is not used: write {text}=VALUE")),
        },
        MapFile => {
            let content = std::fs::File::open(text).and_then(peat_files::text::read);
            let content = content.map_err(|error| format!("{text} cannot be read: {error}"))?;
            for (number, line) in (1..).zip(content.lines().map(str::trim_start)) {
                match line.split_once('=') {
                    _ if line.is_empty() || line.starts_with('#') => {}
                    // Docker keeps quotes and blanks in a value.
                    Some((name, value)) => place[name] = value.into(),
                    None => return Err(format!("{text}: line {number} has no value, and your shell's is not used")),
                }
            }
        }
        One(convert) => *place = convert(text)?,
    }
    Ok(())
}

fn push(list: &mut Value, entry: Value) {
    match list {
        Value::Array(entries) => entries.push(entry),
        _ => *list = json!([entry]),
    }
}

fn entrypoint(text: &str) -> Result<Value, String> {
    if text.is_empty() {
        Err("a manifest cannot clear the image's entrypoint: name the program to run".to_owned())
    } else {
        Ok(json!([text]))
    }
}

/// In a manifest, the host port that Docker chooses is 0.
fn port(text: &str) -> Result<(&'static str, Value), String> {
    let port = match text.rsplit_once(':') {
        None => format!("0:{text}"),
        Some((host, container)) if host.is_empty() || host.ends_with(':') => format!("{host}0:{container}"),
        Some(_) => text.to_owned(),
    };
    Ok(("ports", port.into()))
}

fn volume(text: &str) -> Result<(&'static str, Value), String> {
    let mut parts = text.splitn(3, ':');
    let (Some(source), Some(path)) = (parts.next(), parts.next()) else {
        return Err(format!("{text} has no source: write NAME:{text}"));
    };
    let options: Vec<_> = parts.flat_map(|options| options.split(',')).filter(|option| has_effect(option)).collect();
    if source.starts_with(['/', '.']) {
        let source = absolute(source)?;
        let separator = if options.is_empty() { "" } else { ":" };
        return Ok(("volumes", format!("{source}:{path}{separator}{}", options.join(",")).into()));
    }
    if source.starts_with('~') || source.contains('/') {
        return Err(format!("{source}: write an absolute path of the agent's machine, or send the file with `files`"));
    }
    let mut volume = json!({ "name": source, "mount_path": path });
    for option in options {
        match option {
            "ro" => volume["read_only"] = true.into(),
            // Docker labels every named volume so.
            "z" => {}
            other => return Err(format!("a named volume cannot have the option {other}")),
        }
    }
    Ok(("managed_volumes", volume))
}

/// Whether an option of a mount changes anything. `rw` is the default, and the others are hints for Docker Desktop.
fn has_effect(option: &str) -> bool {
    !matches!(option, "rw" | "cached" | "delegated" | "consistent")
}

/// Like Docker, resolves a relative path from the working directory, without following links.
fn absolute(text: &str) -> Result<String, String> {
    if text.starts_with('/') {
        return Ok(text.to_owned());
    }
    let whole = std::path::absolute(Path::new(text)).map_err(|error| format!("{text}: {error}"))?;
    let mut path = PathBuf::new();
    for component in whole.components() {
        if component == Component::ParentDir { _ = path.pop() } else { path.push(component) }
    }
    Ok(path.display().to_string())
}

fn mount(text: &str) -> Result<(&'static str, Value), String> {
    let mut kind = "volume";
    let mut source = "";
    let mut target = "";
    let mut options = Vec::new();
    for part in text.split(',') {
        match part.split_once('=').unwrap_or((part, "true")) {
            ("type", value) => kind = value,
            ("source" | "src", value) => source = value,
            ("target" | "destination" | "dst", value) => target = value,
            ("readonly" | "ro", value) => options.push(if value::boolean(value)? { "ro" } else { "rw" }.to_owned()),
            ("bind-propagation", value) => options.push(value.to_owned()),
            ("tmpfs-size", value) => options.push(format!("size={}", bytes(value)?)),
            ("tmpfs-mode", value) => options.push(format!("mode={value}")),
            (other, _) => return Err(format!("a manifest has no `{other}`")),
        }
    }
    let options = if options.is_empty() { String::new() } else { format!(":{}", options.join(",")) };
    match (kind, source.starts_with(['/', '.'])) {
        ("tmpfs", _) => Ok(("tmpfs", format!("{target}{options}").into())),
        ("bind", true) | ("volume", false) if !source.is_empty() => volume(&format!("{source}:{target}{options}")),
        _ => Err("write type=bind with a source that begins with `/` or `.`, type=volume with a name, or type=tmpfs"
            .to_owned()),
    }
}

/// Docker's units are powers of 1,024, however they are spelt.
fn bytes(text: &str) -> Result<Value, String> {
    let lower = text.to_lowercase();
    let number = lower.trim_end_matches('b').trim_end_matches('i');
    let unit = (1..).zip("kmgt".chars()).find_map(|(power, unit)| Some((number.strip_suffix(unit)?, power)));
    let (number, power) = unit.unwrap_or((number, 0));
    scaled(number.trim_end(), 1024_f64.powi(power)).map_err(|_| format!("{text:?} is not a size, such as 512m"))
}

fn scaled(text: &str, factor: f64) -> Result<Value, String> {
    let number = text.parse::<f64>().ok().filter(|number| number.is_finite());
    number.map(|number| ((number * factor).round() as i64).into()).ok_or_else(|| format!("{text:?} is not a number"))
}

fn whole(text: &str) -> Result<Value, String> {
    text.parse::<i64>().map(Value::from).map_err(|_| format!("{text:?} is not a whole number"))
}

fn seconds(text: &str) -> Result<Value, String> {
    let time = Some(value::duration(text)?).filter(|time| time.subsec_nanos() == 0);
    time.map(|time| time.as_secs().into()).ok_or_else(|| "write whole seconds".to_owned())
}

/// In a manifest, 0 is the default.
fn stop_timeout(text: &str) -> Result<Value, String> {
    whole(text).ok().filter(|seconds| seconds.as_i64() > Some(0)).ok_or_else(|| "write at least 1 second".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn translated(line: &str) -> Result<Value, String> {
        let (text, _) = translate(&line.split(' ').map(str::to_owned).collect::<Vec<_>>())?;
        manifest::check("", &text).map_err(|error| peat_cli::output::ErrorChain(&error).to_string())?;
        serde_yaml::from_str(&text).map_err(|error| error.to_string())
    }

    #[test]
    fn options_end_at_the_image() {
        let line = "sudo docker run -dit --privileged=true --net=host -eA=1.10 --shm-size=1.5GB -p 53/udp -v db:/db:ro \
                    --mount type=tmpfs,target=/cache,tmpfs-size=1k registry:5000/team/web:1 serve --rm -p 1";
        let container = json!({
            "image": "registry:5000/team/web:1", "command": ["serve", "--rm", "-p", "1"], "restart": "no",
            "tty": true, "stdin_open": true, "privileged": true, "networks": ["host"], "env": { "A": "1.10" },
            "shm_size_bytes": 3_u64 << 29, "ports": ["0:53/udp"], "tmpfs": ["/cache:size=1024"],
            "managed_volumes": [{ "name": "db", "mount_path": "/db", "read_only": true }],
        });
        assert_eq!(translated(line), Ok(json!({ "id": "web", "container": container })));
    }

    #[test]
    fn files_of_variables_addresses_and_relative_mounts_are_resolved_as_by_docker() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "# A=0\r\n\r\n A=\"a\" #\r\nB=file\n").unwrap();
        let line = format!(
            "docker run -e B=flag --env-file {} --network lan --network back --ip 192.0.2.1 --network-alias db \
             -v ./a/../b:/b:ro --mount type=bind,src=.,dst=/c web",
            file.path().display()
        );
        let (container, here) = (translated(&line).unwrap()["container"].take(), std::env::current_dir().unwrap());
        assert_eq!(container["env"], json!({ "A": "\"a\" #", "B": "flag" }));
        assert_eq!(container["network_options"], json!({ "lan": { "ipv4_address": "192.0.2.1", "aliases": ["db"] } }));
        assert_eq!(
            container["volumes"],
            json!([format!("{}/b:/b:ro", here.display()), format!("{}:/c", here.display())])
        );
    }

    #[test]
    fn what_a_manifest_cannot_have_is_refused_by_name() {
        for (options, name) in [
            ("--link db", "--link"),
            ("-dP", "-P"),
            ("--log-driver=syslog", "--log-driver"),
            ("-e TOKEN", "--env: TOKEN"),
            ("-v data/db:/data", "--volume: data/db"),
            ("--ip 192.0.2.1", "need --network"),
            ("--env-file /there/is/none", "--env-file: /there/is/none"),
            ("-v /data", "--volume: /data"),
            ("--mount src=db,dst=/db,volume-driver=x", "volume-driver"),
            ("--health-interval 500ms", "--health-interval"),
            ("--stop-timeout 0", "--stop-timeout"),
            ("--network container:vpn", "networks[0]"),
            ("-p 80-90:80", "ports[0]"),
        ] {
            let error = translated(&format!("docker run {options} web")).unwrap_err();
            assert!(error.contains(name), "{options}: {error}");
        }
    }
}
