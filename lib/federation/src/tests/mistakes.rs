//! An administrator makes mistakes, and undoes them at the hub alone.

use super::*;
use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

const HOME: &str = "hub.example:11204";

impl Harbour {
    fn announce(&mut self, id: u8, address: &str, relay: &str) {
        let gateways = vec![Gateway { id: vec![id; 32], addresses: vec![address.to_owned()] }];
        self.with(|site_table, issuer| site_table.set_gateways(gateways, relay.to_owned(), String::new(), issuer));
    }

    fn revoke(&mut self, seed: u8) {
        self.site_table.revoke([&key(seed).key()]);
        self.sync();
    }

    fn restore_into(&mut self, namespace: &str) -> BTreeMap<String, SiteError> {
        self.site_table.set_namespace(namespace, self.now);
        self.sync()
    }

    fn admits(&self, site: &TrustState) -> bool {
        meet(&self.site_table.trust_state().unwrap(), site, self.now).is_ok()
    }

    /// The site dials, and asks for a certificate if it is refused. Returns whether it is connected then.
    fn visit(&mut self, site: &mut TrustState) -> bool {
        if !addresses(site).contains(&HOME.to_owned()) {
            return false;
        }
        if let Some(theirs) = site.notice.clone() {
            self.with(|site_table, issuer| site_table.recover(&theirs, issuer));
            self.sync();
        }
        if !self.admits(site) {
            self.serve(site);
        }
        site.record_address(HOME);
        let notice = self.site_table.trust_state().unwrap().notice;
        site.learn(&Answer { notice, ..Answer::default() }).unwrap();
        self.admits(site)
    }
}

fn addresses(site: &TrustState) -> Vec<String> {
    site.gateways_to_dial().into_iter().flat_map(|gateway| gateway.addresses).collect()
}

fn grants(read: &[&str], write: &[&str]) -> Option<Grants> {
    let list = |entries: &[&str]| entries.iter().map(|entry| (*entry).to_owned()).collect();
    Some(Grants { read: list(read), write: list(write) })
}

#[test]
fn site_keeps_the_address_and_relay_that_worked_through_any_number_of_wrong_ones() {
    let mut hub = Harbour::new(1);
    hub.announce(7, HOME, "https://relay.example");
    let mut ship = hub.machine("ship", 10);
    for number in 0..20 {
        let wrong = format!("hub.example:{number}");
        hub.announce(7 + number / 10, &wrong, &format!("https://relay{number}.example"));
        assert!(hub.visit(&mut ship));
        assert_eq!(addresses(&ship), [&wrong, HOME]);
        assert_eq!(ship.relays()[1].url, "https://relay.example");
    }
    hub.announce(8, HOME, "");
    assert!(hub.visit(&mut ship));
    assert_eq!((addresses(&ship), ship.relays().len()), (vec![HOME.to_owned()], 1));
}

#[test]
fn pod_keeps_its_addresses_when_its_operator_sends_a_later_notice() {
    let mut hub = Harbour::new(1);
    hub.announce(7, HOME, "");
    let pod = hub.machine("ship", 10);
    hub.announce(7, "typo:1", "");
    let mut of_operator = TrustState { hub: hub.site_table.hub.clone(), worked: Vec::new(), ..pod.clone() };
    of_operator.keep_routes_of(&pod);
    assert_eq!(addresses(&of_operator), ["typo:1", HOME]);
}

#[test]
fn wider_rights_void_no_certificate_and_narrower_ones_do() {
    for (before, after, is_wider) in [
        (None, grants(&["charts"], &[]), true),
        (grants(&["charts:a"], &[]), grants(&[], &["charts"]), true),
        (grants(&["charts:a"], &["logs:b"]), grants(&["*:a"], &["*"]), true),
        (grants(&["charts"], &[]), grants(&["charts:a"], &[]), false),
        (grants(&["*:a"], &[]), grants(&["charts"], &[]), false),
        (grants(&[], &["logs"]), grants(&["logs"], &[]), false),
        (grants(&["charts"], &[]), None, false),
    ] {
        let mut hub = Harbour::new(1);
        let (mut ship, mut other) = (hub.machine("ship", 10), hub.machine("other", 11));
        for grants in [&before, &after] {
            hub.serve(&mut ship);
            hub.wanted.get_mut("ship").unwrap().grants.clone_from(grants);
            hub.sync();
        }
        hub.serve(&mut other);
        assert_eq!(meet(&other, &ship, START).is_ok(), is_wider, "{before:?} {after:?}");
        assert!(!hub.admits(&ship), "the hub makes it ask for the new certificate");
        hub.serve(&mut ship);
        assert!(hub.admits(&ship));
        assert_eq!(ship.site().unwrap().grants, after);
    }
}

