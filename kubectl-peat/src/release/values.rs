//! A file of Helm values, in which `${site.name}` and `${site.labels.KEY}` stand for those of each site.

use std::collections::{BTreeMap, BTreeSet};

use peat_delivery::root;
use peat_operator_core::delivery::spec::Labels;

const START: &str = "${site.";

/// A chart is rendered for each value of a variable that has at most so many.
const MAX_VALUES: usize = 16;

/// The text before each variable, and the rest.
#[derive(Debug, Default)]
pub(crate) struct Values {
    parts: Vec<(String, Variable)>,
    rest: String,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Variable {
    Name,
    Label(String),
}

/// The value of each variable at one site.
pub(crate) type Assignment = BTreeMap<Variable, String>;

impl Values {
    /// The error names the line. Any other `$` is plain text.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let wrong = |line: usize| format!("line {line}: a variable is ${{site.name}} or ${{site.labels.KEY}}");
        if let Some(index) = text.lines().position(is_misspelt) {
            return Err(wrong(index + 1));
        }
        if text.contains("ENC[AES256_GCM,") {
            return Err("SOPS has encrypted it, and values are not decrypted: give a Secret to --manifest".to_owned());
        }
        let mut parts = Vec::new();
        let mut rest = text;
        while let Some((before, after)) = rest.split_once(START) {
            let (name, after_end) = after.split_once('}').unwrap_or_default();
            let label =
                name.strip_prefix("labels.").filter(|key| is_label_key(key)).map(|key| Variable::Label(key.to_owned()));
            let Some(variable) = label.or_else(|| (name == "name").then_some(Variable::Name)) else {
                return Err(wrong(text[..text.len() - after.len()].lines().count()));
            };
            parts.push((before.to_owned(), variable));
            rest = after_end;
        }
        Ok(Self { parts, rest: rest.to_owned() })
    }

    pub(crate) fn variables(&self) -> impl Iterator<Item = &Variable> {
        self.parts.iter().map(|(_, variable)| variable)
    }

    /// The text for one site.
    pub(crate) fn with(&self, assignment: &Assignment) -> String {
        self.join(str::to_owned, |variable| assignment.get(variable).cloned().unwrap_or_default())
    }

    /// The text in which Flux replaces the variables, and nothing else.
    pub(super) fn for_flux(&self) -> String {
        self.join(|text| text.replace('$', "$$"), |variable| format!("${{{}}}", variable.for_flux()))
    }

    /// The reverse of [`Self::for_flux`]. None if that has not made the text.
    pub(super) fn from_flux(mut text: &str) -> Option<Self> {
        let mut values = Self::default();
        while let Some((before, after)) = text.split_once('$') {
            values.rest.push_str(before);
            if let Some(after_escape) = after.strip_prefix('$') {
                values.rest.push('$');
                text = after_escape;
            } else {
                let (name, after_variable) = after.strip_prefix('{')?.split_once('}')?;
                values.parts.push((std::mem::take(&mut values.rest), Variable::from_flux(name)?));
                text = after_variable;
            }
        }
        values.rest.push_str(text);
        Some(values)
    }

    fn join(&self, plain: impl Fn(&str) -> String, value: impl Fn(&Variable) -> String) -> String {
        let parts = self.parts.iter().map(|(text, variable)| plain(text) + &value(variable));
        parts.chain([plain(&self.rest)]).collect()
    }
}

/// Whether `key` has only the characters of a Kubernetes label key.
fn is_label_key(key: &str) -> bool {
    !key.is_empty() && key.chars().all(|c| c.is_ascii_alphanumeric() || "._-/".contains(c))
}

/// Whether a line has the start of a variable with blanks or capital letters. It would otherwise reach the sites as
/// plain text.
fn is_misspelt(line: &str) -> bool {
    line.replace(' ', "").to_lowercase().matches(START).count() > line.matches(START).count()
}

impl Variable {
    fn for_flux(&self) -> String {
        match self {
            Self::Name => root::SITE.to_owned(),
            Self::Label(key) => root::label_variable(key),
        }
    }

    fn from_flux(name: &str) -> Option<Self> {
        if name == root::SITE { Some(Self::Name) } else { root::label_of_variable(name).map(Self::Label) }
    }

    /// The value of a label that is invalid at a site without this variable, so that Flux applies nothing there. It
    /// would otherwise take the variable for empty. The API server quotes the value in its error.
    pub(super) fn guard(&self) -> Option<String> {
        let Self::Label(key) = self else { return None };
        Some(format!("v${{{}:= is missing, so give this site the label {key} and deliver again}}", self.for_flux()))
    }
}

/// The values of the variables at each of `sites`. The error names a site that lacks a label.
fn assignments(variables: &BTreeSet<&Variable>, sites: &[(String, Labels)]) -> Result<Vec<Assignment>, String> {
    let of_site = |site| variables.iter().map(|it| Ok(((*it).clone(), value_at(site, it)?))).collect();
    sites.iter().map(of_site).collect()
}

