//! Builds a client of the API server from the kubeconfig and the flags, as kubectl does.

use std::path::Path;

use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};
use rustls_pki_types::{CertificateDer, pem::PemObject as _};

use crate::cli::{AccessArgs, ClusterArgs};
use crate::error::Error;
use crate::proxy;

/// A client whose default namespace is that of the context.
pub(crate) async fn client(args: &ClusterArgs) -> Result<Client, Error> {
    let AccessArgs { cluster, user, server, .. } = &args.access;
    let options = KubeConfigOptions { context: args.context.clone(), cluster: cluster.clone(), user: user.clone() };
    let needs_file = args.kubeconfig.is_some() || [&args.context, cluster, user].iter().any(|name| name.is_some());
    let kubeconfig = args.kubeconfig.as_ref().map_or_else(Kubeconfig::read, Kubeconfig::read_from);
    let (mut config, proxy_url) = match (kubeconfig, server) {
        (Ok(kubeconfig), _) if needs_file || kubeconfig.current_context.is_some() => load(kubeconfig, &options).await?,
        (Err(error), _) if needs_file => return Err(error.into()),
        (_, Some(server)) => (Config::new(server.clone()), None),
        // Within a pod, that of its ServiceAccount.
        (_, None) => (Config::infer().await?, None),
    };
    apply(&args.access, &mut config)?;
    config.proxy_url = None;
    match proxy_url.or_else(|| proxy::of_environment(&config.cluster_url, |name| std::env::var(name).ok())) {
        Some(url) => proxy::client(&config, &url),
        None => Client::try_from(config).map_err(Error::api("connect")),
    }
}

/// The name of the context that [`client`] uses.
pub(crate) fn context_name(args: &ClusterArgs) -> Option<String> {
    let kubeconfig = args.kubeconfig.as_ref().map_or_else(Kubeconfig::read, Kubeconfig::read_from);
    args.context.clone().or_else(|| kubeconfig.ok()?.current_context)
}

/// Also returns `proxy-url` of the cluster, which the library does not tell from `HTTPS_PROXY`.
async fn load(kubeconfig: Kubeconfig, options: &KubeConfigOptions) -> Result<(Config, Option<String>), Error> {
    let context = options.context.as_ref().or(kubeconfig.current_context.as_ref());
    let context = kubeconfig.contexts.iter().find(|named| Some(&named.name) == context);
    let name = options.cluster.as_ref().or_else(|| Some(&context?.context.as_ref()?.cluster));
    let cluster = kubeconfig.clusters.iter().find(|named| Some(&named.name) == name);
    let proxy_url = cluster.and_then(|named| named.cluster.as_ref()?.proxy_url.clone()).filter(|url| !url.is_empty());
    Ok((Config::from_custom_kubeconfig(kubeconfig, options).await?, proxy_url))
}

/// Flags win over the kubeconfig.
fn apply(args: &AccessArgs, config: &mut Config) -> Result<(), Error> {
    if let Some(server) = &args.server {
        config.cluster_url = server.clone();
    }
    if let Some(file) = &args.certificate_authority {
        config.root_cert = Some(certificates(file)?);
        config.root_cert_file = None;
    }
    config.accept_invalid_certs |= args.insecure_skip_tls_verify;
    config.tls_server_name = args.tls_server_name.clone().or_else(|| config.tls_server_name.take());
    let user = &mut config.auth_info;
    if let Some(token) = &args.token {
        user.token = Some(token.clone().into());
        user.auth_provider = None;
        user.exec = None;
        user.username = None;
    }
    user.impersonate = args.as_user.clone().or_else(|| user.impersonate.take());
    user.impersonate_uid = args.as_uid.clone().or_else(|| user.impersonate_uid.take());
    if !args.as_group.is_empty() {
        user.impersonate_groups = Some(args.as_group.clone());
    }
    Ok(())
}

/// The certificates of a PEM file, as DER.
fn certificates(file: &Path) -> Result<Vec<Vec<u8>>, Error> {
    let unusable = |cause: String| Error::Usage(format!("--certificate-authority {}: {cause}", file.display()));
    let found = CertificateDer::pem_file_iter(file).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    match found.map_err(|error| unusable(error.to_string()))?.as_slice() {
        [] => Err(unusable("it has no certificate".to_owned())),
        found => Ok(found.iter().map(|certificate| certificate.to_vec()).collect()),
    }
}
