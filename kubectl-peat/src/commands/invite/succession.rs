//! Decides what an invitation does to a PeatPeer that has the name of its site already.

use kube::ResourceExt as _;
use peat_crds::PeatPeer;
use peat_crds::peer::site::SiteSpec;

use crate::error::Error;

/// The site that takes the place of an earlier one.
#[derive(Debug, PartialEq)]
pub(super) struct Succession {
    pub(super) site: SiteSpec,
    /// What the user should know about that.
    pub(super) notes: Vec<String>,
}

/// `old`: the PeatPeer that exists. `mesh`: the name of the inviting mesh. `may_replace`: `--replace`.
pub(super) fn decide(old: &PeatPeer, mesh: &str, mut site: SiteSpec, may_replace: bool) -> Result<Succession, Error> {
    let name = old.name_any();
    let before = match &old.spec.site {
        Some(before) if old.spec.mesh_ref.name == mesh => before,
        Some(_) | None => {
            return Err(Error::No(format!("PeatPeer {name} exists, and is no site of this mesh: choose another name")));
        }
    };
    // No flag sets the budget, so it stays as the administrator has written it into the PeatPeer.
    site.budget.clone_from(&before.budget);
    let has_same_key = site.key.is_some() && site.key == before.key;
    if has_same_key && comparable(&site) == comparable(before) {
        // A repeated command asks for a new certificate.
        site.renewal = site.renewal.max(Some(before.renewal.unwrap_or(0) + 1));
        return Ok(Succession { site, notes: Vec::new() });
    }
    // A flag that is forgotten in a repeated command must not change the rights of the site.
    if has_same_key && !may_replace {
        let flags = flags_of(before);
        return Err(Error::No(format!("site {name} was invited with {flags}: repeat that, or add --replace")));
    }
    // A new key or invitation voids the certificate of a site that works.
    if has_joined(old) && !may_replace {
        let advice = "it renews its certificate by itself. For a text with the hub's present addresses, add --refresh. To \
                      admit another key under its name, add --replace";
        return Err(Error::No(format!("site {name} has joined already: {advice}")));
    }
    let mut notes = vec![format!("this replaces the earlier invitation or key of {name}")];
    for flag in lost_rights(before, &site) {
        notes.push(format!("{name} loses a right: to keep it, repeat this with {flag}"));
    }
    Ok(Succession { site, notes })
}

pub(super) fn has_joined(peer: &PeatPeer) -> bool {
    peer.status.as_ref().is_some_and(|status| status.site.is_some())
}

/// The site without the differences that change no right.
fn comparable(site: &SiteSpec) -> SiteSpec {
    SiteSpec {
        renewal: None,
        read: site.read.clone().filter(|entries| !entries.is_empty()),
        write: site.write.clone().filter(|entries| !entries.is_empty()),
        ..site.clone()
    }
}

/// The flags that invite `site`.
fn flags_of(site: &SiteSpec) -> String {
    let orders = if site.may_order { "with" } else { "without" };
    let mut flags = format!("--type {:?}, {orders} --may-order", site.kind).to_lowercase();
    for (flag, entries) in [("--read", &site.read), ("--write", &site.write)] {
        if let Some(entries) = entries {
            flags += &format!(", {flag} '{}'", entries.join(","));
        }
    }
    flags
}

/// The flag for each right that `before` has and `after` lacks.
fn lost_rights(before: &SiteSpec, after: &SiteSpec) -> Vec<String> {
    let mut flags = Vec::new();
    for (flag, old, new) in [("--read", &before.read, &after.read), ("--write", &before.write, &after.write)] {
        for entry in old.iter().flatten() {
            if !new.iter().flatten().any(|kept| kept == entry) {
                flags.push(format!("{flag} '{entry}'"));
            }
        }
    }
    if before.may_order && !after.may_order {
        flags.push("--may-order".to_owned());
    }
    flags
}

#[cfg(test)]
mod tests {
    use super::*;
    use peat_operator_core::federation::site::peer;
    use peat_operator_core::names::NamespacedName;
    use serde_json::{Value, json};

    fn site(fields: Value) -> SiteSpec {
        serde_json::from_value(fields).unwrap()
    }

    fn joined(fields: Value) -> PeatPeer {
        let status = json!({ "site": { "key": "a", "certificateNotAfter": "2030-01-01T00:00:00Z" } });
        let old = peer("buoy", site(fields), &NamespacedName::new("harbour", "coast"));
        PeatPeer { status: serde_json::from_value(status).unwrap(), ..old }
    }

    #[test]
    fn repeated_command_renews_and_any_other_needs_replace() {
        let old = joined(json!({ "key": "a", "read": ["charts"], "renewal": 4, "budget": "1G" }));
        let renewed = decide(&old, "coast", site(json!({ "key": "a", "read": ["charts"] })), false).unwrap();
        let expected = site(json!({ "key": "a", "read": ["charts"], "renewal": 5, "budget": "1G" }));
        assert_eq!(renewed, Succession { site: expected, notes: Vec::new() });
        for (mesh, key, refusal) in [
            ("coast", "a", "--type machine, without --may-order, --read 'charts'"),
            ("coast", "b", "has joined already"),
            ("inland", "a", "is no site of this mesh"),
        ] {
            let error = decide(&old, mesh, site(json!({ "key": key })), false).unwrap_err().to_string();
            assert!(error.contains(refusal), "{error}");
        }
    }

    #[test]
    fn replacement_names_each_lost_right() {
        let old = joined(json!({ "key": "a", "read": ["charts", "tides"], "mayOrder": true }));
        let notes = decide(&old, "coast", site(json!({ "key": "b", "read": ["tides"] })), true).unwrap().notes;
        assert_eq!(notes.len(), 3, "{notes:?}");
        assert!(notes[1].ends_with("--read 'charts'") && notes[2].ends_with("--may-order"), "{notes:?}");
    }
}
