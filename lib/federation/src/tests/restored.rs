//! A hub that is restored from a backup, and the sites that know what has happened since.

use super::*;

impl Harbour {
    /// The hub of this `backup`, a day after the last change of `lost`, at a new address.
    fn restored(backup: &Self, lost: &Self) -> Self {
        let mut hub = Self { now: lost.now + DAY, ..backup.clone() };
        hub.with(|site_table, by| site_table.set_gateways(vec![Gateway::default()], String::new(), String::new(), by));
        hub
    }

    /// `site` connects, and shows its passport and its notice. Returns the sites that the site table refuses then.
    fn meet(&mut self, site: &TrustState) -> Vec<String> {
        self.with(|site_table, issuer| {
            site_table.witness(&site.passport().unwrap(), issuer);
            site_table.recover(site.notice.as_ref().unwrap(), issuer);
        });
        self.sync().into_keys().collect()
    }

    fn accepts(&self, site: &TrustState) -> bool {
        meet(&self.site_table.trust_state().unwrap(), site, self.now).is_ok()
    }

    /// Lists the unlisted sites, as the operator does.
    fn adopt(&mut self) {
        let terms =
            |it: &Certificate| SiteTerms { admits: it.key.clone(), may_order: it.may_order, ..SiteTerms::default() };
        self.wanted.extend(self.site_table.unlisted().map(|it| (it.name.clone(), terms(it))));
        assert_eq!(self.sync(), BTreeMap::new());
    }

    /// Loses all PeatPeers for a moment, as when a tool restores them after the PeatMesh.
    fn flicker(&mut self) {
        let wanted = std::mem::take(&mut self.wanted);
        self.sync();
        self.wanted = wanted;
        self.sync();
    }
}

#[test]
fn site_that_joined_and_left_after_the_backup_can_be_resumed() {
    let mut lost = Harbour::new(1);
    let mut witness = lost.machine("witness", 11);
    let mut ship = invited(&lost.invite("ship", 110, false), 10);
    let backup = lost.clone();
    lost.now += 60;
    assert_eq!(lost.serve(&mut ship), "");
    lost.remove("ship");
    lost.serve(&mut witness);
    let mut hub = Harbour { now: lost.now + 60, ..backup };
    assert_eq!(hub.meet(&witness), ["ship"]);
    assert_eq!(hub.site_table.access()["ship"], Access::Suspended);

    hub.wanted.insert("ship".into(), hub.site_table.sites["ship"].terms_to_resume());
    assert_eq!(hub.sync(), BTreeMap::new());
    assert_eq!(hub.serve(&mut ship), "");
    assert!(hub.accepts(&ship));
}

#[test]
fn revocation_returns_whichever_site_is_first() {
    for (is_revoked_first, flickers) in [(false, false), (true, false), (false, true), (true, true)] {
        let mut lost = Harbour::new(1);
        let (mut ship, mut witness) = (lost.machine("ship", 10), lost.machine("witness", 11));
        let backup = lost.clone();
        lost.now += 30 * DAY;
        lost.remove("ship");
        lost.serve(&mut witness);
        let mut hub = Harbour::restored(&backup, &lost);
        if flickers {
            hub.flicker();
        }
        if is_revoked_first {
            assert_eq!(hub.serve(&mut ship), "");
        }
        assert_eq!(hub.meet(&witness), ["ship"]);
        hub.flicker();
        assert_eq!(hub.serve(&mut ship), SiteError::RevokedSinceBackup("ship".into()).to_string());
        assert_eq!(hub.serve(&mut witness), "");
        assert!(!hub.accepts(&ship) && meet(&witness, &ship, hub.now).is_err() && hub.accepts(&witness));

        hub.wanted.get_mut("ship").unwrap().renewal += 1;
        hub.sync();
        assert_eq!((hub.serve(&mut ship), hub.meet(&witness)), (String::new(), Vec::new()));
        assert!(hub.accepts(&ship));
    }
}

#[test]
fn own_notices_and_certificates_show_only_that_their_site_has_connected() {
    let mut hub = Harbour::new(1);
    let (mut ship, mut away) = (hub.machine("ship", 10), hub.machine("away", 11));
    let mut earlier = Vec::new();
    for _ in 0..8 {
        hub.now += 100 * DAY;
        hub.flicker();
        [&mut ship, &mut away].into_iter().for_each(|site| assert_eq!(hub.serve(site), ""));
        earlier.push(away.clone());
    }
    let mut expected = hub.site_table.clone();
    expected.sites.get_mut("away").unwrap().has_connected = true;
    assert!(earlier.iter().all(|site| hub.meet(site).is_empty()));
    assert_eq!(hub.site_table, expected);
}

