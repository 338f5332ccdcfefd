//! Reads the annotations by which a pod overrides settings of its sidecar.

use std::{collections::BTreeMap, time::Duration};

use k8s_openapi::{
    api::core::v1::{EnvVar, ResourceRequirements},
    apimachinery::pkg::api::resource::Quantity,
};
use peat_crds::names::{annotation, flags, hold};

use super::{InjectError, image, selection::MAX_QUOTED};
use crate::{
    mesh::{ValidatedMesh, parse_api_port},
    names::is_dns_label,
    node_flags,
    quantity::Amount,
};

/// The settings of one sidecar, read from the pod's annotations. An optional field is `None` if the pod does not set
/// it. The mesh's setting or the default then applies.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Overrides {
    pub(super) image: Option<String>,
    pub(super) log_level: Option<String>,
    /// TCP port of the API. `Some(None)`: the sidecar serves the API only at its Unix socket.
    pub(super) api_port: Option<Option<u16>>,
    /// The mesh's requests and limits, in which the pod's annotations have replaced single values.
    pub(super) resources: ResourceRequirements,
    /// Additional environment variables. Each overrides a variable of the same name that the mesh sets.
    pub(super) env: Vec<EnvVar>,
    /// How many seconds a new Peat node may wait for the mesh's existing documents (its *first sync*) before it serves
    /// the API. The pod's other containers start only after that wait.
    pub(super) first_sync_timeout: u64,
    /// The collections, or partitions of collections, that the Peat node replicates as a partial replica. Each entry is
    /// `COLLECTION` or `COLLECTION:PARTITION`. A document's partition is its ID up to the first colon. If the list is
    /// empty, the node replicates all documents.
    pub(super) hold: Vec<String>,
    /// Name of the pod's volume in which the node keeps its database and its private key.
    pub(super) store_volume: Option<String>,
}

impl Overrides {
    /// Reads the pod's annotations. Fails if the mesh does not allow a value. Also fails if a value would make the API
    /// server reject the pod, or make the sidecar exit.
    pub(super) fn read(mesh: &ValidatedMesh, annotations: &BTreeMap<String, String>) -> Result<Self, InjectError> {
        let reader = Reader { mesh, annotations };
        let text = |is_valid: fn(&str) -> bool| move |text: &str| is_valid(text).then(|| text.to_owned());
        Ok(Self {
            image: reader.parse(annotation::IMAGE, "an image reference", text(image::is_reference))?,
            log_level: reader.parse(annotation::LOG_LEVEL, "error, warn, info, debug or trace", text(is_log_filter))?,
            // 11205 is the port on which the sidecar serves health and metrics.
            api_port: reader.parse(
                annotation::API_PORT,
                "\"0\", or a port from 1024 to 65535 except 11205",
                parse_api_port,
            )?,
            resources: reader.resources()?,
            env: reader.env()?,
            first_sync_timeout: reader
                .parse(annotation::FIRST_SYNC_TIMEOUT, "a duration from 0s to 24h, such as 2m", parse_timeout)?
                .unwrap_or(mesh.sidecar.first_sync_timeout.as_secs()),
            hold: reader.hold()?,
            store_volume: reader.parse(annotation::STORE_VOLUME, "the name of a volume", text(is_dns_label))?,
        })
    }
}

struct Reader<'a> {
    mesh: &'a ValidatedMesh,
    annotations: &'a BTreeMap<String, String>,
}

