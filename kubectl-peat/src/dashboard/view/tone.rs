//! How a state looks. Each tone has a colour, a symbol and a kind of line.

use serde::Serialize;

use super::text::Text;

/// The worst comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Tone {
    /// Red: it has failed.
    Bad,
    /// Amber: it is on its way, or works with a warning.
    Busy,
    /// Grey: it is offline, or its state is unknown.
    Absent,
    /// Green: it is known to work.
    Good,
}

/// A state in words, with its tone.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) struct Badge {
    pub(super) tone: Tone,
    pub(super) text: Text,
}

impl Badge {
    pub(super) fn new(tone: Tone, text: &str) -> Self {
        Self { tone, text: Text::new(text) }
    }
}
