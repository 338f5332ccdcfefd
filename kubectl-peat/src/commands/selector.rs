//! Turns `--to` and `--waves` into the fields of a PeatDelivery, which select sites only by labels.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, LabelSelectorRequirement};
use peat_cli::selector::{self, Target};
use peat_crds::delivery::Wave;
use peat_operator_core::delivery::spec::{Labels, SITE_NAME};

use crate::error::Error;

/// `spec.sites` and `spec.moreSites` for the sites that any of the targets selects.
pub(super) fn sites(targets: &[Target]) -> Result<(LabelSelector, Vec<LabelSelector>), Error> {
    let mut alternatives = Vec::new();
    for target in targets {
        alternatives.push(labels_of("--to", target)?);
    }
    if targets.contains(&Target::All) {
        return Ok((LabelSelector::default(), Vec::new()));
    }
    // Several values of one key fit into one LabelSelector, which earlier operators read too.
    let mut values_by_key = BTreeMap::<String, BTreeSet<String>>::new();
    let mut selectors = Vec::new();
    for labels in alternatives {
        if labels.len() == 1 {
            labels.into_iter().for_each(|(key, value)| _ = values_by_key.entry(key).or_default().insert(value));
        } else {
            selectors.push(with_all(labels));
        }
    }
    selectors.extend(values_by_key.into_iter().map(|(key, values)| with_any(key, values)));
    let mut selectors = selectors.into_iter();
    let first = selectors.next().ok_or_else(|| Error::Usage("--to names no site".to_owned()))?;
    Ok((first, selectors.collect()))
}

const fn with_all(labels: Labels) -> LabelSelector {
    LabelSelector { match_labels: Some(labels), match_expressions: None }
}

fn with_any(key: String, values: BTreeSet<String>) -> LabelSelector {
    let values = Vec::from_iter(values);
    if let [only] = &values[..] {
        return with_all([(key, only.clone())].into());
    }
    let any_value = LabelSelectorRequirement { key, operator: "In".to_owned(), values: Some(values) };
    LabelSelector { match_labels: None, match_expressions: Some(vec![any_value]) }
}

/// One entry of `--waves`, without its soak time.
pub(super) fn wave(text: &str) -> Result<Wave, Error> {
    if text.strip_suffix('%').is_some_and(|percent| matches!(percent.parse(), Ok(1..=100))) {
        return Ok(Wave { share: Some(text.to_owned()), ..Wave::default() });
    }
    if let Ok(count @ 1..) = text.parse() {
        return Ok(Wave { count: Some(count), ..Wave::default() });
    }
    // A wrong number, such as 0 or 1.5, must not pass as the name of a site. Nor may `none` beside other waves.
    let may_be_target = text.contains('=') || (text.contains(char::is_alphabetic) && text != "none");
    match selector::parse(text).as_deref() {
        Ok([target]) if may_be_target => {
            Ok(Wave { match_labels: Some(labels_of("--waves", target)?), ..Wave::default() })
        }
        _ => {
            Err(Error::Usage(format!("--waves: {text:?} is not a number, a share such as 25%, a name, or NAME=VALUE")))
        }
    }
}

/// The labels that a site must have to be selected by a target.
fn labels_of(flag: &str, target: &Target) -> Result<Labels, Error> {
    let mut wanted = Labels::new();
    match target {
        Target::All => {}
        Target::Name(name) => {
            if !is_plain(name) {
                return Err(Error::Usage(format!("{flag}: {name:?} is not a valid site name")));
            }
            wanted.insert(SITE_NAME.to_owned(), name.clone());
        }
        Target::Labels(labels) => {
            for label in labels {
                if label.name.is_empty() || !is_plain(&label.name) || !is_plain(&label.value) {
                    let text = format!("{}={}", label.name, label.value);
                    let advice = "write NAME=VALUE, and set it with `kubectl label peatpeer`";
                    return Err(Error::Usage(format!("{flag}: {text:?} is not a label: {advice}")));
                }
                wanted.insert(label.name.clone(), label.value.clone());
            }
        }
    }
    Ok(wanted)
}

/// Whether a text has only characters that Kubernetes allows in labels.
fn is_plain(text: &str) -> bool {
    text.chars().all(|c| c.is_ascii_alphanumeric() || "._-/".contains(c))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    /// `values`: those of `--to`, with blanks between them.
    fn spec_sites(values: &str) -> Option<Value> {
        let targets: Vec<_> = values.split(' ').flat_map(|value| selector::parse(value).unwrap()).collect();
        let (first, more) = sites(&targets).ok()?;
        Some(if more.is_empty() { json!(first) } else { json!([first, more]) })
    }

    #[test]
    fn released_selectors_give_the_same_spec() {
        assert_eq!(spec_sites("*"), Some(json!({})));
        assert_eq!(spec_sites("kind=ship,ring="), Some(json!({ "matchLabels": { "kind": "ship", "ring": "" } })));
    }

    #[test]
    fn selectors_of_deployments_select_sites_too() {
        let any =
            |key, values| Some(json!({ "matchExpressions": [{ "key": key, "operator": "In", "values": values }] }));
        assert_eq!(spec_sites("label:kind=ship"), spec_sites("kind=ship"));
        assert_eq!(spec_sites("aurora"), Some(json!({ "matchLabels": { "peat.mesh/site": "aurora" } })));
        assert_eq!(spec_sites("boreas,aurora"), any("peat.mesh/site", ["aurora", "boreas"]));
        assert_eq!(spec_sites("kind=ship kind=ferry"), any("kind", ["ferry", "ship"]));
        assert_eq!(spec_sites("aurora,*"), Some(json!({})));
    }

    #[test]
    fn names_and_different_labels_are_united() {
        let all = |labels| json!({ "matchLabels": labels });
        let aurora = all(json!({ "peat.mesh/site": "aurora" }));
        assert_eq!(spec_sites("aurora,kind=ship"), Some(json!([all(json!({ "kind": "ship" })), [aurora]])));
        assert_eq!(
            spec_sites("a=1,b=2 a=3"),
            Some(json!([all(json!({ "a": "1", "b": "2" })), [all(json!({ "a": "3" }))]]))
        );
    }

    #[test]
    fn selector_that_no_label_can_match_is_refused() {
        for values in ["label:a=1,2", "label:=1", "ship*"] {
            assert_eq!(spec_sites(values), None, "{values}");
        }
    }

    #[test]
    fn wave_is_a_number_a_share_a_name_or_a_label() {
        let canary = json!({ "matchLabels": { "ring": "canary" } });
        for (text, expected) in [
            ("3", json!({ "count": 3 })),
            ("25%", json!({ "share": "25%" })),
            ("ring=canary", canary.clone()),
            ("label:ring=canary", canary),
            ("aurora", json!({ "matchLabels": { "peat.mesh/site": "aurora" } })),
        ] {
            assert_eq!(json!(wave(text).unwrap()), expected);
        }
        for text in ["", "0", "-1", "1.5", "101%", "x%", "*", "none", "=1"] {
            assert!(wave(text).is_err(), "{text}");
        }
    }
}
