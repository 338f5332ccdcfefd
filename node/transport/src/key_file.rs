//! Rotation of the shared key: the key file is applied while the node runs.

use super::close::CloseCode;
use super::{Keyring, Shared, Transport};
use peat_files::{Checked, FileError, FileSource, WatchedFiles};
use peat_node_identity::SharedKeys;
use std::path::Path;
use std::sync::Arc;
use tracing::{info, warn};

impl Transport {
    /// Loads the keys of `file` into `keyring`, now and whenever they change, until the transport closes.
    ///
    /// # Errors
    /// [`FileError`] if the file cannot be read or parsed now.
    pub fn watch_key_file(&self, keyring: &Arc<Keyring>, file: &Path) -> Result<(), FileError> {
        let parse = |[source]: [&FileSource; 1], [content]: [&[u8]; 1]| {
            let keys = SharedKeys::parse(&String::from_utf8_lossy(content));
            keys.map_err(|reason| FileError::content(source, reason))
        };
        let (files, keys) = WatchedFiles::open([FileSource::new("shared-key-file", file)], Box::new(parse))?;
        keyring.replace(&keys);
        self.0.tasks.spawn(watch(Arc::clone(&self.0), Arc::clone(keyring), files));
        Ok(())
    }
}

async fn watch(shared: Arc<Shared>, keyring: Arc<Keyring>, files: WatchedFiles<SharedKeys>) {
    let apply = async |checked| apply(&shared, &keyring, checked);
    peat_files::follow("the file of --shared-key-file", files, WatchedFiles::check, apply, &shared.stop).await;
}

/// Switches to keys that have changed, and closes the connections of withdrawn ones. An invalid file changes no key.
fn apply(shared: &Shared, keyring: &Keyring, Checked { change, is_stale }: Checked<SharedKeys>) {
    shared.metrics.shared_key_stale(is_stale);
    match change {
        None => {}
        Some(Ok(keys)) => {
            keyring.replace(&keys);
            info!(accepted = keys.all().count(), "the mesh has new keys: loaded --shared-key-file");
            shared.close_withdrawn();
        }
        Some(Err(error)) => {
            let reason: &dyn std::error::Error = &error;
            warn!(reason, "cannot load new shared keys, the current keys stay in use: correct --shared-key-file");
        }
    }
}

impl Shared {
    /// Closes the connections that were authenticated with a withdrawn key. Peers that have a current key dial again.
    fn close_withdrawn(&self) {
        for live in self.connections().values().filter(|live| !self.credentials.accepts_key(&live.proof)) {
            CloseCode::KEY_WITHDRAWN.close(&live.connection);
        }
    }
}