impl Reader<'_> {
    /// Reads one annotation, and returns `Ok(None)` if the pod does not have it. If the closure `parse` returns `None`,
    /// the value is invalid, and the error quotes `expected` as the description of valid values.
    fn parse<T>(
        &self,
        annotation: &'static str,
        expected: &str,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Result<Option<T>, InjectError> {
        let Some(text) = self.annotations.get(annotation) else { return Ok(None) };
        parse(text).map(Some).ok_or_else(|| InjectError::InvalidAnnotation {
            mesh: self.mesh.key.clone(),
            annotation,
            value: text.chars().take(MAX_QUOTED).collect(),
            expected: expected.to_owned(),
        })
    }

    /// The mesh's requests and limits, with the values that the pod's annotations set.
    fn resources(&self) -> Result<ResourceRequirements, InjectError> {
        let mut merged = self.mesh.sidecar.resources.clone();
        let requests = merged.requests.get_or_insert_default();
        let limits = merged.limits.get_or_insert_default();
        // The minimum for memory is 8 MiB, because the sidecar does not start with a lower limit.
        for (name, request, limit, min) in [
            ("cpu", annotation::CPU_REQUEST, annotation::CPU_LIMIT, Amount::milli(1)),
            ("memory", annotation::MEMORY_REQUEST, annotation::MEMORY_LIMIT, Amount::EIGHT_MEBIBYTES),
        ] {
            // A pod may exceed the mesh's limit only if `spec.sidecar.podOverrides.maxResources` allows more.
            let max = self.mesh.sidecar.overrides.max_resources.get(name).or_else(|| limits.get(name)).cloned();
            let expected = match &max {
                Some(max) => format!("an amount such as {}, which is the most that the mesh allows", max.0),
                None => "an amount such as 100m or 64Mi".to_owned(),
            };
            let max = max.as_ref().and_then(Amount::parse);
            let parse = |text: &str| parse_amount(text, min, max);
            let request = self.parse(request, &expected, parse)?;
            let limit = self.parse(limit, &expected, parse)?;
            if request.is_none() && limit.is_none() {
                continue;
            }
            let of_mesh = |amounts: &BTreeMap<String, Quantity>| amounts.get(name).and_then(Amount::parse);
            // The API server rejects a request above its limit. If the pod sets only a request, the limit is therefore
            // raised to at least that request. If the pod sets a limit, the request is capped at that limit.
            let limit = limit.or_else(|| of_mesh(limits).map(|limit| limit.max(request.unwrap_or(limit))));
            if let Some(request) = request.or_else(|| of_mesh(requests)) {
                let request = limit.map_or(request, |limit| request.min(limit));
                requests.insert(name.to_owned(), request.into());
            }
            if let Some(limit) = limit {
                limits.insert(name.to_owned(), limit.into());
            }
        }
        Ok(merged)
    }

    /// The collections and partitions that the pod's Peat node replicates: those in the annotation `peat.mesh/hold`, or
    /// else those in the mesh's `spec.sidecar.hold`. The annotation can only narrow the mesh's list. That list also
    /// applies to the mesh's stores and its other pods, so none of them could send this node any other documents.
    fn hold(&self) -> Result<Vec<String>, InjectError> {
        let of_mesh = &self.mesh.sidecar.hold;
        let all = hold::entries(of_mesh.iter().map(String::as_str)).unwrap_or_default();
        let parse = |text: &str| parse_hold(text, &all);
        let expected = match of_mesh.join(",").chars().take(MAX_QUOTED).collect::<String>() {
            part if part.is_empty() => "up to 1024 entries such as charts,commands:all,*:aurora".to_owned(),
            part => format!("entries within spec.sidecar.hold of the mesh ({part})"),
        };
        Ok(self.parse(annotation::HOLD, &expected, parse)?.unwrap_or_else(|| of_mesh.clone()))
    }

    /// Environment variables, each in a line `NAME=value`.
    fn env(&self) -> Result<Vec<EnvVar>, InjectError> {
        let text = self.annotations.get(annotation::ENV).map_or("", String::as_str);
        let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
        let vars: Vec<(&str, &str)> = lines.map(|line| line.split_once('=').unwrap_or((line, ""))).collect();
        let invalid = |name: &str, advice: String| InjectError::InvalidEnvironment {
            mesh: self.mesh.key.clone(),
            name: name.chars().take(MAX_QUOTED).collect(),
            advice,
        };
        let settings = &self.mesh.sidecar;
        if let Some((name, _)) = vars.iter().find(|(name, _)| !settings.overrides.env.iter().any(|n| n == name)) {
            return Err(invalid(name, "the mesh does not allow it in spec.sidecar.podOverrides.env".to_owned()));
        }
        // Some variables have the path of a file. `node_flags::check` rejects such a path if it is outside the
        // sidecar's volumes. But a custom image may contain any file, so with such an image every path is accepted.
        let has_own_image = self.annotations.contains_key(annotation::IMAGE);
        let all = [&settings.variables()[..], &vars[..]].concat();
        node_flags::check(&all, |path| has_own_image || settings.may_have_file(path))
            .map_err(|(name, advice)| invalid(name, advice))?;
        let to_var = |(name, value): (&str, &str)| EnvVar {
            name: name.to_owned(),
            value: Some(value.to_owned()),
            value_from: None,
        };
        Ok(vars.into_iter().map(to_var).collect())
    }
}

/// Whole seconds, rounded up.
fn parse_timeout(text: &str) -> Option<u64> {
    let duration: kube::core::Duration = text.trim().parse().ok()?;
    let seconds = u64::try_from(Duration::from(duration).as_millis().div_ceil(1000)).ok()?;
    (!duration.is_negative() && seconds <= flags::FIRST_SYNC_TIMEOUT.max).then_some(seconds)
}

/// Whether `text` is a valid log filter, with only the characters that the schema of `spec.sidecar.logLevel` allows.
fn is_log_filter(text: &str) -> bool {
    (1..=256).contains(&text.len())
        && text.bytes().all(|b| b.is_ascii_alphanumeric() || b"_:=,[]{}./-".contains(&b))
        && node_flags::log_filter(text).is_ok()
}

/// Parses a request or a limit. Returns `None` if it is malformed, below `min`, or above the mesh's `max`.
fn parse_amount(text: &str, min: Amount, max: Option<Amount>) -> Option<Amount> {
    let amount = Amount::parse(&Quantity(text.trim().to_owned()))?;
    (amount >= min && max.is_none_or(|max| amount <= max)).then_some(amount)
}

/// Parses the entries of the annotation `peat.mesh/hold`. Returns `None` unless there is at least one, and the entries
/// of the mesh include each of them.
fn parse_hold(text: &str, of_mesh: &[hold::Entry<'_>]) -> Option<Vec<String>> {
    let own = hold::entries(hold::split(text)).ok()?;
    let is_valid = !own.is_empty() && own.iter().all(|entry| entry.is_within(of_mesh));
    is_valid.then(|| hold::split(text).map(str::to_owned).collect())
}
