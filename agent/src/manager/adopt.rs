//! Handles unknown instances: those that carry this agent's labels, but have no stored record for their runtime.

use super::Manager;
use super::runtimes::RuntimeHandle;
use crate::store::Tables;
use peat_agent_core::id::WorkloadId;
use peat_agent_core::instance::Instance;
use peat_agent_core::record::{Attempts, Desired, Record};
use peat_agent_core::spec::Kind;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tracing::{info, warn};

pub(super) struct Adopter {
    /// Whether the state file is new, and the runtime's instances have not been adopted since.
    pub(super) is_state_lost: bool,
    /// The orphans that have been logged already.
    pub(super) orphans: BTreeSet<WorkloadId>,
}

impl Adopter {
    /// Restores records from the labels of the instances if the state file was lost. Instances of workloads that were
    /// deleted or have changed their type are scheduled for removal. Any others are orphans, and are only logged.
    pub(super) async fn adopt(
        &mut self,
        manager: &Arc<Manager>,
        runtime: &RuntimeHandle,
        instances: BTreeMap<WorkloadId, Instance>,
    ) {
        let kind = runtime.kind;
        let was_lost = self.is_state_lost;
        let mut ids = Vec::new();
        let mut records = Vec::new();
        for (id, instance) in instances {
            // The instance may have been removed since it was listed.
            if matches!(runtime.driver.observe(&id).await, Ok(Some(_))) {
                if let Some(record) = instance.record
                    && record.id == id
                    && record.intent.spec.kind() == kind
                {
                    records.push(*record);
                }
                ids.push(id);
            }
        }
        let owner = Arc::clone(manager);
        let on_commit = move |adopted: &_| reconcile_adopted(&owner, kind, adopted);
        let written = manager.store.write(move |tables| write(tables, kind, records, was_lost), on_commit).await;
        if !matches!(written, Ok(Ok(_))) {
            return;
        }
        self.is_state_lost = false;
        for id in ids {
            if manager.workload(&id).is_none() && self.orphans.insert(id.clone()) {
                warn!(workload = %id, runtime = %kind, "no order is stored for this workload: it is left alone until you apply or delete it");
            }
        }
    }
}

/// Hands the adopted records to their reconcilers, but only once the store has them.
fn reconcile_adopted(manager: &Arc<Manager>, kind: Kind, adopted: &Result<Vec<Record>, redb::Error>) {
    for record in adopted.iter().flatten() {
        info!(workload = %record.id, runtime = %kind, desired = ?record.intent.desired, "found a workload");
        manager.hand_to_reconciler(record.clone(), false);
    }
}

fn write(tables: &mut Tables<'_>, kind: Kind, found: Vec<Record>, was_lost: bool) -> Result<Vec<Record>, redb::Error> {
    let mut adopted = Vec::new();
    for record in found {
        if let Some(record) = resolve(tables, record, was_lost)? {
            tables.put_record(&record)?;
            adopted.push(record);
        }
    }
    if was_lost {
        tables.set_adopted(kind)?;
    }
    if was_lost || !adopted.is_empty() {
        tables.request_sync();
    }
    Ok(adopted)
}

/// The record to store for an instance whose label has the record `found`, if anything changes.
fn resolve(tables: &Tables<'_>, found: Record, was_lost: bool) -> Result<Option<Record>, redb::Error> {
    let mut found = Record { attempts: Attempts::default(), ..found };
    if let Some(generation) = tables.tombstone(&found.id)?
        && generation >= found.intent.generation
    {
        found.intent.desired = Desired::Deleted;
        found.intent.generation = generation;
        return Ok(Some(found));
    }
    let Some(stored) = tables.record(&found.id)? else { return Ok(was_lost.then_some(found)) };
    if stored.intent.spec.kind() == found.intent.spec.kind() {
        return Ok(None);
    }
    // The workload has instances of two types. The newer order wins.
    let is_newer = was_lost && found.intent.generation > stored.intent.generation;
    let (mut newer, older) = if is_newer { (found, stored) } else { (stored, found) };
    newer.former_kinds.insert(older.intent.spec.kind());
    Ok(Some(newer))
}
