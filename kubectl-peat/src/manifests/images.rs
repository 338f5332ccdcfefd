//! Finds the images that manifests name.
//!
//! An operator often gets the images of the pods that it starts as arguments or environment variables. No schema says so,
//! so the form of a word and the word before it decide. A doubtful word is only reported, because a name that does not
//! exist would stop the delivery.

use std::collections::BTreeSet;

use peat_delivery::Name;
use serde_yaml::Value;

use super::{Manifests, kind};

/// What manifests say about images.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Images {
    /// The values of the fields `image` and `imageName`, also in custom resources and image volumes.
    pub certain: BTreeSet<String>,
    /// Other words that are names of images, in arguments, environment variables, ConfigMaps and custom resources.
    pub mentioned: BTreeSet<String>,
    /// Words that may be one, and names that an operator still completes.
    pub possible: BTreeSet<String>,
    /// The values of those fields that name no image, such as the patterns of a policy.
    pub invalid: BTreeSet<String>,
}

/// A value, and what surrounds it.
#[derive(Clone, Copy)]
struct Place<'a> {
    value: &'a Value,
    /// Its field, the name of its environment variable, or the argument before it.
    label: &'a str,
    /// Whether it is the data of a ConfigMap, whose keys mean nothing to Kubernetes.
    is_data: bool,
}

impl Manifests<'_> {
    /// The images of all documents.
    pub fn images(&self) -> Images {
        let mut rest =
            Vec::from_iter(self.documents.iter().map(|it| Place { value: &it.value, label: "", is_data: false }));
        let mut images = Images::default();
        while let Some(Place { value, label, is_data }) = rest.pop() {
            // Secrets must not be printed, and schemas have examples.
            if ["Secret", "CustomResourceDefinition"].contains(&kind(value)) {
                continue;
            }
            if label == "metadata" {
                // One may name the image of a sidecar. Others have earlier versions.
                let annotations = value["annotations"].as_mapping().into_iter().flatten();
                let named = annotations.filter_map(|(key, value)| Some(Place { value, label: key.as_str()?, is_data }));
                rest.extend(named.filter(|place| Hint::of(place.label) == Hint::IsImage));
                continue;
            }
            let is_data = is_data || kind(value) == "ConfigMap";
            match value {
                Value::String(text) => images.add_text(text, label),
                Value::Sequence(items) => {
                    let mut before = label;
                    for value in items {
                        rest.push(Place { value, label: before, is_data });
                        let flag = value.as_str().filter(|text| text.starts_with('-') && !text.contains('='));
                        before = flag.unwrap_or(label);
                    }
                }
                Value::Mapping(fields) => {
                    if label.to_lowercase().ends_with("image") {
                        images.add_parts(value);
                    }
                    for (key, field) in fields {
                        let key = key.as_str().unwrap_or_default();
                        let is_image = ["image", "imageName"].contains(&key) || (label, key) == ("image", "reference");
                        match field.as_str() {
                            Some(text) if is_image && !is_data => images.add_field(text.trim(), value, label),
                            _ => {
                                let variable = if key == "value" { value["name"].as_str() } else { None };
                                rest.push(Place { value: field, label: variable.unwrap_or(key), is_data });
                            }
                        }
                    }
                }
                _ => {}
            }
        }
        images.keep_each_once();
        images
    }
}

impl Images {
    /// Adds those of other manifests.
    pub fn add(&mut self, other: Self) {
        self.certain.extend(other.certain);
        self.mentioned.extend(other.mentioned);
        self.possible.extend(other.possible);
        self.invalid.extend(other.invalid);
        self.keep_each_once();
    }

    fn keep_each_once(&mut self) {
        let Self { certain, mentioned, possible, .. } = self;
        mentioned.retain(|text| !certain.contains(text));
        possible.retain(|text| !certain.contains(text) && !mentioned.contains(text));
    }

    /// Removes the images with this name or repository, or with this prefix before `*`. Returns whether there were any.
    pub fn exclude(&mut self, pattern: &str) -> bool {
        let wanted = Name::parse(pattern, "").ok();
        let sets = [&mut self.certain, &mut self.mentioned, &mut self.possible, &mut self.invalid];
        sets.into_iter()
            .map(|set| set.extract_if(.., |text| is_excluded(text, pattern, wanted.as_ref())).count())
            .sum::<usize>()
            > 0
    }

