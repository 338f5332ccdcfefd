//! The table of the manual has the thresholds of the disk budget.

use peat_names::disk::Threshold;

#[test]
fn manual_has_each_threshold_of_the_disk() {
    let page = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/operate/storage.md")).unwrap();
    let percents = page.lines().filter_map(|line| line.strip_prefix("| ")?.split_once(" % |")?.0.parse().ok());
    assert_eq!(Vec::<u64>::from_iter(percents), Threshold::ALL.map(|threshold| threshold.bytes(100)));
}
