//! `peat-node file`.

mod get;
mod progress;
mod put;

use super::link::size;
use super::output::Printer;
use super::{CommandError, connect};
use crate::cli::{ClientArgs, FileCommand, Format};
use peat_cli::output::{printable, table_with_gap};
use peat_client::CallError;
use peat_client::files::{FileInfo, check_name};
use serde_json::json;
use std::io::{self, Write as _};

pub(super) async fn run(command: FileCommand<ClientArgs>) -> Result<(), CommandError> {
    match command {
        FileCommand::Put { args, api } => put::run(&args, &api).await,
        FileCommand::Get { name, destination, wait, api } => get::run(&name, &destination, wait, &api).await,
        FileCommand::List { prefix, api } => list(prefix.as_deref().unwrap_or_default(), &api).await,
        FileCommand::Delete { names, api } => {
            let client = connect(&api)?;
            for name in &names {
                client.delete_file(checked(name)?).await.map_err(about(name))?;
                Printer::new(api.output).line(&format!("deleted {name}"), || json!({ "name": name }))?;
            }
            Ok(())
        }
    }
}

async fn list(prefix: &str, api: &ClientArgs) -> Result<(), CommandError> {
    let files = connect(api)?.list_files(prefix).await?;
    if matches!(api.output, Format::Json) {
        return files.iter().try_for_each(|file| Printer::new(api.output).line("", || json!(file)));
    }
    let rows: Vec<_> = files.iter().map(|file| [printable(&file.name), size(file.size), state(file)]).collect();
    Ok(io::stdout().write_all(table_with_gap(["NAME", "SIZE", "STATE"], &rows, "  ").as_bytes())?)
}

fn state(file: &FileInfo) -> String {
    match file.bytes_here {
        _ if file.unconfirmed => format!("{}, unconfirmed", file.state),
        here if here > 0 && file.state != "here" => format!("{}, {} %", file.state, here * 100 / file.size.max(1)),
        _ => file.state.clone(),
    }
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
