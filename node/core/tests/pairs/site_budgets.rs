//! A site that stores too much at its hub.

use crate::custody::{drain, talk};
use crate::node::{TestNode, noise, part};
use peat_node_core::access::{Border, Origin, Place, Rights};
use peat_node_core::event::{Condition, Edit};
use peat_node_core::site_budget::Limits;
use peat_node_core::{Input, Obstacle, Pending, Verdict};

fn budget(bytes: u64) -> Input {
    let budgets = Limits { of_all: Some(bytes), ..Limits::default() };
    Input::Border(Border { place: Some(Place::Hub), budgets, ..Border::default() })
}

const EPOCH: &str = "peat.bridge.stream.readings/aurora:bridge:1";

fn hub_and_ship() -> (TestNode, TestNode) {
    hub_and_ship_with(|number| format!("logs/aurora:{number}"))
}

/// The ship has 20 documents of about 2 kB, and a budget for half of them.
fn hub_and_ship_with(id: fn(u64) -> String) -> (TestNode, TestNode) {
    let (mut hub, mut ship) = (TestNode::new(1), TestNode::new(2));
    hub.origin = Origin::Other { place: Place::Hub, rights: Rights::ORDERING.into() };
    ship.origin = Origin::Other { place: Place::Site("aurora".into()), rights: Rights::default().into() };
    hub.tell(budget(20_000));
    ship.tell(Input::Border(Border { place: Some(Place::Site("aurora".into())), ..Border::default() }));
    for number in 0..20 {
        ship.put(&id(number), &format!(r#"{{"x":"{}"}}"#, noise(number, 1000)));
    }
    talk(&mut ship, &mut hub);
    (hub, ship)
}

fn not_at_hub(node: &TestNode) -> (usize, Obstacle) {
    node.stats().not_at_hub.map(|unsent| (unsent.documents, unsent.obstacle)).unwrap()
}

#[test]
fn site_over_its_budget_keeps_its_writes_is_quiet_and_goes_on_receiving() {
    let (mut hub, mut ship) = hub_and_ship();
    let stored = hub.keys().len();
    assert!((5..15).contains(&stored), "{stored}");
    assert_eq!(not_at_hub(&ship), (20 - stored, Obstacle::Budget));
    let budget_use = hub.engine().peers()[0].budget.unwrap();
    assert!(budget_use.is_over && (20_000..24_000).contains(&budget_use.stored), "{budget_use:?}");

    let sent = ship.sent;
    hub.put("charts/1", "{}");
    talk(&mut ship, &mut hub);
    assert_eq!(ship.read("charts/1").as_deref(), Some("{}"));
    assert!(ship.sent - sent < 2000, "it has sent {} bytes in vain", ship.sent - sent);
    assert!(!ship.is_up_to_date() && !hub.is_up_to_date());

    part(&mut ship, &mut hub);
    assert_eq!(drain(&mut ship, &mut hub), Verdict::Wait(Pending::OverBudget));
    assert_eq!(hub.keys().len(), stored + 1, "a new connection gives no new budget");

    hub.tell(budget(100_000));
    assert_eq!(drain(&mut ship, &mut hub), Verdict::Safe);
    assert_eq!((not_at_hub(&ship).0, ship.digest()), (0, hub.digest()));
}

#[test]
fn deletes_of_the_site_free_its_budget() {
    let (mut hub, mut ship) = hub_and_ship();
    for number in 0..16 {
        ship.write(&format!("logs/aurora:{number}"), Edit::Delete, Condition::Always).unwrap();
    }
    (0..3).for_each(|_| talk(&mut ship, &mut hub));
    assert_eq!((not_at_hub(&ship).0, ship.digest()), (0, hub.digest()));
}

#[test]
fn spool_of_a_stream_leaves_half_of_the_budget_to_documents_and_its_window() {
    let (mut hub, mut ship) = hub_and_ship_with(|number| format!("{EPOCH}:{}", 100 + number));
    let stored = hub.keys().len();
    let budget_use = hub.engine().peers()[0].budget.unwrap();
    assert!(!budget_use.is_over && (10_000..13_000).contains(&budget_use.stored), "{budget_use:?}");

    let sent = ship.sent;
    for id in ["logs/aurora:1", &format!("{EPOCH}:0")] {
        ship.put(id, "{}");
        talk(&mut ship, &mut hub);
        assert_eq!(hub.read(id).as_deref(), Some("{}"));
    }
    assert!(ship.sent - sent < 10_000, "it has sent {} bytes in vain", ship.sent - sent);
    assert_eq!(not_at_hub(&ship).0, 20 - stored);
    assert!(!ship.is_up_to_date() && !hub.is_up_to_date());
    assert_ne!(drain(&mut ship, &mut hub), Verdict::Safe);

    hub.tell(budget(1_000_000));
    ship.put("logs/aurora:2", "{}");
    talk(&mut ship, &mut hub);
    assert_eq!(ship.digest(), hub.digest());
    assert_eq!(drain(&mut ship, &mut hub), Verdict::Safe);
}

#[test]
fn receipt_of_a_stream_reaches_a_full_site_but_is_no_way_past_a_budget() {
    let (mut hub, mut ship) = hub_and_ship();
    ship.tell(Input::DiskFull(true));
    talk(&mut ship, &mut hub);
    hub.put(&format!("{EPOCH}:receipt"), "{}");
    hub.put(&format!("{EPOCH}:0"), "{}");
    ship.put(&format!("{EPOCH}:head"), "{}");
    talk(&mut ship, &mut hub);
    assert_eq!(ship.read(&format!("{EPOCH}:receipt")).as_deref(), Some("{}"));
    assert_eq!([ship.read(&format!("{EPOCH}:0")), hub.read(&format!("{EPOCH}:head"))], [None, None]);
}
