//! A site gets another key, and Git applies an earlier PeatPeer.

use super::*;

impl Harbour {
    /// Admits a machine by an invitation or by its key, and lets it connect.
    fn connected(&mut self, seed: u8, is_invited: bool) -> TrustState {
        let mut site = if is_invited {
            invited(&self.invite("kiosk", seed + 100, false), seed)
        } else {
            self.wanted.insert("kiosk".into(), SiteTerms { admits: key(seed).key(), ..SiteTerms::default() });
            assert_eq!(self.sync(), BTreeMap::new());
            invited(&Invitation { hub: self.site_table.hub.clone(), ..Invitation::default() }, seed)
        };
        assert!(self.lets_in(&mut site));
        site
    }

    fn lets_in(&mut self, site: &mut TrustState) -> bool {
        self.serve(site);
        let Some(passport) = site.passport() else { return false };
        let is_admitted = self.site_table.trust_state().unwrap().verify(&passport, self.now).is_ok();
        if is_admitted {
            self.with(|site_table, issuer| site_table.witness(&passport, issuer));
        }
        is_admitted
    }
}

/// Each order of two to four machines, each of which joins by an invitation or by its key.
fn histories() -> impl Iterator<Item = Vec<bool>> {
    (2..=4).flat_map(|length| (0..1 << length).map(move |bits| (0..length).map(|bit| bits >> bit & 1 == 1).collect()))
}

#[test]
fn no_earlier_manifest_readmits_its_key_or_pushes_out_the_successor() {
    for history in histories() {
        let mut hub = Harbour::new(1);
        let mut machines = Vec::new();
        for (seed, is_invited) in (10..).zip(&history) {
            machines.push((hub.connected(seed, *is_invited), hub.wanted.clone()));
        }
        let (successor, latest) = machines.pop().unwrap();
        for (place, (lost, manifest)) in machines.iter().enumerate() {
            for is_pruned_first in [false, true] {
                let case = format!("{history:?}, manifest {place}, pruned first: {is_pruned_first}");
                let mut hub = hub.clone();
                if is_pruned_first {
                    hub.remove("kiosk");
                }
                hub.wanted.clone_from(manifest);
                assert_eq!(hub.sync()["kiosk"], SiteError::Replaced("kiosk".into()), "{case}");
                assert!(!hub.lets_in(&mut lost.clone()), "{case}");
                assert_eq!(hub.lets_in(&mut successor.clone()), !is_pruned_first, "{case}");
                assert!(hub.site_table.knows(&lost.own.first), "the key can still be revoked: {case}");
                hub.wanted.clone_from(&latest);
                assert_eq!(hub.sync(), BTreeMap::new(), "{case}");
                assert!(hub.lets_in(&mut successor.clone()), "{case}");
            }
        }
    }
}

#[test]
fn key_returns_while_no_successor_has_joined_but_its_own_predecessor_does_not() {
    for history in histories().filter(|history| history.len() == 2) {
        let mut hub = Harbour::new(1);
        let mut first = hub.connected(10, history[0]);
        let of_first = hub.wanted.clone();
        let mut second = hub.connected(11, history[1]);
        let of_second = hub.wanted.clone();
        for _ in 0..2 {
            hub.invite("kiosk", 50, false);
            hub.wanted.clone_from(&of_first);
            hub.sync();
            assert!(!hub.lets_in(&mut first), "{history:?}");
            hub.wanted.clone_from(&of_second);
            assert_eq!(hub.sync(), BTreeMap::new(), "{history:?}");
            assert!(hub.lets_in(&mut second), "{history:?}");
        }
    }
}

#[test]
fn higher_renewal_admits_the_earlier_key_again() {
    for is_invited in [false, true] {
        let mut hub = Harbour::new(1);
        let mut found = hub.connected(10, is_invited);
        let of_found = hub.wanted["kiosk"].clone();
        let mut spare = hub.connected(11, true);
        let of_spare = hub.wanted.clone();
        hub.wanted.insert("kiosk".into(), SiteTerms { renewal: 1, ..of_found });
        assert_eq!(hub.sync(), BTreeMap::new());
        assert!(hub.lets_in(&mut found));
        hub.wanted = of_spare;
        hub.sync();
        assert!(hub.lets_in(&mut found) && !hub.lets_in(&mut spare));
    }
}

#[test]
fn earlier_manifest_of_the_same_machine_still_applies() {
    let mut hub = Harbour::new(1);
    hub.connected(10, true);
    let with_invitation = hub.wanted.clone();
    let mut machine = hub.connected(10, false);
    hub.wanted = with_invitation;
    assert_eq!(hub.sync(), BTreeMap::new());
    assert!(hub.lets_in(&mut machine));
}
