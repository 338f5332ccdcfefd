//! A hub and its sites, with a clock that the test sets.

mod enrolment;
mod mistakes;
mod replaced;
mod restored;

use super::*;
use std::collections::BTreeMap;

const DAY: u64 = 24 * 3600;
const YEAR: u64 = 365 * DAY;
const START: u64 = 1_800_000_000;

fn key(seed: u8) -> SecretKey {
    SecretKey::from_seed(&[seed; 32]).unwrap()
}

/// A hub whose keys have the seeds from `first` on.
#[derive(Clone)]
struct Harbour {
    first: u8,
    lineage: Lineage,
    site_table: SiteTable,
    wanted: BTreeMap<String, SiteTerms>,
    now: u64,
}

impl Harbour {
    fn new(first: u8) -> Self {
        let lineage = Lineage::new(key(first).key());
        let mut hub = Self { first, lineage, site_table: SiteTable::default(), wanted: BTreeMap::new(), now: START };
        hub.sync();
        hub
    }

    fn newest(&self) -> u8 {
        self.first + self.lineage.links.len() as u8
    }

    fn with<T>(&mut self, action: impl FnOnce(&mut SiteTable, Issuer<'_>) -> T) -> T {
        let signer = key(self.newest());
        action(&mut self.site_table, Issuer { lineage: &self.lineage, signer: &signer, lifetime: YEAR, now: self.now })
    }

    fn sync(&mut self) -> BTreeMap<String, SiteError> {
        let wanted = self.wanted.clone();
        self.with(|site_table, issuer| site_table.set_sites(&wanted, issuer))
    }

    fn rotate(&mut self) {
        let newest = self.newest();
        self.lineage.push(&key(newest), key(newest + 1).key(), self.now + YEAR);
        self.sync();
    }

    /// The invitation has the seed `secret`.
    fn invite(&mut self, name: &str, secret: u8, is_cluster: bool) -> Invitation {
        let terms = SiteTerms {
            admits: key(secret).key(),
            invited_until: Some(self.now + DAY),
            is_cluster,
            ..SiteTerms::default()
        };
        self.wanted.insert(name.to_owned(), terms);
        assert_eq!(self.sync(), BTreeMap::new());
        let hub = self.site_table.hub.clone();
        let name = name.to_owned();
        Invitation { hub, name, is_cluster, secret: vec![secret; 32], ..Invitation::default() }
    }

    fn remove(&mut self, name: &str) -> SiteTerms {
        let terms = self.wanted.remove(name).unwrap();
        self.sync();
        terms
    }

    /// Returns the refusal.
    fn serve(&mut self, site: &mut TrustState) -> String {
        let answer = self.with(|site_table, issuer| site_table.answer(site.request.as_ref().unwrap(), issuer));
        site.learn(&answer).unwrap();
        answer.refusal
    }

    /// Admits a machine whose key has the seed `seed`.
    fn machine(&mut self, name: &str, seed: u8) -> TrustState {
        let mut site = invited(&self.invite(name, seed + 100, false), seed);
        assert_eq!(self.serve(&mut site), "");
        site
    }
}

fn invited(invitation: &Invitation, seed: u8) -> TrustState {
    TrustState::invited(None, invitation, Lineage::new(key(seed).key()), &key(seed)).unwrap()
}

fn meet(verifier: &TrustState, other: &TrustState, now: u64) -> Result<VerifiedPassport, TrustError> {
    verifier.verify(&other.passport().unwrap(), now)
}

#[test]
fn time_counts_only_from_the_hub_and_for_the_request_that_has_asked() {
    let mut hub = Harbour::new(1);
    let request = hub.machine("tablet", 10).request.unwrap();
    assert_eq!(hub.with(|site_table, issuer| site_table.answer(&request, issuer)).signed_time, None);
    hub.rotate();
    let answer = hub.with(|site_table, issuer| site_table.answer(&request.with_nonce([1; 16]), issuer));
    assert_eq!(answer.time([1; 16], &hub.lineage), Some(START));
    assert_eq!(answer.time([2; 16], &hub.lineage), None, "a replayed answer");
    assert_eq!(answer.time([1; 16], &Harbour::new(7).lineage), None, "another hub");
}

#[test]
fn invitation_admits_one_key_and_that_one_again() {
    let mut hub = Harbour::new(1);
    let invitation = hub.invite("tablet", 50, false);
    let (mut first, mut second) = (invited(&invitation, 10), invited(&invitation, 11));
    assert_eq!(hub.serve(&mut first.clone()), "", "this answer is lost");
    let site_table = hub.site_table.clone();
    assert_eq!((hub.serve(&mut first), &hub.site_table), (String::new(), &site_table));
    assert_eq!(hub.serve(&mut second), SiteError::Used("tablet".into()).to_string());
    assert_eq!(meet(&hub.site_table.trust_state().unwrap(), &first, START).unwrap().keys, [key(10).key()]);

    let terms = hub.remove("tablet");
    hub.wanted.insert("other".into(), terms.clone());
    assert_eq!(hub.sync()["other"], SiteError::Taken("tablet".into()));
    hub.wanted = [("tablet".to_owned(), terms)].into();
    hub.sync();
    assert_eq!(hub.serve(&mut second), SiteError::Used("tablet".into()).to_string(), "applied again");
}

#[test]
fn invitation_that_is_expired_foreign_or_of_another_type_is_refused() {
    let (mut hub, mut other) = (Harbour::new(1), Harbour::new(5));
    let invitation = hub.invite("tablet", 50, false);
    assert_eq!(other.serve(&mut invited(&invitation, 10)), SiteError::Invalid.to_string());
    let guessed = Invitation { secret: vec![51; 32], ..invitation.clone() };
    assert_eq!(hub.serve(&mut invited(&guessed, 10)), SiteError::Unknown.to_string());
    let as_cluster = Invitation { is_cluster: true, ..invitation.clone() };
    assert_eq!(hub.serve(&mut invited(&as_cluster, 10)), SiteError::Type("tablet".into()).to_string());
    hub.now += DAY + 1;
    assert_eq!(hub.serve(&mut invited(&invitation, 10)), SiteError::Expired("tablet".into()).to_string());
}

#[test]
fn altered_request_is_refused() {
    let mut hub = Harbour::new(1);
    let request = invited(&hub.invite("tablet", 50, false), 10).request.unwrap().encode_to_vec();
    for at in 0..request.len() {
        let mut altered = request.clone();
        altered[at] ^= 1;
        let Ok(altered) = Request::decode(&altered[..]) else { continue };
        assert_eq!(hub.with(|site_table, issuer| site_table.answer(&altered, issuer)).certificate, None, "byte {at}");
    }
}

#[test]
fn site_returns_after_its_certificate_and_two_rotations() {
    let mut hub = Harbour::new(1);
    let mut site = hub.machine("ship", 10);
    for _ in 0..2 {
        hub.rotate();
        hub.now += 2 * YEAR;
    }
    let gateway = hub.site_table.trust_state().unwrap();
    assert_eq!(meet(&gateway, &site, hub.now), Err(TrustError::Untrusted));
    assert_eq!(hub.serve(&mut site), "");
    assert!(meet(&gateway, &site, hub.now).is_ok());
    assert_eq!(meet(&site, &gateway, hub.now).unwrap().keys, [key(3).key()]);
}

#[test]
fn site_whose_short_certificate_has_ended_returns_after_the_hub_raised_the_lifetime() {
    let mut hub = Harbour::new(1);
    let mut site = invited(&hub.invite("ship", 50, false), 10);
    let request = site.request.clone().unwrap();
    site.learn(&hub.with(|site_table, issuer| site_table.answer(&request, Issuer { lifetime: DAY, ..issuer })))
        .unwrap();
    hub.now += 2 * DAY;
    assert_eq!(hub.serve(&mut site), "");
    assert!(meet(&hub.site_table.trust_state().unwrap(), &site, hub.now).is_ok());
}

#[test]
fn sites_of_different_generations_accept_each_other() {
    let mut hub = Harbour::new(1);
    let early = hub.machine("early", 10);
    hub.rotate();
    let late = hub.machine("late", 11);
    assert!(meet(&early, &late, START).is_ok() && meet(&late, &early, START).is_ok());
}

#[test]
fn cluster_rotates_without_the_hub_and_never_returns_to_an_old_key() {
    let mut hub = Harbour::new(1);
    let invitation = hub.invite("ship", 50, true);
    let mut ship = invited(&invitation, 10);
    hub.serve(&mut ship);
    let (mut old, mut own) = (ship.clone(), ship.own.clone());
    own.push(&key(10), key(11).key(), START + DAY);
    let mut ship = TrustState::invited(Some(ship), &invitation, own, &key(11)).unwrap();
    let gateway = hub.site_table.trust_state().unwrap();
    assert_eq!(meet(&gateway, &ship, START).unwrap().keys, [key(10).key(), key(11).key()]);
    hub.now += 1;
    assert_eq!((hub.serve(&mut ship), ship.site().unwrap().key), (String::new(), key(11).key()));
    assert_eq!(hub.serve(&mut old), SiteError::Used("ship".into()).to_string());
}

#[test]
fn removed_site_is_refused_through_a_carrier_and_returns_with_its_record() {
    let mut hub = Harbour::new(1);
    let [mut ship, mut carrier, mut remote] =
        [("ship", 10), ("carrier", 11), ("remote", 12)].map(|(n, s)| hub.machine(n, s));
    let (old_notice, terms) = (Answer { notice: ship.notice.clone(), ..Answer::default() }, hub.remove("ship"));
    assert!(meet(&remote, &ship, START).is_ok());
    hub.serve(&mut carrier);
    assert_eq!(remote.learn(&Answer { notice: carrier.notice.clone(), ..Answer::default() }), Ok(true));
    assert_eq!(remote.learn(&old_notice), Ok(false));
    assert_eq!(meet(&remote, &ship, START), Err(TrustError::Void("ship".into())));
    assert_eq!(hub.serve(&mut ship), SiteError::Removed("ship".into()).to_string());
    hub.wanted.insert("ship".into(), terms);
    hub.sync();
    assert_eq!(hub.serve(&mut ship), "");
    assert!(meet(&remote, &ship, START).is_ok());
}

#[test]
fn withdrawn_right_to_order_voids_the_certificate() {
    let mut hub = Harbour::new(1);
    let mut site = hub.machine("office", 10);
    for (may_order, refusal) in
        [(true, TrustError::Outdated("office".into())), (false, TrustError::Void("office".into()))]
    {
        hub.wanted.get_mut("office").unwrap().may_order = may_order;
        hub.sync();
        assert_eq!(meet(&hub.site_table.trust_state().unwrap(), &site, START), Err(refusal));
        hub.serve(&mut site);
        assert_eq!(
            meet(&hub.site_table.trust_state().unwrap(), &site, START).unwrap().site.unwrap().may_order,
            may_order
        );
    }
}

#[test]
fn invitation_stays_used_when_the_clock_of_the_hub_was_ahead() {
    let mut hub = Harbour::new(1);
    let invitation = hub.invite("ship", 50, false);
    hub.serve(&mut invited(&invitation, 10));
    let terms = hub.remove("ship");
    hub.now += 2 * YEAR;
    hub.machine("new", 12);
    hub.now = START;
    hub.wanted.insert("other".into(), terms.clone());
    assert_eq!(hub.sync().get("other"), Some(&SiteError::Taken("ship".into())));
    hub.wanted.insert("ship".into(), terms);
    hub.sync();
    assert_eq!(hub.serve(&mut invited(&invitation, 11)), SiteError::Used("ship".into()).to_string());
}

/// Sites whose keys the hub knows.
fn numbered_sites(numbers: std::ops::Range<usize>) -> impl Iterator<Item = (String, SiteTerms)> {
    numbers.map(|n| (format!("{n:063}"), SiteTerms { admits: format!("{n:032}").into(), ..SiteTerms::default() }))
}

#[test]
fn full_site_table_forgets_the_removed_site_that_expired_first() {
    let mut hub = Harbour::new(1);
    for (name, seed) in [("old", 10), ("new", 11)] {
        hub.machine(name, seed);
        hub.remove(name);
        hub.now += DAY;
    }
    hub.wanted.extend(numbered_sites(1..MAX_SITES));
    assert_eq!(hub.sync().into_values().collect::<Vec<_>>(), [SiteError::Full]);
    hub.now += YEAR;
    assert_eq!(hub.sync(), BTreeMap::new());
    assert_eq!(["old", "new"].map(|name| hub.site_table.sites.contains_key(name)), [false, true]);
}

#[test]
fn hub_whose_clock_was_ahead_lifts_no_revocation() {
    let mut hub = Harbour::new(1);
    let sites: Vec<TrustState> = (10..80).map(|seed| hub.machine(&format!("ship-{seed}"), seed)).collect();
    hub.wanted.clear();
    hub.sync();
    for now in [START + 2 * YEAR, START] {
        hub.now = now;
        hub.sync();
        let trust = hub.site_table.trust_state().unwrap();
        let refused = sites.iter().filter(|site| matches!(meet(&trust, site, START), Err(TrustError::Void(_))));
        assert_eq!(refused.count(), sites.len());
    }
}

#[test]
fn revocation_holds_after_the_notice_had_no_room_for_it() {
    let mut hub = Harbour::new(1);
    let mut good = hub.machine("good", 10);
    let revoked = hub.machine("revoked", 11);
    let mut restored = hub.clone();
    hub.remove("revoked");
    hub.now += DAY;
    for numbers in [0..MAX_SITES / 2, MAX_SITES / 2..MAX_SITES] {
        hub.wanted.extend(numbered_sites(numbers));
        assert_eq!(hub.sync(), BTreeMap::new());
        hub.wanted.retain(|name, _| name == "good");
        hub.sync();
        hub.now += 2 * YEAR;
    }
    hub.now = START + DAY;
    hub.sync();
    let gateway = hub.site_table.trust_state().unwrap();
    assert!(gateway.notice().voided.len() <= MAX_SITES);
    assert_eq!(meet(&gateway, &revoked, hub.now), Err(TrustError::Void("revoked".into())));
    assert_eq!(hub.serve(&mut good), "");
    assert!(meet(&gateway, &good, hub.now).is_ok());
    restored.with(|site_table, issuer| site_table.recover(gateway.notice.as_ref().unwrap(), issuer));
    assert_eq!(
        meet(&restored.site_table.trust_state().unwrap(), &revoked, hub.now),
        Err(TrustError::Void("revoked".into()))
    );
}

#[test]
fn site_gives_up_a_certificate_from_a_hub_whose_clock_was_ahead() {
    let mut hub = Harbour::new(1);
    let mut site = hub.machine("ship", 10);
    for now in [START + 2 * YEAR, START + DAY] {
        hub.now = now;
        hub.serve(&mut site);
        assert_eq!(site.earliest(START), now);
    }
}

#[test]
fn hub_whose_clock_is_behind_shortens_no_certificate() {
    let edits: [fn(&mut SiteTerms); 3] = [|_| {}, |terms| terms.renewal += 1, |terms| terms.may_order = true];
    for edit in edits {
        let mut hub = Harbour::new(1);
        let mut site = hub.machine("ship", 10);
        edit(hub.wanted.get_mut("ship").unwrap());
        for now in [START - 2 * YEAR, START - 2 * YEAR + 30 * DAY, 60, START + DAY] {
            hub.now = now;
            hub.sync();
            assert_eq!(hub.serve(&mut site), "");
            let verified = meet(&hub.site_table.trust_state().unwrap(), &site, START + DAY).unwrap();
            assert_eq!(verified.site.unwrap().not_after, now.max(START) + YEAR);
        }
    }
}

#[test]
fn key_of_a_site_signs_no_certificate_link_or_notice_of_the_hub() {
    let mut hub = Harbour::new(1);
    let (mut victim, thief) = (hub.machine("victim", 10), hub.machine("thief", 11));
    let certificate = Certificate { name: "further".into(), key: key(12).key(), ..thief.site().unwrap() };
    let mut lineage = hub.lineage.clone();
    lineage.push(&key(11), key(11).key(), 0);
    let (certificate, hub_links) = (Some(Signed::new(&certificate, &key(11))), lineage.links.clone());
    let forged = Passport { certificate, hub_links: hub_links.clone(), site_links: Vec::new() };
    assert_eq!(victim.verify(&forged, START), Err(TrustError::Untrusted));
    assert_eq!(victim.verify(&Passport { hub_links, ..Passport::default() }, START).unwrap().keys, [key(1).key()]);
    for lineage in [lineage, hub.lineage.clone()] {
        let notice =
            RevocationList { hub: Hub { lineage, number: u64::MAX, ..Hub::default() }, ..RevocationList::default() };
        let news = Answer { notice: Some(Signed::new(&notice, &key(11))), ..Answer::default() };
        assert_eq!(victim.learn(&news), Ok(false));
    }
    assert_eq!(victim.learn(&thief.news()), Err(TrustError::WrongKey("thief".into())));
    let mut own = thief.own.clone();
    own.push(&key(11), key(12).key(), 0);
    assert_eq!(meet(&victim, &TrustState { own, ..thief }, START), Err(TrustError::WrongKey("thief".into())));
}

#[test]
fn earlier_key_of_the_hub_signs_no_notice() {
    let mut hub = Harbour::new(1);
    let mut stolen = hub.clone();
    hub.rotate();
    let mut site = hub.machine("ship", 10);
    stolen.now += YEAR;
    stolen.with(|site_table, issuer| {
        site_table.set_gateways(vec![Gateway::default()], String::new(), String::new(), issuer)
    });
    assert_eq!(site.learn(&stolen.site_table.trust_state().unwrap().news()), Ok(false));
}

#[test]
fn clock_that_was_never_set_refuses_only_what_had_expired() {
    let mut hub = Harbour::new(1);
    let old = hub.machine("old", 10);
    hub.now += 2 * YEAR;
    let (unset, current) = (hub.machine("unset", 11), hub.machine("current", 12));
    assert!(meet(&unset, &current, 0).is_ok());
    assert_eq!(meet(&unset, &old, 0), Err(TrustError::Expired("old".into())));
}

#[test]
fn site_with_a_known_key_needs_no_link_to_the_hub() {
    let mut hub = Harbour::new(1);
    let other = hub.machine("other", 11);
    hub.wanted.insert("buoy".into(), SiteTerms { admits: key(10).key(), ..SiteTerms::default() });
    hub.sync();
    let certificate = hub.with(|site_table, issuer| site_table.certificate("buoy", issuer));
    let text = Invitation { hub: hub.site_table.hub.clone(), certificate, ..Invitation::default() };
    assert!(meet(&other, &invited(&text, 10), START).is_ok());
    let elsewhere = TrustState::invited(None, &text, Lineage::new(key(12).key()), &key(12));
    assert_eq!(elsewhere, Err(TrustError::WrongKey("buoy".into())));
    hub.now += 30 * DAY;
    for (renewal, not_after) in [(0, START + YEAR), (1, hub.now + YEAR)] {
        hub.wanted.get_mut("buoy").unwrap().renewal = renewal;
        hub.sync();
        assert_eq!(hub.site_table.sites["buoy"].not_after, not_after);
    }
}

#[test]
fn fullest_site_table_fits_a_secret_and_its_notice_an_answer() {
    use rand::{Rng as _, SeedableRng as _};
    use rand_chacha::ChaCha8Rng;
    let mut hub = Harbour::new(1);
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    let grants = Grants { read: vec!["charts".to_owned(), "tides".to_owned()], write: vec!["logs:fleet".to_owned()] };
    for _ in 0..=MAX_SITES {
        let name = format!("sensors-of-the-northern-harbour-{:031x}", rng.random::<u128>() >> 4);
        let admits = rng.random::<[u8; 32]>().to_vec();
        hub.wanted.insert(
            name,
            SiteTerms { admits, grants: Some(grants.clone()), budget: Some(1 << 30), ..SiteTerms::default() },
        );
    }
    assert_eq!(hub.sync().into_values().collect::<Vec<_>>(), [SiteError::Full]);
    // Each site has had another key before.
    hub.site_table.sites.values_mut().for_each(|site| site.has_connected = true);
    hub.wanted.values_mut().for_each(|terms| terms.admits = rng.random::<[u8; 32]>().to_vec());
    assert_eq!(hub.sync().into_values().collect::<Vec<_>>(), [SiteError::Full]);
    hub.site_table.revoke(&Vec::from_iter(hub.wanted.values().map(|terms| terms.admits.clone())));
    hub.wanted.clear();
    hub.sync();
    let stored = hub.site_table.to_stored();
    assert!(hub.site_table.encoded_len() > 1 << 20 && stored.len() < 900 * 1024, "{}", stored.len());
    assert_eq!(SiteTable::from_stored(&stored).as_ref(), Some(&hub.site_table));
    assert_eq!(SiteTable::from_stored(&stored[..stored.len() - 1]), None);
    // The rest is for gateways, the lineage and the certificate of a relay.
    assert!(hub.site_table.trust_state().unwrap().news().encoded_len() < MAX_ANSWER_BYTES - 14 * 1024);
}

#[test]
fn invitation_survives_mail_and_damage_is_named() {
    let invitation = Harbour::new(1).invite("tablet", 50, false);
    let text = invitation.to_text();
    let lines: Vec<_> =
        text.as_bytes().chunks(40).map(|line| format!("> {}\r\n", str::from_utf8(line).unwrap())).collect();
    assert_eq!(Invitation::parse(&format!("Here it is:\n{}\nRegards.", lines.concat())), Ok(invitation.clone()));
    for (text, error) in [
        (" \n".to_owned(), InvitationError::Empty),
        ("apiVersion: v1".to_owned(), InvitationError::Missing),
        (text.repeat(2), InvitationError::Several),
        (text.replace("-1.", "-3."), InvitationError::Format),
        (text[..text.len() - 9].to_owned(), InvitationError::Damaged),
        (text.replacen("1.C", "1.D", 1), InvitationError::Damaged),
    ] {
        assert_eq!(Invitation::parse(&text), Err(error), "{text}");
    }
    assert!(!format!("{invitation:?}").contains("50"));
}
