//! Seals the spec of an order to the public keys of its agents, so that other nodes of the mesh cannot read it.
//!
//! The spec is encrypted once, with a random key. HPKE (RFC 9180, base mode) seals that key to each agent. The output of a
//! workload is sealed in the same way, to a key of the person who asked for it.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use curve25519_dalek::edwards::CompressedEdwardsY;
use orion::aead;
use orion::errors::UnknownCryptoError;
use orion::hazardous::hpke::{DHKEM_X25519_SHA256_CHACHA20, ModeBase};
use orion::hazardous::kem::x25519_hkdf_sha256::{DhKem, PrivateKey, PublicKey};
use peat_agent_core::command::{Command, STRICT_SPEC};
use peat_agent_core::fleet::report;
use peat_files::durable::{self, Mode};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use sha2::{Digest as _, Sha512};
use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;
use tracing::warn;

type Hpke = ModeBase<DHKEM_X25519_SHA256_CHACHA20>;

/// The field of a payload that replaces `spec`.
const SEALED_SPEC: &str = "sealed_spec";
/// The name of the only key that an answer is sealed to.
const REPLY: &str = "reply";
/// The name of the key that follows from the writer's signature. Earlier releases seal revisions only to it.
pub(super) const SIGNER: &str = "signer";
const FORMAT: u32 = 1;
const INFO: &[u8] = b"peat-agent sealed spec 1";
const KEY_BYTES: usize = 32;
const TAG_BYTES: usize = 16;

/// The files of an agent's key, beside its state file.
const PRIVATE_FILE: &str = "seal.key";
const PUBLIC_FILE: &str = "seal.pub";
/// The name under which an empty [`PRIVATE_FILE`] is kept.
const EMPTY_FILE: &str = "seal.key.empty";

/// A spec cannot be sealed or opened.
#[derive(Debug, thiserror::Error)]
pub enum SealError {
    /// A line of the file of keys cannot be used.
    #[error("line {0}: write the name of an agent and its key, as in its file {PUBLIC_FILE}")]
    Line(usize),
    /// Two lines name one agent.
    #[error("line {0}: this agent has another key in an earlier line")]
    Twice(usize),
    /// The sender did not know this agent.
    #[error("{SEALED_SPEC}: it is not sealed to this agent; add its {PUBLIC_FILE} to the sender's --agent-keys")]
    NotSealedToAgent,
    /// The field has another form than this release writes.
    #[error("{SEALED_SPEC}: it is not of format {FORMAT}")]
    Format,
    /// A request for output has no usable key.
    #[error("reply_key: write a public key of X25519 in base64")]
    ReplyKey,
    /// A key is wrong, or the content was changed.
    #[error(
        "{SEALED_SPEC}: it is damaged, or the sender's --agent-keys has another key than the agent's {PUBLIC_FILE}"
    )]
    Crypto,
}

impl From<UnknownCryptoError> for SealError {
    fn from(_: UnknownCryptoError) -> Self {
        Self::Crypto
    }
}

/// The value of [`SEALED_SPEC`].
#[derive(Serialize, Deserialize)]
struct Sealed {
    format: u32,
    /// By agent: the encapsulated key of HPKE, and then the sealed key of `content`.
    keys: BTreeMap<String, String>,
    /// The nonce, and then the JSON of the spec in XChaCha20-Poly1305.
    content: String,
}

/// Public keys that the sender has pinned, by agent.
#[derive(Debug, Clone, Default)]
pub struct AgentKeys(pub BTreeMap<String, [u8; KEY_BYTES]>);

impl AgentKeys {
    /// Reads lines `NAME KEY`. Empty lines and those that begin with `#` are skipped.
    ///
    /// # Errors
    /// The first line that cannot be used.
    pub fn parse(text: &str) -> Result<Self, SealError> {
        let mut keys = BTreeMap::new();
        for (number, line) in
            (1..).zip(text.lines().map(peat_files::text::trim)).filter(|(_, it)| !it.is_empty() && !it.starts_with('#'))
        {
            let (name, key) = line.rsplit_once(char::is_whitespace).ok_or(SealError::Line(number))?;
            let key = peat_files::key_file::key(key).ok_or(SealError::Line(number))?;
            if keys.insert(name.trim().to_owned(), key).is_some_and(|earlier| earlier != key) {
                return Err(SealError::Twice(number));
            }
        }
        Ok(Self(keys))
    }

