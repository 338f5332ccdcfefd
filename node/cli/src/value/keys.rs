//! Keys that encrypt documents and the store. `peat-node salvage` reads them too.

use super::{ConfigError, given, invalid, read_keys, secret};
use crate::Secret;
use peat_files::key_file;
use peat_node_identity::{INVALID_KEY, parse_keys};
use peat_store::encryption::at_rest::StoreKeys;
use peat_store::encryption::documents::DocumentCipher;

/// The keys of `--store-key-file`. Empty if the flag is not set.
pub fn store_keys(path: &Option<String>) -> Result<StoreKeys, ConfigError> {
    const FLAG: &str = "store-key-file";
    let Some(path) = given(path) else { return Ok(StoreKeys::default()) };
    StoreKeys::parse(&read_keys(FLAG, path)?).map_err(|error| invalid(FLAG, format!("{path}: {error}")))
}

/// Document encryption with the key of `--encryption-key` or those of `--encryption-key-file`. Off if neither is set.
pub fn document_encryption(key: &Option<Secret>, path: &Option<String>) -> Result<DocumentCipher, ConfigError> {
    let keys = match (secret(key), given(path)) {
        (Some(_), Some(_)) => {
            return Err(invalid("encryption-key-file", "cannot be combined with --encryption-key: remove one of them"));
        }
        (Some(text), None) => vec![key_file::key(text).ok_or_else(|| invalid("encryption-key", INVALID_KEY))?],
        (None, Some(path)) => {
            let keys = parse_keys(&read_keys("encryption-key-file", path)?);
            keys.map_err(|reason| invalid("encryption-key-file", format!("{path} {reason}")))?
        }
        (None, None) => Vec::new(),
    };
    Ok(DocumentCipher::of(&keys))
}
