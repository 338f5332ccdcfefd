//! `gather --site`: the part of a support bundle that a site sends through its gateway.

use std::time::Duration;

use connectrpc::ErrorCode;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use peat_cli::output::printable;
use peat_crds::PeatPeer;
use peat_operator_core::federation::health;
use peat_operator_core::federation::site::live_connection;
use peat_proto::sidecar::peat::node::v1::{BundleFile, GetSiteBundleRequest};

use crate::cluster::Cluster;
use crate::error::Error;
use crate::objects::Objects;
use crate::{forward, output};

/// A bundle has about 10 kB, which takes half a minute on the thinnest links.
const TIMEOUT: Duration = Duration::from_secs(180);

/// The files that are taken. The names from a site must not become paths.
const FILES: [&str; 3] = ["status.json", "metrics.txt", "log"];

/// The PeatPeer of the site with this name.
pub(super) fn find<'a>(objects: &'a Objects, name: &str) -> Result<&'a PeatPeer, Error> {
    let sites = objects.peers.iter().filter(|peer| peer.spec.site.is_some());
    match Vec::from_iter(sites.filter(|peer| peer.name_any() == name))[..] {
        [peer] => Ok(peer),
        [] if !objects.is_known("peers") => Err(Error::No(
            "--site: you may not list PeatPeers here: name the hub's namespace with --namespace".to_owned(),
        )),
        [] => Err(Error::No(format!(
            "--site: there is no site {}, or it is suspended: see kubectl peat sites",
            printable(name)
        ))),
        _ => Err(Error::Usage(format!("--site: several hubs have a site {name}: choose one with --namespace"))),
    }
}

/// The files of a site, with their paths in the bundle.
pub(super) async fn fetch(cluster: &Cluster, peer: &PeatPeer) -> Result<Vec<(String, String)>, Error> {
    let site = peer.name_any();
    let Some(connection) = live_connection(peer) else {
        return Err(Error::No("it is not connected. peatpeers.json has its last report".to_owned()));
    };
    if health::reported(peer).is_none() {
        return Err(Error::No("it has reported no health, so it probably runs an earlier release".to_owned()));
    }
    let pods = cluster.within::<Pod>(&peer.namespace().unwrap_or_default());
    let gateway =
        pods.get(&connection.gateway).await.map_err(Error::api(format!("read pod {}", connection.gateway)))?;
    let client = forward::connect(cluster, &gateway, TIMEOUT).await?;
    output::note(&format!("asking site {site} through {}, for up to 3 minutes", connection.gateway));
    let request = GetSiteBundleRequest { site: site.clone(), ..Default::default() };
    let response = client.call(client.node.get_site_bundle_with_options(request, client.deadline())).await;
    let response = response.map_err(|error| match error.code {
        ErrorCode::DeadlineExceeded => Error::No("it has not answered within 3 minutes".to_owned()),
        _ => Error::No(error.to_string()),
    })?;
    let mut files = Vec::new();
    for BundleFile { name, text, .. } in response.into_owned().files {
        if FILES.contains(&name.as_str()) {
            // It may be shown in a terminal.
            files.push((format!("sites/{site}/{name}"), text.lines().map(|line| printable(line) + "\n").collect()));
        }
    }
    Ok(files)
}
