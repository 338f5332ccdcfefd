//! The subcommands of `kubectl peat`.

mod backup;
mod check;
mod dashboard;
mod deliver;
mod deliveries;
mod doc;
mod explain;
mod gather;
mod inject;
mod invite;
mod join;
mod mandatory;
mod peers;
mod preview;
mod registry;
mod restore;
mod resume;
mod revoke;
mod rollout;
mod rotate;
mod selector;
mod sites;
mod status;
mod updates;

use clap::CommandFactory as _;

use crate::cli::{Cli, Command, Format};
use crate::cluster::Cluster;
use crate::error::Error;

/// Runs a command to its end, and returns the exit code.
///
/// # Errors
/// [`Error`], which has an exit code.
pub async fn run(Cli { command, cluster: args }: Cli) -> Result<u8, Error> {
    let has_no_json = matches!(
        command,
        Command::Dashboard(_)
            | Command::Inject { .. }
            | Command::Join(_)
            | Command::Resume(_)
            | Command::Revoke(_)
            | Command::RotateAuthority { .. }
            | Command::Gather { .. }
    );
    if has_no_json && args.output.format() == Format::Json {
        crate::output::note("kubectl peat: -o json has no effect on this command");
    }
    if let Command::Inject { filename } = command {
        return inject::run(&args, &filename).await.map(|()| 0);
    }
    if let Command::Man { folder } = command {
        let written = std::fs::create_dir_all(&folder).and_then(|()| clap_mangen::generate_to(Cli::command(), &folder));
        return written.map(|()| 0).map_err(|source| Error::Write { path: folder, source });
    }
    if let Command::VerifyBackup(archive) = command {
        return backup::verify(args.output.format(), archive).await.map(|()| 0);
    }
    let looks_everywhere = matches!(command, Command::Check { .. } | Command::Dashboard(_) | Command::Gather { .. });
    let format = args.output.format();
    let cluster = Cluster::connect(&args, looks_everywhere).await?;
    match command {
        Command::Check { production } => return check::run(&cluster, format, production).await,
        Command::Dashboard(dashboard) => dashboard::run(&cluster, &args, dashboard).await,
        Command::Status { mesh, wait, timeout } => {
            status::run(&cluster, format, mesh.as_deref(), wait.then_some(timeout)).await
        }
        Command::Peers { mesh } => peers::run(&cluster, format, mesh.as_deref()).await,
        Command::Explain { object } => explain::run(&cluster, format, &object).await,
        Command::Doc(command) => doc::run(&cluster, format, command).await,
        Command::Invite(args) => invite::run(&cluster, format, args).await,
        Command::Join(args) => join::run(&cluster, args).await,
        Command::Sites(args) => sites::run(&cluster, format, args).await,
        Command::Resume(args) => resume::run(&cluster, args).await,
        Command::Revoke(args) => revoke::run(&cluster, args).await,
        Command::Deliver(args) => deliver::deliver(&cluster, format, args).await,
        Command::Deliveries { name: None } => deliveries::list(&cluster, format, None).await,
        Command::Deliveries { name: Some(name) } => deliveries::describe(&cluster, format, &name).await,
        Command::Delivery(command) => rollout::run_delivery(&cluster, format, command).await,
        Command::Rollout(command) => rollout::run_rollout(&cluster, format, command).await,
        Command::Updates(command) => updates::run(&cluster, command).await,
        Command::Registry(command) => registry::run(&cluster, command).await,
        Command::RotateAuthority { mesh } => rotate::run(&cluster, mesh.as_deref()).await,
        Command::Backup(args) => backup::run(&cluster, format, args).await,
        Command::Restore(restore) => restore::run(&cluster, &args, restore).await,
        Command::Gather { file, site } => gather::run(&cluster, &file, &site).await,
        Command::Inject { .. } | Command::Man { .. } | Command::VerifyBackup(_) => Ok(()),
    }
    .map(|()| 0)
}
