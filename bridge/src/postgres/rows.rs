//! Applies changes of documents to an exported table, and quarantines those that PostgreSQL refuses.

use super::database::{fault_of_a_row, full_name, is_locked};
use crate::config::postgres::OnExpiry;
use crate::node;
use anyhow::Result;
use peat_proto::sidecar::peat::node::v1::WatchEvent;
use std::collections::BTreeMap;
use std::time::SystemTime;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Statement, Transaction};

/// The columns of an exported table.
pub(super) const ROWS: &str = r#"id text COLLATE "C" PRIMARY KEY, partition text NOT NULL, doc jsonb, version bytea NOT NULL,
    written timestamptz NOT NULL, deleted_at timestamptz, expired boolean NOT NULL DEFAULT false"#;

const UPSERT: &str = "
    INSERT INTO TABLE_NAME AS t (id, partition, doc, version, written, deleted_at, expired)
    SELECT id, split_part(id, ':', 1), doc::jsonb, version, written, NULL, false
    FROM unnest($1::text[], $2::text[], $3::bytea[], $4::timestamptz[]) AS u (id, doc, version, written)
    ON CONFLICT (id) DO UPDATE
    SET doc = excluded.doc, version = excluded.version, written = excluded.written, deleted_at = NULL, expired = false
    WHERE t.version <> excluded.version";

/// `$6`: whether an expired document is kept. Counts the expiries of writes that are in neither table nor rejects.
const REMOVE: &str = "
    WITH r AS (
        SELECT * FROM unnest($1::text[], $2::bytea[], $3::timestamptz[], $4::bool[], $5::bool[])
            AS r (id, version, written, expired, is_old)
    ), updated AS (
        UPDATE TABLE_NAME AS t
        SET version = r.version, expired = r.expired, doc = CASE WHEN r.expired AND $6 THEN t.doc END,
            deleted_at = CASE WHEN NOT r.expired THEN r.written WHEN $6 THEN t.deleted_at ELSE now() END
        FROM r WHERE t.id = r.id AND t.version <> r.version
    )
    SELECT count(*) FROM r WHERE expired AND $6 AND NOT is_old
        AND NOT EXISTS (SELECT FROM TABLE_NAME AS t WHERE t.id = r.id AND t.written = r.written)
        AND NOT EXISTS (SELECT FROM peat_rejects WHERE table_name = $7 AND id = r.id AND written = r.written)";

struct Upsert {
    json: String,
    version: Vec<u8>,
    written: SystemTime,
}

struct Removal {
    version: Vec<u8>,
    written: SystemTime,
    is_expiry: bool,
    /// It may have expired before the export began.
    is_old: bool,
}

/// What has happened to one document. An archive needs its last content, also if it has expired since.
#[derive(Default)]
struct Change {
    upsert: Option<Upsert>,
    removal: Option<Removal>,
}

/// By id, because one statement cannot change a row twice.
#[derive(Default)]
pub(super) struct Changes(BTreeMap<String, Change>);

impl Changes {
    /// Adds content that the mesh no longer has. Add its expiry next.
    pub(super) fn add_rejected(&mut self, id: String, json: String, written: SystemTime) {
        self.0.insert(id, Change { upsert: Some(Upsert { json, version: Vec::new(), written }), removal: None });
    }

    /// `is_old`: see [`Removal::is_old`].
    pub(super) fn add(&mut self, event: WatchEvent, is_old: bool) {
        let written = node::written_at(&event);
        let version = event.version;
        let change = self.0.entry(event.doc_id).or_default();
        match event.json_data {
            Some(json) => *change = Change { upsert: Some(Upsert { json, version, written }), removal: None },
            None => {
                if !event.expired {
                    change.upsert = None;
                }
                change.removal = Some(Removal { version, written, is_expiry: event.expired, is_old });
            }
        }
    }
}

#[derive(Default)]
pub(super) struct Applied {
    pub(super) rows: u64,
    /// Documents that have expired before their last version was exported.
    pub(super) missed: u64,
    pub(super) rejected: Vec<Rejected>,
}

pub(super) struct Rejected {
    pub(super) id: String,
    pub(super) reason: String,
    /// Whether a foreign key or a unique index has refused it, which another rejected document may satisfy.
    pub(super) is_conflict: bool,
}

/// What shows that a table may have lost rows.
pub(super) struct Storage {
    /// Changes when the table or one of its partitions is emptied or made again.
    pub(super) files: String,
    /// The deleted rows by the server's statistics. The bridge itself deletes none.
    deletes: i64,
    /// When a crash has last reset those statistics. None in a cursor of `753cf511`.
    reset: Option<String>,
}

