//! Has a keeper verify its copy before this node evicts a content that was put here.
//!
//! The receipt for the put may be months old. So the content is handed off once more, and goes only when a keeper has
//! answered that. Without such an answer it stays, also if new files are then refused: their callers still have them.

use super::Exchange;
use crate::catalog::{Content, Eviction};
use crate::disk::Origin;
use crate::spec::Id;
use std::time::Duration;

/// A keeper that has not answered after this time is not in reach, although its connection has not ended yet.
const ANSWER_TIME: Duration = Duration::from_secs(10);

/// How long a keeper may take to read its copy: this time, and a second for so many bytes.
const VERIFY_TIME: Duration = Duration::from_secs(30);
const VERIFY_RATE: u64 = 8 << 20;

/// The best answer of the keepers to the handoff of a content. The worst comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Answer {
    /// No connected keeper holds the content's partition.
    NoKeeper,
    Silence,
    /// It shows nothing of the content. It lacks it, has stopped syncing, or may not tell this node what it is doing.
    Nothing,
    /// It is reading its copy, or fetching it.
    NotYet,
    Verified,
}

impl Exchange {
    pub(super) fn look_for_keeper(&mut self) {
        self.catalog.has_keeper = self.neighbours.values().any(|it| it.keeps_all && it.conditions.is_lasting);
    }

    /// Ends the wait of a content for its eviction, if the answers of the keepers allow that.
    pub(super) fn update_eviction(&mut self, id: Id, now: Duration) {
        let Some(content) = self.catalog.get(id).filter(|content| content.eviction.is_some()) else {
            self.evictions.remove(&id);
            return;
        };
        if !self.evictions.contains_key(&id) && self.has_unverified_answer(id) {
            // It would be taken for the answer to the handoff. The next search for space chooses the content again.
            self.catalog.update(id, |content| content.eviction = None);
            return;
        }
        let answer = self.best_answer(id, &content);
        let since = self.evictions.entry(id).or_insert(now);
        if answer == Answer::NoKeeper {
            *since = now;
        }
        let waited = now.saturating_sub(*since);
        let verify_time = VERIFY_TIME + Duration::from_secs(content.spec.size / VERIFY_RATE);
        let eviction = match answer {
            Answer::Verified if content.may_give_way(self.catalog.mode) => return self.catalog.remove(id),
            // Somebody has begun to use it.
            Answer::Verified => None,
            Answer::Nothing | Answer::NotYet if waited >= verify_time => return self.change_origin(id, Origin::Put),
            Answer::NotYet => Some(Eviction::Verifying),
            Answer::Silence | Answer::Nothing if waited < ANSWER_TIME => Some(Eviction::Verifying),
            Answer::NoKeeper | Answer::Silence | Answer::Nothing => Some(Eviction::Unanswered),
        };
        if content.eviction != eviction {
            self.catalog.update(id, |content| content.eviction = eviction);
        }
    }

    /// Whether a want is still open that was no handoff.
    fn has_unverified_answer(&self, id: Id) -> bool {
        self.neighbours.values().any(|it| it.asked.get(&id).is_some_and(|asked| !asked.is_handoff))
    }

    fn best_answer(&self, id: Id, content: &Content) -> Answer {
        let keepers = self.neighbours.values().filter(|it| it.keeps_all && it.can_confirm(content));
        let answers = keepers.map(|keeper| {
            let have = keeper.have(id);
            if have.distance == Some(0) || have.is_kept {
                Answer::Verified
            } else if have.distance.is_some() || have.pieces > 0 {
                Answer::NotYet
            } else if keeper.asked.get(&id).is_some_and(|asked| asked.has_answered) {
                Answer::Nothing
            } else {
                Answer::Silence
            }
        });
        answers.max().unwrap_or(Answer::NoKeeper)
    }
}
