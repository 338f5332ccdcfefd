//! The transaction of an order: reads the current rows, calls [`decide`], checks admission, and writes the decision.

use crate::clock::now;
use crate::machine::Disk;
use crate::store::Tables;
use peat_agent_core::admission::Capacity;
use peat_agent_core::order::{Action, Current, Decision, Order, Outcome, Refusal, decide};
use peat_agent_core::progress::SUPERSEDED;
use peat_agent_core::record::{CommandRecord, CommandState, Desired};

/// Writes nothing if the order is refused. For `has_failed`, see [`Current::has_failed`].
pub(super) fn write(
    tables: &mut Tables<'_>,
    order: Order,
    command: Option<CommandRecord>,
    capacity: &Capacity,
    has_failed: bool,
) -> Result<Result<Decision, Refusal>, redb::Error> {
    let id = order.id.clone();
    let now = now();
    let is_remedy = order.is_undo || matches!(order.action, Some(Action::Restart | Action::Rollback));
    let earlier = command.as_ref().map_or(Ok(None), |command| tables.command(&command.id))?;
    let current =
        Current { record: tables.record(&id)?, tombstone: tables.tombstone(&id)?, command: earlier, has_failed };
    let decision = match decide(order, command, &current, now) {
        Ok(decision) => decision,
        refused => return Ok(refused),
    };
    let is_new = decision.outcome == Outcome::Changed;
    // An order that only raises the generation is not synced to disk: losing it in a crash does no harm.
    let is_durable = is_new || decision.command.is_some() || decision.tombstone.is_some();
    if let Some(record) = &decision.record {
        if is_new && record.intent.desired == Desired::Running {
            let (own, others) = tables.reserved_memory(&id)?;
            let memory = capacity.check_memory(&id, record.intent.spec.memory_bytes(), own, others);
            let check_disk = |Disk { used, total }| capacity.check_disk(total - used, total);
            // A restart, a rollback or an undo may be what stops a workload from filling the disk.
            let disk = if is_remedy { None } else { Disk::of(&capacity.folder) };
            if let Err(refusal) = memory.and_then(|()| disk.map_or(Ok(()), check_disk)) {
                return Ok(Err(refusal));
            }
        }
        if is_durable {
            tables.finish_command(&id, CommandState::Cancelled, SUPERSEDED, now)?;
        }
        tables.put_record(record)?;
    }
    if let Some(generation) = decision.tombstone {
        tables.put_tombstone(&id, generation, now)?;
    }
    if let Some(command) = &decision.command {
        tables.put_command(command, now)?;
    }
    if is_durable {
        tables.request_sync();
    }
    Ok(Ok(decision))
}