impl Storage {
    /// As a cursor has it.
    pub(super) fn text(&self) -> String {
        format!("{} {} {}", self.files, self.deletes, self.reset.as_deref().unwrap_or_default())
    }

    pub(super) fn parse(text: &str) -> Self {
        let mut words = text.split_whitespace().map(str::to_owned);
        let files = words.next().unwrap_or_default();
        let deletes = words.next().and_then(|word| word.parse().ok()).unwrap_or(0);
        Self { files, deletes, reset: words.next() }
    }

    /// Completes that of an earlier release.
    pub(super) fn or_reset_of(self, present: &Self) -> Self {
        Self { reset: self.reset.or_else(|| present.reset.clone()), ..self }
    }

    /// Whether somebody may have deleted rows since `earlier`.
    pub(super) fn may_lack_rows_of(&self, earlier: &Self) -> bool {
        self.deletes != earlier.deletes || self.reset != earlier.reset
    }
}

/// An exported table.
pub(super) struct Target {
    /// With its schema, and quoted where it must be.
    pub(super) name: String,
    upsert: Statement,
    remove: Statement,
    keeps_expired: bool,
}

impl Target {
    pub(super) async fn prepare(client: &Client, quoted: &str, on_expiry: OnExpiry) -> Result<Self> {
        let name = full_name(client, quoted).await?;
        let upsert = prepare_for_table(client, &name, UPSERT).await?;
        let remove = prepare_for_table(client, &name, REMOVE).await?;
        Ok(Self { name, upsert, remove, keeps_expired: on_expiry == OnExpiry::Keep })
    }

    pub(super) async fn storage(&self, client: &Client) -> Result<Storage> {
        let query = "SELECT concat_ws('/', oid, pg_relation_filenode(oid), files),
                coalesce(deletes, pg_stat_get_tuples_deleted(oid))::bigint,
                extract(epoch FROM pg_stat_get_bgwriter_stat_reset_time())::text
            FROM pg_class, LATERAL (
                SELECT string_agg(pg_relation_filenode(relid)::text, ',' ORDER BY relid) AS files,
                    sum(pg_stat_get_tuples_deleted(relid)) AS deletes
                FROM pg_partition_tree(oid)
            ) AS partitions
            WHERE oid = $1::text::regclass";
        let row = client.query_one(query, &[&self.name]).await?;
        Ok(Storage { files: row.try_get(0)?, deletes: row.try_get(1)?, reset: row.try_get(2)? })
    }

    /// Halves a group that PostgreSQL refuses, until it has found the documents that are at fault.
    pub(super) async fn apply(&self, transaction: &mut Transaction<'_>, Changes(changes): Changes) -> Result<Applied> {
        let mut applied = Applied::default();
        if changes.is_empty() {
            return Ok(applied);
        }
        let changes = Vec::from_iter(changes);
        transaction.batch_execute("SET CONSTRAINTS ALL IMMEDIATE").await?;
        // An expiry does not settle a rejection: that row has the only copy now.
        let settled =
            changes.iter().filter(|(_, it)| it.upsert.is_some() || it.removal.as_ref().is_some_and(|it| !it.is_expiry));
        let settled: Vec<&String> = settled.map(|(id, _)| id).collect();
        transaction
            .execute("DELETE FROM peat_rejects WHERE table_name = $1 AND id = ANY($2)", &[&self.name, &settled])
            .await?;
        let mut groups = vec![&changes[..]];
        while let Some(group) = groups.pop() {
            let attempt = transaction.savepoint("attempt").await?;
            let error = match self.execute(&attempt, group).await {
                Ok(missed) => {
                    attempt.commit().await?;
                    applied.rows += group.len() as u64;
                    applied.missed += missed;
                    continue;
                }
                Err(error) => error,
            };
            let conflicts = [SqlState::FOREIGN_KEY_VIOLATION, SqlState::UNIQUE_VIOLATION];
            let is_conflict = error.code().is_some_and(|code| conflicts.contains(code));
            let error = anyhow::Error::new(error);
            let Some(reason) = fault_of_a_row(&error) else { return Err(error) };
            attempt.rollback().await?;
            if let [(id, change)] = group {
                // An error that also comes without a row is the table's, such as a missing right or column.
                self.upsert(transaction, &[]).await?;
                let json = change.upsert.as_ref().map(|upsert| &upsert.json);
                let written = change.upsert.as_ref().map(|upsert| upsert.written);
                let insert = "INSERT INTO peat_rejects (table_name, id, reason, doc, written)
                    VALUES ($1, $2, $3, $4, $5) ON CONFLICT DO NOTHING";
                let is_encrypted = json.is_some_and(|json| node::is_encrypted(json));
                let reason = if is_encrypted { node::NO_KEY.to_owned() } else { reason };
                transaction.execute(insert, &[&self.name, id, &reason, &json, &written]).await?;
                applied.rejected.push(Rejected { id: id.clone(), reason, is_conflict });
            } else {
                let (first, second) = group.split_at(group.len() / 2);
                groups.extend([second, first]);
            }
        }
        Ok(applied)
    }

