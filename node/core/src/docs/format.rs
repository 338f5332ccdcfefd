//! The formats of histories, and which of them a node writes and takes. See ADR 59.
//!
//! Format 2 adds [packed values](super::value) and [keyed lists](super::keyed). Only documents that have such values use
//! it. Releases up to `753cf511` cannot read them, so a store that has one cannot go back.

/// What to do if format 2 is off.
pub const REMEDY: &str = "upgrade all nodes, and then set --document-format 2 (spec.documentFormat)";

/// Whether a node uses format 2.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum FormatChoice {
    /// It neither writes nor takes it, because an earlier release may have to open its store again.
    #[default]
    Off,
    /// Its store is new, so it takes such documents. It begins none, because it has met a node that does not write them.
    Waiting,
    /// Its store is new. It writes format 2 unless it is in its first sync, until it meets a node that does not.
    New,
    /// An administrator has switched it on.
    On,
}

impl FormatChoice {
    /// Whether the node stores such documents of its peers.
    pub const fn takes(self) -> bool {
        !matches!(self, Self::Off)
    }

    /// Whether nothing holds the node back. Otherwise it notifies its peers.
    pub const fn is_ready(self) -> bool {
        matches!(self, Self::New | Self::On)
    }
}
