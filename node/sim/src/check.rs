//! Invariants of a simulated run.

use super::failure::Problem;
use super::world::{World, invented_field};
use peat_node_core::docs::row::{Revision, RowView, State};
use peat_node_core::ids::{Key, is_reserved};

/// Names two nodes that differ, and where.
pub(super) fn divergence(world: &World) -> Problem {
    let mut disks = world.disks();
    let Some((other, first)) = disks.next() else {
        return Problem::Divergence { node: world.me(0), other: world.me(0), keys: 0, example: String::new() };
    };
    // No digest includes a collected tombstone.
    let version =
        |row: &Vec<u8>| RowView::parse(row).ok().filter(|view| view.state != State::Collected).map(|view| view.version);
    for (node, disk) in disks {
        let keys: std::collections::BTreeSet<&Key> = first.rows.keys().chain(disk.rows.keys()).collect();
        let differing: Vec<_> = keys
            .into_iter()
            .filter(|key| first.rows.get(*key).and_then(version) != disk.rows.get(*key).and_then(version))
            .collect();
        if let Some(example) = differing.first() {
            return Problem::Divergence { node, other, keys: differing.len(), example: format!("{example:?}") };
        }
    }
    Problem::Divergence { node: other, other, keys: 0, example: "none on disk: something is still owed".into() }
}

/// Rows with equal versions have equal texts.
pub(super) fn equal_versions_have_equal_texts(world: &World) -> Result<(), Problem> {
    let text = |row: &Vec<u8>| RowView::parse(row).ok().and_then(|view| view.text().map(str::to_owned));
    let mut disks = world.disks();
    let Some((other, first)) = disks.next() else { return Ok(()) };
    let texts: Vec<_> = first.rows.iter().map(|(key, row)| (key, text(row))).collect();
    for (node, disk) in disks {
        let differs = |(key, first): &&(&Key, Option<String>)| disk.rows.get(*key).and_then(text) != *first;
        if let Some((key, _)) = texts.iter().find(differs) {
            return Err(Problem::DifferentTexts { node, other, key: format!("{key:?}") });
        }
    }
    Ok(())
}

/// Every acknowledged write is on every node. Returns the number of rows of one node.
pub(super) fn acknowledged(world: &World) -> Result<usize, Problem> {
    for written in world.kept_writes() {
        for (node, disk) in world.disks() {
            let document = disk.rows.get(&written.key).and_then(|row| RowView::parse(row).ok()?.document().ok()?);
            if !document.is_some_and(|document| written.is_in(&document)) {
                return Err(Problem::Lost { node, key: format!("{:?}", written.key), what: written.to_string() });
            }
        }
    }
    Ok(world.disks().next().map_or(0, |(_, disk)| disk.rows.len()))
}

/// Every acknowledged file is on some disk, with its content.
pub(super) fn no_file_is_lost(world: &World) -> Result<(), Problem> {
    world.lost_file().map_or(Ok(()), |key| Err(Problem::LostFile { key: format!("{key:?}") }))
}

/// No merge has left a value that nobody wrote in the documents that are edited and never deleted.
pub(super) fn no_value_is_invented(world: &World) -> Result<(), Problem> {
    for (node, disk) in world.disks() {
        for (key, row) in disk.rows.iter().filter(|(key, _)| key.collection() == "shared") {
            let Some(document) = RowView::parse(row).ok().and_then(|view| view.document().ok()?) else { continue };
            if let Some(field) = invented_field(&document) {
                let what = format!("{field} in {}", document.to_json());
                return Err(Problem::Invented { node, key: format!("{key:?}"), what });
            }
        }
    }
    Ok(())
}

/// How often documents on the first node were compacted.
pub(super) fn compactions(world: &World) -> u64 {
    world.disks().next().map_or(0, |(_, disk)| disk.rows.values().filter_map(|row| compactions_of(row)).sum())
}

/// How often the document in a row was compacted. A last-writer-wins document has no history to compact.
fn compactions_of(row: &[u8]) -> Option<u64> {
    match RowView::parse(row).ok()?.revision {
        Revision::Full { lifecycle, .. } => {
            lifecycle.generation.compaction.map(|compaction| u64::from(compaction.number.get()))
        }
        Revision::Latest { .. } => None,
    }
}

/// Every write that a neighbour acknowledged was on its disk.
pub(super) fn acknowledged_writes_were_stored(world: &World) -> Result<(), Problem> {
    match world.falsely_acknowledged() {
        Some(written) => Err(Problem::FalseAck { key: format!("{:?}", written.key), what: written.to_string() }),
        None => Ok(()),
    }
}

/// The simulated disks damage nothing, so no history needs a repair.
pub(super) fn no_history_was_repaired(world: &World) -> Result<(), Problem> {
    match world.repaired().find(|(_, documents)| *documents > 0) {
        Some((node, documents)) => Err(Problem::NeedlessRepair { node, documents }),
        None => Ok(()),
    }
}

/// Documents that were deleted for good during the faults exist nowhere.
pub(super) fn deletes_hold(world: &World) -> Result<(), Problem> {
    for (node, disk) in world.disks() {
        let is_live =
            |key: &&Key| disk.rows.get(*key).is_some_and(|row| RowView::parse(row).is_ok_and(|row| row.is_live()));
        if let Some(key) = world.deleted().iter().find(is_live) {
            return Err(Problem::Resurrection { node, key: format!("{key:?}") });
        }
    }
    Ok(())
}

/// All tombstones are collected, after everything was deleted.
pub(super) fn all_tombstones_are_collected(world: &World) -> Result<(), Problem> {
    let is_tombstone = |row: &&Vec<u8>| RowView::parse(row).is_ok_and(|view| view.state == State::Deleted);
    let tombstones = world.disks().map(|(node, disk)| (node, disk.rows.values().filter(is_tombstone).count()));
    match tombstones.into_iter().find(|(_, tombstones)| *tombstones > 0) {
        Some((node, tombstones)) => Err(Problem::Tombstones { node, tombstones }),
        None => Ok(()),
    }
}

/// No document is live after all were deleted.
pub(super) fn all_documents_are_deleted(world: &World) -> Result<(), Problem> {
    for (node, disk) in world.disks() {
        let live = |row: &Vec<u8>| RowView::parse(row).is_ok_and(|view| view.is_live());
        let mut documents = disk.rows.iter().filter(|(key, _)| !is_reserved(key.collection()));
        if let Some((key, _)) = documents.find(|(_, row)| live(row)) {
            return Err(Problem::Resurrection { node, key: format!("{key:?}") });
        }
    }
    Ok(())
}
