//! The import of one table: writes of its documents, its first copy, and the search for documents that it lacks.

use super::witness::{Doubt, Witness};
use crate::config::postgres::Import;
use crate::health::Route;
use crate::node::{self, NO_VOLUME, Node, NodeInfo};
use crate::postgres::database::{REST_AFTER_COMPARISON, error_class};
use crate::postgres::source::{PAGE_ROWS, Source, Values};
use anyhow::{Context as _, Result, bail};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::TryStreamExt as _;
use peat_proto::sidecar::peat::node::v1::Edit;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;
use tokio::time::Instant;
use tokio_postgres::{Client, RowStream};
use tracing::info;

/// `phase` is `copy`, `sweep` or `follow`. `writes` counts the groups of documents, as the marker in the mesh does.
/// `sent` is one more while a group is on its way.
/// `is_owner`: a sweep has ended, so every document of the collection came from the table, by the present `id`.
pub(super) const IMPORTS: (&str, &str) = (
    "peat_imports",
    "slot text, table_name text, collection text NOT NULL, shape text NOT NULL, phase text NOT NULL, copied text[],
     writes bigint NOT NULL DEFAULT 0, sent bigint NOT NULL DEFAULT 0, is_owner boolean NOT NULL DEFAULT false,
     unconfirmed bigint NOT NULL DEFAULT 0, confirmed bigint NOT NULL DEFAULT 0, PRIMARY KEY (slot, table_name)",
);

const MARKERS: &str = "peat.bridge.imports";

/// A call to the node is sent at so many bytes of JSON.
const CALL_BYTES: usize = 1 << 20;

/// A table that is being filled again is compared again when it has been quiet for so long.
const RELOAD_PAUSE: Duration = Duration::from_secs(5);

const SWEEP_TABLES: &str = r#"
    DROP TABLE IF EXISTS pg_temp.present_ids, pg_temp.surplus_ids;
    CREATE TEMPORARY TABLE present_ids (id text COLLATE "C" PRIMARY KEY);
    CREATE TEMPORARY TABLE surplus_ids (id text COLLATE "C" PRIMARY KEY)"#;

/// Written with each group of documents. If it differs from the database's count, one of the two was restored.
#[derive(Default, Serialize, Deserialize)]
struct Marker {
    writes: i64,
    /// The field `id` of the import.
    id: Option<String>,
    /// That of the [`Witness`], in Base64. Another node refuses it, and may have the marker without the documents.
    #[serde(default)]
    token: String,
}

/// What the tables of a session share.
pub(super) struct Worker<'a> {
    pub(super) client: &'a Client,
    pub(super) node: &'a Node,
    pub(super) info: NodeInfo,
    pub(super) slot: &'a str,
    pub(super) partition: &'a str,
    pub(super) route: &'a Route,
}

enum Phase {
    /// Puts all rows after this one.
    Copy(Option<Values>),
    /// Deletes the documents that have no row.
    Sweep,
    /// Waits for an administrator, because so many of all documents would go.
    Confirm {
        surplus: i64,
        total: i64,
    },
    Follow,
}

pub(super) struct Table {
    pub(super) source: Source,
    import: Import,
    phase: Phase,
    writes: i64,
    sent: i64,
    /// When a row has last changed, if that was after the last sweep.
    changed_at: Option<Instant>,
    witness: Witness,
    /// Each step of a comparison defers the next one that only the witness asks for.
    rest_until: Instant,
}

/// A row that has no document.
struct Reject {
    reason: String,
    /// None for a document whose row is unknown.
    values: Option<Values>,
}

/// Edits on their way to the node.
#[derive(Default)]
struct Group {
    edits: Vec<(Edit, Option<Values>)>,
    bytes: usize,
    accepted: Vec<String>,
    /// Of the accepted ones.
    versions: Vec<Vec<u8>>,
    rejected: BTreeMap<String, Reject>,
}

