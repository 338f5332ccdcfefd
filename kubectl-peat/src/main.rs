//! The binary `kubectl-peat`, which kubectl runs as `kubectl peat`. Called `kubectl_complete-peat`, it completes commands.

use std::path::Path;
use std::process::ExitCode;

use kubectl_peat::cli::Cli;
use kubectl_peat::{commands, completion, output};
use peat_cli::{EXIT_USAGE, usage};

#[tokio::main]
async fn main() -> ExitCode {
    let mut args = std::env::args_os();
    let program = args.next().unwrap_or_default();
    if Path::new(&program).file_stem().is_some_and(|name| name == "kubectl_complete-peat") {
        let words = args.map(|word| word.to_string_lossy().into_owned()).collect();
        return if output::line(&completion::complete(words).await).is_ok() {
            ExitCode::SUCCESS
        } else {
            ExitCode::FAILURE
        };
    }
    let cli = match usage::parse::<Cli>(std::env::args_os()) {
        Ok(cli) => cli,
        Err(error) => {
            // If the output is closed, there is nowhere to report to.
            let _ = error.print();
            return if error.use_stderr() { EXIT_USAGE.into() } else { ExitCode::SUCCESS };
        }
    };
    match commands::run(cli).await {
        Ok(code) => code.into(),
        Err(error) => {
            let code = error.exit_code();
            if code != 0 {
                peat_cli::output::print_error("kubectl peat", &error);
            }
            code.into()
        }
    }
}