/// The value of a variable at one site. An empty label counts as a missing one.
fn value_at((name, labels): &(String, Labels), variable: &Variable) -> Result<String, String> {
    match variable {
        Variable::Name => Ok(name.clone()),
        Variable::Label(key) => labels.get(key).filter(|value| !value.is_empty()).cloned().ok_or_else(|| {
            format!(
                "the values use the label {key}, for which site {name} has no value: run kubectl label --overwrite peatpeer {name} {key}=VALUE"
            )
        }),
    }
}

/// What the values of some sites have in common.
#[derive(Debug)]
pub(crate) struct Samples {
    /// A chart is rendered with each of these, to find its images.
    pub(crate) assignments: Vec<Assignment>,
    /// The labels with so many values that the samples have only some.
    pub(crate) uncovered: Vec<String>,
    /// Changes with each label that the values use.
    pub(crate) labels: String,
}

/// `sites`: the selected ones, with their labels. The error says what to do.
pub(crate) fn samples(variables: &BTreeSet<&Variable>, sites: &[(String, Labels)]) -> Result<Samples, String> {
    if variables.is_empty() {
        return Ok(Samples { assignments: vec![Assignment::new()], uncovered: Vec::new(), labels: String::new() });
    }
    if sites.is_empty() {
        return Err("the values have variables, and --to selects no site whose labels could fill them".to_owned());
    }
    let all = assignments(variables, sites)?;
    let (few, many): (Vec<&&Variable>, Vec<_>) = variables.iter().partition(|variable| has_few_values(variable, &all));
    let mut seen = BTreeSet::new();
    let mut assignments = Vec::new();
    for assignment in &all {
        let before = seen.len();
        seen.extend(few.iter().map(|variable| (**variable, &assignment[**variable])));
        if seen.len() > before || assignments.is_empty() {
            assignments.push(assignment.clone());
        }
    }
    let has_labels = variables.iter().any(|variable| label_key(variable).is_some());
    let of_site = |((name, _), assignment): (&(String, Labels), &Assignment)| {
        format!("{name} {}\n", Vec::from_iter(assignment.values().map(String::as_str)).join(" "))
    };
    let labels = if has_labels { sites.iter().zip(&all).map(of_site).collect() } else { Default::default() };
    Ok(Samples { assignments, uncovered: many.into_iter().filter_map(label_key).collect(), labels })
}

/// The key of the label that fills a variable, if a label does.
fn label_key(variable: &&Variable) -> Option<String> {
    if let Variable::Label(key) = variable { Some(key.clone()) } else { None }
}

/// Whether a variable has so few values at the sites that the chart can be rendered for each of them.
fn has_few_values(variable: &Variable, all: &[Assignment]) -> bool {
    BTreeSet::from_iter(all.iter().map(|it| &it[variable])).len() <= MAX_VALUES
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_variables_of_a_site_are_replaced() {
        let values = Values::parse("a: \"${site.labels.acme.example/ring}\"\nb: ${site.name} $1 ${HOME} $$").unwrap();
        let site = ("aurora".to_owned(), [("acme.example/ring".to_owned(), "2".to_owned())].into());
        let samples = samples(&values.variables().collect(), &[site]).unwrap();
        assert_eq!(values.with(&samples.assignments[0]), "a: \"2\"\nb: aurora $1 ${HOME} $$");
        assert_eq!(values.for_flux(), "a: \"${label_acme_2eexample_2fring}\"\nb: ${peat_site} $$1 $${HOME} $$$$");
        for wrong in
            ["${site.ring}", "${site.name", "${site.labels.}", "${site.labels.a b}", "${ site.name }", "${Site.name}"]
        {
            assert!(Values::parse(&format!("a:\n  b: {wrong}")).unwrap_err().starts_with("line 2:"), "{wrong}");
        }
    }

    #[test]
    fn samples_have_each_value_of_a_label_and_a_site_without_it_is_named() {
        let values = Values::parse("${site.name} ${site.labels.gpu} ${site.labels.serial}").unwrap();
        let site = |number: usize| {
            let labels = [("gpu", number.is_multiple_of(999).to_string()), ("serial", number.to_string())];
            (format!("s{number}"), labels.map(|(key, value)| (key.to_owned(), value)).into())
        };
        let mut sites = Vec::from_iter((1..5000).map(site));
        let found = samples(&values.variables().collect(), &sites).unwrap();
        assert_eq!(Vec::from_iter(found.assignments.iter().map(|it| values.with(it))), ["s1 false 1", "s999 true 999"]);
        assert_eq!(found.uncovered, ["serial"]);
        sites[7].1.remove("gpu");
        assert!(
            samples(&values.variables().collect(), &sites).unwrap_err().contains("label gpu, for which site s8 has no")
        );
    }
}
