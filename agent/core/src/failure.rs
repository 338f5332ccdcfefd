//! Why a step failed, and whether to try again.

use serde::{Deserialize, Serialize};
use std::fmt;

/// The cause of a failure, in a closed set. Runtimes derive it from status codes, otherwise from error texts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    /// The runtime refuses the spec.
    InvalidSpec,
    /// The registry or the disk has no such image.
    ImageMissing,
    /// The registry refuses the credentials.
    ImageAccess,
    /// Another process or workload has the port.
    PortInUse,
    /// A name or resource is used by something that the agent did not make.
    Conflict,
    /// The disk is full.
    NoSpace,
    /// The workload ended or stayed unhealthy right after its start.
    Crashed,
    /// Somebody changed the instance at the runtime, or removed its network.
    Drift,
    /// The runtime took too long.
    Timeout,
    /// The runtime does not answer.
    Unreachable,
    /// Anything else.
    Internal,
}

impl Cause {
    /// The value of `failure_reason` in the metadata of a status.
    pub const fn name(self) -> &'static str {
        match self {
            Self::InvalidSpec => "invalid_spec",
            Self::ImageMissing => "image_missing",
            Self::ImageAccess => "image_access",
            Self::PortInUse => "port_in_use",
            Self::Conflict => "conflict",
            Self::NoSpace => "no_space",
            Self::Crashed => "crashed",
            Self::Drift => "drift",
            Self::Timeout => "timeout",
            Self::Unreachable => "unreachable",
            Self::Internal => "internal",
        }
    }

    /// Whether a retry can never help. Other failures are retried for ever, with exponential back-off.
    pub const fn is_permanent(self) -> bool {
        matches!(self, Self::InvalidSpec)
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A failed step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    /// The cause.
    pub cause: Cause,
    /// What failed, why, and what to do. It is reported to the mesh without the output that it may quote:
    /// see [`crate::secrets`].
    pub message: String,
    /// Whether a retry would do harm, whatever the cause. Only a new order then tries again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_final: bool,
    /// The end of the output of a revision that was removed after it failed. It may have secrets. See
    /// [`crate::record::FailedRevision`].
    #[serde(skip)]
    pub output: String,
}

impl Failure {
    /// A failure with a message.
    pub fn new(cause: Cause, message: impl Into<String>) -> Self {
        Self { cause, message: message.into(), is_final: false, output: String::new() }
    }
}