#[test]
fn revoked_key_and_its_invitation_never_return() {
    let mut hub = Harbour::new(1);
    let invitation = hub.invite("lost", 50, false);
    let mut lost = invited(&invitation, 10);
    hub.serve(&mut lost);
    hub.revoke(10);
    assert!(!hub.admits(&lost));
    assert_eq!(hub.sync()["lost"], SiteError::Revoked);
    assert_eq!(hub.site_table.access()["lost"], Access::Revoked);

    let old = hub.remove("lost");
    let successor = hub.machine("lost", 11);
    assert!(hub.admits(&successor), "the name is free");
    hub.wanted.insert("lost".into(), old.clone());
    assert!(matches!(hub.sync()["lost"], SiteError::Superseded(_)) && hub.admits(&successor), "the old manifest");
    hub.remove("lost");
    assert!(!hub.admits(&successor));
    let by_key = SiteTerms { admits: key(10).key(), ..SiteTerms::default() };
    hub.wanted = [("lost".to_owned(), SiteTerms { renewal: 1, ..old }), ("found".to_owned(), by_key)].into();
    assert_eq!(Vec::from_iter(hub.sync().into_values()), [SiteError::Revoked, SiteError::Revoked]);
    hub.wanted.clear();
    let again = hub.invite("again", 60, false);
    for mut site in [lost, invited(&invitation, 12), invited(&again, 10)] {
        assert_eq!(hub.serve(&mut site), SiteError::Revoked.to_string());
    }
}

#[test]
fn successor_of_a_revoked_site_outlasts_a_restore_whichever_evidence_comes_first() {
    for steps in ["np", "pn", "nsp", "psn"] {
        let mut hub = Harbour::new(1);
        let mut stolen = hub.machine("ship", 10);
        let backup = hub.clone();
        hub.now += DAY;
        hub.revoke(10);
        let mut successor = hub.machine("ship", 11);
        hub = Harbour { now: hub.now + DAY, ..backup };
        for step in steps.chars().chain("ss".chars()) {
            match step {
                'n' => hub.with(|site_table, issuer| site_table.recover(successor.notice.as_ref().unwrap(), issuer)),
                'p' => hub.with(|site_table, issuer| site_table.witness(&successor.passport().unwrap(), issuer)),
                _ => drop(hub.sync()),
            }
        }
        hub.now += DAY;
        assert!(matches!(hub.sync()["ship"], SiteError::Superseded(_)), "{steps}");
        assert!(hub.admits(&successor) && !hub.admits(&stolen), "{steps}");
        assert_eq!(
            [hub.serve(&mut successor), hub.serve(&mut stolen)],
            [String::new(), SiteError::Revoked.to_string()]
        );
    }
}

#[test]
fn wrong_type_of_a_joined_site_is_refused_at_the_hub() {
    let mut hub = Harbour::new(1);
    let mut ship = hub.machine("ship", 10);
    hub.wanted.get_mut("ship").unwrap().is_cluster = true;
    assert_eq!(hub.sync()["ship"], SiteError::Type("ship".into()));
    hub.wanted.get_mut("ship").unwrap().is_cluster = false;
    hub.sync();
    assert_eq!(hub.serve(&mut ship), "");
}

#[test]
fn replaced_invitation_stays_bound_to_its_key() {
    let mut hub = Harbour::new(1);
    let invitation = hub.invite("ship", 50, false);
    let mut ship = invited(&invitation, 10);
    hub.serve(&mut ship);
    let old = hub.wanted.clone();
    hub.invite("ship", 51, false);
    hub.wanted = old;
    hub.sync();
    assert_eq!(hub.serve(&mut invited(&invitation, 11)), SiteError::Used("ship".into()).to_string());
    hub.now += YEAR;
    assert_eq!(hub.serve(&mut ship), "");
}

#[test]
fn restored_namespace_neither_loses_later_sites_nor_resumes_suspended_ones() {
    let mut hub = Harbour::new(1);
    hub.restore_into("first");
    let mut lost = hub.machine("lost", 10);
    let backup = hub.wanted.clone();
    hub.remove("lost");
    let late = hub.machine("late", 11);

    hub.wanted = backup;
    assert_eq!(hub.restore_into("second")["lost"], SiteError::RevokedSinceBackup("lost".into()));
    assert!(hub.admits(&late) && !hub.serve(&mut lost).is_empty());
    assert_eq!([0, 60].map(|later| hub.site_table.missing_peers(START + later).count()), [0, 1]);
    hub.wanted.insert("lost".into(), hub.site_table.sites["lost"].terms_to_resume());
    hub.now += DAY;
    hub.sync();
    assert_eq!(hub.serve(&mut lost), "");
    assert!(!hub.admits(&late), "nobody could see it without a PeatPeer");
}

