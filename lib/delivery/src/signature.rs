//! Signs orders and reports with the key of a cluster's CA, so that any node may carry them.

use crate::Id;
use peat_federation::{Lineage, Message as _, Signer};
use ring::signature::{ED25519, UnparsedPublicKey};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;

/// A document that is signed. Its content names its place, so it is void under any other id.
pub trait Statement: Serialize + DeserializeOwned {
    /// The middle of its id.
    const KIND: &'static str;

    /// Its id.
    fn id(&self) -> Id<'_>;
}

#[derive(Deserialize)]
struct Envelope {
    body: String,
    /// The signer's [`Lineage`], which the reader may not know yet.
    keys: String,
    signature: String,
}

/// The JSON of the document. `signer` has the newest key of `keys`.
pub fn sign<T: Statement>(statement: &T, keys: &Lineage, signer: &dyn Signer) -> String {
    let body = json!(statement).to_string();
    let signature = hex::encode(signer.sign(&text::<T>(&body)));
    json!({ "body": body, "keys": hex::encode(keys.encode_to_vec()), "signature": signature }).to_string()
}

/// The content of the document `id`, and the key that has signed it. That is one of `known` or a successor, and is not
/// retired at `now`, in seconds.
pub fn open<T: Statement>(id: Id<'_>, json: &str, known: &Lineage, now: u64) -> Option<(T, Vec<u8>)> {
    let Envelope { body, keys, signature } = serde_json::from_str(json).ok()?;
    let shown = Lineage::decode(&hex::decode(keys).ok()?[..]).ok()?.since(&known.first);
    let keys = shown.as_ref().filter(|shown| shown.extends(known)).unwrap_or(known).trusted_keys(now);
    let text = text::<T>(&body);
    let signature = hex::decode(signature).ok()?;
    let key = keys.into_iter().rfind(|key| UnparsedPublicKey::new(&ED25519, key).verify(&text, &signature).is_ok())?;
    serde_json::from_str(&body).ok().filter(|statement: &T| statement.id() == id).map(|statement| (statement, key))
}

fn text<T: Statement>(body: &str) -> Vec<u8> {
    format!("peat delivery {} 1\0{body}", T::KIND).into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Order, Report};
    use peat_federation::SecretKey;

    #[test]
    fn only_a_present_key_of_the_signer_counts_and_only_in_its_place() {
        let [first, second, other] = [1, 2, 3].map(|seed| SecretKey::from_seed(&[seed; 32]).unwrap());
        let (known, order) = (Lineage::new(first.key()), Order { site: "aurora".into(), ..Order::default() });
        let mut rotated = known.clone();
        rotated.push(&first, second.key(), 100);
        let opens = |json: &str, known: &Lineage, now| open::<Order>(order.id(), json, known, now).is_some();
        let (old, new) = (sign(&order, &known, &first), sign(&order, &rotated, &second));
        assert!(opens(&new, &known, 100) && opens(&new, &Lineage::new(second.key()), 100));
        assert!(opens(&old, &rotated, 99) && !opens(&old, &rotated, 100));

        let mut forged = known.clone();
        forged.push(&other, other.key(), 100);
        assert!(!opens(&sign(&order, &forged, &other), &known, 0));
        assert!(!opens(&old.replace("false", "true"), &known, 0));
        assert!(open::<Order>(Id { site: "boreas", ..order.id() }, &old, &known, 0).is_none());
        assert!(open::<Report>(Id { kind: Report::KIND, ..order.id() }, &old, &known, 0).is_none());
    }
}
