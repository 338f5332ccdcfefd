//! Notices a slot that somebody else has advanced, or has dropped and created again.
//!
//! The server starts at the slot's confirmed position, and does not report the changes before it. So the import records
//! each position before it confirms that. A slot that is ahead of the record has skipped changes.

use super::Worker;
use anyhow::Result;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::PgLsn;
use tracing::warn;

/// Adds the column that releases up to `753cf511` lack. Returns false if the role may not do that.
pub(super) async fn migrate(worker: &Worker<'_>) -> Result<bool> {
    let column = "SELECT FROM pg_attribute WHERE attrelid = 'peat_imports'::regclass AND attname = 'slot_position'";
    if worker.client.query_opt(column, &[]).await?.is_some() {
        return Ok(true);
    }
    let statement = "ALTER TABLE peat_imports ADD IF NOT EXISTS slot_position pg_lsn";
    match worker.client.batch_execute(statement).await {
        Ok(()) => Ok(true),
        Err(error) if error.code() == Some(&SqlState::INSUFFICIENT_PRIVILEGE) => {
            warn!(
                "the bridge cannot notice if somebody else advances or recreates its slot: let an owner of the table run \
                 `{statement}`, and restart the bridge"
            );
            Ok(false)
        }
        Err(error) => Err(error.into()),
    }
}

/// Returns the slot's confirmed position. If that is ahead of the record, the tables are compared when they are opened.
///
/// The caller must already be reading the slot, so that nobody else can move it afterwards.
pub(super) async fn verify(worker: &Worker<'_>) -> Result<u64> {
    let query = "SELECT confirmed_flush_lsn FROM pg_replication_slots WHERE slot_name::text = $1";
    let row = worker.client.query_one(query, &[&worker.slot]).await?;
    let confirmed: PgLsn = row.try_get(0)?;
    let forget = "UPDATE peat_imports SET shape = ''
        WHERE slot = $1 AND shape <> '' AND $2 > (SELECT max(slot_position) FROM peat_imports WHERE slot = $1)";
    let tables = worker.client.execute(forget, &[&worker.slot, &confirmed]).await?;
    if tables > 0 {
        warn!("somebody else has advanced or recreated the slot {}, so the tables are compared", worker.slot);
    }
    Ok(confirmed.into())
}

pub(super) async fn record(worker: &Worker<'_>, position: u64) -> Result<()> {
    let save = "UPDATE peat_imports SET slot_position = $2 WHERE slot = $1 AND slot_position IS DISTINCT FROM $2";
    worker.client.execute(save, &[&worker.slot, &PgLsn::from(position)]).await?;
    Ok(())
}
