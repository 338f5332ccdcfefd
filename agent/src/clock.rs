//! The clock of the machine, which is also the source of small random numbers.

use peat_agent_core::record::Time;
use std::time::{Duration, SystemTime};

pub(crate) fn since_epoch() -> Duration {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
}

pub(crate) fn now() -> Time {
    Time(u64::try_from(since_epoch().as_millis()).unwrap_or(u64::MAX))
}

/// A number that is random enough to spread retries.
pub(crate) fn jitter() -> u64 {
    u64::from(since_epoch().subsec_nanos() / 100)
}
