//! Acceptance suite of the simulator: the first seeds, and every seed that once failed.
//!
//! `PEAT_SIM_NODES`, `PEAT_SIM_WRITES`, `PEAT_SIM_SEEDS` and `PEAT_SIM_FIRST_SEED` choose another size;
//! `cargo xtask sim` sets them, and selects tests by the beginning of their names. `PEAT_SIM_FAILING` is the
//! probability that a commit fails. `PEAT_SIM_EARLY` leaves out the faults that were added later.
#![allow(clippy::print_stdout, clippy::panic, clippy::unwrap_used, reason = "a test suite")]

use peat_node_sim::{Report, Scenario, run};
use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

/// (seed, nodes, writes, probability that a commit fails) of runs that once failed. Never remove one.
const REGRESSIONS: [(u64, usize, usize, f64); 2] = [(976, 2, 120, 0.01), (1573, 6, 90, 0.05)];
/// The same, of runs that take a minute. Each needs a short test for its fault. For 499373043, that is
/// `write_in_the_millisecond_of_an_expired_one_stands` in `node/core/tests/pairs/expiry.rs`.
const LONG_REGRESSIONS: [(u64, usize, usize, f64); 1] = [(499_373_043, 100, 250, 0.01)];
/// The same, for runs with access policies.
const POLICY_REGRESSIONS: [(u64, usize, usize); 9] = [
    (42, 8, 192),
    (21428, 2, 12),
    (21428, 8, 48),
    (30803, 8, 48),
    (50034, 8, 192),
    (52, 8, 192),
    (122, 8, 192),
    (153, 8, 192),
    (212, 8, 192),
];

/// (seed, nodes) of combined runs that once failed.
const COMBINED_REGRESSIONS: [(u64, usize); 13] = [
    (279, 3),
    (669, 3),
    (798, 3),
    (1008, 3),
    (1044, 3),
    (1557, 3),
    (2071, 3),
    (2330, 3),
    (2406, 3),
    (3085, 4),
    (3242, 4),
    (3356, 4),
    (22548, 4),
];

/// The same, of runs with mishaps.
const MISHAP_REGRESSIONS: [(u64, usize); 38] = [
    (14, 2),
    (18, 2),
    (68, 2),
    (93, 2),
    (137, 2),
    (247, 2),
    (296, 2),
    (322, 2),
    (364, 2),
    (432, 2),
    (134, 3),
    (165, 3),
    (192, 3),
    (873, 3),
    (1435, 3),
    (5301, 3),
    (5507, 3),
    (20, 3),
    (5039, 3),
    (5952, 3),
    (6962, 3),
    (10144, 3),
    (10201, 3),
    (10246, 3),
    (10916, 3),
    (10919, 3),
    (11027, 3),
    (11290, 3),
    (11636, 3),
    (12503, 3),
    (12517, 3),
    (12649, 3),
    (13712, 3),
    (790, 3),
    (1490, 3),
    (868, 3),
    (408, 2),
    (784, 2),
];

/// The verdicts that every batch of combined seeds must reach, or its checks are void.
const VERDICTS: [&str; 17] = [
    "Client: Safe",
    "Client: Wait(SyncOff)",
    "Client: Wait(NoPeer)",
    "Client: Wait(NotCovered)",
    "Client: Wait(Unsent)",
    "Client: Wait(Unacknowledged)",
    "Client: Wait(PeerDisk)",
    "Client: Wait(Withheld)",
    "Client: Wait(Clock)",
    "Client: Wait(EarlierRelease)",
    "Client: Wait(NoVolume)",
    "Client: Wait(Files())",
    "Shutdown: Safe",
    "Shutdown: OnlyCopy(Files())",
    "Shutdown: StoredEarlier",
    "Shutdown: Wait(PeersUnknown)",
    "Shutdown: OnlyCopy(Withheld)",
];

/// The seeds of a scenario. Short tests run the first ones, and a long test runs the rest.
#[derive(Clone, Copy)]
struct Seeds {
    short: u64,
    all: u64,
}

impl Seeds {
    /// For the scenarios of single features, in meshes of five or more nodes.
    const LARGE_MESH: Self = Self { short: 8, all: 20 };
    /// The short ones reach each of the [`VERDICTS`] at least twice.
    const COMBINED: Self = Self { short: 30, all: 100 };
    const HUNDRED_NODES: Self = Self { short: 1, all: 4 };

