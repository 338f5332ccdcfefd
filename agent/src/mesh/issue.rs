//! Creates and signs commands, for `peat-agent order` and for deployments.

use super::seal::{SealError, SealKey};
use crate::clock::now;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use peat_agent_core::command::{COMMANDS, Command, STRICT_SPEC};
use peat_agent_core::id::WorkloadId;
use peat_agent_core::spec::Spec;
use peat_issuers::{CommandFields, FormatError, Issuers};
use peat_proto::agent::persys::agent::v1::ApplyWorkloadRequest;
use rcgen::{KeyPair, PKCS_ED25519, SigningKey as _};
use serde_json::{Map, Value, json};
use sha2::{Digest as _, Sha256};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// A command cannot be signed.
#[derive(Debug, thiserror::Error)]
pub enum IssueError {
    /// The file of the key cannot be read.
    #[error("read {}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The error of the system.
        source: std::io::Error,
    },
    /// The file has no such key. The error of the library is left out, because it may quote the file.
    #[error("{} has no Ed25519 private key in PEM; make one with `openssl genpkey -algorithm ed25519`", .0.display())]
    Key(PathBuf),
    /// The name of the file cannot be that of an issuer.
    #[error("{}: rename the file: its name becomes that of the signer, and must be UTF-8 without spaces", .0.display())]
    Name(PathBuf),
    /// The library fails to make a key or a signature.
    #[error("the cryptographic library failed")]
    Crypto(#[from] rcgen::Error),
    /// The payload is no JSON object.
    #[error(transparent)]
    Command(#[from] FormatError),
}

/// The private key of an issuer, and the name that agents know it by.
#[derive(Debug)]
pub struct Issuer {
    name: String,
    key: KeyPair,
}

impl Issuer {
    /// An issuer with a new key.
    ///
    /// # Errors
    /// The system gives no random numbers.
    pub fn generate(name: &str) -> Result<Self, IssueError> {
        Ok(Self { name: name.to_owned(), key: KeyPair::generate_for(&PKCS_ED25519)? })
    }

    /// Reads the private key from a PEM file.
    ///
    /// # Errors
    /// The file cannot be read, or has no Ed25519 key.
    pub fn read(name: &str, path: &Path) -> Result<Self, IssueError> {
        let pem = std::fs::read_to_string(path).map_err(|source| IssueError::Read { path: path.to_owned(), source })?;
        let key = KeyPair::from_pem(&pem).ok().filter(|key| key.is_compatible(&PKCS_ED25519));
        Ok(Self { name: name.to_owned(), key: key.ok_or_else(|| IssueError::Key(path.to_owned()))? })
    }

    /// Reads the private key of the issuer whose name the file has.
    ///
    /// # Errors
    /// The file cannot be read, has no Ed25519 key, or has a name that no issuer can have.
    pub fn from_file(path: &Path) -> Result<Self, IssueError> {
        Self::read(name_of(path)?, path)
    }

    /// Whether a command has the signature of this issuer.
    pub(crate) fn has_signed(&self, command: &Command) -> bool {
        Issuers::parse(&self.line())
            .is_ok_and(|own| own.check(command.collection, &command.id, &command.fields()).is_ok())
    }

    /// The key to which the specs of its deployments are sealed. Signatures of Ed25519 are deterministic, and this one
    /// is never published.
    pub(crate) fn seal_key(&self) -> Result<SealKey, SealError> {
        SealKey::derive(&Sha256::digest(self.key.sign(b"peat-agent key for deployments 1").or(Err(SealError::Crypto))?))
    }

    /// The key to which other signers seal.
    pub(super) fn shared_seal_key(&self) -> Result<SealKey, SealError> {
        // In PKCS #8, the seed follows the identifier of Ed25519 and the headers of two strings (RFC 8410).
        const BEFORE_SEED: &[u8] = &[0x2b, 0x65, 0x70, 0x04, 0x22, 0x04, 0x20];
        let mut windows = self.key.serialized_der().windows(BEFORE_SEED.len() + 32);
        SealKey::of_signer(windows.find_map(|window| window.strip_prefix(BEFORE_SEED)).ok_or(SealError::Crypto)?)
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn public_key(&self) -> &[u8] {
        self.key.public_key_raw()
    }

    /// The private key in PEM (PKCS #8), a secret.
    pub fn private_key(&self) -> String {
        self.key.serialize_pem()
    }

    /// The line for the agents' file of issuers.
    pub fn line(&self) -> String {
        format!("{} {}", self.name, BASE64.encode(self.key.public_key_raw()))
    }

    /// Signs a command.
    ///
    /// # Errors
    /// The payload is no JSON object.
    pub fn sign(&self, command: &mut Command) -> Result<(), IssueError> {
        let fields = command.fields();
        let signed = CommandFields::read(command.collection, &command.id, &fields)?
            .sign(&self.name, |text| self.key.sign(text))?;
        command.payload = signed["payload_json"].as_str().unwrap_or_default().to_owned();
        Ok(())
    }
}

/// The name of an issuer is that of its file, without the extension.
pub(crate) fn name_of(path: &Path) -> Result<&str, IssueError> {
    let name = path.file_stem().and_then(|name| name.to_str()).filter(|name| !name.contains(char::is_whitespace));
    name.ok_or_else(|| IssueError::Name(path.to_owned()))
}

/// The fields of a payload that carry the spec of a workload. None if it has no spec.
pub(crate) fn spec_fields(workload: &ApplyWorkloadRequest) -> Map<String, Value> {
    let fields = workload.spec.as_option().map(|spec| {
        [
            ("type", json!(workload.r#type)),
            ("revision_id", json!(workload.revision_id)),
            ("desired_state", json!(workload.desired_state)),
            (if has_new_fields(workload) { STRICT_SPEC } else { "spec" }, json!(spec)),
        ]
    });
    fields.into_iter().flatten().map(|(name, value)| (name.to_owned(), value)).collect()
}

/// A new command. Put its [`Command::document`] into the collection `commands`, under [`Command::id`].
///
/// `target` is the id of an agent, `*`, or `label:KEY=VALUE`. `command_type` is such as `workload.apply`. Other types need
/// only the id in `workload`, and `node.drain` and `node.undrain` nothing. Agents that receive it after `valid_for`
/// refuse it. Its generation is the time in milliseconds, or else the next one after `highest`.
pub fn command(
    target: &str,
    command_type: &str,
    workload: &ApplyWorkloadRequest,
    valid_for: Option<Duration>,
    highest: u64,
) -> Command {
    let now = now();
    let end = |time: Duration| now.plus(u64::try_from(time.as_millis()).unwrap_or(u64::MAX));
    let mut payload = Value::from(spec_fields(workload));
    payload["generation"] = now.0.max(highest.saturating_add(1)).into();
    if !workload.id.is_empty() {
        payload["workload_id"] = workload.id.as_str().into();
    }
    Command {
        collection: COMMANDS,
        id: new_id(target),
        target: target.to_owned(),
        command_type: command_type.to_owned(),
        created_at: now.seconds(),
        expires_at: valid_for.map_or(0, |time| end(time).seconds()),
        status: 1,
        payload: payload.to_string(),
    }
}

/// The id of a new command, in the partition that its target holds.
pub(crate) fn new_id(target: &str) -> String {
    peat_names::command::id_for(target, &uuid::Uuid::new_v4().to_string())
}

/// See [`Spec::has_new_fields`].
pub(crate) fn has_new_fields(workload: &ApplyWorkloadRequest) -> bool {
    let spec = WorkloadId::parse(&workload.id).ok().and_then(|id| Spec::parse(&id, None, &workload.spec).ok());
    spec.is_some_and(|spec| spec.has_new_fields())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_is_read_from_the_file_that_it_was_written_to() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("key.pem");
        let issuer = Issuer::generate("harbour").unwrap();
        std::fs::write(&file, issuer.private_key()).unwrap();
        assert_eq!(Issuer::read("harbour", &file).unwrap().line(), issuer.line());
        // As OpenSSL writes it, from RFC 8410.
        let body = "MC4CAQAwBQYDK2VwBCIEINTuctv5E1hK1bbY8fdp+K06/nwoy/HU++CXqI9EdVhC";
        std::fs::write(&file, format!("-----BEGIN PRIVATE KEY-----\n{body}\n-----END PRIVATE KEY-----\n")).unwrap();
        let line = "harbour Gb9ECWmEzf6FQbrBZ9w7lshQhqowtrbLDFw4rXAxZuE=";
        assert_eq!(Issuer::read("harbour", &file).unwrap().line(), line);
        std::fs::write(&file, KeyPair::generate().unwrap().serialize_pem()).unwrap();
        assert!(matches!(Issuer::read("harbour", &file), Err(IssueError::Key(_))), "another kind of key");
    }

    #[test]
    fn made_orders_are_understood() {
        let workload = json!({
            "id": "web",
            "revision_id": "r1",
            "desired_state": "DESIRED_STATE_STOPPED",
            "spec": { "container": { "image": "busybox" } },
        });
        let workload: ApplyWorkloadRequest = serde_json::from_value(workload).unwrap();
        for command_type in ["workload.apply", "workload.delete", "node.drain"] {
            command("aurora", command_type, &workload, Some(Duration::MAX), 0).parse().unwrap();
        }
    }
}
