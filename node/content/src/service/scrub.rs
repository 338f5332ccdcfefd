//! Reads all content slowly, again and again, so that damage is found while other nodes still have copies.

use super::Contents;
use crate::spec::Id;
use peat_node_scratch::Cursor;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// After each step, the scrub pauses this many times as long as that took, within the bounds.
const PAUSE_FACTOR: u32 = 400;
const MIN_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(600);

/// The pause before each pass over all content.
const PASS_PAUSE: Duration = Duration::from_secs(60);

/// Pieces of one step: 2 MiB.
const STEP_PIECES: u32 = 8;

impl Contents {
    /// Never resolves.
    pub async fn scrub(&self) {
        loop {
            sleep(PASS_PAUSE).await;
            // A node that restarts often would otherwise never reach the last ones.
            let first = Id(rand::random());
            for is_before in [false, true] {
                let mut rest = Cursor::all();
                while let Some(id) = self.step(|exchange, _| Some(exchange.catalog.next(&mut rest)?.0)) {
                    if (id < first) == is_before {
                        self.scrub_content(id).await;
                    }
                    tokio::task::consume_budget().await;
                }
            }
        }
    }

    async fn scrub_content(&self, id: Id) {
        let mut next = 0;
        while let Some(pieces) = self.pieces_if_whole(id).filter(|pieces| next < *pieces) {
            let step = next..pieces.min(next + STEP_PIECES);
            next = step.end;
            let started = Instant::now();
            if self.blocking(move |disk| disk.scrub(id, step)).await.is_err() {
                // The content counts as whole until a check of all of it has confirmed the damage.
                self.step(|exchange, _| exchange.catalog.update(id, |content| content.must_verify = true));
                return;
            }
            sleep((started.elapsed() * PAUSE_FACTOR).clamp(MIN_PAUSE, MAX_PAUSE)).await;
        }
    }

    fn pieces_if_whole(&self, id: Id) -> Option<u32> {
        self.step(|exchange, _| Some(exchange.catalog.get(id).filter(|content| content.is_whole())?.spec.pieces()))
    }
}
