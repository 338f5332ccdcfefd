//! Parses the devices, privileges, files and secrets of a container.

use super::SpecError;
use super::field::{
    At as _, MAX_SECONDS, MAX_SIZE, distinct, each, error, mount_path, number, path, stability, text, texts, variables,
    wrong,
};
use crate::spec::{
    Content, Device, File, Gpus, HealthCheck, MACHINE_VARIABLE, MAX_PROJECT_BYTES, NetworkOptions, Options, Ulimit,
};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use peat_proto::agent::persys::agent::v1 as proto;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// Each file is a mount of its own.
const MAX_FILES: usize = 256;

pub(super) fn parse(spec: &proto::ContainerSpec) -> Result<Options, SpecError> {
    let tmpfs = each(&spec.tmpfs, |entry| tmpfs(entry)).at("tmpfs")?;
    distinct(tmpfs.iter().map(|(path, _)| path.as_str())).at("tmpfs")?;
    Ok(Options {
        devices: each(&spec.devices, |entry| device(entry)).at("devices")?,
        device_cgroup_rules: each(&spec.device_cgroup_rules, |rule| device_rule(rule)).at("device_cgroup_rules")?,
        privileged: spec.privileged,
        cap_add: each(&spec.cap_add, |name| capability(name)).at("cap_add")?,
        cap_drop: each(&spec.cap_drop, |name| capability(name)).at("cap_drop")?,
        user: optional(&spec.user, one_word).at("user")?,
        group_add: each(&spec.group_add, |group| one_word(group)).at("group_add")?,
        tmpfs: tmpfs.into_iter().collect(),
        shm_size_bytes: number(spec.shm_size_bytes, 0..=MAX_SIZE << 20).at("shm_size_bytes")?,
        cpu_millicores: match spec.resources.cpu_millicores {
            0 => 0,
            // Docker's least is a hundredth of a processor.
            millicores => number(millicores, 10..=4_096_000).at("resources.cpu_millicores")?,
        },
        init: spec.init,
        health_check: spec.health_check.as_option().map(health_check).transpose().at("health_check")?,
        gpus: optional(&spec.gpus, |text| gpus(text).map(Some)).at("gpus")?,
        runtime: optional(&spec.runtime, one_word).at("runtime")?,
        extra_hosts: each(&spec.extra_hosts, |entry| host(entry)).at("extra_hosts")?,
        dns: each(&spec.dns, |server| address(server)).at("dns")?,
        hostname: optional(&spec.hostname, one_word).at("hostname")?,
        working_dir: optional(&spec.working_dir, path).at("working_dir")?,
        read_only: spec.read_only,
        security_opt: each(&spec.security_opt, |option| security_option(option)).at("security_opt")?,
        sysctls: variables(&spec.sysctls).at("sysctls")?,
        ulimits: each(&spec.ulimits, |entry| ulimit(entry)).at("ulimits")?,
        pid: optional(&spec.pid, namespace).at("pid")?,
        ipc: optional(&spec.ipc, namespace).at("ipc")?,
        tty: spec.tty,
        stdin_open: spec.stdin_open,
        stop_signal: optional(&spec.stop_signal, one_word).at("stop_signal")?,
        files: files(&spec.files).at("files")?,
        secret_env: secret_env(spec).at("secret_env")?,
        take_over: spec.take_over,
        stability: stability(spec.stable_seconds, spec.deadline_seconds)?,
        network_options: network_options(spec).at("network_options")?,
    })
}

fn network_options(spec: &proto::ContainerSpec) -> Result<BTreeMap<String, NetworkOptions>, SpecError> {
    let sorted: BTreeMap<_, _> = spec.network_options.iter().collect();
    let mut parsed = BTreeMap::new();
    for (name, options) in sorted {
        parsed.insert(name.clone(), options_of_network(spec, name, options).at(format_args!("[{name}]"))?);
    }
    Ok(parsed)
}

/// Checks the options for one network. Docker allows addresses and aliases only in user-defined networks.
fn options_of_network(
    spec: &proto::ContainerSpec,
    name: &String,
    options: &proto::NetworkOptions,
) -> Result<NetworkOptions, SpecError> {
    if !spec.networks.contains(name) || ["bridge", "default", "host", "none"].contains(&name.as_str()) {
        return Err(error("write the name of a user-defined network in `networks`"));
    }
    let v4 = |text: &str| text.parse().map(Some).map_err(|_| wrong(text, "an IPv4 address"));
    let v6 = |text: &str| text.parse().map(Some).map_err(|_| wrong(text, "an IPv6 address"));
    Ok(NetworkOptions {
        ipv4_address: optional(&options.ipv4_address, v4).at("ipv4_address")?,
        ipv6_address: optional(&options.ipv6_address, v6).at("ipv6_address")?,
        aliases: each(&options.aliases, |alias| one_word(alias)).at("aliases")?,
    })
}

