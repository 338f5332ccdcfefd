//! A connection, the bridge's own tables, and the lock that chooses the active bridge.

use crate::config::postgres::Postgres;
use crate::health::Status;
use anyhow::{Context as _, Result, ensure};
use std::time::Duration;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, GenericClient};
use tokio_postgres_rustls::MakeRustlsConnect;
use tracing::info;

/// "peat" in ASCII: the first half of the bridge's advisory locks.
const LOCK_CLASS: i32 = 0x7065_6174;

/// That of the locks by which an active bridge shows the others what it does.
const WORK_CLASS: i32 = LOCK_CLASS + 1;

/// A message of the server may repeat a whole value.
const MAX_REASON_CHARS: usize = 500;

const LOCK_INTERVAL: Duration = Duration::from_secs(1);

/// Either end notices within this time that the other has vanished, which frees the lock.
const DEAD_PEER_TIMEOUT: Duration = Duration::from_secs(60);

/// Values are the same text on every server, and no row is hidden without an error. The planner overestimates
/// queries of the catalog, and would compile them each time.
pub(super) const SETTINGS: &str = "
    SET TimeZone = 'UTC'; SET DateStyle = 'ISO'; SET IntervalStyle = 'iso_8601'; SET extra_float_digits = 3;
    SET bytea_output = 'hex'; SET row_security = off; SET statement_timeout = 0; SET client_min_messages = 'error';
    SET default_transaction_isolation = 'read committed'; SET jit = off;
    SET tcp_keepalives_idle = 30; SET tcp_keepalives_interval = 10; SET tcp_keepalives_count = 3";

/// A table that a migration has locked is reported, and holds up no other.
pub(super) const LIMIT_LOCK_WAITS: &str = "SET lock_timeout = '5s'";

/// The classes of SQLSTATE that say nothing about a table or a row: connection, read-only server, login, missing
/// database, deadlock, resources, shutdown, I/O, and configuration file.
const SERVER_ERROR_CLASSES: [&str; 9] = ["08", "25", "28", "3D", "40", "53", "57", "58", "F0"];

pub(super) const REJECTS: (&str, &str) = (
    "peat_rejects",
    r#"table_name text, id text COLLATE "C", reason text NOT NULL, doc text, key text[],
       rejected_at timestamptz NOT NULL DEFAULT now(), written timestamptz, PRIMARY KEY (table_name, id)"#,
);

/// How often rejected rows and documents are tried again.
pub(super) const REJECTS_INTERVAL: Duration = Duration::from_secs(300);

/// Edits by other writers may never stop. So they start a comparison only after a cooldown, which is this many times
/// as long as the last comparison took.
pub(super) const COMPARISON_COOLDOWN_FACTOR: u32 = 10;

pub(super) async fn connect(postgres: &Postgres) -> Result<Client> {
    let mut config = postgres.connection()?;
    config.application_name("peat-bridge").connect_timeout(Duration::from_secs(10)).tcp_user_timeout(DEAD_PEER_TIMEOUT);
    config.keepalives_idle(DEAD_PEER_TIMEOUT / 2).keepalives_interval(DEAD_PEER_TIMEOUT / 6).keepalives_retries(3);
    let connected = config.connect(MakeRustlsConnect::new(postgres.tls.client_config()?)).await;
    let (client, connection) = connected.map_err(|error| {
        let is_of_tls = error.to_string().contains("TLS");
        let hint = if is_of_tls { " (name its CA in tls.ca_file, or write sslmode=disable)" } else { "" };
        anyhow::Error::new(error).context(format!("connect to PostgreSQL{hint}"))
    })?;
    // It ends with the client, whose calls report its errors.
    tokio::spawn(connection);
    client.batch_execute(SETTINGS).await?;
    client.batch_execute(LIMIT_LOCK_WAITS).await?;
    let encoding: String = client.query_one("SHOW server_encoding", &[]).await?.try_get(0)?;
    ensure!(encoding == "UTF8", "the database has the encoding {encoding}, and documents need UTF8");
    Ok(client)
}

