//! Two nodes that cannot merge each other's changes must not exchange frames without end.

use crate::expiry::put;
use crate::node::{TestNode, sync_once};
use peat_node_core::Input;
use peat_node_core::link::Link;
use std::time::Duration;

/// A document that merges by field, and one in which the last write wins.
const IDS: [&str; 2] = ["a", "tracks/a"];
const SATELLITE: Link = Link { round_trip: Duration::from_millis(600), rate: 4_000, ..Link::FAST };

/// Why a node may not merge what its peer sends.
#[derive(Debug, Clone, Copy)]
enum Obstacle {
    None,
    Shutdown,
    FullDisk,
    /// The peer's version looks expired.
    ClockAhead,
    /// The stored history cannot be read.
    LostHistory,
}

const OBSTACLES: [Obstacle; 5] =
    [Obstacle::None, Obstacle::Shutdown, Obstacle::FullDisk, Obstacle::ClockAhead, Obstacle::LostHistory];

/// Changes the document, and meets the obstacle.
fn write_despite(obstacle: Obstacle, node: &mut TestNode, id: &str, json: &str) {
    if matches!(obstacle, Obstacle::ClockAhead) {
        node.advance(Duration::from_secs(12 * 86_400));
    }
    put(node, id, json, 3600);
    match obstacle {
        Obstacle::None | Obstacle::ClockAhead | Obstacle::Shutdown => {}
        Obstacle::FullDisk => node.tell(Input::DiskFull(true)),
        Obstacle::LostHistory => node.lose_history(id),
    }
}

/// Whether two nodes with concurrent versions of a document stop sending while no time passes.
fn fall_silent(obstacles: [Obstacle; 2], id: &str, link: Link) -> bool {
    let mut a = TestNode::new(1);
    let mut b = TestNode::new(2);
    a.link = link;
    b.link = link;
    a.put(id, r#"{"n":0}"#);
    sync_once(&mut a, &mut b);
    write_despite(obstacles[0], &mut a, id, r#"{"n":1}"#);
    write_despite(obstacles[1], &mut b, id, r#"{"n":2}"#);
    // A node that shuts down accepts no new connection.
    a.connect(&b);
    b.connect(&a);
    for (node, obstacle) in [&mut a, &mut b].into_iter().zip(obstacles) {
        if matches!(obstacle, Obstacle::Shutdown) {
            node.shut_down();
        }
    }
    (0..200).any(|_| {
        let from_a = a.flight();
        let from_b = b.flight();
        let is_silent = from_a.is_empty() && from_b.is_empty();
        from_a.into_iter().for_each(|frame| b.receive(&a, frame));
        from_b.into_iter().for_each(|frame| a.receive(&b, frame));
        is_silent
    })
}

#[test]
fn no_two_obstacles_make_nodes_ask_each_other_without_end() {
    let mut storms = Vec::new();
    for obstacles in OBSTACLES.into_iter().flat_map(|first| OBSTACLES.map(|second| [first, second])) {
        for id in IDS {
            for link in [Link::FAST, SATELLITE] {
                if !fall_silent(obstacles, id, link) {
                    storms.push((obstacles, id, link.rate));
                }
            }
        }
    }
    assert!(storms.is_empty(), "{storms:?}");
}
