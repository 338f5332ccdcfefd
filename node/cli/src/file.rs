//! The arguments of `peat-node file` and `peat-node image`.
#![allow(missing_docs, reason = "the help texts say it")]

use clap::{Args, Subcommand};
use peat_client::files::PutOptions;
use peat_images::Reference;
use std::path::PathBuf;
use std::time::Duration;

/// `Api`: the flags that reach the node.
#[derive(Debug, Subcommand)]
pub enum FileCommand<Api: Args> {
    /// Store a file, or all files of a directory. Other nodes fetch it when they need it
    #[command(
        after_help = "Examples:\n  peat-node file put north.pdf charts/\n  peat-node file put ./photos aurora:photos \
                            --ttl 30d\n  tar -c logs | peat-node file put - aurora:logs.tar --to harbour"
    )]
    Put {
        #[command(flatten)]
        args: FilePutArgs,
        #[command(flatten)]
        api: Api,
    },
    /// Fetch a file from the mesh, and save it. If you stop the command, the node continues to fetch the file
    #[command(after_help = "Examples:\n  peat-node file get charts/north.pdf\n  peat-node file get aurora:photos/ \
                            ./photos\n  peat-node file get aurora:logs.tar - --wait 10m | tar -x")]
    Get {
        /// Name of the file. A name that ends with `/` selects all files below it
        name: String,
        /// File or directory to write, or `-` for standard output. An existing file is replaced when the new one is
        /// complete
        #[arg(value_name = "PATH", default_value = ".")]
        destination: PathBuf,
        /// Give up if the node does not have the file after this time, such as `10m` [default: never]
        #[arg(long, value_name = "TIME", value_parser = peat_cli::value::duration)]
        wait: Option<Duration>,
        /// Save the last complete version if the newest one has not arrived. The command first waits for --wait, if
        /// that is set
        #[arg(long)]
        allow_stale: bool,
        #[command(flatten)]
        api: Api,
    },
    /// List the files of the mesh, and how much of each is on this node
    #[command(after_help = "Example:\n  peat-node file list charts/")]
    List {
        /// List only the names that begin with this prefix
        prefix: Option<String>,
        #[command(flatten)]
        api: Api,
    },
    /// Delete files on all nodes
    #[command(after_help = "Example:\n  peat-node file delete charts/north.pdf")]
    Delete {
        /// Names of the files. A name that ends with `/` selects all files below it
        #[arg(value_name = "NAME", required = true)]
        names: Vec<String>,
        #[command(flatten)]
        api: Api,
    },
}

/// Arguments of `peat-node file put`.
#[derive(Debug, Args)]
pub struct FilePutArgs {
    /// File or directory to read, or `-` for standard input
    pub source: PathBuf,
    /// Name in the mesh. If it ends with `/`, the last part of SOURCE is appended [default: the last part of SOURCE]
    pub name: Option<String>,
    /// Content type with which HTTP serves the file, such as `image/jpeg`
    #[arg(long, value_name = "TYPE")]
    pub content_type: Option<String>,
    #[command(flatten)]
    pub send: SendArgs,
}

/// Where a file goes, and how long it stays.
#[derive(Debug, Args)]
pub struct SendArgs {
    /// Send it to this node without waiting for a read there: a node id, an endpoint id or its first ten digits, or `*`
    /// for all nodes. Separate several by commas, or repeat the flag
    #[arg(long, value_name = "NODE")]
    pub to: Vec<String>,
    /// Nodes fetch files with a higher priority first [default: routine]
    #[arg(long, value_name = "LEVEL", value_parser = ["bulk", "low", "routine", "priority", "critical"])]
    pub priority: Option<String>,
    /// Delete it on all nodes after this time, such as `30d`
    #[arg(long, value_name = "TIME", value_parser = peat_cli::value::seconds)]
    pub ttl: Option<u64>,
}

impl From<&SendArgs> for PutOptions {
    fn from(SendArgs { to, priority, ttl }: &SendArgs) -> Self {
        Self { priority: priority.clone(), targets: to.clone(), ttl_secs: *ttl, ..Self::default() }
    }
}

/// `Api`: the flags that reach the node.
#[derive(Debug, Subcommand)]
pub enum ImageCommand<Api: Args> {
    /// Store the images of `docker save` or of an OCI layout, or a Helm chart. Docker pulls them from any node with
    /// `--registry`
    #[command(after_help = "Example:\n  docker save app:1.2 | peat-node image put - --to aurora\n  docker pull \
                            127.0.0.1:50051/app:1.2    # on aurora")]
    Put {
        /// A tar file (optionally gzipped), a chart from `helm package`, a directory, or `-` for standard input
        archive: PathBuf,
        /// Name in the mesh, such as `app:1.2` [default: those in the archive]
        name: Option<Reference>,
        #[command(flatten)]
        send: SendArgs,
        #[command(flatten)]
        api: Api,
    },
    /// Give an image another name, or change its target nodes, priority and expiry. An existing name keeps its --to and
    /// --priority unless you set new ones; `--to ''` removes all targets
    #[command(after_help = "Examples:\n  peat-node image tag app:1.2 app:stable\n  peat-node image tag app:1.2 --to \
                            aurora    # send an image that was pushed")]
    Tag {
        /// Name with a tag or a digest, or the short digest that `list` shows
        source: Reference,
        /// New name. A name with the digest pins the image, so that `prune` keeps it [default: SOURCE]
        name: Option<Reference>,
        #[command(flatten)]
        send: SendArgs,
        #[command(flatten)]
        api: Api,
    },
    /// List the images of the mesh, who has set them, and how much of each is on this node
    List {
        #[command(flatten)]
        api: Api,
    },
    /// Delete images on all nodes. Layers that other images use are kept
    #[command(after_help = "Example:\n  peat-node image delete app:1.1")]
    Delete {
        /// Names with a tag or a digest, or the short digests that `list` shows
        #[arg(value_name = "NAME", required = true)]
        names: Vec<Reference>,
        #[command(flatten)]
        api: Api,
    },
    /// Delete, on all nodes, the images that have neither a tag nor a pin, and their signatures
    #[command(after_help = "Example:\n  peat-node image prune --dry-run")]
    Prune {
        /// Only print what would be deleted
        #[arg(long)]
        dry_run: bool,
        /// Delete only images that are older than this. This protects a push in progress, which has no tag yet
        #[arg(long, value_name = "TIME", default_value = "1h", value_parser = peat_cli::value::duration)]
        older_than: Duration,
        #[command(flatten)]
        api: Api,
    },
}
