//! Metric labels that several parts share. Their values come from fixed lists, so the number of series is bounded.

use prometheus_client::encoding::EncodeLabelSet;

/// The class of a result.
#[derive(Debug, Clone, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct Outcome {
    /// The value of the label.
    pub outcome: &'static str,
}

/// The class of a failure.
#[derive(Debug, Clone, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct Reason {
    /// The value of the label.
    pub reason: &'static str,
}
