//! Memory, open files and disk usage of the process.
//!
//! Figures that cannot be measured are absent, since a zero would trigger alerts.

use peat_store::FOLDER;
use peat_store::disk_space::{allocated_bytes, free_bytes};
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use std::fs;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

/// Shortest time between two measurements of the disk: a large store has thousands of files.
const DISK_INTERVAL: Duration = Duration::from_secs(10);

/// The figures of the last measurement.
#[derive(Debug, Default)]
pub(super) struct ProcessMetrics {
    data_dir: OnceLock<PathBuf>,
    figures: Mutex<Figures>,
    /// Time of the last measurement of the disk. Locked during one.
    disk_measured: Mutex<Option<Instant>>,
}

#[derive(Debug, Clone, Copy, Default)]
struct Figures {
    resident_bytes: Option<u64>,
    open_files: Option<u64>,
    store_bytes: Option<u64>,
    free_bytes: Option<u64>,
}

impl ProcessMetrics {
    pub(super) fn set_data_dir(&self, data_dir: PathBuf) {
        // A second store is a programming error; the first one stays.
        let _ = self.data_dir.set(data_dir);
    }

    /// Measures everything. Blocks while the disk does not answer; other callers then measure only the process.
    pub(super) fn measure(&self, now: Instant) {
        let resident_bytes = resident_bytes();
        let open_files = count_open_files();
        {
            let mut figures = self.figures();
            figures.resident_bytes = resident_bytes;
            figures.open_files = open_files;
        }
        self.measure_disk(now);
    }

    fn measure_disk(&self, now: Instant) {
        let (Some(data_dir), Ok(mut measured)) = (self.data_dir.get(), self.disk_measured.try_lock()) else { return };
        if measured.is_some_and(|at| now.saturating_duration_since(at) < DISK_INTERVAL) {
            return;
        }
        let store = allocated_bytes(data_dir.join(FOLDER)).ok();
        let free = free_bytes(data_dir).ok();
        *measured = Some(now);
        let mut figures = self.figures();
        figures.store_bytes = store;
        figures.free_bytes = free;
    }

    /// Adds the figures that could be measured.
    pub(super) fn register(&self, registry: &mut Registry) {
        let Figures { resident_bytes, open_files, store_bytes, free_bytes } = *self.figures();
        for (name, help, figure) in [
            ("process_resident_memory_bytes", "Resident memory size in bytes", resident_bytes),
            ("process_open_fds", "Number of open file descriptors", open_files),
            ("peat_node_store_disk_bytes", "Disk usage of the store, without quarantined stores", store_bytes),
            ("peat_node_disk_free_bytes", "Free space for this node on the file system of its data", free_bytes),
        ] {
            if let Some(figure) = figure {
                registry.register(name, help, ConstGauge::new(figure));
            }
        }
    }

    fn figures(&self) -> MutexGuard<'_, Figures> {
        self.figures.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// From a line such as `VmRSS:     20480 kB`. `statm` counts in pages and does not say their size.
fn resident_bytes() -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kilobytes: u64 = line.split_whitespace().next()?.parse().ok()?;
    Some(kilobytes * 1024)
}

fn count_open_files() -> Option<u64> {
    // One is the open folder itself.
    Some(fs::read_dir("/proc/self/fd").ok()?.count().saturating_sub(1) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn figures(metrics: &ProcessMetrics, now: Instant) -> Figures {
        metrics.measure(now);
        *metrics.figures()
    }

    #[test]
    fn disk_figures_are_absent_without_a_data_folder() {
        let Figures { resident_bytes, open_files, store_bytes, free_bytes } =
            figures(&ProcessMetrics::default(), Instant::now());
        assert!(resident_bytes.is_some_and(|bytes| bytes > 1 << 20) && open_files.is_some_and(|files| files > 0));
        assert_eq!((store_bytes, free_bytes), (None, None));
    }

    #[test]
    fn store_size_includes_subfolders_but_not_quarantined_stores() {
        let (data, metrics) = (tempfile::tempdir().unwrap(), ProcessMetrics::default());
        metrics.set_data_dir(data.path().to_owned());
        let started = Instant::now();
        let starting = figures(&metrics, started);
        assert_eq!(starting.store_bytes, None, "there is no store yet");
        assert!(starting.free_bytes.is_some_and(|bytes| bytes > 0));
        for (folder, bytes) in [("store/tables", 300_000), ("store.set-aside-1", 900_000)] {
            fs::create_dir_all(data.path().join(folder)).unwrap();
            let file = fs::File::create(data.path().join(folder).join("1")).unwrap();
            std::io::Write::write_all(&mut &file, &vec![7; bytes]).unwrap();
            // Some file systems allocate blocks only then.
            file.sync_all().unwrap();
        }
        assert_eq!(figures(&metrics, started + DISK_INTERVAL / 2).store_bytes, None, "not measured again so soon");
        let store = figures(&metrics, started + DISK_INTERVAL).store_bytes.unwrap();
        assert!((1..900_000).contains(&store), "{store}");
    }

    #[test]
    fn scrape_does_not_wait_for_the_disk_of_another() {
        let (data, metrics) = (tempfile::tempdir().unwrap(), ProcessMetrics::default());
        metrics.set_data_dir(data.path().to_owned());
        let _measuring = metrics.disk_measured.lock().unwrap();
        let figures = figures(&metrics, Instant::now());
        assert!(figures.resident_bytes.is_some() && figures.free_bytes.is_none());
    }
}
