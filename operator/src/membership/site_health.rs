//! Writes the health that sites report into their PeatPeers.

use std::collections::{BTreeMap, BTreeSet};

use peat_cli::output::printable;
use peat_crds::peer::PeatPeerStatus;
use peat_crds::peer::site::{Pressure, SiteError, SiteHealth, SiteUnsent};
use peat_operator_core::federation::{health, time};
use peat_operator_core::mesh::ValidatedMesh;
use peat_proto::membership::{self as wire, DiskPressure, MemoryPressure};

use super::context::Context;
use super::federation::{to_report, write_sites};

const MANAGER: &str = "peat-operator-health";

/// A hub has seven gateways with eight addresses each.
const MAX_ADDRESSES: usize = 56;

const MAX_ERRORS: usize = 3;
const MAX_ERROR_CHARS: usize = 160;

/// `seen`: the sites whose reports this stream has had.
pub(super) async fn write(
    context: &Context,
    mesh: &ValidatedMesh,
    reports: wire::SiteReports,
    seen: &mut BTreeSet<String>,
) {
    let mut reports: BTreeMap<String, wire::SiteHealth> =
        reports.sites.into_iter().filter_map(|report| Some((report.name, report.health?))).collect();
    let mut statuses = Vec::new();
    for peer in context.caches.sites(&mesh.key).into_iter().filter(|peer| peer.namespace == mesh.key.namespace) {
        let Some(report) = reports.remove(&peer.name) else { continue };
        // The gateway sends an empty one for a site whose release reports nothing.
        let new = (report != wire::SiteHealth::default()).then(|| parse(report));
        // After a restart, most reports are known. Later ones are changes, and the cache may be behind an earlier one.
        let is_first = seen.insert(peer.name.clone());
        if (is_first || new.is_none()) && health::reported(&peer.object) == new.as_ref() {
            continue;
        }
        statuses.push((peer, PeatPeerStatus { health: new, ..PeatPeerStatus::default() }));
    }
    write_sites(context, statuses, MANAGER).await;
}

/// A site is not trusted, and its text reaches terminals.
fn parse(report: wire::SiteHealth) -> SiteHealth {
    let addresses = |all: &[String]| all.iter().filter(|it| is_plain(it, 262)).take(MAX_ADDRESSES).cloned().collect();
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
        reached_addresses: addresses(&report.reached_addresses),
        silent_addresses: addresses(&report.silent_addresses),
        last_errors: report.last_errors.iter().take(MAX_ERRORS).map(parse_error).collect(),
    }
}

fn parse_error(error: &wire::LoggedError) -> SiteError {
    SiteError { time: time(error.time), message: printable(&error.message).chars().take(MAX_ERROR_CHARS).collect() }
}

fn is_plain(text: &str, longest: usize) -> bool {
    text.len() <= longest && text.bytes().all(|byte| byte.is_ascii_graphic())
}