    /// The entry for the key that an agent reports. None unless a line can hold it, since a report may have any text.
    pub(crate) fn reported(agent: &str, key: &str) -> Option<(String, [u8; KEY_BYTES])> {
        let line = Some(format!("{agent} {key}")).filter(|line| !line.contains(char::is_control))?;
        Self::parse(&line).ok()?.0.remove_entry(agent)
    }

    /// Replaces the spec of a command with one that only these agents can read.
    ///
    /// # Errors
    /// The payload is no JSON object, or a key is no valid point.
    pub fn seal(&self, command: &mut Command) -> Result<(), SealError> {
        let mut payload: Map<String, Value> = serde_json::from_str(&command.payload).map_err(|_| SealError::Format)?;
        let Some(spec) = payload.remove("spec").or_else(|| payload.remove(STRICT_SPEC)) else { return Ok(()) };
        payload.insert(SEALED_SPEC.to_owned(), self.seal_bytes(&command.id, spec.to_string().as_bytes())?);
        command.payload = Value::from(payload).to_string();
        Ok(())
    }

    /// With the id of the command, the content opens in no other command.
    fn seal_bytes(&self, command: &str, content: &[u8]) -> Result<Value, SealError> {
        let key = aead::SecretKey::generate(KEY_BYTES)?;
        let mut keys = BTreeMap::new();
        for (agent, public) in &self.0 {
            let mut sealed = [0; KEY_BYTES + TAG_BYTES];
            let public = PublicKey::from_slice(public)?;
            let encapsulated =
                Hpke::base_seal(&public, INFO, key.unprotected_as_bytes(), command.as_bytes(), &mut sealed)?;
            keys.insert(agent.clone(), BASE64.encode([&encapsulated.to_bytes()[..], &sealed].concat()));
        }
        // The library refuses to seal nothing.
        let content = if content.is_empty() { String::new() } else { BASE64.encode(aead::seal(&key, content)?) };
        Ok(json!(Sealed { format: FORMAT, keys, content }))
    }
}

/// Seals the answer to a command to the key that the command has.
pub(super) fn seal_reply(reply_key: &str, command: &str, content: &[u8]) -> Result<Value, SealError> {
    let key = peat_files::key_file::key(reply_key).ok_or(SealError::ReplyKey)?;
    AgentKeys([(REPLY.to_owned(), key)].into()).seal_bytes(command, content).map_err(|_| SealError::ReplyKey)
}

/// The key for the answers to one request. It is never stored.
#[derive(Debug)]
pub(crate) struct ReplyKey(SealKey);

impl ReplyKey {
    pub(crate) fn generate() -> Result<Self, SealError> {
        let (private, public) = DhKem::generate_keypair()?;
        Ok(Self(SealKey { private, public: BASE64.encode(public.to_bytes()) }))
    }

    /// In base64.
    pub(crate) fn public(&self) -> &str {
        &self.0.public
    }

    /// Opens the answer to a command.
    pub(crate) fn open(&self, command: &str, sealed: Value) -> Result<Vec<u8>, SealError> {
        open_bytes(sealed, command, REPLY, Some(&self.0))
    }
}

/// The private key of an agent, or of a signer.
#[derive(Debug)]
pub(crate) struct SealKey {
    private: PrivateKey,
    /// In base64.
    pub(super) public: String,
}

impl SealKey {
    /// Reads the key in a folder, or creates it. Writes the line for senders beside it.
    pub(super) fn open(folder: &Path, agent: &str) -> io::Result<Self> {
        let seed = read_or_create_seed(folder)?;
        let key = Self::derive(&seed).map_err(io::Error::other)?;
        let path = folder.join(PUBLIC_FILE);
        let line = format!("{agent} {}\n", key.public);
        if fs::read_to_string(&path).ok().as_ref() != Some(&line) {
            durable::replace(&path, Mode::DEFAULT, line.as_bytes())?;
        }
        Ok(key)
    }

    pub(super) fn derive(seed: &[u8]) -> Result<Self, SealError> {
        let (private, public) = DhKem::derive_keypair(seed)?;
        Ok(Self { private, public: BASE64.encode(public.to_bytes()) })
    }