impl Table {
    pub(super) async fn open(worker: &Worker<'_>, source: Source, import: &Import) -> Result<Self> {
        let Worker { client, slot, .. } = worker;
        let open = "INSERT INTO peat_imports AS i (slot, table_name, collection, shape, phase) VALUES ($1, $2, $3, '', 'copy')
            ON CONFLICT (slot, table_name) DO UPDATE SET collection = $3,
                shape = CASE WHEN i.collection = $3 THEN i.shape ELSE '' END, is_owner = i.is_owner AND i.collection = $3
            RETURNING shape, phase, copied, writes, sent";
        let row = client.query_one(open, &[slot, &source.name, &source.collection]).await?;
        let phase = match row.try_get("phase")? {
            "copy" => Phase::Copy(row.try_get("copied")?),
            "follow" => Phase::Follow,
            _ => Phase::Sweep,
        };
        let mut table = Self {
            source,
            import: import.clone(),
            phase,
            writes: row.try_get("writes")?,
            sent: row.try_get("sent")?,
            changed_at: None,
            witness: Witness::resume(&import.collection, Vec::new()),
            rest_until: Instant::now(),
        };
        let Marker { id: earlier_id, token, .. } = table.read_marker(worker).await?.unwrap_or_default();
        if earlier_id.is_some_and(|id| id != import.id) {
            // The copy adds a document for each one that goes, so a mistyped `id` would never delete more than half.
            table.disown(worker).await?;
        }
        if row.try_get::<_, &str>("shape")? != table.source.shape {
            table.start_copy(worker, "it is new or has changed, or the slot was lost").await?;
        } else {
            table.witness = Witness::resume(&import.collection, STANDARD.decode(token).unwrap_or_default());
        }
        Ok(table)
    }

    pub(super) async fn start_copy(&mut self, worker: &Worker<'_>, reason: &str) -> Result<()> {
        info!(route = worker.route.name, "{} is compared with the mesh, because {reason}", self.source.name);
        let start = "WITH forgotten AS (DELETE FROM peat_rejects WHERE table_name = $2)
            UPDATE peat_imports SET shape = $3, phase = 'copy', copied = NULL, unconfirmed = 0, confirmed = 0
            WHERE slot = $1 AND table_name = $2";
        worker.client.execute(start, &[&worker.slot, &self.source.name, &self.source.shape]).await?;
        self.phase = Phase::Copy(None);
        self.witness = Witness::begin(worker.node, &self.source.collection).await?;
        self.commit(worker, Group::default()).await
    }

    /// Makes the next sweep ask before it deletes any document.
    async fn disown(&self, worker: &Worker<'_>) -> Result<()> {
        let disown = "UPDATE peat_imports SET is_owner = false WHERE slot = $1 AND table_name = $2";
        Ok(worker.client.execute(disown, &[&worker.slot, &self.source.name]).await.map(drop)?)
    }

    fn marker_id(&self, worker: &Worker<'_>) -> String {
        format!("{}:{}:{}", worker.partition, worker.slot, self.source.collection)
    }

    async fn read_marker(&self, worker: &Worker<'_>) -> Result<Option<Marker>> {
        let document = worker.node.read(MARKERS, &self.marker_id(worker)).await?;
        Ok(document.and_then(|document| serde_json::from_str(&document.json).ok()))
    }

    /// Notices a restore of either side, a confirmation, a corrected table, and changes by others.
    pub(super) async fn check(&mut self, worker: &Worker<'_>) -> Result<()> {
        let writes = self.read_marker(worker).await?.map(|marker| marker.writes);
        // After a crash the mesh may be one group ahead, which the slot or the copy then repeats.
        if writes != Some(self.writes) && writes != Some(self.sent) {
            return self.start_copy(worker, "the mesh does not have what was last written to it").await;
        }
        if let Phase::Confirm { surplus, .. } = self.phase {
            let query = "SELECT FROM peat_imports WHERE slot = $1 AND table_name = $2 AND confirmed >= $3";
            let is_confirmed =
                worker.client.query_opt(query, &[&worker.slot, &self.source.name, &surplus]).await?.is_some();
            if is_confirmed || self.changed_at.is_some_and(|at| at.elapsed() >= RELOAD_PAUSE) {
                self.phase = Phase::Sweep;
            }
        }
        self.witness.read(worker.node).await?;
        let may_compare = !self.is_comparing() && Instant::now() >= self.rest_until;
        match self.witness.doubt {
            Some(Doubt::LostPlace) if may_compare => {
                self.start_copy(worker, "the node is another one, or was restored").await
            }
            Some(Doubt::OtherWriter) if may_compare => {
                // A new document may be the only copy of an application's data.
                self.disown(worker).await?;
                self.start_copy(worker, "somebody else may have changed its documents").await
            }
            _ if self.witness.is_unsaved() => self.commit(worker, Group::default()).await,
            _ => Ok(()),
        }
    }

