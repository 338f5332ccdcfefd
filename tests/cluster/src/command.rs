//! Runs an external program to completion and captures its output.

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context as _, Result, bail};
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncWriteExt as _, BufReader};

use crate::Unsupported;

/// The exit code with which `sh` and `env` report a missing program.
const COMMAND_NOT_FOUND: i32 = 127;
/// Bytes of standard error in an error message, from its end.
const STDERR_SHOWN: usize = 2_000;
/// Arguments of kubectl that apply the manifests on standard input.
pub(crate) const SERVER_SIDE_APPLY: [&str; 5] = ["apply", "--server-side", "--field-manager=peat-cluster", "-f", "-"];

/// One run of an external program.
#[derive(Debug, Clone)]
pub(crate) struct Run {
    program: PathBuf,
    args: Vec<OsString>,
    dir: Option<PathBuf>,
    env: Vec<(&'static str, OsString)>,
    input: Option<Vec<u8>>,
}

impl Run {
    /// A run of `program`, a path or a name looked up in `PATH`.
    pub(crate) fn new(program: impl AsRef<Path>) -> Self {
        Self { program: program.as_ref().to_owned(), args: Vec::new(), dir: None, env: Vec::new(), input: None }
    }

    /// Adds arguments.
    pub(crate) fn args<S: AsRef<OsStr>>(mut self, args: impl IntoIterator<Item = S>) -> Self {
        self.args.extend(args.into_iter().map(|arg| arg.as_ref().to_owned()));
        self
    }

    /// Sets the working folder.
    pub(crate) fn dir(mut self, dir: &Path) -> Self {
        self.dir = Some(dir.to_owned());
        self
    }

    /// Sets an environment variable.
    pub(crate) fn env(mut self, name: &'static str, value: impl AsRef<OsStr>) -> Self {
        self.env.push((name, value.as_ref().to_owned()));
        self
    }

    /// Sets standard input, which is empty by default.
    pub(crate) fn input(mut self, input: impl Into<Vec<u8>>) -> Self {
        self.input = Some(input.into());
        self
    }

    /// Runs the program and returns its standard output.
    pub(crate) async fn output(self) -> Result<String> {
        self.output_with(|| {}).await
    }

    /// Like [`Run::output`], and calls `on_line` for each line on standard error as it is written.
    pub(crate) async fn output_with(self, on_line: impl FnMut()) -> Result<String> {
        let line = self.line();
        let mut command = tokio::process::Command::new(&self.program);
        command.args(&self.args).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        command.stdin(if self.input.is_some() { Stdio::piped() } else { Stdio::null() });
        command.envs(self.env.iter().map(|(name, value)| (name, value)));
        if let Some(dir) = &self.dir {
            command.current_dir(dir);
        }
        let mut child = command.spawn().with_context(|| format!("start {line}"))?;
        let feed = feed(child.stdin.take(), self.input);
        let stderr = read_lines(child.stderr.take(), on_line);
        let (ended, (), stderr) = tokio::join!(child.wait_with_output(), feed, stderr);
        let ended = ended.with_context(|| format!("wait for {line}"))?;
        let stdout = String::from_utf8_lossy(&ended.stdout).into_owned();
        if ended.status.success() {
            return Ok(stdout);
        }
        let stderr = String::from_utf8_lossy(&stderr);
        let shown = if stderr.trim().is_empty() { stdout.trim() } else { stderr.trim() };
        let message = format!("{line} failed with {}: {}", ended.status, tail(shown, STDERR_SHOWN));
        if ended.status.code() == Some(COMMAND_NOT_FOUND) {
            bail!(Unsupported(message));
        }
        bail!(message)
    }

    fn line(&self) -> String {
        let mut line = self.program.display().to_string();
        for arg in &self.args {
            line.push(' ');
            line.push_str(&arg.to_string_lossy());
        }
        line
    }
}

/// Writes `input` and closes the pipe. A write error is ignored: the exit status tells whether the program failed.
async fn feed(stdin: Option<tokio::process::ChildStdin>, input: Option<Vec<u8>>) {
    if let (Some(mut stdin), Some(input)) = (stdin, input) {
        let _ = stdin.write_all(&input).await;
    }
}

/// Reads everything, and calls `on_line` at the end of each line. An error ends the reading as the end does.
async fn read_lines(stream: Option<impl AsyncRead + Unpin>, mut on_line: impl FnMut()) -> Vec<u8> {
    let mut text = Vec::new();
    let Some(mut stream) = stream.map(BufReader::new) else { return text };
    while stream.read_until(b'\n', &mut text).await.is_ok_and(|length| length > 0) {
        on_line();
    }
    text
}

/// The last `bytes` of `text`, cut at a character boundary.
pub(crate) fn tail(text: &str, bytes: usize) -> &str {
    let mut start = text.len().saturating_sub(bytes);
    while !text.is_char_boundary(start) {
        start += 1;
    }
    &text[start..]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn error_of_failed_command_contains_stderr() {
        let error = Run::new("sh").args(["-c", "echo no such thing >&2; exit 3"]).output().await.unwrap_err();
        assert!(error.to_string().ends_with("no such thing"), "{error}");
    }

    #[tokio::test]
    async fn command_receives_input() {
        assert_eq!(Run::new("cat").input("hello").output().await.unwrap(), "hello");
    }

    #[test]
    fn tail_cuts_at_character_boundary() {
        assert_eq!(tail("aöb", 2), "b");
    }
}
