//! What libvirt reports about domains: states, usage and addresses.

use crate::runtime::Usage;
use peat_agent_core::instance::InstanceState;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use tokio::time::Instant;
use uuid::Uuid;

const RUNNING: [&str; 11] = [
    "unknown",
    "booted",
    "migrated",
    "restored",
    "from-snapshot",
    "unpaused",
    "migration-canceled",
    "save-canceled",
    "wakeup",
    "crashed",
    "postcopy",
];

const PAUSED: [&str; 14] = [
    "unknown",
    "user",
    "migration",
    "save",
    "dump",
    IO_ERROR,
    "watchdog",
    "from-snapshot",
    "shutting-down",
    "snapshot",
    "crashed",
    STARTING_UP,
    "postcopy",
    "postcopy-failed",
];
pub(super) const IO_ERROR: &str = "io-error";
const STARTING_UP: &str = "starting-up";

const SHUT_OFF: [&str; 9] =
    ["unknown", "shutdown", "destroyed", "crashed", "migrated", "saved", "failed", "from-snapshot", "daemon"];

/// A domain between its start and its end, or while it is shut off.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Run {
    pub(super) uuid: Uuid,
    /// libvirt gives each start another number.
    pub(super) number: Option<u32>,
}

/// The statistics of one domain.
#[derive(Debug)]
pub(super) struct Statistics {
    pub(super) run: Run,
    pub(super) name: String,
    /// By the names of `virsh domstats`.
    values: BTreeMap<String, String>,
}

impl Statistics {
    /// Reads the output of `list --all --uuid --id --name; domstats`.
    pub(super) fn read(output: &str) -> Vec<Self> {
        let mut runs: BTreeMap<&str, Run> = BTreeMap::new();
        let mut domains: Vec<Self> = Vec::new();
        for line in output.lines() {
            if let Some(name) = line.strip_prefix("Domain: '").and_then(|rest| rest.strip_suffix('\'')) {
                let run = runs.get(name).cloned().unwrap_or(Run { uuid: Uuid::nil(), number: None });
                domains.push(Self { run, name: name.to_owned(), values: BTreeMap::new() });
            } else if let Some((key, value)) = line.strip_prefix("  ").and_then(|line| line.split_once('=')) {
                if let Some(domain) = domains.last_mut() {
                    domain.values.insert(key.to_owned(), value.to_owned());
                }
            } else if let [uuid, number, name] = *line.splitn(3, ' ').collect::<Vec<_>>()
                && let Ok(uuid) = uuid.parse()
            {
                runs.insert(name, Run { uuid, number: number.parse().ok() });
            }
        }
        // The others were created between the two commands.
        domains.retain(|domain| !domain.run.uuid.is_nil());
        domains
    }

    fn number(&self, key: &str) -> i64 {
        self.values.get(key).and_then(|value| value.parse().ok()).unwrap_or_default()
    }

    /// The sum over all devices of a kind.
    fn sum(&self, kind: &str, counter: &str) -> i64 {
        let keys = self.values.keys().filter(|key| key.starts_with(kind) && key.ends_with(counter));
        keys.map(|key| self.number(key)).sum()
    }

    /// Whether there is a process for it.
    pub(super) fn is_active(&self) -> bool {
        !matches!(self.instance_state(), InstanceState::Exited { .. })
    }

    /// The name of the state.
    pub(super) fn state(&self) -> &'static str {
        match self.number("state.state") {
            1 => "running",
            2 => "blocked",
            3 => "paused",
            4 => "shutdown",
            5 => "shutoff",
            6 => "crashed",
            7 => "pmsuspended",
            _ => "nostate",
        }
    }

    /// Why it has this state.
    pub(super) fn reason(&self) -> &'static str {
        let reasons: &[&str] = match self.state() {
            "running" => &RUNNING,
            "paused" => &PAUSED,
            "shutoff" => &SHUT_OFF,
            _ => &[],
        };
        usize::try_from(self.number("state.reason")).ok().and_then(|index| reasons.get(index)).unwrap_or(&"unknown")
    }

    pub(super) fn instance_state(&self) -> InstanceState {
        match (self.state(), self.reason()) {
            ("running" | "blocked" | "shutdown", _) => InstanceState::Running,
            ("paused", STARTING_UP) => InstanceState::Starting,
            ("paused" | "pmsuspended", _) => InstanceState::Paused,
            (state, reason) => {
                let has_failed = state == "crashed" || matches!(reason, "crashed" | "failed" | "daemon");
                InstanceState::Exited { code: has_failed.into(), reason: reason.to_owned(), restarts: 0 }
            }
        }
    }

    /// Processor time since the start.
    pub(super) fn processor_nanos(&self) -> i64 {
        self.number("cpu.time")
    }

    /// Usage without the processor.
    pub(super) fn usage(&self) -> Usage {
        Usage {
            cpu_percent: 0.0,
            memory_bytes: self.number("balloon.rss") * 1024,
            disk_read_bytes: self.sum("block.", ".rd.bytes"),
            disk_write_bytes: self.sum("block.", ".wr.bytes"),
            net_rx_bytes: self.sum("net.", ".rx.bytes"),
            net_tx_bytes: self.sum("net.", ".tx.bytes"),
        }
    }
}

