//! The lists of `docs/reference/other-ways.md`: every flag and subcommand that `--help` hides.

use std::collections::BTreeMap;
use std::path::Path;

use clap::{Arg, Command};
use peat_cli::hidden;

use super::flags::{Program, environment, flag_table, programs, section};
use super::write_or_compare;

const PAGE: &str = "docs/reference/other-ways.md";

/// The text above this line is written by hand.
const MARKER: &str = "<!-- generated -->\n";

/// The sections of the page, each with the way that is taught instead.
const JOBS: [(&str, &str); 15] = [
    (
        hidden::DEPLOY,
        "Use `peat-agent apply` for this machine, `peat-agent deploy` for the machines of a mesh, and `kubectl peat \
         deliver` for clusters. Their `--to` and `--waves` also take a label as `label:NAME=VALUE`.",
    ),
    (
        hidden::FOLLOW_A_ROLLOUT,
        "Use `get`, `describe` and `delete` of `peat-agent deployment` and `kubectl peat delivery`, and `rollout status`, \
         `history`, `pause`, `resume` and `undo` of both programs. `peat-agent rollout status` without a name is the \
         same as `peat-agent deployment get`.",
    ),
    (
        hidden::LIMIT_WHAT_FLOWS,
        "Give a site its rights with `--read` and `--write` of `kubectl peat invite`, and choose what a node stores with \
         `--hold`.",
    ),
    (hidden::NAME_SIGNERS, "Use `peat-agent init --issuer` on a machine, or `spec.sites.issuers` of the hub."),
    (
        hidden::BACK_UP,
        "Write an archive with `kubectl peat backup` or `peat-node backup --complete`. Without `--complete`, `peat-node \
         backup` leaves out the content of files and the node's key.",
    ),
    (hidden::JOIN, "A pod joins with its token, a site with an invitation, and other nodes with `--shared-key-file`."),
    (hidden::LIMIT_THE_DISK, "Use `--disk-limit-bytes`."),
    (hidden::SEND_A_FILE, "Use `peat-node file put`, with `--files` on the nodes."),
    (hidden::WATCH_DOCUMENTS, "Use `doc watch --collection`."),
    (hidden::UDS, "You need these only beside a [UDS Remote Agent](uds-remote-agent.md)."),
    (hidden::PERSYS, "You need these only with a scheduler of Persys Cloud. Otherwise, use `peat-agent deploy`."),
    (hidden::HTTP_TUNING, "Keep the defaults, unless callers reach one of these limits."),
    (hidden::SET_BY_THE_OPERATOR, "Describe the mesh in a PeatMesh. The operator then sets these on its pods."),
    (
        hidden::UPGRADE_A_MESH,
        "A new mesh needs no flag. In an upgraded one, [switch on document format \
         2](../upgrading.md#switch-on-document-format-2) once all nodes run this release.",
    ),
    (hidden::OBSOLETE, "Remove these from your command lines, or use the names that they refer to."),
];

/// The jobs of hidden subcommands. A flag has its job as its heading, which a subcommand cannot have.
const JOBS_OF_COMMANDS: [(&str, &str); 7] = [
    ("peat-node export", hidden::BACK_UP),
    ("peat-agent rollout delete", hidden::FOLLOW_A_ROLLOUT),
    ("kubectl peat deliveries", hidden::FOLLOW_A_ROLLOUT),
    ("kubectl peat delivery pause", hidden::FOLLOW_A_ROLLOUT),
    ("kubectl peat delivery resume", hidden::FOLLOW_A_ROLLOUT),
    ("kubectl peat delivery rollback", hidden::FOLLOW_A_ROLLOUT),
    ("kubectl peat delivery withdraw", hidden::FOLLOW_A_ROLLOUT),
];

#[test]
fn reference_of_other_ways_is_current() {
    let mut lists = BTreeMap::new();
    for program in programs() {
        add_hidden(&mut lists, &program, program.name, &program.command);
    }
    let committed = std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(PAGE)).unwrap();
    let (by_hand, _) = committed.split_once(MARKER).unwrap_or_else(|| panic!("{PAGE} lacks the line {MARKER}"));
    let mut text = format!("{by_hand}{MARKER}\n");
    for (job, taught) in JOBS {
        let list = lists.remove(job).unwrap_or_else(|| panic!("nothing is hidden for the job {job:?}"));
        text += &format!("## {job}\n\n{taught}\n\n{list}");
    }
    assert!(lists.is_empty(), "add these headings of hidden flags to JOBS: {:?}", lists.keys());
    write_or_compare(PAGE, &format!("{}\n", text.trim_end()));
}

/// Adds all that is hidden in a command, and in those below it, to the text of its job.
fn add_hidden(lists: &mut BTreeMap<String, String>, program: &Program, name: &str, command: &Command) {
    if command.is_hide_set() {
        let job = JOBS_OF_COMMANDS.iter().find(|(known, _)| *known == name).map(|(_, job)| job);
        assert!(job.is_some(), "add `{name}` to JOBS_OF_COMMANDS");
        *lists.entry((*job.unwrap()).to_owned()).or_default() += &section(program, name, command, "flags.md");
    }
    let mut by_job = BTreeMap::<&str, Vec<&Arg>>::new();
    for arg in command.get_arguments().filter(|arg| arg.is_hide_set()) {
        let job = arg.get_help_heading();
        assert!(job.is_some(), "{name}: the hidden flag {} needs a heading", arg.get_id());
        by_job.entry(job.unwrap()).or_default().push(arg);
    }
    let variable = if name == program.name { program.variable } else { environment };
    for (job, args) in by_job {
        *lists.entry(job.to_owned()).or_default() += &format!("Of `{name}`:\n\n{}", flag_table(args, variable));
    }
    for inner in command.get_subcommands() {
        add_hidden(lists, program, &format!("{name} {}", inner.get_name()), inner);
    }
}
