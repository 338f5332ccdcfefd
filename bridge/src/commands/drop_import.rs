//! `peat-bridge drop-import`, which deletes the documents that an earlier import has left in a collection.

use crate::config::Config;
use crate::config::postgres::Postgres;
use crate::node::{self, Node, written_at};
use crate::postgres::import::marker::PastWrites;
use crate::postgres::import::own_slot;
use anyhow::{Context as _, Result, ensure};
use peat_cli::output::printable;
use peat_proto::sidecar::peat::node::v1::WatchRequest;

/// This many ids are named before the confirmation.
const EXAMPLES: usize = 10;

pub(super) async fn drop_import(
    config: &Config,
    postgres: &Postgres,
    node: &Node,
    collection: &str,
    is_confirmed: bool,
) -> Result<String> {
    let name = printable(collection);
    let is_imported = postgres.import.iter().any(|import| import.collection == collection);
    ensure!(!is_imported, "{name} is still imported: remove it from the configuration, and restart the bridge");
    let slot = own_slot(postgres, config.name()).await?;
    let past_writes = PastWrites::read(node, config.partition(), &slot, collection).await?;
    let past_writes = past_writes.with_context(|| format!("this bridge has no earlier import into {name}"))?;

    let mut deletes = Vec::new();
    let mut others = 0;
    let request = WatchRequest { collections: vec![collection.to_owned()], omit_documents: true, ..Default::default() };
    node.snapshot(request, |event| {
        if past_writes.time.contains(&written_at(&event)) {
            deletes.push(node::delete(collection, event.doc_id, Some(event.version)));
        } else {
            others += 1;
        }
    })
    .await?;

    let what = format!("{} documents of {name} that were last written while it was imported", deletes.len());
    if !is_confirmed {
        let examples = Vec::from_iter(deletes.iter().take(EXAMPLES).map(|edit| printable(&edit.doc_id))).join(", ");
        anyhow::bail!(
            "nothing was changed. Add --yes to delete the {what}, such as: {examples}. They include those that others \
             wrote in that time. {others} earlier or later documents stay"
        );
    }
    // The marker goes last, so that the command can be repeated.
    for edits in [deletes, vec![past_writes.delete]] {
        node.write_all(&edits).await.context("only a part was deleted, so run this again")?;
    }
    Ok(format!("Deleted the {what}. {others} others stay."))
}
