//! Settings of a container, as the API of Docker has them.

use super::labels;
use crate::runtime::{LOG_ROTATION, endpoints};
use bollard::models::{
    ContainerCreateBody, ContainerInspectResponse, DeviceMapping, DeviceRequest, HealthConfig, HostConfig,
    HostConfigLogConfig, NetworkingConfig, PortBinding, PortMap, ResourcesUlimits, RestartPolicy,
    RestartPolicyNameEnum,
};
use peat_agent_core::record::Record;
use peat_agent_core::spec::{Container, Device, Gpus, HealthCheck, Port, Protocol, Restart, Ulimit};
use std::collections::BTreeSet;

/// The body of a request that creates a container. `kept`: further volumes, as `NAME:PATH`.
pub(super) fn create_body(record: &Record, spec: &Container, node_id: &str, kept: Vec<String>) -> ContainerCreateBody {
    let mut all_labels = labels::of_container(record, node_id);
    for (name, value) in &spec.labels {
        all_labels.entry(name.clone()).or_insert_with(|| value.clone());
    }
    let mut host = host_config(spec);
    let options = &spec.options;
    host.binds.get_or_insert_default().extend(kept);
    let first = spec.networks.first().and_then(|name| Some((name.clone(), options.network_options.get(name)?)));
    ContainerCreateBody {
        networking_config: first.map(|(name, options)| NetworkingConfig {
            endpoints_config: Some([(name, endpoints::settings(options))].into()),
        }),
        image: Some(spec.image.clone()),
        entrypoint: if_set(&spec.entrypoint),
        cmd: if_set(&spec.command),
        env: Some(spec.env.iter().map(|(name, value)| format!("{name}={value}")).collect()),
        labels: Some(all_labels),
        exposed_ports: Some(spec.ports.iter().flat_map(Port::each).map(|port| container_port(&port)).collect()),
        stop_timeout: Some(spec.stop_seconds.into()),
        host_config: Some(host),
        user: if_set(&options.user),
        hostname: if_set(&options.hostname),
        working_dir: if_set(&options.working_dir),
        healthcheck: options.health_check.as_ref().map(health_check),
        tty: if_set(&options.tty),
        open_stdin: if_set(&options.stdin_open),
        stop_signal: if_set(&options.stop_signal),
        ..Default::default()
    }
}

fn host_config(spec: &Container) -> HostConfig {
    let options = &spec.options;
    let mounts = spec.mounts.iter().map(|it| bind(&it.host_path, &it.container_path, it.read_only, &it.options));
    let volumes = spec.volumes.iter().map(|volume| bind(&volume.name, &volume.path, volume.read_only, &[]));
    HostConfig {
        binds: Some(mounts.chain(volumes).collect()),
        port_bindings: Some(port_bindings(&spec.ports)),
        restart_policy: Some(restart_policy(spec.restart)),
        cpu_shares: Some(spec.limits.cpu_shares),
        memory: Some(spec.limits.memory_bytes),
        memory_swap: Some(spec.limits.memory_swap_bytes),
        // Docker takes one network here. The others are connected before the start.
        network_mode: spec.networks.first().cloned(),
        log_config: Some(HostConfigLogConfig {
            // The daemon's own driver.
            typ: None,
            config: Some(LOG_ROTATION.map(|(name, value)| (name.to_owned(), value.to_owned())).into()),
        }),
        devices: if_set(&options.devices.iter().map(device).collect()),
        device_cgroup_rules: if_set(&options.device_cgroup_rules),
        device_requests: options.gpus.as_ref().map(|wanted| vec![gpus(wanted)]),
        privileged: if_set(&options.privileged),
        cap_add: if_set(&options.cap_add),
        cap_drop: if_set(&options.cap_drop),
        group_add: if_set(&options.group_add),
        tmpfs: if_set(&options.tmpfs.clone().into_iter().collect()),
        shm_size: if_set(&options.shm_size_bytes),
        nano_cpus: if_set(&(options.cpu_millicores * 1_000_000)),
        init: if_set(&options.init),
        runtime: if_set(&options.runtime),
        extra_hosts: if_set(&options.extra_hosts),
        dns: if_set(&options.dns),
        readonly_rootfs: if_set(&options.read_only),
        security_opt: if_set(&options.security_opt),
        sysctls: if_set(&options.sysctls.clone().into_iter().collect()),
        ulimits: if_set(&options.ulimits.iter().map(ulimit).collect()),
        pid_mode: if_set(&options.pid),
        ipc_mode: if_set(&options.ipc),
        ..Default::default()
    }
}

/// None leaves the value to the image and the daemon.
fn if_set<T: Clone + Default + PartialEq>(value: &T) -> Option<T> {
    (*value != T::default()).then(|| value.clone())
}

