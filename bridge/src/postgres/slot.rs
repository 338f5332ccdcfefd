//! The replication slot of a bridge's imports, and the limit of the WAL that it keeps.

use super::database::{self, LIMIT_LOCK_WAITS, has_holder};
use super::publication::Publication;
use crate::config::postgres::{MIN_WAL_LIMIT, Postgres};
use crate::health::Route;
use anyhow::{Context as _, Result, ensure};
use peat_cli::output::size;
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::PgLsn;
use tracing::{debug, info, warn};

/// Applies unless the configuration or the server has a limit.
const DEFAULT_WAL_LIMIT: u64 = 4 << 30;

/// How often the size of the WAL is compared with the limit.
const GUARD_INTERVAL: Duration = Duration::from_secs(2);

/// How long a slot may stay in use after its reader was terminated.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);

/// The longest name in PostgreSQL.
const MAX_NAME_BYTES: usize = 63;

pub(super) struct Slot {
    pub(super) name: String,
}

impl Slot {
    /// The slots of all databases of a server share their names.
    pub(super) async fn of(client: &Client, bridge: &str) -> Result<Self> {
        let database: String = client.query_one("SELECT current_database()::text", &[]).await?.try_get(0)?;
        Ok(Self {
            name: format!("peat_{bridge}_{database}").chars().map(slot_character).take(MAX_NAME_BYTES).collect(),
        })
    }

    pub(super) fn publication<'a>(&'a self, client: &'a Client) -> Publication<'a> {
        Publication { client, name: &self.name }
    }

    /// Fails if the server cannot be read, or would be harmed by that.
    pub(super) async fn check_server(client: &Client) -> Result<()> {
        let query = "SELECT current_setting('wal_level'), current_setting('synchronous_standby_names')";
        let settings = client.query_one(query, &[]).await?;
        ensure!(
            settings.try_get::<_, &str>(0)? == "logical",
            "an import needs wal_level = logical: set it, and restart PostgreSQL"
        );
        // The import waits until a commit is visible, which would wait for the import.
        ensure!(
            !settings.try_get::<_, &str>(1)?.contains('*'),
            "with `*` in synchronous_standby_names, commits would wait for the bridge: list the standbys by name"
        );
        Ok(())
    }

    /// The slots of this database that no bridge uses, each with the bytes of WAL that it keeps.
    ///
    /// A mistyped `name` leaves one behind. It is not dropped unasked, because its bridge may only be down.
    pub(super) async fn unused(client: &Client) -> Result<Vec<(String, u64)>> {
        let query =
            "SELECT slot_name::text, (pg_current_wal_flush_lsn() - restart_lsn)::bigint FROM pg_replication_slots
            WHERE starts_with(slot_name::text, 'peat_') AND database = current_database() AND restart_lsn IS NOT NULL";
        let mut unused = Vec::new();
        for row in client.query(query, &[]).await? {
            let name: String = row.try_get(0)?;
            if !has_holder(client, &name).await? {
                unused.push((name, row.try_get::<_, i64>(1)?.max(0).cast_unsigned()));
            }
        }
        Ok(unused)
    }

    pub(super) async fn report_risks(client: &Client) -> Result<()> {
        if server_limit(client).await?.is_none() {
            warn!("PostgreSQL has no max_slot_wal_keep_size, so its disk fills while the bridge is down: set one");
        }
        for (name, bytes) in Self::unused(client).await? {
            warn!("{}", describe_unused(&name, bytes));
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
        self.publication(client).create_if_missing().await?;
        info!("creating the slot {}, which waits for the transactions that are open now", self.name);
        // A busy server always has a long one.
        client.batch_execute("SET lock_timeout = 0").await?;
        let create = "SELECT FROM pg_create_logical_replication_slot($1::text::name, 'pgoutput')";
        client.execute(create, &[&self.name]).await.context("create a slot, for which the role needs REPLICATION")?;
        Ok(client.batch_execute(LIMIT_LOCK_WAITS).await?)
    }

    /// Ends the connection that reads or creates it, if there is one. Returns whether the slot existed.
    pub(super) async fn drop_if_exists(&self, client: &Client) -> Result<bool> {
        let from = "FROM pg_replication_slots WHERE slot_name::text = $1 AND database = current_database()";
        let began = Instant::now();
        loop {
            client.execute(&format!("SELECT pg_terminate_backend(active_pid) {from}"), &[&self.name]).await?;
            match client.execute(&format!("SELECT pg_drop_replication_slot(slot_name) {from}"), &[&self.name]).await {
                Err(error) if error.code() == Some(&SqlState::OBJECT_IN_USE) && began.elapsed() < RELEASE_TIMEOUT => {
                    sleep(RELEASE_TIMEOUT / 100).await;
                }
                dropped => return Ok(dropped.context("drop the slot")? > 0),
            }
        }
    }

    /// The end of the WAL, and how many bytes of it the slot keeps. None if the slot is lost.
    pub(super) async fn position(&self, client: &Client) -> Result<Option<(u64, u64)>> {
        let query = "SELECT pg_current_wal_flush_lsn(), (pg_current_wal_flush_lsn() - restart_lsn)::bigint
            FROM pg_replication_slots WHERE slot_name::text = $1 AND restart_lsn IS NOT NULL";
        let Some(row) = client.query_opt(query, &[&self.name]).await? else { return Ok(None) };
        Ok(Some((row.try_get::<_, PgLsn>(0)?.into(), row.try_get::<_, i64>(1)?.max(0).cast_unsigned())))
    }
}

/// PostgreSQL allows only lower-case letters, digits and `_` in the name of a slot.
const fn slot_character(c: char) -> char {
    if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '_' }
}

