//! The subcommands of `peat-node`.
//!
//! A command makes its calls once and reports the result by its exit code; scripts decide about retries.

mod backup;
mod clock;
mod collection;
mod dev;
mod doc;
mod error;
mod export;
mod file;
mod help;
mod import;
mod init;
mod keys;
mod link;
mod metering;
mod output;
mod owner;
mod peers;
mod reset;
mod salvage;
mod status;
mod sync_state;

pub use error::CommandError;

use crate::{ClientArgs, Command, DEFAULT_DATA_DIR, FileCommand, ImageCommand};
use peat_cli::value::{call_timeout, collections};
use peat_client::{Client, Options, OptionsError};
use peat_doc::DocCommand;
use peat_doc::collection::check_name as check_collection;
use peat_files::text::given;
use peat_proto::sidecar::peat::node::v1::{ListRequest, ListResponse};
use std::env;
use std::ffi::OsString;
use std::io::{self, IsTerminal as _};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

/// How long a failed command discards its input. The writer may never close it.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs `migrate-check` with its arguments. It needs the configuration of the whole node, which this crate lacks.
pub type MigrateCheck = fn(Vec<OsString>) -> Result<(), CommandError>;

/// Runs a subcommand to its end, and prints errors on standard error.
pub fn main(command: Command, migrate_check: MigrateCheck) -> ExitCode {
    let has_input = reads_input(&command) && !io::stdin().is_terminal();
    // The connection has a thread of its own, so that it answers pings while the reader of our output is slow.
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let result = match runtime {
        Ok(runtime) => {
            let result = runtime.block_on(until_signal(command, migrate_check));
            // Work that a signal interrupted ends with the process.
            runtime.shutdown_background();
            result
        }
        Err(error) => Err(error.into()),
    };
    let Err(error) = result else { return ExitCode::SUCCESS };
    let code = error.exit_code();
    if code != ExitCode::SUCCESS {
        peat_cli::output::print_error("peat-node", &error);
    }
    if has_input && !matches!(error, CommandError::Interrupted) {
        discard_input();
    }
    code
}

/// Whether the command reads data of any size from standard input.
fn reads_input(command: &Command) -> bool {
    match command {
        Command::Import(args) => args.file == "-",
        Command::Restore(_)
        | Command::Doc(DocCommand::Put { .. } | DocCommand::Merge { .. })
        | Command::File(FileCommand::Put { .. })
        | Command::Image(ImageCommand::Put { .. }) => env::args_os().any(|arg| arg == "-"),
        _ => false,
    }
}

/// `kubectl exec -i` can hang if the command exits while input is still being sent to it.
fn discard_input() {
    let (done, wait) = std::sync::mpsc::channel();
    std::thread::spawn(move || done.send(io::copy(&mut io::stdin(), &mut io::sink()).is_ok()));
    let _ = wait.recv_timeout(DISCARD_TIMEOUT);
}

/// Runs a subcommand until its end or the first SIGTERM or SIGINT. Without a handler, the first process of a container
/// would ignore these signals.
async fn until_signal(command: Command, migrate_check: MigrateCheck) -> Result<(), CommandError> {
    let stop = peat_serve::shutdown::on_signals(peat_serve::shutdown::AbortOn::Interrupt)?.stop;
    // A signal is the usual end of these, and so their success.
    let is_endless = matches!(command, Command::Doc(DocCommand::Watch { .. }) | Command::Dev(_));
    let interrupted = if is_endless { Ok(()) } else { Err(CommandError::Interrupted) };
    stop.run_until_cancelled(run(command, migrate_check)).await.unwrap_or(interrupted)
}

