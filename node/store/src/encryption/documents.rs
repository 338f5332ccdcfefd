//! Document encryption (`--encryption-key`): documents are encrypted before they are stored or sent.
//!
//! Neither this node's disk nor a peer without the key sees their content. Names, sizes and times stay visible.
//!
//! An envelope is `ENC:v1:2:`, the id of the key (8 hexadecimal digits), `:`, and the base64 of nonce (12 bytes),
//! ciphertext and tag (16): AES-256-GCM over the canonical JSON, with collection and document id as associated data and
//! a random nonce, so at most 2^32 documents under one key (NIST SP 800-38D). Envelopes of other implementations,
//! `ENC:v1:` and base64 without associated data, are read too.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use peat_files::hkdf;
use peat_node_core::docs::row::{RowError, RowView};
use peat_node_core::docs::{Document, Encrypted, encrypted};
use peat_node_core::ids::Key;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

/// Follows [`encrypted::PREFIX`] in envelopes that name their key and are bound to their document.
const BOUND: &str = "2:";

/// A document could not be encrypted. Documents within the size limits always can.
#[derive(Debug, thiserror::Error)]
#[error("encrypt a document")]
pub struct EncryptError;

/// A document as a reader gets it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Content {
    /// The document.
    Plain(Document),
    /// Its envelope, because this node does not have the key.
    Encrypted(String),
}

impl Content {
    /// The API's `json_data`: canonical JSON, or the bare envelope.
    pub fn to_json(&self) -> String {
        match self {
            Self::Plain(document) => document.to_json(),
            Self::Encrypted(envelope) => envelope.clone(),
        }
    }

    /// The document, if it could be decrypted.
    pub fn into_document(self) -> Option<Document> {
        match self {
            Self::Plain(document) => Some(document),
            Self::Encrypted(_) => None,
        }
    }
}

/// Encrypts documents with its first key and decrypts them with any. Without keys, documents stay plain. `Debug` hides
/// the keys.
#[derive(Clone, Default)]
pub struct DocumentCipher(Arc<[Cipher]>);

struct Cipher {
    /// Names the key in envelopes.
    key_id: String,
    key: LessSafeKey,
    key_for_files: [u8; 32],
    key_for_indexes: [u8; 32],
}

impl fmt::Debug for DocumentCipher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_enabled() { "Vault(..)" } else { "Vault(no key)" })
    }
}

impl DocumentCipher {
    /// Uses `keys`, the encrypting one first.
    pub fn of(keys: &[[u8; 32]]) -> Self {
        Self(keys.iter().filter_map(Cipher::new).collect())
    }

    /// Whether documents are encrypted.
    pub fn is_enabled(&self) -> bool {
        !self.0.is_empty()
    }

    /// The key that encrypts the content of new files. It follows from the first key, and does not reveal that.
    pub fn key_for_files(&self) -> Option<[u8; 32]> {
        self.0.first().map(|cipher| cipher.key_for_files)
    }

    /// The key of an index, which has what these keys decrypt. It changes with each of them, and with `secret`.
    pub fn key_for_index(&self, secret: &[u8]) -> [u8; 32] {
        let keys: Vec<u8> = self.0.iter().flat_map(|cipher| cipher.key_for_indexes).collect();
        hkdf::derive(secret, &keys, b"peat key of an index")
    }

    /// The content of the row of `key`; `None` if the document is deleted.
    ///
    /// # Errors
    /// [`RowError`] when the row is damaged.
    pub fn content(&self, key: &Key, view: &RowView<'_>) -> Result<Option<Content>, RowError> {
        let Some(envelope) = view.envelope() else { return Ok(view.document()?.map(Content::Plain)) };
        let decrypted = self.decrypt(key, envelope).map(Content::Plain);
        Ok(Some(decrypted.unwrap_or_else(|| Content::Encrypted(envelope.to_owned()))))
    }

