//! Lets the node free its copies of images and files that no workload of this machine needs any more.
//!
//! The node would keep them until its own reserve is reached, which is smaller than that of the agent. It frees only
//! cached copies, so nothing is lost that was put here or sent here.

use crate::manager::Manager;
use crate::runtime::mesh::FILES;
use crate::runtime::mesh::delta::DELTAS;
use peat_agent_core::record::{Intent, Record};
use peat_client::{CallError, Client, Options};
use peat_images::Reference;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tracing::debug;

/// How often the records are compared, and how often the files are listed while the disk is short of space.
const INTERVAL: Duration = Duration::from_secs(2);
const SHORT_INTERVAL: Duration = Duration::from_secs(30);

/// The beginning of the names of all images.
const IMAGES: &str = "images/";

/// Runs until it is dropped.
pub(super) async fn run(manager: Arc<Manager>, options: Options) {
    let mut swept = None;
    let mut swept_at = Instant::now();
    let mut places = BTreeSet::new();
    loop {
        sleep(INTERVAL).await;
        let records = manager.records();
        let is_short = manager.is_short_of_space();
        // Those of deleted workloads stay in the set.
        places.extend(records.iter().flat_map(|record| names(record, true)).map(|name| place_of(&name).to_owned()));
        // Docker and the agent have their own copies of what runs. Those of the node only save transfers.
        let needed: BTreeSet<_> = records
            .iter()
            .filter(|record| !is_short || is_fetching(record))
            .flat_map(|record| {
                names(record, !is_short).into_iter().chain(is_fetching(record).then(|| DELTAS.to_owned()))
            })
            .collect();
        let state = Some((needed.clone(), is_short));
        if places.is_empty() || state == swept && !(is_short && swept_at.elapsed() >= SHORT_INTERVAL) {
            continue;
        }
        let all = [IMAGES, FILES].map(str::to_owned).into();
        let Ok(client) = Client::new(&options) else { continue };
        match sweep(&client, if is_short { &all } else { &places }, &needed).await {
            Err(error) if error.code == connectrpc::ErrorCode::Unavailable => continue,
            Err(error) => debug!(%error, "the node does not free its copies"),
            Ok(()) => {}
        }
        swept = state;
        swept_at = Instant::now();
    }
}

const fn is_fetching(record: &Record) -> bool {
    record.is_update || record.attempts.must_start
}

/// The files of its revision, and the directories of its images.
fn names(record: &Record, with_previous: bool) -> Vec<String> {
    let mut names = Vec::new();
    let previous = if with_previous { record.previous.as_deref() } else { None };
    for Intent { spec, .. } in [&record.intent].into_iter().chain(previous) {
        names.extend(spec.mesh_files().into_iter().map(|(_, file)| format!("{FILES}{}", file.id())));
        let references = spec.mesh_images().into_iter().map(|it| format!("{}@sha256:{}", it.repository, it.digest));
        names.extend(references.filter_map(|text| Some(text.parse::<Reference>().ok()?.path())));
    }
    names
}

/// The prefix of all versions of such a name.
fn place_of(name: &str) -> &str {
    name.find('@').map_or(FILES, |at| &name[..=at])
}

/// Frees the contents below `places` that no file below `needed` has. Images share layers.
async fn sweep(client: &Client, places: &BTreeSet<String>, needed: &BTreeSet<String>) -> Result<(), CallError> {
    let mut kept = BTreeSet::new();
    for prefix in needed {
        kept.extend(client.list_files(prefix).await?.into_iter().map(|file| file.sha256));
    }
    for place in places {
        for file in client.list_files(place).await? {
            if file.bytes_here > 0 && kept.insert(file.sha256) {
                client.evict_file(&file.name).await?;
            }
        }
    }
    Ok(())
}