    /// Applies documents that are valid only together. Returns false if the table refuses them even so.
    pub(super) async fn apply_together(
        &self,
        transaction: &mut Transaction<'_>,
        Changes(changes): Changes,
    ) -> Result<bool> {
        let changes = Vec::from_iter(changes);
        let ids = Vec::from_iter(changes.iter().filter(|(_, change)| change.upsert.is_some()).map(|(id, _)| id));
        transaction.batch_execute("SET CONSTRAINTS ALL IMMEDIATE").await?;
        // A unique index is checked after each row, so documents that swap a value must first give theirs up.
        for clears_first in [false, true] {
            let attempt = transaction.savepoint("attempt").await?;
            let result = async {
                if clears_first {
                    attempt
                        .execute(&format!("UPDATE {} SET doc = NULL WHERE id = ANY($1)", self.name), &[&ids])
                        .await?;
                }
                self.execute(&attempt, &changes).await
            };
            match result.await.map_err(anyhow::Error::new) {
                Ok(_) => return Ok(attempt.commit().await.map(|()| true)?),
                Err(error) if fault_of_a_row(&error).is_some() => attempt.rollback().await?,
                Err(error) => return Err(error),
            }
        }
        Ok(false)
    }

    async fn upsert(
        &self,
        transaction: &Transaction<'_>,
        upserts: &[(&String, &Upsert)],
    ) -> Result<(), tokio_postgres::Error> {
        let ids = Vec::from_iter(upserts.iter().map(|(id, _)| id));
        let documents = Vec::from_iter(upserts.iter().map(|(_, it)| &it.json));
        let versions = Vec::from_iter(upserts.iter().map(|(_, it)| &it.version));
        let times = Vec::from_iter(upserts.iter().map(|(_, it)| it.written));
        transaction.execute(&self.upsert, &[&ids, &documents, &versions, &times]).await.map(drop)
    }

    /// Returns [`Applied::missed`].
    async fn execute(
        &self,
        transaction: &Transaction<'_>,
        changes: &[(String, Change)],
    ) -> Result<u64, tokio_postgres::Error> {
        let upserts: Vec<(&String, &Upsert)> =
            changes.iter().filter_map(|(id, it)| Some((id, it.upsert.as_ref()?))).collect();
        if !upserts.is_empty() {
            self.upsert(transaction, &upserts).await?;
        }
        let removals: Vec<(&String, &Removal)> =
            changes.iter().filter_map(|(id, it)| Some((id, it.removal.as_ref()?))).collect();
        if removals.is_empty() {
            return Ok(0);
        }
        let ids = Vec::from_iter(removals.iter().map(|(id, _)| id));
        let versions = Vec::from_iter(removals.iter().map(|(_, it)| &it.version));
        let times = Vec::from_iter(removals.iter().map(|(_, it)| it.written));
        let expiries = Vec::from_iter(removals.iter().map(|(_, it)| it.is_expiry));
        let old = Vec::from_iter(removals.iter().map(|(_, it)| it.is_old));
        let missed = transaction
            .query_one(&self.remove, &[&ids, &versions, &times, &expiries, &old, &self.keeps_expired, &self.name])
            .await?;
        Ok(missed.try_get::<_, i64>(0)?.cast_unsigned())
    }
}

/// Prepares a statement for the table `name`. If the server refuses it, and not for a lock, the table has other columns.
async fn prepare_for_table(client: &Client, name: &str, statement: &str) -> Result<Statement> {
    client.prepare(&statement.replace("TABLE_NAME", name)).await.map_err(|error| {
        let is_refused = error.as_db_error().is_some();
        let error = anyhow::Error::new(error);
        if !is_refused || is_locked(&error) {
            return error;
        }
        error.context(format!("{name} does not have the columns of an export: name a new table"))
    })
}