pub(super) fn quote(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Quotes a name such as `fleet.reports`, which PostgreSQL takes apart by its own rules.
pub(super) async fn quote_table(client: &Client, table: &str) -> Result<String> {
    let parts = client.query_one("SELECT parse_ident($1)", &[&table]).await.context("table")?;
    Ok(parts.try_get::<_, Vec<String>>(0)?.iter().map(|part| quote(part)).collect::<Vec<_>>().join("."))
}

/// The name with its schema, and quoted where it must be. It needs no lock on the table.
pub(super) async fn full_name(client: &Client, quoted: &str) -> Result<String> {
    let query =
        "SELECT format('%s.%I', relnamespace::regnamespace, relname) FROM pg_class WHERE oid = $1::text::regclass";
    Ok(client.query_one(query, &[&quoted]).await?.try_get(0)?)
}

pub(super) async fn exists(client: &impl GenericClient, quoted: &str) -> Result<bool> {
    Ok(client.query_one("SELECT to_regclass($1) IS NOT NULL", &[&quoted]).await?.try_get(0)?)
}

/// A role that finds the table needs no right to create one.
pub(super) async fn create_table(client: &mut Client, (quoted, columns): (&str, &str)) -> Result<()> {
    let transaction = client.transaction().await?;
    transaction.execute("SELECT pg_advisory_xact_lock($1, 0)", &[&LOCK_CLASS]).await?;
    if !exists(&transaction, quoted).await? {
        let statement = format!("CREATE TABLE IF NOT EXISTS {quoted} ({columns})");
        transaction.batch_execute(&statement).await.with_context(|| {
            format!("let an owner of the schema run `{}`", Vec::from_iter(statement.split_whitespace()).join(" "))
        })?;
    }
    Ok(transaction.commit().await?)
}

/// Adds the column that format 1 of [`REJECTS`] lacks. It is NULL in the earlier rows.
pub(super) async fn migrate_rejects(client: &Client) -> Result<()> {
    let column = "SELECT FROM pg_attribute WHERE attrelid = 'peat_rejects'::regclass AND attname = 'written'";
    if client.query_opt(column, &[]).await?.is_none() {
        let statement = "ALTER TABLE peat_rejects ADD IF NOT EXISTS written timestamptz";
        client
            .batch_execute(statement)
            .await
            .with_context(|| format!("let an owner of the table run `{statement}`"))?;
    }
    Ok(())
}

/// The lock ends with the connection, so a bridge that has lost it cannot write any more.
pub(super) async fn try_lock(client: &Client, name: &str) -> Result<bool> {
    Ok(client.query_one("SELECT pg_try_advisory_lock($1, hashtext($2))", &[&LOCK_CLASS, &name]).await?.try_get(0)?)
}

/// Whether a bridge has the lock of this name.
pub(super) async fn has_holder(client: &Client, name: &str) -> Result<bool> {
    is_held(client, LOCK_CLASS, name).await
}

/// Whether a bridge has the lock of this name, and does something else than `work`.
pub(super) async fn has_other_holder(client: &Client, name: &str, work: &str) -> Result<bool> {
    Ok(has_holder(client, name).await? && !is_held(client, WORK_CLASS, &work_lock(name, work)).await?)
}

/// The name of the lock by which the holder of `name` shows its `work`.
fn work_lock(name: &str, work: &str) -> String {
    format!("{name} {work}")
}

async fn is_held(client: &Client, class: i32, name: &str) -> Result<bool> {
    let query = "SELECT FROM pg_locks JOIN pg_database AS d ON d.oid = database AND datname = current_database()
        WHERE locktype = 'advisory' AND classid = $1::int::oid AND objid = hashtext($2)::oid LIMIT 1";
    Ok(client.query_opt(query, &[&class, &name]).await?.is_some())
}

/// Waits while another bridge has the lock. That is no problem only if it does the same `work`, which is any text.
pub(super) async fn lock(client: &Client, name: &str, work: &str, status: &Status) -> Result<()> {
    let work = work_lock(name, work);
    let mut is_logged = false;
    while !try_lock(client, name).await? {
        if is_held(client, WORK_CLASS, &work).await? {
            if !std::mem::replace(&mut is_logged, true) {
                info!(route = status.route.name, "another bridge has the lock, so this one stands by");
            }
            status.route.set_behind_since(None);
            status.working();
        } else {
            status.route.fall_behind();
            status.problem(format_args!(
                "a bridge with another configuration uses {name}: stop it. Different imports need different `name`s, and \
                 different exports need different tables"
            ));
        }
        tokio::time::sleep(LOCK_INTERVAL).await;
    }
    client.execute("SELECT pg_advisory_lock_shared($1, hashtext($2))", &[&WORK_CLASS, &work]).await?;
    Ok(())
}

/// The class of an error of the server: the first two characters of its SQLSTATE.
pub(super) fn error_class(error: &tokio_postgres::Error) -> Option<&str> {
    error.code()?.code().get(..2)
}

/// Whether the connection or the server has failed.
pub(super) fn is_of_the_server(error: &anyhow::Error) -> bool {
    let Some(error) = error.downcast_ref() else { return false };
    error_class(error).is_none_or(|class| SERVER_ERROR_CLASSES.contains(&class))
}

/// The server's message, if one row may have caused the error. A type, an extension or a trigger can raise any code.
pub(super) fn fault_of_a_row(error: &anyhow::Error) -> Option<String> {
    if is_of_the_server(error) || is_locked(error) {
        return None;
    }
    let message = error.downcast_ref::<tokio_postgres::Error>()?.as_db_error()?.message();
    Some(message.chars().take(MAX_REASON_CHARS).collect())
}

pub(super) fn is_locked(error: &anyhow::Error) -> bool {
    error.downcast_ref().and_then(tokio_postgres::Error::code) == Some(&SqlState::LOCK_NOT_AVAILABLE)
}

pub(super) async fn count_rejects(client: &Client, tables: &[&str]) -> Result<i64> {
    Ok(client
        .query_one("SELECT count(*) FROM peat_rejects WHERE table_name = ANY($1)", &[&tables])
        .await?
        .try_get(0)?)
}
