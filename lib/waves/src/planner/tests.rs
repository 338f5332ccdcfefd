//! Tables of members, and the step that follows from each.

use super::*;
use Size::{Count, Percent, Selected};

/// Each word is a member: `-` without the release, or its wave and the first letter of `sent`, `waiting` (pending),
/// `passed` or `failed`. A `z` follows if it is offline, and `@N` if wave N selects it.
pub(crate) fn members(text: &str) -> Vec<Member> {
    let member = |word: &str| {
        let outcomes = [('s', Outcome::Sent), ('w', Outcome::Pending), ('p', Outcome::Passed), ('f', Outcome::Failed)];
        let outcome = outcomes.into_iter().find(|(letter, _)| word.contains(*letter)).map(|(_, outcome)| outcome);
        Member {
            is_online: !word.contains('z'),
            selected_for: word.split_once('@').map(|(_, wave)| wave.parse().unwrap()),
            switch: outcome.map(|outcome| Switch { wave: word[..1].parse().unwrap(), outcome }),
        }
    };
    text.split_whitespace().map(member).collect()
}

fn step(policy: &Policy<'_>, wave: usize, text: &str) -> String {
    let Plan { state, send, recall, lacks_members } = plan(policy, State { wave, ..State::default() }, &members(text));
    let send: Vec<_> = send.into_iter().map(|admission| admission.member).collect();
    match state {
        State { is_halted: true, .. } => format!("halted, recall {recall:?}"),
        State { is_complete: true, .. } => format!("complete, send {send:?}"),
        _ => format!("wave {}{}, send {send:?}", state.wave, if lacks_members { " lacks members" } else { "" }),
    }
}

const POLICY: Policy<'_> = Policy { waves: &[Count(1), Percent(30)], max_failures: 0, is_paused: false };

#[test]
fn a_wave_opens_when_the_one_before_has_passed() {
    for (wave, text, expected) in [
        (0, "", "wave 0 lacks members, send []"),
        (0, "- - - - -", "wave 0, send [0]"),
        (0, "0w - - - -", "wave 0, send []"),
        (0, "0p - - - -", "wave 1, send [1, 2]"),
        (1, "0p 1p 1w - -", "wave 1, send []"),
        (1, "0w 1p 1p - -", "wave 2, send [3, 4]"),
        (2, "0p 1p 1p 2p 2p", "complete, send []"),
        (2, "2w 2p 2p 2p 2p 2p 2p 2p 2p 2p", "wave 2, send []"),
        (2, "2w 2p 2p 2p 2p 2p 2p 2p 2p 2p 2p", "complete, send []"),
        (1, "1w 1p 1p 1p 1p 1p 1p 1p 1p 1p 1p", "wave 1, send []"),
        (0, "0p", "complete, send []"),
        (9, "0p 9w -", "wave 2, send [2]"),
    ] {
        assert_eq!(step(&POLICY, wave, text), expected, "{text}");
    }
}

#[test]
fn large_wave_that_has_nearly_passed_does_not_replace_a_member_that_has_left() {
    let policy = Policy { waves: &[Count(11), Count(1)], ..POLICY };
    let passed = |count: usize, rest: &str| step(&policy, 0, &("0p ".repeat(count) + rest));
    assert_eq!([passed(9, "0w - -"), passed(10, "- -")], ["wave 0, send [10]", "wave 1, send [10]"]);
    assert_eq!(step(&policy, 0, &("0pz ".repeat(10) + "- -")), "wave 0, send [10]");
}

#[test]
fn offline_members_neither_block_nor_pass() {
    for (wave, text, expected) in [
        (0, "-z - -", "wave 0, send [1]"),
        (0, "-z -z", "wave 0 lacks members, send []"),
        (0, "-z", "wave 0 lacks members, send [0]"),
        (0, "0pz - -", "wave 0, send [1]"),
        (0, "0sz 0wz - -", "wave 0, send [2]"),
        (0, "0sz 0wz 0sz - -", "wave 0 lacks members, send []"),
        (0, "0p -z -z -z -z", "wave 1 lacks members, send []"),
        (1, "0p 1p 1wz -z -z", "complete, send [3, 4]"),
        (0, "0p -z", "complete, send [1]"),
    ] {
        assert_eq!(step(&POLICY, wave, text), expected, "{text}");
    }
}

#[test]
fn a_failure_in_any_wave_halts_until_the_caller_clears_it() {
    assert_eq!(step(&POLICY, 2, "0fz 1p 1p 2w 2sz -"), "halted, recall [4]");
    let halted = State { is_halted: true, ..State::default() };
    assert_eq!(plan(&POLICY, halted, &members("0p -")), Plan { state: halted, ..Plan::default() });
    let tolerant = Policy { max_failures: 1, ..POLICY };
    assert_eq!(step(&tolerant, 0, "0f - -"), "wave 0, send [1]");
    assert_eq!(step(&tolerant, 0, "0f"), "halted, recall []");
    assert_eq!(step(&tolerant, 0, "0f 0f -"), "halted, recall []");
}

#[test]
fn a_pause_recalls_what_has_not_arrived_and_a_complete_release_goes_to_all() {
    let paused = Policy { is_paused: true, ..POLICY };
    assert_eq!(step(&paused, 0, "0p - -"), "wave 0, send []");
    assert_eq!(step(&paused, 0, "0f - -"), "halted, recall []");
    let complete = State { is_complete: true, ..State::default() };
    for state in [State::default(), complete] {
        assert_eq!(plan(&paused, state, &members("0p 0sz 0w -")), Plan { state, recall: vec![1], ..Plan::default() });
    }
    assert_eq!(plan(&POLICY, complete, &members("0f -z -")).send, [1, 2].map(|member| Admission { member, wave: 2 }));
}

#[test]
fn selected_members_wait_for_their_wave_which_waits_for_them() {
    let policy = Policy { waves: &[Selected, Count(1), Selected], ..POLICY };
    for (wave, text, expected) in [
        (0, "- -@2", "wave 0 lacks members, send []"),
        (0, "- -z@0 -@0", "wave 0, send [1, 2]"),
        (0, "0p@0 -@2 - -", "wave 1, send [2]"),
        (0, "0p@0 -@2", "wave 2, send [1]"),
        (1, "0p@0 1w -@0 -", "wave 1, send [2]"),
    ] {
        assert_eq!(step(&policy, wave, text), expected, "{text}");
    }
}
