//! The command line of `peat-node`: its flags, and the subcommands that [`commands`] runs.
//!
//! Environment variables and the configuration file complete the flags. Values stay text here; the node checks them
//! with the functions of [`value`]. An empty value counts as unset. The first source that has a value wins:
//!
//! 1. the flag, such as `--data-dir`
//! 2. its variable, `PEAT_NODE_DATA_DIR`
//! 3. the older `PEAT_SIDECAR_DATA_DIR`
//! 4. for the log level, `RUST_LOG`
//! 5. the key `data-dir` of the file that `--config` names

mod args;
mod attachments;
pub mod collection;
pub mod commands;
mod file;
mod flags;
mod inheritance;
mod unsupported;
pub mod value;

pub use args::{
    BackupArgs, ClientArgs, CollectionArgs, Command, DataArgs, DevArgs, Format, ImportArgs, InitArgs, KeyArgs,
    ResetArgs, Resettable, RestoreArgs, SalvageArgs,
};
pub use attachments::AttachmentFlags;
pub use file::{FileCommand, FilePutArgs, ImageCommand, SendArgs};
pub use flags::{
    AgentFlags, ApiFlags, DocumentFlags, FileFlags, ManagedFlags, MeshFlags, NodeFlags, RawArgs, UnmanagedFlags,
};
pub use peat_cli::config::UsageError;
pub use unsupported::{NatsFlags, PodDiscoveryFlags, UnsupportedFlags};

use clap::{Arg, ArgAction, CommandFactory as _, Parser};
use peat_cli::config::{self, Layers, Loaded};
use peat_files::text::given;
use peat_names::flags::{PREFIXES, variables};
use std::any::TypeId;
use std::ffi::OsString;
use std::fmt;

/// The data folder without `--data-dir`.
pub const DEFAULT_DATA_DIR: &str = "/data/peat-node";

