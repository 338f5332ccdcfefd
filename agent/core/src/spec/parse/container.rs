//! Parses the spec of a container.

use super::SpecError;
use super::field::{
    At as _, MAX_SECONDS, MAX_SIZE, distinct, each, error, mount_path, name, number, path, texts, variables, word,
    wrong,
};
use super::{options, volume};
use crate::spec::{Container, Limits, Mount, Port, Protocol, Restart, Volume};
use peat_proto::agent::persys::agent::v1 as proto;
use std::collections::BTreeMap;

/// Docker's own default.
const STOP_SECONDS: u32 = 10;

/// Most ports of all ranges. Docker starts a process for each.
const MAX_PORTS: usize = 10_000;

/// Labels by which the agent finds its instances.
const OWN_LABELS: &str = "peat.";

pub(super) fn parse(spec: &proto::ContainerSpec) -> Result<Container, SpecError> {
    let mounts = each(&spec.volumes, mount).at("volumes")?;
    let volumes = each(&spec.managed_volumes, managed_volume).at("managed_volumes")?;
    let mounted = mounts.iter().map(|mount| &mount.container_path).chain(volumes.iter().map(|volume| &volume.path));
    let options = Box::new(options::parse(spec)?);
    let mounted = mounted.chain(options.tmpfs.keys()).chain(options.files.iter().map(|file| &file.path));
    distinct(mounted.map(String::as_str)).at("volumes")?;
    let networks = each(&spec.networks, |network| name(network)).at("networks")?;
    distinct(networks.iter().map(String::as_str)).at("networks")?;
    if let Some(alone) = networks.iter().find(|name| networks.len() > 1 && matches!(name.as_str(), "host" | "none")) {
        return Err(error(format!("`{alone}` excludes other networks: write it alone"))).at("networks");
    }
    let mut command = texts(&spec.command).at("command")?;
    command.extend(texts(&spec.args).at("args")?);
    Ok(Container {
        image: image(&spec.image).at("image")?,
        entrypoint: texts(&spec.entrypoint).at("entrypoint")?,
        command,
        env: variables(&spec.env).at("env")?,
        mounts,
        volumes,
        ports: ports(&spec.ports).at("ports")?,
        limits: limits(&spec.resources).at("resources")?,
        restart: restart(&spec.restart_policy).at("restart_policy")?,
        labels: labels(spec.labels.clone().into_iter().collect()).at("labels")?,
        networks,
        stop_seconds: match number(spec.stop_timeout_seconds, 0..=MAX_SECONDS).at("stop_timeout_seconds")? {
            0 => STOP_SECONDS,
            seconds => seconds,
        },
        options,
    })
}

fn image(image: &str) -> Result<String, SpecError> {
    let is_valid = !image.is_empty() && image.chars().all(|c| c.is_ascii_graphic());
    if is_valid { Ok(image.to_owned()) } else { Err(wrong(image, "a reference such as `registry.example/web:1.2`")) }
}

fn mount(spec: &proto::VolumeMount) -> Result<Mount, SpecError> {
    Ok(Mount {
        host_path: path(&spec.host_path).at("host_path")?,
        container_path: mount_path(&spec.container_path).at("container_path")?,
        read_only: spec.read_only,
        options: each(&spec.options, |option| match option.as_str() {
            "z" | "Z" | "shared" | "slave" | "private" | "rshared" | "rslave" | "rprivate" => Ok(option.clone()),
            _ => Err(wrong(option, "`z`, `Z`, or a propagation such as `rslave`")),
        })
        .at("options")?,
    })
}

fn managed_volume(spec: &proto::ManagedVolumeSpec) -> Result<Volume, SpecError> {
    Ok(Volume { path: mount_path(&spec.mount_path).at("mount_path")?, ..volume::parse(spec)? })
}

