//! Flags and subcommands that work, but that `--help` leaves out because it teaches another way.
//!
//! A hidden flag has `hide = true`, and one of these constants as its `help_heading`. That is its section in
//! docs/reference/other-ways.md, which `cargo xtask generate` writes.

use clap::{Arg, Command};

/// Other ways to run a workload on a machine.
pub const DEPLOY: &str = "Deploy";
/// Earlier words for deployments and deliveries.
pub const FOLLOW_A_ROLLOUT: &str = "Follow a rollout";
/// Other ways to restrict what peers read and write.
pub const LIMIT_WHAT_FLOWS: &str = "Limit what flows";
/// Other ways to say whose orders count.
pub const NAME_SIGNERS: &str = "Name signers";
/// Other ways to copy the data of a node.
pub const BACK_UP: &str = "Back up";
/// Other ways into a mesh.
pub const JOIN: &str = "Join";
/// Other limits of disk space.
pub const LIMIT_THE_DISK: &str = "Limit the disk";
/// Attachments.
pub const SEND_A_FILE: &str = "Send a file";
/// Other ways to say what `doc watch` prints.
pub const WATCH_DOCUMENTS: &str = "Watch documents";
/// Flags for the UDS Remote Agent.
pub const UDS: &str = "UDS Remote Agent";
/// Flags for the scheduler of Persys Cloud.
pub const PERSYS: &str = "Persys";
/// Deadlines and limits of the API's connections.
pub const HTTP_TUNING: &str = "HTTP tuning";
/// Flags that people do not set.
pub const SET_BY_THE_OPERATOR: &str = "Set by the operator";
/// Flags that only an upgraded mesh needs.
pub const UPGRADE_A_MESH: &str = "Upgrade a mesh";
/// Flags that are no settings of their own: older names, and those of features that are gone.
pub const OBSOLETE: &str = "Accepted for earlier releases";

/// Whether a flag is [`OBSOLETE`].
pub fn is_obsolete(arg: &Arg) -> bool {
    arg.get_help_heading() == Some(OBSOLETE)
}

/// The flags and subcommands that `--help` shows, for the generators of completions, which would offer all.
pub fn visible_part(command: &Command) -> Command {
    // clap keeps names for ever. The program exits when it has printed its completions.
    let name: &'static str = command.get_name().to_owned().leak();
    let mut visible = Command::new(name);
    if let Some(version) = command.get_version() {
        visible = visible.version(&*version.to_owned().leak());
    }
    if let Some(about) = command.get_about() {
        visible = visible.about(about.clone());
    }
    let args = command.get_arguments().filter(|arg| !arg.is_hide_set());
    let subcommands = command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set());
    visible.args(args).subcommands(subcommands.map(visible_part))
}
