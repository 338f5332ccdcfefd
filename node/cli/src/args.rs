//! The arguments of the subcommands. [`crate::commands`] runs them.
#![allow(missing_docs, reason = "the help texts say it")]

use super::Secret;
use super::file::{FileCommand, ImageCommand};
use clap::{Args, Subcommand};
use peat_doc::{DocCommand, NodeSelection, Program};
use std::ffi::OsString;
use std::path::PathBuf;

/// Everything but running the node.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Write a safe configuration for this machine, and start the service if one is installed
    ///
    /// The API listens on a socket that other users cannot open, and each secret gets its own file. The configuration
    /// goes to /etc/peat-node for root, and to ~/.config/peat-node for other users. The other subcommands find it
    /// there. Existing settings are not changed.
    #[command(after_help = "Examples:\n  peat-node init tablet.invite             # a site of a hub\n  \
                            peat-node init                           # the first node of a mesh without a hub\n  \
                            peat-node init --shared-key-file key     # another node of that mesh")]
    Init(InitArgs),
    /// Read, write and watch documents of a running node
    #[command(subcommand)]
    Doc(DocCommand<ClientArgs>),
    /// Show and change the settings of a collection: priority, expiry, deletes and merge rules
    #[command(subcommand)]
    Collection(super::collection::CollectionCommand),
    /// Put, get, list and delete files, such as photos or firmware, on a running node
    #[command(subcommand)]
    File(FileCommand<ClientArgs>),
    /// Put, tag, list and delete container images and other OCI artifacts
    #[command(subcommand)]
    Image(ImageCommand<ClientArgs>),
    /// Run a throwaway mesh on this machine, to test how an application handles outages
    ///
    /// It prints the API address of each node, and then reads commands from standard input. `cut 2` cuts all links of
    /// node 2, and `cut 1 2` cuts only the link between nodes 1 and 2. `restore` restores all links; `restore 2` and
    /// `restore 1 2` restore only those links. `sync` and `restore` wait until connected nodes have the same documents.
    /// Each command prints a line when it has finished. The end of the input, or Ctrl-C, stops the nodes and deletes
    /// their data.
    #[command(after_help = "Example:\n  peat-node dev --nodes 3 --first-port 50051")]
    Dev(DevArgs),
    /// Print all documents of a running node, one JSON object on each line
    #[command(hide = true, after_help = "Example:\n  peat-node export --collection ferries > ferries.jsonl")]
    Export {
        /// Export only this collection. Separate several by commas, or repeat the flag
        #[arg(long, short, value_name = "NAME")]
        collection: Vec<String>,
        #[command(flatten)]
        api: ClientArgs,
    },
    /// Import documents from a file: an export, JSON, CSV, or a dump of CouchDB or MongoDB
    ///
    /// Without `--collection`, the file must be an export of a Peat node. With it, the command detects the format, and
    /// checks the whole file before it writes anything. If lines fail, it prints their numbers and exits with code 1.
    #[command(
        after_help = "Examples:\n  peat-node import --keep-existing ferries.jsonl\n  peat-node import stock.csv \
                            --collection stock --id-field sku\n  mongoexport -d shop -c orders | peat-node import \
                            --collection orders"
    )]
    Import(ImportArgs),
    /// Show the state of a running node, and a row for each peer
    Status(ClientArgs),
    /// List the connected peers of a running node, with their addresses, link quality, bytes used and unsent data
    Peers(ClientArgs),
    /// Connect a running node to a peer until the node restarts. To make that permanent, start the node with `--peer`
    #[command(
        after_help = "Example, with the id that `peat-node id` prints on the other machine:\n  peat-node connect \
                      1c121b70be48d5dbdc2db08a83b243154dbd47e98210617b22919d1c64ee8a69@192.0.2.7:11204"
    )]
    Connect {
        /// Endpoint id of the peer, its host, and its `--iroh-udp-port`. The id is enough if the node knows an address
        #[arg(value_name = "ID@HOST:PORT")]
        peer: String,
        #[command(flatten)]
        api: ClientArgs,
    },
    /// Disconnect a running node from a peer. The node refuses that peer until you run `peat-node connect` or restart
    /// the node
    #[command(after_help = "Example, with an id that `peat-node peers` prints:\n  peat-node disconnect \
                            1c121b70be48d5dbdc2db08a83b243154dbd47e98210617b22919d1c64ee8a69")]
    Disconnect {
        /// Endpoint id of the peer
        #[arg(value_name = "ID")]
        peer: String,
        #[command(flatten)]
        api: ClientArgs,
    },
    /// Wait until a peer has stored all documents and files of a running node, so that its disk can be deleted. Exit
    /// code 1 if that takes longer than `--timeout`
    #[command(after_help = "Example:\n  peat-node drain --timeout 600")]
    Drain(ClientArgs),
    /// Wait until a running node with a new store has the documents of the mesh. Exit code 1 if that takes longer than
    /// `--timeout`
    #[command(after_help = "Example:\n  peat-node first-sync --timeout 600 && ./start-application")]
    FirstSync(ClientArgs),
    /// Turn radio silence on or off. While it is on, the node sends only on the paths that `--unmetered` lists. The
    /// setting survives a restart
    #[command(after_help = "Example:\n  peat-node radio-silence on --for 12h")]
    RadioSilence {
        /// Whether to turn radio silence on or off
        #[arg(value_parser = ["on", "off"])]
        state: String,
        /// End the silence after the node has run for this long, such as 12h. Without this flag, only a command on this
        /// machine ends it
        #[arg(long = "for", value_name = "TIME", value_parser = positive_seconds)]
        time: Option<u64>,
        #[command(flatten)]
        api: ClientArgs,
    },
    /// Change the log level of a running node until it restarts, and print the previous one
    #[command(after_help = "Example:\n  peat-node log-level info,peat=debug")]
    LogLevel {
        /// Level or filter, as for `--log-level` of the node
        level: String,
        #[command(flatten)]
        api: ClientArgs,
    },
    /// Create the node's key before its first start, and print its endpoint id. Fails if there is a key
    Keygen(KeyArgs),
    /// Print the node's endpoint id, which other nodes need for `--peer`. Creates the key if there is none
    #[command(after_help = "Example:\n  peat-node id --data-dir ./data")]
    Id(KeyArgs),
    /// Reset the identity, hub, initial sync or clock of a stopped node, or delete quarantined stores. The node keeps
    /// its documents
    #[command(after_help = "Example:\n  peat-node reset identity --data-dir ./data")]
    Reset(ResetArgs),
    /// Print the endpoint id of a node with `--identity derived`. Needs no running node and writes nothing
    #[command(after_help = "Example:\n  peat-node derive-id --shared-key \"$KEY\" --node-id aurora")]
    DeriveId {
        /// Key of the mesh, 32 bytes in base64
        #[arg(long, value_name = "BASE64", env = "PEAT_NODE_SHARED_KEY", hide_env_values = true)]
        shared_key: Secret,
        /// The node's `--node-id`
        #[arg(long, value_name = "NAME", env = "PEAT_NODE_NODE_ID", hide_env_values = true)]
        node_id: String,
    },
    /// With --complete, write one archive of a running node: its documents, their histories, its files and its key
    #[command(override_usage = "peat-node backup --complete [OPTIONS] <FILE>")]
    #[command(after_help = "Example:\n  peat-node backup all.peat --complete --key-file backup.key")]
    Backup(BackupArgs),
    /// Recover documents from the damaged parts of a store that the node has quarantined. Prints them as lines for
    /// `peat-node import`, and changes nothing
    #[command(after_help = "Example:\n  peat-node salvage --data-dir ./data > found")]
    Salvage(SalvageArgs),
    /// Check the flags and environment variables of peat-node 0.4.15, and print what to change. Exit code 1 if this
    /// version would not start with them
    #[command(after_help = "Example:\n  peat-node migrate-check --shared-key \"$KEY\"")]
    MigrateCheck {
        /// The flags of the node. Environment variables and the file of `--config` are checked too
        #[arg(value_name = "FLAGS", trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<OsString>,
    },
    /// Print a shell completion script for peat-node
    #[command(after_help = "Example:\n  source <(peat-node completions bash)")]
    Completions {
        /// The shell
        shell: clap_complete::Shell,
    },
    /// Write the man pages of this command and its subcommands
    #[command(after_help = "Example:\n  peat-node man ~/.local/share/man/man1")]
    Man {
        /// Directory for the pages. It is created if it does not exist
        folder: PathBuf,
    },
    /// Create a data directory from a backup, or with --documents put its documents back into a running node
    #[command(after_help = "Examples:\n  peat-node restore all.peat --key-file backup.key --data-dir ./new\n  \
                            peat-node restore all.peat --key-file backup.key --documents --collection ferries")]
    Restore(RestoreArgs),
}