/// Runs a subcommand to its end.
async fn run(command: Command, migrate_check: MigrateCheck) -> Result<(), CommandError> {
    match command {
        Command::Doc(command) => doc::run(command).await,
        Command::Dev(args) => dev::run(args).await,
        Command::Init(args) => blocking(move || init::run(args)).await,
        Command::Reset(args) => reset::run(args),
        Command::Collection(command) => collection::run(command).await,
        Command::File(command) => file::run(command).await,
        Command::Image(command) => file::image::run(command).await,
        Command::Export { collection, api } => export::export(&api, collections(&collection)).await,
        Command::Import(args) => import::run(args).await,
        Command::Drain(args) => status::drain(&args).await,
        Command::FirstSync(args) => sync_state::wait(&args).await,
        Command::RadioSilence { state, time, api } => metering::set_radio_silence(&api, state == "on", time).await,
        Command::LogLevel { level, api } => status::set_log_level(&api, level).await,
        Command::Status(args) => status::status(&args).await,
        Command::Peers(args) => peers::list(&args).await,
        Command::Connect { peer, api } => peers::connect(&api, &peer).await,
        Command::Disconnect { peer, api } => peers::disconnect(&api, &peer).await,
        Command::Backup(args) => backup::backup(args).await,
        Command::Restore(args) => blocking(move || backup::restore(&args)).await,
        Command::Salvage(args) => blocking(move || salvage::salvage(&args)).await,
        Command::Completions { shell } => help::print_completions(shell),
        Command::Man { folder } => help::write_man_pages(&folder),
        Command::MigrateCheck { args } => blocking(move || migrate_check(args)).await,
        Command::Keygen(args) => keys::generate(args),
        Command::Id(args) => keys::print_id(args),
        Command::DeriveId { shared_key, node_id } => keys::derive_id(&shared_key, &node_id),
    }
}

/// Runs work on files on a thread of its own, so that signals are handled meanwhile.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, CommandError> + Send + 'static,
) -> Result<T, CommandError> {
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?
}

/// Creates a temporary file or directory in the usual place, or else in the data directory. In a pod, only that is writable.
fn temporary<T>(create: impl Fn(PathBuf) -> io::Result<T>) -> io::Result<T> {
    let data = data_dir(env::var(peat_names::env::DATA_DIR).ok().as_deref());
    create(env::temp_dir()).or_else(|error| create(data).map_err(|_| error))
}

fn no_temporary_directory(error: io::Error) -> CommandError {
    CommandError::Failed(format!("create a temporary directory: {error}; set TMPDIR to one that you may write"))
}

/// A client for the node that the flags name. It connects at the first call.
fn connect(args: &ClientArgs) -> Result<Client, CommandError> {
    let ClientArgs { api, api_ca, api_cert, api_key, api_token_file, output: _, timeout } = args;
    let client = Client::new(&Options {
        api: api.clone(),
        api_source: source_of("api"),
        ca: api_ca.clone(),
        certificate: api_cert.clone(),
        key: api_key.clone(),
        token_file: api_token_file.clone(),
        timeout: call_timeout(*timeout),
    });
    client.map_err(|OptionsError { flag, reason }| CommandError::Usage(format!("{}: {reason}", source_of(flag))))
}

/// How errors name the place where the value of `flag` was set: the variable, unless the command line has the flag.
fn source_of(flag: &str) -> String {
    let variable = format!("PEAT_NODE_{}", flag.to_uppercase().replace('-', "_"));
    let flag = format!("--{flag}");
    let is_flag = |arg: OsString| arg.to_string_lossy().split('=').next() == Some(flag.as_str());
    if env::var_os(&variable).is_some_and(|value| !value.is_empty()) && !env::args_os().any(is_flag) {
        variable
    } else {
        flag
    }
}

/// A page with at most one document, which shows whether a collection has any.
async fn first_page(client: &Client, collection: &str) -> Result<ListResponse, CommandError> {
    let request = ListRequest { collection: collection.to_owned(), page_size: 1, ..Default::default() };
    Ok(client.call(client.node.list_with_options(request, client.deadline())).await?.into_owned())
}

/// The data folder of `--data-dir`, or the default.
fn data_dir(text: Option<&str>) -> PathBuf {
    text.and_then(given).unwrap_or(DEFAULT_DATA_DIR).into()
}
