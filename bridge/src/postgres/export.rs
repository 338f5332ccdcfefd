//! Keeps a table equal to a collection. Rows and cursor share a transaction, and only a tombstone deletes.

mod rejects;

use super::database::{self, COMPARISON_COOLDOWN_FACTOR, REJECTS};
use super::rows::{Changes, ROWS, Rejected, Storage, Target};
use crate::config::postgres::{Export, Postgres};
use crate::health::{Retry, Status};
use crate::node::{Node, Watch, written_at};
use anyhow::{Context as _, Result, ensure};
use futures::TryStreamExt as _;
use peat_client::Known;
use peat_proto::sidecar::peat::node::v1::{KnownRange, WatchEvent, WatchRequest};
use rejects::Round;
use std::pin::pin;
use std::time::{Duration, SystemTime};
use tokio::time::{Instant, sleep_until};
use tokio_postgres::Client;
use tokio_util::sync::CancellationToken;
use tracing::info;

/// `storage` is a [`Storage`].
const CURSORS: (&str, &str) = (
    "peat_cursors",
    "table_name text PRIMARY KEY, collection text NOT NULL, storage text NOT NULL, token bytea NOT NULL,
     in_snapshot boolean NOT NULL, updated_at timestamptz NOT NULL",
);

/// How often the table and the connection are checked, also while nothing changes.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Up to this many waiting changes do not count as lag. On a busy node, some always arrive during the last read.
const MAX_CHANGES_BEHIND: u64 = 1000;

struct Cursor {
    /// As it was when the last comparison began.
    storage: Storage,
    token: Vec<u8>,
    in_snapshot: bool,
    is_up_to_date: bool,
    /// When an earlier session has last exported. The table can have no document that was written later.
    exported_until: Option<SystemTime>,
}

impl Cursor {
    /// The one that begins a comparison.
    const fn new(storage: Storage) -> Self {
        Self { storage, token: Vec::new(), in_snapshot: true, is_up_to_date: false, exported_until: None }
    }
}

pub(crate) struct Exporter {
    pub(crate) postgres: Postgres,
    pub(crate) export: Export,
    pub(crate) node: Node,
    pub(crate) status: Status,
}

impl Exporter {
    pub(crate) async fn run(self, stop: CancellationToken) {
        let mut retry = Retry::new(&self.status, &stop);
        self.status.route.fall_behind();
        while retry.after(self.session()).await {
            self.status.route.fall_behind();
        }
    }

    async fn session(&self) -> Result<()> {
        self.node.info().await?;
        let mut client = database::connect(&self.postgres).await?;
        let quoted = database::quote_table(&client, &self.export.table).await?;
        for table in [(quoted.as_str(), ROWS), CURSORS, REJECTS] {
            database::create_table(&mut client, table).await?;
        }
        database::migrate_rejects(&client).await?;
        let target = Target::prepare(&client, &quoted, self.export.on_expiry).await?;
        let work = format!("{} {:?}", self.export.collection, self.export.on_expiry);
        database::lock(&client, &target.name, &work, &self.status).await?;
        let mut cursor = self.read_cursor(&client, &target).await?;
        loop {
            self.follow(&mut client, &target, cursor).await?;
            info!(route = self.status.route.name, "rows of {} may have been deleted, so it is compared", target.name);
            self.status.route.fall_behind();
            cursor = Cursor::new(target.storage(&client).await?);
        }
    }

    /// Returns when somebody has deleted rows. It first reads the waiting changes, because only they show what has
    /// expired without being exported.
    async fn follow(&self, client: &mut Client, target: &Target, mut cursor: Cursor) -> Result<()> {
        let began = Instant::now();
        // A cursor counts as up to date while a few changes wait, and those of an outage may be so few.
        let mut cooldown_until = began + CHECK_INTERVAL;
        let (mut watch, mut events) = self.watch(client, target, &mut cursor).await?;
        let mut checks = tokio::time::interval(CHECK_INTERVAL);
        checks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut round = Round::default();
        let mut retry_at = Instant::now();
        loop {
            if !events.is_empty() {
                let is_comparing = cursor.in_snapshot;
                self.commit(client, target, &mut cursor, events).await?;
                self.status.working();
                if is_comparing {
                    cooldown_until = cooldown_until.max(Instant::now() + began.elapsed() * COMPARISON_COOLDOWN_FACTOR);
                }
            }
            events = tokio::select! {
                events = watch.next() => events?,
                () = sleep_until(retry_at), if !cursor.in_snapshot => {
                    let pause = round.step(self, client, target).await?;
                    retry_at = Instant::now() + pause;
                    Vec::new()
                }
                _ = checks.tick() => {
                    let storage = target.storage(client).await?;
                    ensure!(storage.files == cursor.storage.files, "the table was emptied or replaced, and is compared again");
                    if storage.may_lack_rows_of(&cursor.storage) && cursor.is_up_to_date && Instant::now() >= cooldown_until {
                        return Ok(());
                    }
                    self.status.route.rejects.set(database::count_rejects(client, &[&target.name]).await?);
                    let lifetime = self.node.lifetime(&self.export.collection).await?;
                    self.status.route.lifetime_seconds.set(lifetime.unwrap_or(0).cast_signed());
                    Vec::new()
                }
            };
        }
    }

