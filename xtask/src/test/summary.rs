//! The summary of a test run. Its last line is `N passed, N failed`.

use std::{
    cmp::Reverse,
    fmt,
    io::{self, Write as _},
    path::PathBuf,
    time::Duration,
};

use super::{results::Results, stage::Stage};

/// How many of the slowest tests are named.
const SLOWEST: usize = 10;

/// The results of one stage.
#[derive(Debug)]
pub(crate) struct Report {
    pub(crate) stage: Stage,
    pub(crate) duration: Duration,
    pub(crate) results: Results,
    pub(crate) log: PathBuf,
}

impl Report {
    /// A row of the summary's table.
    pub(crate) fn line(&self) -> String {
        let Results { passed, failed, skipped, cpu, .. } = &self.results;
        let result = match (*passed, failed.len()) {
            (0, 0) if !skipped.is_empty() => return format!("{:<14} skipped", self.stage),
            (_, 0) => "ok",
            _ => "FAILED",
        };
        let seconds = self.duration.as_secs_f64();
        let cpu_minutes = cpu.as_secs_f64() / 60.0;
        format!("{:<14} {result:<7} {passed:>5}  {seconds:>7.1} s  {cpu_minutes:>5.1} min", self.stage)
    }
}

/// The reports of all stages, printed as one page.
#[derive(Debug)]
pub(crate) struct Summary(pub(crate) Vec<Report>);

impl Summary {
    /// Whether no test ran or was skipped.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.iter().all(|report| report.results == Results::default())
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.0.iter().any(|report| !report.results.failed.is_empty())
    }

    pub(crate) fn print(&self) -> io::Result<()> {
        io::stderr().flush()?;
        let mut out = io::stdout().lock();
        write!(out, "{self}")?;
        out.flush()
    }

    fn write_failures(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for report in &self.0 {
            for failure in report.results.failed.iter().filter(|failure| !failure.output.is_empty()) {
                writeln!(f, "\n----- {}, from {} -----\n{}", failure.name, report.log.display(), failure.output)?;
            }
        }
        Ok(())
    }

    fn write_slowest(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut costs = Vec::new();
        for report in &self.0 {
            for (name, cost) in &report.results.costs {
                // The time of a test in the background shows only how busy the others were.
                let rank = if report.stage.is_background() { cost.cpu } else { cost.elapsed };
                costs.push((Reverse(rank), name, cost));
            }
        }
        costs.sort_by_key(|(rank, ..)| *rank);
        if !costs.is_empty() {
            writeln!(f, "\n   time      cpu  slowest tests (times.tsv beside the logs has all)")?;
        }
        for (_, name, cost) in costs.iter().take(SLOWEST) {
            writeln!(f, "{:>5.0} s {:>6.0} s  {name}", cost.elapsed.as_secs_f64(), cost.cpu.as_secs_f64())?;
        }
        Ok(())
    }

    /// Writes a titled list of `names` over all stages, or nothing if there are none.
    fn write_list(&self, f: &mut fmt::Formatter<'_>, title: &str, names: fn(&Results) -> Vec<String>) -> fmt::Result {
        let mut lines = String::new();
        for report in &self.0 {
            for name in names(&report.results) {
                lines.push_str(&format!("  {}: {name}\n", report.stage));
            }
        }
        if lines.is_empty() { Ok(()) } else { write!(f, "\n{title}:\n{lines}") }
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write_failures(f)?;
        self.write_slowest(f)?;
        writeln!(f, "\nstage          result  tests       time        cpu")?;
        for report in &self.0 {
            writeln!(f, "{}", report.line())?;
        }
        self.write_list(f, "skipped", |results| results.skipped.clone())?;
        self.write_list(f, "run a second time, with the same seed (to be fixed)", |results| results.retried.clone())?;
        self.write_list(f, "failed", |results| results.failed.iter().map(|failure| failure.name.clone()).collect())?;
        let passed: usize = self.0.iter().map(|report| report.results.passed).sum();
        let failed: usize = self.0.iter().map(|report| report.results.failed.len()).sum();
        writeln!(f, "\n{passed} passed, {failed} failed")
    }
}

#[cfg(test)]
mod tests {
    use super::{
        super::{process::Cost, results::Failure},
        *,
    };

    fn summary(results: Vec<Results>) -> String {
        let log = PathBuf::from("nodes.log");
        let report = |results| Report { stage: Stage::Nodes, duration: Duration::ZERO, results, log: log.clone() };
        Summary(results.into_iter().map(report).collect()).to_string()
    }

    #[test]
    fn failure_is_shown_with_its_output_and_the_last_line_is_the_total() {
        let failure = Failure { name: "a: b".to_owned(), output: "it is lost".to_owned() };
        let failed = Results { passed: 2, failed: vec![failure], ..Results::default() };
        let summary = summary(vec![failed, Results { passed: 1, ..Results::default() }]);
        assert!(summary.starts_with("\n----- a: b, from nodes.log -----\nit is lost\n"), "{summary}");
        assert!(summary.ends_with("\nfailed:\n  nodes: a: b\n\n3 passed, 1 failed\n"), "{summary}");
        assert_eq!(summary.matches(" passed, ").count(), 1);
    }

    #[test]
    fn stage_is_shown_with_its_processor_time() {
        let summary = summary(vec![Results { passed: 2, cpu: Duration::from_secs(90), ..Results::default() }]);
        assert!(summary.contains("\nnodes          ok          2      0.0 s    1.5 min\n"), "{summary}");
    }

    #[test]
    fn skipped_and_retried_tests_are_listed() {
        let retried = Results { passed: 2, retried: vec!["a: b".to_owned()], ..Results::default() };
        let summary = summary(vec![Results { skipped: vec!["needs root".to_owned()], ..Results::default() }, retried]);
        assert!(summary.contains("\nnodes          skipped\n"), "{summary}");
        assert!(summary.contains("\nskipped:\n  nodes: needs root\n"), "{summary}");
        assert!(summary.ends_with("with the same seed (to be fixed):\n  nodes: a: b\n\n2 passed, 0 failed\n"));
    }

    #[test]
    fn ten_slowest_tests_are_named_with_their_processor_time() {
        let cost = |seconds| Cost { elapsed: Duration::from_secs(seconds), cpu: Duration::from_secs(1) };
        let costs = (1..=11).map(|seconds| (format!("t{seconds}"), cost(seconds))).collect();
        let summary = summary(vec![Results { costs, ..Results::default() }]);
        assert!(summary.contains("has all)\n   11 s      1 s  t11\n"), "{summary}");
        assert!(summary.contains("  t2\n\nstage"), "{summary}");
    }
}
