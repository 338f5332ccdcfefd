//! A site that may no longer write or read some of its documents.

use crate::custody::{drain, talk};
use crate::node::{TestNode, key, part};
use peat_node_core::access::{Border, Origin, Place, Rights, SiteRules};
use peat_node_core::event::{Condition, Edit, FileReport, Reply, UnsentKind, UnsentQuery};
use peat_node_core::ids::RequestId;
use peat_node_core::{Input, Pending, Verdict};
use std::time::Duration;

const DAY: Duration = Duration::from_secs(24 * 3600);

/// Gives the site these rights to the charts, as a new certificate does. The nodes must not be connected.
fn grant(hub: &mut TestNode, site: &mut [&mut TestNode], letters: &str) {
    let entry = |letter| Vec::from_iter(letters.contains(letter).then(|| "charts".to_owned()));
    let rights = Rights { may_order: false, read: entry('r'), write: entry('w') };
    let rules = SiteRules { restricts_all: true, shared: Vec::new() };
    hub.origin = Origin::Other { place: Place::Hub, rights: Rights::ORDERING.into() };
    hub.tell(Input::Border(Border { place: Some(Place::Hub), rules: rules.clone(), ..Border::default() }));
    let place = Place::Site("aurora".into());
    site[0].origin = Origin::Other { place: place.clone(), rights: rights.clone().into() };
    for node in site {
        let border =
            Border { place: Some(place.clone()), rules: rules.clone(), rights: rights.clone(), ..Border::default() };
        node.tell(Input::Border(border));
    }
}

/// Connects two nodes of the site.
fn talk_within(gateway: &mut TestNode, pod: &mut TestNode) {
    let origin = std::mem::take(&mut gateway.origin);
    talk(gateway, pod);
    gateway.origin = origin;
}

fn ask(node: &mut TestNode, input: Input) -> Reply {
    node.handle_batch(vec![input]).remove(0).1.unwrap()
}

fn refused(node: &mut TestNode) -> Vec<String> {
    let query = UnsentQuery { which: UnsentKind::Refused, collection: None, after: None, most: 100 };
    let Reply::Unsent(page) = ask(node, Input::ListUnsent { request: RequestId(0), query }) else { panic!("no page") };
    page.keys.iter().map(|key| format!("{}/{}", key.collection(), key.doc_id())).collect()
}

fn discard(node: &mut TestNode, ids: &[&str]) -> Reply {
    let rows = ids.iter().map(|id| (key(id), node.revision(id).version())).collect();
    ask(node, Input::Discard { request: RequestId(0), rows })
}

