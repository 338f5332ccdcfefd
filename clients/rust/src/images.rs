//! Container images and other OCI artifacts. The requests are those of the OCI distribution API, below [`PATH`].

use crate::files::{body_of, bytes, error, json};
use crate::{CallError, Client};
use bytes::Bytes;
use connectrpc::ConnectError;
use connectrpc::client::full_body;
use futures::Stream;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::{Method, Response, StatusCode};
use hyper::body::Incoming;
use serde::{Deserialize, Serialize};
use std::io;
use std::time::Duration;

/// The path below which images are.
pub const PATH: &str = "/images";

/// How long the node may wait for a manifest that is on another node.
const FETCH_TIME: Duration = Duration::from_secs(30);

/// A tag, or an image without one, seen from one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ImageInfo {
    /// Its name, with its tag or its digest.
    pub name: String,
    /// The digest of its newest version. Empty if the node cannot decrypt the tag.
    pub digest: String,
    /// The bytes of that version which the node's platforms need.
    pub size: u64,
    /// Those of them that are on the node.
    pub bytes_here: u64,
    /// As [`FileInfo::state`](crate::files::FileInfo::state).
    pub state: String,
    /// Whether the node may have the only copy of a blob.
    pub unconfirmed: bool,
    /// The digest of the earlier version that the node serves until the newest is complete.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub served_digest: Option<String>,
    /// The node's platform, if the newest version lacks it and the earlier one is served for that reason.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lacks_platform: Option<String>,
    /// The name expires so many seconds after it was set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ttl_secs: Option<u64>,
    /// Its platforms that the mesh has.
    pub platforms: Vec<String>,
    /// The nodes that fetch it unasked.
    pub targets: Vec<String>,
    /// Whether the image stays without a tag.
    pub pinned: bool,
    /// The id of the node that has set it, or nothing.
    pub set_by: String,
    /// When it was set, by the clock of that node.
    pub set_at_unix_secs: u64,
}

/// A page of a list: the images of one repository.
#[derive(Debug, Serialize, Deserialize)]
pub struct Images {
    /// Its tags, and then its images without one.
    pub images: Vec<ImageInfo>,
    /// The parameter `after` for the next page, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// What a delete or a prune removes.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Removed {
    /// The tags.
    pub tags: Vec<String>,
    /// The images, by their digests.
    pub images: Vec<String>,
    /// The bytes of the blobs that no other image of their repository has.
    pub bytes: u64,
}

/// A manifest or an index.
#[derive(Debug, Clone)]
pub struct Manifest {
    /// Its media type.
    pub media_type: String,
    /// Its bytes.
    pub bytes: Bytes,
}

/// What a put says about an image.
#[derive(Debug, Clone, Default)]
pub struct ImageOptions {
    /// The nodes that fetch it unasked. None: those that the name had.
    pub targets: Option<Vec<String>>,
    /// Its priority on links. None: the one that the name had.
    pub priority: Option<String>,
    /// The name expires after so many seconds.
    pub ttl_secs: Option<u64>,
    /// Whether an image that is named by its digest stays until it is deleted.
    pub pin: bool,
    /// The repository that has its blobs, if that is another.
    pub from: Option<String>,
}

/// The path of a manifest, for a name such as `app:1` or `app@sha256:…`.
fn manifest_path(name: &str) -> String {
    let (repository, version) = name.split_once('@').or_else(|| name.rsplit_once(':')).unwrap_or((name, "latest"));
    format!("{repository}/manifests/{version}")
}

impl Client {
    /// Whether a blob of a repository is on the node, so that it need not be put. `sha256` is in hexadecimal.
    ///
    /// # Errors
    /// Why the node did not answer.
    pub async fn has_blob(&self, repository: &str, sha256: &str) -> Result<bool, CallError> {
        let request = self.request(Method::HEAD, PATH, &format!("{repository}/blobs/sha256:{sha256}"), &[]);
        Ok(self.start_stream(self.send(request, full_body(Bytes::new()))).await?.status() == StatusCode::OK)
    }

    /// Stores a blob. It stays for some hours, unless a manifest names it.
    ///
    /// # Errors
    /// The node's refusal, or why it did not answer.
    pub async fn put_blob(
        &self,
        repository: &str,
        (sha256, size): (&str, u64),
        content: impl Stream<Item = io::Result<Bytes>> + Send + Sync + 'static,
    ) -> Result<(), CallError> {
        let path = format!("{repository}/blobs/uploads/");
        let digest = format!("sha256:{sha256}");
        let request = self.request(Method::POST, PATH, &path, &[("digest", &digest)]).header(CONTENT_LENGTH, size);
        self.call(async { checked(self.send(request, body_of(content)).await?).await.map(drop) }).await
    }

