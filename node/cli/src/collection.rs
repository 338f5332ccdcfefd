//! The arguments of `peat-node collection`.
#![allow(missing_docs, reason = "the help texts say it")]

use crate::{ClientArgs, CollectionArgs};
use clap::{ArgGroup, Args, Subcommand, ValueEnum};

/// `peat-node collection`.
#[derive(Debug, Subcommand)]
pub enum CollectionCommand {
    /// Print the settings that are in force in a collection
    #[command(after_help = "Example:\n  peat-node collection get ledger")]
    Get(CollectionArgs),
    /// Change settings of a collection for the whole mesh, and keep the others
    #[command(after_help = "Examples:\n  peat-node collection set alarms --priority urgent\n  \
                            peat-node collection set readings --expire-after 30d\n  \
                            peat-node collection set stock --rule count=counter\n  \
                            peat-node collection set orders --rule /items=keyed:/sku\n  \
                            peat-node collection set tasks --index state,due")]
    Set(SetArgs),
}

/// Arguments of `peat-node collection set`.
#[derive(Debug, Clone, Args)]
#[command(group(ArgGroup::new("setting").required(true).multiple(true)))]
pub struct SetArgs {
    /// Name of the collection
    pub collection: String,
    /// Which documents the node sends first when several collections wait for a link
    #[arg(long, group = "setting")]
    pub priority: Option<Priority>,
    /// Delete each document this long after its last write, such as `30d`, or `never`. This also applies to existing
    /// documents
    #[arg(long, value_name = "TIME", group = "setting", value_parser = lifetime)]
    pub expire_after: Option<Lifetime>,
    /// Whether documents can be deleted. They can always be changed
    #[arg(long, value_name = "BOOL", group = "setting", value_parser = peat_cli::value::boolean)]
    pub allow_delete: Option<bool>,
    /// How concurrent writes of the field PATH merge. RULE is `counter`, `set`, `whole`, `keyed:KEY` or `none`. KEY is
    /// the field that identifies an element of a list. Can be repeated
    #[arg(long, value_name = "PATH=RULE", group = "setting", value_parser = rule)]
    pub rule: Vec<(String, Rule)>,
    /// Add an index on one to four fields, such as `state,due`. Begin with the fields that queries compare with `=`,
    /// `in` or `contains`. End with the field that they sort by, or limit to a range. Can be repeated
    #[arg(long, value_name = "FIELDS", group = "setting")]
    pub index: Vec<String>,
    /// Remove the index on these fields. Can be repeated
    #[arg(long, value_name = "FIELDS", group = "setting")]
    pub drop_index: Vec<String>,
    /// Confirm a shorter --expire-after for a collection that already has documents
    #[arg(long, requires = "expire_after")]
    pub yes: bool,
    /// How long existing documents are kept after you shorten --expire-after, so that you can undo the change. With 0
    /// they may expire at once [default: 1d]
    #[arg(long, value_name = "TIME", requires = "expire_after", value_parser = peat_cli::value::seconds)]
    pub undo_time: Option<u64>,
    #[command(flatten)]
    pub api: ClientArgs,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Priority {
    Urgent,
    High,
    Normal,
    Bulk,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Rule {
    Counter,
    Set,
    Whole,
    /// With the field of the key.
    Keyed(String),
    None,
}

/// Seconds. None: for ever.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lifetime(pub Option<u64>);

fn lifetime(text: &str) -> Result<Lifetime, &'static str> {
    let has_unit = text.ends_with(char::is_alphabetic);
    match peat_cli::value::seconds(text) {
        _ if text == "never" => Ok(Lifetime(None)),
        Ok(seconds) if seconds > 0 && has_unit => Ok(Lifetime(Some(seconds))),
        _ => Err("write a time with its unit, such as `90s`, `12h` or `30d`, or `never`"),
    }
}

fn rule(text: &str) -> Result<(String, Rule), &'static str> {
    const KEYED: &str = "=keyed:";
    const FORM: &str = "write a path, `=`, and `counter`, `set`, `whole`, `keyed:KEY` or `none`, as in /count=counter";
    const KEYED_FORM: &str = "name the field that identifies an element, as in /items=keyed:/sku";
    if let Some(at) = text.to_ascii_lowercase().find(KEYED) {
        let key = &text[at + KEYED.len()..];
        if key.is_empty() {
            return Err(KEYED_FORM);
        }
        peat_doc::condition::check_field(key)?;
        return Ok((text[..at].to_owned(), Rule::Keyed(key.to_owned())));
    }
    let (path, name) = text.rsplit_once('=').ok_or(FORM)?;
    let rule = match name.to_ascii_lowercase().as_str() {
        "counter" => Rule::Counter,
        "set" => Rule::Set,
        "whole" => Rule::Whole,
        "none" => Rule::None,
        "keyed" => return Err(KEYED_FORM),
        _ => return Err(FORM),
    };
    Ok((path.to_owned(), rule))
}
