//! Pulls images.

use super::credentials::Credentials;
use crate::runtime::OnProgress;
use crate::runtime::client::{ApiError, Client, Request};
use bollard::models::CreateImageInfo;
use bollard::query_parameters::CreateImageOptions;
use futures::{Stream, StreamExt as _, TryStreamExt as _};
use peat_agent_core::failure::{Cause, Failure};
use std::collections::BTreeMap;
use std::fmt;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::{Instant, timeout};

/// How long a pull may go on without progress. Docker reports none while it writes the end of a layer to a slow disk.
const STALL_TIMEOUT: Duration = Duration::from_secs(300);

/// The interval between progress reports. Each is a line of `apply --wait`.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// The most concurrent pulls. More would only share the link to the registry.
const MAX_PULLS: usize = 2;

/// Limits and deduplicates image pulls.
#[derive(Debug)]
pub(super) struct Images {
    credentials: PathBuf,
    /// Locks by hash of the image name, so that one image is not pulled twice at the same time.
    locks: [Mutex<()>; 4],
    permits: Semaphore,
}

impl Images {
    /// `credentials`: the file of `docker login`.
    pub(super) fn new(credentials: PathBuf) -> Self {
        Self { credentials, locks: Default::default(), permits: Semaphore::new(MAX_PULLS) }
    }

    /// Pulls an image unless it is on this machine. With `refreshes`, it also pulls one whose tag may have moved.
    pub(super) async fn ensure(
        &self,
        client: &Client,
        image: &str,
        refreshes: bool,
        progress: OnProgress<'_>,
    ) -> Result<(), Failure> {
        let may_be_outdated = refreshes && !image.contains('@');
        if !may_be_outdated && client.image_id(image).await?.is_some() {
            return Ok(());
        }
        progress(format!("{image} waits for other pulls"));
        let _lock = self.locks[hash(image) % self.locks.len()].lock().await;
        // Another workload may have pulled it.
        if !may_be_outdated && client.image_id(image).await?.is_some() {
            return Ok(());
        }
        let _permit = self.permits.acquire().await;
        self.pull(client, image, progress).await
    }

    async fn pull(&self, client: &Client, image: &str, progress: OnProgress<'_>) -> Result<(), Failure> {
        let action = format!("pull the image {image}");
        let credentials = Credentials::read(&self.credentials, image).await;
        let credentials =
            credentials.map_err(|error| Failure::new(Cause::ImageAccess, format!("{action}: {error}")))?;
        let header = if let Credentials::Header(header) = &credentials { Some(header.clone()) } else { None };
        progress(format!("pulling {image}"));
        let messages =
            client.pull(options(image), header, STALL_TIMEOUT).map_err(|error| error.during(Request::Pull, &action))?;
        let mut layers = Layers::default();
        let mut reported = Instant::now();
        let messages = without_repeats(messages).map_ok(|message| {
            layers.update(message);
            if reported.elapsed() >= PROGRESS_INTERVAL {
                reported = Instant::now();
                progress(format!("pulling {image}: {layers}"));
            }
        });
        let mut result = wait_for_end(messages).await.map_err(|error| match error {
            ApiError::Timeout => Failure::new(
                Cause::ImageMissing,
                format!("{action}: no progress for {} seconds", STALL_TIMEOUT.as_secs()),
            ),
            error => error.during(Request::Pull, &action),
        });
        if let (Err(failure), Credentials::Helper(helper)) = (&mut result, credentials) {
            let file = self.credentials.display();
            failure.message += &format!(
                "; {file} names the credential helper {helper:?}, which the agent does not run: store the credentials \
                 with `docker login` and no helper"
            );
        }
        result
    }
}

/// The layers that a pull fetches, by id. Docker names the size of each only once its download begins.
#[derive(Debug, Default)]
struct Layers(BTreeMap<String, Layer>);

#[derive(Debug, Default)]
struct Layer {
    downloaded: i64,
    size: i64,
    is_done: bool,
}

