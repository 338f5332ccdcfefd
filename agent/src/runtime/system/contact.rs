//! Proof that headquarters can reach this machine now: its controller signs a random text that the heartbeat has.

use std::collections::BTreeSet;
use tokio::sync::watch;

/// Between the upgrade, which asks, and the connection to the mesh, which sends the question and checks the answer.
#[derive(Debug, Default)]
pub struct Contact {
    /// Empty while nobody waits for an answer.
    challenge: watch::Sender<String>,
    state: watch::Sender<State>,
}

#[derive(Debug, Clone, Default)]
struct State {
    /// The last challenge with a valid answer, and what did not work at that time.
    answered: String,
    faults: BTreeSet<String>,
    obstacle: Option<String>,
}

/// Takes the challenge back when nobody waits any more.
struct ChallengeGuard<'a>(&'a Contact);

impl Drop for ChallengeGuard<'_> {
    fn drop(&mut self) {
        self.0.challenge.send_replace(String::new());
    }
}

impl Contact {
    /// Waits for an answer, and reports what is in its way. Returns what does not work on this machine.
    pub(super) async fn reach(&self, report: impl Fn(&str)) -> BTreeSet<String> {
        let challenge = uuid::Uuid::new_v4().simple().to_string();
        let mut states = self.state.subscribe();
        self.challenge.send_replace(challenge.clone());
        let _guard = ChallengeGuard(self);
        loop {
            let state = states.borrow_and_update().clone();
            if state.answered == challenge {
                return state.faults;
            }
            report(state.obstacle.as_deref().unwrap_or("headquarters has not answered"));
            // The sender is a part of `self`.
            let _ = states.changed().await;
        }
    }

    /// The text for the heartbeat.
    pub(crate) fn challenges(&self) -> watch::Receiver<String> {
        self.challenge.subscribe()
    }

    /// A trusted signer has answered a challenge.
    pub(crate) fn answer(&self, challenge: String, faults: BTreeSet<String>) {
        self.state.send_replace(State { answered: challenge, faults, obstacle: None });
    }

    /// Why no answer can arrive, if that is known.
    pub(crate) fn set_obstacle(&self, obstacle: Option<String>) {
        self.state.send_if_modified(|state| std::mem::replace(&mut state.obstacle, obstacle.clone()) != obstacle);
    }
}