    /// Adds the field `image` of `parent`, which is at `label`.
    fn add_field(&mut self, text: &str, parent: &Value, label: &str) {
        if text.is_empty() {
            return;
        }
        let registry = scalar(parent, &["repository", "registry"]);
        let version = scalar(parent, &["version", "tag"]);
        let is_container = label.to_lowercase().ends_with("containers");
        if Name::parse(text, "").is_err() {
            self.invalid.insert(text.to_owned());
        } else if is_container || has_version(text) {
            self.certain.insert(text.to_owned());
        } else if parent["enabled"] == false {
            // A part that is switched off often has only a placeholder.
        } else if registry.is_none() && version.is_none() {
            self.certain.insert(text.to_owned());
        } else {
            // Its operator joins the parts, and may add to them, such as the name of the operating system.
            self.possible.insert(join(registry, text, version));
        }
    }

    /// Adds an image that is written in parts, as in `image: {repository: acme/db, tag: "1.2"}`.
    fn add_parts(&mut self, parts: &Value) {
        let Some(repository) = scalar(parts, &["repository", "name"]) else { return };
        let name = join(scalar(parts, &["registry"]), &repository, scalar(parts, &["digest", "tag", "version"]));
        if Name::parse(&name, "").is_ok() {
            self.possible.insert(name);
        }
    }

    /// Adds the words of an argument, a variable or a file.
    fn add_text(&mut self, text: &str, label: &str) {
        let mut before = "";
        for word in text.split(is_separator).filter(|word| !word.is_empty() && *word != ":") {
            let name = Name::parse(word, "").ok();
            let hint = match Hint::of(before) {
                // A manifest in a ConfigMap names an image, whatever the file is called.
                Hint::IsField => Hint::IsField,
                own => own.max(Hint::of(label)),
            };
            match name.as_ref().and_then(|name| classify(word, name, hint)) {
                Some(Likelihood::Mentioned) => drop(self.mentioned.insert(word.to_owned())),
                Some(Likelihood::Possible) => drop(self.possible.insert(word.to_owned())),
                None => {}
            }
            // An image says nothing about the next word.
            before = if name.is_some() && word.contains(['/', ':']) { "" } else { word };
        }
    }
}

/// Whether `c` ends a word in a command line, in JSON or in YAML.
fn is_separator(c: char) -> bool {
    c.is_whitespace() || "=,;\"'[]{}".contains(c)
}

/// Whether `--exclude pattern` leaves out the image `text`. A pattern without a version matches all versions. `wanted`:
/// the pattern as a name, if it is one.
fn is_excluded(text: &str, pattern: &str, wanted: Option<&Name>) -> bool {
    match (pattern.strip_suffix('*'), wanted, Name::parse(text, "")) {
        (Some(prefix), ..) => text.starts_with(prefix),
        (None, Some(wanted), Ok(name)) if has_version(pattern) => name == *wanted,
        (None, Some(wanted), Ok(name)) => name.repository == wanted.repository,
        _ => text == pattern,
    }
}

/// What a key, a flag or the name of a variable says about its value. The greater one wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Hint {
    None,
    /// Such as `IMAGE_SERVER`.
    AboutImages,
    /// Such as `--helper-image`.
    IsImage,
    /// `image:` in an embedded manifest.
    IsField,
    /// `user:password` has the form of an image, and must be neither printed nor sent to a registry.
    IsSecret,
}

enum Likelihood {
    Mentioned,
    Possible,
}

impl Hint {
    fn of(key: &str) -> Self {
        let key = key.to_lowercase();
        let bare = key.trim_end_matches(':');
        if ["image", "images"].iter().any(|end| bare.ends_with(end)) || key.starts_with("related_image") {
            if key == "image:" { Self::IsField } else { Self::IsImage }
        } else if ["secret", "passw", "token", "credential", "login", "auth"].iter().any(|word| key.contains(word)) {
            Self::IsSecret
        } else if key.contains("image") {
            Self::AboutImages
        } else {
            Self::None
        }
    }
}

/// None if `word` is no image, although it has the form of `name`.
fn classify(word: &str, name: &Name, hint: Hint) -> Option<Likelihood> {
    let first = word.split_once('/').map(|(first, _)| first);
    let port = first.and_then(|first| first.split_once(':')).map(|(_, port)| port);
    if hint == Hint::IsSecret || port.is_some_and(|port| port.parse::<u16>().is_err()) {
        return None;
    }
    let has_path = first.is_some();
    let has_host = first.is_some_and(|first| first.contains(['.', ':']));
    let tag = name.tag.as_deref().unwrap_or_default();
    let is_release = name.digest.is_some() || tag.trim_start_matches('v').starts_with(|c: char| c.is_ascii_digit());
    match (has_version(word), has_path) {
        (true, true) if hint > Hint::None || has_host && is_release => Some(Likelihood::Mentioned),
        (true, true) if has_host || is_release => Some(Likelihood::Possible),
        // `host:port` has the same form.
        (true, false) if hint >= Hint::IsImage => Some(Likelihood::Mentioned),
        // `logo.png` is no image.
        (false, _) if hint == Hint::IsField && (has_path || !word.contains('.')) => Some(Likelihood::Mentioned),
        (false, true) if hint > Hint::None && has_host => Some(Likelihood::Possible),
        _ => None,
    }
}

