//! Ed25519 signatures of messages.

use prost::Message;
use ring::rand::{SecureRandom as _, SystemRandom};
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair as _, UnparsedPublicKey};

/// An Ed25519 public key: 32 bytes.
pub type Key = Vec<u8>;

/// The holder of a private key.
pub trait Signer {
    /// Its public key.
    fn key(&self) -> Key;
    /// Signs `message`.
    fn sign(&self, message: &[u8]) -> Vec<u8>;
}

/// A message that is signed.
pub(crate) trait Statement: Message + Default {
    /// Precedes the message under the signature. The same keys sign X.509 and TLS, which begin otherwise.
    const PURPOSE: &'static str;
}

/// An encoded message with its signature.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Signed {
    #[prost(bytes, tag = "1")]
    pub(crate) body: Vec<u8>,
    #[prost(bytes, tag = "2")]
    pub(crate) signature: Vec<u8>,
}

impl Signed {
    pub(crate) fn new<T: Statement>(statement: &T, signer: &dyn Signer) -> Self {
        let body = statement.encode_to_vec();
        Self { signature: signer.sign(&text::<T>(&body)), body }
    }

    /// The message, without a check of its signature.
    pub(crate) fn unverified<T: Statement>(&self) -> Option<T> {
        T::decode(&self.body[..]).ok()
    }

    /// The message, if `key` has signed it.
    pub(crate) fn verify<T: Statement>(&self, key: &[u8]) -> Option<T> {
        UnparsedPublicKey::new(&ED25519, key).verify(&text::<T>(&self.body), &self.signature).ok()?;
        self.unverified()
    }
}

fn text<T: Statement>(body: &[u8]) -> Vec<u8> {
    [T::PURPOSE.as_bytes(), &[0], body].concat()
}

/// A private key in memory. `Debug` shows its public half.
#[derive(Debug)]
pub struct SecretKey(Ed25519KeyPair);

impl SecretKey {
    /// None unless `seed` has 32 bytes.
    pub fn from_seed(seed: &[u8]) -> Option<Self> {
        Ed25519KeyPair::from_seed_unchecked(seed).ok().map(Self)
    }

    /// A random seed. None if the system has no randomness.
    pub fn random_seed() -> Option<Vec<u8>> {
        let mut seed = vec![0; 32];
        SystemRandom::new().fill(&mut seed).ok().map(|()| seed)
    }
}

impl Signer for SecretKey {
    fn key(&self) -> Key {
        self.0.public_key().as_ref().to_vec()
    }

    fn sign(&self, message: &[u8]) -> Vec<u8> {
        self.0.sign(message).as_ref().to_vec()
    }
}
