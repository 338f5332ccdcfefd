//! The identity of a node: an Ed25519 key, whose public half is its endpoint id. Also the keys of its mesh, its place
//! among hub and sites ([`site_state`]) and the part that it holds ([`hold`]), with the files that keep them.
//!
//! The key is generated once, in the folder of `--key-dir`, or else in the data folder. In a pod it is in a memory volume,
//! or in the claim in which the pod keeps its store. So a restarted container keeps its identity.

pub mod hold;
mod shared_key;
pub mod site_state;
mod spare;

pub use shared_key::{INVALID_KEY, parse_keys};
pub use shared_key::{SharedKey, SharedKeys};
pub use spare::with_copies;

use iroh::{EndpointId, SecretKey, Signature};
use peat_files::durable::{self, DEFAULT_FOLDER_MODE, Mode, WriteError};
use peat_files::hkdf;
use peat_files::text;
use peat_node_core::ids::PeerId;
use spare::SparedFile;
use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use tracing::warn;

/// Name of the key file: the secret key as 64 hexadecimal digits and a newline, readable by its owner only.
pub const KEY_FILE: &str = "endpoint.key";

/// File in the data folder with the generated id of a node that has no `--node-id`.
pub const NODE_ID_FILE: &str = "node-id";

/// Length of a generated node id, which is a UUID.
const GENERATED_ID_BYTES: usize = 36;

/// File in the data folder that is there until the first sync is done.
pub const FIRST_SYNC_FILE: &str = "first-sync-pending";

/// File in the data folder with the peers that a node waits for, because it has lost its database.
pub const AWAITED_PEERS_FILE: &str = "last-seen.awaited";

/// File in the data folder with the time of the node.
pub const CLOCK_FILE: &str = "clock";

/// Why a key could not be loaded or generated.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// The file does not exist.
    #[error("no endpoint key at {}: run `peat-node keygen`", path.display())]
    Missing {
        /// The file.
        path: PathBuf,
    },
    /// The file exists. It is never overwritten.
    #[error("{} already has an endpoint key: delete it first to give the node a new endpoint id", path.display())]
    Exists {
        /// The file.
        path: PathBuf,
    },
    /// A file is where the folder of the key should be.
    #[error("{} is a file: name the directory that has, or gets, the file {KEY_FILE}", path.display())]
    NotAFolder {
        /// The file.
        path: PathBuf,
    },
    /// The content is not a key.
    #[error(
        "the endpoint key in {} is not 64 hexadecimal digits: restore the file, or run `peat-node reset identity` to \
         get a new key",
        path.display()
    )]
    Malformed {
        /// The file.
        path: PathBuf,
    },
    /// The file could not be read.
    #[error("read {}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
    /// The file could not be written.
    #[error("write {}", path.display())]
    Write {
        /// The file.
        path: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
}

/// The secret key of a node. `Debug` shows only its public half.
#[derive(Clone)]
pub struct Identity(SecretKey);

impl std::fmt::Debug for Identity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Identity({})", self.id().short())
    }
}

impl Identity {
    /// Loads the key in `folder`.
    ///
    /// # Errors
    /// [`IdentityError::Missing`], `NotAFolder`, `Malformed` or `Read`.
    pub fn load(folder: &Path) -> Result<Self, IdentityError> {
        let file = key_file(folder)?;
        let path = file.path.clone();
        let bytes = match file.read() {
            Ok(Some(bytes)) => bytes,
            Ok(None) => return Err(IdentityError::Missing { path }),
            Err(source) => return Err(IdentityError::Read { path, source }),
        };
        if fs::metadata(&path).is_ok_and(|file| file.permissions().mode() & 0o007 != 0) {
            warn!(path = %path.display(), "other users can access the endpoint key: set its mode to 0600");
        }
        let secret = parse_key(&bytes).ok_or(IdentityError::Malformed { path })?;
        Ok(Self(SecretKey::from_bytes(&secret)))
    }

