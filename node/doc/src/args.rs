//! The arguments of `doc`, with their help.
#![allow(missing_docs, reason = "the help texts say it")]

use crate::element::Element;
use crate::output::Program;
use clap::{Args, Subcommand};
use peat_cli::hidden;

/// The flags by which a program chooses a node.
pub trait NodeSelection: Args {
    /// That program, for the examples in the help.
    const PROGRAM: Program;
}

const CONDITIONS: &str = "\
Conditions (in single quotes, because shells use < and >):
  state=open          equal. 7 finds the number and the text, \"7\" only the text
  state!=open         not equal, or without the field
  price<10            also <=, > and >=. Compares two numbers, texts or times
  deck in 1,2,upper   equal to one of these
  tags contains red   a list or a set with this element
  note exists         has the field; the opposite is `note missing`
  position.lat>59     a nested field; crew.0.name is in the first element of a list
  lines.*.part=oil    in any element of a list, or any member of an object
  /Sepal.Length>5     a field with a dot in its name, as a JSON Pointer";

/// The end of a help text. `lines`: what follows `doc` in each example.
fn examples<Node: NodeSelection>(lines: &[&str]) -> String {
    let mut text = if lines.len() == 1 { "Example:" } else { "Examples:" }.to_owned();
    for line in lines {
        text += &format!("\n  {} doc {line}", Node::PROGRAM.name());
    }
    text
}

fn list_help<Node: NodeSelection>() -> String {
    let lines = [
        "list tasks --where state=open --where 'due<2026-06-01' --documents",
        "list stock --order-by price --descending --limit 10",
    ];
    format!("{CONDITIONS}\n\n{}", examples::<Node>(&lines))
}

/// The subcommands of `doc`.
#[derive(Debug, Subcommand)]
pub enum DocCommand<Node: NodeSelection> {
    /// Set fields of a document, and leave the others as they are. Creates the document if there is none
    ///
    /// Fields that are `null` are removed (a merge patch, RFC 7396). What other nodes write to other fields meanwhile
    /// stays. The document is on the node's disk when the command returns.
    #[command(after_help = examples::<Node>(&[
        "merge ferries aurora '{\"lat\":59.9}'",
        "merge orders 42 --element items=rope '{\"count\":3}'",
    ]))]
    Merge {
        #[command(flatten)]
        args: PutArgs,
        /// Write only the values that differ on this node. Otherwise each named field beats earlier writes of other nodes
        #[arg(long)]
        only_changes: bool,
        /// Set the fields of the element with this key in a keyed list, and fail if there is none. The key 17 is an
        /// integer; for the string, write 'items="17"'
        #[arg(long, value_name = "LIST=KEY", value_parser = Element::parse)]
        element: Option<Element>,
        #[command(flatten)]
        node: Node,
    },
    /// Replace a whole document, or create it. To change some fields, use `merge`
    ///
    /// Fields that the new document does not have are removed, also those that others have written since you read it.
    /// The document is on the node's disk when the command returns.
    #[command(after_help = examples::<Node>(&["put ferries aurora '{\"name\":\"Aurora\",\"lat\":59.9}'"]))]
    Put {
        #[command(flatten)]
        args: PutArgs,
        #[command(flatten)]
        node: Node,
    },
    /// Print a document. Exit code 1 if there is none
    #[command(after_help = examples::<Node>(&["get ferries aurora"]))]
    Get {
        #[command(flatten)]
        args: DocumentArgs,
        #[command(flatten)]
        node: Node,
    },
    /// Print the ids of the documents in a collection: all in ascending order, or those that the flags select
    #[command(after_help = list_help::<Node>())]
    List {
        #[command(flatten)]
        args: ListArgs,
        #[command(flatten)]
        node: Node,
    },
    /// Count the documents of a collection that meet conditions, and add up their fields
    ///
    /// Each line has the value of `--group-by` if that is given, the count, and the sums.
    #[command(after_help = examples::<Node>(&["count orders --where state=open --sum 'lines.*.price' --group-by ship"]))]
    Count {
        #[command(flatten)]
        args: CountArgs,
        #[command(flatten)]
        node: Node,
    },
    /// Print the documents that were written or deleted on this node, and that no peer has confirmed
    Unsent {
        #[command(flatten)]
        args: UnsentArgs,
        #[command(flatten)]
        node: Node,
    },
    /// Print, export or discard the writes of this site that its hub refuses
    ///
    /// They stay in the site until it gets the right to write them, and keep it from draining. Discarding one deletes
    /// nothing at the hub: the site shows the hub's version again, if it may read that.
    #[command(after_help = examples::<Node>(&["refused", "refused charts --export > charts.jsonl", "refused charts --discard"]))]
    Refused {
        #[command(flatten)]
        args: RefusedArgs,
        #[command(flatten)]
        node: Node,
    },
    /// Print the number of documents in a collection, a hash that nodes with the same documents share, and its policy
    ///
    /// `mergeKind`: with `full`, concurrent writes merge field by field; with `latest`, the later one replaces the
    /// whole document. `deletionPolicy` is the policy in force; with `expiresAfterSecs`, documents expire.
    Digest {
        /// Name of the collection
        collection: String,
        #[command(flatten)]
        node: Node,
    },
    /// Delete a document on all nodes, or one element of a keyed list. Succeeds if there is none
    #[command(after_help = examples::<Node>(&["delete ferries aurora", "delete orders 42 --element items=rope"]))]
    Delete {
        #[command(flatten)]
        args: DocumentArgs,
        /// Remove only the element with this key from a keyed list, as for `doc merge`. The document keeps its expiry
        #[arg(long, value_name = "LIST=KEY", value_parser = Element::parse)]
        element: Option<Element>,
        #[command(flatten)]
        node: Node,
    },
    /// Print the stored documents, then every change until the command is interrupted
    #[command(after_help = examples::<Node>(&["watch --collection ferries --where harbour=Oslo"]))]
    Watch {
        #[command(flatten)]
        args: WatchArgs,
        #[command(flatten)]
        node: Node,
    },
}

