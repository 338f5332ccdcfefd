//! The part of `peat-bridge status` about tables, from the bridge's own tables in the database.

use super::database::{self, has_holder};
use super::import::{marker, runs_with_other_imports};
use super::slot::{Slot, describe_unused};
use crate::config::Config;
use crate::config::postgres::Postgres;
use crate::node::Node;
use anyhow::Result;
use peat_cli::output::{printable, table};
use tokio_postgres::Client;

const EXPORT: &str = "SELECT CASE WHEN in_snapshot THEN 'comparing' ELSE 'following' END
    FROM peat_cursors WHERE table_name = $1 AND collection = $2";

const IMPORT: &str =
    "SELECT CASE WHEN shape = '' THEN 'suspended' WHEN unconfirmed > confirmed THEN 'needs confirm-deletes'
        WHEN phase = 'follow' THEN 'following' ELSE 'comparing' END
    FROM peat_imports WHERE table_name = $1 AND collection = $2 AND slot = $3";

const REJECTS: &str = "SELECT table_name, count(*), quote_literal(table_name) FROM peat_rejects GROUP BY table_name";

pub(crate) async fn status(config: &Config, postgres: &Postgres, node: &Node) -> Result<String> {
    let client = &database::connect(postgres).await?;
    let slot = Slot::of(client, config.name()).await?;
    let mut rejects = Vec::<(String, i64, String)>::new();
    if database::exists(client, "peat_rejects").await? {
        for row in client.query(REJECTS, &[]).await? {
            rejects.push((row.try_get(0)?, row.try_get(1)?, row.try_get(2)?));
        }
    }
    let exports = postgres.export.iter().map(|export| (&export.table, &export.collection, None));
    let imports = postgres.import.iter().map(|import| (&import.table, &import.collection, Some(&slot)));
    let mut rows = Vec::new();
    for (configured, collection, slot) in exports.chain(imports) {
        let quoted = database::quote_table(client, configured).await?;
        let mut state = "no such table".to_owned();
        let mut rejected = 0;
        if database::exists(client, &quoted).await? {
            let name = database::full_name(client, &quoted).await?;
            state = state_of(client, &name, collection, slot).await?;
            rejected = rejects.extract_if(.., |(table, ..)| *table == name).map(|(_, count, _)| count).sum();
        }
        let direction = if slot.is_some() { "import" } else { "export" };
        rows.push([printable(configured), direction.to_owned(), printable(collection), state, rejected.to_string()]);
    }
    let mut text = table(["TABLE", "DIRECTION", "COLLECTION", "STATE", "REJECTED"], &rows);
    for (name, bytes) in Slot::unused(client).await? {
        text += &format!("\n{}.", describe_unused(&name, bytes));
    }
    for (name, count, literal) in rejects {
        text += "\n";
        text += &printable(&format!(
            "peat_rejects has {count} rows of {name}, which this configuration lacks. Unless another bridge has that \
             table, run `DELETE FROM peat_rejects WHERE table_name = {literal}`."
        ));
    }
    if runs_with_other_imports(client, postgres, &slot.name).await? {
        return Ok(format!("{text}\nA bridge with another configuration uses the slot {}.", slot.name));
    }
    for collection in marker::collections(node, config.partition(), &slot.name).await? {
        let is_imported = postgres.import.iter().any(|import| import.collection == collection);
        if !is_imported && !node.list(&collection, "", Vec::new()).await?.documents.is_empty() {
            text += &format!(
                "\nThe collection {0} is no longer imported, and has documents. `peat-bridge drop-import {0}` deletes \
                 those of the import.",
                printable(&collection)
            );
        }
    }
    Ok(text)
}

/// `slot`: that of an import.
async fn state_of(client: &Client, name: &str, collection: &str, slot: Option<&Slot>) -> Result<String> {
    if !has_holder(client, slot.map_or(name, |slot| &slot.name)).await? {
        return Ok("stopped".to_owned());
    }
    let row = match slot {
        Some(slot) => client.query_opt(IMPORT, &[&name, &collection, &slot.name]).await?,
        None => client.query_opt(EXPORT, &[&name, &collection]).await?,
    };
    Ok(row.map_or_else(|| Ok("not started".to_owned()), |row| row.try_get(0))?)
}