    /// Whether a further comparison is due.
    pub(super) const fn is_in_doubt(&self) -> bool {
        self.witness.doubt.is_some()
    }

    pub(super) const fn is_comparing(&self) -> bool {
        matches!(self.phase, Phase::Copy(_) | Phase::Sweep)
    }

    /// What an administrator must decide.
    pub(super) fn question(&self) -> Option<String> {
        let Phase::Confirm { surplus, total } = self.phase else { return None };
        Some(format!(
            "{surplus} of the {total} documents of {} have no row in {}. To delete them, run `peat-bridge confirm-deletes {}`",
            self.source.collection, self.source.name, self.import.table
        ))
    }

    /// Makes one step of a comparison.
    pub(super) async fn compare_some(&mut self, worker: &Worker<'_>) -> Result<()> {
        let began = Instant::now();
        match &self.phase {
            Phase::Copy(after) => {
                let rows = self.source.page(worker.client, after.as_ref()).await?;
                let mut group = Group::default();
                let last = self.put_rows(worker, rows, &mut group).await?.pop();
                self.commit(worker, group).await?;
                let save = "UPDATE peat_imports SET copied = $3::text[], phase = CASE WHEN $3 IS NULL THEN 'sweep' ELSE 'copy' END
                    WHERE slot = $1 AND table_name = $2";
                worker.client.execute(save, &[&worker.slot, &self.source.name, &last]).await?;
                self.phase = if last.is_some() { Phase::Copy(last) } else { Phase::Sweep };
            }
            Phase::Sweep => self.phase = self.sweep(worker).await?,
            Phase::Confirm { .. } | Phase::Follow => {}
        }
        self.rest_until = self.rest_until.max(began) + began.elapsed() * REST_AFTER_COMPARISON;
        Ok(())
    }

    /// Makes the documents of these keys equal to their rows.
    pub(super) async fn refresh(&mut self, worker: &Worker<'_>, stale: Vec<Values>) -> Result<()> {
        let mut group = Group::default();
        let found = async { self.put_rows(worker, self.source.lookup(worker.client, &stale).await?, &mut group).await };
        let mut found = match found.await {
            Err(error) if is_invalid_value(&error) => {
                return self.start_copy(worker, "an earlier key does not fit the present type of its column").await;
            }
            found => found?,
        };
        self.changed_at = Some(Instant::now());
        found.sort();
        for values in stale.into_iter().filter(|values| found.binary_search(values).is_err()) {
            let id = self.source.template.id(&values);
            // Such an id may be that of another row.
            if self.source.template.fault(&values).is_some() || !is_id(&id) {
                group.accepted.push(id);
            } else {
                self.add(worker, &mut group, node::delete(&self.source.collection, id, None), Some(values), 0).await?;
            }
        }
        self.commit(worker, group).await
    }

    pub(super) async fn retry_rejects(&mut self, worker: &Worker<'_>) -> Result<()> {
        let mut after = String::new();
        loop {
            let query = "SELECT id, key FROM peat_rejects WHERE table_name = $1 AND id >= $2 AND key IS NOT NULL ORDER BY id LIMIT $3";
            let rows = worker.client.query(query, &[&self.source.name, &after, &(PAGE_ROWS as i64)]).await?;
            let Some(last) = rows.last() else { return Ok(()) };
            // The next text in the order of bytes.
            after = format!("{}\u{1}", last.try_get::<_, &str>("id")?);
            let stale = rows.iter().map(|row| row.try_get("key")).collect::<Result<_, _>>()?;
            self.refresh(worker, stale).await?;
        }
    }