fn optional<T: Default>(text: &str, parse: impl Fn(&str) -> Result<T, SpecError>) -> Result<T, SpecError> {
    if text.is_empty() { Ok(T::default()) } else { parse(text) }
}

/// The text, if it is valid.
fn checked(text: &str, is_valid: bool, right: &str) -> Result<String, SpecError> {
    if is_valid { Ok(text.to_owned()) } else { Err(wrong(text, right)) }
}

fn one_word(text: &str) -> Result<String, SpecError> {
    checked(text, !text.is_empty() && text.chars().all(|c| c.is_ascii_graphic()), "a name or number without blanks")
}

fn are_permissions(text: &str) -> bool {
    (1..=3).contains(&text.len()) && text.chars().all(|c| "rwm".contains(c))
}

fn device(text: &str) -> Result<Device, SpecError> {
    let (paths, permissions) = text.rsplit_once(':').filter(|(_, last)| are_permissions(last)).unwrap_or((text, "rwm"));
    // The names in /dev/serial/by-path have colons.
    let (host, container) = paths.find(":/").map_or((paths, paths), |at| (&paths[..at], &paths[at + 1..]));
    let right = |_| wrong(text, "`/HOST`, `/HOST:/CONTAINER` or `/HOST:/CONTAINER:rw`");
    // The machine checks the path when its value is filled in.
    let is_variable = |path: &str| path.starts_with(MACHINE_VARIABLE);
    let host_path = if is_variable(host) { host.to_owned() } else { path(host).map_err(right)? };
    let container_path =
        if is_variable(container) { container.to_owned() } else { mount_path(container).map_err(right)? };
    Ok(Device { host_path, container_path, permissions: permissions.to_owned() })
}

fn device_rule(text: &str) -> Result<String, SpecError> {
    let is_valid = matches!(
        text.split([' ', ':']).collect::<Vec<_>>()[..],
        ["a" | "b" | "c", major, minor, access] if is_device_number(major) && is_device_number(minor) && are_permissions(access)
    );
    checked(text, is_valid, "a rule such as `c 188:* rwm`")
}

/// Whether `part` is a major or minor number of a device, or `*` for all.
fn is_device_number(part: &str) -> bool {
    part == "*" || part.parse::<u32>().is_ok()
}

fn capability(text: &str) -> Result<String, SpecError> {
    let is_valid = !text.is_empty() && text.chars().all(|c| c.is_ascii_alphabetic() || c == '_');
    checked(text, is_valid, "one capability, such as `NET_ADMIN`, or `ALL`").map(|name| name.to_ascii_uppercase())
}

fn tmpfs(entry: &str) -> Result<(String, String), SpecError> {
    let (path, options) = entry.split_once(':').unwrap_or((entry, ""));
    Ok((mount_path(path)?, text(options)?))
}

fn health_check(check: &proto::HealthCheck) -> Result<HealthCheck, SpecError> {
    let test = match (check.disable, check.shell.as_str(), check.command.as_slice()) {
        (false, "", []) => Vec::new(),
        (true, "", []) => vec!["NONE".to_owned()],
        (false, shell, []) => vec!["CMD-SHELL".to_owned(), text(shell).at("shell")?],
        (false, "", command) => [vec!["CMD".to_owned()], texts(command).at("command")?].concat(),
        _ => return Err(error("write only one of `shell`, `command` and `disable`")),
    };
    Ok(HealthCheck {
        test,
        interval: number(check.interval_seconds, 0..=MAX_SECONDS).at("interval_seconds")?,
        timeout: number(check.timeout_seconds, 0..=MAX_SECONDS).at("timeout_seconds")?,
        start_period: number(check.start_period_seconds, 0..=MAX_SECONDS).at("start_period_seconds")?,
        retries: number(check.retries, 0..=10_000).at("retries")?,
    })
}

fn gpus(text: &str) -> Result<Gpus, SpecError> {
    match (text, text.parse::<u16>(), text.strip_prefix("device=")) {
        ("all", ..) => Ok(Gpus::Count(-1)),
        (_, Ok(count @ 1..), _) => Ok(Gpus::Count(count.into())),
        (.., Some(ids)) if ids.split(',').all(is_gpu_id) => {
            Ok(Gpus::Devices(ids.split(',').map(str::to_owned).collect()))
        }
        _ => Err(wrong(text, "`all`, a number of GPUs, or `device=0,1`")),
    }
}