    async fn read_cursor(&self, client: &Client, target: &Target) -> Result<Cursor> {
        let none = Cursor::new(target.storage(client).await?);
        let query =
            "SELECT collection, storage, token, in_snapshot, updated_at FROM peat_cursors WHERE table_name = $1";
        let Some(row) = client.query_opt(query, &[&target.name]).await? else { return Ok(none) };
        let collection: String = row.try_get("collection")?;
        if collection != self.export.collection {
            // A mistyped name must not mix two collections.
            let is_empty = client.query_opt(&format!("SELECT FROM {} LIMIT 1", target.name), &[]).await?.is_none();
            ensure!(is_empty, "the table has the collection {collection}: empty it, or delete its row in peat_cursors");
            return Ok(none);
        }
        let storage = Storage::parse(row.try_get("storage")?).or_reset_of(&none.storage);
        if storage.files != none.storage.files {
            return Ok(none);
        }
        let exported_until = Some(row.try_get("updated_at")?);
        Ok(Cursor {
            storage,
            token: row.try_get("token")?,
            in_snapshot: row.try_get("in_snapshot")?,
            exported_until,
            ..none
        })
    }

    /// Resumes at the cursor, or else asks the node for all that differs from the table.
    async fn watch(&self, client: &Client, target: &Target, cursor: &mut Cursor) -> Result<(Watch, Vec<WatchEvent>)> {
        let mut request =
            WatchRequest { collections: vec![self.export.collection.clone()], mirror: true, ..Default::default() };
        if cursor.in_snapshot {
            request.known = known(client, target).await?;
        }
        if !cursor.token.is_empty() {
            if let Some(resumed) =
                self.node.resume(WatchRequest { after: cursor.token.clone(), ..request.clone() }).await?
            {
                return Ok(resumed);
            }
            info!(route = self.status.route.name, "the node cannot resume at the cursor, so the table is compared");
            if !cursor.in_snapshot {
                request.known = known(client, target).await?;
            }
        }
        cursor.in_snapshot = true;
        Ok((self.node.watch(request).await?, Vec::new()))
    }

    async fn commit(
        &self,
        client: &mut Client,
        target: &Target,
        cursor: &mut Cursor,
        events: Vec<WatchEvent>,
    ) -> Result<()> {
        let route = &self.status.route;
        route.fall_behind();
        let mut changes = Changes::default();
        let mut behind = None;
        for mut event in events {
            cursor.token = std::mem::take(&mut event.token);
            if event.partial {
                let text = "the node holds only a part of the collection, or has quarantined or lost documents: the \
                            table lacks the same";
                route.warn("partial", text);
            }
            if let Some(progress) = event.progress.as_option() {
                behind = Some(progress.behind);
            } else if event.snapshot_complete {
                cursor.in_snapshot = false;
            } else {
                let is_old =
                    cursor.in_snapshot && cursor.exported_until.is_none_or(|until| written_at(&event) <= until);
                changes.add(event, is_old);
            }
        }
        let mut transaction = client.transaction().await?;
        let applied = target.apply(&mut transaction, changes).await?;
        let save = "INSERT INTO peat_cursors VALUES ($1, $2, $3, $4, $5, now()) ON CONFLICT (table_name) DO UPDATE
            SET collection = $2, storage = $3, token = $4, in_snapshot = $5, updated_at = now()";
        transaction
            .execute(
                save,
                &[&target.name, &self.export.collection, &cursor.storage.text(), &cursor.token, &cursor.in_snapshot],
            )
            .await?;
        transaction.commit().await.context("commit")?;
        route.carried.inc_by(applied.rows);
        for Rejected { id, reason, .. } in &applied.rejected {
            route.reject(format_args!("the document `{id}`"), reason);
        }
        if applied.missed > 0 {
            route.lose(applied.missed, "documents have expired before their last version was exported");
        }
        if let Some(behind) = behind {
            route.backlog.set(behind.cast_signed());
            cursor.is_up_to_date = behind <= MAX_CHANGES_BEHIND && !cursor.in_snapshot;
            if behind <= MAX_CHANGES_BEHIND {
                route.set_behind_since(None);
            }
        }
        Ok(())
    }
}

/// Describes the documents that exist in the table.
async fn known(client: &Client, target: &Target) -> Result<Vec<KnownRange>> {
    let query = format!(
        r#"SELECT id, version FROM {} WHERE deleted_at IS NULL AND NOT expired ORDER BY id COLLATE "C""#,
        target.name
    );
    let mut rows = pin!(client.query_raw(&query, [""; 0]).await?);
    let mut known = Known::default();
    while let Some(row) = rows.try_next().await? {
        let id: &str = row.try_get(0)?;
        // Somebody else may have inserted a row that no document can have.
        if (1..=1024).contains(&id.len()) {
            known.add(id, row.try_get(1)?);
        }
    }
    Ok(known.into_ranges())
}
