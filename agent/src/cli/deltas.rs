//! Puts deltas for new binaries of Peat into the mesh, from those that machines are likely to have.

use super::headquarters::Headquarters;
use super::manifest::Sources;
use super::with_images::{note, temporary_folder};
use super::{CommandError, system};
use crate::runtime::mesh::{delta, packing};
use crate::runtime::system::PACKAGED;
use peat_agent_core::fleet::view::View;
use peat_agent_core::spec::{MeshFile, System};
use peat_cli::output::size;
use peat_client::files::PutOptions;
use peat_proto::agent::persys::agent::v1::ApplyWorkloadRequest;
use sha2::{Digest as _, Sha256};
use std::path::Path;
use std::{fs, io};

/// The bases are the binaries of this machine's packages, and those of the present and the completed revisions.
pub(super) async fn put(
    headquarters: &Headquarters,
    view: &View,
    (name, workload): (&str, &ApplyWorkloadRequest),
    sources: &Sources,
) -> Result<(), CommandError> {
    let Some(new) = system::parse(&workload.id, &workload.spec) else { return Ok(()) };
    let mut earlier = Vec::new();
    if let Some(deployment) = view.deployments.get(name) {
        let completed = view.rollout(name, deployment).completed;
        let may_run =
            deployment.history.iter().filter(|it| completed.contains(&it.id) || deployment.revision() == Some(it));
        earlier.extend(may_run.filter_map(|it| system::stored(headquarters, view, name, it)));
    }
    let temporary = temporary_folder()?;
    for (binary, file) in new.binaries() {
        let Some(path) = sources.files.get(file) else { continue };
        let mut bases = vec![Path::new(PACKAGED).join(binary)];
        for (_, old) in
            earlier.iter().flat_map(System::binaries).filter(|(other, old)| *other == binary && *old != file)
        {
            let copy = delta::copy_if_here(&headquarters.client, old, temporary.path()).await;
            bases.extend(copy.map_err(|failure| CommandError::Failed(failure.message))?);
        }
        for base in bases.iter().filter(|base| base.exists()) {
            put_delta(headquarters, base, (binary, file, path)).await?;
        }
    }
    Ok(())
}

async fn put_delta(
    Headquarters { client, .. }: &Headquarters,
    base: &Path,
    (binary, file, path): (&str, &MeshFile, &Path),
) -> Result<(), CommandError> {
    let failed = |error: io::Error| CommandError::Failed(format!("make a delta of {}: {error}", path.display()));
    let old = packing::describe(base).map_err(failed)?;
    let directory = delta::directory(&old, file);
    if old == *file || !client.list_files(&directory).await?.is_empty() {
        return Ok(());
    }
    note(format_args!("making a delta of {binary}, which has {}", size(file.size)));
    let delta = fs::read(base).and_then(|base| delta::encode(&base, &fs::read(path)?)).map_err(failed)?;
    let name = directory + &hex::encode(Sha256::digest(&delta));
    let stored = client.put_file(&name, &PutOptions::default(), packing::stream(io::Cursor::new(delta))).await?;
    note(format_args!("put it into the mesh, {}", size(stored.size)));
    Ok(())
}
