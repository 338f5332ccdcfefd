//! Names, time and memory, which every other module uses.
//!
//! - [`ids`] has the names of peers, connections and documents.
//! - [`timestamp`] is the hybrid logical clock, which orders writes.
//! - [`wall_clock`] decides how far the clock of the machine can be trusted.
//! - [`memory`] divides the memory limit of a node.

pub mod ids;
pub mod memory;
pub mod timestamp;
pub mod wall_clock;
