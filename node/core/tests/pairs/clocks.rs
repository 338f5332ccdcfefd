//! Clocks that jump, and machines that boot with a wrong time.

use crate::expiry::{put, set_time_to_live};
use crate::node::{TestNode, exchange, part, sync, sync_once};
use peat_node_core::FirstSync;
use peat_node_core::access::{Origin, Place, Rights};
use peat_node_core::event::{Condition, Edit};
use peat_node_core::wall_clock::{ClockCheckpoint, ClockState};
use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::time::Duration;

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(86_400);

/// A document that merges by field, and one in which the last write wins.
const IDS: [&str; 2] = ["a", "tracks/a"];

/// Offsets in days. The last one stands for a clock that was never set.
const WRONG: [i32; 5] = [365, 19, -2, -19, -20_000];

fn set_clock(node: &mut TestNode, days: i32) {
    node.ahead = DAY * days.max(0).unsigned_abs();
    node.behind = DAY * days.min(0).unsigned_abs();
}

/// A hub and a ship that run with right clocks.
fn pair(have_met: bool) -> (TestNode, TestNode) {
    let mut hub = TestNode::new(1);
    let mut ship = TestNode::new(2);
    pass(&mut hub, &mut ship, MINUTE);
    if have_met {
        sync_once(&mut hub, &mut ship);
    }
    (hub, ship)
}

fn pass(hub: &mut TestNode, ship: &mut TestNode, time: Duration) {
    hub.advance(time);
    ship.advance(time);
}

fn delete(node: &mut TestNode, id: &str) {
    node.write(id, Edit::Delete, Condition::Always).unwrap();
}

#[test]
fn boot_with_a_wrong_clock_changes_no_lifetime() {
    for days in WRONG {
        for id in IDS {
            let (mut hub, mut ship) = pair(true);
            set_time_to_live(&mut ship, id, 3);
            ship.put(id, "{}");
            put(&mut ship, "logs/own", "{}", 3 * 3600);
            set_clock(&mut ship, days);
            ship.reboot(Duration::ZERO);
            pass(&mut hub, &mut ship, HOUR);
            ship.expire_if_due(id);
            assert!(matches!(ship.stats().clock, ClockState::Wrong | ClockState::Unconfirmed), "{days}");
            set_clock(&mut ship, 0);
            sync(&mut ship, &mut hub);
            assert_eq!(ship.stats().clock, ClockState::Confirmed, "{days}");
            for (time, is_live) in [(HOUR * 2 - MINUTE, true), (MINUTE * 2, false)] {
                for node in [&mut hub, &mut ship] {
                    node.advance(time);
                    node.expire_if_due(id);
                    assert_eq!([id, "logs/own"].map(|id| node.read(id).is_some()), [is_live; 2], "{days} {id}");
                }
            }
        }
    }
}