    /// Returns the values of the rows. It cannot use the database, whose connection is busy with them.
    async fn put_rows(&self, worker: &Worker<'_>, rows: RowStream, group: &mut Group) -> Result<Vec<Values>> {
        let mut rows = pin!(rows);
        let mut all = Vec::new();
        while let Some(row) = rows.try_next().await? {
            let values: Values = row.try_get(0)?;
            let id = self.source.template.id(&values);
            all.push(values.clone());
            let reason = match (self.source.template.fault(&values), row.try_get::<_, Option<String>>(1)?) {
                (Some(fault), _) => fault,
                (None, None) => "it has more than 2 MiB as JSON".to_owned(),
                (None, Some(json)) => {
                    let bytes = json.len();
                    self.add(worker, group, node::put(&self.source.collection, id, json), Some(values), bytes).await?;
                    continue;
                }
            };
            group.rejected.insert(short(id), Reject { reason, values: Some(values) });
        }
        Ok(all)
    }

    async fn add(
        &self,
        worker: &Worker<'_>,
        group: &mut Group,
        edit: Edit,
        values: Option<Values>,
        bytes: usize,
    ) -> Result<()> {
        group.bytes += bytes + edit.doc_id.len();
        group.edits.push((edit, values));
        if group.bytes >= CALL_BYTES || group.edits.len() > PAGE_ROWS {
            send(worker, group, None).await?;
        }
        Ok(())
    }

    /// Returns once the group is on a volume, and its rejected rows are in `peat_rejects`.
    async fn commit(&mut self, worker: &Worker<'_>, mut group: Group) -> Result<()> {
        let writes = self.writes + 1;
        let announce = "UPDATE peat_imports SET sent = $3 WHERE slot = $1 AND table_name = $2";
        worker.client.execute(announce, &[&worker.slot, &self.source.name, &writes]).await?;
        self.sent = writes;
        let marker = Marker { writes, id: Some(self.import.id.clone()), token: STANDARD.encode(self.witness.save()) };
        let marker = serde_json::to_string(&marker)?;
        send(worker, &mut group, Some(node::put(MARKERS, self.marker_id(worker), marker))).await?;
        self.witness.expect(worker.node, group.versions).await?;
        let name = &self.source.name;
        let accepted: Vec<String> = group.accepted.into_iter().map(short).collect();
        let save = "WITH settled AS (DELETE FROM peat_rejects WHERE table_name = $2 AND id = ANY($4))
            UPDATE peat_imports SET writes = $3 WHERE slot = $1 AND table_name = $2";
        worker.client.execute(save, &[&worker.slot, name, &writes, &accepted]).await?;
        self.writes = writes;
        for (id, Reject { reason, values }) in group.rejected {
            let insert = "INSERT INTO peat_rejects AS r (table_name, id, reason, key) VALUES ($1, $2, $3, $4)
                ON CONFLICT (table_name, id) DO UPDATE SET reason = $3, key = $4 WHERE r.reason <> $3";
            if worker.client.execute(insert, &[name, &id, &reason, &values]).await? > 0 {
                worker.route.reject(format_args!("the row `{id}` of {name}"), &reason);
            }
        }
        Ok(())
    }