#[test]
fn site_that_is_newer_than_the_backup_is_listed_and_can_be_revoked() {
    let mut lost = Harbour::new(1);
    let invitation = lost.invite("invited", 50, false);
    let (backup, mut invited) = (lost.clone(), invited(&invitation, 10));
    lost.now += 1;
    lost.serve(&mut invited);
    let mut new = lost.machine("new", 11);
    let mut hub = Harbour::restored(&backup, &lost);
    assert_eq!(hub.serve(&mut new), SiteError::Unknown.to_string());
    assert_eq!(new.hub.gateways.len(), 1, "it finds the gateways");

    let mut unseen = hub.clone();
    unseen.remove("invited");
    unseen.now += DAY;
    unseen.sync();
    assert!(!unseen.accepts(&invited), "it is revoked before it connects");

    [&new, &invited].into_iter().for_each(|site| drop(hub.meet(site)));
    let mut unlisted = hub.clone();
    unlisted.now += DAY;
    unlisted.sync();
    assert!(!unlisted.accepts(&new), "it cannot be listed");

    hub.adopt();
    for (name, mut site) in [("new", new), ("invited", invited)] {
        assert!(hub.accepts(&site) && hub.site_table.sites[name].key == site.own.first, "{name}");
        assert_eq!(hub.serve(&mut site), "");
        hub.remove(name);
        assert!(!hub.accepts(&site) && hub.meet(&site).is_empty() && hub.site_table.unlisted().count() == 0, "{name}");
    }
}

#[test]
fn site_that_came_and_was_revoked_after_the_backup_is_revoked_again() {
    let mut lost = Harbour::new(1);
    let (mut witness, backup) = (lost.machine("witness", 11), lost.clone());
    let mut ship = lost.machine("ship", 10);
    lost.now += DAY;
    lost.remove("ship");
    lost.serve(&mut witness);
    let mut hub = Harbour::restored(&backup, &lost);
    hub.meet(&ship);
    hub.adopt();
    assert_eq!(hub.meet(&witness), ["ship"]);
    assert!(!hub.serve(&mut ship).is_empty() && !hub.accepts(&ship));
}

#[test]
fn site_that_was_replaced_after_the_backup_has_its_new_key() {
    let mut lost = Harbour::new(1);
    let (mut stolen, mut witness) = (lost.machine("tablet", 10), lost.machine("witness", 11));
    let backup = lost.clone();
    lost.now += DAY;
    let replacement = lost.machine("tablet", 12);
    lost.serve(&mut witness);
    for order in [[&witness, &replacement], [&replacement, &witness]] {
        let mut hub = Harbour::restored(&backup, &lost);
        assert_eq!(order.map(|site| hub.meet(site))[1], [""; 0]);
        assert!(hub.accepts(&replacement) && !hub.serve(&mut stolen).is_empty() && !hub.accepts(&stolen));
    }
}

#[test]
fn right_to_order_that_was_withdrawn_after_the_backup_does_not_return() {
    let mut lost = Harbour::new(1);
    let mut office = lost.machine("office", 10);
    let mut set_right = |lost: &mut Harbour, may_order| {
        lost.now += DAY;
        lost.wanted.get_mut("office").unwrap().may_order = may_order;
        lost.sync();
        lost.serve(&mut office);
    };
    set_right(&mut lost, true);
    let backup = lost.clone();
    set_right(&mut lost, false);
    let mut hub = Harbour::restored(&backup, &lost);
    assert_eq!(hub.meet(&office), ["office"]);
    assert!(!hub.serve(&mut office).is_empty());
}

#[test]
fn hub_without_its_newest_key_says_so_and_its_gateways_obey_it() {
    let mut lost = Harbour::new(1);
    let (mut ship, backup) = (lost.machine("ship", 10), lost.clone());
    lost.now += 30 * DAY;
    lost.rotate();
    lost.serve(&mut ship);
    let mut hub = Harbour::restored(&backup, &lost);
    let mut gateway = hub.site_table.trust_state().unwrap();
    gateway.learn(&ship.news()).unwrap();
    hub.meet(&ship);
    assert!(hub.site_table.lacks_newest_key() && hub.accepts(&ship));
    hub.remove("ship");
    gateway.learn(&hub.site_table.trust_state().unwrap().news()).unwrap();
    assert_eq!(meet(&gateway, &ship, hub.now), Err(TrustError::Void("ship".into())));
}

#[test]
fn gateway_and_site_refuse_a_revoked_key_that_the_restored_hub_still_admits() {
    let mut hub = Harbour::new(1);
    let stolen = hub.machine("stolen", 10);
    let mut ship = hub.machine("ship", 11);
    let mut restored = hub.clone();
    hub.site_table.revoke([&key(10).key()]);
    hub.sync();
    hub.serve(&mut ship);

    restored.now += DAY;
    restored.with(|site_table, issuer| {
        site_table.set_gateways(Vec::new(), "https://relay".to_owned(), String::new(), issuer)
    });
    restored.serve(&mut ship);
    let mut gateway = restored.site_table.trust_state().unwrap();
    assert!(meet(&gateway, &stolen, restored.now).is_ok() && ship.notice().revoked.is_empty());
    gateway.keep_revocations_of(&hub.site_table.trust_state().unwrap());
    for verifier in [gateway, ship] {
        assert_eq!(meet(&verifier, &stolen, restored.now), Err(TrustError::Revoked("stolen".into())));
    }
}
