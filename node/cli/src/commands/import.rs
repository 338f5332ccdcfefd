//! `peat-node import`: documents from an export, or from a file of JSON or CSV.
//!
//! An export is written as it is read. Any other file is checked whole first, so that a refusal leaves nothing behind.

mod column;
mod csv;
mod drawn;
mod dumps;
mod input;
mod json;
mod plan;
mod record;
mod table;

use super::CommandError;
use super::output::{Printer, Progress, note, plural};
use crate::ImportArgs;
use peat_cli::output::printable;
use peat_client::Client;
use peat_client::lines::{self, ImportError, Outcome};
use plan::Plan;
use serde_json::json;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read, Write as _};

/// Most failures that are printed of a file that is no export. Further ones are only counted.
const SHOWN_FAILURES: u64 = 20;

/// In the node's refusal of a document outside of its part.
const NOT_HELD: &str = "this node does not hold";

pub(super) async fn run(args: ImportArgs) -> Result<(), CommandError> {
    args.collection.iter().try_for_each(|name| super::check_collection(name))?;
    let client = super::connect(&args.api)?;
    let from = if args.file == "-" { "standard input".to_owned() } else { args.file.clone() };
    let file = (args.file != "-").then(|| File::open(&args.file)).transpose();
    let file = file.map_err(|source| CommandError::Read { from: from.clone(), source })?;
    let mut counts = Counts::new(args.only_held);
    if !args.keep_existing
        && let Some(name) = args.collection.as_ref()
        && super::first_page(&client, name).await.is_ok_and(|page| !page.documents.is_empty())
    {
        note(&format!("`{name}` has documents: those whose id is in the file are replaced"));
    }
    let result = if let Some(collection) = args.collection.clone() {
        let options = args.clone();
        let plan = tokio::task::spawn_blocking(move || Plan::new(file, &options)).await.map_err(io::Error::other)?;
        let plan = plan.map_err(|source| CommandError::Refused { from: from.clone(), source })?;
        plan.notes.iter().try_for_each(|note| writeln!(io::stderr(), "note: {}", printable(note)))?;
        counts.shown = SHOWN_FAILURES;
        counts.progress.set_total(plan.total);
        let read = move |batches: &mut _| plan.write(&collection, batches).map_err(ImportError::Read);
        lines::import_collections(&client, read, args.keep_existing, |outcome| counts.add(outcome)).await
    } else {
        let input: Box<dyn Read + Send> = match file {
            Some(file) => Box::new(file),
            None => Box::new(io::stdin()),
        };
        let read = |batches: &mut _| lines::read_export(input, batches);
        lines::import_collections(&client, read, args.keep_existing, |outcome| counts.add(outcome)).await
    };
    let collections = result.map_err(|error| CommandError::of_import(error, from))?;
    counts.progress.clear();
    note_expiries(&client, &collections).await;
    counts.finish(&args)
}

/// Names those of `collections` whose documents expire. The import is done, so a call that fails here changes nothing.
async fn note_expiries(client: &Client, collections: &BTreeSet<String>) {
    let call = client.sidecar.list_collection_configs_with_options(Default::default(), client.deadline());
    let Ok(answer) = client.call(call).await else { return };
    for settings in answer.into_owned().effective.iter().filter(|it| collections.contains(&it.collection)) {
        if let Some(seconds) = settings.expires_after_secs {
            let name = &settings.collection;
            note(&format!(
                "the documents of `{name}` expire after {seconds} s: `peat-node collection set {name} --expire-after \
                 never` keeps them"
            ));
        }
    }
}

/// The outcomes so far.
struct Counts {
    imported: u64,
    kept: u64,
    expired: u64,
    failed: u64,
    /// Documents that the node does not hold, and whether they are no failures.
    not_held: u64,
    only_held: bool,
    /// Most failures that are printed.
    shown: u64,
    progress: Progress,
}

impl Counts {
    fn new(only_held: bool) -> Self {
        let progress = Progress::new("imported");
        Self { imported: 0, kept: 0, expired: 0, failed: 0, not_held: 0, only_held, shown: u64::MAX, progress }
    }

    fn add(&mut self, outcome: Outcome<'_>) -> io::Result<()> {
        match outcome {
            Outcome::Imported => {
                self.imported += 1;
                self.progress.add(1);
            }
            Outcome::Kept => self.kept += 1,
            Outcome::Failed { reason: lines::EXPIRED, .. } => self.expired += 1,
            Outcome::Failed { line, reason } if reason.contains(NOT_HELD) => {
                self.not_held += 1;
                if self.not_held == 1 && !self.only_held {
                    self.progress.clear();
                    writeln!(io::stderr(), "line {line}: {}", printable(reason))?;
                }
            }
            Outcome::Failed { line, reason } => {
                self.failed += 1;
                if self.failed <= self.shown {
                    self.progress.clear();
                    writeln!(io::stderr(), "line {line}: {}", printable(reason))?;
                }
            }
        }
        Ok(())
    }

    fn finish(self, args: &ImportArgs) -> Result<(), CommandError> {
        let Self { imported, kept, expired, mut failed, not_held, only_held, shown, progress } = self;
        progress.finish();
        if failed > shown {
            writeln!(io::stderr(), "and {} more", failed - shown)?;
        }
        if not_held > 0 && !only_held {
            failed += not_held;
            let documents = plural(not_held, "document", "documents");
            writeln!(io::stderr(), "the node does not hold {documents} of the file: --only-held skips such documents")?;
        }
        let mut text = format!("imported {}, ", plural(imported, "document", "documents"));
        let mut json = json!({"imported": imported});
        if args.keep_existing {
            text += &format!("{}, ", plural(kept, "was there", "were there"));
            json["kept"] = json!(kept);
        }
        if expired > 0 {
            text += &format!("{expired} expired since the export, ");
            json["expired"] = json!(expired);
        }
        if only_held {
            text += &format!("{not_held} not held, ");
            json["notHeld"] = json!(not_held);
        }
        text += &format!("{failed} failed");
        json["failed"] = json!(failed);
        Printer::new(args.api.output).line(&text, || json)?;
        if failed > 0 { Err(CommandError::Import { lines: failed }) } else { Ok(()) }
    }
}
