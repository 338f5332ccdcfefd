//! The agent and its runtimes against real daemons.
#![allow(clippy::unwrap_used, clippy::unwrap_in_result, clippy::panic, unreachable_pub, reason = "a test suite")]

mod compose;
mod disks;
mod docker;
mod edge;
mod fleet;
mod headquarters;
mod health;
mod init;
mod kills;
mod limits;
mod podman;
mod projects;
mod registry;
mod repairs;
mod rollouts;
mod secrets;
mod takeover;
mod unattended;
mod vm;
mod volumes;
mod with_images;

use peat_agent::runtime::mesh::MeshSource;

fn no_mesh() -> MeshSource {
    MeshSource { node: None, docker_host: String::new(), dir: "/there/is/no/folder".into() }
}
