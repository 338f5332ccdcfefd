//! Files that are polled, so that changes take effect while the process runs.
//!
//! Files are compared by content, because a mounted Secret is swapped by a symbolic link and keeps its dates. New
//! content is used once two checks in a row have found it, so that a half-written file or one half of a pair is never
//! used. Invalid content is reported once, and the previous content stays in use.

use crate::text;
use sha2::{Digest as _, Sha256};
use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

/// Maximum size of a file in bytes: some hundred certificates, or as many tokens as are allowed.
const MAX_FILE_BYTES: u64 = 256 * 1024;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Why a file cannot be used. The text names the flag and never shows the content.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// The file cannot be read.
    #[error("--{flag}: read {}", path.display())]
    Read {
        /// The flag without dashes.
        flag: &'static str,
        /// The file.
        path: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
    /// The TLS library refuses its own defaults, which is a bug.
    #[error("set up TLS")]
    Tls(#[from] rustls::Error),
    /// The content is invalid.
    #[error("--{flag}: {} {reason}", path.display())]
    Content {
        /// The flag without dashes.
        flag: &'static str,
        /// The file.
        path: PathBuf,
        /// What is wrong and where, without the text.
        reason: String,
    },
}

impl FileError {
    /// Invalid content of `source`.
    pub fn content(source: &FileSource, reason: impl Into<String>) -> Self {
        Self::Content { flag: source.flag, path: source.path.clone(), reason: reason.into() }
    }
}

/// A file and the flag that named it.
#[derive(Debug, Clone)]
pub struct FileSource {
    flag: &'static str,
    pub(crate) path: PathBuf,
}

impl FileSource {
    /// `flag`: without dashes.
    pub fn new(flag: &'static str, path: &Path) -> Self {
        Self { flag, path: path.to_owned() }
    }

    /// The content of this file as text.
    ///
    /// # Errors
    /// It is no text. The error names the line.
    pub fn text<'a>(&self, content: &'a [u8]) -> Result<&'a str, FileError> {
        text::parse(content).map_err(|error| FileError::content(self, format!("is not text: {error}")))
    }

    fn read(&self) -> Result<Vec<u8>, FileError> {
        let failed = |source| FileError::Read { flag: self.flag, path: self.path.clone(), source };
        let mut bytes = Vec::new();
        File::open(&self.path)
            .and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes))
            .map_err(failed)?;
        if bytes.len() as u64 > MAX_FILE_BYTES {
            return Err(FileError::content(self, format!("is longer than {MAX_FILE_BYTES} bytes")));
        }
        text::read_bytes(bytes.as_slice()).map_err(failed)
    }
}

/// Parses the content of `N` files, in their order.
pub type Parse<T, const N: usize> = Box<dyn Fn([&FileSource; N], [&[u8]; N]) -> Result<T, FileError> + Send>;

/// Files that belong together, for example a certificate and its key.
pub struct WatchedFiles<T, const N: usize = 1> {
    sources: [FileSource; N],
    parse: Parse<T, N>,
    /// The content that was parsed last.
    in_use: Found,
    /// The result of the last check.
    last: Found,
    /// Whether `last` was reported as invalid.
    is_reported: bool,
}

impl<T, const N: usize> std::fmt::Debug for WatchedFiles<T, N> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("WatchedFiles").field("sources", &self.sources).finish_non_exhaustive()
    }
}

/// The result of a check.
#[derive(Debug)]
pub struct Checked<T> {
    /// New content, or why it is invalid. Each is returned once.
    pub change: Option<Result<T, FileError>>,
    /// Whether the current content is invalid, so that older content stays in use.
    pub is_stale: bool,
}

/// What a check found, for comparison: a digest of the content, or the error text.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Found {
    Content([u8; 32]),
    Failure(String),
}

impl<T, const N: usize> WatchedFiles<T, N> {
    /// Reads and parses the files.
    ///
    /// # Errors
    /// If a file cannot be read or is invalid.
    pub fn open(sources: [FileSource; N], parse: Parse<T, N>) -> Result<(Self, T), FileError> {
        let contents = read(&sources)?;
        let value = parse(sources.each_ref(), contents.each_ref().map(Vec::as_slice))?;
        let in_use = Found::Content(digest(&contents));
        Ok((Self { sources, parse, last: in_use.clone(), in_use, is_reported: false }, value))
    }

    /// Reads the files again. Blocks for as long as the disk takes.
    pub fn check(&mut self) -> Checked<T> {
        let change = self.find_change();
        Checked { change, is_stale: self.is_reported }
    }

    fn find_change(&mut self) -> Option<Result<T, FileError>> {
        let contents = read(&self.sources);
        let found = match &contents {
            Ok(contents) => Found::Content(digest(contents)),
            Err(error) => Found::Failure(error.to_string()),
        };
        if found != self.last {
            // The next check has to confirm it.
            self.last = found;
            self.is_reported = false;
            return None;
        }
        if found == self.in_use || self.is_reported {
            return None;
        }
        let parsed =
            contents.and_then(|contents| (self.parse)(self.sources.each_ref(), contents.each_ref().map(Vec::as_slice)));
        match &parsed {
            Ok(_) => self.in_use = found,
            Err(_) => self.is_reported = true,
        }
        Some(parsed)
    }
}

