//! `peat-node export`: documents as lines of JSON.

use super::CommandError;
use super::output::{Progress, note, note_partial};
use crate::ClientArgs;
use peat_client::lines::write_line;
use std::io::{self, BufWriter, Write as _};

pub(super) async fn export(api: &ClientArgs, collections: Vec<String>) -> Result<(), CommandError> {
    collections.iter().try_for_each(|name| super::check_collection(name))?;
    let client = super::connect(api)?;
    // A whole list such as `a,b` is among the names too.
    let mut empty: Vec<_> = collections.iter().filter(|name| !name.contains(',')).cloned().collect();
    let mut documents = client.export(collections).await?;
    let mut out = BufWriter::new(io::stdout());
    let mut progress = Progress::new("exported");
    while let Some(document) = documents.next().await? {
        // None for a delete, which an export never has.
        let Some(json) = &document.json_data else { continue };
        write_line(&mut out, &document.collection, &document.doc_id, json)?;
        empty.retain(|name| *name != document.collection);
        progress.add(1);
    }
    out.flush()?;
    progress.finish();
    if documents.is_partial {
        note_partial();
    }
    empty.iter().for_each(|name| note(&format!("this node has no documents in `{name}`")));
    super::sync_state::note_first_sync(&client).await;
    Ok(())
}