    const fn short(self) -> Range<u64> {
        0..self.short
    }

    const fn long(self) -> Range<u64> {
        self.short..self.all
    }
}

/// The short seeds for the scenario of a single feature. Small meshes are cheap, so they run all.
const fn feature_seeds(nodes: usize) -> Range<u64> {
    if nodes < 5 { 0..Seeds::LARGE_MESH.all } else { Seeds::LARGE_MESH.short() }
}

#[test]
fn seed_replays_exactly() {
    let scenario = Scenario::faulty(7, 6);
    assert_eq!(run(&scenario).unwrap(), run(&scenario).unwrap());
}

#[test]
fn two_nodes_converge_under_loss_partitions_and_restarts() {
    let (mut stored, mut compactions, mut duplicates, mut failed, mut deleted) = (0, 0, 0, 0, 0);
    for seed in 0..50 {
        let scenario = Scenario { writes: 120, ..Scenario::faulty(seed, 2) };
        let report = run(&scenario).unwrap_or_else(|failure| panic!("{failure}"));
        (stored, compactions) = (stored + report.stored, compactions + report.compactions);
        (duplicates, failed, deleted) =
            (duplicates + report.duplicates, failed + report.failed, deleted + report.deleted);
    }
    println!(
        "the other node acknowledged {stored} writes; {compactions} compactions; {duplicates} duplicate frames; \
         {failed} failed commits"
    );
    assert!(duplicates > 0 && failed > 0, "{duplicates} duplicate frames, {failed} failed commits");
    assert!(deleted > 100, "{deleted} documents were deleted for good");
    assert!(stored > 0, "no write was acknowledged, so the check is void");
    assert!(compactions > 100, "{compactions} compactions");
}

#[test]
fn neighbours_with_files_exchange_only_permitted_documents() {
    // Two nodes meet in every possible way. In a larger mesh, a document withheld by one arrives from another.
    let nodes = size("PEAT_SIM_NODES").map_or_else(|| vec![2, 8], |nodes| vec![nodes as usize]);
    for nodes in nodes {
        every_seed(feature_seeds(nodes), |seed| Scenario::with_policies(seed, nodes));
    }
}

#[test]
fn parts_that_differ_and_change_converge_and_lose_nothing() {
    let nodes = size("PEAT_SIM_NODES").map_or_else(|| vec![2, 3, 8], |nodes| vec![nodes as usize]);
    for nodes in nodes {
        every_seed(feature_seeds(nodes), |seed| Scenario::with_parts(seed, nodes));
    }
    let report = run(&Scenario::with_parts(1, 8)).unwrap();
    assert!(report.dropped > 20 && report.deleted > 0, "{report:?}");
}

#[test]
fn nodes_on_thin_links_converge_with_pieces_half_received() {
    let nodes = size("PEAT_SIM_NODES").map_or_else(|| vec![2, 6], |nodes| vec![nodes as usize]);
    for nodes in nodes {
        every_seed(feature_seeds(nodes), |seed| Scenario::thin(seed, nodes));
    }
    let report = run(&Scenario::thin(0, 6)).unwrap();
    assert!(report.pieces > 20, "{report:?}");
}

#[test]
fn mixed_releases_converge_though_only_some_nodes_correct_merges() {
    let nodes = size("PEAT_SIM_NODES").map_or_else(|| vec![2, 5], |nodes| vec![nodes as usize]);
    for nodes in nodes {
        every_seed(feature_seeds(nodes), |seed| Scenario::mixed(seed, nodes));
    }
    let differs = |seed| {
        let all_correct = Scenario { is_mixed: false, ..Scenario::mixed(seed, 5) };
        run(&Scenario::mixed(seed, 5)).unwrap().trace != run(&all_correct).unwrap().trace
    };
    assert!((0..20).any(differs), "no merge needed a correction, so the check is void");
}

