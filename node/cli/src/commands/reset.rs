//! `peat-node reset`: makes a node that does not run forget one thing. Its documents stay.

use super::output::note;
use super::{CommandError, data_dir};
use crate::{KeyArgs, ResetArgs, Resettable};
use peat_federation::Invitation;
use peat_files::text::{self, given};
use peat_node_identity::{
    AWAITED_PEERS_FILE, CLOCK_FILE, FIRST_SYNC_FILE, KEY_FILE, NODE_ID_FILE, site_state, with_copies,
};
use peat_store::salvage;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

const REJOINS: &str = "with its old invitation, the node would join its old hub again";

pub(super) fn run(
    ResetArgs { what, join_file, folders: KeyArgs { data_dir: data, key_dir } }: ResetArgs,
) -> Result<(), CommandError> {
    let data = data_dir(data.as_deref());
    let keys = key_dir.as_deref().and_then(given).map_or_else(|| data.clone(), PathBuf::from);
    let unreadable = |source| CommandError::Read { from: format!("{} (--data-dir)", data.display()), source };
    let lock = peat_store::lock::exclusive(&data).map_err(unreadable)?;
    if lock.is_none() && what != Resettable::Quarantine {
        return Err(CommandError::Failed(format!("a node runs on {}: stop it first", data.display())));
    }
    let (paths, missing, done) = match what {
        Resettable::Identity => (
            [keys.join(site_state::FILE), data.join(NODE_ID_FILE), keys.join(KEY_FILE)].map(with_copies).concat(),
            "the node has no key",
            "The node gets a new key at its next start. Peers that dial it need its new id, and a site a new invitation.",
        ),
        Resettable::Site => (
            with_copies(keys.join(site_state::FILE)).to_vec(),
            "the node is no site",
            "The node has forgotten its hub. Give it the new invitation before it starts, as by `peat-node init FILE`. The \
             new hub gets its documents.",
        ),
        Resettable::FirstSync => (
            vec![data.join(AWAITED_PEERS_FILE), data.join(FIRST_SYNC_FILE)],
            "the node is not waiting for an initial sync",
            "The initial sync counts as done. The node may lack documents, and its peers take it for complete.",
        ),
        Resettable::Clock => (
            vec![data.join(CLOCK_FILE)],
            "the node has no time of its own",
            "The node accepts the clock of this machine at its next start.",
        ),
        Resettable::Quarantine => (
            [
                salvage::quarantined_folders(&data).map_err(unreadable)?,
                peat_content::quarantined_files(&data.join(peat_content::FOLDER)),
                vec![salvage::list_of_losses(&data), data.join(peat_store::UNNAMED_LOSS_FILE)],
            ]
            .concat(),
            "no store is quarantined",
            "The loss is accepted, and the node no longer reports it. Any quarantined stores are deleted.",
        ),
    };
    let paths: Vec<PathBuf> = paths.into_iter().filter(|path| path.exists()).collect();
    if paths.is_empty() {
        return Ok(writeln!(io::stderr(), "nothing was changed in {}: {missing}", data.display())?);
    }
    let invitation = join_file.as_deref().and_then(given).map(Path::new);
    if what == Resettable::Site && invitation.is_none() {
        note(REJOINS);
    } else if what == Resettable::Site
        && let Some(file) = invitation
        && is_of_present_hub(file, &keys)
    {
        let old = file.with_added_extension("old");
        note(&match fs::rename(file, &old) {
            Ok(()) => format!("the old invitation is now {}: the node needs a new one to start", old.display()),
            Err(error) => format!("cannot rename the old invitation {}: {error}; {REJOINS}", file.display()),
        });
    }
    for path in paths {
        let removed = match what {
            // Without the file, the node would take its store for a backup, and judge the clock by the rows.
            Resettable::Clock => File::create(&path).and_then(|file| file.sync_all()),
            _ if path.is_dir() => fs::remove_dir_all(&path),
            _ => fs::remove_file(&path),
        };
        removed
            .and_then(|()| peat_files::durable::sync_parent(&path).map_err(|error| error.source))
            .map_err(|source| CommandError::Write { path, source })?;
    }
    Ok(writeln!(io::stdout(), "{done}")?)
}

/// Whether `file` is an invitation of the hub that the node has. It may be that of the new hub already.
fn is_of_present_hub(file: &Path, keys: &Path) -> bool {
    let invitation = File::open(file).and_then(text::read_start).ok().and_then(|text| Invitation::parse(&text).ok());
    let saved = site_state::SiteState::load(keys).ok().flatten();
    invitation
        .zip(saved)
        .is_some_and(|(invitation, saved)| invitation.hub.lineage.first == saved.trust.hub.lineage.first)
}
