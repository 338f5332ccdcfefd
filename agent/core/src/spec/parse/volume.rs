//! Parses managed volumes, which containers and virtual machines have.

use super::SpecError;
use super::field::{At as _, MAX_SIZE, error, name, number, word, wrong};
use crate::spec::Volume;
use peat_proto::agent::persys::agent::v1 as proto;

/// Parses a volume. Its path is for the caller. `access_mode` and `fs_type` have no meaning on a single machine.
pub(super) fn parse(spec: &proto::ManagedVolumeSpec) -> Result<Volume, SpecError> {
    let driver = match word(&spec.driver).as_str() {
        "" | "local" => "local",
        "nfs" => "nfs",
        "ceph-rbd" => return Err(error("the agent has no client for Ceph: write `local` or `nfs`")).at("driver"),
        _ => return Err(wrong(&spec.driver, "`local` or `nfs`")).at("driver"),
    };
    let delete_with_workload = match word(&spec.retain_policy).as_str() {
        "" | "retain" => false,
        "delete" => true,
        _ => return Err(wrong(&spec.retain_policy, "`Retain` or `Delete`")).at("retain_policy"),
    };
    Ok(Volume {
        name: name(&spec.name).at("name")?,
        path: String::new(),
        driver: driver.to_owned(),
        size_gb: number(spec.size_gb, 0..=MAX_SIZE).at("size_gb")?,
        read_only: spec.read_only,
        delete_with_workload,
    })
}