/// Whether `id` can be the index or the UUID of a GPU.
fn is_gpu_id(id: &str) -> bool {
    !id.is_empty() && id.chars().all(|c| c.is_ascii_alphanumeric() || "-:/".contains(c))
}

fn address(text: &str) -> Result<String, SpecError> {
    checked(text, text.parse::<IpAddr>().is_ok(), "an IP address")
}

fn host(text: &str) -> Result<String, SpecError> {
    let (name, target) = text.split_once([':', '=']).unwrap_or_default();
    let target = target.trim_matches(['[', ']']);
    let is_valid = one_word(name).is_ok() && (target == "host-gateway" || address(target).is_ok());
    checked(text, is_valid, "`NAME:ADDRESS` or `NAME:host-gateway`").map(|_| format!("{name}:{target}"))
}

/// Docker's command line, not its daemon, reads the file of a seccomp profile and handles `systempaths`.
fn security_option(text: &str) -> Result<String, SpecError> {
    let is_valid = match text.split_once(['=', ':']).unwrap_or((text, "")) {
        ("no-new-privileges", "" | "true" | "false") | ("seccomp", "unconfined") => true,
        ("apparmor" | "label", value) => one_word(value).is_ok(),
        _ => false,
    };
    checked(text, is_valid, "`no-new-privileges`, `seccomp=unconfined`, `apparmor=PROFILE` or `label=VALUE`")
}

fn ulimit(text: &str) -> Result<Ulimit, SpecError> {
    parse_ulimit(text).ok_or_else(|| wrong(text, "`NAME=LIMIT` or `NAME=SOFT:HARD`, where SOFT is at most HARD"))
}

/// None unless the soft limit is at most the hard one. -1 means unlimited, so the limits are compared as unsigned.
fn parse_ulimit(text: &str) -> Option<Ulimit> {
    let (name, limits) = text.split_once('=')?;
    let (soft, hard) = limits.split_once(':').unwrap_or((limits, limits));
    let [soft, hard] = [soft, hard].map(|limit| limit.parse::<i64>().ok().filter(|limit| *limit >= -1));
    let limit = Ulimit { name: one_word(name).ok()?, soft: soft?, hard: hard? };
    (limit.soft.cast_unsigned() <= limit.hard.cast_unsigned()).then_some(limit)
}

fn namespace(text: &str) -> Result<String, SpecError> {
    checked(text, text == "host", "`host`, or leave it out")
}

fn files(files: &[proto::ContainerFile]) -> Result<Vec<File>, SpecError> {
    let bytes: usize = files.iter().map(|file| file.text.len() + file.content.len()).sum();
    if bytes > MAX_PROJECT_BYTES || files.len() > MAX_FILES {
        let count = files.len();
        return Err(error(format!(
            "{count} files have {bytes} bytes: send at most {MAX_FILES} with {MAX_PROJECT_BYTES}"
        )));
    }
    each(files, file)
}

fn file(file: &proto::ContainerFile) -> Result<File, SpecError> {
    let content = match (file.text.as_bytes(), &file.content[..], file.secret.as_str()) {
        (bytes, [], "") | ([], bytes, "") => Content::Base64(BASE64.encode(bytes)),
        ([], [], name) => Content::Secret(secret(name).at("secret")?),
        _ => return Err(error("write only one of `text`, `content` and `secret`")),
    };
    let mode = u32::from_str_radix(if file.mode.is_empty() { "444" } else { file.mode.trim_start_matches("0o") }, 8);
    let mode = mode.ok().filter(|mode| *mode <= 0o777).ok_or_else(|| wrong(&file.mode, "permissions such as `0640`"));
    Ok(File {
        path: mount_path(&file.container_path).at("container_path")?,
        content,
        mode: mode.at("mode")?,
        uid: number(file.uid, 0..=i32::MAX.into()).at("uid")?,
        gid: number(file.gid, 0..=i32::MAX.into()).at("gid")?,
    })
}

/// The error does not show the text, which may be the secret itself instead of its name.
fn secret(name: &str) -> Result<String, SpecError> {
    let is_valid = name.split('/').all(|part| !matches!(part, "" | "." | "..")) && !name.contains(char::is_control);
    if is_valid {
        Ok(name.to_owned())
    } else {
        Err(error("write the path of a file below --secrets-dir, without '..'"))
    }
}

