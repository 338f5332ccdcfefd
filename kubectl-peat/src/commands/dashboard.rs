//! `kubectl peat dashboard`.

use std::path::Path;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Namespace;
use kube::Api;
use tokio::time::timeout;

use crate::cli::{ClusterArgs, DashboardArgs, Output};
use crate::cluster::Cluster;
use crate::dashboard::login::Login;
use crate::dashboard::mirror::Mirror;
use crate::dashboard::server::Server;
use crate::dashboard::view::{Source, View};
use crate::dashboard::{browser, document};
use crate::error::Error;
use crate::{connection, output};

/// Long enough for a credential plugin that asks the user to log in.
const FIRST_ANSWER_TIMEOUT: Duration = Duration::from_secs(120);

pub(super) async fn run(cluster: &Cluster, flags: &ClusterArgs, args: DashboardArgs) -> Result<(), Error> {
    timeout(FIRST_ANSWER_TIMEOUT, reach(cluster)).await.map_err(|_| Error::Timeout(FIRST_ANSWER_TIMEOUT))??;
    // With these flags, the name of the context would stand for another cluster.
    let is_redirected = flags.access.cluster.is_some() || flags.access.server.is_some();
    let source = Source {
        context: if is_redirected { None } else { connection::context_name(flags) },
        kubeconfig: flags.kubeconfig.as_ref().map(|path| path.display().to_string()),
    };
    match args.output {
        Some(Output::File(path)) => write(cluster, &source, &path).await,
        Some(Output::Format(_)) | None => serve(cluster, flags, source).await,
    }
}

/// Fails if the cluster does not answer or lacks the namespace, so that a typo gets an error and no empty page.
async fn reach(cluster: &Cluster) -> Result<(), Error> {
    match Api::<Namespace>::all(cluster.client.clone()).get_opt(&cluster.namespace).await {
        Ok(None) if cluster.scope.is_some() => Err(Error::NoNamespace(cluster.namespace.clone())),
        Ok(_) => Ok(()),
        Err(kube::Error::Api(status)) if status.is_forbidden() => Ok(()),
        Err(error) => Err(Error::api(format!("read namespace {}", cluster.namespace))(error)),
    }
}

async fn write(cluster: &Cluster, source: &Source, path: &Path) -> Result<(), Error> {
    let read_at = Timestamp::now();
    let view = View::new(cluster.objects().await?, source, read_at);
    let written = document::snapshot(&view, read_at).and_then(|text| std::fs::write(path, text));
    written.map_err(|source| Error::Write { path: path.to_owned(), source })?;
    for doubt in &view.doubts {
        output::note(&format!("kubectl peat: {doubt}"));
    }
    output::line(&format!("wrote {}", path.display()))
}

async fn serve(cluster: &Cluster, flags: &ClusterArgs, source: Source) -> Result<(), Error> {
    let mirror = Mirror::start(cluster, Login::new(cluster.client.clone(), flags));
    let server = Server::bind(mirror, source).await?;
    output::line(server.url())?;
    output::note("If no browser opens, open this address yourself. Keep it secret. Ctrl-C ends the dashboard.");
    let _redirect = browser::open(server.url());
    tokio::select! {
        () = server.serve() => Ok(()),
        ended = interrupted() => ended.map_err(|error| Error::Failed(format!("listen for signals: {error}"))),
    }
}

/// Ends the command in order, so that the file with the token is removed.
#[cfg(unix)]
async fn interrupted() -> std::io::Result<()> {
    peat_serve::shutdown::on_signals(peat_serve::shutdown::AbortOn::AnySignal)?.stop.cancelled().await;
    Ok(())
}

#[cfg(not(unix))]
async fn interrupted() -> std::io::Result<()> {
    tokio::signal::ctrl_c().await
}