    /// The key of X25519 that corresponds to a private key of Ed25519. See [`public_of_signer`].
    pub(super) fn of_signer(seed: &[u8]) -> Result<Self, SealError> {
        let private = PrivateKey::from_slice(&Sha512::digest(seed)[..KEY_BYTES])?;
        Ok(Self { public: BASE64.encode(PublicKey::try_from(&private)?.to_bytes()), private })
    }

    /// The signature of a report. None if the system gives no random numbers.
    pub(super) fn sign(&self, text: &str) -> Option<String> {
        let mut random = [0; KEY_BYTES];
        orion::util::secure_rand_bytes(&mut random).ok()?;
        Some(report::sign(self.private.unprotected_as_bytes().try_into().ok()?, text, random))
    }
}

/// The key of X25519 that corresponds to a public key of Ed25519. So the line that trusts a signer also serves to seal
/// to it. None if it is no point of the curve.
pub(super) fn public_of_signer(key: &[u8]) -> Option<[u8; KEY_BYTES]> {
    let point = CompressedEdwardsY::from_slice(key).ok()?.decompress().filter(|point| !point.is_small_order())?;
    Some(point.to_montgomery().to_bytes())
}

/// The names of the keys that the spec of a command is sealed to.
pub(super) fn recipients(command: &Command) -> Vec<String> {
    let payload: Value = serde_json::from_str(&command.payload).unwrap_or_default();
    payload[SEALED_SPEC]["keys"].as_object().into_iter().flat_map(|keys| keys.keys().cloned()).collect()
}

/// Deletes the key in a folder, so that the agent creates another one at its next start.
pub(crate) fn delete_key(folder: &Path) -> io::Result<()> {
    let files = [PRIVATE_FILE, PUBLIC_FILE].map(|name| folder.join(name));
    files.iter().filter(|file| file.exists()).try_for_each(|file| Ok(durable::remove(file)?))
}

/// The bytes from which the agent's key is derived.
fn read_or_create_seed(folder: &Path) -> io::Result<[u8; KEY_BYTES]> {
    let path = folder.join(PRIVATE_FILE);
    let text = match fs::read_to_string(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return create_seed(&path),
        text => text?,
    };
    if let Some(seed) = peat_files::key_file::key(text.trim()) {
        return Ok(seed);
    }
    if !is_left_by_power_cut(&path, &text)? {
        // A person may be able to repair it, and to open the orders that are sealed to it.
        return Err(io::Error::other(format!("{PRIVATE_FILE} has no key")));
    }
    // Without a key the machine could never follow a deployment, and nobody may be there to help it. A new key takes
    // nothing away: the file is kept, and headquarters still notices if it has recorded another key.
    let earlier = fs::read_to_string(folder.join(PUBLIC_FILE)).unwrap_or_default();
    durable::rename(&path, &folder.join(EMPTY_FILE))?;
    warn!(
        earlier_public_key = earlier.trim(),
        "{PRIVATE_FILE} is empty: it is kept as {EMPTY_FILE}, and a new key is created"
    );
    create_seed(&path)
}

/// Whether the file has its name but never got its content, which earlier releases allowed. Some file systems then
/// show zeros.
fn is_left_by_power_cut(path: &Path, text: &str) -> io::Result<bool> {
    // The size must confirm what was read. The agent writes no links: one may lead to a secret that is not there yet.
    let file = fs::symlink_metadata(path)?;
    Ok(text.bytes().all(|byte| byte == 0) && file.is_file() && file.len() == text.len() as u64)
}

fn create_seed(path: &Path) -> io::Result<[u8; KEY_BYTES]> {
    let mut seed = [0; KEY_BYTES];
    orion::util::secure_rand_bytes(&mut seed).map_err(io::Error::other)?;
    durable::create(path, Mode::PRIVATE, format!("{}\n", BASE64.encode(seed)).as_bytes())?;
    Ok(seed)
}

/// The command with its sealed spec opened. None if it has no such spec.
pub(super) fn open(command: &Command, agent: &str, key: Option<&SealKey>) -> Result<Option<Command>, SealError> {
    let mut payload: Map<String, Value> = serde_json::from_str(&command.payload).unwrap_or_default();
    let Some(sealed) = payload.remove(SEALED_SPEC) else { return Ok(None) };
    let spec = open_bytes(sealed, &command.id, agent, key)?;
    payload.insert(STRICT_SPEC.to_owned(), serde_json::from_slice(&spec).map_err(|_| SealError::Format)?);
    Ok(Some(Command { payload: Value::from(payload).to_string(), ..command.clone() }))
}