#[test]
fn sites_that_were_pruned_with_their_namespace_return_with_their_manifests() {
    let mut hub = Harbour::new(1);
    hub.restore_into("first");
    let mut ship = hub.machine("ship", 10);
    let manifests = std::mem::take(&mut hub.wanted);
    hub.sync();
    hub.wanted = manifests;
    assert_eq!(hub.restore_into("second"), BTreeMap::new());
    assert_eq!(hub.serve(&mut ship), "");
}

/// Makes one mistake. `earlier`: the hub at other times.
fn blunder(hub: &mut Harbour, earlier: &[Harbour], rng: &mut ChaCha8Rng) {
    let backup = &earlier[rng.random_range(0..earlier.len())];
    let name = format!("site{}", rng.random_range(0..5));
    match (rng.random_range(0..12), hub.wanted.get_mut(&name)) {
        (0, _) => hub.announce(7, &format!("typo:{}", rng.random::<u16>()), "https://typo.example"),
        (1, _) => hub.wanted.clone_from(&backup.wanted),
        (2, _) => hub.wanted.clear(),
        (3, _) => drop(hub.wanted.remove(&name)),
        (4, _) => {
            hub.wanted.clone_from(&backup.wanted);
            hub.restore_into(&hub.now.to_string());
        }
        (5, _) => *hub = Harbour { now: hub.now, ..backup.clone() },
        (6, Some(terms)) => terms.admits = key(rng.random_range(200..250)).key(),
        (7, Some(terms)) => terms.is_cluster ^= true,
        (8, Some(terms)) => terms.may_order ^= true,
        (9, Some(terms)) => terms.grants = grants(&["typo"], &[]),
        (10, Some(terms)) => terms.invited_until = [None, Some(0)][rng.random_range(0..2)],
        (_, Some(terms)) => terms.renewal = rng.random_range(0..3),
        (_, None) => {}
    }
    hub.sync();
}

#[test]
fn every_site_returns_after_mistakes_are_undone_and_no_revoked_key_does() {
    for seed in 0..60 {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let mut hub = Harbour::new(1);
        hub.restore_into("first");
        hub.announce(7, HOME, "");
        let mut sites: Vec<TrustState> = (0..5).map(|n| hub.machine(&format!("site{n}"), 10 + n)).collect();
        let (right, mut earlier) = (hub.wanted.clone(), vec![hub.clone()]);
        hub.now += 60;
        hub.revoke(10);
        // A restored site table can learn of the revocation only from a site.
        assert!(hub.visit(&mut sites[1]));
        for _ in 0..12 {
            hub.now += rng.random_range(1..3 * DAY);
            blunder(&mut hub, &earlier, &mut rng);
            earlier.push(hub.clone());
            for site in sites.iter_mut().filter(|_| rng.random_bool(0.4)) {
                hub.visit(site);
            }
        }

        hub.wanted = right;
        hub.announce(7, HOME, "");
        for _ in 0..2 {
            hub.now += 60;
            hub.sync();
            for site in &mut sites {
                hub.visit(site);
            }
            // `kubectl peat resume --all`
            for (name, _) in hub.site_table.access().into_iter().filter(|(_, access)| *access == Access::Suspended) {
                hub.wanted.insert(name.clone(), hub.site_table.sites[&name].terms_to_resume());
            }
        }
        hub.sync();
        let connected: Vec<bool> = sites.iter_mut().map(|site| hub.visit(site)).collect();
        assert_eq!(connected, [false, true, true, true, true], "seed {seed}: {:?}", hub.sync());
    }
}

#[test]
fn site_recognises_a_suspended_key_but_no_revoked_or_foreign_one() {
    let mut hub = Harbour::new(1);
    let tablet = hub.machine("tablet", 10);
    let mut ship = hub.machine("ship", 11);
    let foreign = Harbour::new(5).machine("tablet", 10);
    let knows =
        |ship: &TrustState, other: &TrustState, seed| ship.has_certified(&other.passport().unwrap(), &key(seed).key());
    hub.remove("tablet");
    hub.serve(&mut ship);
    assert!(knows(&ship, &tablet, 10) && !knows(&ship, &tablet, 12) && !knows(&ship, &foreign, 10));
    hub.site_table.revoke([&key(10).key()]);
    hub.sync();
    hub.serve(&mut ship);
    assert!(!knows(&ship, &tablet, 10));
}
