//! Decides when the agent frees a part of its reserve of disk space, and which workload it evicts before.
//!
//! On a full disk, the node can neither receive an undo nor report. A workload that keeps writing would take each freed
//! part too, so the first part also serves to find it.

use crate::id::WorkloadId;
use std::collections::BTreeMap;

/// The bytes that are freed at a time.
pub const PART: u64 = 16 << 20;

/// The size of the whole reserve.
pub const SIZE: u64 = 4 * PART;

/// The disk counts as full below this much free space.
const LOW_WATERMARK: u64 = PART / 4;

/// The reserve is filled only if this much is free, so that it never causes a shortage itself.
const HIGH_WATERMARK: u64 = 4 * SIZE;

/// The bytes that each running workload has written to any disk since its start.
pub type Counters = BTreeMap<WorkloadId, u64>;

/// What to do with the reserve.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Nothing.
    Wait,
    /// Fill it if necessary, and let the evicted workloads run again.
    Fill,
    /// Free one part.
    Free,
    /// Stop this workload, and then free one part.
    Evict(WorkloadId),
}

/// Follows the free space, and who takes it.
#[derive(Debug, Default)]
pub struct Reserve {
    /// None until a part is freed.
    writers: Option<Writers>,
}

/// The writes since the last part was freed.
#[derive(Debug, Default)]
struct Writers {
    counters: Counters,
    written: Counters,
    was_full: bool,
}

impl Reserve {
    /// Whether [`Self::step`] needs the counters at this much free space.
    pub const fn needs_counters(&self, free: u64) -> bool {
        free < LOW_WATERMARK || (free < HIGH_WATERMARK && self.writers.is_some())
    }

    /// The next step. `left`: the present size of the reserve.
    pub fn step(&mut self, free: u64, left: u64, counters: Counters) -> Step {
        if free >= HIGH_WATERMARK {
            self.writers = None;
            return Step::Fill;
        }
        let is_full = free < LOW_WATERMARK && left > 0;
        let step = match &mut self.writers {
            Some(writers) => writers.step(is_full, &counters),
            None if is_full => Step::Free,
            None => Step::Wait,
        };
        if step != Step::Wait {
            self.writers = Some(Writers { counters, ..Writers::default() });
        }
        step
    }
}

impl Writers {
    fn step(&mut self, is_full: bool, counters: &Counters) -> Step {
        let latest = self.record(counters);
        let was_full = std::mem::replace(&mut self.was_full, is_full);
        // One more interval shows whose writes have ended with the space.
        if !is_full || !was_full {
            return Step::Wait;
        }
        // The counters include other disks. A workload that writes there does not stall, or has written another amount.
        let mut suspects = Vec::new();
        for (id, written) in &self.written {
            let has_stalled = latest.get(id).is_none_or(|bytes| *bytes < LOW_WATERMARK);
            if has_stalled && (PART / 2..=4 * PART).contains(written) {
                suspects.push(id);
            }
        }
        match suspects[..] {
            [only] => Step::Evict(only.clone()),
            _ => Step::Free,
        }
    }

    /// Returns the bytes that each workload has written since the previous call.
    fn record(&mut self, counters: &Counters) -> Counters {
        let mut latest = Counters::new();
        for (id, counter) in counters {
            let before = self.counters.get(id).copied().unwrap_or_default();
            // A restart sets the counter back.
            let bytes = counter.checked_sub(before).unwrap_or(*counter);
            *self.written.entry(id.clone()).or_default() += bytes;
            latest.insert(id.clone(), bytes);
            self.counters.insert(id.clone(), *counter);
        }
        latest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(name: &str) -> WorkloadId {
        WorkloadId::parse(name).unwrap()
    }

    fn counters(list: &[(&str, u64)]) -> Counters {
        list.iter().map(|(name, bytes)| (id(name), *bytes)).collect()
    }

    /// The step after the first part has been taken. Each workload has its counter at three times.
    fn second_step(workloads: &[(&str, [u64; 3])]) -> Step {
        let mut reserve = Reserve::default();
        let at = |time: usize| workloads.iter().map(|(name, bytes)| (id(name), bytes[time])).collect();
        assert_eq!(reserve.step(0, SIZE, at(0)), Step::Free);
        assert_eq!(reserve.step(0, SIZE - PART, at(1)), Step::Wait);
        reserve.step(0, SIZE - PART, at(2))
    }

    #[test]
    fn reserve_is_freed_on_a_full_disk_and_filled_on_an_empty_one() {
        let step = |free, left| Reserve::default().step(free, left, Counters::new());
        let steps = [LOW_WATERMARK - 1, LOW_WATERMARK, HIGH_WATERMARK - 1, HIGH_WATERMARK].map(|free| step(free, SIZE));
        assert_eq!(steps, [Step::Free, Step::Wait, Step::Wait, Step::Fill]);
        assert_eq!(step(0, 0), Step::Wait);
    }

    #[test]
    fn only_a_workload_that_took_about_one_part_and_then_stalled_is_evicted() {
        let evicts = |written, later| {
            second_step(&[("logger", [7, 7 + written, 7 + written + later]), ("idle", [9; 3])])
                == Step::Evict(id("logger"))
        };
        let amounts = [PART / 2 - 1, PART / 2, 4 * PART, 4 * PART + 1];
        assert_eq!(amounts.map(|written| evicts(written, 0)), [false, true, true, false]);
        assert_eq!([LOW_WATERMARK - 1, LOW_WATERMARK].map(|later| evicts(PART, later)), [true, false]);
    }

    #[test]
    fn nobody_is_evicted_if_two_workloads_could_have_taken_it() {
        assert_eq!(second_step(&[("one", [0, PART, PART]), ("two", [0, PART, PART])]), Step::Free);
    }

    #[test]
    fn slow_writer_is_found_across_its_restart() {
        let mut reserve = Reserve::default();
        assert_eq!(reserve.step(0, SIZE, counters(&[("db", SIZE)])), Step::Free);
        let times = [(PART, Some(SIZE + PART / 4)), (PART, None), (PART / 2, Some(PART / 8)), (0, Some(PART / 4))];
        for (free, counter) in times {
            assert!(reserve.needs_counters(free));
            let counters = Counters::from_iter(counter.map(|bytes| (id("db"), bytes)));
            assert_eq!(reserve.step(free, SIZE - PART, counters), Step::Wait);
        }
        assert_eq!(reserve.step(0, SIZE - PART, Counters::new()), Step::Evict(id("db")));
    }
}
