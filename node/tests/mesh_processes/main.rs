//! Complete nodes: documents, files, backups, stores of earlier releases, discovery, faults, and the clients of others.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::print_stdout,
    missing_docs,
    unreachable_pub,
    reason = "a test suite"
)]

mod backup;
mod byte_budgets;
mod clients;
mod discovery;
mod disk_budget;
mod document_format;
mod faults;
mod files;
mod full_disk;
mod in_process;
mod memory;
mod parts;
mod released;
mod two_nodes;
