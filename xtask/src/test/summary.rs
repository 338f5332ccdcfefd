//! The summary of a test run. Its last line is `N passed, N failed`.

use std::{
    fmt,
    io::{self, Write as _},
    path::PathBuf,
    time::Duration,
};

use super::{logs::readable_lines, results::Results, stage::Stage};

/// How many lines of the log of a failed stage are shown.
const LOG_LINES: usize = 60;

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
        let Results { passed, failed, skipped, .. } = &self.results;
        let result = match (*passed, failed.len()) {
            (0, 0) if !skipped.is_empty() => return format!("{:<14} skipped", self.stage),
            (_, 0) => "ok",
            _ => "FAILED",
        };
        format!("{:<14} {result:<7} {passed:>5}  {:>7.1} s", self.stage, self.duration.as_secs_f64())
    }

    /// The last lines of the log.
    fn end_of_log(&self) -> String {
        let log = std::fs::read(&self.log).unwrap_or_default();
        let log = String::from_utf8_lossy(&log);
        let lines: Vec<&str> = readable_lines(&log).collect();
        lines[lines.len().saturating_sub(LOG_LINES)..].join("\n")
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

    /// Writes a titled list of `names` over all stages, or nothing if there are none.
    fn list(&self, f: &mut fmt::Formatter<'_>, title: &str, names: impl Fn(&Results) -> &[String]) -> fmt::Result {
        let lines = self.0.iter().flat_map(|report| names(&report.results).iter().map(move |name| (report, name)));
        let mut lines = lines.peekable();
        if lines.peek().is_some() {
            writeln!(f, "\n{title}:")?;
        }
        lines.try_for_each(|(report, name)| writeln!(f, "  {}: {name}", report.stage))
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for report in self.0.iter().filter(|report| !report.results.failed.is_empty()) {
            writeln!(f, "\n----- end of {} -----\n{}", report.log.display(), report.end_of_log())?;
        }
        writeln!(f, "\nstage          result  tests       time")?;
        self.0.iter().try_for_each(|report| writeln!(f, "{}", report.line()))?;
        self.list(f, "skipped", |results| &results.skipped)?;
        self.list(f, "flaky (failed, then passed alone; to be fixed)", |results| &results.flaky)?;
        self.list(f, "failed", |results| &results.failed)?;
        let count = |count: fn(&Results) -> usize| self.0.iter().map(|report| count(&report.results)).sum::<usize>();
        writeln!(f, "\n{} passed, {} failed", count(|results| results.passed), count(|results| results.failed.len()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summary(results: Vec<Results>) -> String {
        let log = PathBuf::from("no-such-log");
        let report = |results| Report { stage: Stage::Nodes, duration: Duration::ZERO, results, log: log.clone() };
        Summary(results.into_iter().map(report).collect()).to_string()
    }

    #[test]
    fn last_line_is_the_total() {
        let failed = Results { passed: 2, failed: vec!["a: b".to_owned()], ..Results::default() };
        let summary = summary(vec![failed, Results { passed: 1, ..Results::default() }]);
        assert!(summary.ends_with("\nfailed:\n  nodes: a: b\n\n3 passed, 1 failed\n"), "{summary}");
        assert_eq!(summary.matches(" passed, ").count(), 1);
    }

    #[test]
    fn skipped_and_flaky_tests_are_listed() {
        let flaky = Results { passed: 2, flaky: vec!["a: b".to_owned()], ..Results::default() };
        let summary = summary(vec![Results { skipped: vec!["needs root".to_owned()], ..Results::default() }, flaky]);
        assert!(summary.contains("\nnodes          skipped\n"), "{summary}");
        assert!(summary.contains(
            "\nskipped:\n  nodes: needs root\n\nflaky (failed, then passed alone; to be fixed):\n  nodes: a: b\n"
        ));
        assert!(summary.ends_with("\n2 passed, 0 failed\n"));
    }
}