/// A text that `Debug` does not print.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    /// The text.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl From<String> for Secret {
    fn from(text: String) -> Self {
        Self(text)
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

const SUMMARY: &str = "\
Commands:
  init        Write a safe configuration for this machine, and start the service
  status      Show the state of the node and its peers
  doc         Read, write and watch documents
  collection  Show and change the settings of a collection
  file        Put, get, list and delete files
  image       Put, list and delete container images
  import      Import documents from a JSON or CSV file
  backup      Write a backup
  restore     Restore a backup
  drain       Wait until a peer has stored everything
  id          Print the endpoint ID of the node

Options:
  --config <FILE>             YAML file with values for these options
  --print-config              Print the value of every option and its origin
  --data-dir <DIR>            Directory for documents and the node's key
  --listen <ADDRESS>          Address of the API [default: tcp://127.0.0.1:50051]
  --join-file <FILE>          Invitation of a hub
  --shared-key-file <FILE>    Key of a mesh that has no hub
  --peer <ID@HOST:PORT>       Node to connect to
  --discovery-mode <WAY>      How to find other nodes, such as `mdns`
  --iroh-udp-port <PORT>      UDP port for other nodes
  --files <WHICH>             Files to keep: `none`, `wanted` or `all`
  --hold <PART>               Keep only these documents, as a partial replica
  --metered                   Send less over links that are paid by the byte
  --disk-limit-bytes <BYTES>  Most disk space to use, such as 1Gi
  --admin-listen <ADDRESS>    Address for health checks and metrics
  --log-level <FILTER>        `error`, `warn`, `info`, `debug` or `trace`

Example:
  peat-node --data-dir ./data &
  peat-node doc merge ferries one '{\"name\":\"Aurora\"}'
  peat-node doc get ferries one

`peat-node --help` lists more commands and options.";

const EXAMPLES: &str = "\
Examples:
  Set up this machine, as a site of a hub or as the first node of a mesh:
    peat-node init tablet.invite
    peat-node init
  A single node, with its data in ./data and its API at http://127.0.0.1:50051:
    peat-node --data-dir ./data
  Nodes that find each other on the local network, with one key for all (head -c 32 /dev/urandom | base64 > key):
    peat-node --data-dir ./data --shared-key-file key --discovery-mode mdns
  Two nodes that know each other's address:
    peat-node id --data-dir ./a                      # prints the endpoint id of a
    peat-node --data-dir ./a --shared-key-file key --iroh-udp-port 11204
    peat-node --data-dir ./b --shared-key-file key --listen tcp://127.0.0.1:50052 --peer <id of a>@127.0.0.1:11204
  Write and watch documents:
    peat-node doc merge ferries one '{\"name\":\"Aurora\"}'
    peat-node doc watch --collection ferries
  Read a document by plain HTTP:
    curl -d '{\"collection\":\"ferries\",\"docId\":\"one\"}' -H 'content-type: application/json' \\
      http://127.0.0.1:50051/peat.sidecar.v1.PeatSidecar/GetDocument

Every flag of the node is also an environment variable (--data-dir is PEAT_NODE_DATA_DIR) and a key of the file that
--config names (`data-dir: ./data`). A flag overrides its environment variable, which overrides the file.
--print-config shows the result.
Exit codes: 0 success, 1 failure, 64 unusable flags or configuration, 69 no answer from the node, 130 stopped by a
second Ctrl-C.

Rare and older flags and commands: docs/reference/other-ways.md";

/// Runs a Peat node: a document store for the application beside it that syncs with all other nodes of its mesh.
///
/// Without a subcommand the node runs until SIGTERM or SIGINT. The subcommands talk to a running node, or prepare and
/// repair its files.
#[derive(Debug, Parser)]
#[command(name = "peat-node", version = peat_cli::VERSION_LINE, args_conflicts_with_subcommands = true)]
#[command(after_help = SUMMARY, after_long_help = EXAMPLES)]
pub struct Cli {
    /// The subcommand, if the node is not to run.
    #[command(subcommand)]
    pub command: Option<Command>,
    /// The flags of the node.
    #[command(flatten)]
    pub run: RawArgs,
}

/// The result of [`parse`].
pub type Parsed = Loaded<Cli>;

const LAYERS: Layers = Layers {
    prefixes: PREFIXES,
    variables: |arg| match arg.get_long() {
        Some(flag @ "log-level") => variables(flag).into_iter().chain(["RUST_LOG".to_owned()]).collect(),
        flag => flag.into_iter().flat_map(variables).collect(),
    },
    replacement: |_| None,
    empty_flag_is_unset: true,
    refuses_doubtful_lines: true,
    show: yaml,
    show_default: default_in_help,
    subcommands: inheritance::INHERITANCE,
};

/// Reads `args`, which begin with the name of the program. For flags of the node that are not given, `env` looks
/// up environment variables.
///
/// # Errors
/// [`UsageError`]
pub fn parse(args: Vec<OsString>, env: impl Fn(&str) -> Option<OsString>) -> Result<Parsed, UsageError> {
    config::load(&LAYERS, command(), args, env)
}

/// The command line, with the variables of flags in their help.
pub(crate) fn command() -> clap::Command {
    LAYERS.subcommands.add_flag(Cli::command()).mut_args(|arg| match variable(&arg) {
        Some(name) => {
            let help = format!("{} [env: {name}]", arg.get_help().cloned().unwrap_or_default());
            arg.help(help)
        }
        None => arg,
    })
}

/// A warning if some of these variables look like those of flags, but are none. `names`: of the whole environment.
pub fn unknown_variables(names: impl IntoIterator<Item = OsString>) -> Option<String> {
    let command = Cli::command();
    let unknown = LAYERS.unknown_variables(&command, names).into_iter().map(|(name, near)| {
        let hint = near.and_then(variable).map(|near| format!(" (did you mean {near}?)"));
        name + &hint.unwrap_or_default()
    });
    let unknown: Vec<String> = unknown.collect();
    (!unknown.is_empty())
        .then(|| format!("environment variables that belong to no flag are ignored: {}", unknown.join(", ")))
}

/// The environment variable of a flag.
fn variable(arg: &Arg) -> Option<String> {
    (LAYERS.variables)(arg).into_iter().next()
}

/// The values of a flag as YAML, without secrets.
fn yaml(arg: &Arg, values: &[String]) -> String {
    if arg.get_value_parser().type_id() == TypeId::of::<Secret>() {
        return "(redacted)".to_owned();
    }
    let scalars: Vec<String> = values.iter().filter_map(|value| given(value)).map(scalar).collect();
    if matches!(arg.get_action(), ArgAction::Append) { format!("[{}]", scalars.join(", ")) } else { scalars.concat() }
}

/// A text as a YAML scalar, quoted unless it is certain to be read as the same text.
fn scalar(text: &str) -> String {
    let safe = text.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '/')
        && text.chars().all(is_plain_in_yaml)
        && !text.ends_with(':')
        // YAML tools take digits after a zero for an octal number, and write it again as a decimal one.
        && !(text.len() > 1 && text.starts_with('0') && text.bytes().all(|byte| byte.is_ascii_digit()))
        && !matches!(text, "null" | "Null" | "NULL");
    if safe { text.to_owned() } else { serde_json::Value::from(text).to_string() }
}

/// Whether `c` needs no quotes in the middle of a YAML scalar without spaces.
fn is_plain_in_yaml(c: char) -> bool {
    c.is_ascii_alphanumeric() || "/._-:@=+".contains(c)
}

/// The text of `[default: …]` in the help.
fn default_in_help(arg: &Arg) -> Option<String> {
    let help = arg.get_help()?.to_string();
    let (_, rest) = help.split_once("[default: ")?;
    rest.split_once(']').map(|(default, _)| default.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use peat_doc::DocCommand;
    use peat_names::env;
    use std::collections::BTreeSet;

    fn read(args: &[&str], variables: &[(&str, &str)]) -> Parsed {
        let args = std::iter::once("peat-node").chain(args.iter().copied()).map(OsString::from).collect();
        let env = |name: &str| variables.iter().find(|(key, _)| *key == name).map(|(_, value)| OsString::from(value));
        parse(args, env).unwrap()
    }

    fn origin(parsed: &Parsed, flag: &str) -> String {
        parsed.settings.origin(flag).map(ToString::to_string).unwrap_or_default()
    }

    #[test]
    fn injected_variables_belong_to_flags() {
        let variables: BTreeSet<String> = Cli::command().get_arguments().filter_map(variable).collect();
        for name in env::INJECTED {
            assert!(variables.contains(name), "the injector sets {name}, which no flag reads");
        }
    }

    #[test]
    fn flag_wins_over_variable() {
        let parsed = read(&["--node-id", "flag"], &[("PEAT_NODE_NODE_ID", "env"), ("PEAT_NODE_DATA_DIR", "")]);
        assert_eq!(parsed.cli.run.node.node_id.as_deref(), Some("flag"));
        assert_eq!(parsed.cli.run.node.data_dir, None, "an empty variable is unset");
    }

    #[test]
    fn empty_flag_is_unset() {
        let variables = [("PEAT_NODE_DATA_DIR", "env"), ("PEAT_NODE_LISTEN", "a")];
        let parsed = read(&["--data-dir", "", "--listen="], &variables);
        assert_eq!(parsed.cli.run.node.data_dir.as_deref(), Some("env"));
        assert_eq!(origin(&parsed, "data-dir"), "PEAT_NODE_DATA_DIR");
        assert_eq!(origin(&parsed, "listen"), "PEAT_NODE_LISTEN");
    }

    #[test]
    fn repeated_flag_is_refused() {
        let args = ["peat-node", "--data-dir", "a", "--data-dir", "b"].map(OsString::from).to_vec();
        assert!(parse(args, |_| None).unwrap_err().to_string().contains("multiple times"));
    }

    #[test]
    fn flag_and_variable_win_over_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text =
            "node-id: file\ndata-dir: file\napp-id: file\nlisten: [a, 'b,c']\npeer: x\nauto-sync: false\nkey-dir: ~\n";
        std::fs::write(file.path(), text).unwrap();
        let path = file.path().to_str().unwrap();
        let variables = [("PEAT_NODE_CONFIG", path), ("PEAT_NODE_NODE_ID", "env"), ("PEAT_SIDECAR_DATA_DIR", "env")];
        let run = read(&["--node-id", "flag", "--peer", "y"], &variables).cli.run;
        assert_eq!(run.node.node_id.as_deref(), Some("flag"));
        assert_eq!(run.node.data_dir.as_deref(), Some("env"));
        assert_eq!(run.unmanaged.app_id.as_deref(), Some("file"));
        assert_eq!(run.mesh.auto_sync.as_deref(), Some("false"));
        assert_eq!(run.api.listen, ["a", "b", "c"]);
        assert_eq!(run.unmanaged.peer, ["y"]);
        assert_eq!(run.node.key_dir, None, "null is unset");
    }

    #[test]
    fn older_variable_counts_only_without_the_new_one() {
        let parsed = read(
            &[],
            &[("PEAT_SIDECAR_NODE_ID", "old"), ("PEAT_NODE_APP_ID", "new"), ("PEAT_SIDECAR_APP_ID", "unread")],
        );
        assert_eq!(parsed.cli.run.node.node_id.as_deref(), Some("old"));
        assert_eq!(parsed.cli.run.unmanaged.app_id.as_deref(), Some("new"));
        assert_eq!(parsed.settings.variables().collect::<Vec<_>>(), ["PEAT_NODE_APP_ID", "PEAT_SIDECAR_NODE_ID"]);
    }

    #[test]
    fn unknown_variables_are_named_with_the_nearest_one() {
        let warning = |names: &[&str]| unknown_variables(names.iter().map(OsString::from));
        let known = ["PEAT_NODE_PEERS", "PEAT_NODE_RIGHTS_FILE", "PEAT_NODE_NATS_URL", "PEAT_NODE_API_CA", "PEAT_NODE"];
        assert_eq!(warning(&known), None);
        let of_services = [
            "PEAT_NODE_SERVICE_HOST",
            "PEAT_NODE_SERVICE_PORT_GRPC",
            "PEAT_NODE_PORT",
            "PEAT_NODE_PORT_50051_TCP_ADDR",
            "PEAT_NODE_WEB_SERVICE_HOST",
            "PEAT_NODE_WEB_PORT_80_TCP",
        ];
        assert_eq!(warning(&of_services), None);
        assert_eq!(
            warning(&["PEAT_NODE_LISEN", "PEAT_NODE_PEER", "PEAT_NODE_X"]).as_deref(),
            Some(
                "environment variables that belong to no flag are ignored: PEAT_NODE_LISEN (did you mean PEAT_NODE_LISTEN?), \
                 PEAT_NODE_PEER (did you mean PEAT_NODE_PEERS?), PEAT_NODE_X"
            )
        );
    }

    #[test]
    fn rust_log_sets_the_log_level_unless_flag_or_variable_do() {
        let level = |args: &[&str], variables: &[(&str, &str)]| {
            let parsed = read(args, &[&[("RUST_LOG", "info,iroh=debug")], variables].concat());
            let origin = origin(&parsed, "log-level");
            (parsed.cli.run.node.log_level.unwrap_or_default(), origin)
        };
        let expected = |level: &str, origin: &str| (level.to_owned(), origin.to_owned());
        assert_eq!(level(&[], &[]), expected("info,iroh=debug", "RUST_LOG"));
        assert_eq!(level(&[], &[("PEAT_NODE_LOG_LEVEL", "")]), expected("info,iroh=debug", "RUST_LOG"));
        assert_eq!(level(&[], &[("PEAT_NODE_LOG_LEVEL", "warn")]), expected("warn", "PEAT_NODE_LOG_LEVEL"));
        assert_eq!(level(&["--log-level", "error"], &[]), expected("error", "--log-level"));
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "log-level: trace\n").unwrap();
        let config = ["--config", file.path().to_str().unwrap()];
        assert_eq!(level(&config, &[]), expected("info,iroh=debug", "RUST_LOG"), "a variable wins over the file");
        assert_eq!(read(&[], &[("RUST_LOG", "")]).cli.run.node.log_level, None);
        let printed = read(&[], &[("RUST_LOG", "warn")]).settings.to_string();
        assert!(printed.contains("log-level: warn # RUST_LOG\n"), "{printed}");
    }

    #[test]
    fn boolean_flag_needs_no_value() {
        let auto_sync = |args: &[&str], variables: &[_]| read(args, variables).cli.run.mesh.auto_sync;
        assert_eq!(auto_sync(&["--auto-sync"], &[]).as_deref(), Some("true"));
        assert_eq!(auto_sync(&["--auto-sync=false"], &[]).as_deref(), Some("false"));
        assert_eq!(auto_sync(&["--auto-sync", "false"], &[]).as_deref(), Some("false"));
        assert_eq!(auto_sync(&["--auto-sync", "--node-id", "a"], &[]).as_deref(), Some("true"));
        assert_eq!(auto_sync(&[], &[("PEAT_NODE_AUTO_SYNC", "0")]).as_deref(), Some("0"));
    }

    #[test]
    fn list_flag_takes_commas_and_repetition() {
        let run = read(&["--listen", "a,b", "--listen", "c"], &[("PEAT_NODE_PEERS", "x,y")]).cli.run;
        assert_eq!(run.api.listen, ["a", "b", "c"]);
        assert_eq!(run.unmanaged.peer, ["x", "y"]);
    }

    #[test]
    fn debug_output_hides_the_shared_key() {
        let parsed = read(&["--shared-key", "hunter2"], &[]);
        assert!(!format!("{parsed:?}").contains("hunter2"));
    }

    #[test]
    fn subcommands_ignore_variables_of_the_node() {
        let parsed = read(&["doc", "get", "ferries", "one"], &[("PEAT_NODE_LISTEN", "nonsense")]);
        assert!(matches!(parsed.cli.command, Some(Command::Doc(DocCommand::Get { .. }))));
        assert!(parsed.cli.run.api.listen.is_empty());
    }

    #[test]
    fn help_names_variables_and_examples() {
        let args = ["peat-node", "--help"].map(OsString::from).to_vec();
        let help = parse(args, |_| None).unwrap_err().to_string();
        assert!(help.contains("peat-node doc watch"), "{help}");
        for (flag, arg) in LAYERS.flags(&Cli::command()).filter(|(_, arg)| !arg.is_hide_set()) {
            assert!(help.contains(&variable(arg).unwrap()), "--{flag}");
        }
        Cli::command().debug_assert();
    }

    fn line(args: &[&str]) -> String {
        let args = std::iter::once("peat-node").chain(args.iter().copied()).map(OsString::from).collect();
        parse(args, |_| None).unwrap_err().to_string()
    }

    #[test]
    fn usage_errors_are_one_line_and_point_to_the_help() {
        for (args, words) in [
            (&["--lisen", "x"][..], &["--lisen", "did you mean `--listen`?"][..]),
            (&["--no-such-flag"], &["--no-such-flag"]),
            (&["extra\nextra"], &["extra"]),
            (&["statsu"], &["statsu", "did you mean `status`?"]),
            (&["doc", "delet", "a", "b"], &["did you mean `delete`?"]),
            (&["doc", "get", "--tiemout=1"], &["did you mean `--timeout`?"]),
            (&["doc"], &["subcommand is missing"]),
            (&["doc", "put", "a"], &["<ID>", "<JSON>"]),
            (&["doc", "frobnicate"], &["frobnicate"]),
            (&["doc", "put", "ferries", "-5", "{}"], &["-- -5"]),
            (&["status", "--timeout", "soon"], &["soon", "--timeout", "whole number"]),
            (&["status", "--output", "jsn"], &["jsn", "`json`"]),
            (&["--data-dir"], &["--data-dir"]),
            (&["--listen", "x", "status"], &["status"]),
        ] {
            let line = line(args);
            assert_eq!(line.lines().count(), 1, "{line}");
            assert!(words.iter().all(|word| line.contains(word)) && line.ends_with("(try --help)"), "{line}");
            assert!(!line.contains("error:") && !line.contains("Usage"), "{line}");
        }
    }
}
