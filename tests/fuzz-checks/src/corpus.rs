//! Runs each check on every file of its corpus in `fuzz/corpus`.

use super::*;
use std::fs;

const CORPUS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../fuzz/corpus");

/// Prints the name of each file before its check.
fn replay(target: &str, check: fn(&[u8])) {
    let files: Vec<_> = fs::read_dir(format!("{CORPUS}/{target}")).unwrap().map(|file| file.unwrap().path()).collect();
    assert!(files.len() >= 10, "{files:?}");
    for file in files {
        eprintln!("{}", file.display());
        check(&fs::read(file).unwrap());
    }
}

#[test]
fn input_from_peers_passes_its_checks() {
    replay("certificate", certificate::check);
    replay("frame", frame::check);
    replay("change", change::check);
    for name in ["a_leaf", "a_list_longer", "nested"] {
        // Otherwise the document that these changes build on is no longer the same.
        assert!(change::is_taken(&fs::read(format!("{CORPUS}/change/{name}")).unwrap()), "{name}");
    }
}

#[test]
fn input_from_applications_passes_its_checks() {
    replay("agent", agent::check);
    replay("document", document::check);
    replay("query", query::check);
}

#[test]
fn stored_data_passes_its_checks() {
    replay("row", row::check);
    replay("store", store::check);
    replay("backup", backup::check);
    // It has the present format: the mutations of a fuzzer begin with it.
    peat_store::backup::check_stream(&fs::read(format!("{CORPUS}/backup/sound")).unwrap()[..]).unwrap();
}
