//! The report: figures in the order of measurement, as a Markdown table or JSON.
//!
//! Each line also goes to standard error at once, so that an interrupted run has shown its results.

use super::versions::versions;
use super::{Figure, Group, Sizes};
use anyhow::Result;
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt;

/// A measurement that was left out or failed.
#[derive(Debug, Clone, Serialize)]
pub struct LeftOut {
    /// Its group.
    pub group: Group,
    /// The measurement.
    pub what: String,
    /// The reason.
    pub reason: String,
}

/// The machine that was measured.
#[derive(Debug, Clone, Serialize)]
pub struct Machine {
    /// Cores available to this process.
    pub cores: usize,
    /// Model of the processor, if Linux reports it.
    pub processor: String,
    /// Version of the kernel.
    pub kernel: String,
    /// Load average of the minute before the run. Far above 0, other processes disturbed it.
    pub load_before: f64,
}

impl Machine {
    /// Describes the current machine.
    pub fn current() -> Result<Self> {
        let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
        let model = read("/proc/cpuinfo").lines().find_map(|line| {
            let (key, value) = line.split_once(':')?;
            (key.trim() == "model name").then(|| value.trim().to_owned())
        });
        Ok(Self {
            cores: std::thread::available_parallelism()?.get(),
            processor: model.unwrap_or_default(),
            kernel: read("/proc/sys/kernel/osrelease").trim().to_owned(),
            load_before: read("/proc/loadavg").split(' ').next().and_then(|load| load.parse().ok()).unwrap_or(0.0),
        })
    }
}

/// The results of a run.
#[derive(Debug, Clone, Serialize)]
pub struct Report {
    machine: Machine,
    /// Versions of the peers.
    versions: BTreeMap<&'static str, &'static str>,
    sizes: Sizes,
    figures: Vec<Line>,
    /// Measurements left out because of the machine or the flags.
    left_out: Vec<LeftOut>,
    /// Failed measurements.
    pub failed: Vec<LeftOut>,
    #[serde(skip)]
    group: Group,
}

/// A figure with its group.
#[derive(Debug, Clone, Serialize)]
struct Line {
    group: Group,
    #[serde(flatten)]
    figure: Figure,
}

impl Report {
    /// An empty report.
    pub fn new(machine: Machine, sizes: Sizes) -> Self {
        Self {
            machine,
            versions: versions(),
            sizes,
            figures: Vec::new(),
            left_out: Vec::new(),
            failed: Vec::new(),
            group: Group::Start,
        }
    }

    /// Sets the group of the following entries.
    pub(super) fn start_group(&mut self, group: Group) {
        self.group = group;
    }

    /// Adds a figure.
    pub(super) fn add(&mut self, figure: Figure) {
        eprintln!("      {figure}");
        self.figures.push(Line { group: self.group, figure });
    }

    /// Reports a measurement that is left out.
    pub(super) fn leave_out(&mut self, what: &str, reason: impl Into<String>) {
        let left = LeftOut { group: self.group, what: what.to_owned(), reason: reason.into() };
        eprintln!("      {} left out: {}", left.what, left.reason);
        self.left_out.push(left);
    }

    /// Reports a failure of the current group.
    pub(super) fn fail(&mut self, reason: String) {
        eprintln!("      failed: {reason}");
        self.failed.push(LeftOut { group: self.group, what: self.group.to_string(), reason });
    }
}

/// The table, as Markdown.
impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Machine { cores, processor, kernel, load_before } = &self.machine;
        writeln!(f, "{cores} cores ({processor}), Linux {kernel}, load before the run {load_before:.1}.")?;
        let versions: Vec<String> = self.versions.iter().map(|(name, version)| format!("{name} {version}")).collect();
        writeln!(f, "Others are {}.\n", versions.join(", "))?;
        writeln!(f, "| work | figure | against | ratio | budget | within budget |\n|---|---|---|---|---|---|")?;
        self.figures.iter().try_for_each(|line| writeln!(f, "{}", line.figure))?;
        for (list, how) in [(&self.left_out, "left out"), (&self.failed, "failed")] {
            for LeftOut { group: _, what, reason } in list {
                writeln!(f, "| {what} | {how}: {} | | | | |", reason.replace('\n', " "))?;
            }
        }
        let judged = self.figures.iter().filter_map(|line| line.figure.budget.as_ref());
        let (met, all) = judged.fold((0, 0), |(met, all), budget| (met + usize::from(budget.met), all + 1));
        write!(f, "\n{met} of {all} budgets kept.")
    }
}
