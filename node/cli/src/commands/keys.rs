//! `peat-node keygen`, `id` and `derive-id`.

use super::output::{Printer, note};
use super::{CommandError, data_dir, owner};
use crate::value::check_name;
use crate::{Format, KeyArgs, Secret};
use peat_files::text::given;
use peat_node_identity::{Identity, IdentityError, KEY_FILE, SharedKey, with_copies};
use serde_json::json;
use std::path::Path;

pub(super) fn generate(args: KeyArgs) -> Result<(), CommandError> {
    use_key(args, Identity::generate)
}

pub(super) fn print_id(args: KeyArgs) -> Result<(), CommandError> {
    use_key(args, Identity::load_or_generate)
}

pub(super) fn derive_id(shared_key: &Secret, node_id: &str) -> Result<(), CommandError> {
    let key = SharedKey::parse(given(shared_key.expose()).unwrap_or_default());
    let key = key.map_err(|reason| CommandError::Usage(format!("--shared-key: {reason}")))?;
    let node_id = given(node_id).ok_or_else(|| CommandError::Usage("--node-id: is empty".to_owned()))?;
    let node_id = check_name("node-id", node_id).map_err(|error| CommandError::Usage(error.to_string()))?;
    print(&Identity::derived(&key, &node_id))
}

fn print(identity: &Identity) -> Result<(), CommandError> {
    let id = identity.id().to_string();
    Printer::new(Format::Text).line(&id, || json!(id))
}

/// Prints the id of the key that `get` finds or makes in the folder of the key.
fn use_key(args: KeyArgs, get: fn(&Path) -> Result<Identity, IdentityError>) -> Result<(), CommandError> {
    let (flag, folder): (_, std::path::PathBuf) = match args.key_dir.as_deref().and_then(given) {
        Some(key_dir) => ("key-dir", key_dir.into()),
        None => ("data-dir", data_dir(args.data_dir.as_deref())),
    };
    let is_new = !folder.join(KEY_FILE).exists();
    print(&get(&folder).map_err(|source| CommandError::Key { flag, source })?)?;
    if is_new {
        owner::hand_over(&folder, with_copies(folder.join(KEY_FILE)));
        note(&format!("created a new key in {}", folder.display()));
    }
    Ok(())
}
