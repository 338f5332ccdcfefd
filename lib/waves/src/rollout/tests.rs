//! A rollout of release 3, after releases 1 and 2 have completed.

use super::*;
use crate::planner::Size;
use crate::planner::tests::members;

const POLICY: Policy<'_> = Policy { waves: &[Size::Count(3)], max_failures: 0, is_paused: false };

fn rollout() -> Rollout<u8> {
    let history = History::new([1, 2]);
    Rollout { release: 3, state: State::default(), halt_reason: String::new(), attempt: 5, history }
}

fn advance(rollout: &mut Rollout<u8>, text: &str) -> Vec<Option<usize>> {
    rollout.advance(&POLICY, &members(text), |index| format!("member {index}")).waves
}

fn halted() -> Rollout<u8> {
    let mut rollout = rollout();
    advance(&mut rollout, "0p 0f 0f -");
    assert!(rollout.state.is_halted);
    rollout
}

#[test]
fn halt_keeps_its_first_reason_and_outlasts_the_failure() {
    let mut rollout = halted();
    for text in ["0f 0p 0p -", "0p 0p 0p -"] {
        assert_eq!(advance(&mut rollout, text), [Some(0), Some(0), Some(0), None]);
        assert!(rollout.state.is_halted);
        assert_eq!(rollout.halt_reason, "member 1");
    }
    assert_eq!(rollout.history.ids(), [1, 2]);
}

#[test]
fn halt_and_pause_recall_only_what_has_not_arrived() {
    assert_eq!(advance(&mut rollout(), "0f 0sz 0w -"), [Some(0), None, Some(0), None]);
    let paused = Policy { is_paused: true, ..POLICY };
    let placement = rollout().advance(&paused, &members("0p 0sz 0w -"), |_| String::new());
    assert_eq!(placement.waves, [Some(0), None, Some(0), None]);
}

#[test]
fn any_other_attempt_ends_a_halt_once() {
    for attempt in [4, 6] {
        let mut rollout = halted();
        assert!(!rollout.set_attempt(5));
        assert_eq!(rollout, halted());
        assert!(rollout.set_attempt(attempt));
        assert_eq!(rollout.halt_reason, "");
        assert_eq!(advance(&mut rollout, "0p 0p 0p -")[3], Some(1));

        advance(&mut rollout, "0p 0p 0p 1f");
        assert!(!rollout.set_attempt(attempt));
        assert!(rollout.state.is_halted);
        assert_eq!(rollout.halt_reason, "member 3");
    }
}

#[test]
fn only_another_release_begins_again() {
    let mut rollout = halted();
    rollout.set_release(3, false);
    assert_eq!(rollout, halted());
    rollout.set_release(4, false);
    assert_eq!(advance(&mut rollout, "- - - -"), [Some(0), Some(0), Some(0), None]);
}

#[test]
fn rollback_and_newest_completed_release_have_no_waves() {
    for (release, is_rollback, last_member, history) in
        [(2, false, Some(1), [1, 2]), (1, true, Some(1), [2, 1]), (1, false, None, [1, 2])]
    {
        let mut rollout = halted();
        rollout.set_release(release, is_rollback);
        assert_eq!(advance(&mut rollout, "- - - -")[3], last_member, "{release} {is_rollback}");
        assert_eq!(rollout.history.ids(), history);
    }
}

#[test]
fn release_joins_the_history_when_its_last_wave_has_passed() {
    let mut rollout = rollout();
    advance(&mut rollout, "0p 0p 0p -");
    assert_eq!(rollout.history.ids(), [1, 2]);
    advance(&mut rollout, "0p 0p 0p 1p");
    assert_eq!(rollout.history.ids(), [2, 3]);
    // A later failure neither halts it nor takes it out.
    advance(&mut rollout, "0f 0p 0p 1p");
    assert!(!rollout.state.is_halted);
    assert_eq!(rollout.history.ids(), [2, 3]);
}
