//! Parses the specs of `persys.agent.v1`.

mod compose;
mod container;
mod field;
mod options;
mod system;
#[cfg(test)]
mod tests;
mod vm;
mod volume;

use super::{Kind, Spec};
use crate::id::WorkloadId;
use field::At as _;
use peat_proto::agent::persys::agent::v1 as proto;
use peat_proto::agent::persys::agent::v1::__buffa::oneof::workload_spec::Spec as OneSpec;
use serde::Deserialize as _;
use serde_json::Value;

/// A field that cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {reason}")]
pub struct SpecError {
    /// Its path, such as `container.ports[1].host_port`.
    pub field: String,
    /// What is wrong, and what is right.
    pub reason: String,
}

/// Longest revision in bytes. Every report and label has it.
const MAX_REVISION: usize = 1024;

/// Checks the caller's name for a spec.
///
/// # Errors
/// It is too long.
pub fn check_revision(revision: &str) -> Result<(), SpecError> {
    let too_long = || field::error(format!("it has {} bytes: write at most {MAX_REVISION}", revision.len()));
    if revision.len() > MAX_REVISION { Err(too_long()).at("revision_id") } else { Ok(()) }
}

/// Checks that this release knows every field that is set in the proto JSON of a spec. Protobuf ignores the others.
///
/// # Errors
/// The first unknown field.
pub fn check_fields(spec: &Value) -> Result<(), SpecError> {
    let known = proto::WorkloadSpec::deserialize(spec).and_then(serde_json::to_value);
    // Without the cause, which may quote a secret.
    compare(spec, &known.map_err(|_| field::error("a field has a value of another type")).at("spec")?)
}

/// `known` is `sent` after protobuf has read and written it: without unknown fields, and without default values.
fn compare(sent: &Value, known: &Value) -> Result<(), SpecError> {
    match sent {
        Value::Object(fields) => fields.iter().try_for_each(|(name, value)| {
            let is_same = |(other, _): &(&String, _)| other.eq_ignore_ascii_case(&name.replace('_', ""));
            let found = known.get(name).or_else(|| Some(known.as_object()?.iter().find(is_same)?.1));
            let is_default = matches!(&*value.to_string(), "null" | "false" | "0" | r#""0""# | r#""""# | "[]" | "{}");
            match found {
                Some(known) => compare(value, known),
                None if is_default => Ok(()),
                None => Err(field::error("this agent does not know the field: correct it, or upgrade the agent")),
            }
            .at(name)
        }),
        Value::Array(items) => items
            .iter()
            .enumerate()
            .try_for_each(|(index, item)| compare(item, &known[index]).at(format_args!("[{index}]"))),
        _ => Ok(()),
    }
}

impl Spec {
    /// Parses the spec of a workload. `kind`: the type in the request, if it has one.
    ///
    /// # Errors
    /// The first field that cannot be used. No error has the value of a variable or data for cloud-init.
    pub fn parse(id: &WorkloadId, kind: Option<Kind>, spec: &proto::WorkloadSpec) -> Result<Self, SpecError> {
        let spec = match &spec.spec {
            Some(OneSpec::Container(spec)) => Self::Container(container::parse(spec).at("container")?),
            Some(OneSpec::Compose(spec)) => Self::Compose(compose::parse(id, spec).at("compose")?),
            Some(OneSpec::Vm(spec)) => Self::Vm(vm::parse(id, spec).at("vm")?),
            Some(OneSpec::System(spec)) => Self::System(system::parse(id, spec).at("system")?),
            None => return Err(field::missing("`container`, `compose` or `vm`")).at("spec"),
        };
        match kind {
            Some(kind) if kind != spec.kind() => {
                Err(field::wrong(kind.name(), format_args!("`{}` as in `spec`, or leave it out", spec.kind())))
                    .at("type")
            }
            _ => Ok(spec),
        }
    }
}
