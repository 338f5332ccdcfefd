//! The command `doc`, which `peat-node` and `kubectl peat` both have.
//!
//! A program adds its flags for choosing a node to [`DocCommand`]. It calls [`DocCommand::check`], connects to that node
//! in its own way, and calls [`Request::send`]. It also gives each [`DocError`] its exit code.

mod args;
pub mod collection;
pub mod condition;
mod count;
mod document;
mod element;
mod error;
mod list;
pub mod output;
mod refused;
mod unsent;
mod watch;

pub use args::{
    CountArgs, DocCommand, DocumentArgs, ListArgs, NodeSelection, PutArgs, RefusedArgs, UnsentArgs, WatchArgs,
};
pub use element::Element;
pub use error::DocError;
pub use output::{Output, Program};

use count::Count;
use document::{Write, WriteKind};
use list::Listing;
use peat_client::Client;
use watch::Watch;

/// A command whose arguments are checked, and whose input is read.
#[derive(Debug)]
pub struct Request(Action);

#[derive(Debug)]
enum Action {
    Write(Write),
    Get(DocumentArgs),
    Delete(DocumentArgs),
    RemoveElement(DocumentArgs, Element),
    Digest { collection: String },
    List(Listing),
    Count(Count),
    Unsent(UnsentArgs),
    Refused(RefusedArgs),
    Watch(Watch),
}

impl<Node: NodeSelection> DocCommand<Node> {
    /// Does all that needs no node. Also returns the flags that choose one.
    ///
    /// # Errors
    /// An argument or the document cannot be used.
    pub fn check(self) -> Result<(Request, Node), DocError> {
        let (action, node) = match self {
            Self::Merge { args, only_changes, element, node } => {
                (Action::Write(Write::parse(args, WriteKind::Merge { only_changes, element })?), node)
            }
            Self::Count { args, node } => (Action::Count(Count::parse(args)?), node),
            Self::Unsent { args, node } => {
                args.collection.iter().try_for_each(|name| collection::check_name(name))?;
                (Action::Unsent(args), node)
            }
            Self::Refused { args, node } => {
                args.collection.iter().try_for_each(|name| collection::check_name(name))?;
                (Action::Refused(args), node)
            }
            Self::Put { args, node } => (Action::Write(Write::parse(args, WriteKind::Put)?), node),
            Self::List { args, node } => (Action::List(Listing::parse(args)?), node),
            Self::Watch { args, node } => (Action::Watch(Watch::parse(args)?), node),
            Self::Get { args, node } => {
                collection::check_name(&args.collection)?;
                (Action::Get(args), node)
            }
            Self::Delete { args, element, node } => {
                collection::check_name(&args.collection)?;
                match element {
                    Some(element) => (Action::RemoveElement(args, element), node),
                    None => (Action::Delete(args), node),
                }
            }
            Self::Digest { collection, node } => {
                collection::check_name(&collection)?;
                (Action::Digest { collection }, node)
            }
        };
        Ok((Request(action), node))
    }
}

impl Request {
    /// Makes the calls once, and prints the result. A watch ends only with an error.
    ///
    /// # Errors
    /// [`DocError`]
    pub async fn send(self, client: &Client, output: Output) -> Result<(), DocError> {
        match self.0 {
            Action::Write(write) => write.send(client, output).await,
            Action::Get(args) => document::get(client, output, args).await,
            Action::Delete(args) => document::delete(client, output, args).await,
            Action::RemoveElement(args, element) => document::remove_element(client, output, args, &element).await,
            Action::Digest { collection } => collection::print_digest(client, output, &collection).await,
            Action::List(listing) => listing.print(client, output).await,
            Action::Count(count) => count.print(client, output).await,
            Action::Unsent(args) => unsent::print(client, output, args).await,
            Action::Refused(args) => refused::run(client, output, args).await,
            Action::Watch(watch) => watch.print(client, output).await,
        }
    }
}

/// Refuses `what` on a node of an earlier release, which would ignore the option.
async fn require_present_release(client: &Client, what: &str) -> Result<(), DocError> {
    if client.api_revision().await? == 0 {
        return Err(DocError::Failed(format!("the node is of a release without {what}: upgrade it")));
    }
    Ok(())
}
