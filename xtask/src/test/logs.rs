//! The logs of a run: one for each stage, and `times.tsv` with the time of each test and check.

use std::{
    fs,
    io::{self, Write as _},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use tokio::{process::Command, time::sleep};

use super::{
    process::{self, Cost, Exit, Limits},
    stage::Stage,
};

/// How long a check, or a long test, may run. Generous, because it ends those that hang, not slow ones.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(2 * 3600);
/// How often the terminal shows how far a stage is.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(60);
/// How long the logs of a run are kept.
const RETENTION: Duration = Duration::from_secs(7 * 24 * 3600);
const TIMES: &str = "times.tsv";

/// The folder with the logs of one run.
#[derive(Debug)]
pub(crate) struct Logs(PathBuf);

/// What a command printed to both streams, how it ended, and what it took.
#[derive(Debug)]
pub(crate) struct Output {
    pub(crate) text: String,
    pub(crate) exit: Exit,
    pub(crate) cost: Cost,
}

impl Logs {
    /// Creates a numbered folder for this run in `parent`, and points the link `latest` there.
    pub(crate) fn new(parent: &Path) -> io::Result<Self> {
        fs::create_dir_all(parent)?;
        // Another run may start at the same time.
        let lock = fs::File::open(parent)?;
        lock.lock()?;
        let mut last = 0_u64;
        for entry in fs::read_dir(parent)? {
            let entry = entry?;
            let Ok(number) = entry.file_name().to_string_lossy().parse() else { continue };
            last = last.max(number);
            if entry.metadata()?.modified()?.elapsed().is_ok_and(|age| age > RETENTION) {
                fs::remove_dir_all(entry.path())?;
            }
        }
        let name = (last + 1).to_string();
        let folder = parent.join(&name);
        fs::create_dir(&folder)?;
        fs::write(folder.join(TIMES), "seconds\tcpu seconds\tstage\tname\n")?;
        let latest = parent.join("latest");
        if latest.is_symlink() {
            fs::remove_file(&latest)?;
        }
        std::os::unix::fs::symlink(name, latest)?;
        Ok(Self(folder))
    }

    pub(crate) fn folder(&self) -> &Path {
        &self.0
    }

    pub(crate) fn path(&self, stage: Stage) -> PathBuf {
        self.0.join(format!("{stage}.log"))
    }

    /// Opens the log of `stage` for appending.
    pub(crate) fn open(&self, stage: Stage) -> Result<fs::File> {
        append_to(&self.path(stage))
    }

    /// Writes an additional log that explains a failure. Errors are ignored, so that they do not hide it.
    pub(crate) fn write(&self, name: &str, text: &str) {
        let _ = fs::write(self.0.join(format!("{name}.log")), text);
    }

    /// Runs the one command of `stage`. Its output goes to the log at once, and its last line to the terminal.
    pub(crate) async fn run_check(&self, stage: Stage, command: &Command) -> Result<Output> {
        let path = self.path(stage);
        let limits = Limits { timeout: TIMEOUT, is_background: stage.is_background() };
        let running = process::run(command, self.open(stage)?, limits);
        let (exit, cost) = with_progress(stage, running, || last_line(&path)).await?;
        self.record(stage, &stage.to_string(), cost)?;
        Ok(Output { text: read_text(&path)?, exit, cost })
    }

    /// Runs one test. Its output goes to the log when it has ended, so that it does not mix with that of others.
    pub(crate) async fn run_test(
        &self,
        stage: Stage,
        name: &str,
        command: &Command,
        limit: Duration,
    ) -> Result<Output> {
        let file = tempfile::NamedTempFile::new().context("create a file for the output")?;
        let limits = Limits { timeout: limit, is_background: stage.is_background() };
        let (exit, cost) = process::run(command, append_to(file.path())?, limits).await?;
        let text = read_text(file.path())?;
        let entry = format!("===== {name}\n{}\n", text.trim());
        self.open(stage)?.write_all(entry.as_bytes()).context("write the log")?;
        self.record(stage, name, cost)?;
        Ok(Output { text, exit, cost })
    }

    fn record(&self, stage: Stage, name: &str, cost: Cost) -> Result<()> {
        let row = format!("{:.2}\t{:.2}\t{stage}\t{name}\n", cost.elapsed.as_secs_f64(), cost.cpu.as_secs_f64());
        append_to(&self.0.join(TIMES))?.write_all(row.as_bytes()).context("record the time")
    }
}

/// Waits for `work`, and meanwhile shows its `state` from time to time.
pub(crate) async fn with_progress<T>(stage: Stage, work: impl Future<Output = T>, state: impl Fn() -> String) -> T {
    let start = Instant::now();
    let mut work = std::pin::pin!(work);
    loop {
        tokio::select! {
            result = &mut work => return result,
            () = sleep(PROGRESS_INTERVAL) => eprintln!("      {stage}, {} s: {}", start.elapsed().as_secs(), state()),
        }
    }
}

fn append_to(path: &Path) -> Result<fs::File> {
    fs::File::options().create(true).append(true).open(path).with_context(|| format!("open {}", path.display()))
}

fn read_text(path: &Path) -> Result<String> {
    let bytes = fs::read(path).with_context(|| format!("read {}", path.display()))?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// The lines of a log without the JSON messages of cargo.
pub(crate) fn readable_lines(log: &str) -> impl DoubleEndedIterator<Item = &str> {
    log.lines().filter(|line| !line.starts_with("{\"reason\""))
}

/// The last line of a log that is not empty, cut to the width of a terminal.
fn last_line(log: &Path) -> String {
    let log = read_text(log).unwrap_or_default();
    let line = readable_lines(&log).rev().map(str::trim).find(|line| !line.is_empty());
    line.unwrap_or("no output yet").chars().take(100).collect()
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn each_run_keeps_its_own_logs_for_a_week() {
        let parent = tempfile::tempdir().unwrap();
        let runs = [(); 3].map(|()| Logs::new(parent.path()).unwrap());
        let hour = Duration::from_secs(3600);
        for (logs, age) in runs.iter().zip([RETENTION + hour, RETENTION - hour, Duration::ZERO]) {
            logs.write("nodes", &format!("{age:?}"));
            fs::File::open(logs.folder()).unwrap().set_modified(SystemTime::now() - age).unwrap();
        }
        Logs::new(parent.path()).unwrap().write("nodes", "the fourth run");

        let read = |run: &str| fs::read_to_string(parent.path().join(run).join("nodes.log")).ok();
        assert_eq!(read("1"), None);
        assert_eq!(read("2").unwrap(), "601200s");
        assert_eq!(read("3").unwrap(), "0ns");
        assert_eq!(read("latest").unwrap(), "the fourth run");
    }
}
