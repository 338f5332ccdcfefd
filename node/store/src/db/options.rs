//! How each keyspace lays out its tables. fjall keeps the options with which a keyspace was created.

use crate::fjall_files::Space;
use fjall::compaction::Leveled;
use fjall::config::{BlockSizePolicy, CompressionPolicy, FilterPolicy, PartitioningPolicy};
use fjall::{CompressionType, KeyspaceCreateOptions};
use std::sync::Arc;

const KIB: u32 = 1 << 10;
const MIB: u64 = 1 << 20;

/// The first level has as many such tables as are merged into it at a time, and each merge may rewrite all of it.
pub(super) const TABLE_BYTES: u64 = 16 * MIB;

/// Those of a new keyspace.
pub(super) fn of(space: Space) -> KeyspaceCreateOptions {
    // Up to four memtables of a keyspace may wait for the disk. A log entry is a tenth of a row.
    let memtable_bytes = match space {
        Space::Rows | Space::History | Space::Meta => 4 * MIB,
        Space::Log | Space::Quarantine => MIB,
    };
    // A read takes a whole block. Histories are read rarely, and larger blocks compress better.
    let block_bytes = if space == Space::History { 16 * KIB } else { 4 * KIB };
    let compression = if space == Space::Quarantine { CompressionType::None } else { CompressionType::Lz4 };
    // Waiting for more tables saves rewrites, but keeps replaced values longer. Those of log and ledger are small.
    let merged_tables = match space {
        Space::Rows | Space::History | Space::Quarantine => 4,
        Space::Log | Space::Meta => 8,
    };
    let compaction = Leveled::default().with_l0_threshold(merged_tables).with_table_target_size(TABLE_BYTES);
    let options = KeyspaceCreateOptions::default()
        .max_memtable_size(memtable_bytes)
        .data_block_size_policy(BlockSizePolicy::all(block_bytes))
        .data_block_compression_policy(CompressionPolicy::all(compression))
        .compaction_strategy(Arc::new(compaction))
        // In one block, the index or the filter of a large table is more than the cache admits, so each lookup would read
        // it again.
        .index_block_partitioning_policy(PartitioningPolicy::all(true))
        .filter_block_partitioning_policy(PartitioningPolicy::all(true));
    // Only a repair looks up single entries of the log, and a Bloom filter is of no use for ranges.
    if space == Space::Log { options.filter_policy(FilterPolicy::disabled()) } else { options }
}
