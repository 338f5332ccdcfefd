//! When the crew of a site lets it switch to a release.

use peat_waves::window::is_open;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// `spec.updates` of a site's PeatMesh. The default lets it switch at any time.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Consent {
    /// Whether each release needs an approval.
    pub hold: bool,
    /// If there are any, it switches only within one, unless the release is approved.
    pub windows: Vec<String>,
    /// The id of the approved release, by delivery.
    pub approved: BTreeMap<String, String>,
}

impl Consent {
    /// Why the site may not switch to a release at the Unix time `now`.
    pub fn objection(&self, delivery: &str, release: &str, now: u64) -> Option<String> {
        if self.approved.get(delivery).is_some_and(|approved| approved == release) {
            None
        } else if self.hold {
            Some(format!("the site holds updates until `kubectl peat updates approve {delivery}` runs there"))
        } else if self.windows.is_empty() || self.windows.iter().any(|window| is_open(window, now) == Some(true)) {
            None
        } else {
            Some(format!("the site switches only in its windows, in UTC: {}", self.windows.join("; ")))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2027-01-02 was a Saturday.
    fn saturday(hour: u64, minute: u64) -> u64 {
        1_798_848_000 + hour * 3600 + minute * 60
    }

    #[test]
    fn approval_is_for_one_release_and_overrides_hold_and_windows() {
        let approved = BTreeMap::from([("web".to_owned(), "2".to_owned())]);
        let open = Consent { approved, windows: vec!["Sat 01:00-03:00".into()], hold: false };
        let closed = Consent { windows: vec!["Sun 01:00-03:00".into(), "at night".into()], ..open.clone() };
        let held = Consent { hold: true, ..open.clone() };
        let may_switch = |consent: &Consent| {
            let releases = [("web", "2"), ("web", "3"), ("db", "2")];
            releases.map(|(delivery, release)| consent.objection(delivery, release, saturday(2, 0)).is_none())
        };
        assert_eq!([&Consent::default(), &open].map(may_switch), [[true; 3]; 2]);
        assert_eq!([&closed, &held].map(may_switch), [[true, false, false]; 2]);
    }
}