    /// As [`DocumentCipher::content`], as text. Parses only documents that another implementation encrypted.
    pub fn text<'a>(&self, key: &Key, view: &RowView<'a>) -> Option<Cow<'a, str>> {
        let Some(envelope) = view.envelope() else { return view.text().map(Cow::Borrowed) };
        Some(self.decrypt_text(key, envelope).map_or(Cow::Borrowed(envelope), Cow::Owned))
    }

    /// The envelope of `document`, or `None` without a key. Reuses the envelope in `view` if it contains the same
    /// document under the first key, so that an unchanged document causes no change.
    ///
    /// # Errors
    /// [`EncryptError`].
    pub fn encrypt(
        &self,
        key: &Key,
        document: &Document,
        view: Option<&RowView<'_>>,
    ) -> Result<Option<Encrypted>, EncryptError> {
        let Some(cipher) = self.0.first() else { return Ok(None) };
        let stored = view.and_then(RowView::envelope).filter(|envelope| {
            cipher.decrypt(key, envelope).and_then(|json| Document::parse(&json).ok()).as_ref() == Some(document)
        });
        let envelope = match stored {
            Some(envelope) => envelope.to_owned(),
            None => cipher.encrypt(key, rand::random(), document.to_json())?,
        };
        Encrypted::new(envelope).map(Some).ok_or(EncryptError)
    }

    fn decrypt(&self, key: &Key, envelope: &str) -> Option<Document> {
        Document::parse(&self.decrypt_text(key, envelope)?).ok()
    }

    /// The JSON in an envelope of the document `key`. None if no key fits.
    pub fn decrypt_text(&self, key: &Key, envelope: &str) -> Option<String> {
        self.0.iter().find_map(|cipher| cipher.decrypt(key, envelope).or_else(|| cipher.decrypt_foreign(envelope)))
    }
}

