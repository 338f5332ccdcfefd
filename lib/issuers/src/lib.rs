//! Who may issue commands: one policy for nodes and the workload agent.
//!
//! A file names the issuers with their public keys. A command carries the signature of its issuer, so it can be checked
//! whatever path it took.

mod command;
mod file;
mod policy;
#[cfg(test)]
mod tests;

pub use command::{CommandFields, FormatError, has_commands};
pub use file::IssuersFile;
pub use policy::{Issuers, Refusal};