#[test]
fn writes_under_a_wrong_clock_get_their_true_order() {
    for days in [365, -2, -19, -20_000] {
        for collection in ["jobs", "tracks"] {
            let ids = ["edit", "delete", "lost-edit", "lost-delete"].map(|id| format!("{collection}/{id}"));
            let (mut hub, mut ship) = pair(false);
            ids.iter().for_each(|id| hub.put(id, r#"{"by":"nobody"}"#));
            sync_once(&mut hub, &mut ship);
            hub.advance(HOUR);
            ids[..2].iter().for_each(|id| hub.put(id, r#"{"by":"hub"}"#));
            hub.advance(HOUR);
            set_clock(&mut ship, days);
            ship.reboot(HOUR * 2);
            for pair in ids.chunks(2) {
                ship.put(&pair[0], r#"{"by":"ship"}"#);
                delete(&mut ship, &pair[1]);
            }
            pass(&mut hub, &mut ship, MINUTE);
            ids[2..].iter().for_each(|id| hub.put(id, r#"{"by":"hub"}"#));
            pass(&mut hub, &mut ship, MINUTE * 10);
            ship.restart();
            // With one collection the clock is corrected, and with the other the ship takes the time of the hub.
            if collection == "jobs" {
                set_clock(&mut ship, 0);
            }
            sync(&mut ship, &mut hub);
            let expected =
                [Some("ship"), None, Some("hub"), Some("hub")].map(|by| Some(format!(r#"{{"by":"{}"}}"#, by?)));
            assert_eq!(ids.map(|id| hub.read(&id)), expected, "{days} {collection}");
        }
    }
}

#[test]
fn machine_that_resumes_from_its_saved_time_keeps_the_age_of_many_writes() {
    for has_time_server in [false, true] {
        let (mut hub, mut ship) = pair(true);
        hub.advance(DAY * 19);
        set_clock(&mut ship, -19);
        ship.reboot(DAY * 19);
        let ids: Vec<String> = (0..600).map(|n| format!("{}{n}", IDS[n % 2])).collect();
        ids.iter().for_each(|id| put(&mut ship, id, r#"{"n":1,"list":[1,"a"]}"#, 7200));
        pass(&mut hub, &mut ship, HOUR);
        set_clock(&mut ship, 0);
        ship.is_synchronised = has_time_server;
        // The first corrections are lost.
        ship.fail_to_store(Vec::new(), hub.me);
        pass(&mut hub, &mut ship, MINUTE);
        sync(&mut ship, &mut hub);
        for (time, expected) in [(MINUTE * 58, Some(r#"{"list":[1,"a"],"n":1}"#)), (MINUTE * 2, None)] {
            hub.advance(time);
            for id in &ids {
                hub.expire_if_due(id);
                assert_eq!(hub.read(id).as_deref(), expected, "{id} {has_time_server}");
            }
        }
    }
}

#[test]
fn unsent_write_of_unknown_age_arrives_and_beats_no_other() {
    for id in IDS {
        let (mut hub, mut ship) = pair(true);
        let other = format!("{id}2");
        hub.advance(DAY * 19);
        set_clock(&mut ship, -19);
        ship.reboot(DAY * 19);
        pass(&mut hub, &mut ship, MINUTE);
        put(&mut ship, id, r#"{"n":1}"#, 3600);
        put(&mut ship, &other, r#"{"n":1}"#, 3600);
        pass(&mut hub, &mut ship, MINUTE);
        hub.put(&other, r#"{"n":2}"#);
        set_clock(&mut ship, 0);
        ship.is_synchronised = true;
        ship.reboot(Duration::ZERO);
        sync(&mut ship, &mut hub);
        assert_eq!([id, &other].map(|id| hub.read(id).unwrap()), [r#"{"n":1}"#, r#"{"n":2}"#]);
        hub.advance(HOUR);
        assert_eq!(hub.read(id), None);
    }
}

#[test]
fn restored_write_from_a_clock_that_was_never_set_undoes_no_delete_and_no_edit() {
    for id in IDS {
        for deletes in [true, false] {
            let (mut hub, mut ship) = (TestNode::new(1), TestNode::new(2));
            ship.is_unset = true;
            put(&mut ship, id, r#"{"n":1}"#, 86_400);
            let mut restored = ship.backup(9);
            let checkpoint = ship.clock().map(ClockCheckpoint::after_reboot);
            sync_once(&mut ship, &mut hub);
            hub.advance(HOUR);
            if deletes {
                delete(&mut hub, id)
            } else {
                hub.put(id, r#"{"n":2}"#)
            }
            hub.advance(HOUR);
            restored.is_synchronised = true;
            restored.restart_with_clock(HOUR * 2, checkpoint);
            pass(&mut hub, &mut restored, MINUTE);
            sync(&mut restored, &mut hub);
            for node in [&hub, &restored] {
                assert_eq!(node.read(id).as_deref(), (!deletes).then_some(r#"{"n":2}"#), "{id}");
            }
        }
    }
}

#[test]
fn write_of_an_earlier_boot_without_a_clock_gets_the_lifetime_of_the_hub() {
    for id in IDS {
        let (mut hub, mut ship) = (TestNode::new(1), TestNode::new(2));
        set_time_to_live(&mut hub, id, 3);
        hub.is_synchronised = true;
        ship.is_unset = true;
        ship.put(id, r#"{"n":1}"#);
        ship.reboot(Duration::ZERO);
        sync(&mut ship, &mut hub);
        for (time, is_live) in [(MINUTE, true), (HOUR * 3 - MINUTE, true), (MINUTE * 2, false)] {
            for node in [&mut hub, &mut ship] {
                node.advance(time);
                node.expire_if_due(id);
            }
            sync(&mut ship, &mut hub);
            assert_eq!([&hub, &ship].map(|node| node.read(id).is_some()), [is_live; 2], "{id} {time:?}");
        }
    }
}

#[test]
fn nodes_that_shared_a_slow_clock_keep_what_they_sent_each_other() {
    for id in IDS {
        let mut nodes = [TestNode::new(1), TestNode::new(2)];
        nodes.iter_mut().for_each(|node| set_clock(node, -19));
        let [a, b] = &mut nodes;
        put(a, id, r#"{"n":1}"#, 3600);
        sync(a, b);
        pass(a, b, MINUTE);
        sync(a, b);
        assert_eq!(a.stats().unsent.documents, 0);
        for node in [&mut *a, &mut *b] {
            set_clock(node, 0);
            node.is_synchronised = true;
        }
        sync(a, b);
        assert_eq!(b.read(id).as_deref(), Some(r#"{"n":1}"#), "{id}");
    }
}

#[test]
fn lone_node_expires_by_the_time_that_it_has_run() {
    let (_, mut node) = pair(false);
    put(&mut node, "old", "{}", 7200);
    node.advance(HOUR);
    node.reboot(DAY);
    put(&mut node, "new", "{}", 60);
    node.advance(MINUTE);
    assert_eq!(["old", "new"].map(|id| node.read(id).is_some()), [true, false]);
    node.advance(node.deadline().unwrap());
    assert_eq!(node.read("old"), None);
}

#[test]
fn downtime_counts_once_a_peer_confirms_it() {
    let (mut hub, mut ship) = pair(true);
    put(&mut ship, "a", "{}", 7200);
    hub.advance(DAY);
    ship.reboot(DAY);
    pass(&mut hub, &mut ship, MINUTE);
    assert!(ship.read("a").is_some());
    sync(&mut ship, &mut hub);
    assert_eq!((ship.read("a"), hub.read("a")), (None, None));
}

#[test]
fn new_pod_on_the_same_machine_confirms_no_clock_and_gets_its_first_sync() {
    for days in [19, 365] {
        let (_, mut store) = pair(true);
        put(&mut store, "a", "{}", 3600);
        set_clock(&mut store, days);
        store.reboot(Duration::ZERO);
        let mut pod = TestNode::new(3);
        pod.is_ephemeral = true;
        set_clock(&mut pod, days);
        pod.restart();
        for _ in 0..4 {
            exchange(&mut pod, &mut store, 50);
            pass(&mut pod, &mut store, Duration::from_secs(5));
        }
        assert!(store.read("a").is_some(), "{days}");
        assert_eq!(pod.stats().first_sync, FirstSync::Done, "{days}");
    }
}

#[test]
fn node_whose_peer_has_an_earlier_time_expires_by_that() {
    let (_, mut ship) = pair(false);
    let mut hub = TestNode::new(1);
    set_clock(&mut hub, 365);
    hub.advance(MINUTE);
    put(&mut ship, "a", "{}", 3600);
    sync(&mut ship, &mut hub);
    assert!(ship.offset_of_peer().unwrap().abs_diff(365 * 86_400) <= 1);
    assert!(hub.offset_of_peer().unwrap().abs_diff(-365 * 86_400) <= 1);
    hub.disconnect();
    hub.restart();
    hub.advance(HOUR - MINUTE);
    assert!(hub.read("a").is_some());
    hub.advance(MINUTE * 2);
    assert_eq!(hub.read("a"), None);
}

#[test]
fn later_write_wins_on_top_of_one_from_the_future() {
    for id in IDS {
        for deletes in [false, true] {
            let (mut hub, mut ship) = pair(true);
            let mut wrong = TestNode::new(3);
            set_clock(&mut wrong, 5 * 365);
            wrong.put(id, r#"{"n":0}"#);
            sync_once(&mut wrong, &mut hub);
            sync_once(&mut hub, &mut ship);
            (1..5).for_each(|n| ship.put(id, &format!(r#"{{"n":{n}}}"#)));
            pass(&mut hub, &mut ship, Duration::from_secs(2));
            if deletes {
                delete(&mut hub, id)
            } else {
                hub.put(id, r#"{"n":9}"#)
            }
            sync(&mut hub, &mut ship);
            assert_eq!(ship.read(id).as_deref(), (!deletes).then_some(r#"{"n":9}"#), "{id}");
        }
    }
}

#[test]
fn write_before_a_reboot_or_a_pause_beats_nothing_written_meanwhile() {
    for is_paused in [false, true] {
        let (mut hub, mut ship) = pair(false);
        IDS.iter().for_each(|id| hub.put(id, "{}"));
        sync_once(&mut hub, &mut ship);
        if !is_paused {
            set_clock(&mut ship, -20_000);
            ship.reboot(Duration::ZERO);
        }
        delete(&mut ship, IDS[0]);
        ship.put(IDS[1], r#"{"by":"ship"}"#);
        hub.advance(DAY);
        IDS.iter().for_each(|id| hub.put(id, r#"{"by":"hub"}"#));
        hub.advance(DAY);
        // The uptime of a paused machine stands still.
        set_clock(&mut ship, 2);
        if !is_paused {
            ship.reboot(Duration::ZERO);
        }
        sync(&mut ship, &mut hub);
        assert_eq!(IDS.map(|id| hub.read(id).unwrap_or_default()), [r#"{"by":"hub"}"#; 2], "{is_paused}");
    }
}

#[test]
fn write_that_was_sent_before_the_correction_of_its_clock_stays() {
    for (reboots, json) in [(false, "{}"), (false, r#"{"n":1}"#), (true, r#"{"n":1}"#)] {
        let (mut hub, mut ship) = pair(false);
        hub.advance(DAY * 3);
        IDS.iter().for_each(|id| put(&mut ship, id, json, 3600));
        sync(&mut ship, &mut hub);
        pass(&mut hub, &mut ship, MINUTE);
        sync_once(&mut ship, &mut hub);
        assert_eq!(ship.stats().unsent.documents, 0);
        set_clock(&mut ship, 3);
        if reboots {
            ship.reboot(Duration::ZERO);
        }
        sync(&mut ship, &mut hub);
        assert!(IDS.iter().all(|id| hub.read(id).is_some()), "{reboots}");
    }
}

#[test]
fn node_without_a_clock_takes_no_distant_time_from_one_peer_and_returns_from_a_near_one() {
    for days in [19, 365] {
        let (mut hub, mut ship) = pair(true);
        set_clock(&mut ship, -20_000);
        ship.reboot(Duration::ZERO);
        let mut wrong = TestNode::new(3);
        set_clock(&mut wrong, days);
        sync_once(&mut ship, &mut wrong);
        if days == 19 {
            sync_once(&mut ship, &mut hub);
        }
        ship.put("a", "{}");
        sync(&mut ship, &mut hub);
        assert_eq!(hub.timestamps_ahead(), 0, "{days}");
    }
}

#[test]
fn dates_in_a_backup_are_believed_and_those_beside_a_damaged_checkpoint_are_not() {
    for (checkpoint, stays) in [(None, false), (Some(ClockCheckpoint::default()), true)] {
        let (mut hub, mut ship) = pair(false);
        put(&mut ship, "a", r#"{"n":1}"#, 3600);
        hub.advance(DAY);
        ship.restart_with_clock(DAY, checkpoint);
        pass(&mut hub, &mut ship, MINUTE);
        assert!(ship.read("a").is_some(), "one clock removes nothing");
        sync(&mut ship, &mut hub);
        assert_eq!(hub.read("a").is_some(), stays);
    }
}

#[test]
fn write_after_a_restore_with_a_clock_years_ahead_loses_to_a_later_one() {
    let (mut hub, mut ship) = pair(false);
    ship.put("a", r#"{"n":1}"#);
    sync(&mut ship, &mut hub);
    set_clock(&mut ship, 3650);
    hub.advance(HOUR);
    ship.restart_with_clock(HOUR, None);
    ship.put("a", r#"{"n":2}"#);
    assert_eq!(ship.stats().clock, ClockState::Wrong);
    pass(&mut hub, &mut ship, HOUR);
    hub.put("a", r#"{"n":3}"#);
    sync(&mut ship, &mut hub);
    assert_eq!(ship.read("a").as_deref(), Some(r#"{"n":3}"#));
}

#[test]
fn clock_that_is_ahead_from_the_start_wins_no_conflict_once_it_has_met_a_time_server() {
    for id in IDS {
        for (days, has_time_server) in [(2, true), (365, true), (2, false)] {
            let mut hub = TestNode::new(1);
            let mut ship = TestNode::empty(2);
            hub.is_synchronised = has_time_server;
            set_clock(&mut ship, days);
            ship.restart_with_clock(Duration::ZERO, None);
            hub.put(id, r#"{"by":"nobody"}"#);
            sync_once(&mut hub, &mut ship);
            assert_eq!(ship.stats().clock == ClockState::Wrong, has_time_server, "{days}");

            pass(&mut hub, &mut ship, HOUR);
            ship.put(id, r#"{"by":"ship"}"#);
            pass(&mut hub, &mut ship, HOUR);
            hub.put(id, r#"{"by":"hub"}"#);
            sync(&mut ship, &mut hub);
            // Without a time server, nothing shows which of the two clocks is right.
            let winner = if has_time_server { r#"{"by":"hub"}"# } else { r#"{"by":"ship"}"# };
            assert_eq!([ship.read(id).unwrap(), hub.read(id).unwrap()], [winner; 2], "{id} {days}");
        }
    }
}

/// A hub with a time server, and a ship whose clock has always been ahead by `lead`. They have met once.
fn corrected_ship(lead: Duration) -> (TestNode, TestNode) {
    let mut hub = TestNode::new(1);
    hub.is_synchronised = true;
    let mut ship = TestNode::empty(2);
    ship.ahead = lead;
    ship.restart_with_clock(Duration::ZERO, None);
    sync_once(&mut hub, &mut ship);
    (hub, ship)
}

fn reboot(hub: &mut TestNode, ship: &mut TestNode, downtime: Duration) {
    ship.reboot(downtime);
    hub.advance(downtime);
}

/// Each node writes once before the other and once after it, a minute apart. Then they meet.
fn assert_later_writes_win(hub: &mut TestNode, ship: &mut TestNode, case: &str) {
    let write = |node: &mut TestNode, name: &str| {
        let json = format!(r#"{{"by":{}}}"#, node.me.0[0]);
        for id in IDS {
            node.put(&format!("{id}-{name}"), &json);
        }
    };
    write(hub, "ship-last");
    write(ship, "hub-last");
    pass(hub, ship, MINUTE);
    write(hub, "hub-last");
    write(ship, "ship-last");
    sync(hub, ship);
    for id in IDS {
        let winners = ["hub-last", "ship-last"].map(|name| hub.read(&format!("{id}-{name}")).unwrap());
        assert_eq!(winners, [r#"{"by":1}"#, r#"{"by":2}"#], "{id}: {case}");
    }
}

/// Just above the difference that counts as none, a time zone, and both sides of the longest plausible downtime.
const LEADS: [Duration; 5] = [
    Duration::from_secs(310),
    Duration::from_secs(8 * 3600),
    Duration::from_secs(29 * 86_400),
    Duration::from_secs(31 * 86_400),
    Duration::from_secs(365 * 86_400),
];

const DOWNTIMES: [Duration; 4] = [Duration::ZERO, HOUR, DAY, Duration::from_secs(29 * 86_400)];

#[test]
fn clock_that_a_time_server_has_corrected_stays_corrected_after_reboots() {
    for lead in LEADS {
        for downtime in DOWNTIMES {
            let (mut hub, mut ship) = corrected_ship(lead);
            reboot(&mut hub, &mut ship, downtime);
            ship.restart();
            reboot(&mut hub, &mut ship, downtime);
            assert_later_writes_win(&mut hub, &mut ship, &format!("{lead:?} ahead, off for {downtime:?}"));
            assert_eq!(ship.stats().clock, ClockState::Wrong);
        }
    }
}

#[test]
fn clock_that_is_set_right_is_accepted_despite_its_lead() {
    for lead in LEADS {
        for downtime in [None].into_iter().chain(DOWNTIMES.map(Some)) {
            let (mut hub, mut ship) = corrected_ship(lead);
            ship.ahead = Duration::ZERO;
            if let Some(downtime) = downtime {
                reboot(&mut hub, &mut ship, downtime);
            }
            let case = format!("{lead:?} ahead, off for {downtime:?}");
            assert_later_writes_win(&mut hub, &mut ship, &case);
            assert_eq!(ship.stats().clock, ClockState::Confirmed, "{case}");
            // Only a boot whose clock had no lead shows that the hardware has none.
            let has_shown_it = downtime.is_some_and(|downtime| !downtime.is_zero());
            assert_eq!(ship.clock().unwrap().lead.is_none(), has_shown_it, "{case}");
        }
    }
}

#[test]
fn lead_returns_with_a_hardware_clock_that_was_not_set() {
    let (mut hub, mut ship) = corrected_ship(HOUR * 3);
    ship.ahead = Duration::ZERO;
    sync_once(&mut hub, &mut ship);
    ship.ahead = HOUR * 3;
    reboot(&mut hub, &mut ship, HOUR);
    assert_later_writes_win(&mut hub, &mut ship, "set only until the next boot");
}

#[test]
fn time_server_corrects_a_lead_that_has_changed() {
    let lead = HOUR * 3;
    for new_lead in [lead - HOUR, lead - MINUTE * 6, lead - MINUTE, lead - Duration::from_secs(10), lead + HOUR] {
        for downtime in [Duration::ZERO, DAY] {
            let (mut hub, mut ship) = corrected_ship(lead);
            ship.ahead = new_lead;
            reboot(&mut hub, &mut ship, downtime);
            let case = format!("{new_lead:?} ahead, off for {downtime:?}");
            let time = |node: &TestNode| node.clock().unwrap().time();
            if new_lead < lead {
                assert!(time(&ship) < time(&hub) + Duration::from_secs(1), "{case}");
            }
            sync_once(&mut hub, &mut ship);
            reboot(&mut hub, &mut ship, HOUR);
            assert!(time(&ship).abs_diff(time(&hub)) < Duration::from_secs(2), "{case}");
        }
    }
}

#[test]
fn clock_that_has_jumped_ahead_of_a_time_server_is_not_accepted_at_a_reboot() {
    let (mut hub, mut ship) = corrected_ship(Duration::ZERO);
    set_clock(&mut ship, 19);
    sync_once(&mut hub, &mut ship);
    reboot(&mut hub, &mut ship, HOUR);
    assert_later_writes_win(&mut hub, &mut ship, "19 days ahead");
}

#[test]
fn second_machine_outvotes_a_time_server_that_is_behind() {
    let (_, mut ship) = corrected_ship(DAY);
    let mut other = TestNode::empty(3);
    other.ahead = DAY;
    other.restart_with_clock(Duration::ZERO, None);
    sync_once(&mut other, &mut ship);
    assert_eq!((ship.stats().clock, ship.clock().unwrap().lead), (ClockState::Confirmed, None));
}

#[test]
fn time_server_of_another_site_corrects_no_clock() {
    for (place, corrects) in [(Place::Hub, true), (Place::Site("aurora".into()), false)] {
        let mut other = TestNode::new(1);
        other.is_synchronised = true;
        other.origin = Origin::Other { place, rights: Rights::ORDERING.into() };
        let mut node = TestNode::empty(2);
        set_clock(&mut node, 2);
        node.restart_with_clock(Duration::ZERO, None);
        exchange(&mut other, &mut node, 20);
        assert_eq!(node.stats().clock == ClockState::Wrong, corrects);
        assert_eq!(node.clock().unwrap().lead.is_some(), corrects);
    }
}

#[test]
fn peer_that_gets_a_time_server_corrects_a_connected_node() {
    let mut hub = TestNode::new(1);
    let mut ship = TestNode::empty(2);
    set_clock(&mut ship, 2);
    ship.restart_with_clock(Duration::ZERO, None);
    sync(&mut hub, &mut ship);
    assert_eq!(ship.stats().clock, ClockState::Unconfirmed);
    hub.is_synchronised = true;
    pass(&mut hub, &mut ship, Duration::from_secs(1));
    exchange(&mut hub, &mut ship, 20);
    assert_eq!(ship.stats().clock, ClockState::Wrong);
}

#[test]
fn time_server_of_a_peer_takes_no_confirmed_time_back() {
    let (_, mut ship) = pair(true);
    ship.reboot(Duration::ZERO);
    let before = ship.clock().unwrap().time();
    let mut other = TestNode::empty(3);
    other.is_synchronised = true;
    set_clock(&mut other, -2);
    other.restart_with_clock(Duration::ZERO, None);
    sync(&mut other, &mut ship);
    assert!(ship.clock().unwrap().time() >= before);
}

/// An offline ship writes between random jumps and reboots. Then its clock is corrected, and it meets its hub.
#[test]
fn no_sequence_of_jumps_and_reboots_removes_a_write_before_its_time() {
    for seed in 0..500 {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let (mut hub, mut ship) = pair(rng.random());
        let mut now = Duration::ZERO;
        let mut writes = Vec::new();
        let mut steps = Vec::new();
        for step in 0..8 {
            let id = format!("{}{step}", IDS[step % 2]);
            let lifetime = HOUR * rng.random_range(1..200);
            put(&mut ship, &id, r#"{"n":1}"#, lifetime.as_secs());
            writes.push((id, now + lifetime));
            let days = if step == 7 || rng.random() { 0 } else { WRONG[rng.random_range(0..WRONG.len())] };
            set_clock(&mut ship, days);
            ship.is_synchronised = days == 0 && rng.random_bool(0.2);
            let time = MINUTE * rng.random_range(1..1000);
            let reboots = rng.random();
            if reboots {
                ship.reboot(time);
            }
            ship.advance(if reboots { Duration::ZERO } else { time });
            hub.advance(time);
            now += time;
            steps.push((days, reboots, ship.is_synchronised, time));
            if step == 7 {
                exchange(&mut ship, &mut hub, 30);
            }
            let holder = if step == 7 { &hub } else { &ship };
            // Jumps of up to five minutes count as time.
            for (id, _) in writes.iter().filter(|(_, end)| *end > now + MINUTE * 5) {
                assert!(holder.read(id).is_some(), "seed {seed}: {id} is gone after {steps:?}");
            }
        }
    }
}

#[test]
fn write_at_the_hub_removes_no_field_that_a_slow_clock_has_dated_too_early() {
    let mut hub = TestNode::new(1);
    let mut ship = TestNode::new(2);
    hub.is_synchronised = true;
    set_clock(&mut ship, -19);
    put(&mut ship, "a", r#"{"ship":1}"#, 3600);
    exchange(&mut ship, &mut hub, 30);
    put(&mut hub, "a", r#"{"hub":1}"#, 3600);
    exchange(&mut ship, &mut hub, 30);
    assert_eq!(ship.read("a").as_deref(), Some(r#"{"hub":1,"ship":1}"#));
}

#[test]
fn write_of_a_slow_clock_outlasts_its_writer() {
    for id in IDS {
        let (mut hub, _) = pair(false);
        let mut ship = TestNode::new(2);
        set_clock(&mut ship, -19);
        put(&mut ship, id, r#"{"n":1}"#, 3600);
        sync_once(&mut ship, &mut hub);
        hub.is_synchronised = true;
        for (time, is_live) in [(MINUTE * 59, true), (MINUTE * 2, false)] {
            hub.advance(time);
            assert_eq!(hub.read(id).is_some(), is_live, "{id}");
        }
    }
}

#[test]
fn write_of_a_slow_clock_outlasts_its_writer_and_a_slower_relay() {
    for days in [-2, -10, -19] {
        for id in IDS {
            let [mut hub, mut relay, mut ship] = [1, 2, 3].map(TestNode::new);
            set_clock(&mut relay, -19);
            set_clock(&mut ship, days);
            put(&mut ship, id, r#"{"n":1}"#, 3600);
            sync_once(&mut ship, &mut relay);
            sync_once(&mut relay, &mut hub);
            hub.restart();
            hub.is_synchronised = true;
            hub.advance(MINUTE * 59);
            assert!(hub.read(id).is_some(), "{days} {id}");
            // The hub knows only that the write is no younger than the relay's clock allows.
            hub.advance(DAY * 19);
            assert_eq!(hub.read(id), None, "{days} {id}");
        }
    }
}

#[test]
fn slow_peer_prolongs_no_document_that_the_node_had_before() {
    for id in IDS {
        let (mut hub, _) = pair(false);
        let mut ship = TestNode::new(2);
        set_clock(&mut ship, -19);
        put(&mut hub, id, "{}", 3600);
        sync_once(&mut hub, &mut ship);
        pass(&mut hub, &mut ship, HOUR * 2);
        sync_once(&mut hub, &mut ship);
        hub.is_synchronised = true;
        hub.advance(MINUTE);
        assert_eq!(hub.read(id), None, "{id}");
    }
}

#[test]
fn delete_of_a_collected_expiry_reaches_a_peer() {
    let (mut hub, mut ship) = pair(true);
    put(&mut ship, "a", r#"{"n":1}"#, 60);
    pass(&mut hub, &mut ship, DAY);
    ship.collect_after(Duration::ZERO);
    delete(&mut ship, "a");
    assert!(exchange(&mut ship, &mut hub, 100));
}

#[test]
fn correction_does_not_undo_the_delete_of_a_peer_whose_receipt_was_lost() {
    for id in IDS {
        let mut hub = TestNode::new(1);
        let mut ship = TestNode::new(2);
        hub.behind = Duration::from_secs(5);
        set_clock(&mut ship, -8);
        pass(&mut hub, &mut ship, MINUTE);
        sync(&mut ship, &mut hub);
        ship.put(id, "{}");
        for frame in ship.flight() {
            hub.receive(&ship, frame);
        }
        assert!(hub.read(id).is_some());
        part(&mut ship, &mut hub);
        delete(&mut hub, id);
        set_clock(&mut ship, 0);
        ship.is_synchronised = true;
        pass(&mut hub, &mut ship, MINUTE);
        sync(&mut ship, &mut hub);
        assert_eq!(hub.read(id), None, "{id}");
    }
}

#[test]
fn new_node_expires_nothing_of_a_peer_that_is_even_further_ahead() {
    let [mut hub, mut ship, mut new] = [1, 2, 3].map(TestNode::new);
    set_clock(&mut ship, 365);
    set_clock(&mut new, 19);
    put(&mut hub, "a", r#"{"old":1}"#, 3600);
    sync_once(&mut hub, &mut ship);
    exchange(&mut ship, &mut new, 20);
    new.merge("a", r#"{"new":1}"#);
    exchange(&mut ship, &mut new, 20);
    assert_eq!(ship.read("a").as_deref(), Some(r#"{"new":1,"old":1}"#));
}

#[test]
fn right_clock_expires_nothing_that_a_fast_one_relays_from_a_slow_one() {
    let [mut hub, mut relay, mut ship] = [1, 2, 3].map(TestNode::new);
    hub.is_synchronised = true;
    set_clock(&mut relay, 6);
    set_clock(&mut ship, -24);
    put(&mut ship, "a", r#"{"old":1}"#, 86_400);
    sync_once(&mut ship, &mut relay);
    assert!(relay.read("a").is_some());
    exchange(&mut relay, &mut hub, 20);
    hub.merge("a", r#"{"new":1}"#);
    exchange(&mut relay, &mut hub, 20);
    assert_eq!(relay.read("a").as_deref(), Some(r#"{"new":1,"old":1}"#));
}
