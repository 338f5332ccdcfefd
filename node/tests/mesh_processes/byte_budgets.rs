//! Budgets for the bytes on a link and on the disk: cases of `bench/links`, small and in virtual time.
//!
//! The engine, the compression and the store are those of a node. The test chooses the time and the batches, so the
//! counts do not depend on how busy the machine is.

mod mesh;
mod node;

use mesh::{GEO, Links, Mesh};
use peat_node_core::docs::Document;
use peat_node_core::event::Edit;
use peat_node_core::link::Link;
use peat_store::{DiskStore, MemoryStore, Store};
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _, rngs::StdRng};
use serde_json::json;
use std::fs::{self, File};
use std::io::Read as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// How far a count may exceed its recorded value.
const MARGIN: f64 = 0.03;

/// A count that falls by more than this must be recorded again, or it could grow back unnoticed.
const GAIN: f64 = 0.10;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

/// So few that the store writes no table in the background, at a moment that the scheduler would choose.
const DOCUMENTS: usize = 5000;

/// Writes in one commit. The driver takes about as many from a large call.
const BATCH: usize = 500;

/// A measured count, and the value that it had when its budget was set.
struct Count {
    name: &'static str,
    measured: f64,
    recorded: f64,
}

#[test]
fn update_between_two_nodes_stays_within_its_bytes() {
    check(&[Count { name: "field@geo, B/update", measured: bytes_per_update(1, Link::FAST), recorded: 159.8 }]);
}

#[test]
fn update_between_meshed_nodes_stays_within_its_bytes() {
    // A reader that gets an update from another one announces it to the writer, unless the writer's own announcement
    // arrives first. That must not depend on a few milliseconds.
    let late = Link { round_trip: Duration::from_millis(40), ..Link::FAST };
    check(&[
        Count { name: "field+meshed@geo, B/update", measured: bytes_per_update(5, Link::FAST), recorded: 153.4 },
        Count { name: "the same with late readers", measured: bytes_per_update(5, late), recorded: 153.4 },
    ]);
}

#[test]
fn idle_nodes_stay_within_their_bytes() {
    check(&[
        Count { name: "idle@geo, B/h", measured: idle_bytes_per_hour(1), recorded: 21_230.0 },
        Count { name: "idle+meshed@geo, B/h", measured: idle_bytes_per_hour(5), recorded: 21_276.0 },
    ]);
}

#[test]
fn merged_documents_stay_within_their_disk_space_and_writes() {
    let DiskCosts { stored, deleted } = disk_costs("reports");
    check(&[
        Count { name: "disk, B/document", measured: stored.space, recorded: 270.7 },
        Count { name: "disk after the deletes, B/document", measured: deleted.space, recorded: 262.1 },
        Count { name: "written for a byte of JSON", measured: stored.written, recorded: 7.77 },
        Count { name: "written with the deletes", measured: deleted.written, recorded: 15.8 },
    ]);
}

#[test]
fn last_writer_wins_documents_stay_within_their_disk_space_and_writes() {
    let DiskCosts { stored, deleted } = disk_costs("tracks");
    check(&[
        Count { name: "disk, B/document", measured: stored.space, recorded: 177.1 },
        Count { name: "disk after the deletes, B/document", measured: deleted.space, recorded: 165.6 },
        Count { name: "written for a byte of JSON", measured: stored.written, recorded: 5.12 },
        Count { name: "written with the deletes", measured: deleted.written, recorded: 11.9 },
    ]);
}

