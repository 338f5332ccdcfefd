//! Decoding of the agent's answers.
//!
//! Answers of all releases are accepted: proto3 JSON (enums by name, 64-bit integers as strings, zeros omitted) and
//! plain numbers, names in `camelCase` and `snake_case`, unknown fields. All fields are optional. But a list that has
//! another type is an error, because its entries would otherwise count as deleted.

use serde::de::{Deserialize, Deserializer, Error as _};
use serde_json::value::RawValue;

/// Maximum number of objects in an answer, enough for ten thousand packages. Each takes memory, even an empty one of
/// two bytes.
const MAX_OBJECTS: usize = 50_000;

/// Parses an answer.
///
/// # Errors
/// If it is not JSON of the expected shape, with line and column.
pub(super) fn parse<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Result<T, serde_json::Error> {
    if body.iter().filter(|byte| **byte == b'{').count() > MAX_OBJECTS {
        return Err(serde_json::Error::custom(format_args!("more than {MAX_OBJECTS} objects")));
    }
    // serde accepts an array for a struct, with the fields in order.
    if body.trim_ascii_start().first().is_some_and(|byte| *byte != b'{') {
        return Err(serde_json::Error::custom("not a JSON object"));
    }
    serde_json::from_slice(body)
}

/// The answer of `/status`.
#[derive(Debug, Default, serde::Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Status {
    pub(super) version: Scalar,
    pub(super) architecture: Scalar,
    pub(super) classification: Scalar,
    #[serde(alias = "k8s_version")]
    pub(super) k8s_version: Scalar,
    #[serde(alias = "k8s_node_status")]
    pub(super) k8s_node_status: Scalar,
    #[serde(alias = "zarf_version")]
    pub(super) zarf_version: Scalar,
    #[serde(alias = "run_mode")]
    pub(super) run_mode: Scalar,
}

/// The answer of `ListPackages`: deployed packages.
#[derive(Debug, Default, serde::Deserialize)]
#[serde(default)]
pub(super) struct DeployedPackages<'a> {
    #[serde(borrow, deserialize_with = "list")]
    pub(super) packages: Vec<Package<'a>>,
}

#[derive(Debug, Default, serde::Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Package<'a> {
    pub(super) name: Scalar,
    pub(super) version: Scalar,
    pub(super) status: Scalar,
    pub(super) flavor: Scalar,
    #[serde(alias = "namespace_override")]
    pub(super) namespace_override: Scalar,
    /// Not parsed yet, because it may be long.
    #[serde(borrow)]
    pub(super) annotations: Option<&'a RawValue>,
}

/// The answer of `ListPulledPackages`: packages pulled from registries.
#[derive(Debug, Default, serde::Deserialize)]
#[serde(default)]
pub(super) struct PulledPackages {
    #[serde(deserialize_with = "list")]
    pub(super) registries: Vec<Registry>,
}

#[derive(Debug, Default, serde::Deserialize)]
#[serde(default)]
pub(super) struct Registry {
    pub(super) host: Scalar,
    #[serde(deserialize_with = "list")]
    pub(super) packages: Vec<Repository>,
}

#[derive(Debug, Default, serde::Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Repository {
    #[serde(alias = "package_name")]
    pub(super) package_name: Scalar,
    #[serde(deserialize_with = "list")]
    pub(super) tags: Vec<Tag>,
}

#[derive(Debug, Default, serde::Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Tag {
    pub(super) reference: Scalar,
    pub(super) arch: Scalar,
    pub(super) version: Scalar,
    #[serde(alias = "total_bytes")]
    pub(super) total_bytes: Scalar,
    #[serde(alias = "pull_info")]
    pub(super) pull_info: Option<PullInfo>,
}

#[derive(Debug, Default, serde::Deserialize)]
#[serde(default)]
pub(super) struct PullInfo {
    pub(super) status: Scalar,
}

/// `null` is the empty list.
fn list<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Vec<T>, D::Error> {
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

/// A value of any type.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) enum Scalar {
    /// Missing, `null` or the empty string, which proto3 JSON omits.
    #[default]
    Absent,
    Text(String),
    Integer(i64),
    /// A value of another type.
    Other,
}

impl Scalar {
    pub(super) fn text(&self) -> Option<&str> {
        if let Self::Text(text) = self { Some(text) } else { None }
    }
}

/// Reads the JSON text, so that a large value of another type takes no memory.
impl<'de> Deserialize<'de> for Scalar {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let json = <&RawValue>::deserialize(deserializer)?.get();
        Ok(match json {
            "null" | "\"\"" => Self::Absent,
            _ if json.starts_with('"') => Self::Text(serde_json::from_str(json).map_err(D::Error::custom)?),
            _ => json.parse().map_or(Self::Other, Self::Integer),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answer_without_a_list_is_an_error_unless_the_list_is_omitted() {
        for empty in ["{}", r#"{"packages":null}"#, r#"{"packages":[],"more":{"a":[1]}}"#] {
            assert!(parse::<DeployedPackages<'_>>(empty.as_bytes()).unwrap().packages.is_empty(), "{empty}");
        }
        let many = format!(r#"{{"packages":[{}{{}}]}}"#, "{},".repeat(MAX_OBJECTS));
        for wrong in [
            "",
            "null",
            "[]",
            "<html></html>",
            r#"{"packages":[{"name":"a"}"#,
            r#"{"packages":{"name":"a"}}"#,
            r#"{"packages":"none"}"#,
            r#"{"packages":[null]}"#,
            r#"{"packages":["a"]}"#,
            &many,
        ] {
            assert!(parse::<DeployedPackages<'_>>(wrong.as_bytes()).is_err(), "{wrong:.60}");
        }
        assert!(parse::<DeployedPackages<'_>>(b"{\"packages\":[{\"name\":\"\xff\"}]}").is_err(), "invalid UTF-8");
        for wrong in [r#"{"registries":[{"packages":7}]}"#, r#"{"registries":[{"packages":[{"tags":{}}]}]}"#] {
            assert!(parse::<PulledPackages>(wrong.as_bytes()).is_err(), "{wrong}");
        }
    }

    #[test]
    fn value_of_unexpected_type_affects_only_its_field() {
        let odd = r#"{"version":{"a":[1,{}]},"architecture":[[]],"zarf_version":1.5,"runMode":true,"k8sVersion":"v1"}"#;
        let status: Status = parse(odd.as_bytes()).unwrap();
        assert_eq!(
            [&status.version, &status.architecture, &status.zarf_version, &status.run_mode],
            [&Scalar::Other; 4]
        );
        assert_eq!(status.k8s_version.text(), Some("v1"));
        assert_eq!(status.classification, Scalar::Absent);
        let deep = format!(r#"{{"version":{}{}}}"#, "[".repeat(1 << 20), "]".repeat(1 << 20));
        assert_eq!(parse::<Status>(deep.as_bytes()).unwrap().version, Scalar::Other);
    }
}
