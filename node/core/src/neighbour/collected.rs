//! Tombstones that one of two neighbours has collected. The other follows, or their hash trees would stay different.

use super::Neighbour;
use crate::batch::PendingRows;
use crate::docs::row::Version;
use crate::ids::Key;
use crate::local::Local;
use crate::sync::frame::Frame;

impl Neighbour {
    /// Queues the report that this version of a tombstone is collected here.
    pub(crate) fn report_collected(&mut self, key: &Key, version: Version) {
        if self.supports_version_2 && self.flow.sends(key) {
            self.collected.insert(key.clone(), version);
        }
    }

    /// Reports up to `most` tombstones.
    pub(super) fn collected_frame(&mut self, local: &mut Local, most: usize, batch: &PendingRows<'_>) -> Frame {
        let knows_early = self.has_receipts();
        let rows = std::iter::from_fn(|| self.collected.pop_first()).take(most);
        let (early, due): (Vec<_>, Vec<_>) =
            rows.partition(|(key, _)| knows_early && local.replica.is_collected_early(key, batch));
        if early.is_empty() {
            return Frame::Collected(due);
        }
        self.collected.extend(due);
        Frame::CollectedEarly(early)
    }

    pub(super) fn on_collected(
        &mut self,
        local: &mut Local,
        theirs: Vec<(Key, Version)>,
        is_early: bool,
        batch: &mut PendingRows<'_>,
    ) {
        for (key, version) in theirs {
            // After a failed read, the next comparison names the tombstone again.
            local.replica.collect_with_peer(&key, version, is_early, batch).unwrap_or_default();
            if local.replica.collected_version(&key, batch) == Some(version) {
                local.custody.record_collection(&key);
                self.on_equal_version(local, &key, batch.outputs);
            }
        }
    }
}
