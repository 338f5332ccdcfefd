//! The replication slot and the publication of a bridge's imports. They have one name, and need no special connection.

use super::database::{LIMIT_LOCK_WAITS, has_holder, quote, quote_table};
use anyhow::{Context as _, Result, ensure};
use futures::{Stream, TryStreamExt as _};
use std::time::Duration;
use tokio::time::timeout;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::{PgLsn, ToSql};
use tokio_postgres::{Client, Row};
use tracing::{info, warn};

/// A read ends with the transaction that exceeds so many messages.
pub(super) const MESSAGES_PER_READ: i32 = 50_000;

const VISIBILITY_INTERVAL: Duration = Duration::from_millis(50);

/// The other tables wait meanwhile.
const WRITERS_TIMEOUT: Duration = Duration::from_secs(5);

/// The longest name in PostgreSQL.
const MAX_NAME_BYTES: usize = 63;

pub(super) struct Slot {
    pub(super) name: String,
}

impl Slot {
    /// The slots of all databases of a server share their names.
    pub(super) async fn of(client: &Client, bridge: &str) -> Result<Self> {
        let database: String = client.query_one("SELECT current_database()::text", &[]).await?.try_get(0)?;
        let allowed = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '_' };
        Ok(Self { name: format!("peat_{bridge}_{database}").chars().map(allowed).take(MAX_NAME_BYTES).collect() })
    }

    pub(super) async fn check_server(client: &Client) -> Result<()> {
        let query = "SELECT current_setting('wal_level'), current_setting('max_slot_wal_keep_size')";
        let settings = client.query_one(query, &[]).await?;
        ensure!(
            settings.try_get::<_, &str>(0)? == "logical",
            "an import needs wal_level = logical: set it, and restart PostgreSQL"
        );
        if settings.try_get::<_, &str>(1)? == "-1" {
            warn!("PostgreSQL has no max_slot_wal_keep_size, so its disk fills while the bridge is down: set one");
        }
        Ok(())
    }

    /// A mistyped `name` leaves a slot behind. It is not dropped, because its bridge may only be down.
    pub(super) async fn report_unused_others(&self, client: &Client) -> Result<()> {
        let query = "SELECT slot_name::text, pg_size_pretty(pg_current_wal_flush_lsn() - restart_lsn)
            FROM pg_replication_slots WHERE starts_with(slot_name::text, 'peat_') AND slot_name::text <> $1
                AND database = current_database() AND restart_lsn IS NOT NULL";
        for row in client.query(query, &[&self.name]).await? {
            let name: &str = row.try_get(0)?;
            if !has_holder(client, name).await? {
                let size: &str = row.try_get(1)?;
                warn!(
                    "no bridge uses the slot {name}, which keeps {size} of WAL. If its `name` is retired, run `peat-bridge drop-slot` with that name"
                );
            }
        }
        Ok(())
    }

    /// Whether it has all changes since it was made. It cannot be read across a time without its publication.
    pub(super) async fn is_intact(&self, client: &Client) -> Result<bool> {
        let query = "SELECT FROM pg_replication_slots, pg_publication
            WHERE slot_name::text = $1 AND pubname::text = $1 AND database = current_database() AND wal_status <> 'lost'";
        Ok(client.query_opt(query, &[&self.name]).await?.is_some())
    }

    pub(super) async fn create(&self, client: &Client) -> Result<()> {
        self.drop_if_exists(client).await?;
        if client.query_opt("SELECT FROM pg_publication WHERE pubname::text = $1", &[&self.name]).await?.is_none() {
            // From version 18 on, a table cannot be updated if its replica identity has an unpublished column.
            let is_18 = "SELECT WHERE current_setting('server_version_num')::int >= 180000";
            let more =
                if client.query_opt(is_18, &[]).await?.is_some() { ", publish_generated_columns = stored" } else { "" };
            let create = format!("CREATE PUBLICATION {} WITH (publish_via_partition_root{more})", quote(&self.name));
            client.batch_execute(&create).await.with_context(|| format!("let the database's owner run `{create}`"))?;
        }
        info!("creating the slot {}, which waits for the transactions that are open now", self.name);
        // A busy server always has a long one.
        client.batch_execute("SET lock_timeout = 0").await?;
        let create = "SELECT FROM pg_create_logical_replication_slot($1::text::name, 'pgoutput')";
        client.execute(create, &[&self.name]).await.context("create a slot, for which the role needs REPLICATION")?;
        Ok(client.batch_execute(LIMIT_LOCK_WAITS).await?)
    }

    /// Returns whether there was one.
    pub(super) async fn drop_if_exists(&self, client: &Client) -> Result<bool> {
        let query = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots
            WHERE slot_name::text = $1 AND database = current_database()";
        Ok(client.execute(query, &[&self.name]).await.context("drop the slot")? > 0)
    }

    /// Call it only for a table with a replica identity. Publishing another one makes its owner's updates fail.
    pub(super) async fn publish(&self, client: &Client, table: &str) -> Result<()> {
        // Servers before version 15 have no filters. On newer ones, pg_publication_tables waits for each locked table.
        let query = "SELECT pubinsert AND pubupdate AND pubdelete AND pubviaroot AS is_whole,
                to_jsonb(r)->>'prqual' IS NULL AS has_all_rows, puballtables OR prrelid IS NOT NULL AS is_published
            FROM pg_publication AS p LEFT JOIN pg_publication_rel AS r ON prpubid = p.oid AND prrelid = to_regclass($2)
            WHERE pubname::text = $1";
        let row = client.query_one(query, &[&self.name, &table]).await?;
        let name = &self.name;
        ensure!(
            row.try_get::<_, bool>("is_whole")?,
            "the publication {name} must have all operations and publish_via_partition_root"
        );
        ensure!(row.try_get::<_, bool>("has_all_rows")?, "the publication {name} must have all its rows");
        if !row.try_get::<_, bool>("is_published")? {
            let add = format!("ALTER PUBLICATION {} ADD TABLE ONLY {table}", quote(name));
            client.batch_execute(&add).await.with_context(|| format!("let the table's owner run `{add}`"))?;
        }
        Ok(())
    }

    /// A published table cannot be updated once it has lost its replica identity, so none stays without a need.
    pub(super) async fn unpublish_others(&self, client: &Client, tables: &[String]) -> Result<()> {
        let query = "SELECT name FROM pg_publication AS p JOIN pg_publication_rel ON prpubid = p.oid
                JOIN pg_class AS c ON c.oid = prrelid, format('%s.%I', relnamespace::regnamespace, relname) AS name
            WHERE pubname::text = $1 AND name <> ALL($2)";
        for row in client.query(query, &[&self.name, &tables]).await? {
            let remove =
                format!("ALTER PUBLICATION {} DROP TABLE ONLY {}", quote(&self.name), row.try_get::<_, &str>(0)?);
            if client.batch_execute(&remove).await.is_err() {
                warn!("a table is no longer imported: let the owner of the publication run `{remove}`");
            }
        }
        Ok(())
    }

    /// The same for one table, as the configuration names it. Returns the statement if an owner must run it.
    pub(super) async fn unpublish(&self, client: &Client, table: &str) -> Result<Option<String>> {
        let quoted = quote_table(client, table).await?;
        let query = "SELECT FROM pg_publication_rel JOIN pg_publication AS p ON p.oid = prpubid
            WHERE pubname::text = $1 AND prrelid = to_regclass($2)";
        if client.query_opt(query, &[&self.name, &quoted]).await?.is_none() {
            return Ok(None);
        }
        let remove = format!("ALTER PUBLICATION {} DROP TABLE ONLY {quoted}", quote(&self.name));
        Ok(client.batch_execute(&remove).await.is_err().then_some(remove))
    }

    /// The end of the WAL, and how many bytes of it the slot keeps.
    pub(super) async fn position(&self, client: &Client) -> Result<(PgLsn, i64)> {
        let query = "SELECT pg_current_wal_flush_lsn(), (pg_current_wal_flush_lsn() - restart_lsn)::bigint
            FROM pg_replication_slots WHERE slot_name::text = $1 AND restart_lsn IS NOT NULL";
        let row = client
            .query_opt(query, &[&self.name])
            .await?
            .context("the slot is lost, so the tables are compared again")?;
        Ok((row.try_get(0)?, row.try_get(1)?))
    }

    /// The messages of whole transactions up to `end`. They stay in the slot until [`Self::advance`].
    pub(super) async fn read(&self, client: &Client, end: PgLsn) -> Result<impl Stream<Item = Result<Row>>> {
        let query = "SELECT data FROM pg_logical_slot_peek_binary_changes(
            $1::text::name, $2, $3, 'proto_version', '1', 'publication_names', $1::text)";
        let parameters: [&(dyn ToSql + Sync); 3] = [&self.name, &end, &MESSAGES_PER_READ];
        let rows = match client.query_raw(query, parameters).await {
            Ok(rows) => rows,
            Err(error) => return Err(self.give_up(client, error).await),
        };
        Ok(rows.or_else(async |error| Err(self.give_up(client, error).await)))
    }

    /// Explains an error of [`Self::read`]. A slot that can never be read again is dropped, so the next session makes one.
    async fn give_up(&self, client: &Client, error: tokio_postgres::Error) -> anyhow::Error {
        // Changes from a time without the publication, as during `pg_restore --clean`.
        if error.code() != Some(&SqlState::UNDEFINED_OBJECT) {
            return anyhow::Error::new(error).context("read the slot");
        }
        match self.drop_if_exists(client).await {
            Ok(_) => anyhow::Error::new(error).context("the slot cannot be read, so the tables are compared again"),
            Err(error) => error,
        }
    }

    pub(super) async fn advance(&self, client: &Client, to: PgLsn) -> Result<()> {
        let query = "SELECT pg_replication_slot_advance(slot_name, greatest($2, confirmed_flush_lsn))
            FROM pg_replication_slots WHERE slot_name::text = $1";
        client.execute(query, &[&self.name, &to]).await.context("advance the slot")?;
        Ok(())
    }
}

/// A commit is in the WAL before queries see it, for long if it waits for a synchronous standby.
pub(super) async fn wait_until_visible(client: &Client, xids: &[u32]) -> Result<()> {
    let query = "SELECT txid_snapshot_xmax(s), ARRAY(SELECT txid_snapshot_xip(s)) FROM txid_current_snapshot() AS s";
    loop {
        let snapshot = client.query_one(query, &[]).await?;
        let first_unknown: i64 = snapshot.try_get(0)?;
        let running: Vec<i64> = snapshot.try_get(1)?;
        // The WAL has only the low half of each number, which wraps around.
        let is_visible = |xid: &u32| {
            xid.wrapping_sub(first_unknown as u32).cast_signed() < 0
                && running.iter().all(|other| *other as u32 != *xid)
        };
        if xids.iter().all(is_visible) {
            return Ok(());
        }
        tokio::time::sleep(VISIBILITY_INTERVAL).await;
    }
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