/// Prints all counts, and fails with those that have left their budgets.
fn check(counts: &[Count]) {
    let mut failures = Vec::new();
    for Count { name, measured, recorded } in counts {
        let line = format!("{name}: {measured:.2}, recorded as {recorded}");
        println!("{line}");
        if *measured > recorded * (1.0 + MARGIN) {
            failures.push(format!("{line}. That is over its budget."));
        } else if *measured < recorded * (1.0 - GAIN) {
            failures.push(format!("{line}. Record the lower value."));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// A writer and its `readers`, after a first document has crossed the link.
fn connected(store: Arc<dyn Store>, readers: usize, links: Links) -> Mesh {
    let mut mesh = Mesh::new(store, readers, links);
    mesh.write("reports", [("hello".to_owned(), put(r#"{"revision":1}"#))]);
    mesh.connect();
    mesh.pass(10 * SECOND);
    mesh.assert_equal();
    mesh
}

/// One field of a document of 1 KiB changes once a second, for a minute. Returns the bytes for each update and reader.
fn bytes_per_update(readers: usize, between_readers: Link) -> f64 {
    const UPDATES: u32 = 60;
    let mut mesh = connected(Arc::new(MemoryStore::default()), readers, Links { to_writer: GEO, between_readers });
    mesh.write("reports", [("one".to_owned(), put(&report()))]);
    mesh.pass(SECOND);
    let before = mesh.link_bytes();
    for revision in 1..=UPDATES {
        let patch = Document::parse(&json!({ "revision": revision }).to_string()).unwrap();
        mesh.write("reports", [("one".to_owned(), Edit::Merge { patch, limit: usize::MAX })]);
        mesh.pass(SECOND);
        // Bytes that are saved by holding updates back do not count.
        mesh.assert_equal();
    }
    (mesh.link_bytes() - before) as f64 / f64::from(UPDATES) / readers as f64
}

/// For each reader.
fn idle_bytes_per_hour(readers: usize) -> f64 {
    let links = Links { to_writer: GEO, between_readers: Link::FAST };
    let mut mesh = connected(Arc::new(MemoryStore::default()), readers, links);
    let before = mesh.link_bytes();
    mesh.pass(60 * MINUTE);
    (mesh.link_bytes() - before) as f64 / readers as f64
}

struct DiskCosts {
    stored: DiskCost,
    deleted: DiskCost,
}

struct DiskCost {
    /// Bytes of the store for each document.
    space: f64,
    /// Bytes of all journals and tables so far, for each byte of JSON.
    written: f64,
}

/// A node writes documents while it is cut off. Once its peer has them, it deletes them.
fn disk_costs(collection: &str) -> DiskCosts {
    let directory = tempfile::tempdir().unwrap();
    let store = Arc::new(DiskStore::open(directory.path()).unwrap());
    let mut mesh = connected(store.clone(), 1, Links { to_writer: Link::FAST, between_readers: Link::FAST });
    let mut noise = StdRng::seed_from_u64(1);
    let documents: Vec<(String, String)> =
        (0..DOCUMENTS).map(|number| (format!("aurora:{number:08}"), reading(number, &mut noise))).collect();
    let json_bytes: usize = documents.iter().map(|(_, json)| json.len()).sum();
    let mut meter = DiskMeter::new(&store, directory.path(), json_bytes);

    mesh.disconnect();
    for batch in documents.chunks(BATCH) {
        mesh.write(collection, batch.iter().map(|(id, json)| (id.clone(), put(json))));
        mesh.pass(SECOND / 10);
    }
    mesh.pass(MINUTE);
    assert_eq!(store.usage().documents, DOCUMENTS as u64 + 1);
    meter.empty_journals();
    let stored = meter.cost();

    mesh.connect();
    mesh.pass(10 * SECOND);
    mesh.assert_equal();
    for batch in documents.chunks(BATCH) {
        mesh.write(collection, batch.iter().map(|(id, _)| (id.clone(), Edit::Delete)));
        mesh.pass(SECOND / 10);
    }
    mesh.pass(MINUTE);
    mesh.assert_equal();
    assert_eq!(store.usage().documents, 1);
    meter.empty_journals();
    meter.compact_and_close();
    DiskCosts { stored, deleted: meter.cost() }
}

/// Counts the bytes of a store from its files. The counters of the kernel would include other tests of this process.
struct DiskMeter<'a> {
    store: &'a DiskStore,
    directory: &'a Path,
    json_bytes: usize,
    /// The bytes before the first document, which would weigh too much in so small a store.
    initial: Files,
    /// The bytes of journals and tables that were written since.
    written: u64,
    /// The files after the last step.
    last: Files,
}

impl<'a> DiskMeter<'a> {
    fn new(store: &'a DiskStore, directory: &'a Path, json_bytes: usize) -> Self {
        let initial = Files::below(directory);
        Self { store, directory, json_bytes, initial, written: 0, last: initial }
    }

    /// Moves the journals into tables, as a node does with a larger store once its writes pause.
    fn empty_journals(&mut self) {
        let journals = Files::below(self.directory).journals;
        // The store keeps its journals if a busy machine has not written the tables within seconds.
        let mut attempts = 0;
        while Files::below(self.directory).journals > 0 {
            assert!(attempts < 12, "the store does not empty its journals");
            self.store.empty_journals(false).unwrap();
            attempts += 1;
        }
        let files = Files::below(self.directory);
        self.written += (journals - self.last.journals) + (files.tables - self.last.tables);
        self.last = files;
    }

    /// Rewrites all tables, as that node does if the store has also shrunk.
    fn compact_and_close(&mut self) {
        self.store.compact().unwrap();
        // Its threads may still be removing the old tables.
        self.store.close();
        self.last = Files::below(self.directory);
        self.written += self.last.tables - self.initial.tables;
    }

    fn cost(&self) -> DiskCost {
        DiskCost {
            space: (self.last.tables - self.initial.tables) as f64 / DOCUMENTS as f64,
            written: self.written as f64 / self.json_bytes as f64,
        }
    }
}

/// The bytes of files. Their allocated blocks would depend on the file system.
#[derive(Clone, Copy, Default)]
struct Files {
    journals: u64,
    /// With all other files, which are small.
    tables: u64,
}

impl Files {
    fn below(directory: &Path) -> Self {
        let mut files = Self::default();
        let mut directories = vec![directory.to_owned()];
        while let Some(directory) = directories.pop() {
            for entry in fs::read_dir(directory).unwrap() {
                let path = entry.unwrap().path();
                if path.is_dir() {
                    directories.push(path);
                } else if path.extension().is_some_and(|extension| extension == "jnl") {
                    files.journals += journal_bytes(&path);
                } else {
                    // The store replaces its lists of tables in the background.
                    files.tables += path.metadata().map_or(0, |metadata| metadata.len());
                }
            }
        }
        files
    }
}

/// The length of a journal without the zeros that are preallocated at its end, in whole pages.
fn journal_bytes(path: &Path) -> u64 {
    const PAGE: usize = 4096;
    let mut journal = File::open(path).unwrap();
    let mut page = [0; PAGE];
    let mut bytes = 0;
    loop {
        let length = journal.read(&mut page).unwrap();
        if page[..length] == [0; PAGE][..length] {
            return bytes;
        }
        bytes += length as u64;
    }
}

fn put(json: &str) -> Edit {
    Edit::Put(Document::parse(json).unwrap())
}

/// The report of `bench/links/documents.py`: 17 fields, and remarks that fill it to 1 KiB.
fn report() -> String {
    const WORDS: [&str; 8] = ["anchor", "berth", "cargo", "delay", "fog", "harbour", "pilot", "tide"];
    let mut noise = StdRng::seed_from_u64(0);
    let mut report = json!({
        "uuid": "e3e70682-c209-4cac-a29f-6fbed82c07cd",
        "revision": 0,
        "observed": "2026-03-23T10:26:42Z",
        "vessel": { "name": "North Tide", "mmsi": 525_679_554, "type": "fishing", "flag": "SE" },
        "position": { "lat": 58.66706, "lon": 11.08113 },
        "course": 258,
        "speed": 3.1,
        "status": "under way",
        "destination": "Bergen",
        "reporter": "station-40",
        "confidence": 0.8,
        "tags": ["swell", "escort", "quay"],
        "remarks": "",
    });
    let length = 1024 - report.to_string().len();
    let words: Vec<&str> = (0..length).map(|_| *WORDS.choose(&mut noise).unwrap()).collect();
    report["remarks"] = words.join(" ")[..length].into();
    report.to_string()
}

/// A reading of `bench/links/disk.py`: about 140 bytes.
fn reading(number: usize, noise: &mut StdRng) -> String {
    let reading = json!({
        "site": "aurora",
        "kind": "pressure",
        "unit": "kPa",
        "quality": "good",
        "at": format!("2026-05-28T{:02}:{:02}:{:02}Z", number / 3600, number / 60 % 60, number % 60),
        "sensor": format!("pump-{}", number % 50),
        "seq": number,
        "value": f64::from(noise.random_range(360_000..440_000)) / 1000.0,
    });
    reading.to_string()
}