pub(super) fn describe_unused(slot: &str, bytes: u64) -> String {
    format!(
        "no bridge uses the slot {slot}, which keeps {} of WAL. If it is retired, run `peat-bridge drop-slot {slot}`",
        size(bytes)
    )
}

/// `max_slot_wal_keep_size`, in bytes.
async fn server_limit(client: &Client) -> Result<Option<u64>> {
    let query = "SELECT setting::bigint FROM pg_settings WHERE name = 'max_slot_wal_keep_size'";
    let mebibytes: i64 = client.query_one(query, &[]).await?.try_get(0)?;
    Ok(u64::try_from(mebibytes).ok().map(|mebibytes| mebibytes << 20))
}

/// Gives the slot up at its limit. It has a connection of its own, because the import may wait for anything.
pub(super) async fn guard(postgres: &Postgres, bridge: &str, route: &Route) -> Infallible {
    loop {
        // The import reports a server that cannot be reached.
        let Err(error) = guard_while_connected(postgres, bridge, route).await;
        debug!("cannot watch the size of the slot: {error:#}");
        sleep(GUARD_INTERVAL).await;
    }
}

async fn guard_while_connected(postgres: &Postgres, bridge: &str, route: &Route) -> Result<Infallible> {
    let client = database::connect(postgres).await?;
    let slot = Slot::of(&client, bridge).await?;
    loop {
        let limit = postgres.wal_limit.or(server_limit(&client).await?).unwrap_or(DEFAULT_WAL_LIMIT).max(MIN_WAL_LIMIT);
        let kept = slot.position(&client).await?.map_or(0, |(_, kept)| kept);
        route.limit_bytes.set(limit.cast_signed());
        route.backlog_bytes.set(kept.cast_signed());
        if kept > limit {
            let cause =
                format!("the slot {} keeps {} of WAL, above the limit of {}", slot.name, size(kept), size(limit));
            match slot.drop_if_exists(&client).await {
                Ok(_) => route.warn("slot", format_args!("{cause}. It is dropped, and the tables will be compared")),
                Err(error) => route.warn("slot", format_args!("{cause}, and cannot be dropped: {error:#}")),
            }
        }
        sleep(GUARD_INTERVAL).await;
    }
}

/// `peat-bridge drop-slot`. `name`: that of a slot, if it is not the one of this bridge.
pub(crate) async fn drop_slot(postgres: &Postgres, bridge: &str, name: Option<String>) -> Result<String> {
    let client = database::connect(postgres).await?;
    let slot = match name {
        Some(name) => Slot { name },
        None => Slot::of(&client, bridge).await?,
    };
    ensure!(slot.name.starts_with("peat_"), "{} is not the slot of a bridge", slot.name);
    ensure!(database::try_lock(&client, &slot.name).await?, "a bridge uses the slot {}: stop it first", slot.name);
    slot.publication(&client).remove_others(&[]).await?;
    Ok(match slot.drop_if_exists(&client).await? {
        true => {
            format!("The slot {} is dropped. A bridge that starts again compares its tables with the mesh.", slot.name)
        }
        false => format!("There is no slot {}.", slot.name),
    })
}
