//! Reads the usage of containers from control groups, versions 1 and 2. Docker's own statistics take a second for each
//! container, and processor time of Docker.

use crate::runtime::Usage;
use peat_agent_core::id::WorkloadId;
use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Where distributions mount the hierarchies.
const ROOT: &str = "/sys/fs/cgroup";

/// How deep the groups of containers are at most: below those of a user's session or of a pod.
const MAX_DEPTH: usize = 6;

/// Measures running containers.
#[derive(Debug, Default)]
pub(crate) struct Meter {
    /// The processor time of each container when it was last read.
    previous: Mutex<HashMap<String, (Instant, Duration)>>,
}

/// What a container has used.
#[derive(Debug, Default, PartialEq)]
struct Counters {
    processor: Duration,
    /// Without `cpu_percent`.
    usage: Usage,
}

impl Meter {
    /// The usage of containers, given by their ids, added up for each workload. Reads files: not for async tasks.
    pub(crate) fn read(&self, containers: HashMap<String, WorkloadId>) -> BTreeMap<WorkloadId, Usage> {
        let is_v2 = Path::new(ROOT).join("cgroup.controllers").exists();
        let top = if is_v2 { PathBuf::from(ROOT) } else { Path::new(ROOT).join("memory") };
        let mut groups = Vec::new();
        find_groups(&top, MAX_DEPTH, &containers, &mut groups);
        let mut previous = self.previous.lock().unwrap_or_else(PoisonError::into_inner);
        let mut latest = HashMap::new();
        let mut usages = BTreeMap::<_, Usage>::new();
        for (id, group) in groups {
            let file = |controller: &str, name: &str| read_group_file(&group, &top, is_v2, controller, name);
            let now = Instant::now();
            let mut counters = if is_v2 { Counters::parse_v2(file) } else { Counters::parse_v1(file) };
            let processes = file("memory", "cgroup.procs");
            counters.add_network(&network_devices(&processes));
            if !is_v2 {
                // Version 1 misses buffered writes, and on recent kernels all writes to a disk without a limit.
                counters.usage.disk_write_bytes = counters.usage.disk_write_bytes.max(bytes_written_by(&processes));
            }
            if let Some((time, processor)) = previous.get(&id) {
                let used = counters.processor.saturating_sub(*processor).as_secs_f64();
                counters.usage.cpu_percent = 100.0 * used / (now - *time).as_secs_f64().max(f64::EPSILON);
            }
            if let Some(workload) = containers.get(&id) {
                add(usages.entry(workload.clone()).or_default(), &counters.usage);
            }
            latest.insert(id, (now, counters.processor));
        }
        *previous = latest;
        usages
    }
}

/// Reads a file of a cgroup below `top`. Version 1 has a tree for each controller, and version 2 has one for all.
fn read_group_file(group: &Path, top: &Path, is_v2: bool, controller: &str, name: &str) -> String {
    let folder = match group.strip_prefix(top) {
        Ok(path) if !is_v2 => Path::new(ROOT).join(controller).join(path),
        _ => group.to_owned(),
    };
    fs::read_to_string(folder.join(name)).unwrap_or_default()
}

/// Finds the groups of containers. Docker calls them `ID`, or `docker-ID.scope` with systemd; Podman has `libpod-`.
fn find_groups(
    folder: &Path,
    depth: usize,
    containers: &HashMap<String, WorkloadId>,
    found: &mut Vec<(String, PathBuf)>,
) {
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        if !entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            continue;
        }
        let name = entry.file_name().to_string_lossy().into_owned();
        let id = name.trim_start_matches("docker-").trim_start_matches("libpod-").trim_end_matches(".scope");
        if containers.contains_key(id) {
            found.push((id.to_owned(), entry.path()));
        } else if depth > 0 {
            find_groups(&entry.path(), depth - 1, containers, found);
        }
    }
}

/// The network devices that the first process of a group has. Empty if they are those of the host.
fn network_devices(processes: &str) -> String {
    let Some(process) = processes.lines().next() else { return String::new() };
    let namespace = |process: &str| fs::read_link(format!("/proc/{process}/ns/net")).ok();
    if namespace(process) == namespace("self") {
        return String::new();
    }
    fs::read_to_string(format!("/proc/{process}/net/dev")).unwrap_or_default()
}

/// The bytes that these processes, and the children that they have waited for, have written to disks.
fn bytes_written_by(processes: &str) -> i64 {
    let counters = processes.lines().filter_map(|process| fs::read_to_string(format!("/proc/{process}/io")).ok());
    // A write that a full disk refuses counts as written, and as cancelled.
    counters.map(|text| field(&text, "write_bytes:") - field(&text, "cancelled_write_bytes:")).sum()
}

fn add(sum: &mut Usage, usage: &Usage) {
    sum.cpu_percent += usage.cpu_percent;
    sum.memory_bytes += usage.memory_bytes;
    sum.disk_read_bytes += usage.disk_read_bytes;
    sum.disk_write_bytes += usage.disk_write_bytes;
    sum.net_rx_bytes += usage.net_rx_bytes;
    sum.net_tx_bytes += usage.net_tx_bytes;
}

