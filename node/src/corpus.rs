//! The corpora of the fuzz targets of this crate, replayed.
//!
//! Inputs: `fuzz/corpus`. Checks: `fuzz/checks`, which the targets run too. See `docs/internals/fuzzing.md`.

#[path = "../../fuzz/checks/agent.rs"]
mod agent;
#[path = "../../fuzz/checks/backup.rs"]
mod backup;
#[path = "../../fuzz/checks/certificate.rs"]
mod certificate;
#[path = "../../fuzz/checks/query.rs"]
mod query;
#[path = "../../fuzz/checks/replay.rs"]
mod replay;
#[path = "../../fuzz/checks/store.rs"]
mod store;

use replay::replay;

#[test]
fn every_query_of_the_corpus_is_one_or_an_error() {
    replay("query", query::check);
}

#[test]
fn every_answer_of_an_agent_in_the_corpus_is_documents_or_an_error() {
    replay("agent", agent::check);
}

#[test]
fn every_certificate_of_the_corpus_is_a_members_or_an_error() {
    replay("certificate", certificate::check);
}

#[test]
fn every_backup_of_the_corpus_is_sound_or_an_error() {
    replay("backup", backup::check);
    let sound = include_bytes!("../../fuzz/corpus/backup/sound");
    // One of the present format: the mutations of a fuzzer begin with it.
    peat_store::backup::check_stream(&sound[..]).unwrap();
}

#[test]
fn a_store_with_the_faults_of_the_corpus_tells_nothing_that_was_not_written() {
    replay("store", store::check);
}
