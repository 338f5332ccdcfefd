//! Write concerns: asks every neighbour to acknowledge a document while a caller waits for that.

use super::MeshEngine;
use crate::base::ids::{Key, RequestId};
use crate::event::{Outputs, WriteConcern};
use std::time::Duration;

impl MeshEngine {
    /// A caller waits for a write concern until `deadline`.
    pub(super) fn on_await(
        &mut self,
        request: RequestId,
        key: Key,
        concern: WriteConcern,
        deadline: Duration,
        uptime: Duration,
        outputs: &mut Outputs,
    ) {
        if self.local.custody.add_concern(request, &key, concern, deadline, uptime, outputs) {
            self.neighbours.values_mut().for_each(|neighbour| neighbour.request_ack(&key));
        }
    }

    /// Answers callers whose deadline has passed, and repeats requests.
    pub(super) fn handle_concern_timers(&mut self, uptime: Duration, outputs: &mut Outputs) {
        if self.local.custody.handle_timers(uptime, outputs) {
            self.neighbours.values_mut().for_each(|neighbour| neighbour.request_concerns(&self.local));
        }
    }
}