impl Counters {
    /// `file` returns the text of a file by its controller and name.
    fn parse_v1(file: impl Fn(&str, &str) -> String) -> Self {
        let disks = file("blkio", "blkio.throttle.io_service_bytes");
        let bytes = |direction| {
            let fields = disks.lines().filter_map(|line| line.split_whitespace().collect::<Vec<_>>().try_into().ok());
            fields.filter(|[_, kind, _]: &[&str; 3]| *kind == direction).map(|[_, _, bytes]| number(bytes)).sum()
        };
        let memory = number(&file("memory", "memory.usage_in_bytes"));
        let cache = field(&file("memory", "memory.stat"), "total_inactive_file");
        Self {
            processor: Duration::from_nanos(number(&file("cpuacct", "cpuacct.usage")).unsigned_abs()),
            usage: Usage {
                memory_bytes: memory - cache,
                disk_read_bytes: bytes("Read"),
                disk_write_bytes: bytes("Write"),
                ..Usage::default()
            },
        }
    }

    fn parse_v2(file: impl Fn(&str, &str) -> String) -> Self {
        let disks = file("io", "io.stat");
        let bytes = |name| disks.split_whitespace().filter_map(|field| field.strip_prefix(name)).map(number).sum();
        let memory = number(&file("memory", "memory.current"));
        let cache = field(&file("memory", "memory.stat"), "inactive_file");
        Self {
            processor: Duration::from_micros(field(&file("cpu", "cpu.stat"), "usage_usec").unsigned_abs()),
            usage: Usage {
                memory_bytes: memory - cache,
                disk_read_bytes: bytes("rbytes="),
                disk_write_bytes: bytes("wbytes="),
                ..Usage::default()
            },
        }
    }

    /// Adds the counters of `/proc/PID/net/dev`, except those of the loopback device.
    fn add_network(&mut self, devices: &str) {
        for (name, counters) in devices.lines().filter_map(|line| line.split_once(':')) {
            let counters: Vec<i64> = counters.split_whitespace().map(number).collect();
            if let [received, _, _, _, _, _, _, _, sent, ..] = counters[..]
                && name.trim() != "lo"
            {
                self.usage.net_rx_bytes += received;
                self.usage.net_tx_bytes += sent;
            }
        }
    }
}

/// A number of a file, or 0 if this kernel does not have it.
fn number(text: &str) -> i64 {
    text.trim().parse().unwrap_or_default()
}

/// The value of a line `NAME VALUE`.
fn field(text: &str, name: &str) -> i64 {
    let mut fields = text.lines().filter_map(|line| line.split_once(' '));
    fields.find(|(other, _)| *other == name).map_or(0, |(_, value)| number(value))
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEVICES: &str = "\
Inter-|   Receive                                                |  Transmit
 face |bytes    packets errs drop fifo frame compressed multicast|bytes    packets errs drop fifo colls carrier compressed
    lo:     100       1    0    0    0     0          0         0      100       1    0    0    0     0       0          0
  eth0:     936      12    0    0    0     0          0         0       42       1    0    0    0     0       0          0
  eth1:      64       1    0    0    0     0          0         0        8       1    0    0    0     0       0          0
";

    fn expected() -> Counters {
        let usage = Usage {
            cpu_percent: 0.0,
            memory_bytes: 49_152,
            disk_read_bytes: 12_288,
            disk_write_bytes: 4096,
            net_rx_bytes: 1000,
            net_tx_bytes: 50,
        };
        Counters { processor: Duration::from_micros(76_386), usage }
    }

    #[test]
    fn both_versions_of_control_groups_are_read() {
        let mut v1 = Counters::parse_v1(|controller, name| {
            let text = match (controller, name) {
                ("cpuacct", "cpuacct.usage") => "76386000\n",
                ("memory", "memory.usage_in_bytes") => "323584\n",
                ("memory", "memory.stat") => "inactive_file 1\nrss 49152\ntotal_inactive_file 274432\n",
                ("blkio", _) => "8:0 Read 8192\n8:0 Write 4096\n8:0 Total 12288\n8:16 Read 4096\nTotal 16384\n",
                _ => "",
            };
            text.to_owned()
        });
        let mut v2 = Counters::parse_v2(|_, name| {
            let text = match name {
                "cpu.stat" => "usage_usec 76386\nuser_usec 40000\nsystem_usec 30000\n",
                "memory.current" => "323584\n",
                "memory.stat" => "anon 49152\ninactive_file 274432\nactive_file 0\n",
                "io.stat" => "8:0 rbytes=8192 wbytes=4096 rios=2 wios=1 dbytes=0 dios=0\n8:16 rbytes=4096 wbytes=0\n",
                _ => "",
            };
            text.to_owned()
        });
        v1.add_network(DEVICES);
        v2.add_network(DEVICES);
        assert_eq!((v1, v2), (expected(), expected()));
    }
}