/// Arguments of `peat-node dev`.
#[derive(Debug, Clone, Copy, Args)]
pub struct DevArgs {
    /// Number of nodes, from 2 to 16
    #[arg(long, value_name = "COUNT", default_value_t = 3, value_parser = clap::value_parser!(u8).range(2..=16))]
    pub nodes: u8,
    /// Serve the APIs on 127.0.0.1, at this port and the following ones [default: on Unix sockets]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    pub first_port: Option<u16>,
    /// Format of the results
    #[arg(long, short, value_enum, default_value_t = Format::Text)]
    pub output: Format,
}

/// How to reach a running node, and how to print results.
#[derive(Debug, Clone, Args)]
pub struct ClientArgs {
    /// API of the node: `http://HOST:PORT`, `https://HOST:PORT` or `unix:///PATH` [default: http://127.0.0.1:50051]
    #[arg(long, value_name = "URL", env = "PEAT_NODE_API", hide_env_values = true)]
    pub api: Option<String>,
    /// CA certificates of the node's API, PEM; required for `https://`
    #[arg(long, value_name = "FILE", env = "PEAT_NODE_API_CA", hide_env_values = true)]
    pub api_ca: Option<String>,
    /// Certificate chain to present to the node, PEM, if it asks for one
    #[arg(long, value_name = "FILE", env = "PEAT_NODE_API_CERT", hide_env_values = true)]
    pub api_cert: Option<String>,
    /// Private key of --api-cert, PEM
    #[arg(long, value_name = "FILE", env = "PEAT_NODE_API_KEY", hide_env_values = true)]
    pub api_key: Option<String>,
    /// File of tokens, one on each line. The command sends the first one to the node
    #[arg(long, value_name = "FILE", env = "PEAT_NODE_API_TOKEN_FILE", hide_env_values = true)]
    pub api_token_file: Option<String>,
    /// Format of results: `text` for people, `json` for scripts
    #[arg(short, long, value_name = "FORMAT", default_value = "text")]
    pub output: Format,
    /// Seconds to wait for an answer. A stream must begin within that time, but may last longer
    #[arg(long, value_name = "SECONDS", default_value_t = 10, value_parser = peat_cli::value::seconds)]
    pub timeout: u64,
}