#[test]
fn combined_features_lose_nothing_when_disks_go_on_the_verdict() {
    let nodes = size("PEAT_SIM_NODES").map_or_else(|| vec![2, 3, 4], |nodes| vec![nodes as usize]);
    let reports: Vec<Report> = nodes
        .into_iter()
        .flat_map(|nodes| every_seed(Seeds::COMBINED.short(), |seed| Scenario::combined(seed, nodes)))
        .collect();
    println!("{} disks were removed", reports.iter().map(|report| report.removed).sum::<usize>());
    let has_occurred = |verdict: &&str| reports.iter().any(|report| report.verdicts.contains(*verdict));
    let missing: Vec<&str> = VERDICTS.into_iter().filter(|verdict| !has_occurred(verdict)).collect();
    let is_too_small = is_resized() && reports.len() < 300;
    assert!(is_too_small || missing.is_empty(), "these verdicts never occurred: {missing:?}");
}

#[test]
fn mishaps_of_clocks_and_disks_remove_no_write_before_its_true_expiry() {
    let nodes = size("PEAT_SIM_NODES").map_or_else(|| vec![2, 3], |nodes| vec![nodes as usize]);
    let reports: Vec<Report> =
        nodes.into_iter().flat_map(|nodes| every_seed(0..30, |seed| Scenario::with_mishaps(seed, nodes))).collect();
    let has_recounted = reports.iter().any(|report| report.recounted > 0);
    assert!(has_recounted || reports.len() < 30, "no write lost its only other copy, so the check is void");
}

#[test]
fn where_nothing_fails_each_change_is_pushed_about_once() {
    let nodes = size("PEAT_SIM_NODES").unwrap_or(50) as usize;
    let first = size("PEAT_SIM_FIRST_SEED").unwrap_or(0);
    for seed in first..first + size("PEAT_SIM_SEEDS").unwrap_or(1) {
        let scenario = Scenario::calm(seed, nodes);
        let writes = size("PEAT_SIM_WRITES").map_or(scenario.writes, |writes| writes as usize);
        let report = run(&Scenario { writes, ..scenario }).unwrap_or_else(|failure| panic!("{failure}"));
        let needed = (report.acknowledged * (nodes - 1)) as f64;
        let per_change = report.payloads as f64 / needed;
        println!("seed {seed}: {per_change:.2} payloads per change and node: {report:?}");
        assert!(per_change <= 1.5, "seed {seed}: {per_change:.2} payloads per change and node");
    }
}

#[test]
fn nodes_that_know_one_peer_find_the_whole_mesh() {
    let nodes = size("PEAT_SIM_NODES").unwrap_or(100) as usize;
    let first = size("PEAT_SIM_FIRST_SEED").unwrap_or(0);
    for seed in first..first + size("PEAT_SIM_SEEDS").unwrap_or(1) {
        let scenario = Scenario::gossiping(seed, nodes);
        let writes = size("PEAT_SIM_WRITES").map_or(scenario.writes, |writes| writes as usize);
        let report = run(&Scenario { writes, ..scenario }).unwrap_or_else(|failure| panic!("{failure}"));
        let (frames, kib) = (report.frames / nodes as u64, report.bytes / nodes as u64 / 1024);
        println!("seed {seed}: each of {nodes} nodes has sent {frames} frames, {kib} KiB: {report:?}");
        assert!(report.fewest_neighbours >= 8.min(nodes - 1), "{report:?}");
    }
}

#[test]
fn every_seed_that_once_failed_converges() {
    for (seed, nodes, writes, failing) in REGRESSIONS {
        run_as_it_failed_and_with_later_faults(Scenario { writes, failing, ..Scenario::faulty(seed, nodes) });
    }
    for (seed, nodes) in COMBINED_REGRESSIONS {
        run(&Scenario::combined(seed, nodes)).unwrap_or_else(|failure| panic!("{failure}"));
    }
    for (seed, nodes) in MISHAP_REGRESSIONS {
        run(&Scenario::with_mishaps(seed, nodes)).unwrap_or_else(|failure| panic!("{failure}"));
    }
    for (seed, nodes, writes) in POLICY_REGRESSIONS {
        run_as_it_failed_and_with_later_faults(Scenario { writes, ..Scenario::with_policies(seed, nodes) });
    }
}

#[test]
#[ignore = "long"]
fn large_meshes_that_once_failed_converge() {
    for (seed, nodes, writes, failing) in LONG_REGRESSIONS {
        run_as_it_failed_and_with_later_faults(Scenario { writes, failing, ..Scenario::faulty(seed, nodes) });
    }
}

