//! Samples of a process's resources, and whether they grow.
//!
//! The growth of a resource is the slope of a line through the samples after the warm-up (least squares), times the
//! duration of the run.

use super::super::pair::{memory, size};
use peat_test_kit::node::Node;
use std::fmt;
use std::time::Duration;

/// Resources, with their greatest growth beyond a tenth of the mean. The store replaces its journal whenever that
/// reaches 64 MiB, so in a run of minutes disk usage may seem to grow by as much.
const RESOURCES: [(&str, f64); 3] = [("memory, MiB", 24.0), ("disk, MiB", 72.0), ("open files", 8.0)];

/// The part of a run after which caches are full and the number of files is stable.
const WARM_UP: f64 = 1.0 / 3.0;

/// Resources at one moment.
#[derive(Debug, Clone, Copy)]
pub struct Sample {
    at: Duration,
    /// In the order of [`RESOURCES`].
    values: [f64; 3],
}

impl Sample {
    /// None if the process is not running.
    pub fn of(node: &Node, at: Duration) -> Option<Self> {
        let open_files = std::fs::read_dir(format!("/proc/{}/fd", node.pid())).ok()?.count();
        let (resident, _) = memory(node);
        Some(Self {
            at,
            values: [resident as f64 / 1024.0, size(&node.data()) as f64 / f64::from(1 << 20), open_files as f64],
        })
    }
}

impl fmt::Display for Sample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [memory, disk, open_files] = self.values;
        write!(f, "memory {memory:.1} MiB, disk {disk:.1} MiB, {open_files} open files")
    }
}

/// Samples of one process, in order.
#[derive(Debug, Default)]
pub struct Series(Vec<Sample>);

/// The growth of one resource.
#[derive(Debug)]
pub struct Verdict {
    resource: String,
    mean: f64,
    growth: f64,
    bound: f64,
}

impl Series {
    pub fn push(&mut self, sample: Sample) {
        self.0.push(sample);
    }

    pub fn verdicts(&self, name: &str) -> Vec<Verdict> {
        let end = self.0.last().map_or(0.0, |sample| sample.at.as_secs_f64());
        let warm = self.0.iter().filter(|sample| sample.at.as_secs_f64() >= end * WARM_UP);
        let warm: Vec<_> = warm.collect();
        assert!(warm.len() >= 8, "too few samples for a verdict: {}", warm.len());
        let verdict = |(index, (resource, margin)): (usize, &(&str, f64))| {
            let points = warm.iter().map(|sample| (sample.at.as_secs_f64(), sample.values[index]));
            let (mean, slope) = line(points.collect());
            Verdict { resource: format!("{name}, {resource}"), mean, growth: slope * end, bound: margin + mean / 10.0 }
        };
        RESOURCES.iter().enumerate().map(verdict).collect()
    }
}

/// Mean and slope of the line through the points (least squares).
fn line(points: Vec<(f64, f64)>) -> (f64, f64) {
    let count = points.len() as f64;
    let mean = |of: fn(&(f64, f64)) -> f64| points.iter().map(of).sum::<f64>() / count;
    let (x, y) = (mean(|point| point.0), mean(|point| point.1));
    let above: f64 = points.iter().map(|point| (point.0 - x) * (point.1 - y)).sum();
    let below: f64 = points.iter().map(|point| (point.0 - x).powi(2)).sum();
    (y, above / below)
}

impl Verdict {
    pub fn is_flat(&self) -> bool {
        self.growth <= self.bound
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { resource, mean, growth, bound } = self;
        let flat = if self.is_flat() { "flat" } else { "GROWS" };
        write!(f, "{resource}: mean {mean:.1}, growth over the run {growth:+.1}, bound {bound:.1}: {flat}")
    }
}

#[test]
fn steady_growth_is_distinguished_from_fluctuation() {
    let values = |memory: fn(u64) -> f64| {
        let sample = |s: u64| Sample { at: Duration::from_secs(s), values: [memory(s), 100.0, 20.0] };
        let verdicts = Series((0..120).map(sample).collect()).verdicts("node");
        (verdicts[0].is_flat(), verdicts[1].is_flat() && verdicts[2].is_flat())
    };
    assert_eq!(values(|s| if s < 30 { s as f64 } else { 30.0 + (s % 7) as f64 }), (true, true));
    assert_eq!(values(|s| 30.0 + s as f64 / 2.0), (false, true));
}