impl NodeSelection for ClientArgs {
    const PROGRAM: Program = Program::Node;
}

/// Arguments of `peat-node import`.
#[derive(Debug, Clone, Args)]
pub struct ImportArgs {
    /// File to import; `-` reads standard input
    #[arg(default_value = "-")]
    pub file: String,
    /// Leave existing documents as they are, instead of replacing them
    #[arg(long)]
    pub keep_existing: bool,
    /// Skip the documents that a node with `--hold` does not hold, instead of failing
    #[arg(long)]
    pub only_held: bool,
    /// Collection to import into. Required unless the file is a Peat export
    #[arg(long, short, value_name = "NAME")]
    pub collection: Option<String>,
    /// Field or column with the id of each document; `/properties/code` is a nested field. If the flag is repeated, the
    /// values are joined by colons [default: `_id`, or else `id`]
    #[arg(long, value_name = "FIELD", requires = "collection")]
    pub id_field: Vec<String>,
    /// Number the documents from 00000001, and use these numbers as ids. A second numbered import into the collection
    /// overwrites them
    #[arg(long, requires = "collection", conflicts_with = "id_field")]
    pub numbered: bool,
    /// JSON: field of the outer object that has the list of documents
    #[arg(long, value_name = "FIELD", requires = "collection")]
    pub list_field: Option<String>,
    /// JSON: the documents are the members of an object, and their names are the ids, as in a Firebase export. With
    /// --list-field, the members are taken from the object in that field
    #[arg(long, requires = "collection", conflicts_with_all = ["id_field", "numbered"])]
    pub keyed: bool,
    /// CSV: keep this column as text, even if it has only numbers or booleans. Repeat the flag for several
    #[arg(long, value_name = "COLUMN", requires = "collection")]
    pub text: Vec<String>,
    /// CSV: number of the line that names the columns. Lines above it are skipped [default: the first line that is not
    /// a title]
    #[arg(long, value_name = "NUMBER", requires = "collection")]
    pub header_line: Option<u64>,
    /// CSV: character between cells, or `tab` [default: detected among comma, semicolon, tab and bar]
    #[arg(long, value_name = "CHARACTER", requires = "collection", value_parser = delimiter)]
    pub delimiter: Option<u8>,
    /// Encoding of a file without a byte order mark, such as `windows-1251` or `shift_jis` [default: UTF-8, UTF-16 or
    /// Windows-1252]
    #[arg(long, value_name = "NAME", requires = "collection")]
    pub encoding: Option<String>,
    #[command(flatten)]
    pub api: ClientArgs,
}