/// The first of these fields that is a text or a number.
fn scalar(parent: &Value, keys: &[&str]) -> Option<String> {
    keys.iter().find_map(|key| match &parent[*key] {
        Value::String(text) if !text.is_empty() => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        _ => None,
    })
}

/// The name of an image. `version`: a tag or a digest.
fn join(registry: Option<String>, repository: &str, version: Option<String>) -> String {
    let mut name = registry.map_or_else(|| repository.to_owned(), |registry| format!("{registry}/{repository}"));
    name.extend(version.map(|it| if it.starts_with("sha256:") { format!("@{it}") } else { format!(":{it}") }));
    name
}

/// Whether a name has a tag or a digest.
fn has_version(name: &str) -> bool {
    name.rsplit('/').next().is_some_and(|last| last.contains(':'))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MANIFESTS: &str = r#"
kind: List
items:
- {kind: Cluster, metadata: {annotations: {was: "hub.example/web:0", a.example/proxyImage: "hub.example/proxy:1"}}, spec: {imageName: "db:16"}}
- {kind: ClusterPolicy, spec: {pattern: {image: "!*:latest"}}}
- {kind: Secret, stringData: {a: "secret.example/a:1"}}
- {kind: ConfigMap, data: {image: logo.png, pod: "- image: busybox\n  app.example/name: a"}}
- kind: Policy
  spec:
    driver: {repository: gpu.example/acme, image: driver, version: 5}
    unused: {image: tools, enabled: false}
---
kind: Pod
spec:
  volumes: [{image: {reference: "data:1"}}]
  containers:
  - image: "hub.example/web:1"
    args: [--helper=hub.example/helper:2, "https://a.example/b:1", --engine-image, "acme/engine:v1", "acme/other:v2", "db:5432"]
    env:
    - {name: BROKER_IMAGES, value: "3.7=hub.example/broker:stable\n3.8=acme/broker:3.8"}
    - {name: IMAGE_SERVER, value: "pictures:8080"}
    - {name: RELATED_IMAGE_CACHE, value: "redis:7"}
    - {name: IMAGE_REGISTRY_USER, value: "robot:1secret"}
    - {name: IMAGE_PULL_CREDENTIALS, value: "acme/robot:v2secret"}
    - {name: IMAGE_STORE, value: "robot:s3/cret"}
    - {name: SELECTOR, value: "app.example/name:web"}"#;

    fn lists(Images { certain, mentioned, possible, invalid }: Images) -> [String; 4] {
        [certain, mentioned, possible, invalid].map(|set| Vec::from_iter(set).join(" "))
    }

    #[test]
    fn names_are_included_wherever_they_stand_and_doubtful_words_are_only_reported() {
        let [certain, mentioned, possible, invalid] = lists(Manifests::parse(MANIFESTS).unwrap().images());
        assert_eq!(certain, "data:1 db:16 hub.example/web:1");
        assert_eq!(
            mentioned,
            "acme/broker:3.8 acme/engine:v1 busybox hub.example/broker:stable hub.example/helper:2 hub.example/proxy:1 redis:7"
        );
        assert_eq!(possible, "acme/other:v2 app.example/name:web gpu.example/acme/driver:5");
        assert_eq!(invalid, "!*:latest");
    }

    #[test]
    fn image_in_parts_is_reported_and_the_name_of_a_file_hides_no_field() {
        let text = r#"
kind: Database
spec:
  image: {repository: acme/db, tag: "1.2"}
  exporterImage: {registry: hub.example, name: exporter, version: 3}
  picture: {repository: acme/none, tag: "1"}
---
kind: ConfigMap
data: {auth-pod.yaml: "image: acme/proxy:2.0\nlogin: acme/robot:v2secret", token: "acme/robot:1secret"}"#;
        let found = lists(Manifests::parse(text).unwrap().images());
        assert_eq!(found, ["", "acme/proxy:2.0", "acme/db:1.2 hub.example/exporter:3", ""]);
    }

    #[test]
    fn exclusion_takes_a_name_a_repository_or_a_prefix() {
        let mut images = Manifests::parse(MANIFESTS).unwrap().images();
        let patterns = ["docker.io/library/db", "hub.example/*", "acme/engine:v1", "data:2", "acme"];
        assert_eq!(patterns.map(|pattern| images.exclude(pattern)), [true, true, true, false, false]);
        assert_eq!(lists(images)[..2], ["data:1", "acme/broker:3.8 busybox redis:7"]);
    }
}
