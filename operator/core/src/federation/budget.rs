//! The budgets of sites, between the texts of the API and the bytes of the site table.

use peat_crds::peer::site::SiteConnection;

use crate::quantity::Amount;

/// A smaller change of what a site stores is not worth a write.
const LEAST_CHANGE: u64 = 64 * 1024;

/// The bytes of a budget. The CRD accepts no text for which this is None.
pub fn parse(text: &str) -> Option<u64> {
    Amount::units_of(text)
}

/// A text that the CRD accepts, and that [`parse`] reads as these bytes if they came from such a text.
pub fn format(bytes: u64) -> String {
    const UNITS: [(&str, u64); 8] = [
        ("Ti", 1 << 40),
        ("T", 1_000_000_000_000),
        ("Gi", 1 << 30),
        ("G", 1_000_000_000),
        ("Mi", 1 << 20),
        ("M", 1_000_000),
        ("Ki", 1 << 10),
        ("k", 1000),
    ];
    let texts = UNITS.map(|(unit, size)| {
        let thousandths = (u128::from(bytes) * 1000).div_ceil(size.into());
        let number = format!("{}.{:03}", thousandths / 1000, thousandths % 1000);
        format!("{}{unit}", number.trim_end_matches('0').trim_end_matches('.'))
    });
    let exact = texts.iter().filter(|text| parse(text) == Some(bytes)).min_by_key(|text| text.len());
    exact.unwrap_or(&texts[0]).clone()
}

/// What a gateway reports about the budget of a site.
#[derive(Debug, Clone, Copy)]
pub struct BudgetUse {
    /// The bytes that count.
    pub stored: u64,
    /// The most that the site may store.
    pub limit: u64,
    /// Whether its writes wait for that reason.
    pub is_over: bool,
    /// Whether an administrator has set the limit. Otherwise it follows the free space.
    pub is_configured: bool,
}

impl BudgetUse {
    /// Whether the status shows figures that are near enough.
    pub(super) fn is_shown_by(&self, shown: &SiteConnection) -> bool {
        let (Some(stored), Some(limit)) = (shown.stored_bytes, shown.budget_bytes) else { return false };
        let stored = stored.unsigned_abs();
        let limit = limit.unsigned_abs();
        let has_near_use = self.stored.abs_diff(stored) <= LEAST_CHANGE.max(stored / 8);
        // The default changes for all sites at once, and matters only to those that come near it.
        let has_near_limit = match self.is_configured {
            true => self.limit == limit,
            false => self.limit.abs_diff(limit) <= limit / 8 || self.stored < self.limit.min(limit) / 100,
        };
        has_near_use && has_near_limit
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn budget_is_written_back_as_it_was_given() {
        for text in ["500Mi", "1.5Gi", "2G", "999999Ki", "0.333Mi", "7k"] {
            assert_eq!(format(parse(text).unwrap()), text);
        }
        assert_eq!(parse(&format(0)), Some(0));
    }
}
