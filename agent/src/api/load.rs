//! How much of the machine is in use, measured in the background so that health checks do not wait.

use crate::machine::{Disk, Memory};
use std::fs;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::interval;

const INTERVAL: Duration = Duration::from_secs(5);

/// Use in percent. 0 if it cannot be measured.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Load {
    /// Of all processors, since the previous measurement.
    pub(super) cpu: f64,
    /// Without caches that the kernel can free.
    pub(super) memory: f64,
    /// Of the root file system.
    pub(super) disk: f64,
}

/// Measures until every receiver is dropped.
pub(super) fn measure() -> watch::Receiver<Load> {
    let (load, receiver) = watch::channel(Load::default());
    tokio::spawn(async move {
        let mut ticks = interval(INTERVAL);
        let mut last = Processor::default();
        while !load.is_closed() {
            ticks.tick().await;
            let stat = fs::read_to_string("/proc/stat").unwrap_or_default();
            let processor = Processor::parse(&stat).unwrap_or(last);
            let memory = memory(&fs::read_to_string("/proc/meminfo").unwrap_or_default()).unwrap_or_default();
            let disk = Disk::of("/".as_ref()).map_or(0.0, |disk| percent(disk.used, disk.total));
            load.send_replace(Load { cpu: processor.percent_since(last), memory, disk });
            last = processor;
        }
    });
    receiver
}

/// Time of all processors since the machine started.
#[derive(Debug, Clone, Copy, Default)]
struct Processor {
    total: u64,
    idle: u64,
}

impl Processor {
    /// From the first line of `/proc/stat`: user, nice, system, idle, iowait, irq, softirq, steal. Later columns are
    /// parts of the first two.
    fn parse(stat: &str) -> Option<Self> {
        let times = stat.lines().next()?.strip_prefix("cpu ")?.split_whitespace();
        let times: Vec<u64> = times.take(8).filter_map(|time| time.parse().ok()).collect();
        Some(Self { total: times.iter().sum(), idle: times.get(3)? + times.get(4)? })
    }

    fn percent_since(self, last: Self) -> f64 {
        let total = self.total.saturating_sub(last.total);
        let idle = self.idle.saturating_sub(last.idle);
        percent(total.saturating_sub(idle), total)
    }
}

fn memory(meminfo: &str) -> Option<f64> {
    let Memory { total, available } = Memory::parse(meminfo)?;
    Some(percent(total.saturating_sub(available?), total))
}

fn percent(part: u64, total: u64) -> f64 {
    if total == 0 { 0.0 } else { part as f64 * 100.0 / total as f64 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn processors_that_wait_for_disks_are_idle() {
        let before = Processor::parse("cpu  100 0 100 700 100 0 0 0 50 0\ncpu0 1 1\n").unwrap();
        let after = Processor::parse("cpu  150 0 150 900 200 0 0 0 90 0\n").unwrap();
        assert_eq!(after.percent_since(before), 25.0);
        assert_eq!(after.percent_since(after), 0.0);
    }

    #[test]
    fn memory_of_caches_is_free() {
        let text = "MemTotal:        4000 kB\nMemFree:          100 kB\nMemAvailable:    3000 kB\n";
        assert_eq!(memory(text), Some(25.0));
        assert_eq!(memory("MemTotal: 4000 kB\n"), None);
    }
}
