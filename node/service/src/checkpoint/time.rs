//! The time in a checkpoint, and the uptime of the machine by which the next process advances it.

use peat_node_core::wall_clock::ClockCheckpoint;
use sha2::{Digest as _, Sha256};
use std::num::NonZeroU32;
use std::time::Duration;

/// Begins the second line, and names its format. It has no number by itself, which earlier releases would read.
const PREFIX: &str = "time v1 ";

/// Begins a third line, which earlier releases ignore. It is there only if the clock has a lead.
const LEAD_PREFIX: &str = "lead v1 ";

/// Uptime of the machine. Setting the clock does not change it, and it includes sleep.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct MachineUptime {
    pub(super) boot_id: String,
    pub(super) uptime: Duration,
}

impl MachineUptime {
    #[cfg(target_os = "macos")]
    pub(super) fn now() -> Option<Self> {
        use nix::time::{ClockId, clock_gettime};
        static BOOT_ID: std::sync::LazyLock<Option<String>> = std::sync::LazyLock::new(|| {
            let sysctl = std::process::Command::new("/usr/sbin/sysctl").args(["-n", "kern.bootsessionuuid"]).output();
            Some(String::from_utf8(sysctl.ok()?.stdout).ok()?.split_whitespace().next()?.to_owned())
        });
        Some(Self { boot_id: BOOT_ID.clone()?, uptime: clock_gettime(ClockId::CLOCK_MONOTONIC).ok()?.into() })
    }

    #[cfg(target_os = "linux")]
    pub(super) fn now() -> Option<Self> {
        let boot_id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?.trim().to_owned();
        let uptime = std::fs::read_to_string("/proc/uptime").ok()?;
        let seconds: f64 = uptime.split(' ').next()?.parse().ok()?;
        Some(Self { boot_id, uptime: Duration::try_from_secs_f64(seconds).ok()? })
    }
}

/// A number that is equal in all processes on this kernel, and so for all that read the same clock.
pub fn machine() -> Option<NonZeroU32> {
    NonZeroU32::new(hash(&MachineUptime::now()?.boot_id))
}

/// The lines of the file behind the first. Their checksums also cover the `uptime` of that one.
pub(super) fn lines(clock: &ClockCheckpoint, uptime: Duration) -> String {
    let mut lines = line(PREFIX, &clock.to_string(), uptime);
    if let Some(lead) = clock.lead {
        lines += &line(LEAD_PREFIX, &lead.as_millis().to_string(), uptime);
    }
    lines
}

fn line(prefix: &str, value: &str, uptime: Duration) -> String {
    format!("{prefix}{} {value}\n", checksum(value, uptime))
}

/// The value of a line with this prefix, if that is intact.
fn value_of<'a>(line: &'a str, prefix: &str, uptime: Duration) -> Option<&'a str> {
    let (sum, value) = line.strip_prefix(prefix)?.split_once(' ')?;
    (sum == checksum(value, uptime)).then_some(value)
}

/// The time in the file's `text`, advanced to `now`. The default if it is damaged.
pub(super) fn read(text: &str, now: &MachineUptime) -> Option<ClockCheckpoint> {
    let is_of_earlier_release = text.lines().count() == 1;
    let clock = parse(text, now);
    if is_of_earlier_release { clock } else { Some(clock.unwrap_or_default()) }
}

fn parse(text: &str, now: &MachineUptime) -> Option<ClockCheckpoint> {
    let mut lines = text.lines();
    let mut fields = lines.next()?.split(' ');
    let reached = Duration::from_millis(fields.next()?.parse().ok()?);
    let is_same_boot = fields.next()? == now.boot_id;
    let uptime = Duration::from_millis(fields.next()?.parse().ok()?);
    let mut clock = match lines.next() {
        Some(line) => ClockCheckpoint::parse(value_of(line, PREFIX, uptime)?)?,
        // Earlier releases wrote the time of their last work, which may be long before a reboot.
        None if is_same_boot => ClockCheckpoint::at(reached),
        None => return None,
    };
    let lead = lines.next().and_then(|line| value_of(line, LEAD_PREFIX, uptime)?.parse().ok());
    clock.lead = lead.map(Duration::from_millis);
    // The uptime can be less than before: in a container, it may be the container's.
    match now.uptime.checked_sub(uptime) {
        Some(passed) if is_same_boot => {
            clock.advance(passed);
            Some(clock)
        }
        Some(_) | None => Some(clock.after_reboot()),
    }
}

fn checksum(value: &str, uptime: Duration) -> String {
    format!("{:08x}", hash(&format!("{} {value}", uptime.as_millis())))
}

fn hash(text: &str) -> u32 {
    let digest = Sha256::digest(text);
    u32::from_be_bytes([digest[0], digest[1], digest[2], digest[3]])
}

#[cfg(test)]
mod tests {
    use super::*;

    const EARLIER_RELEASE: &str = "1800000000123 b1 60000 - 1800000000\n";

    fn at(boot: &str, seconds: u64) -> MachineUptime {
        MachineUptime { boot_id: boot.to_owned(), uptime: Duration::from_secs(seconds) }
    }

    fn after(seconds: u64) -> ClockCheckpoint {
        ClockCheckpoint::at(Duration::from_millis(1_800_000_000_123) + Duration::from_secs(seconds))
    }

    fn text() -> String {
        format!("{EARLIER_RELEASE}{}", lines(&after(0), Duration::from_secs(60)))
    }

    #[test]
    fn time_advances_with_the_uptime_until_a_reboot() {
        for text in [&text(), EARLIER_RELEASE] {
            assert_eq!(read(text, &at("b1", 70)), Some(after(10)));
        }
        for rebooted in [at("b2", 70), at("b1", 59)] {
            assert_eq!(read(&text(), &rebooted), Some(after(0).after_reboot()), "{rebooted:?}");
        }
        assert_eq!(read(EARLIER_RELEASE, &at("b2", 70)), None);
        assert_eq!(read("", &at("b1", 70)), Some(ClockCheckpoint::default()));
        for wrong in ["yesterday", "1700000000123", "1700000000123 b1", "1700000000123 b1 -1"] {
            assert_eq!(read(wrong, &at("b1", 70)), None, "{wrong}");
        }
        assert!(MachineUptime::now().is_some_and(|now| !now.boot_id.is_empty() && !now.uptime.is_zero()));
    }

    #[test]
    fn lead_outlasts_a_reboot_and_leaves_the_other_lines_as_they_were() {
        let mut clock = after(0);
        clock.lead = Some(Duration::from_secs(8 * 3600));
        let with_lead = format!("{EARLIER_RELEASE}{}", lines(&clock, Duration::from_secs(60)));
        assert!(with_lead.starts_with(&text()));
        assert_eq!(read(&with_lead, &at("b2", 70)), Some(clock.after_reboot()));
        let damaged = with_lead.replace("28800000", "28900000");
        assert_eq!(read(&damaged, &at("b2", 70)), Some(after(0).after_reboot()));
    }

    #[test]
    fn no_flipped_bit_gives_another_time() {
        let harmless = [None, Some(ClockCheckpoint::default()), Some(after(10)), Some(after(0).after_reboot())];
        for bit in 0..text().len() * 8 {
            let mut bytes = text().into_bytes();
            bytes[bit / 8] ^= 1 << (bit % 8);
            let damaged = String::from_utf8_lossy(&bytes);
            assert!(harmless.contains(&read(&damaged, &at("b1", 70))), "{damaged}");
        }
    }
}