#[test]
fn a_hundred_nodes_converge_for_every_seed() {
    let nodes = size("PEAT_SIM_NODES").unwrap_or(100) as usize;
    let reports = every_seed(Seeds::HUNDRED_NODES.short(), |seed| with_few_writes(seed, nodes));
    let has_removed = reports.iter().any(|report| report.removed > 0);
    let is_too_small = is_resized() && reports.len() * nodes < 400;
    assert!(has_removed || is_too_small, "no disk was removed, so the check is void");
}

#[test]
#[ignore = "long"]
fn further_seeds_of_the_short_tests_converge() {
    every_seed(Seeds::LARGE_MESH.long(), |seed| Scenario::with_policies(seed, 8));
    every_seed(Seeds::LARGE_MESH.long(), |seed| Scenario::with_parts(seed, 8));
    every_seed(Seeds::LARGE_MESH.long(), |seed| Scenario::thin(seed, 6));
    every_seed(Seeds::LARGE_MESH.long(), |seed| Scenario::mixed(seed, 5));
    for nodes in [2, 3, 4] {
        every_seed(Seeds::COMBINED.long(), |seed| Scenario::combined(seed, nodes));
    }
    every_seed(Seeds::HUNDRED_NODES.long(), |seed| with_few_writes(seed, 100));
}

/// A quarter of the usual writes, so that a seed of a large mesh takes seconds.
fn with_few_writes(seed: u64, nodes: usize) -> Scenario {
    Scenario { writes: nodes * 3 / 2, ..Scenario::faulty(seed, nodes) }
}

fn run_as_it_failed_and_with_later_faults(scenario: Scenario) {
    for scenario in [scenario.clone().without_later_faults(), scenario] {
        run(&scenario).unwrap_or_else(|failure| panic!("{failure}"));
    }
}

/// Whether variables choose the meshes or the seeds. Too few of those may miss a rare event.
fn is_resized() -> bool {
    ["PEAT_SIM_NODES", "PEAT_SIM_SEEDS", "PEAT_SIM_FIRST_SEED"].into_iter().any(|variable| size(variable).is_some())
}

fn every_seed(default_seeds: Range<u64>, scenario: impl Fn(u64) -> Scenario + Sync) -> Vec<Report> {
    let seeds = size("PEAT_SIM_SEEDS").unwrap_or(default_seeds.end - default_seeds.start);
    let first = size("PEAT_SIM_FIRST_SEED").unwrap_or(default_seeds.start);
    let next = AtomicU64::new(first);
    let (failures, reports) = (Mutex::new(Vec::new()), Mutex::new(Vec::new()));
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= first + seeds {
                        return;
                    }
                    let scenario = scenario(seed);
                    let writes = size("PEAT_SIM_WRITES").map_or(scenario.writes, |writes| writes as usize);
                    let failing = chance("PEAT_SIM_FAILING").unwrap_or(scenario.failing);
                    let scenario = Scenario { writes, failing, ..scenario };
                    let is_early = std::env::var_os("PEAT_SIM_EARLY").is_some();
                    match run(&if is_early { scenario.without_later_faults() } else { scenario }) {
                        Ok(report) => {
                            println!("seed {seed}: {report:?}");
                            reports.lock().unwrap().push(report);
                        }
                        Err(failure) => {
                            // Immediately, for those who watch a long run.
                            println!("seed {seed} failed: {failure}");
                            failures.lock().unwrap().push(failure.to_string());
                        }
                    }
                }
            });
        }
    });
    let failures = failures.into_inner().unwrap();
    assert!(failures.is_empty(), "{} of {seeds} seeds failed:\n{}", failures.len(), failures.join("\n"));
    reports.into_inner().unwrap()
}

fn chance(variable: &str) -> Option<f64> {
    std::env::var(variable).ok().map(|text| text.parse().unwrap_or_else(|_| panic!("{variable}={text} is no chance")))
}

fn size(variable: &str) -> Option<u64> {
    std::env::var(variable).ok().map(|text| text.parse().unwrap_or_else(|_| panic!("{variable}={text} is no number")))
}