/// Both have three charts, and the ship may write them.
fn hub_and_ship() -> (TestNode, TestNode) {
    let (mut hub, mut ship) = (TestNode::new(1), TestNode::new(2));
    grant(&mut hub, &mut [&mut ship], "w");
    (0..3).for_each(|number| hub.put(&format!("charts/{number}"), r#"{"depth":1}"#));
    talk(&mut hub, &mut ship);
    part(&mut hub, &mut ship);
    (hub, ship)
}

#[test]
fn discarded_writes_give_way_to_the_versions_of_the_hub_and_never_reach_it() {
    let (mut hub, mut ship) = hub_and_ship();
    ship.merge("charts/0", r#"{"depth":2}"#);
    ship.write("charts/1", Edit::Delete, Condition::Always).unwrap();
    ship.put("charts/new", "{}");
    ship.put("logs/aurora:1", "{}");
    grant(&mut hub, &mut [&mut ship], "r");
    let all = ["charts/0", "charts/1", "charts/new"];
    assert_eq!(refused(&mut ship), all);
    assert_eq!(discard(&mut ship, &["logs/aurora:1", "charts/2"]), Reply::Discarded(0), "neither is refused");
    let outdated = Input::Discard { request: RequestId(0), rows: vec![(key("charts/0"), [0; 16])] };
    assert_eq!(ask(&mut ship, outdated), Reply::Discarded(0));
    assert_eq!(drain(&mut ship, &mut hub), Verdict::Wait(Pending::Withheld));

    assert_eq!(discard(&mut ship, &all), Reply::Discarded(3));
    assert_eq!(drain(&mut ship, &mut hub), Verdict::Safe);
    assert_eq!((refused(&mut ship).len(), ship.digest()), (0, hub.digest()));

    part(&mut hub, &mut ship);
    grant(&mut hub, &mut [&mut ship], "w");
    ship.merge("charts/0", r#"{"note":"later"}"#);
    talk(&mut hub, &mut ship);
    let expected = [Some(r#"{"depth":1,"note":"later"}"#.to_owned()), Some(r#"{"depth":1}"#.to_owned()), None];
    assert_eq!(all.map(|id| hub.read(id)), expected);
}

#[test]
fn sibling_discards_the_same_write_and_does_not_send_it_back() {
    let (mut hub, mut ship) = hub_and_ship();
    let mut pod = TestNode::new(3);
    grant(&mut hub, &mut [&mut ship, &mut pod], "w");
    pod.put("charts/new", "{}");
    pod.put("charts/kept", "{}");
    talk_within(&mut ship, &mut pod);
    grant(&mut hub, &mut [&mut ship, &mut pod], "r");
    assert_eq!(discard(&mut ship, &["charts/new"]), Reply::Discarded(1));
    talk_within(&mut ship, &mut pod);
    for node in [&mut ship, &mut pod] {
        assert_eq!((node.read("charts/new"), refused(node)), (None, vec!["charts/kept".to_owned()]));
    }
}

#[test]
fn hidden_documents_block_no_drain_and_go_after_a_day_unless_the_hub_lacks_them() {
    let (mut hub, mut ship) = hub_and_ship();
    ship.put("charts/unsent", "{}");
    grant(&mut hub, &mut [&mut ship], "");
    assert!(!ship.engine().visibility().shows(&key("charts/0")));
    ship.advance(2 * DAY);
    assert_eq!(ship.keys().len(), 4, "only a hub that is connected shows that the right is still lost");
    (0..4).for_each(|_| talk(&mut hub, &mut ship));
    assert_eq!((ship.keys().len(), refused(&mut ship)), (1, vec!["charts/unsent".to_owned()]));

    part(&mut hub, &mut ship);
    grant(&mut hub, &mut [&mut ship], "w");
    talk(&mut hub, &mut ship);
    assert_eq!((ship.keys().len(), ship.digest()), (4, hub.digest()));

    part(&mut hub, &mut ship);
    grant(&mut hub, &mut [&mut ship], "");
    assert_eq!((drain(&mut ship, &mut hub), ship.keys().len()), (Verdict::Safe, 4));
}

#[test]
fn write_that_only_another_site_refuses_waits_for_the_hub() {
    let (mut hub, mut ship) = hub_and_ship();
    let mut tablet = TestNode::new(3);
    let place = Place::Site("tablet".into());
    let rules = SiteRules { restricts_all: true, shared: Vec::new() };
    tablet.origin = Origin::Other { place: place.clone(), rights: Rights::default().into() };
    tablet.tell(Input::Border(Border { place: Some(place), rules, ..Border::default() }));
    tablet.put("logs/tablet:1", "{}");
    talk(&mut tablet, &mut ship);
    let unsent = tablet.stats().unsent;
    assert_eq!((unsent.documents, unsent.obstacle), (1, peat_node_core::Obstacle::Offline));
    part(&mut tablet, &mut ship);
    talk(&mut tablet, &mut hub);
    assert_eq!(tablet.stats().unsent.documents, 0);
}

#[test]
fn write_whose_content_is_refused_counts_as_refused_until_the_right_returns() {
    let (mut hub, mut ship) = hub_and_ship();
    grant(&mut hub, &mut [&mut ship], "");
    talk(&mut hub, &mut ship);
    assert_eq!(refused(&mut ship), [""; 0]);
    ship.tell(Input::Files(FileReport { refused: vec![key("charts/1"), key("charts/9")], ..FileReport::default() }));
    talk(&mut hub, &mut ship);
    assert_eq!(refused(&mut ship), ["charts/1"]);
    part(&mut hub, &mut ship);
    grant(&mut hub, &mut [&mut ship], "w");
    talk(&mut hub, &mut ship);
    assert_eq!(ship.stats().not_at_hub.map(|writes| writes.documents), Some(0));
}