fn bind(source: &str, path: &str, read_only: bool, options: &[String]) -> String {
    let options: Vec<_> = read_only.then_some("ro").into_iter().chain(options.iter().map(String::as_str)).collect();
    format!("{source}:{path}{}{}", if options.is_empty() { "" } else { ":" }, options.join(","))
}

fn device(device: &Device) -> DeviceMapping {
    DeviceMapping {
        path_on_host: Some(device.host_path.clone()),
        path_in_container: Some(device.container_path.clone()),
        cgroup_permissions: Some(device.permissions.clone()),
    }
}

fn gpus(gpus: &Gpus) -> DeviceRequest {
    let request = DeviceRequest { capabilities: Some(vec![vec!["gpu".to_owned()]]), ..Default::default() };
    match gpus {
        Gpus::Count(count) => DeviceRequest { count: Some(*count), ..request },
        Gpus::Devices(ids) => DeviceRequest { device_ids: Some(ids.clone()), ..request },
    }
}

fn ulimit(limit: &Ulimit) -> ResourcesUlimits {
    ResourcesUlimits { name: Some(limit.name.clone()), soft: Some(limit.soft), hard: Some(limit.hard) }
}

fn health_check(check: &HealthCheck) -> HealthConfig {
    let nanos = |seconds: u32| if_set(&(i64::from(seconds) * 1_000_000_000));
    HealthConfig {
        test: if_set(&check.test),
        interval: nanos(check.interval),
        timeout: nanos(check.timeout),
        start_period: nanos(check.start_period),
        retries: if_set(&check.retries.into()),
        start_interval: None,
    }
}

/// Such as `80/tcp`.
fn container_port(port: &Port) -> String {
    format!("{}/{}", port.container, protocol(port))
}

/// The published ports of the host, such as `8080/tcp`.
pub(super) fn host_ports(spec: &Container) -> Vec<String> {
    let fixed = spec.ports.iter().filter(|port| port.host != 0).flat_map(Port::each);
    fixed.map(|port| format!("{}/{}", port.host, protocol(&port))).collect()
}

const fn protocol(port: &Port) -> &'static str {
    match port.protocol {
        Protocol::Tcp => "tcp",
        Protocol::Udp => "udp",
    }
}

fn port_bindings(ports: &[Port]) -> PortMap {
    let mut bindings = PortMap::new();
    for port in ports.iter().flat_map(Port::each) {
        let binding = PortBinding {
            host_ip: port.address.map(|address| address.to_string()),
            host_port: Some(port.host).filter(|port| *port != 0).map(|port| port.to_string()),
        };
        bindings.entry(container_port(&port)).or_default().get_or_insert_default().push(binding);
    }
    bindings
}

pub(super) fn restart_policy(restart: Restart) -> RestartPolicy {
    let (name, retries) = match restart {
        Restart::No => (RestartPolicyNameEnum::NO, 0),
        Restart::Always => (RestartPolicyNameEnum::ALWAYS, 0),
        Restart::OnFailure { max_retries } => (RestartPolicyNameEnum::ON_FAILURE, max_retries),
        Restart::UnlessStopped => (RestartPolicyNameEnum::UNLESS_STOPPED, 0),
    };
    RestartPolicy { name: Some(name), maximum_retry_count: Some(retries.into()) }
}

/// The first setting that differs from the spec and that only a new container can change, as after an edit with another
/// tool. Settings that Docker completes by itself are compared as far as the spec has them.
pub(super) fn edited(spec: &Container, container: &ContainerInspectResponse) -> Option<&'static str> {
    let host = container.host_config.as_ref()?;
    let expected = host_config(spec);
    let image = container.config.as_ref().and_then(|config| config.image.as_ref());
    let binds: BTreeSet<_> = host.binds.iter().flatten().map(|bind| essence(bind)).collect();
    let wanted = flat(expected.port_bindings.as_ref());
    let published = flat(host.port_bindings.as_ref());
    // Podman fills in the ports that it has chosen.
    let is_chosen = |&(port, ip, _): &(&str, &str, &str)| wanted.contains(&(port, ip, ""));
    let has_other_ports = wanted.symmetric_difference(&published).any(|binding| !is_chosen(binding));
    let differences = [
        ("image", !image.is_some_and(|image| is_same_image(&spec.image, image))),
        ("volumes", expected.binds.iter().flatten().any(|bind| !binds.contains(&essence(bind)))),
        ("ports", has_other_ports && spec.networks != ["host"]),
        ("memory limit", differs(spec.limits.memory_bytes, host.memory)),
        ("CPU shares", differs(spec.limits.cpu_shares, host.cpu_shares)),
        ("CPU limit", differs(expected.nano_cpus.unwrap_or_default(), host.nano_cpus)),
    ];
    differences.into_iter().find(|(_, differs)| *differs).map(|(name, _)| name)
}

