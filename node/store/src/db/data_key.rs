//! Where the data key of an encrypted store lies.
//!
//! A lost data key is a lost store, so there are two copies, in the file `seal` and in the keyspace `meta`. Either is
//! restored from the other.

use super::{FjallStore, META_FORMAT, OpenError};
use crate::StoreError;
use crate::codec::Codec;
use crate::encryption::at_rest::{Cipher, StoreKeyError, StoreKeys, WrappedKey};
use crate::format::Format;
use peat_files::durable::{self, Mode};
use std::fs;
use std::path::Path;
use tracing::info;

const FILE: &str = "seal";
pub(crate) const META_DATA_KEY: &str = "seal";

impl FjallStore {
    /// Decrypts the data key, or makes one for an empty store if there are keys. A plain store with rows stays plain:
    /// see [`crate::rebuild::encrypt`].
    pub(super) fn unlock(&mut self, keys: &StoreKeys) -> Result<(), OpenError> {
        let refused = |source| OpenError::Fatal(StoreError::Key { path: self.folder.clone(), source });
        let found = self.wrapped_data_keys();
        let (cipher, wrapped) = match (found.is_empty(), keys.is_empty()) {
            (true, _) if self.format.is_encrypted => return Err(refused(StoreKeyError::Damaged)),
            (true, true) => return Ok(()),
            (true, false) if !self.is_empty() => return Ok(()),
            (true, false) => Cipher::create(keys).map_err(refused)?,
            (false, _) => Cipher::open(keys, &found).map_err(refused)?,
        };
        if found.first().is_some_and(|before| *before != wrapped) {
            info!("the data key of the store is now encrypted with the first key of the key file");
        }
        self.write_data_key(&wrapped).map_err(|error| OpenError::new(&self.folder, error))?;
        self.codec = Codec::encrypted(cipher);
        Ok(())
    }

    /// Takes over the data key of another store, if it has one, so that its values can be copied to this empty one.
    pub(crate) fn copy_data_key(&mut self, wrapped: Option<&WrappedKey>, keys: &StoreKeys) -> Result<(), OpenError> {
        if let Some(wrapped) = wrapped {
            self.write_data_key(wrapped).map_err(|error| OpenError::new(&self.folder, error))?;
        }
        self.unlock(keys)
    }

    /// Writes both copies of the wrapped data key, unless they are there.
    pub(super) fn write_data_key(&self, wrapped: &WrappedKey) -> fjall::Result<()> {
        let bytes = wrapped.bytes();
        if self.meta.get(META_DATA_KEY)?.is_none_or(|found| *found != *bytes) {
            let format = Format { is_encrypted: true, ..self.format() }.number();
            self.set_meta([(META_DATA_KEY, bytes), (META_FORMAT, &format.to_be_bytes())])?;
        }
        if read_file(&self.folder).as_ref() != Some(wrapped) {
            durable::replace(&self.folder.join(FILE), Mode::DEFAULT, bytes).map_err(std::io::Error::from)?;
        }
        Ok(())
    }

    pub(crate) fn wrapped_data_keys(&self) -> Vec<WrappedKey> {
        data_key_copies(&self.folder, self.meta.get(META_DATA_KEY).ok().flatten().as_deref())
    }

    /// Whether there is nothing that would have to be encrypted.
    fn is_empty(&self) -> bool {
        [&self.rows, &self.history, &self.quarantine].iter().all(|keyspace| keyspace.first_key_value().is_none())
    }
}

fn read_file(folder: &Path) -> Option<WrappedKey> {
    fs::read(folder.join(FILE)).ok().and_then(|bytes| WrappedKey::parse(&bytes))
}

/// Both copies of the store in `folder`, the file first; without those that are not in the right form.
pub(crate) fn data_key_copies(folder: &Path, in_meta: Option<&[u8]>) -> Vec<WrappedKey> {
    read_file(folder).into_iter().chain(in_meta.and_then(WrappedKey::parse)).collect()
}

#[cfg(test)]
mod tests;
