//! What may cross a link whose monthly budget runs out. The node that pays names it in its handshake, and both obey.
//!
//! As for a full disk, nothing is queued for later: a comparison on the next connection finds what was withheld.

use crate::base::ids::{DELIVERY_COLLECTION, is_essential};
use crate::connection::capability::{Capabilities, Capability};
use crate::policies::collection::PriorityClass;

/// The orders and reports of workloads. Without them, nobody could repair a machine until the next month.
const FLEET_COLLECTIONS: [&str; 4] = ["desired", "command_results", "deployments", "platforms"];

/// From the widest to the narrowest.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Allowance {
    /// All documents and files.
    #[default]
    All,
    /// Neither files nor documents of the class `Bulk`.
    NoBulk,
    /// Only urgent documents.
    UrgentOnly,
}

impl Allowance {
    /// The one that these capabilities ask for.
    pub const fn of(capabilities: Capabilities) -> Self {
        if capabilities.has(Capability::UrgentOnly) {
            Self::UrgentOnly
        } else if capabilities.has(Capability::NoBulk) {
            Self::NoBulk
        } else {
            Self::All
        }
    }

    /// These capabilities, which then ask for at most this.
    #[must_use]
    pub fn narrow(self, capabilities: Capabilities) -> Capabilities {
        capabilities
            .with(Capability::NoBulk, self == Self::NoBulk)
            .with(Capability::UrgentOnly, self == Self::UrgentOnly)
    }

    /// Whether the documents of a collection pass. Those by which the hub controls a site always do.
    pub(crate) fn passes(self, collection: &str, class: PriorityClass) -> bool {
        let has_class = match self {
            Self::All => true,
            Self::NoBulk => class != PriorityClass::Bulk,
            Self::UrgentOnly => class == PriorityClass::Urgent,
        };
        has_class
            || is_essential(collection)
            || collection == DELIVERY_COLLECTION
            || FLEET_COLLECTIONS.contains(&collection)
    }
}