    /// Generates a key in `folder`, which is created if it does not exist.
    ///
    /// # Errors
    /// [`IdentityError::Exists`], `NotAFolder` or `Write`.
    pub fn generate(folder: &Path) -> Result<Self, IdentityError> {
        let file = key_file(folder)?;
        let path = file.path.clone();
        if path.exists() {
            return Err(IdentityError::Exists { path });
        }
        // It may lead to a secret that is not mounted yet.
        if path.is_symlink() {
            return Err(IdentityError::Write {
                path,
                source: io::Error::other("it is a link to a file that is missing"),
            });
        }
        let identity = Self(SecretKey::generate());
        let mut text = hex::encode(identity.0.to_bytes());
        text.push('\n');
        if let Err(WriteError { source, .. }) = durable::create_folder(folder, DEFAULT_FOLDER_MODE) {
            return Err(IdentityError::Write { path, source });
        }
        match durable::create(&path, Mode::PRIVATE, text.as_bytes()) {
            Ok(()) => {
                file.repair();
                Ok(identity)
            }
            // Another process was faster.
            Err(error) if error.source.kind() == io::ErrorKind::AlreadyExists => Err(IdentityError::Exists { path }),
            Err(WriteError { path, source }) => Err(IdentityError::Write { path, source }),
        }
    }

    /// Loads the key in `folder`, or generates it if there is none.
    ///
    /// # Errors
    /// Those of [`Identity::load`] and [`Identity::generate`]. A key that cannot be loaded is never replaced.
    pub fn load_or_generate(folder: &Path) -> Result<Self, IdentityError> {
        match Self::load(folder) {
            Err(IdentityError::Missing { .. }) => Self::generate(folder),
            read => read,
        }
    }

    /// Derives the key of the node `node_id` from the shared key of its mesh, so that every member can compute its
    /// endpoint id.
    ///
    /// The derivation is that of peat-mesh: HKDF-SHA256 without salt, with `iroh:` and the name as info.
    pub fn derived(key: &SharedKey, node_id: &str) -> Self {
        let seed = hkdf::derive(&[], key.expose(), &[b"iroh:", node_id.as_bytes()].concat());
        Self(SecretKey::from_bytes(&seed))
    }

    /// The endpoint id: the public half.
    pub fn id(&self) -> PeerId {
        PeerId(*self.0.public().as_bytes())
    }

    /// Signs `message` with Ed25519.
    pub fn sign(&self, message: &[u8]) -> [u8; 64] {
        self.0.sign(message).to_bytes()
    }

    /// The private key, for the TLS of the mesh.
    pub fn secret(&self) -> SecretKey {
        self.0.clone()
    }
}

/// The file of the key in `folder`, which may not exist yet.
fn key_file(folder: &Path) -> Result<SparedFile, IdentityError> {
    if fs::metadata(folder).is_ok_and(|found| !found.is_dir()) {
        return Err(IdentityError::NotAFolder { path: folder.to_owned() });
    }
    Ok(SparedFile { path: folder.join(KEY_FILE), is_valid: |bytes| parse_key(bytes).is_some() })
}

fn parse_key(bytes: &[u8]) -> Option<[u8; 32]> {
    let bytes = text::read_bytes(bytes).ok()?;
    let mut secret = [0; 32];
    hex::decode_to_slice(text::trim(&String::from_utf8_lossy(&bytes)), &mut secret).ok()?;
    Some(secret)
}

fn node_id_file(data_dir: &Path) -> SparedFile {
    // An empty file is valid: it asks for a new id.
    let is_valid = |bytes: &[u8]| str::from_utf8(bytes).is_ok_and(|text| !text.contains('\0'));
    SparedFile { path: data_dir.join(NODE_ID_FILE), is_valid }
}

/// The content of [`NODE_ID_FILE`].
///
/// # Errors
/// It is missing, or no text.
pub fn read_node_id(data_dir: &Path) -> io::Result<String> {
    let file = node_id_file(data_dir);
    let bytes = file.read()?.ok_or(io::ErrorKind::NotFound)?;
    if !(file.is_valid)(&bytes) {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "it is damaged"));
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Restores the damaged files of an identity from their spare copies, and makes the copies that are missing.
pub fn repair_files(key_dir: &Path, data_dir: &Path) {
    if let Ok(key) = key_file(key_dir) {
        key.repair();
    }
    site_state::file(key_dir).repair();
    hold::file(data_dir).repair();
    // A name that an administrator has written may be edited in one letter, which would look like damage.
    if read_node_id(data_dir).is_ok_and(|id| id.len() == GENERATED_ID_BYTES) {
        node_id_file(data_dir).repair();
    }
}

