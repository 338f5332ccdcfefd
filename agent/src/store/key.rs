//! The keys that encrypt stored records, whose specs may have secrets.
//!
//! Each key serves one workload. Deleting it makes every copy of the record unreadable, also those in free pages.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use peat_agent_core::record::Record;
use peat_files::durable::{self, Mode};
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::rand::{SecureRandom as _, SystemRandom};
use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

/// Begins a record of format 2. Format 1 is JSON or its base64, and neither begins so.
const PREFIX: &str = "2:";

/// A key of ChaCha20-Poly1305.
pub(crate) struct Key([u8; 32]);

fn random<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).map_err(|_| io::Error::other("the system gives no random numbers"))?;
    Ok(bytes)
}

impl Key {
    pub(crate) fn generate() -> io::Result<Self> {
        random().map(Self)
    }

    pub(crate) fn to_hex(&self) -> String {
        hex::encode(self.0)
    }

    pub(crate) fn from_hex(text: &str) -> Option<Self> {
        hex::decode(text).ok()?.try_into().ok().map(Self)
    }

    /// None: the file is missing or damaged.
    pub(crate) fn read(path: &Path) -> io::Result<Option<Self>> {
        match fs::read(path) {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
            content => Ok(content?.try_into().ok().map(Self)),
        }
    }

    /// Reads a key, or durably writes a new one. The file is private, and so is a folder that this creates.
    pub(crate) fn read_or_create(path: &Path) -> io::Result<Self> {
        if let Some(key) = Self::read(path)? {
            return Ok(key);
        }
        let key = Self::generate()?;
        durable::create_folder(path.parent().unwrap_or(path), 0o700)?;
        durable::replace(path, Mode::PRIVATE, &key.0)?;
        Ok(key)
    }

    /// Removes the file of a key, if there is one.
    pub(crate) fn destroy(path: &Path) -> io::Result<()> {
        fs::remove_file(path).or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
    }

    /// Encrypts a record into a text.
    pub(crate) fn seal(&self, record: &Record) -> io::Result<String> {
        let nonce = random::<NONCE_LEN>()?;
        let mut content = serde_json::to_vec(record)?;
        let unique = Nonce::assume_unique_for_key(nonce);
        let sealed = self.cipher().and_then(|it| it.seal_in_place_append_tag(unique, Aad::empty(), &mut content).ok());
        sealed.ok_or_else(|| io::Error::other("the record cannot be encrypted"))?;
        Ok(format!("{PREFIX}{}", BASE64.encode([&nonce[..], &content].concat())))
    }

    /// Decrypts the text of [`Self::seal`]. None: it has another key, or is no such text.
    pub(crate) fn open(&self, text: &[u8]) -> Option<Record> {
        let mut bytes = BASE64.decode(text.strip_prefix(PREFIX.as_bytes())?).ok()?;
        let (nonce, content) = bytes.split_first_chunk_mut()?;
        let json = self.cipher()?.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::empty(), content).ok()?;
        serde_json::from_slice(json).ok()
    }

    /// Whether a text has the format of [`Self::seal`].
    pub(super) fn is_sealed(text: &[u8]) -> bool {
        text.starts_with(PREFIX.as_bytes())
    }

    fn cipher(&self) -> Option<LessSafeKey> {
        UnboundKey::new(&CHACHA20_POLY1305, &self.0).ok().map(LessSafeKey::new)
    }
}
