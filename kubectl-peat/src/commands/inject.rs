//! `kubectl peat inject`.

use std::fs::File;
use std::io::{self, Write as _};

use k8s_openapi::api::core::v1::ConfigMap;
use peat_crds::names::{config_map, mesh_config_map};
use peat_files::text;
use peat_operator_core::inject::InjectConfig;

use crate::cli::ClusterArgs;
use crate::cluster::Cluster;
use crate::error::Error;
use crate::manifests::{ManifestError, Manifests};
use crate::objects::{Objects, mesh_key};
use crate::output::note;

pub(super) async fn run(args: &ClusterArgs, file: &str) -> Result<(), Error> {
    let (from, text) = match file {
        "-" => ("standard input", text::read(io::stdin())),
        path => (path, File::open(path).and_then(text::read)),
    };
    let text = text.map_err(|source| Error::Read { from: from.to_owned(), source })?;
    let unusable = |source: ManifestError| Error::Manifests { from: from.to_owned(), source };
    let manifests = Manifests::parse(&text).map_err(unusable)?;
    let (mut objects, config, namespace) = match read(args).await {
        Ok(read) => read,
        // Pipelines that render manifests may have no access.
        Err(error) => {
            note(&format!("kubectl peat: only meshes of {from} are known ({})", peat_cli::output::ErrorChain(&error)));
            let namespace = args.namespace.clone().unwrap_or_else(|| "default".to_owned());
            (Objects::default(), None, namespace)
        }
    };
    manifests.complete(&mut objects, &namespace).map_err(unusable)?;
    let config = config.unwrap_or_else(|| objects.inject_config());
    let (injected, notes) = manifests.inject(&objects, &config, &namespace).map_err(unusable)?;
    if notes.is_empty() && injected.trim() == text.trim() {
        note(&format!("kubectl peat: no sidecar was added to {from}: see the annotation peat.mesh/inject"));
    }
    notes.iter().for_each(|text| note(&format!("kubectl peat: {text}")));
    Ok(io::stdout().lock().write_all(injected.as_bytes())?)
}

/// Meshes and settings of the cluster, and the namespace of objects that name none.
async fn read(args: &ClusterArgs) -> Result<(Objects, Option<InjectConfig>, String), Error> {
    let cluster = Cluster::connect(args, false).await?;
    let objects = cluster.injection_objects_with_limits().await?;
    let config = read_config(&cluster, &objects).await;
    Ok((objects, config, cluster.namespace))
}

/// The operator's settings. Every mesh has them in its ConfigMap, which users may read.
async fn read_config(cluster: &Cluster, objects: &Objects) -> Option<InjectConfig> {
    let meshes = objects.mesh_index();
    for mesh in objects.meshes.iter().filter_map(|mesh| meshes.find(&mesh_key(mesh))?.as_ref().ok()) {
        let name = mesh_config_map(&mesh.key.name, &mesh.uid.0);
        let found = cluster.within::<ConfigMap>(&mesh.key.namespace).get_opt(&name).await;
        let Some(mut data) = found.ok().flatten().and_then(|found| found.data) else { continue };
        let membership_url = data.remove(config_map::MEMBERSHIP)?;
        let membership_ca = data.remove(config_map::CA)?;
        return Some(InjectConfig { membership_url, membership_ca, ..objects.inject_config() });
    }
    None
}
