//! Short forms of some messages, as Docker has them: `8080:80` for a port.

use serde_json::{Value, json};

/// The short form of a message, if it has one, for errors.
pub(super) fn form(message: &str) -> Option<&'static str> {
    match message {
        "PortMapping" => Some(
            "`\"HOST:CONTAINER\"`, `\"IP:HOST:CONTAINER/udp\"`, ranges of equal length, or keys such as `host_port`",
        ),
        "VolumeMount" => Some("`/HOST:/CONTAINER`, `/HOST:/CONTAINER:ro`, or keys such as `host_path`"),
        "RestartPolicy" => Some("`no`, `always`, `unless-stopped`, `on-failure` or `on-failure:COUNT`"),
        _ => None,
    }
}

/// The JSON of a message from its short form. None if `text` does not have that form.
pub(super) fn parse(message: &str, text: &str) -> Option<Value> {
    match message {
        "PortMapping" => port(text),
        "VolumeMount" => mount(text),
        "RestartPolicy" => restart(text),
        _ => None,
    }
}

fn port(text: &str) -> Option<Value> {
    let (ports, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let (host, container) = ports.rsplit_once(':')?;
    let (ip, host) = host.rsplit_once(':').unwrap_or(("", host));
    let (host, count) = range(host)?;
    let (container, container_count) = range(container)?;
    let ip = ip.trim_start_matches('[').trim_end_matches(']');
    let mut port = json!({ "hostIp": ip, "hostPort": host, "containerPort": container, "protocol": protocol });
    if container_count > 1 {
        port["count"] = container_count.into();
    }
    (count == container_count || (host, count) == (0, 1)).then_some(port)
}

/// The first port of `PORT` or `FIRST-LAST`, and the number of ports.
fn range(text: &str) -> Option<(u16, u32)> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let first = first.parse::<u16>().ok()?;
    let last = last.parse::<u16>().ok()?;
    Some((first, u32::from(last.checked_sub(first)?) + 1))
}

fn mount(text: &str) -> Option<Value> {
    let mut parts = text.splitn(3, ':');
    let host = parts.next()?;
    let container = parts.next()?;
    let (modes, options): (Vec<_>, Vec<_>) =
        parts.flat_map(|options| options.split(',')).partition(|option| matches!(*option, "ro" | "rw"));
    let mount =
        json!({ "hostPath": host, "containerPath": container, "readOnly": modes == ["ro"], "options": options });
    (host.starts_with('/') && container.starts_with('/') && modes.len() < 2).then_some(mount)
}

fn restart(text: &str) -> Option<Value> {
    let (policy, count) =
        text.split_once(':').map_or((text, Some(0)), |(policy, count)| (policy, count.parse::<i32>().ok()));
    let is_known = matches!((policy, count), ("on-failure", _) | ("no" | "always" | "unless-stopped", Some(0)));
    is_known.then_some(json!({ "policy": policy, "maxRetryCount": count? }))
}
