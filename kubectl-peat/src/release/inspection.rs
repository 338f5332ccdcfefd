//! What the files and the rendered objects of a chart say about delivering it.

use std::collections::{BTreeMap, BTreeSet};

use serde_yaml::Value;

/// The name of Peat's own chart.
pub(super) const PEAT: &str = "peat-operator";

/// Deleting an object of these kinds loses no data.
const STATELESS: [&str; 15] = [
    "ClusterRole",
    "ClusterRoleBinding",
    "CronJob",
    "DaemonSet",
    "Deployment",
    "HorizontalPodAutoscaler",
    "Ingress",
    "Job",
    "MutatingWebhookConfiguration",
    "NetworkPolicy",
    "Role",
    "RoleBinding",
    "Service",
    "ServiceAccount",
    "ValidatingWebhookConfiguration",
];

/// About the files of a chart.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Files {
    /// The APIs that its templates ask the cluster about.
    pub(crate) api_versions: BTreeSet<String>,
    /// Files that may have secrets. Helm packages all that is in a chart's directory.
    pub(crate) suspects: Vec<String>,
    /// A file with the private key of SOPS.
    pub(crate) private_key: Option<String>,
    /// Whether a schema of values refers to a URL, which Helm would fetch at each site.
    pub(crate) has_remote_schema: bool,
}

/// About the objects of a chart, with the values of any site.
#[derive(Debug, Default)]
pub(crate) struct Objects {
    /// Whether a hook runs at an installation, and not at an upgrade.
    pub(super) has_install_hook: bool,
    pub(crate) has_any: bool,
    /// The kinds that may hold data.
    pub(super) stateful_kinds: BTreeSet<String>,
}

impl Files {
    /// `files`: by their paths, below the chart's name.
    pub(crate) fn of(files: &BTreeMap<String, Vec<u8>>) -> Self {
        let mut found = Self::default();
        for (path, content) in files {
            let text = String::from_utf8_lossy(content);
            let asked = text.split("APIVersions.Has \"").skip(1).filter_map(|rest| rest.split_once('"'));
            found.api_versions.extend(asked.map(|(version, _)| version.to_owned()));
            if text.lines().any(|line| line.starts_with("AGE-SECRET-KEY-1")) {
                found.private_key = Some(path.clone());
            }
            if path.ends_with("/values.schema.json") {
                found.has_remote_schema |= serde_json::from_slice(content).is_ok_and(|schema| refers_to_url(&schema));
            }
            let is_named_so = [".env", ".key", ".p12", "kubeconfig"].iter().any(|end| path.ends_with(end));
            let is_secret = text.lines().any(|line| line.trim_end() == "kind: Secret") && !text.contains("ENC[");
            let is_at_the_top = path.matches('/').count() == 1 && path.rsplit('.').next() != Some("md");
            if is_at_the_top && (is_named_so || is_secret) {
                found.suspects.push(path.clone());
            }
        }
        found
    }
}

impl Objects {
    pub(crate) fn add<'a>(&mut self, objects: impl Iterator<Item = &'a Value>) {
        for object in objects {
            self.has_any |= object["kind"].is_string();
            match (object["metadata"]["annotations"]["helm.sh/hook"].as_str(), object["kind"].as_str()) {
                (Some(hooks), _) => self.has_install_hook |= hooks.contains("-install") && !hooks.contains("-upgrade"),
                (None, Some(kind)) if !STATELESS.contains(&kind) => drop(self.stateful_kinds.insert(kind.to_owned())),
                (None, _) => {}
            }
        }
    }
}

/// Whether a JSON schema has a `$ref` to another document. Only a URL can name one, also as the base in `$id`.
fn refers_to_url(schema: &serde_json::Value) -> bool {
    match schema {
        serde_json::Value::Object(fields) => {
            let is_outside = schema["$ref"].as_str().is_some_and(|target| !target.starts_with('#'));
            is_outside || fields.values().any(refers_to_url)
        }
        serde_json::Value::Array(items) => items.iter().any(refers_to_url),
        _ => false,
    }
}