impl Cipher {
    fn new(key: &[u8; 32]) -> Option<Self> {
        let key_id = hex::encode(&hkdf::derive(&[], key, b"peat id of a key of documents")[..4]);
        let key_for_files = hkdf::derive(&[], key, b"peat key of files");
        let key_for_indexes = hkdf::derive(&[], key, b"peat key of indexes");
        // Fails only for a key of another length.
        let key = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key).ok()?);
        Some(Self { key_id, key, key_for_files, key_for_indexes })
    }

    fn encrypt(&self, key: &Key, nonce: [u8; NONCE_LEN], text: String) -> Result<String, EncryptError> {
        let mut body = text.into_bytes();
        let aad = Aad::from(key.as_bytes());
        let encrypted = self.key.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), aad, &mut body);
        encrypted.map_err(|_| EncryptError)?;
        let body = STANDARD.encode([&nonce[..], &body].concat());
        Ok(format!("{}{BOUND}{}:{body}", encrypted::PREFIX, self.key_id))
    }

    fn decrypt(&self, key: &Key, envelope: &str) -> Option<String> {
        let (key_id, body) = envelope.strip_prefix(encrypted::PREFIX)?.strip_prefix(BOUND)?.split_once(':')?;
        if key_id == self.key_id { self.decrypt_body(Aad::from(key.as_bytes()), body) } else { None }
    }

    /// Decrypts an envelope of another implementation, whose JSON may not be canonical.
    fn decrypt_foreign(&self, envelope: &str) -> Option<String> {
        let json = self.decrypt_body(Aad::from(&[]), envelope.strip_prefix(encrypted::PREFIX)?)?;
        Some(Document::parse(&json).ok()?.to_json())
    }

    fn decrypt_body(&self, aad: Aad<&[u8]>, body: &str) -> Option<String> {
        let mut body = STANDARD.decode(body).ok()?;
        let (nonce, body) = body.split_first_chunk_mut::<NONCE_LEN>()?;
        let text = self.key.open_in_place(Nonce::assume_unique_for_key(*nonce), aad, body).ok()?;
        std::str::from_utf8(text).ok().map(str::to_owned)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use peat_node_core::ids::Collection;

    /// Made by another implementation.
    const FOREIGN: &str = "ENC:v1:AAECAwQFBgcICQoLfvzysdBfgWL7byF38+d5T13t4xnFKpCMZ7td7L8VGucgMnH9kKrjJxUkYw==";

    fn document() -> Document {
        Document::parse(r#"{"classified":"top-secret"}"#).unwrap()
    }

    fn key(collection: &str, id: &str) -> Key {
        Key::new(&Collection::parse(collection).unwrap(), id).unwrap()
    }

    fn envelope(cipher: &DocumentCipher, key: &Key) -> String {
        cipher.0[0].encrypt(key, rand::random(), document().to_json()).unwrap()
    }

    #[test]
    fn foreign_envelopes_are_decrypted() {
        let cipher = DocumentCipher::of(&[[0x41; 32], [0x42; 32]]);
        assert_eq!(cipher.decrypt(&key("papers", "any"), FOREIGN), Some(document()));
        assert_eq!(DocumentCipher::of(&[[0x43; 32]]).decrypt(&key("papers", "any"), FOREIGN), None);
        for wrong in [FOREIGN.replace("fvzy", "gvzy"), FOREIGN[..30].to_owned(), "ENC:v1:".to_owned()] {
            assert_eq!(cipher.decrypt(&key("papers", "any"), &wrong), None, "{wrong}");
        }
    }

    #[test]
    fn envelope_copied_to_another_document_is_rejected() {
        let cipher = DocumentCipher::of(&[[0x42; 32]]);
        let envelope = envelope(&cipher, &key("papers", "one"));
        assert_eq!(cipher.decrypt(&key("papers", "one"), &envelope), Some(document()));
        for other in [key("papers", "two"), key("paper", "sone"), key("other", "one")] {
            assert_eq!(cipher.decrypt(&other, &envelope), None, "{other:?}");
        }
    }

    #[test]
    fn wrong_key_or_changed_byte_decrypts_nothing() {
        let (cipher, place) = (DocumentCipher::of(&[[0x42; 32]]), key("papers", "one"));
        let envelope = envelope(&cipher, &place);
        assert!(Encrypted::new(envelope.clone()).is_some(), "{envelope}");
        assert_eq!(DocumentCipher::of(&[[0x43; 32]]).decrypt(&place, &envelope), None);
        assert_eq!(DocumentCipher::default().decrypt(&place, &envelope), None);
        let (head, body) = envelope.rsplit_once(':').unwrap();
        let swapped = if body.starts_with('A') { "B" } else { "A" };
        let (other_id, other_byte) = (format!("ENC:v1:2:00000000:{body}"), format!("{head}:{swapped}{}", &body[1..]));
        for wrong in [other_id, other_byte, envelope[..40].to_owned(), format!("{head}:"), head.to_owned()] {
            assert_eq!(cipher.decrypt(&place, &wrong), None, "{wrong}");
        }
    }

    #[test]
    fn first_key_encrypts_and_all_keys_decrypt() {
        let ([old, new], place) = ([[1; 32], [2; 32]], key("papers", "one"));
        let before = envelope(&DocumentCipher::of(&[old]), &place);
        let rotating = DocumentCipher::of(&[new, old]);
        assert_eq!(rotating.decrypt(&place, &before), Some(document()));
        let after = envelope(&rotating, &place);
        assert_eq!(DocumentCipher::of(&[new]).decrypt(&place, &after), Some(document()));
        assert_eq!(DocumentCipher::of(&[new]).decrypt(&place, &before), None);
        assert_ne!(after[..18], before[..18], "each names its key");
    }

    #[test]
    fn envelopes_never_repeat_and_debug_hides_keys() {
        let (cipher, place) = (DocumentCipher::of(&[[0x42; 32]]), key("papers", "one"));
        assert_ne!(
            cipher.encrypt(&place, &document(), None).unwrap(),
            cipher.encrypt(&place, &document(), None).unwrap()
        );
        assert_eq!(DocumentCipher::default().encrypt(&place, &document(), None).unwrap(), None);
        assert_eq!(format!("{cipher:?}"), "Vault(..)");
    }
}