    /// Stores a manifest whose blobs the mesh has, under a name such as `app:1` or `app@sha256:…`.
    ///
    /// # Errors
    /// The node's refusal, or why it did not answer.
    pub async fn put_manifest(&self, name: &str, manifest: Manifest, options: &ImageOptions) -> Result<(), CallError> {
        let values = [
            ("to", options.targets.as_ref().map(|targets| targets.join(","))),
            ("priority", options.priority.clone()),
            ("ttl", options.ttl_secs.map(|seconds| seconds.to_string())),
            ("pin", Some(options.pin.to_string())),
            ("from", options.from.clone()),
        ];
        let query: Vec<_> = values.iter().filter_map(|(name, value)| Some((*name, value.as_deref()?))).collect();
        let request =
            self.request(Method::PUT, PATH, &manifest_path(name), &query).header(CONTENT_TYPE, manifest.media_type);
        self.call(async { checked(self.send(request, full_body(manifest.bytes)).await?).await.map(drop) }).await
    }

    /// The newest manifest of a name. The node fetches it if need be.
    ///
    /// # Errors
    /// `NotFound`, another refusal of the node, or why it did not answer.
    pub async fn get_manifest(&self, name: &str) -> Result<Manifest, CallError> {
        self.get_json(&manifest_path(name)).await
    }

    /// A blob that fits into one response, such as the configuration of an image. `sha256` is in hexadecimal.
    ///
    /// # Errors
    /// `NotFound`, another refusal of the node, or why it did not answer.
    pub async fn get_blob(&self, repository: &str, sha256: &str) -> Result<Bytes, CallError> {
        Ok(self.get_json(&format!("{repository}/blobs/sha256:{sha256}")).await?.bytes)
    }

    /// An index of the manifests whose subject has the hash `sha256`.
    ///
    /// # Errors
    /// The node's refusal, or why it did not answer.
    pub async fn get_referrers(&self, repository: &str, sha256: &str) -> Result<Manifest, CallError> {
        self.get_json(&format!("{repository}/referrers/sha256:{sha256}")).await
    }

    async fn get_json(&self, path: &str) -> Result<Manifest, CallError> {
        let get = async {
            let request = self.request(Method::GET, PATH, path, &[]);
            let response = checked(self.send(request, full_body(Bytes::new())).await?).await?;
            let media_type = response.headers().get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
            Ok(Manifest { media_type: media_type.unwrap_or_default().to_owned(), bytes: bytes(response).await? })
        };
        Self { timeout: self.timeout.saturating_add(FETCH_TIME), ..self.clone() }.start_stream(get).await
    }

    /// The images of one repository, or of all.
    ///
    /// # Errors
    /// The node's refusal, or why it did not answer.
    pub async fn list_images(&self, repository: Option<&str>) -> Result<Vec<ImageInfo>, CallError> {
        let mut all = Vec::new();
        let mut next = Some(String::new());
        while let Some(after) = next {
            let query = [("repository", repository.unwrap_or_default()), ("after", &after)];
            let request = self.request(Method::GET, PATH, "", &query);
            let page = async { json::<Images>(self.send(request, full_body(Bytes::new())).await?).await };
            let page = self.start_stream(page).await?;
            all.extend(page.images);
            next = page.next;
        }
        Ok(all)
    }

    /// Deletes a tag, or an image with its tags, and what nothing needs after that.
    ///
    /// # Errors
    /// `NotFound`, another refusal of the node, or why it did not answer.
    pub async fn delete_image(&self, name: &str) -> Result<Removed, CallError> {
        let request = self.request(Method::DELETE, PATH, &manifest_path(name), &[]);
        self.call(async { json(self.send(request, full_body(Bytes::new())).await?).await }).await
    }

    /// Deletes the images that no tag or pin needs, and that were put at least `age` ago.
    ///
    /// # Errors
    /// The node's refusal, or why it did not answer.
    pub async fn prune_images(&self, age: Duration, dry_run: bool) -> Result<Removed, CallError> {
        let age = format!("{}ms", age.as_millis());
        let dry_run = dry_run.to_string();
        let request = self.request(Method::POST, PATH, "_prune", &[("older-than", &age), ("dry-run", &dry_run)]);
        self.call(async { json(self.send(request, full_body(Bytes::new())).await?).await }).await
    }
}

async fn checked(response: Response<Incoming>) -> Result<Response<Incoming>, ConnectError> {
    if response.status().is_success() { Ok(response) } else { Err(error(response).await) }
}