/// Whether these objects of a chart would leave a site without its operator, and so without reports.
pub(crate) fn stops_operator<'a>(chart: &str, mut objects: impl Iterator<Item = &'a Value>) -> bool {
    let is_operator = |object: &Value| object["metadata"]["labels"]["app.kubernetes.io/component"] == "operator";
    chart == PEAT && objects.any(|it| it["kind"] == "Deployment" && is_operator(it) && it["spec"]["replicas"] == 0)
}

/// Whether an object of a further manifest is encrypted. The error says why it cannot be delivered.
pub(crate) fn is_encrypted(object: &Value) -> Result<bool, &'static str> {
    let is_ciphertext = |value: &Value| value.as_str().is_some_and(|text| text.starts_with("ENC["));
    let mut values =
        ["data", "stringData"].into_iter().filter_map(|field| object[field].as_mapping()).flat_map(|it| it.values());
    if is_ciphertext(&object["kind"]) {
        Err("is encrypted as a whole: give SOPS --encrypted-regex '^(data|stringData)$'")
    } else if object["kind"] == "Secret"
        && (object["sops"].is_null() || !values.all(|it| is_ciphertext(it) || *it == ""))
    {
        Err("has a plain Secret: any pod at a site may pull a release, so encrypt its values with SOPS")
    } else {
        Ok(!object["sops"].is_null())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn object(text: &str) -> Value {
        serde_yaml::from_str(text).unwrap()
    }

    #[test]
    fn secret_needs_each_value_encrypted() {
        let check = |text: &str| is_encrypted(&object(text)).ok();
        assert_eq!(check("{kind: Secret, sops: {}, data: {a: 'ENC[x]'}, stringData: {b: ''}}"), Some(true));
        assert_eq!(check("{kind: ConfigMap, data: {a: b}}"), Some(false));
        for wrong in
            ["{kind: Secret, sops: {}, stringData: {a: plain}}", "{kind: Secret}", "{kind: 'ENC[x]', sops: {}}"]
        {
            assert_eq!(check(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn stray_secrets_of_a_chart_and_its_questions_about_apis_are_found() {
        let files = [
            ("a/.env", ""),
            ("a/secret.yaml", "kind: Secret\n"),
            ("a/README.md", "kind: Secret\n"),
            ("a/keys/age", "# age\nAGE-SECRET-KEY-1A"),
            ("a/templates/secret.yaml", "kind: Secret\n{{ if .Capabilities.APIVersions.Has \"acme.example/v1\" }}"),
        ];
        let found = Files::of(&files.map(|(path, text)| (path.to_owned(), text.into())).into());
        assert_eq!(found.suspects, ["a/.env", "a/secret.yaml"]);
        assert_eq!(
            (found.private_key.as_deref(), found.api_versions),
            (Some("a/keys/age"), ["acme.example/v1".into()].into())
        );
    }

    #[test]
    fn schema_that_needs_the_network_is_found_also_in_a_dependency() {
        let is_remote = |path: &str, target: &str| {
            let schema = serde_json::json!({ "$schema": "https://a.invalid", "allOf": [{ "a": { "$ref": target } }] });
            Files::of(&[(path.to_owned(), schema.to_string().into())].into()).has_remote_schema
        };
        assert!(is_remote("a/values.schema.json", "https://a.invalid/pod.json#/a"));
        assert!(is_remote("a/charts/b/values.schema.json", "http://a.invalid/pod.json"));
        assert!(!is_remote("a/values.schema.json", "#/definitions/a"));
        assert!(!is_remote("a/files/other.json", "https://a.invalid/pod.json"));
    }

    #[test]
    fn only_peats_own_chart_needs_a_pod() {
        let text =
            "{kind: Deployment, metadata: {labels: {app.kubernetes.io/component: operator}}, spec: {replicas: 0}}";
        assert_eq!([PEAT, "other"].map(|chart| stops_operator(chart, [&object(text)].into_iter())), [true, false]);
    }
}