fn secret_env(spec: &proto::ContainerSpec) -> Result<BTreeMap<String, String>, SpecError> {
    let names = variables(&spec.secret_env)?;
    for (variable, name) in &names {
        let twice = || Err(error("`env` has this environment variable too: remove one"));
        if spec.env.contains_key(variable) { twice() } else { secret(name) }.at(format_args!("[{variable}]"))?;
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use crate::id::WorkloadId;
    use crate::spec::{Spec, check_fields};
    use serde_json::{Value, json};

    fn parse(mut container: Value) -> Result<Spec, String> {
        container["image"] = "web".into();
        let spec = serde_json::from_value(json!({ "container": container })).map_err(|error| error.to_string())?;
        let id = WorkloadId::parse("web").map_err(|error| error.to_string())?;
        Spec::parse(&id, None, &spec).map_err(|error| error.to_string())
    }

    #[test]
    fn only_options_that_are_set_are_stored() {
        let by_path = "/dev/serial/by-path/pci-0000:00:14.0-usb-0:2:1.0";
        let spec = parse(json!({ "init": true, "devices": [format!("{by_path}:/dev/zigbee:rw")] })).unwrap();
        let stored = serde_json::to_string(&spec).unwrap();
        let device = format!(r#"{{"container_path":"/dev/zigbee","host_path":"{by_path}","permissions":"rw"}}"#);
        assert!(stored.ends_with(&format!(r#""options":{{"devices":[{device}],"init":true}}}}}}"#)), "{stored}");
        assert_eq!(serde_json::from_str::<Spec>(&stored).unwrap(), spec);
        assert!(spec.has_new_fields() && !parse(json!({ "networks": ["host"] })).unwrap().has_new_fields());
    }

    #[test]
    fn errors_name_the_field() {
        for (container, field) in [
            (json!({ "devices": ["ttyUSB0"] }), "devices[0]"),
            (json!({ "device_cgroup_rules": ["c 188 rwm"] }), "device_cgroup_rules[0]"),
            (json!({ "cap_add": ["NET_ADMIN,NET_RAW"] }), "cap_add[0]"),
            (json!({ "tmpfs": ["/a", "/a:size=1m"] }), "tmpfs"),
            (json!({ "tmpfs": ["/a"], "files": [{ "container_path": "/a" }] }), "volumes"),
            (json!({ "resources": { "cpu_millicores": 2 } }), "resources.cpu_millicores"),
            (json!({ "health_check": { "shell": "true", "disable": true } }), "health_check"),
            (json!({ "gpus": "all,capabilities=video" }), "gpus"),
            (json!({ "extra_hosts": ["hub"] }), "extra_hosts[0]"),
            (json!({ "security_opt": ["seccomp=profile.json"] }), "security_opt[0]"),
            (json!({ "ulimits": ["nofile=-1:2"] }), "ulimits[0]"),
            (json!({ "pid": "container:db" }), "pid"),
            (json!({ "stable_seconds": 30, "deadline_seconds": 30 }), "deadline_seconds"),
            (json!({ "network_options": { "lan": {} } }), "network_options[lan]"),
            (
                json!({ "networks": ["lan"], "network_options": { "lan": { "ipv4_address": "::1" } } }),
                "network_options[lan].ipv4_address",
            ),
            (json!({ "networks": ["host", "front"] }), "networks"),
            (json!({ "files": [{ "container_path": "/a", "text": "a", "secret": "b" }] }), "files[0]"),
            (json!({ "files": [{ "container_path": "/a", "mode": "4755" }] }), "files[0].mode"),
            (json!({ "files": [{ "container_path": "/a", "secret": "../key" }] }), "files[0].secret"),
            (json!({ "secret_env": { "A": "/etc/key" } }), "secret_env[A]"),
            (json!({ "secret_env": { "A": "key" }, "env": { "A": "" } }), "secret_env[A]"),
            (json!({ "ports": [{ "host_port": 65535, "container_port": 1, "count": 2 }] }), "ports[0].count"),
            (
                json!({ "ports": [{ "host_port": 5, "container_port": 1, "count": 3 }, { "host_port": 7, "container_port": 9 }] }),
                "ports[1].host_port",
            ),
            (
                json!({ "volumes": [{ "host_path": "/a", "container_path": "/a", "options": ["rx"] }] }),
                "volumes[0].options[0]",
            ),
        ] {
            let error = parse(container).unwrap_err();
            assert!(error.starts_with(&format!("container.{field}: ")), "{field}: {error}");
        }
    }

    #[test]
    fn unknown_fields_are_found_in_either_spelling() {
        let check = |container: Value| check_fields(&json!({ "container": container })).map_err(|error| error.field);
        let known = json!({ "cap_add": ["A"], "shmSizeBytes": 1, "env": { "a_b": "c" }, "init": false, "resources": { "cpu_shares": "0" } });
        assert_eq!(check(known), Ok(()));
        assert_eq!(check(json!({ "later": true })), Err("container.later".to_owned()));
        assert_eq!(check(json!({ "ports": [{}, { "sctp": 1 }] })), Err("container.ports[1].sctp".to_owned()));
    }
}