/// Arguments of `doc list`.
#[derive(Debug, Clone, Args)]
pub struct ListArgs {
    /// Name of the collection
    pub collection: String,
    /// Only documents that meet this condition, such as `state=open`. If the flag is repeated, all must hold
    #[arg(long = "where", value_name = "CONDITION")]
    pub conditions: Vec<String>,
    /// Only documents whose id begins with this text. No others are read
    #[arg(long, value_name = "TEXT")]
    pub prefix: Option<String>,
    /// Sort by this field instead of the id. Documents without it come last
    #[arg(long, value_name = "FIELD")]
    pub order_by: Option<String>,
    /// Sort texts as if they were in lower case
    #[arg(long, requires = "order_by")]
    pub ignore_case: bool,
    /// Only documents in which a write has lost against a concurrent one
    #[arg(long)]
    pub conflicts: bool,
    /// Reverse the order
    #[arg(long)]
    pub descending: bool,
    /// Print at most so many documents
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    pub limit: Option<u64>,
    /// Print each document after its id
    #[arg(long)]
    pub documents: bool,
    /// Report how many documents the node has read, and by which index
    #[arg(long)]
    pub explain: bool,
}

/// Arguments of `doc count`.
#[derive(Debug, Clone, Args)]
pub struct CountArgs {
    /// Name of the collection
    pub collection: String,
    /// Only documents that meet this condition, as for `doc list`. If the flag is repeated, all must hold
    #[arg(long = "where", value_name = "CONDITION")]
    pub conditions: Vec<String>,
    /// Only documents whose id begins with this text. No others are read
    #[arg(long, value_name = "TEXT")]
    pub prefix: Option<String>,
    /// Add up the numbers in this field. Can be repeated
    #[arg(long, value_name = "FIELD")]
    pub sum: Vec<String>,
    /// Print a line for each value of this field, and `-` for documents without it
    #[arg(long, value_name = "FIELD")]
    pub group_by: Option<String>,
}

/// Arguments of `doc unsent`.
#[derive(Debug, Clone, Args)]
pub struct UnsentArgs {
    /// Name of a collection [default: all]
    pub collection: Option<String>,
    /// Print the writes of this site that its hub has not confirmed instead
    #[arg(long)]
    pub not_at_hub: bool,
}

/// Arguments of `doc refused`.
#[derive(Debug, Clone, Args)]
pub struct RefusedArgs {
    /// Name of a collection. Files are in `peat.files` [default: all, except with --discard]
    pub collection: Option<String>,
    /// Id of one document in it [default: all]
    pub id: Option<String>,
    /// Print the documents, as lines that `peat-node import` reads. To save a file, use `peat-node file get`
    #[arg(long)]
    pub export: bool,
    /// Remove the writes from all connected nodes of the site. You cannot undo this
    #[arg(long, requires = "collection")]
    pub discard: bool,
}

/// Arguments of `doc merge` and `doc put`.
#[derive(Debug, Clone, Args)]
pub struct PutArgs {
    /// Collection of the document
    pub collection: String,
    /// Id of the document
    pub id: String,
    /// A JSON object; `-` reads standard input, `@FILE` a file
    pub json: String,
    /// Wait until this many peers, or the peer with this endpoint id, have stored the document. Separate several by
    /// commas, or repeat the flag. Exit code 1 if that takes longer than `--timeout`, although the document is written.
    /// With `volume`, as in `--stored-by volume` or `--stored-by 2,volume`, pods without a volume do not count
    #[arg(long, value_name = "COUNT|ID")]
    pub stored_by: Vec<String>,
    /// Seconds after which the document expires on every node, unless it is written again. 0: as the collection's
    /// policy says
    #[arg(long, value_name = "SECONDS", default_value_t = 0, value_parser = peat_cli::value::seconds)]
    pub ttl: u64,
    /// Keep the time at which an earlier `--ttl` lets the document expire
    #[arg(long)]
    pub keep_ttl: bool,
    /// Fail unless this node has the document
    #[arg(long)]
    pub if_exists: bool,
}

/// A document.
#[derive(Debug, Clone, Args)]
pub struct DocumentArgs {
    /// Collection of the document
    pub collection: String,
    /// Id of the document
    pub id: String,
}

/// Arguments of `doc watch`.
#[derive(Debug, Clone, Args)]
pub struct WatchArgs {
    /// Watch only this collection. Separate several by commas, or repeat the flag
    #[arg(long, short, value_name = "NAME")]
    pub collection: Vec<String>,
    /// Print only documents with this value in a top-level field, JSON or plain text. If the flag is repeated, all
    /// must match. A printed document that stops matching is reported as `unmatched`
    #[arg(long, value_name = "FIELD=VALUE")]
    pub query_eq: Vec<String>,
    /// Only documents that meet this condition, as for `doc list`. If the flag is repeated, all must hold
    #[arg(long = "where", value_name = "CONDITION")]
    pub conditions: Vec<String>,
    /// The same as --collection
    #[arg(hide = true, help_heading = hidden::WATCH_DOCUMENTS)]
    pub collections: Vec<String>,
}
