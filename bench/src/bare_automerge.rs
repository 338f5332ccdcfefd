//! Automerge alone, on one core: the costs without store, network and API.

use super::document;
use super::load::{ClosedLoop, blocking_loop};
use anyhow::{Context as _, Result};
use automerge::{ActorId, Automerge};
use std::hint::black_box;
use std::time::{Duration, Instant};

const ACTOR: [u8; 16] = [9; 16];

/// Creates `count` documents of eight fields, with one commit each.
pub(super) fn create_documents(count: usize) -> Result<ClosedLoop> {
    blocking_loop(count, |n| new_document(n).map(|doc| drop(black_box(doc))))
}

/// Edits one field of one document `count` times, with one commit each, and returns the time of every edit.
pub(super) fn edits(count: usize) -> Result<Vec<Duration>> {
    let mut doc = new_document(0)?;
    let mut times = Vec::with_capacity(count);
    for n in 1..=count {
        let started = Instant::now();
        edit(&mut doc, n)?;
        times.push(started.elapsed());
    }
    Ok(times)
}

/// The size in bytes of the change that edits one field.
pub(super) fn edit_size() -> Result<usize> {
    let mut doc = new_document(0)?;
    edit(&mut doc, 1)?;
    Ok(doc.get_last_local_change().context("the edit made no change")?.raw_bytes().len())
}

fn new_document(n: usize) -> Result<Automerge> {
    let mut doc = Automerge::new().with_actor(ActorId::from(ACTOR));
    let mut transaction = doc.transaction();
    document::write(&mut transaction, n)?;
    transaction.commit();
    Ok(doc)
}

fn edit(doc: &mut Automerge, n: usize) -> Result<()> {
    let mut transaction = doc.transaction();
    document::edit(&mut transaction, n)?;
    transaction.commit();
    Ok(())
}
