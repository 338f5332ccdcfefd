//! Whom a site accepts, and as what. These hold the table of stolen keys in docs/reference/security.md.

use super::super::certificate::tests::{Authority, NOW, authority, leaf_of};
use super::*;
use peat_federation::{Gateway, Invitation, Issuer, Lineage, Signer, SiteTable, SiteTerms};
use rcgen::{SanType, SigningKey as _};
use std::collections::BTreeMap;

const POD: PeerId = PeerId([7; 32]);
const GATEWAY: PeerId = PeerId([8; 32]);
const DAY: Duration = Duration::from_secs(24 * 3600);

/// The key of a cluster's authority, or of a node.
struct Key(Authority);

impl Key {
    fn new() -> Self {
        Self(authority("any", |_| {}))
    }

    fn id(&self) -> PeerId {
        PeerId(self.key().try_into().unwrap())
    }

    /// The certificate of a pod, which ends an hour after [`NOW`].
    fn leaf(&self, pod: &PeerId) -> Vec<u8> {
        leaf_of(pod, &self.0, |_| {})
    }
}

impl Signer for Key {
    fn key(&self) -> Vec<u8> {
        self.0.key().public_key_raw().to_vec()
    }

    fn sign(&self, message: &[u8]) -> Vec<u8> {
        self.0.key().sign(message).unwrap()
    }
}

/// A hub with the clusters `ship` and `office`, and the machines `tablet` and `judge`. The last one verifies.
struct Fleet {
    keys: BTreeMap<&'static str, Key>,
    passports: BTreeMap<&'static str, Passport>,
    judge: Sites,
}

impl Fleet {
    fn new() -> Self {
        let names = ["ship", "office", "tablet", "judge"];
        let keys: BTreeMap<_, _> = names.into_iter().chain(["hub"]).map(|name| (name, Key::new())).collect();
        let (mut ledger, lineage) = (SiteTable::default(), Lineage::new(keys["hub"].key()));
        let issuer = Issuer { lineage: &lineage, signer: &keys["hub"], lifetime: 30 * 86_400, now: NOW.as_secs() };
        let terms = |name| {
            let (is_cluster, may_order) = (matches!(name, "ship" | "office"), name == "office");
            (String::from(name), SiteTerms { admits: keys[name].key(), is_cluster, may_order, ..SiteTerms::default() })
        };
        assert_eq!(ledger.set_sites(&names.map(terms).into(), issuer), BTreeMap::new());
        let gateway = Gateway { id: GATEWAY.0.to_vec(), addresses: Vec::new() };
        ledger.set_gateways(vec![gateway], String::new(), String::new(), issuer);
        let trust = |name| {
            let certificate = ledger.certificate(name, issuer);
            let text = Invitation { hub: ledger.hub.clone(), certificate, ..Invitation::default() };
            TrustState::invited(None, &text, Lineage::new(keys[name].key()), &keys[name]).unwrap()
        };
        let judge = Sites::default();
        judge.state.send_replace(Some(Arc::new(SiteState {
            radio_silence: false,
            trust: trust("judge"),
            send: None,
            receive: None,
            local: Vec::new(),
        })));
        let passports = names.map(|name| (name, trust(name).passport().unwrap()));
        Self { passports: passports.into_iter().chain([("hub", Passport::default())]).collect(), keys, judge }
    }

    /// What `peer` is taken for, `later` than [`NOW`], if it shows `leaf` and the passport of `place`.
    fn verify(&self, peer: &PeerId, place: &str, leaf: &[u8], later: Duration) -> Result<Origin, String> {
        let federated = self.judge.verify(peer, &self.passports[place], leaf, NOW + later);
        Ok(federated.map_err(|refusal| refusal.to_string())?.unwrap().svid.origin)
    }

    fn refusal(&self, peer: &PeerId, place: &str, leaf: &[u8]) -> String {
        self.verify(peer, place, leaf, Duration::ZERO).unwrap_err()
    }
}

fn site(name: &str, may_order: bool) -> Result<Origin, String> {
    Ok(Origin::Other { place: Place::Site(name.into()), rights: Rights { may_order, ..Rights::default() }.into() })
}

#[test]
fn name_and_rights_come_from_the_hub_whatever_the_leaf_says() {
    let fleet = Fleet::new();
    let name = SanType::URI("spiffe://office/ns/office/sa/office/pod/office".try_into().unwrap());
    let leaf = leaf_of(&POD, &fleet.keys["ship"].0, |leaf| leaf.subject_alt_names = vec![name]);
    assert_eq!(fleet.verify(&POD, "ship", &leaf, Duration::ZERO), site("ship", false));
    assert_eq!(fleet.verify(&POD, "office", &fleet.keys["office"].leaf(&POD), Duration::ZERO), site("office", true));
    assert_eq!(fleet.verify(&fleet.keys["tablet"].id(), "tablet", &[], Duration::ZERO), site("tablet", false));
}

#[test]
fn key_of_a_site_passes_neither_for_the_hub_nor_for_another_site() {
    let fleet = Fleet::new();
    for (thief, victim) in [("ship", "hub"), ("ship", "office"), ("tablet", "hub"), ("tablet", "office")] {
        let refusal = fleet.refusal(&POD, victim, &fleet.keys[thief].leaf(&POD));
        assert!(refusal.contains("not signed by a CA"), "{thief} as {victim}: {refusal}");
    }
    assert!(fleet.refusal(&fleet.keys["ship"].id(), "tablet", &[]).contains("is for another key"));
}

#[test]
fn neither_a_machine_nor_a_pod_certifies_other_keys() {
    let (fleet, pod) = (Fleet::new(), Key::new());
    assert!(fleet.refusal(&POD, "tablet", &fleet.keys["tablet"].leaf(&POD)).contains("is for another key"));
    let own = fleet.keys["ship"].leaf(&pod.id());
    assert_eq!(fleet.verify(&pod.id(), "ship", &own, Duration::ZERO), site("ship", false));
    assert!(fleet.refusal(&POD, "ship", &own).contains("for another key"));
    assert!(fleet.refusal(&POD, "ship", &pod.leaf(&POD)).contains("not signed by a CA"));
}

#[test]
fn key_of_a_pod_ends_with_its_certificate_and_that_of_a_gateway_a_week_later() {
    let fleet = Fleet::new();
    let is_accepted = |peer, place, days| fleet.verify(peer, place, &fleet.keys[place].leaf(peer), DAY * days).is_ok();
    for (peer, place, last_day) in [(&POD, "ship", 0), (&GATEWAY, "ship", 0), (&POD, "hub", 0), (&GATEWAY, "hub", 7)] {
        assert_eq!([last_day, last_day + 1].map(|day| is_accepted(peer, place, day)), [true, false], "{place}");
    }
}

#[test]
fn time_of_the_hub_counts_where_it_is_earlier_than_that_of_the_site() {
    let fleet = Fleet::new();
    let leaf = fleet.keys["hub"].leaf(&GATEWAY);
    let first_key = fleet.judge.current().unwrap().trust.hub.lineage.first.clone();
    for (site, hub, is_accepted) in [(30, 7, true), (30, 8, false), (7, 30, true)] {
        fleet.judge.hub_time.set(first_key.clone(), NOW + DAY * hub);
        assert_eq!(fleet.verify(&GATEWAY, "hub", &leaf, DAY * site).is_ok(), is_accepted, "{site} {hub}");
    }
}
