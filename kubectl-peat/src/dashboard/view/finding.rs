//! The findings of `check` on the page, and the commands that the page offers.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::Serialize;

use super::text::Text;
use crate::findings::{Finding, ObjectName};

/// Objects that a card names.
const MAX_NAMED: usize = 3;

/// How the user has reached the cluster. A copied command must reach the same one.
#[derive(Debug, Default)]
pub(crate) struct Source {
    pub(crate) context: Option<String>,
    /// The value of `--kubeconfig`.
    pub(crate) kubeconfig: Option<String>,
}

/// A finding.
#[derive(Debug, Serialize)]
pub(super) struct Card {
    reason: &'static str,
    /// The first objects that have it.
    objects: Vec<Text>,
    /// The number of all.
    count: usize,
    problem: Text,
    hint: Text,
    /// Shows more about the first object.
    command: Text,
    docs: String,
}

/// The first finding of each object.
pub(super) struct Problems<'a>(BTreeMap<&'a ObjectName, &'a Finding>);

/// What is wrong with the object of a row.
#[derive(Debug, Serialize)]
pub(super) struct Problem {
    pub(super) reason: &'static str,
    pub(super) text: Text,
}

impl Source {
    /// A line for a shell that runs kubectl with these arguments.
    pub(super) fn kubectl(&self, arguments: &[&str]) -> Text {
        let mut words = vec!["kubectl"];
        words.extend(arguments);
        for (flag, value) in [("--kubeconfig", &self.kubeconfig), ("--context", &self.context)] {
            if let Some(value) = value {
                words.extend([flag, value]);
            }
        }
        Text::new(&Vec::from_iter(words.into_iter().map(quoted)).join(" "))
    }
}

/// Names come from other clusters too, and must stay one word in a shell.
fn quoted(word: &str) -> String {
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// Whether a shell gives `character` no special meaning.
fn is_plain(character: char) -> bool {
    character.is_ascii_alphanumeric() || "-_./:@".contains(character)
}

impl Card {
    pub(super) fn new(finding: &Finding, source: &Source) -> Self {
        Self {
            reason: finding.reason,
            objects: names(&finding.objects),
            count: finding.objects.len(),
            problem: Text::new(&finding.problem),
            hint: Text::new(&finding.hint),
            command: command(finding, source),
            docs: finding.docs.clone(),
        }
    }
}

/// Kind and namespace stand only where they change.
fn names(objects: &[ObjectName]) -> Vec<Text> {
    let mut names = Vec::new();
    let mut previous: Option<&ObjectName> = None;
    for object in objects.iter().take(MAX_NAMED) {
        let is_alike = previous.is_some_and(|last| last.kind == object.kind && last.namespace == object.namespace);
        names.push(if is_alike { Text::new(&object.name) } else { Text::new(&object.to_string()) });
        previous = Some(object);
    }
    names
}

fn command(finding: &Finding, source: &Source) -> Text {
    // An object that is missing cannot be described.
    let object = if finding.reason.ends_with("Missing") { None } else { finding.objects.first() };
    let Some(ObjectName { kind, namespace, name }) = object else { return source.kubectl(&["peat", "check"]) };
    match kind.to_lowercase().as_str() {
        "peatdelivery" => source.kubectl(&["peat", "delivery", "describe", name, "-n", namespace]),
        kind if namespace.is_empty() => source.kubectl(&["describe", kind, name]),
        kind => source.kubectl(&["describe", kind, name, "-n", namespace]),
    }
}

impl<'a> Problems<'a> {
    pub(super) fn new(findings: &'a [Finding]) -> Self {
        let mut first = BTreeMap::new();
        for finding in findings {
            for object in &finding.objects {
                first.entry(object).or_insert(finding);
            }
        }
        Self(first)
    }

    pub(super) fn of(&self, kind: &str, meta: &ObjectMeta) -> Option<Problem> {
        let finding = self.0.get(&ObjectName::of(kind, meta))?;
        Some(Problem { reason: finding.reason, text: Text::new(&finding.problem) })
    }
}
