//! Cores that exchange frames directly.
#![cfg(feature = "sim")]
#![allow(clippy::panic, clippy::unwrap_used, clippy::print_stdout, reason = "a test suite")]

mod access;
mod atomic;
mod catch_up;
mod clocks;
mod compaction;
mod concurrent_writes;
mod conditions;
mod custody;
mod damage;
mod defaults;
mod deleted_counters;
mod encryption;
mod expiry;
mod failed_reads;
mod first_sync;
mod full_disk;
mod incomplete;
mod intent;
mod invalid_changes;
mod kept_ttl;
mod keyed;
mod large;
mod ledger;
mod lists;
mod lost_rights;
mod memory;
mod merge_rules;
mod merges;
mod node;
mod parts;
mod plain_expiries;
mod quarantine;
mod removed_fields;
mod restored;
mod restricted_pods;
mod settings;
mod shutdown;
mod site_budgets;
mod storms;
mod thin_links;
mod timestamps;
mod tombstones;
mod unknown_frames;
mod write_concern;
