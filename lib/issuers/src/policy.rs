//! The issuers, and the command types that each may issue.

use crate::command::{CommandFields, FormatError};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use peat_files::text;
use ring::signature::{ED25519, ED25519_PUBLIC_KEY_LEN, UnparsedPublicKey};
use serde_json::{Map, Value};
use std::collections::BTreeMap;

/// The issuers by name. Default: deny.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Issuers(BTreeMap<String, Issuer>);

#[derive(Debug, Clone, PartialEq, Eq)]
struct Issuer {
    key: Vec<u8>,
    /// Empty: all.
    types: Vec<String>,
}

impl Issuer {
    /// An issuer whose line names no types may issue all of them.
    fn may_issue(&self, command_type: &str) -> bool {
        self.types.is_empty() || self.types.iter().any(|it| it == command_type)
    }
}

/// Why a command is not from an issuer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// It cannot have a signature.
    #[error(transparent)]
    Format(#[from] FormatError),
    /// It has no signature.
    #[error("issuer: missing; sign the command, or write it at a node whose endpoint id is in the file of issuers")]
    Unsigned,
    /// No issuer has its name.
    #[error("issuer: {0:?} is not in the file of issuers")]
    Unknown(String),
    /// The issuer, who may not issue this type.
    #[error("issuer: {0:?} may not order {1}")]
    Type(String, String),
    /// It was changed, or signed with another key.
    #[error("sig: not the signature of {0:?} for this order")]
    Signature(String),
}

impl Issuers {
    /// Parses lines of the form `NAME KEY [TYPE…]`. A word that begins with `#` begins a comment.
    ///
    /// # Errors
    /// The rest of a sentence that begins with the name of the file.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut issuers = BTreeMap::new();
        for (number, line) in (1..).zip(text.lines().map(text::trim)) {
            let wrong = |reason: &str| format!("has a line {number} {reason}");
            if line.contains('\r') {
                return Err(wrong("with a carriage return; end lines with LF or CRLF"));
            }
            let mut words = line.split_whitespace().take_while(|word| !word.starts_with('#'));
            let Some(name) = words.next() else { continue };
            let key = words.next().ok_or_else(|| wrong("without a key; write NAME KEY"))?;
            let key =
                hex::decode(key).or_else(|_| BASE64.decode(key)).ok().filter(|key| key.len() == ED25519_PUBLIC_KEY_LEN);
            let key = key.ok_or_else(|| {
                wrong("whose second word is neither an endpoint id nor an Ed25519 public key in base64")
            })?;
            let types = words.flat_map(|word| word.split_terminator(',')).map(str::to_owned).collect();
            if issuers.insert(name.to_owned(), Issuer { key, types }).is_some() {
                return Err(wrong("with the name of an earlier line"));
            }
        }
        Ok(Self(issuers))
    }

    /// The name of the issuer with this public key.
    pub fn name_of(&self, key: &[u8]) -> Option<&str> {
        self.0.iter().find(|(_, issuer)| issuer.key == key).map(|(name, _)| name.as_str())
    }

    /// The public keys of the issuers that may issue a type of command.
    pub fn keys_for<'a>(&'a self, command_type: &'a str) -> impl Iterator<Item = &'a [u8]> {
        self.0.values().filter(move |issuer| issuer.may_issue(command_type)).map(|issuer| issuer.key.as_slice())
    }

    /// Checks that an issuer signed the command in a document, and may issue its type.
    ///
    /// # Errors
    /// [`Refusal`]
    pub fn check(&self, collection: &str, id: &str, document: &Map<String, Value>) -> Result<(), Refusal> {
        let command = CommandFields::read(collection, id, document)?;
        let (name, signature) = command.signature().ok_or(Refusal::Unsigned)?;
        let Issuer { key, types } =
            self.0.get(name).ok_or_else(|| Refusal::Unknown(name.chars().take(80).collect()))?;
        if UnparsedPublicKey::new(&ED25519, key).verify(command.signed_text().as_bytes(), &signature).is_err() {
            return Err(Refusal::Signature(name.to_owned()));
        }
        let command_type = command.command_type().to_owned();
        if types.is_empty() || types.contains(&command_type) {
            Ok(())
        } else {
            Err(Refusal::Type(name.to_owned(), command_type))
        }
    }
}
