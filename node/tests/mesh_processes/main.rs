//! Complete nodes: documents, files, backups, stores of earlier releases, full disks.
#![allow(clippy::unwrap_used, missing_docs, unreachable_pub, reason = "a test suite")]

mod backup;
mod disk_budget;
mod files;
mod full_disk;
mod in_process;
mod parts;
mod released;
mod two_nodes;