/// Podman completes a name with its registry and tag, and drops the tag beside a digest.
fn is_same_image(ordered: &str, reported: &str) -> bool {
    let [ordered, reported] = [ordered, reported].map(|name| match name.split_once('@') {
        Some((_, digest)) => digest,
        None => name.trim_end_matches(":latest").trim_start_matches("docker.io/"),
    });
    ordered == reported || reported.ends_with(&format!("/{ordered}"))
}

/// Source and path of a bind, and whether it is read-only. Podman adds options of its own.
fn essence(bind: &str) -> (Option<&str>, Option<&str>, bool) {
    let mut parts = bind.split(':');
    (parts.next(), parts.next(), parts.next().is_some_and(|options| options.split(',').any(|option| option == "ro")))
}

/// Docker returns absent addresses and ports as empty texts, and Podman an absent address as `0.0.0.0`.
fn flat(ports: Option<&PortMap>) -> BTreeSet<(&str, &str, &str)> {
    let bindings = ports.into_iter().flatten().flat_map(|(port, bindings)| {
        bindings.iter().flatten().map(move |binding| (port.as_str(), &binding.host_ip, &binding.host_port))
    });
    let flat = bindings.map(|(port, ip, host)| {
        (port, ip.as_deref().filter(|ip| *ip != "0.0.0.0").unwrap_or_default(), host.as_deref().unwrap_or_default())
    });
    flat.collect()
}

/// Limits that the kernel does not support are 0 afterwards.
fn differs(expected: i64, actual: Option<i64>) -> bool {
    expected != 0 && actual.is_some_and(|actual| actual != 0 && actual != expected)
}

#[cfg(test)]
mod tests {
    use super::*;
    use bollard::models::ContainerConfig;
    use peat_agent_core::spec::{Limits, Mount};

    fn port(host: u16, address: Option<&str>) -> Port {
        let address = address.map(|address| address.parse().unwrap());
        Port { host, container: 80, protocol: Protocol::Tcp, address, further: 0 }
    }

    fn spec() -> Container {
        Container {
            image: "web:1".to_owned(),
            mounts: vec![Mount {
                host_path: "/a".to_owned(),
                container_path: "/b".to_owned(),
                read_only: true,
                options: Vec::new(),
            }],
            ports: vec![port(8080, None), port(8081, Some("127.0.0.1")), port(0, None)],
            limits: Limits { memory_bytes: 1 << 26, ..Limits::default() },
            ..Container::default()
        }
    }

    fn inspected(spec: &Container, change: impl FnOnce(&mut HostConfig)) -> ContainerInspectResponse {
        let mut host = host_config(spec);
        change(&mut host);
        let config = ContainerConfig { image: Some(spec.image.clone()), ..Default::default() };
        ContainerInspectResponse { config: Some(config), host_config: Some(host), ..Default::default() }
    }

    #[test]
    fn one_container_port_has_several_host_ports() {
        let bindings = port_bindings(&spec().ports);
        let hosts: Vec<_> = bindings["80/tcp"].iter().flatten().map(|binding| binding.host_port.as_deref()).collect();
        assert_eq!(hosts, [Some("8080"), Some("8081"), None]);
    }

    #[test]
    fn edits_are_found_and_completions_by_docker_are_none() {
        let spec = spec();
        let found = |change: fn(&mut HostConfig)| edited(&spec, &inspected(&spec, change));
        assert_eq!(found(|_| ()), None);
        assert_eq!(found(|host| host.binds.get_or_insert_default().push("0123:/data".to_owned())), None);
        assert_eq!(found(|host| host.memory = Some(0)), None, "the kernel has no memory limits");
        assert_eq!(found(|host| host.memory = Some(1 << 27)), Some("memory limit"));
        assert_eq!(found(|host| host.binds = None), Some("volumes"));
        assert_eq!(found(|host| host.port_bindings = None), Some("ports"));
        assert_eq!(found(|host| host.binds = Some(vec!["/a:/b:ro,rprivate,rbind".to_owned()])), None, "Podman");
        assert_eq!(found(|host| host.binds = Some(vec!["/a:/b:rw,rprivate,rbind".to_owned()])), Some("volumes"));
        let completed = Container { image: "docker.io/library/web:1".to_owned(), ..spec.clone() };
        assert_eq!(edited(&spec, &inspected(&completed, |_| ())), None, "Podman");
        let other = Container { image: "web:2".to_owned(), ..spec.clone() };
        assert_eq!(edited(&other, &inspected(&spec, |_| ())), Some("image"));
    }
}