/// Runs `check` on `files` every two seconds until `stop`, and passes each result to `apply`. `name`: for the log.
pub async fn follow<F: Send + 'static, C: Send + 'static, R: Future<Output = ()>>(
    name: &str,
    mut files: F,
    check: fn(&mut F) -> C,
    mut apply: impl FnMut(C) -> R,
    stop: &CancellationToken,
) {
    let mut ticks = interval(CHECK_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while stop.run_until_cancelled(ticks.tick()).await.is_some() {
        let checked = tokio::task::spawn_blocking(move || {
            let checked = check(&mut files);
            (files, checked)
        });
        let Ok((again, checked)) = checked.await else {
            tracing::error!("{name}: changes are no longer applied, because a check panicked; restart the process");
            return;
        };
        files = again;
        apply(checked).await;
    }
}

fn read<const N: usize>(sources: &[FileSource; N]) -> Result<[Vec<u8>; N], FileError> {
    let mut contents = [const { Vec::new() }; N];
    for (content, source) in contents.iter_mut().zip(sources) {
        *content = source.read()?;
    }
    Ok(contents)
}

fn digest(contents: &[Vec<u8>]) -> [u8; 32] {
    let mut all = Sha256::new();
    for content in contents {
        all.update((content.len() as u64).to_be_bytes());
        all.update(content);
    }
    all.finalize().into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    /// Adds the numbers in two files.
    fn sum(sources: [&FileSource; 2], contents: [&[u8]; 2]) -> Result<u32, FileError> {
        let number = |bytes: &[u8]| std::str::from_utf8(bytes).ok().and_then(|text| text.trim().parse::<u32>().ok());
        let numbers: Option<Vec<u32>> = contents.into_iter().map(number).collect();
        numbers.map(|numbers| numbers.iter().sum()).ok_or_else(|| FileError::content(sources[0], "has no number"))
    }

    struct Pair {
        folder: tempfile::TempDir,
        watched: WatchedFiles<u32, 2>,
    }

    impl Pair {
        fn new() -> Self {
            let folder = tempfile::tempdir().unwrap();
            let sources = ["a", "b"].map(|name| FileSource::new("file", &folder.path().join(name)));
            fs::write(&sources[0].path, "1").unwrap();
            fs::write(&sources[1].path, "2").unwrap();
            let (watched, first) = WatchedFiles::open(sources, Box::new(sum)).unwrap();
            assert_eq!(first, 3);
            Self { folder, watched }
        }

        fn write(&self, name: &str, text: &str) {
            fs::write(self.folder.path().join(name), text).unwrap();
        }

        fn check(&mut self) -> (Result<Option<u32>, String>, bool) {
            let Checked { change, is_stale } = self.watched.check();
            (change.transpose().map_err(|error| error.to_string()), is_stale)
        }

        fn change(&mut self) -> Result<Option<u32>, String> {
            self.check().0
        }
    }

    #[test]
    fn new_content_is_used_after_two_equal_checks() {
        let mut pair = Pair::new();
        assert_eq!(pair.change(), Ok(None));
        pair.write("a", "10");
        assert_eq!(pair.change(), Ok(None), "one half of a pair");
        pair.write("b", "20");
        assert_eq!(pair.change(), Ok(None));
        assert_eq!(pair.change(), Ok(Some(30)));
        assert_eq!(pair.change(), Ok(None));
    }

    #[test]
    fn invalid_content_is_reported_once_until_repaired() {
        let mut pair = Pair::new();
        for _ in 0..2 {
            pair.write("b", "no number");
            assert_eq!(pair.change(), Ok(None));
            assert!(pair.change().unwrap_err().starts_with("--file: "));
            assert_eq!(pair.check(), (Ok(None), true));
            pair.write("b", "2");
            assert_eq!(pair.check(), (Ok(None), false), "the content in use came back");
        }
        fs::remove_file(pair.folder.path().join("a")).unwrap();
        assert_eq!(pair.change(), Ok(None));
        assert!(pair.change().unwrap_err().contains("read "));
        pair.write("a", "5");
        assert_eq!(pair.change(), Ok(None));
        assert_eq!(pair.check(), (Ok(Some(7)), false));
    }

    #[test]
    fn files_over_the_size_limit_are_refused() {
        let mut pair = Pair::new();
        let blanks = |count: u64| " ".repeat(usize::try_from(count).unwrap());
        pair.write("a", &format!("1{}", blanks(MAX_FILE_BYTES)));
        assert_eq!(pair.change(), Ok(None));
        assert!(pair.change().unwrap_err().contains("is longer than"));
        pair.write("a", &format!("7{}", blanks(MAX_FILE_BYTES - 1)));
        assert_eq!(pair.change(), Ok(None));
        assert_eq!(pair.change(), Ok(Some(9)));
    }
}