fn open_bytes(sealed: Value, command: &str, agent: &str, key: Option<&SealKey>) -> Result<Vec<u8>, SealError> {
    let sealed: Sealed =
        serde_json::from_value(sealed).ok().filter(|it: &Sealed| it.format == FORMAT).ok_or(SealError::Format)?;
    let decode = |text| BASE64.decode(text).map_err(|_| SealError::Format);
    let own = decode(sealed.keys.get(agent).ok_or(SealError::NotSealedToAgent)?)?;
    let (encapsulated, own) = own
        .split_at_checked(KEY_BYTES)
        .filter(|(_, own)| own.len() == KEY_BYTES + TAG_BYTES)
        .ok_or(SealError::Format)?;
    let SealKey { private, .. } = key.ok_or(SealError::Crypto)?;
    let mut content_key = [0; KEY_BYTES];
    Hpke::base_open(&PublicKey::from_slice(encapsulated)?, private, INFO, own, command.as_bytes(), &mut content_key)?;
    if sealed.content.is_empty() {
        return Ok(Vec::new());
    }
    Ok(aead::open(&aead::SecretKey::from_slice(&content_key)?, &decode(&sealed.content)?)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_key_file_is_kept_and_a_new_key_is_created() {
        for content in [&[][..], &[0; 45]] {
            let folder = tempfile::tempdir().unwrap();
            fs::write(folder.path().join(PRIVATE_FILE), content).unwrap();
            let key = SealKey::open(folder.path(), "edge").unwrap();
            assert_eq!(fs::read(folder.path().join(EMPTY_FILE)).unwrap(), content);
            assert_eq!(fs::read_to_string(folder.path().join(PUBLIC_FILE)).unwrap(), format!("edge {}\n", key.public));
            assert_eq!(SealKey::open(folder.path(), "edge").unwrap().public, key.public);
        }
    }

    #[test]
    fn damaged_or_linked_key_file_is_left_alone() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(PRIVATE_FILE);
        fs::write(&path, "half of a key").unwrap();
        SealKey::open(folder.path(), "edge").unwrap_err();
        assert_eq!(fs::read(&path).unwrap(), b"half of a key");

        fs::remove_file(&path).unwrap();
        fs::write(folder.path().join("secret"), "").unwrap();
        std::os::unix::fs::symlink("secret", &path).unwrap();
        SealKey::open(folder.path(), "edge").unwrap_err();
        assert!(path.is_symlink());
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 2);
    }

    #[test]
    fn only_the_pinned_agents_open_a_spec_and_only_in_its_command() {
        let folders = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let key = |index: usize| SealKey::open(folders[index].path(), &format!("edge {index}")).unwrap();
        let keys = [0, 1, 2].map(key);
        let line = |index: usize| std::fs::read_to_string(folders[index].path().join(PUBLIC_FILE)).unwrap();
        let pinned = AgentKeys::parse(&format!("# ships\n\n{}{}", line(0), line(1))).unwrap();
        let document = json!({ "target_id": "*", "command_type": "workload.apply", "payload_json": r#"{"strict_spec":"s3cret"}"# });
        let plain = Command::read("commands", "one", &document.to_string()).unwrap();
        let mut sealed = plain.clone();
        pinned.seal(&mut sealed).unwrap();
        assert!(!sealed.payload.contains("s3cret"));

        assert_eq!(open(&sealed, "edge 0", Some(&keys[0])).unwrap().as_ref(), Some(&plain));
        assert_eq!(open(&sealed, "edge 1", Some(&key(1))).unwrap(), Some(plain), "the key is kept");
        assert!(matches!(open(&sealed, "edge 2", Some(&keys[2])), Err(SealError::NotSealedToAgent)));
        assert!(matches!(open(&sealed, "edge 0", Some(&keys[2])), Err(SealError::Crypto)));
        assert!(matches!(
            open(&Command { id: "two".to_owned(), ..sealed }, "edge 0", Some(&keys[0])),
            Err(SealError::Crypto)
        ));
        assert!(matches!(AgentKeys::parse("\nedge short"), Err(SealError::Line(2))));
        assert!(matches!(
            AgentKeys::parse(&(line(0) + &line(1).replace("edge 1", "edge 0"))),
            Err(SealError::Twice(2))
        ));
    }
}