fn ports(specs: &[proto::PortMapping]) -> Result<Vec<Port>, SpecError> {
    let ports = each(specs, port)?;
    if ports.iter().map(|port| usize::from(port.further) + 1).sum::<usize>() > MAX_PORTS {
        return Err(error(format!("publish at most {MAX_PORTS} ports, or use the network `host`")));
    }
    for (index, port) in ports.iter().enumerate() {
        if port.host != 0 && ports[..index].iter().any(|earlier| clash(earlier, port)) {
            let reason = format!("{} is published twice: use another port or `host_ip`", port.host);
            return Err(error(reason)).at(format_args!("[{index}].host_port"));
        }
    }
    Ok(ports)
}

fn port(spec: &proto::PortMapping) -> Result<Port, SpecError> {
    let host: u16 = number(spec.host_port, 0..=65535).at("host_port")?;
    let container: u16 = number(spec.container_port, 1..=65535).at("container_port")?;
    let count: u16 = number(spec.count, 0..=65536 - i64::from(host.max(container))).at("count")?;
    Ok(Port {
        host,
        container,
        further: count.saturating_sub(1),
        protocol: match word(&spec.protocol).as_str() {
            "" | "tcp" => Protocol::Tcp,
            "udp" => Protocol::Udp,
            _ => return Err(wrong(&spec.protocol, "`tcp` or `udp`")).at("protocol"),
        },
        address: match spec.host_ip.as_str() {
            "" => None,
            address => Some(address.parse().map_err(|_| wrong(address, "an IP address of the host")).at("host_ip")?),
        },
    })
}

/// Whether two published ports need the same port of the host.
fn clash(a: &Port, b: &Port) -> bool {
    let share_address = match (a.address, b.address) {
        (Some(a), Some(b)) => a == b || (a.is_ipv4() == b.is_ipv4() && (a.is_unspecified() || b.is_unspecified())),
        _ => true,
    };
    let overlap = a.host != 0 && a.host <= b.host + b.further && b.host <= a.host + a.further;
    overlap && a.protocol == b.protocol && share_address
}

fn limits(spec: &proto::ResourceLimits) -> Result<Limits, SpecError> {
    let limits = Limits {
        cpu_shares: number(spec.cpu_shares, 0..=262_144).at("cpu_shares")?,
        memory_bytes: number(spec.memory_bytes, 0..=MAX_SIZE << 20).at("memory_bytes")?,
        memory_swap_bytes: number(spec.memory_swap_bytes, -1..=i64::MAX).at("memory_swap_bytes")?,
    };
    let is_limited = limits.memory_swap_bytes > 0;
    if is_limited && (limits.memory_bytes == 0 || limits.memory_swap_bytes < limits.memory_bytes) {
        let right = "`memory_bytes` and at least as much here, because this is memory and swap together";
        return Err(wrong(&limits.memory_swap_bytes.to_string(), right)).at("memory_swap_bytes");
    }
    Ok(limits)
}

fn restart(spec: &proto::RestartPolicy) -> Result<Restart, SpecError> {
    // Callers send a count with any policy.
    let max_retries = number(spec.max_retry_count, 0..=i64::from(i32::MAX)).at("max_retry_count")?;
    match word(&spec.policy).as_str() {
        "no" => Ok(Restart::No),
        "always" => Ok(Restart::Always),
        "on-failure" => Ok(Restart::OnFailure { max_retries }),
        "" | "unless-stopped" => Ok(Restart::UnlessStopped),
        _ => Err(wrong(&spec.policy, "`no`, `always`, `on-failure` or `unless-stopped`")).at("policy"),
    }
}

fn labels(labels: BTreeMap<String, String>) -> Result<BTreeMap<String, String>, SpecError> {
    match labels.keys().find(|name| name.is_empty() || name.starts_with(OWN_LABELS)) {
        Some(name) => Err(wrong(name, format_args!("a name that does not begin with `{OWN_LABELS}`"))),
        None => Ok(labels),
    }
}
