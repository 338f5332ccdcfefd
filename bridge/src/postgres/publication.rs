//! The publication of a bridge's imports, which has the name of its slot.
//!
//! An owner may publish a table with a column list or a row filter. The bridge never removes such a table, because it
//! could add it again only with all that the owner has left out.

use super::database::{quote, quote_table};
use anyhow::{Context as _, Result, bail, ensure};
use tokio_postgres::Client;
use tracing::warn;

/// Whether the row `r` of `pg_publication_rel` has a list or a filter. Servers before version 15 lack these columns.
const IS_RESTRICTED: &str = "coalesce(to_jsonb(r)->>'prattrs', to_jsonb(r)->>'prqual') IS NOT NULL";

/// What an owner has chosen of a table.
#[derive(Default)]
pub(super) struct Restriction {
    /// The numbers of the columns.
    pub(super) columns: Option<Vec<i16>>,
    /// A condition in SQL.
    pub(super) filter: Option<String>,
}

pub(super) struct Publication<'a> {
    pub(super) client: &'a Client,
    pub(super) name: &'a str,
}

impl Publication<'_> {
    pub(super) async fn create_if_missing(&self) -> Result<()> {
        let Self { client, name } = self;
        if client.query_opt("SELECT FROM pg_publication WHERE pubname::text = $1", &[name]).await?.is_some() {
            return Ok(());
        }
        // From version 18 on, a table cannot be updated if its replica identity has an unpublished column.
        let is_18 = "SELECT WHERE current_setting('server_version_num')::int >= 180000";
        let more =
            if client.query_opt(is_18, &[]).await?.is_some() { ", publish_generated_columns = stored" } else { "" };
        let create = format!("CREATE PUBLICATION {} WITH (publish_via_partition_root{more})", quote(name));
        client.batch_execute(&create).await.with_context(|| format!("let the database's owner run `{create}`"))
    }

    /// None if the table is published whole, or not at all.
    pub(super) async fn restriction(&self, table: u32) -> Result<Option<Restriction>> {
        let from = "FROM pg_publication_rel AS r JOIN pg_publication AS p ON p.oid = prpubid
            WHERE pubname::text = $1 AND prrelid = $2";
        if self.client.query_opt(&format!("SELECT {from} AND {IS_RESTRICTED}"), &[&self.name, &table]).await?.is_none()
        {
            return Ok(None);
        }
        let query = format!("SELECT prattrs::int2[], pg_get_expr(prqual, prrelid) {from}");
        let row = self.client.query_one(&query, &[&self.name, &table]).await?;
        Ok(Some(Restriction { columns: row.try_get(0)?, filter: row.try_get(1)? }))
    }

    /// Call it only for a table with a replica identity. Publishing another one makes its owner's updates fail.
    ///
    /// `was_restricted`: whether the last import of the table had a [`Restriction`].
    pub(super) async fn add(&self, table: &str, was_restricted: bool) -> Result<()> {
        let Self { client, name } = self;
        // From version 15 on, pg_publication_tables waits for each locked table.
        let query = "SELECT pubinsert AND pubupdate AND pubdelete AND pubviaroot AS is_whole,
                puballtables OR prrelid IS NOT NULL AS is_published
            FROM pg_publication AS p LEFT JOIN pg_publication_rel AS r ON prpubid = p.oid AND prrelid = to_regclass($2)
            WHERE pubname::text = $1";
        let row = client.query_one(query, &[name, &table]).await?;
        ensure!(
            row.try_get::<_, bool>("is_whole")?,
            "the publication must have all operations and whole partitioned tables: let its owner run `ALTER PUBLICATION \
             {name} SET (publish = 'insert, update, delete', publish_via_partition_root)`"
        );
        if row.try_get("is_published")? {
            return Ok(());
        }
        let add = format!("ALTER PUBLICATION {} ADD TABLE ONLY {table}", quote(name));
        if was_restricted {
            bail!("its column list or row filter has left the publication: let its owner run `{add}` with them");
        }
        // A bridge with another `name` has another publication.
        let other = format!(
            "SELECT pubname::text FROM pg_publication_rel AS r JOIN pg_publication AS p ON p.oid = prpubid
            WHERE starts_with(pubname::text, 'peat_') AND prrelid = to_regclass($1) AND {IS_RESTRICTED} LIMIT 1"
        );
        if let Some(other) = client.query_opt(&other, &[&table]).await? {
            let other: &str = other.try_get(0)?;
            bail!(
                "the publication {other} has a column list or row filter for it: let its owner run `{add}` with them"
            );
        }
        client.batch_execute(&add).await.with_context(|| format!("let the table's owner run `{add}`"))
    }

    /// A published table cannot be updated once it has lost its replica identity, so none stays without a need.
    pub(super) async fn remove_others(&self, tables: &[String]) -> Result<()> {
        let query = format!(
            "SELECT name, {IS_RESTRICTED} FROM pg_publication AS p JOIN pg_publication_rel AS r ON prpubid = p.oid
                JOIN pg_class AS c ON c.oid = prrelid, format('%s.%I', relnamespace::regnamespace, relname) AS name
            WHERE pubname::text = $1 AND name <> ALL($2)"
        );
        for row in self.client.query(&query, &[&self.name, &tables]).await? {
            if let Some(statement) = self.try_to_remove(row.try_get(0)?, row.try_get(1)?).await {
                warn!("a table is no longer imported: let the owner of the publication run `{statement}`");
            }
        }
        Ok(())
    }

    /// The same for one table, as the configuration names it. Returns the statement if an owner must run it.
    pub(super) async fn remove(&self, table: &str) -> Result<Option<String>> {
        let quoted = quote_table(self.client, table).await?;
        let query = format!(
            "SELECT {IS_RESTRICTED} FROM pg_publication_rel AS r JOIN pg_publication AS p ON p.oid = prpubid
            WHERE pubname::text = $1 AND prrelid = to_regclass($2)"
        );
        let Some(row) = self.client.query_opt(&query, &[&self.name, &quoted]).await? else { return Ok(None) };
        Ok(self.try_to_remove(&quoted, row.try_get(0)?).await)
    }

    async fn try_to_remove(&self, quoted: &str, is_restricted: bool) -> Option<String> {
        let remove = format!("ALTER PUBLICATION {} DROP TABLE ONLY {quoted}", quote(self.name));
        (is_restricted || self.client.batch_execute(&remove).await.is_err()).then_some(remove)
    }
}
