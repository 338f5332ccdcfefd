//! `peat-node export`: documents as lines of JSON.

use super::CommandError;
use super::output::{Progress, note_partial};
use crate::ClientArgs;
use peat_client::lines::write_line;
use std::io::{self, BufWriter, Write as _};

pub(super) async fn export(api: &ClientArgs, collections: Vec<String>) -> Result<(), CommandError> {
    collections.iter().try_for_each(|name| super::check_collection(name))?;
    let mut documents = super::connect(api)?.export(collections).await?;
    let mut out = BufWriter::new(io::stdout());
    let mut progress = Progress::new("exported");
    while let Some(document) = documents.next().await? {
        // None for a delete, which an export never has.
        let Some(json) = &document.json_data else { continue };
        write_line(&mut out, &document.collection, &document.doc_id, json)?;
        progress.add(1);
    }
    out.flush()?;
    progress.finish();
    if documents.is_partial {
        note_partial();
    }
    Ok(())
}
