//! A batch of machines joins with one invitation.

use super::*;

fn hub_with_batch(count: u32) -> (Harbour, Invitation) {
    let mut hub = Harbour::new(1);
    let invitation = Invitation { batch: "tablets".into(), ..hub.invite("tablets", 50, false) };
    let terms = hub.wanted.get_mut("tablets").unwrap();
    terms.count = Some(count);
    terms.grants = Some(Grants { read: vec!["charts".into()], write: Vec::new() });
    hub.sync();
    (hub, invitation)
}

/// The name that the machine gets, or the refusal.
fn enrol(hub: &mut Harbour, invitation: &Invitation, seed: u8, wish: &str) -> String {
    let mut site = invited(&Invitation { name: wish.into(), ..invitation.clone() }, seed);
    let refusal = hub.serve(&mut site);
    // The operator creates the PeatPeer.
    hub.wanted.extend(hub.site_table.missing_peers(hub.now).map(|(name, site)| (name.clone(), site.terms.clone())));
    assert_eq!(hub.sync(), BTreeMap::new());
    site.site().inspect(|site| assert_eq!(site.grants.as_ref().unwrap().read, ["charts"])).map_or(refusal, |it| it.name)
}

#[test]
fn machines_get_only_free_names_of_their_batch() {
    let (mut hub, invitation) = hub_with_batch(20);
    assert_eq!(enrol(&mut hub, &invitation, 10, "tablets-a"), "tablets-a");
    assert_eq!(enrol(&mut hub, &invitation, 10, "tablets-b"), "tablets-a");
    hub.remove("tablets-a");
    let long = format!("tablets-{}", "x".repeat(80));
    let requested = ["tablets-a", "all", "tablets", "tabletsa", "tablets-", "tablets-A:b", &long];
    for (seed, wish) in (11..).zip(requested) {
        let name = enrol(&mut hub, &invitation, seed, wish);
        let suffix = name.strip_prefix("tablets-").unwrap();
        assert!(name != wish && name.len() <= MAX_NAME && is_suffix(suffix), "{wish}: {name}");
    }
}

#[test]
fn shared_invitation_is_limited_in_count_and_time_and_lifts_no_suspension() {
    let (mut hub, invitation) = hub_with_batch(2);
    enrol(&mut hub, &invitation, 10, "tablets-a");
    hub.remove("tablets-a");
    assert_eq!(enrol(&mut hub, &invitation, 10, "tablets-b"), SiteError::Removed("tablets-a".into()).to_string());
    assert_eq!(enrol(&mut hub, &invitation, 11, "tablets-b"), "tablets-b");
    let terms = hub.remove("tablets");
    hub.wanted.insert("tablets".into(), terms);
    hub.sync();
    assert_eq!(enrol(&mut hub, &invitation, 12, "tablets-c"), SiteError::Exhausted("tablets".into()).to_string());
    hub.wanted.get_mut("tablets").unwrap().count = Some(9);
    hub.now += 2 * DAY;
    hub.sync();
    assert_eq!(enrol(&mut hub, &invitation, 12, "tablets-c"), SiteError::Expired("tablets".into()).to_string());
    hub.site_table.revoke([&key(50).key()]);
    hub.remove("tablets");
    assert_eq!(enrol(&mut hub, &invitation, 11, "tablets-b"), "tablets-b", "it has its own key");
}
