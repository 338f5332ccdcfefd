//! `peat-node export`: documents as lines of JSON.

use super::CommandError;
use super::output::{Progress, note, note_partial};
use crate::ClientArgs;
use peat_client::Client;
use peat_client::lines::write_line;
use std::collections::BTreeSet;
use std::io::{self, BufWriter, Write as _};

pub(super) async fn export(api: &ClientArgs, collections: Vec<String>) -> Result<(), CommandError> {
    collections.iter().try_for_each(|name| super::check_collection(name))?;
    let client = super::connect(api)?;
    // A whole list such as `a,b` is among the names too.
    let mut empty: Vec<_> = collections.iter().filter(|name| !name.contains(',')).cloned().collect();
    let mut documents = client.export(collections).await?;
    let mut exported = BTreeSet::new();
    let mut out = BufWriter::new(io::stdout());
    let mut progress = Progress::new("exported");
    while let Some(document) = documents.next().await? {
        // None for a delete, which an export never has.
        let Some(json) = &document.json_data else { continue };
        write_line(&mut out, &document.collection, &document.doc_id, json)?;
        empty.retain(|name| *name != document.collection);
        if !exported.contains(&document.collection) {
            exported.insert(document.collection.clone());
        }
        progress.add(1);
    }
    out.flush()?;
    progress.finish();
    if documents.is_partial {
        note_partial();
    }
    empty.iter().for_each(|name| note(&format!("this node has no documents in `{name}`")));
    note_settings(&client, &exported).await;
    super::sync_state::note_first_sync(&client).await;
    Ok(())
}

/// Names the `exported` collections that have settings. The export is done, so a call that fails here changes nothing.
async fn note_settings(client: &Client, exported: &BTreeSet<String>) {
    let call = client.sidecar.list_collection_configs_with_options(Default::default(), client.deadline());
    let Ok(answer) = client.call(call).await else { return };
    let configs = answer.into_owned().configs.into_iter().filter(|config| exported.contains(&config.collection));
    let names: Vec<String> = configs.map(|config| format!("`{}`", config.collection)).collect();
    if !names.is_empty() {
        note(&format!(
            "an export leaves out the policies, merge rules and indexes of {}: set them before the import with \
             `peat-node collection set`, or use `peat-node backup --complete`",
            names.join(", ")
        ));
    }
}
