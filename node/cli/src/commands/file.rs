//! `peat-node file`.

mod get;
pub(super) mod image;
mod progress;
mod put;

use super::output::{Printer, plural};
use super::{CommandError, connect};
use crate::{ClientArgs, FileCommand, Format};
use connectrpc::ErrorCode;
use peat_cli::output::{printable, size, table_with_gap};
use peat_client::files::{FileInfo, check_name};
use peat_client::{CallError, Client};
use serde_json::json;
use std::io::{self, Write as _};

pub(super) async fn run(command: FileCommand<ClientArgs>) -> Result<(), CommandError> {
    match command {
        FileCommand::Put { args, api } => put::run(&args, &api).await,
        FileCommand::Get { name, destination, wait, allow_stale, api } => {
            get::run(&name, &destination, wait, allow_stale, &api).await
        }
        FileCommand::List { prefix, api } => list(prefix.as_deref().unwrap_or_default(), &api).await,
        FileCommand::Delete { names, api } => delete(&names, &api).await,
    }
}

/// The files of a folder that have failed. The command goes on with the others.
struct Failures {
    is_one_of_many: bool,
    count: u64,
}

/// Whether the next file would fail in the same way: the node does not answer, or refuses the caller.
fn affects_all_files(error: &CommandError) -> bool {
    matches!(error, CommandError::Call(CallError { code: ErrorCode::Unavailable | ErrorCode::Unauthenticated, .. }))
}

impl Failures {
    const fn new(is_one_of_many: bool) -> Self {
        Self { is_one_of_many, count: 0 }
    }

    /// Prints and counts an error of one file. Passes on errors that the next file would have too.
    fn check<T>(&mut self, result: Result<T, CommandError>) -> Result<Option<T>, CommandError> {
        match result {
            Err(error) if self.is_one_of_many && !affects_all_files(&error) => {
                peat_cli::output::print_error("peat-node", &error);
                self.count += 1;
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    /// `action`: such as "written".
    fn finish(self, action: &str) -> Result<(), CommandError> {
        let files = plural(self.count, "file was", "files were");
        if self.count == 0 { Ok(()) } else { Err(CommandError::Failed(format!("{files} not {action}"))) }
    }
}

/// The files whose names begin with `prefix`, with a note if the mesh may have others.
async fn held(client: &Client, prefix: &str) -> Result<Vec<FileInfo>, CommandError> {
    let page = client.list_held_files(prefix).await?;
    if page.partial {
        super::output::note_missing(client).await;
    }
    super::sync_state::note_first_sync(client).await;
    Ok(page.files)
}

/// The files whose names begin with `prefix`. There must be one.
async fn below(client: &Client, prefix: &str) -> Result<Vec<FileInfo>, CommandError> {
    let files = Some(held(client, prefix).await?).filter(|files| !files.is_empty());
    files.ok_or_else(|| {
        CommandError::Failed(format!("no name begins with `{prefix}`; `peat-node file list` shows them"))
    })
}

async fn delete(names: &[String], api: &ClientArgs) -> Result<(), CommandError> {
    let client = connect(api)?;
    let mut all = Vec::new();
    for name in names {
        if name.ends_with('/') {
            all.extend(below(&client, name).await?.into_iter().map(|file| file.name));
        } else {
            all.push(checked(name)?.to_owned());
        }
    }
    let mut failures = Failures::new(all.len() > 1);
    for name in all {
        if failures.check(client.delete_file(&name).await.map_err(about(&name)))?.is_some() {
            Printer::new(api.output).line(&format!("deleted {name}"), || json!({ "name": name }))?;
        }
    }
    failures.finish("deleted")
}

async fn list(prefix: &str, api: &ClientArgs) -> Result<(), CommandError> {
    let files = held(&connect(api)?, prefix).await?;
    if matches!(api.output, Format::Json) {
        return files.iter().try_for_each(|file| Printer::new(api.output).line("", || json!(file)));
    }
    let rows: Vec<_> = files.iter().map(|file| [printable(&file.name), size(file.size), state(file)]).collect();
    Ok(io::stdout().write_all(table_with_gap(["NAME", "SIZE", "STATE"], &rows, "  ").as_bytes())?)
}

fn state(file: &FileInfo) -> String {
    let state = match file.bytes_here {
        _ if file.unconfirmed => format!("{}, unconfirmed", file.state),
        here if here > 0 && file.state != "here" => format!("{}, {} %", file.state, here * 100 / file.size.max(1)),
        _ => file.state.clone(),
    };
    file.previous.iter().fold(state, |state, old| format!("{state}; the previous version is here, {}", size(old.size)))
}

/// Checks a name before the request, whose URL could mean another one.
fn checked(name: &str) -> Result<&str, CommandError> {
    check_name(name)
        .map(|()| name)
        .map_err(|reason| CommandError::Usage(format!("the name `{}` {reason}", printable(name))))
}

/// Adds the name of the file to an error.
fn about(name: &str) -> impl Fn(CallError) -> CommandError {
    move |error| CallError { message: format!("{}: {}", printable(name), error.message), ..error }.into()
}