/// Whether `id` is an Ed25519 public key. About half of all 32-byte values are not.
pub fn is_public_key(id: &PeerId) -> bool {
    EndpointId::from_bytes(&id.0).is_ok()
}

/// Whether the node `id` has signed `message` by [`Identity::sign`].
pub fn is_signed_by(id: &PeerId, message: &[u8], signature: &[u8]) -> bool {
    let (Ok(key), Ok(signature)) = (EndpointId::from_bytes(&id.0), signature.try_into()) else { return false };
    key.verify(message, &Signature::from_bytes(signature)).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_is_generated_once() {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path().join("not/there/yet");
        assert!(matches!(Identity::load(&folder), Err(IdentityError::Missing { .. })));
        let generated = Identity::load_or_generate(&folder).unwrap();
        assert_eq!(Identity::load_or_generate(&folder).unwrap().id(), generated.id());
        assert!(matches!(Identity::generate(&folder), Err(IdentityError::Exists { .. })));
        let mode = fs::metadata(folder.join(KEY_FILE)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }

    #[test]
    fn link_to_a_missing_key_stays() {
        let folder = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink("not-mounted", folder.path().join(KEY_FILE)).unwrap();
        assert!(matches!(Identity::load_or_generate(folder.path()), Err(IdentityError::Write { .. })));
        assert!(folder.path().join(KEY_FILE).is_symlink());
    }

    #[test]
    fn key_may_be_saved_by_an_editor() {
        let folder = tempfile::tempdir().unwrap();
        let id = Identity::generate(folder.path()).unwrap().id();
        let path = folder.path().join(KEY_FILE);
        let text = fs::read_to_string(&path).unwrap().to_uppercase();
        fs::write(&path, format!("\u{feff} {}\r\n\r\n", text.trim())).unwrap();
        assert_eq!(Identity::load(folder.path()).unwrap().id(), id);
    }

    #[test]
    fn file_in_place_of_the_folder_is_named() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for use_key in [Identity::load, Identity::generate, Identity::load_or_generate] {
            let error = use_key(file.path()).unwrap_err().to_string();
            assert!(error.starts_with(&format!("{} is a file: ", file.path().display())), "{error}");
        }
    }

    #[test]
    fn malformed_key_is_an_error_and_not_replaced() {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join(KEY_FILE), "not a key").unwrap();
        assert!(matches!(Identity::load_or_generate(folder.path()), Err(IdentityError::Malformed { .. })));
        assert_eq!(fs::read_to_string(folder.path().join(KEY_FILE)).unwrap(), "not a key");
    }

    #[test]
    fn derived_key_equals_that_of_peat_mesh() {
        let mesh = SharedKey::from([0x2a; 32]);
        let seed = Identity::derived(&mesh, "node-a").secret().to_bytes();
        assert_eq!(hex::encode(seed), "56e7da1eec4ce5dc522b686b30e17fb36a4cc41030b0540aeab7c9814c376a1d");
        for (name, id) in [
            ("node-a", "4229afe8d9c12d0acfd98cb56d4e2edd0e844442651a70a6995c2ed7ef100684"),
            ("node-b", "f0782d206a443de24a744a6682851c11b71813fd1c03c9447ddecd9a5e9df279"),
            ("peat-node-0", "eb93f1dc20949468c355dd59276d3f91e9e2da6c3ec7b1d2aa91a7af2f1d57fa"),
        ] {
            assert_eq!(Identity::derived(&mesh, name).id().to_string(), id);
        }
    }

    #[test]
    fn endpoint_ids_are_public_keys() {
        let folder = tempfile::tempdir().unwrap();
        assert!(is_public_key(&Identity::generate(folder.path()).unwrap().id()));
        assert!(is_public_key(&PeerId([0; 32])));
        assert!(!is_public_key(&PeerId([2; 32])));
    }

    #[test]
    fn debug_does_not_show_the_secret() {
        let folder = tempfile::tempdir().unwrap();
        let identity = Identity::generate(folder.path()).unwrap();
        let secret = hex::encode(identity.secret().to_bytes());
        assert!(!format!("{identity:?}").contains(&secret[..8]));
    }
}