/// The processor time that a domain has used until some moment.
#[derive(Debug)]
pub(super) struct ProcessorTime {
    pub(super) read_at: Instant,
    pub(super) nanos: i64,
}

impl ProcessorTime {
    /// Percent of one processor. A domain that has restarted since then counts from its start.
    pub(super) fn percent_since(&self, before: &Self) -> f64 {
        let used = if self.nanos < before.nanos { self.nanos } else { self.nanos - before.nanos };
        let elapsed = self.read_at.duration_since(before.read_at).as_secs_f64();
        if elapsed > 0.0 { used as f64 / 1e7 / elapsed } else { 0.0 }
    }
}

/// Reads the output of `domifaddr`: addresses by MAC address.
pub(super) fn addresses(output: &str) -> BTreeMap<String, BTreeSet<IpAddr>> {
    let mut addresses: BTreeMap<String, BTreeSet<IpAddr>> = BTreeMap::new();
    for line in output.lines() {
        let mut words = line.split_whitespace().skip(1);
        let (Some(mac), Some(address)) = (words.next(), words.nth(1)) else { continue };
        if let Some(address) = address.split('/').next().and_then(|address| address.parse().ok()) {
            addresses.entry(mac.to_owned()).or_default().insert(address);
        }
    }
    addresses
}

#[cfg(test)]
mod tests {
    use super::*;

    const OUTPUT: &str = "\
0a2d0904-1a21-4d85-b66c-cff4f7cbd2c2 13 web
11111111-2222-5333-8444-555555555555 - it's a name

Domain: 'web'
  state.state=1
  state.reason=1
  cpu.time=1857757000
  balloon.rss=161740
  net.count=2
  net.0.rx.bytes=90
  net.1.rx.bytes=10
  net.1.tx.bytes=7
  block.0.path=/disk=1
  block.0.rd.bytes=512

Domain: 'new'
  state.state=1

Domain: 'it's a name'
  state.state=5
  state.reason=3
";

    #[test]
    fn domains_are_read_from_both_commands() {
        let domains = Statistics::read(OUTPUT);
        let names: Vec<_> = domains.iter().map(|domain| domain.name.as_str()).collect();
        assert_eq!(names, ["web", "it's a name"]);
        assert_eq!(domains.iter().map(|domain| domain.run.number).collect::<Vec<_>>(), [Some(13), None]);
        let [web, other] = domains.as_slice() else { panic!() };
        assert_eq!((web.state(), web.instance_state(), web.is_active()), ("running", InstanceState::Running, true));
        assert_eq!(web.processor_nanos(), 1_857_757_000);
        let usage = web.usage();
        assert_eq!((usage.memory_bytes, usage.disk_read_bytes), (161_740 * 1024, 512));
        assert_eq!((usage.net_rx_bytes, usage.net_tx_bytes), (100, 7));
        let crashed = InstanceState::Exited { code: 1, reason: "crashed".to_owned(), restarts: 0 };
        assert_eq!((other.state(), other.instance_state(), other.is_active()), ("shutoff", crashed, false));
    }

    #[test]
    fn processor_time_counts_between_two_looks() {
        let read_at = Instant::now();
        let before = ProcessorTime { read_at, nanos: 5_000_000_000 };
        for (nanos, percent) in [(6_000_000_000, 50.0), (1_000_000_000, 50.0), (5_000_000_000, 0.0)] {
            let time = ProcessorTime { read_at: read_at + std::time::Duration::from_secs(2), nanos };
            assert_eq!(time.percent_since(&before), percent);
        }
        assert_eq!(before.percent_since(&before), 0.0);
    }

    #[test]
    fn addresses_are_read_by_mac_address() {
        let output = "\
 vnet0      52:54:00:56:71:4a    ipv6         fd00::2/64
 -          -                    ipv4         192.168.122.10/24
 vnet0      52:54:00:56:71:4a    ipv4         192.168.122.10/0
";
        let read = addresses(output);
        let read: Vec<_> = read["52:54:00:56:71:4a"].iter().map(IpAddr::to_string).collect();
        assert_eq!(read, ["192.168.122.10", "fd00::2"]);
    }
}
