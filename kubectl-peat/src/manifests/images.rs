//! Finds the images that manifests name.

use std::collections::BTreeSet;

use peat_delivery::Name;
use serde_yaml::{Mapping, Value};

use super::{Manifests, kind};

/// What manifests say about images.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Images {
    /// The values of the fields `image` and `imageName`, also in custom resources and image volumes.
    pub certain: BTreeSet<String>,
    /// Other words that look like one, in arguments, environment variables and ConfigMaps.
    pub possible: BTreeSet<String>,
    /// The values of those fields that name no image, such as the patterns of a policy.
    pub invalid: BTreeSet<String>,
}

impl Manifests<'_> {
    /// The images of all documents.
    pub fn images(&self) -> Images {
        let (mut rest, mut images) =
            (Vec::from_iter(self.documents.iter().map(|it| (&it.value, false))), Images::default());
        while let Some((value, is_data)) = rest.pop() {
            // Secrets must not be printed, and schemas have examples.
            if ["Secret", "CustomResourceDefinition"].contains(&kind(value)) {
                continue;
            }
            let is_data = is_data || kind(value) == "ConfigMap";
            let fields = [&value["image"], &value["image"]["reference"], &value["imageName"]];
            for text in
                fields.into_iter().filter_map(Value::as_str).map(str::trim).filter(|it| !it.is_empty() && !is_data)
            {
                let set = if Name::parse(text, "").is_ok() { &mut images.certain } else { &mut images.invalid };
                set.insert(text.to_owned());
            }
            images.possible.extend(value.as_str().into_iter().flat_map(mentioned).map(str::to_owned));
            let children = value.as_sequence().into_iter().flatten();
            rest.extend(
                children.chain(value.as_mapping().into_iter().flat_map(Mapping::values)).map(|it| (it, is_data)),
            );
        }
        images.possible.retain(|text| !images.certain.contains(text));
        images
    }
}

/// The words of a text that follow `image:`, or have a host, a path and a tag or digest.
fn mentioned(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|c: char| c.is_whitespace() || "=,\"'".contains(c)).filter(|word| !word.is_empty());
    let is_full =
        |word: &str| word.split_once('/').is_some_and(|(host, path)| host.contains('.') && path.contains(':'));
    let pairs = std::iter::once("").chain(words.clone()).zip(words);
    pairs
        .filter(move |(before, word)| (*before == "image:" || is_full(word)) && Name::parse(word, "").is_ok())
        .map(|it| it.1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_certain_and_other_mentions_are_possible() {
        let text = r#"
kind: List
items:
- {kind: Cluster, spec: {imageName: "db:16"}}
- {kind: ClusterPolicy, spec: {pattern: {image: "!*:latest"}}}
- {kind: Secret, stringData: {a: "secret.example/a:1"}}
- {kind: ConfigMap, data: {image: logo.png, pod: "- image: busybox\n  app.example/name: a"}}
---
kind: Pod
spec:
  volumes: [{image: {reference: "data:1"}}]
  containers: [{image: "hub.example/web:1", args: ["--helper=hub.example/helper:2", "https://a.example/b:1"]}]"#;
        let Images { certain, possible, invalid } = Manifests::parse(text).unwrap().images();
        let lists = [certain, possible, invalid].map(|set| Vec::from_iter(set).join(" "));
        assert_eq!(lists, ["data:1 db:16 hub.example/web:1", "busybox hub.example/helper:2", "!*:latest"]);
    }
}
