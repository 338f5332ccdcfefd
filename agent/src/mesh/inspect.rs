//! The answers to `order inspect` and `order logs`: what a person would look at on the machine.

use crate::clock::now;
use crate::machine::{Disk, Memory};
use crate::manager::Manager;
use crate::runtime::{LogOptions, end_of};
use peat_agent_core::failure::{Cause, Failure};
use peat_agent_core::id::WorkloadId;
use peat_agent_core::record::FailedRevision;
use peat_cli::output::size;

const MAX_LINES: u32 = 10_000;

/// How many of the agent's last warnings an answer has.
const MAX_WARNINGS: usize = 20;

/// An answer about all workloads limits the lines of each failed revision, and the number of those revisions.
const SHORT_TAIL: u32 = 10;
const MAX_FAILURES: usize = 3;

fn missing(id: &WorkloadId) -> Failure {
    Failure::new(Cause::Internal, format!("there is no workload {id}"))
}

/// The last lines of a workload, and those of the update that has failed, if the previous revision runs in its place.
pub(super) async fn logs(manager: &Manager, id: &WorkloadId, lines: u32) -> Result<Vec<u8>, Failure> {
    let options = LogOptions { tail: Some(lines.clamp(1, MAX_LINES)), ..LogOptions::default() };
    let mut output = end_of(manager.logs(id, options).await?.ok_or_else(|| missing(id))?).await?;
    let record = manager.records().into_iter().find(|record| record.id == *id && record.is_rolled_back());
    if let Some(failed) =
        record.as_ref().and_then(|it| it.failed.as_ref().filter(|failed| failed.revision == it.intent.revision))
    {
        output.extend(output.last().filter(|byte| **byte != b'\n').map(|_| b'\n'));
        output.extend(describe(id, failed, lines).bytes());
    }
    Ok(output)
}

/// The state of the machine, and of one workload or all.
pub(super) fn report(manager: &Manager, only: Option<&WorkloadId>, lines: u32) -> Result<Vec<u8>, Failure> {
    let mut records = manager.records();
    records.retain(|record| only.is_none_or(|id| record.id == *id));
    if records.is_empty()
        && let Some(id) = only
    {
        return Err(missing(id));
    }
    let mut text = format!("version: {}\n", env!("CARGO_PKG_VERSION"));
    if let Some(Disk { used, total }) = Disk::of(manager.folder()) {
        let note = if manager.is_short_of_space() { ", too little for new revisions" } else { "" };
        text += &format!("disk: {} free of {}{note}\n", size(total - used), size(total));
    }
    if let Some(Memory { total, available: Some(available) }) = Memory::read() {
        text += &format!("memory: {} available of {}\n", size(available), size(total));
    }
    for (kind, health) in manager.runtimes() {
        text +=
            &format!("runtime {kind}: {}\n", health.map_or_else(|failure| failure.message, |()| "healthy".to_owned()));
    }
    for status in records.iter().filter_map(|record| manager.status(&record.id)) {
        let reason = status.metadata.get("reason").map_or("", String::as_str);
        text += &format!("workload {}: {reason}, revision {:?}: {}\n", status.id, status.revision_id, status.message);
        if only.is_some() {
            let details = std::collections::BTreeMap::from_iter(&status.metadata);
            text.extend(details.into_iter().map(|(key, value)| format!("  {key}: {value}\n")));
        }
    }
    let mut failures: Vec<_> = records.iter().filter_map(|it| Some((&it.id, it.failed.as_deref()?))).collect();
    failures.sort_by_key(|(_, failed)| std::cmp::Reverse(failed.at));
    for (id, failed) in failures.into_iter().take(MAX_FAILURES) {
        text += &describe(id, failed, if only.is_some() { lines } else { SHORT_TAIL });
    }
    let log = peat_cli::recent::lines();
    let is_warning = |line: &&str| matches!(line.split(' ').nth(1), Some("WARN" | "ERROR"));
    let warnings: Vec<_> = log.lines().filter(is_warning).collect();
    text +=
        if warnings.is_empty() { "[no recent warnings of the agent]\n" } else { "[the last warnings of the agent:]\n" };
    text.extend(warnings[warnings.len().saturating_sub(MAX_WARNINGS)..].iter().map(|line| format!("{line}\n")));
    Ok(text.into())
}

fn describe(id: &WorkloadId, FailedRevision { revision, at, message, output }: &FailedRevision, lines: u32) -> String {
    let minutes = now().0.saturating_sub(at.0) / 60_000;
    let skipped = output.lines().count().saturating_sub(lines as usize);
    let output: String = output.lines().skip(skipped).map(|line| format!("{line}\n")).collect();
    format!("[revision {revision} of {id} failed {minutes} min ago: {message}]\n{output}")
}
