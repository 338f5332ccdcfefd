//! Keeps `spec.mandatory` in step with the release of a PeatDelivery.

use peat_crds::delivery::{PeatDelivery, ReleaseStatus};
use peat_delivery::Name;
use peat_operator_core::delivery::mandatory::is_named;

use crate::error::Error;

fn names(text: &str, release: &ReleaseStatus) -> bool {
    Name::parse(text, "").is_ok_and(|name| is_named(release, &name))
}

/// Call it when `spec.artifact` has the new release. A mandatory one takes the place of one that has not passed its waves.
pub(super) fn declare(object: &mut PeatDelivery, is_mandatory: bool) -> Result<(), Error> {
    let passed = object.status.as_ref().map_or(&[][..], |status| &status.mandatory);
    let spec = &mut object.spec;
    if !is_mandatory && let Some(untried) = spec.mandatory.iter().find(|text| is_untried(text, &spec.artifact, passed))
    {
        let advice = "wait for that, or add --mandatory if this release takes its place";
        return Err(Error::No(format!("the mandatory release {untried} has not passed all waves: {advice}")));
    }
    spec.mandatory.retain(|text| !is_untried(text, &spec.artifact, passed));
    if is_mandatory && !spec.mandatory.contains(&spec.artifact) {
        spec.mandatory.push(spec.artifact.clone());
    }
    Ok(())
}

/// Whether the mandatory release `text` has not passed its waves, and is being replaced by `artifact`.
fn is_untried(text: &str, artifact: &str, passed: &[ReleaseStatus]) -> bool {
    text != artifact && !passed.iter().any(|release| names(text, release))
}

/// A rollback to `target` undoes the releases after it, so no site need take them on its way.
pub(super) fn undo(object: &mut PeatDelivery, target: &ReleaseStatus) {
    let Some(status) = &object.status else { return };
    let later = status.history.iter().skip_while(|release| release.id != target.id).chain(&status.release);
    let undone = Vec::from_iter(later.filter(|release| release.id != target.id));
    let has_passed = |text: &String| status.mandatory.iter().any(|release| names(text, release));
    object.spec.mandatory.retain(|text| has_passed(text) && !undone.iter().any(|release| names(text, release)));
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn list_loses_only_releases_that_are_replaced_or_undone() {
        let release = |it: u8| json!({ "id": it.to_string(), "names": [format!("web:{it}")], "lock": "", "size": 0, "source": "" });
        let mut object: PeatDelivery = serde_json::from_value(json!({
            "metadata": {},
            "spec": { "meshRef": { "name": "a" }, "sites": {}, "artifact": "web:5", "mandatory": ["web:1", "web:3", "web:4"] },
            "status": { "release": release(4), "history": [release(2), release(3)], "mandatory": [release(1), release(3)] },
        }))
        .unwrap();
        assert!(declare(&mut object, false).unwrap_err().to_string().contains("web:4 has not passed"));
        declare(&mut object, true).unwrap();
        assert_eq!(object.spec.mandatory, ["web:1", "web:3", "web:5"]);
        undo(&mut object, &serde_json::from_value(release(2)).unwrap());
        assert_eq!(object.spec.mandatory, ["web:1"]);
    }
}