impl Layers {
    fn update(&mut self, message: CreateImageInfo) {
        let (Some(id), Some(status)) = (message.id, message.status) else { return };
        let detail = message.progress_detail.unwrap_or_default();
        match (status.as_str(), self.0.get_mut(&id)) {
            ("Pulling fs layer", None) => _ = self.0.insert(id, Layer::default()),
            ("Downloading", Some(layer)) => {
                layer.downloaded = detail.current.unwrap_or_default();
                layer.size = detail.total.unwrap_or_default().max(layer.downloaded);
            }
            ("Download complete", Some(layer)) => layer.downloaded = layer.size,
            ("Pull complete", Some(layer)) => layer.is_done = true,
            _ => {}
        }
    }
}

impl fmt::Display for Layers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let megabytes =
            |bytes: fn(&Layer) -> i64| self.0.values().map(|layer| bytes(layer) as f64 / 1e6).fold(0.0, |a, b| a + b);
        let downloaded = megabytes(|layer| layer.downloaded);
        let size = megabytes(|layer| layer.size);
        let done = self.0.values().filter(|layer| layer.is_done).count();
        write!(f, "{downloaded:.1} of {size:.1} MB, {done} of {} layers done", self.0.len())
    }
}

fn hash(image: &str) -> usize {
    let mut hasher = DefaultHasher::new();
    image.hash(&mut hasher);
    usize::from(hasher.finish().to_le_bytes()[0])
}

/// Without a tag, Docker would pull all tags.
fn options(image: &str) -> CreateImageOptions {
    let name = image.rsplit_once('/').map_or(image, |(_, name)| name);
    let tag = if name.contains([':', '@']) { None } else { Some("latest".to_owned()) };
    CreateImageOptions { from_image: Some(image.to_owned()), tag, ..Default::default() }
}

/// The image store of containerd repeats the state of each layer ten times a second, even if no byte has come.
fn without_repeats<E>(
    messages: impl Stream<Item = Result<CreateImageInfo, E>> + Unpin,
) -> impl Stream<Item = Result<CreateImageInfo, E>> + Unpin {
    let mut latest = BTreeMap::new();
    messages.try_filter(move |message| {
        let state = (message.status.clone(), message.progress_detail.as_ref().and_then(|detail| detail.current));
        std::future::ready(latest.insert(message.id.clone(), state.clone()) != Some(state))
    })
}

/// Waits for the end of a pull. Errors can come long after the status 200.
async fn wait_for_end<T>(mut progress: impl Stream<Item = Result<T, ApiError>> + Unpin) -> Result<(), ApiError> {
    while let Some(part) = timeout(STALL_TIMEOUT, progress.next()).await.map_err(|_| ApiError::Timeout)? {
        part?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::stream;

    #[test]
    fn only_one_tag_is_pulled() {
        for (image, tag) in [("web", Some("latest")), ("registry.example:5000/web", Some("latest")), ("web:1", None)] {
            assert_eq!(options(image).tag.as_deref(), tag, "{image}");
        }
        assert_eq!(options("registry.example/web@sha256:0123").tag, None);
    }

    #[tokio::test(start_paused = true)]
    async fn pull_ends_without_progress_and_not_while_there_is_some() {
        let slow = stream::iter(0..5).then(async |part| {
            tokio::time::sleep(STALL_TIMEOUT / 2).await;
            Ok(part)
        });
        wait_for_end(Box::pin(slow)).await.unwrap();
        let stalled = stream::iter([Ok(())]).chain(stream::pending());
        assert!(matches!(wait_for_end(stalled).await, Err(ApiError::Timeout)));
        let repeated = stream::iter(0..10_000).then(async |_| {
            tokio::time::sleep(Duration::from_millis(100)).await;
            Ok(CreateImageInfo { status: Some("Downloading".to_owned()), ..Default::default() })
        });
        assert!(matches!(wait_for_end(without_repeats(Box::pin(repeated))).await, Err(ApiError::Timeout)));
    }
}
