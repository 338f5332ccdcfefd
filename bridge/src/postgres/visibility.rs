//! Waits until queries see what other transactions have written.

use anyhow::{Context as _, Result};
use std::time::Duration;
use tokio::time::timeout;
use tokio_postgres::Client;

const VISIBILITY_INTERVAL: Duration = Duration::from_millis(50);

/// The other tables wait meanwhile.
const WRITERS_TIMEOUT: Duration = Duration::from_secs(5);

/// A commit is in the WAL before queries see it, for long if it waits for a synchronous standby.
pub(super) async fn wait_until_visible(client: &Client, xids: &[u32]) -> Result<()> {
    let query = "SELECT txid_snapshot_xmax(s), ARRAY(SELECT txid_snapshot_xip(s)) FROM txid_current_snapshot() AS s";
    loop {
        let snapshot = client.query_one(query, &[]).await?;
        let first_unknown: i64 = snapshot.try_get(0)?;
        let running: Vec<i64> = snapshot.try_get(1)?;
        if xids.iter().all(|xid| is_visible(*xid, first_unknown, &running)) {
            return Ok(());
        }
        tokio::time::sleep(VISIBILITY_INTERVAL).await;
    }
}

/// Whether a transaction had ended when a snapshot was taken. `first_unknown` and `running` are its `xmax` and `xip`.
fn is_visible(xid: u32, first_unknown: i64, running: &[i64]) -> bool {
    // The WAL has only the low half of each number, which wraps around.
    let is_before_snapshot = xid.wrapping_sub(first_unknown as u32).cast_signed() < 0;
    is_before_snapshot && running.iter().all(|other| *other as u32 != xid)
}

/// What an open transaction has written before the table was published is in no message, so a copy must see it.
pub(super) async fn wait_for_writers(client: &Client, table: u32) -> Result<()> {
    let query = "WITH locks AS MATERIALIZED (SELECT * FROM pg_locks)
        SELECT ARRAY(SELECT own.transactionid::text::bigint::oid
            FROM locks AS writer JOIN locks AS own USING (virtualtransaction)
            WHERE writer.mode = 'RowExclusiveLock' AND own.locktype = 'transactionid' AND own.granted
                AND writer.database = (SELECT oid FROM pg_database WHERE datname = current_database())
                AND writer.relation IN (SELECT $1::oid UNION SELECT relid::oid FROM pg_partition_tree($1::oid)))";
    let xids: Vec<u32> = client.query_one(query, &[&table]).await?.try_get(0)?;
    let ended = timeout(WRITERS_TIMEOUT, wait_until_visible(client, &xids)).await;
    ended.context("a transaction that has written to it is still open, and its copy waits for that")?
}
