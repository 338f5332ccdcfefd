//! One signer, and the others that it trusts. Each of them can continue the deployments of all.

use super::issue::Issuer;
use super::seal::{self, AgentKeys, SIGNER, SealError};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use peat_agent_core::command::{Command, STRICT_SPEC};
use peat_agent_core::fleet::deployment::{DEPLOYMENT, Deployment};
use peat_issuers::Issuers;
use peat_names::command::desired_type;
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

/// The signing key of a command or a controller, and its file of trusted signers.
#[derive(Debug)]
pub struct Signers {
    pub(crate) own: Issuer,
    file: Option<PathBuf>,
    trusted: Option<Issuers>,
}

impl Signers {
    /// Without a file, it trusts only itself.
    ///
    /// # Errors
    /// The file cannot be read or used.
    pub fn open(own: Issuer, file: Option<PathBuf>) -> io::Result<Self> {
        Ok(Self { own, trusted: file.as_deref().map(read).transpose()?, file })
    }

    /// Whether the file has another list by now. One that cannot be read has none.
    pub(super) fn is_outdated(&self) -> bool {
        self.file.as_deref().and_then(|file| read(file).ok()).is_some_and(|list| Some(list) != self.trusted)
    }

    pub(super) fn reload(&mut self) {
        self.trusted = self.file.as_deref().and_then(|file| read(file).ok()).or_else(|| self.trusted.take());
    }

    /// Whether one of them has signed a document.
    pub(crate) fn have_signed(&self, command: &Command) -> bool {
        let is_trusted = |list: &Issuers| list.check(command.collection, &command.id, &command.fields()).is_ok();
        self.own.has_signed(command) || self.trusted.as_ref().is_some_and(is_trusted)
    }

    /// Whether the own controller acts on a document. The machines of a signer that does not trust it would refuse that.
    pub(super) fn is_followed(&self, command: &Command) -> bool {
        self.have_signed(command) && (command.target != DEPLOYMENT || self.is_trusted_by_writer(command))
    }

    /// Whether the writer of a deployment trusts the own key.
    fn is_trusted_by_writer(&self, command: &Command) -> bool {
        let deployment = serde_json::from_str::<Deployment>(&command.payload);
        self.own.has_signed(command) || deployment.is_ok_and(|it| it.signers.contains(&self.own_key()))
    }

    /// Why the others do not accept the own signature.
    pub(crate) fn distrust(&self) -> Option<String> {
        let list = self.trusted.as_ref()?;
        let file = self.file.as_ref()?.display();
        match list.name_of(self.own.public_key()) {
            None => Some(format!("{file} does not list this key: add its line with `peat-agent init --issuer`")),
            Some(name) if name == self.own.name() => None,
            Some(name) => Some(format!("{file} lists this key as {name}: call its file {name}.key")),
        }
    }

    /// The names of those that may deploy, and that another list lacks.
    pub(crate) fn missing_from<'a>(&'a self, other: &'a Issuers) -> impl Iterator<Item = &'a str> {
        self.trusted.iter().flat_map(|list| {
            let missing = list.keys_for(desired_type(false)).filter(|key| other.name_of(key).is_none());
            missing.filter_map(|key| list.name_of(key))
        })
    }

    fn own_key(&self) -> String {
        BASE64.encode(self.own.public_key())
    }

    /// The public keys of those that may deploy, in base64.
    pub(crate) fn keys(&self) -> BTreeSet<String> {
        self.recipients().0.into_keys().collect()
    }

    fn recipients(&self) -> AgentKeys {
        let keys =
            self.trusted.iter().flat_map(|list| list.keys_for(desired_type(false))).chain([self.own.public_key()]);
        AgentKeys(keys.filter_map(|key| Some((BASE64.encode(key), seal::public_of_signer(key)?))).collect())
    }

    /// Seals the spec of a document to all of them.
    pub(crate) fn seal(&self, command: &mut Command) -> Result<(), SealError> {
        let mut keys = self.recipients();
        keys.0.extend(AgentKeys::reported(SIGNER, &self.own.seal_key()?.public));
        keys.seal(command)
    }

    /// The payload of such a document, with its spec under [`STRICT_SPEC`].
    pub(crate) fn unseal(&self, command: &Command) -> Result<Value, SealError> {
        let opened = match seal::open(command, &self.own_key(), Some(&self.own.shared_seal_key()?)) {
            Err(SealError::NotSealedToAgent) => seal::open(command, SIGNER, Some(&self.own.seal_key()?)),
            opened => opened,
        };
        serde_json::from_str(&opened?.ok_or(SealError::Format)?.payload).or(Err(SealError::Format))
    }

    /// The spec alone.
    pub(crate) fn spec(&self, command: &Command) -> Result<Value, SealError> {
        Ok(self.unseal(command)?[STRICT_SPEC].take())
    }

    /// Whether such a document must be written again, so that it outlives the trust in its signer, and so that signers
    /// who were added since can read it.
    pub(crate) fn must_renew(&self, command: &Command) -> bool {
        !self.own.has_signed(command) || !self.keys().is_subset(&seal::recipients(command).into_iter().collect())
    }
}

fn read(file: &Path) -> io::Result<Issuers> {
    let failed = |reason: String| io::Error::other(format!("--signers: {} {reason}", file.display()));
    let text = File::open(file)
        .and_then(peat_files::text::read)
        .map_err(|error| failed(format!("cannot be read: {error}")))?;
    Issuers::parse(&text).map_err(failed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_signers_that_may_deploy_can_read_a_revision() {
        let [first, spare, restarter, stranger] = ["a", "b", "c", "d"].map(|name| Issuer::generate(name).unwrap());
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, format!("{}\n{} workload.restart\n", spare.line(), restarter.line())).unwrap();
        let first = Signers::open(first, Some(file.path().to_owned())).unwrap();
        let mut revision = Command::desired("peat.revision:web:1".to_owned(), &json!({ "spec": "s3cret" }));
        first.seal(&mut revision).unwrap();
        assert_eq!(first.spec(&revision).unwrap(), "s3cret");
        let read = [spare, restarter, stranger].map(|own| Signers::open(own, None).unwrap().spec(&revision).ok());
        assert_eq!(read, [Some(json!("s3cret")), None, None]);
    }
}
