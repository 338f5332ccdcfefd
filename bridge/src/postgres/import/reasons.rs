//! The reasons with which `peat_rejects` lists the documents of others. They are stored, so they must not change.

/// The reason of a document that the drift detector has seen.
pub(super) const WRITTEN: &str = "somebody else has written this document";

/// That of one whose writer is unknown. A change of its row explains it, and so ends the entry.
pub(super) const UNKNOWN: &str = "somebody else may have written this document";
