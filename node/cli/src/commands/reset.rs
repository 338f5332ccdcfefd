//! `peat-node reset`: makes a node that does not run forget one thing. Its documents stay.

use super::{CommandError, data_dir};
use crate::{KeyArgs, ResetArgs, Resettable};
use peat_files::text::given;
use peat_node_identity::{FIRST_SYNC_FILE, KEY_FILE, NODE_ID_FILE, site_state};
use peat_store::salvage;
use std::fs;
use std::io::{self, Write as _};
use std::path::PathBuf;

pub(super) fn run(
    ResetArgs { what, folders: KeyArgs { data_dir: data, key_dir } }: ResetArgs,
) -> Result<(), CommandError> {
    let data = data_dir(data.as_deref());
    let keys = key_dir.as_deref().and_then(given).map_or_else(|| data.clone(), PathBuf::from);
    let unreadable = |source| CommandError::Read { from: format!("{} (--data-dir)", data.display()), source };
    let lock = peat_store::lock(&data).map_err(unreadable)?;
    if lock.is_none() && what != Resettable::Quarantine {
        return Err(CommandError::Failed(format!("a node runs on {}: stop it first", data.display())));
    }
    let (paths, missing, done) = match what {
        Resettable::Identity => (
            vec![keys.join(site_state::FILE), data.join(NODE_ID_FILE), keys.join(KEY_FILE)],
            "the node has no key",
            "The node gets a new key at its next start. Peers that dial it need its new id, and a site a new invitation.",
        ),
        Resettable::Site => (
            vec![keys.join(site_state::FILE)],
            "the node is no site",
            "The node has forgotten its hub. With its old invitation it would join that again, so give it the new one before \
             it starts, as by `peat-node init FILE`. The new hub gets its documents.",
        ),
        Resettable::FirstSync => (
            vec![data.join(FIRST_SYNC_FILE)],
            "the node waits for no first sync",
            "The first sync counts as done. The node may lack documents, and its peers take it for complete.",
        ),
        Resettable::Quarantine => (
            salvage::quarantined_folders(&data).map_err(unreadable)?,
            "no store is quarantined",
            "The quarantined stores are deleted.",
        ),
    };
    let paths: Vec<PathBuf> = paths.into_iter().filter(|path| path.exists()).collect();
    if paths.is_empty() {
        return Ok(writeln!(io::stderr(), "nothing was changed in {}: {missing}", data.display())?);
    }
    for path in paths {
        let removed = if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
        removed
            .and_then(|()| peat_store::sync::parent(&path))
            .map_err(|source| CommandError::Write { path, source })?;
    }
    Ok(writeln!(io::stdout(), "{done}")?)
}
