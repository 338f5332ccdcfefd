//! Applies changes of documents to an exported table, and quarantines those that PostgreSQL refuses.

use super::database::{error_class, full_name, is_locked};
use crate::config::postgres::OnExpiry;
use crate::node;
use anyhow::Result;
use peat_proto::sidecar::peat::node::v1::WatchEvent;
use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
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

/// The classes of SQLSTATE that are about one row: data, constraint, limit, check option, and a trigger's exception.
const FAULTS_OF_A_ROW: [&str; 5] = ["22", "23", "54", "44", "P0"];

struct Upsert {
    json: String,
    version: Vec<u8>,
    written: SystemTime,
}

struct Removal {
    version: Vec<u8>,
    written: SystemTime,
    is_expiry: bool,
    /// It is of the snapshot, and may be older than the table.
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

    pub(super) fn add(&mut self, event: WatchEvent, in_snapshot: bool) {
        let since_1970 =
            Duration::new(event.written.seconds.max(0).cast_unsigned(), event.written.nanos.max(0).cast_unsigned());
        let written = UNIX_EPOCH + since_1970;
        let version = event.version;
        let change = self.0.entry(event.doc_id).or_default();
        match event.json_data {
            Some(json) => *change = Change { upsert: Some(Upsert { json, version, written }), removal: None },
            None => {
                if !event.expired {
                    change.upsert = None;
                }
                change.removal = Some(Removal { version, written, is_expiry: event.expired, is_old: in_snapshot });
            }
        }
    }
}

#[derive(Default)]
pub(super) struct Applied {
    pub(super) rows: u64,
    /// Documents that have expired before their last version was exported.
    pub(super) missed: u64,
    /// Each id with the reason.
    pub(super) rejected: Vec<(String, String)>,
}

/// What shows that a table may have lost rows.
pub(super) struct Storage {
    /// Changes when the table or one of its partitions is emptied or made again.
    pub(super) files: String,
    /// The deleted rows by the server's statistics, which a crash resets. The bridge itself deletes none.
    pub(super) deletes: i64,
}

impl Storage {
    /// As a cursor has it.
    pub(super) fn text(&self) -> String {
        format!("{} {}", self.files, self.deletes)
    }

    pub(super) fn parse(text: &str) -> Self {
        let (files, deletes) = text.split_once(' ').unwrap_or((text, "0"));
        Self { files: files.to_owned(), deletes: deletes.parse().unwrap_or(0) }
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
        let prepare = async |statement: &str| {
            client.prepare(&statement.replace("TABLE_NAME", &name)).await.map_err(|error| {
                let error = anyhow::Error::new(error);
                if is_locked(&error) {
                    return error;
                }
                error.context(format!("{name} does not have the columns of an export: name a new table"))
            })
        };
        let upsert = prepare(UPSERT).await?;
        let remove = prepare(REMOVE).await?;
        Ok(Self { name, upsert, remove, keeps_expired: on_expiry == OnExpiry::Keep })
    }

    pub(super) async fn storage(&self, client: &Client) -> Result<Storage> {
        let query = "SELECT concat_ws('/', oid, pg_relation_filenode(oid), files),
                coalesce(deletes, pg_stat_get_tuples_deleted(oid))::bigint
            FROM pg_class, LATERAL (
                SELECT string_agg(pg_relation_filenode(relid)::text, ',' ORDER BY relid) AS files,
                    sum(pg_stat_get_tuples_deleted(relid)) AS deletes
                FROM pg_partition_tree(oid)
            ) AS partitions
            WHERE oid = $1::text::regclass";
        let row = client.query_one(query, &[&self.name]).await?;
        Ok(Storage { files: row.try_get(0)?, deletes: row.try_get(1)? })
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
            let is_of_a_row = error_class(&error).is_some_and(|class| FAULTS_OF_A_ROW.contains(&class));
            let reason = match error.as_db_error() {
                Some(fault) if is_of_a_row => fault.message().to_owned(),
                Some(_) | None => return Err(error.into()),
            };
            attempt.rollback().await?;
            if let [(id, change)] = group {
                let json = change.upsert.as_ref().map(|upsert| &upsert.json);
                let written = change.upsert.as_ref().map(|upsert| upsert.written);
                let insert = "INSERT INTO peat_rejects (table_name, id, reason, doc, written)
                    VALUES ($1, $2, $3, $4, $5) ON CONFLICT DO NOTHING";
                let is_encrypted = json.is_some_and(|json| node::is_encrypted(json));
                let reason = if is_encrypted { node::NO_KEY.to_owned() } else { reason };
                transaction.execute(insert, &[&self.name, id, &reason, &json, &written]).await?;
                applied.rejected.push((id.clone(), reason));
            } else {
                let (first, second) = group.split_at(group.len() / 2);
                groups.extend([second, first]);
            }
        }
        Ok(applied)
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
            let ids = Vec::from_iter(upserts.iter().map(|(id, _)| id));
            let documents = Vec::from_iter(upserts.iter().map(|(_, it)| &it.json));
            let versions = Vec::from_iter(upserts.iter().map(|(_, it)| &it.version));
            let times = Vec::from_iter(upserts.iter().map(|(_, it)| it.written));
            transaction.execute(&self.upsert, &[&ids, &documents, &versions, &times]).await?;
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
