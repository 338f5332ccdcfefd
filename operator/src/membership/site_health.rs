//! The health that a site reports, as its PeatPeer shows it.

use peat_cli::output::printable;
use peat_crds::peer::site::{Pressure, SiteError, SiteHealth, SiteUnsent};
use peat_operator_core::federation::time;
use peat_proto::membership::{self as wire, DiskPressure, MemoryPressure};

use super::federation::to_report;

/// A hub has seven gateways with eight addresses each.
const MAX_ADDRESSES: usize = 56;

const MAX_ERRORS: usize = 3;
const MAX_ERROR_CHARS: usize = 160;

/// A site is not trusted, and its text reaches terminals.
pub(super) fn parse(report: wire::SiteHealth) -> SiteHealth {
    let unsent = report.not_at_hub.map(to_report).filter(|writes| writes.documents > 0);
    SiteHealth {
        version: if is_plain(&report.version, 64) { report.version.clone() } else { "unknown".to_owned() },
        unsent: unsent.map(|writes| SiteUnsent {
            documents: writes.documents.try_into().unwrap_or(i64::MAX),
            oldest: writes.oldest.map(time),
            reason: writes.reason.to_owned(),
        }),
        disk: match report.disk() {
            DiskPressure::Unspecified => Pressure::Normal,
            DiskPressure::NearlyFull => Pressure::NearlyFull,
            DiskPressure::Full | DiskPressure::Exhausted => Pressure::Full,
        },
        memory: match report.memory() {
            MemoryPressure::Unspecified => Pressure::Normal,
            MemoryPressure::NearlyFull => Pressure::NearlyFull,
            MemoryPressure::Oversized | MemoryPressure::Full => Pressure::Full,
        },
        damaged: report.damaged,
        document_format: i32::try_from(report.document_format).ok().filter(|format| *format > 0),
        reached_addresses: plain_addresses(&report.reached_addresses),
        silent_addresses: plain_addresses(&report.silent_addresses),
        last_errors: report.last_errors.iter().take(MAX_ERRORS).map(parse_error).collect(),
    }
}

/// The addresses of a report that are safe to store and print: plain text, of bounded length and number.
fn plain_addresses(all: &[String]) -> Vec<String> {
    all.iter().filter(|it| is_plain(it, 262)).take(MAX_ADDRESSES).cloned().collect()
}

fn parse_error(error: &wire::LoggedError) -> SiteError {
    SiteError { time: time(error.time), message: printable(&error.message).chars().take(MAX_ERROR_CHARS).collect() }
}

fn is_plain(text: &str, longest: usize) -> bool {
    text.len() <= longest && text.bytes().all(|byte| byte.is_ascii_graphic())
}
