//! The rules of a rollout in waves, for machines or clusters that may be offline. No I/O and no clock.
//!
//! The caller stores the fields of a [`Rollout`] in its own format, and the wave of each member that has the release.
//! It calls [`Rollout::advance`] after every change, also after a restart. Members measure their own soak time, so a
//! late report cannot shorten it.

pub mod health;
mod history;
mod planner;
mod rollout;
pub mod window;

pub use history::History;
pub use planner::{Member, Outcome, Policy, Size, State, Switch};
pub use rollout::{Placement, Rollout};