fn delimiter(text: &str) -> Result<u8, &'static str> {
    match text.as_bytes() {
        b"tab" | b"\\t" => Ok(b'\t'),
        [byte] if !b"\" \r\n".contains(byte) => Ok(*byte),
        _ => Err("write `tab`, or one ASCII character other than a quote or a space"),
    }
}

/// Arguments of `peat-node init`.
#[derive(Debug, Clone, Args)]
pub struct InitArgs {
    /// File with the invitation that `kubectl peat invite` prints; `-` reads standard input
    pub invitation: Option<String>,
    /// The last part of this site's name, if the invitation is from `kubectl peat invite --count` [default: the host
    /// name and random digits]
    #[arg(long, value_name = "NAME", requires = "invitation")]
    pub name: Option<String>,
    /// File with the key of an existing mesh that has no hub [default: create a new key]
    #[arg(long, value_name = "FILE", conflicts_with = "invitation")]
    pub shared_key_file: Option<String>,
    /// Hold only these documents, such as `*:aurora,*:all` on the machine aurora of a fleet [default: everything]
    #[arg(long, value_name = "PART", conflicts_with = "invitation")]
    pub hold: Option<String>,
    /// Stay connected to this node on another network: `ID@HOST:PORT`. `peat-node id` prints the ID. Repeat the flag
    /// for several peers. They replace those of an earlier `init`
    #[arg(long, value_name = "PEER", value_delimiter = ',', conflicts_with = "invitation")]
    pub peer: Vec<String>,
    /// Put configuration, data and socket into this directory. Other subcommands then need --config
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
}