    /// A missing row is one signal, and a mistyped name or an empty restore gives it for every document.
    async fn sweep(&mut self, worker: &Worker<'_>) -> Result<Phase> {
        let Worker { client, slot, .. } = worker;
        let name = self.source.name.clone();
        self.changed_at = None;
        let (surplus, total) = self.find_surplus(worker).await?;
        let state = "UPDATE peat_imports SET unconfirmed = $3 WHERE slot = $1 AND table_name = $2 RETURNING is_owner, confirmed";
        let state = client.query_one(state, &[slot, &name, &surplus]).await?;
        let is_usual = state.try_get::<_, bool>("is_owner")? && 2 * surplus <= total;
        if !is_usual && surplus > state.try_get("confirmed")? {
            return Ok(Phase::Confirm { surplus, total });
        }
        let take = "DELETE FROM surplus_ids WHERE id IN (SELECT id FROM surplus_ids LIMIT $1) RETURNING id";
        while let rows @ [_, ..] = &client.query(take, &[&(PAGE_ROWS as i64)]).await?[..] {
            let mut group = Group::default();
            for row in rows {
                self.add(worker, &mut group, node::delete(&self.source.collection, row.try_get(0)?, None), None, 0)
                    .await?;
            }
            self.commit(worker, group).await?;
        }
        let done = "UPDATE peat_imports SET phase = 'follow', is_owner = true, unconfirmed = 0, confirmed = 0
            WHERE slot = $1 AND table_name = $2";
        client.execute(done, &[slot, &name]).await?;
        info!(route = worker.route.name, "{name} and the mesh are equal, after {surplus} deletes");
        Ok(Phase::Follow)
    }

    /// Fills `surplus_ids`. Returns their number, and that of all documents. A row that comes meanwhile is in the slot.
    async fn find_surplus(&self, worker: &Worker<'_>) -> Result<(i64, i64)> {
        worker.client.batch_execute(SWEEP_TABLES).await?;
        self.source.collect_ids(worker.client).await?;
        let mut surplus = 0;
        let mut total = 0;
        let mut token = Vec::new();
        loop {
            let page = worker.node.list(&self.source.collection, token).await?;
            let ids: Vec<&String> = page.documents.iter().map(|document| &document.doc_id).collect();
            let insert = "INSERT INTO surplus_ids SELECT id FROM unnest($1::text[]) AS d (id)
                WHERE NOT EXISTS (SELECT FROM present_ids AS p WHERE p.id = d.id OFFSET 0)";
            surplus += worker.client.execute(insert, &[&ids]).await?.cast_signed();
            total += ids.len() as i64;
            token = page.next_page_token;
            if token.is_empty() {
                return Ok((surplus, total));
            }
        }
    }
}

/// A refused edit is its row's fault only if the node takes others. So a refused `marker` fails the whole group.
async fn send(worker: &Worker<'_>, group: &mut Group, marker: Option<Edit>) -> Result<()> {
    group.bytes = 0;
    let mut edits = Vec::new();
    let mut rows = Vec::new();
    for (edit, values) in std::mem::take(&mut group.edits) {
        rows.push((edit.doc_id.clone(), values));
        edits.push(edit);
    }
    edits.extend(marker);
    let results = worker.node.write_durably(&worker.info, edits).await?.context(NO_VOLUME)?;
    if let Some(reason) = results.get(rows.len()).and_then(node::refusal) {
        bail!("the node refuses writes: {reason}");
    }
    for ((id, values), result) in rows.into_iter().zip(&results) {
        match node::refusal(result) {
            Some(reason) if result.error.code == "UNAVAILABLE" => bail!("the node cannot write: {reason}"),
            Some(reason) => drop(group.rejected.insert(short(id), Reject { reason: reason.replace('\0', ""), values })),
            None => {
                worker.route.carried.inc();
                group.accepted.push(id);
                group.versions.push(result.version.clone());
            }
        }
    }
    Ok(())
}

fn is_invalid_value(error: &anyhow::Error) -> bool {
    error.downcast_ref().and_then(error_class) == Some("22")
}

const MAX_ID_BYTES: usize = 1024;

const fn is_id(id: &str) -> bool {
    !id.is_empty() && id.len() <= MAX_ID_BYTES
}

/// The beginning of an id that is too long for the index of `peat_rejects`.
fn short(mut id: String) -> String {
    id.truncate(id.floor_char_boundary(2 * MAX_ID_BYTES));
    id
}