/// Arguments of `peat-node reset`.
#[derive(Debug, Clone, Args)]
pub struct ResetArgs {
    pub what: Resettable,
    /// For `site`: the node's `--join-file`. It is renamed if it is an invitation of the old hub
    #[arg(long, value_name = "FILE", env = "PEAT_NODE_JOIN_FILE", hide_env_values = true)]
    pub join_file: Option<String>,
    #[command(flatten)]
    pub folders: KeyArgs,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Resettable {
    /// Delete the node's key and name, so that each copy of its disk becomes a separate node
    Identity,
    /// Leave the hub, so that the node can join another one
    Site,
    /// Mark the initial sync as done. Use this if no peer with all documents will ever connect
    FirstSync,
    /// Make the node accept the machine's clock, after you have corrected that clock
    Clock,
    /// Delete the damaged stores that the node has quarantined. Run `salvage` first. The node may keep running
    Quarantine,
}

/// Arguments of `peat-node backup`.
#[derive(Debug, Clone, Args)]
pub struct BackupArgs {
    /// File to write. An existing one is replaced when the backup is complete. With --complete, `-` is standard output
    pub file: PathBuf,
    /// Also include the content of files, and the node's key. Run it where the node runs, with its --data-dir
    #[arg(long)]
    pub complete: bool,
    /// Encrypt a complete backup with the first key in this file: 32 bytes in base64
    #[arg(long, value_name = "FILE", requires = "complete")]
    pub key_file: Option<PathBuf>,
    /// With `-`: exit only when standard input ends. Kubernetes may drop the last output of a process that has exited
    #[arg(long, requires = "complete")]
    pub linger: bool,
    /// The directories and the key of the node.
    #[command(flatten)]
    pub node: DataArgs,
    /// The node.
    #[command(flatten)]
    pub api: ClientArgs,
}

/// Where a node has its data, and what that is encrypted with.
#[derive(Debug, Clone, Args)]
pub struct DataArgs {
    /// Data directory of the node [default: /data/peat-node]
    #[arg(long, value_name = "DIR", env = "PEAT_NODE_DATA_DIR", hide_env_values = true)]
    pub data_dir: Option<String>,
    /// Directory of the node's key [default: the data directory]
    #[arg(long, value_name = "DIR", env = "PEAT_NODE_KEY_DIR", hide_env_values = true)]
    pub key_dir: Option<String>,
    /// The node's `--store-key-file`, if its store is encrypted
    #[arg(long, value_name = "FILE", env = "PEAT_NODE_STORE_KEY_FILE", hide_env_values = true)]
    pub store_key_file: Option<String>,
}

/// Arguments of `peat-node restore`.
#[derive(Debug, Clone, Args)]
pub struct RestoreArgs {
    /// File of `peat-node backup` or `kubectl peat backup`; `-` reads standard input
    pub file: PathBuf,
    /// File with the key that the backup is encrypted with
    #[arg(long, value_name = "FILE")]
    pub key_file: Option<PathBuf>,
    /// List the documents of the backup that a running node lacks, or has with other content. Documents that were
    /// created after the backup are not touched
    #[arg(long)]
    pub documents: bool,
    /// Write the documents that --documents lists. They are new edits, and sync to all nodes
    #[arg(long, requires = "documents")]
    pub apply: bool,
    /// Restore only this collection. Can be repeated [default: all but `commands` and `desired`]
    #[arg(long, value_name = "NAME", requires = "documents")]
    pub collection: Vec<String>,
    /// Restore only missing documents, and leave existing ones as they are
    #[arg(long, requires = "documents")]
    pub keep_existing: bool,
    /// For --documents: the node's `--encryption-key`
    #[arg(long, value_name = "BASE64", env = "PEAT_NODE_ENCRYPTION_KEY", hide_env_values = true)]
    pub encryption_key: Option<Secret>,
    /// For --documents: the node's `--encryption-key-file`
    #[arg(long, value_name = "FILE", env = "PEAT_NODE_ENCRYPTION_KEY_FILE", hide_env_values = true)]
    pub encryption_key_file: Option<String>,
    /// The directories to fill, which must be empty.
    #[command(flatten)]
    pub node: DataArgs,
    /// The running node.
    #[command(flatten)]
    pub api: ClientArgs,
}

/// Arguments of `peat-node salvage`.
#[derive(Debug, Clone, Args)]
pub struct SalvageArgs {
    /// Directory of the store [default: /data/peat-node]
    #[arg(long, value_name = "DIR", env = "PEAT_NODE_DATA_DIR", hide_env_values = true)]
    pub data_dir: Option<String>,
    /// The node's `--store-key-file`, if the store is encrypted
    #[arg(long, value_name = "FILE", env = "PEAT_NODE_STORE_KEY_FILE", hide_env_values = true)]
    pub store_key_file: Option<String>,
    /// The node's `--encryption-key-file`. Without it, encrypted documents are printed as ciphertext
    #[arg(long, value_name = "FILE", env = "PEAT_NODE_ENCRYPTION_KEY_FILE", hide_env_values = true)]
    pub encryption_key_file: Option<String>,
    /// Also print documents with a wrong checksum that are still valid JSON. Check them before use
    #[arg(long)]
    pub damaged: bool,
}

/// Format of results.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    /// For people
    Text,
    /// One JSON value on each line
    Json,
}

/// A collection, and how to reach its node.
#[derive(Debug, Clone, Args)]
pub struct CollectionArgs {
    /// Name of the collection
    pub collection: String,
    #[command(flatten)]
    pub api: ClientArgs,
}

/// Where the node's key is.
#[derive(Debug, Clone, Args)]
pub struct KeyArgs {
    /// Directory of the node's data [default: /data/peat-node]
    #[arg(long, value_name = "DIR", env = "PEAT_NODE_DATA_DIR", hide_env_values = true)]
    pub data_dir: Option<String>,
    /// Directory of the node's key, if it is not the data directory [default: the data directory]
    #[arg(long, value_name = "DIR", env = "PEAT_NODE_KEY_DIR", hide_env_values = true)]
    pub key_dir: Option<String>,
}

fn positive_seconds(text: &str) -> Result<u64, &'static str> {
    peat_cli::value::seconds(text).and_then(|seconds| if seconds > 0 { Ok(seconds) } else { Err("it must not be 0") })
}
