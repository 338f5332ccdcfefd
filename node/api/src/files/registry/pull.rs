//! The requests that read: manifests, blobs, referrers, tags and the catalog.

use super::super::{Reply, json, report};
use super::{Call, DIGEST_HEADER, Place, Refused, hash, with_headers};
use crate::access::Scope;
use connectrpc::{ConnectError, ConnectRpcBody};
use futures::stream::{self, StreamExt as _};
use http::{Method, Response};
use peat_content::{DescriptionError, Hash, ImageError, Lease, Reader, State, View};
use peat_images::{INDEX_TYPE, Version};
use peat_node_service::handle::ManifestError;
use serde_json::json;
use std::time::Duration;
use tokio::time::Instant;

/// How long a request waits for the next version of a tag, or for a referrer, before it is answered without.
const BRIEF_WAIT: Duration = Duration::from_secs(5);

/// How long a request waits for a node that has a blob. containerd gives up after 30 s without a header.
const SEARCH_TIME: Duration = Duration::from_secs(25);

/// Most referrers that are read at a time.
const CONCURRENT_READS: usize = 64;

impl Call<'_> {
    /// A manifest or blob that the store of a site has made itself.
    pub(super) fn get_from_memory(&self, place: &Place<'_>, version: &str) -> Option<Reply> {
        let part = self.delivered.as_ref()?.in_memory(&place.image(version).ok()?)?;
        let body = if self.request.method == Method::GET { part.bytes.clone() } else { Vec::new() };
        let headers = [
            ("content-type", part.media_type.to_owned()),
            ("content-length", part.bytes.len().to_string()),
            (DIGEST_HEADER, format!("sha256:{}", part.sha256)),
        ];
        Some(with_headers((Response::new(ConnectRpcBody::Full(body.into())), None), headers))
    }

    pub(super) async fn get_manifest(&self, place: &Place<'_>, version: &str) -> Result<Reply, Refused> {
        let image = place.image(version)?;
        let view = match (&image.version, &self.delivered) {
            (Version::Digest(_), _) => self.blob(place, hash(version)?, true),
            (Version::Tag(tag), Some(delivered)) => delivered.tag(&place.repository, tag),
            (Version::Tag(_), None) if self.is_own => self.contents.newest(&image),
            (Version::Tag(_), None) => self.contents.resolve(&image, BRIEF_WAIT).await,
        };
        if view.is_none() && self.delivered.is_some() {
            // containerd names the registry of the image. Other clients also ask for signatures that may not exist.
            if self.parameter("ns").is_some() {
                self.contents.record_refusal(&image);
            }
            return Err(ConnectError::not_found(format!("no PeatDelivery has brought {image} to this site")).into());
        }
        if view.is_none() && self.contents.lacks_key(&image) {
            // Any other status would keep clients from pushing the tag again.
            return Err(ConnectError::not_found(format!("{image}: {}", DescriptionError::NoKey)).into());
        }
        self.send(view.ok_or(ImageError::NotFound(image))?).await
    }

    pub(super) async fn get_blob(&self, place: &Place<'_>, digest: Hash, scope: Scope) -> Result<Reply, Refused> {
        let view = self.blob(place, digest, false).map(|view| View { content_type: String::new(), ..view });
        // Such a caller asks whether it must upload the blob. The answer must hold until its manifest comes, whatever
        // is deleted meanwhile.
        let is_probe = self.request.method == Method::HEAD && (self.is_own || self.api.may_push(scope));
        let view = view.filter(|view| !is_probe || self.contents.stage(&place.repository, view.clone()));
        let lacks = || ConnectError::not_found(format!("the mesh has no blob sha256:{digest} in {}", place.repository));
        let view = view.ok_or_else(|| Refused::new("BLOB_UNKNOWN", lacks()))?;
        self.send(view).await
    }

    fn blob(&self, Place { repository, .. }: &Place<'_>, digest: Hash, is_manifest: bool) -> Option<View> {
        match &self.delivered {
            Some(delivered) => delivered.blob(repository, digest, is_manifest),
            None => self.contents.blob(repository, digest, is_manifest),
        }
    }

    /// Answers with a blob, and sends its bytes as they arrive.
    async fn send(&self, view: View) -> Result<Reply, Refused> {
        let lease = if self.request.method == Method::GET { Some(self.fetch(&view).await?) } else { None };
        let digest = format!("sha256:{}", view.sha256);
        let reader = lease.map(|lease| |view, range| Reader::streaming(lease, view, range));
        Ok(with_headers(
            self.api.content(view, &self.request.headers, reader, self.revoked.clone()),
            [(DIGEST_HEADER, digest)],
        ))
    }

    /// Returns when the blob is here, or on its way.
    async fn fetch(&self, view: &View) -> Result<Lease, Refused> {
        let lease = self.contents.request(view.content);
        let start = Instant::now();
        loop {
            let status = self.contents.status(&view.content);
            match status.state {
                State::Here => return Ok(lease),
                // At first, this state only says that neighbours have not answered.
                State::Fetching if status.bytes_here > 0 || start.elapsed() >= BRIEF_WAIT => return Ok(lease),
                State::Fetching | State::Searching if start.elapsed() < SEARCH_TIME => {}
                _ => return Err(report::missing(status, view.size).into()),
            }
            self.contents.wait(&lease, Duration::from_millis(200)).await;
        }
    }

    pub(super) async fn referrers(&self, place: &Place<'_>, subject: Hash) -> Result<Reply, Refused> {
        let views = match &self.delivered {
            Some(delivered) => delivered.referrers(&place.repository, subject),
            None => self.contents.referrers(&place.repository, subject),
        };
        let end = Instant::now() + BRIEF_WAIT;
        let read = async |view: View| {
            let manifest = self.api.node.read_manifest(&view, end.saturating_duration_since(Instant::now())).await?;
            Ok::<_, ManifestError>((view, manifest))
        };
        let reads: Vec<_> = views.into_iter().map(read).collect();
        let results: Vec<_> = stream::iter(reads).buffered(CONCURRENT_READS).collect().await;
        let (found, mut failed): (Vec<_>, Vec<_>) = results.into_iter().partition(Result::is_ok);
        // One that is out of reach must not hide the others. An empty list would say that there is no signature.
        if let Some(Err(error)) = failed.pop()
            && found.is_empty()
        {
            return Err(error.into());
        }
        let filter = self.parameter("artifactType").filter(|kind| !kind.is_empty());
        // Clients do not all escape the `+` of a media type.
        let filter = filter.map(|kind| kind.replace(' ', "+"));
        let found = found.into_iter().flatten().filter(|(_, it)| filter.is_none() || it.artifact_type == filter);
        let descriptors = found.map(|(view, manifest)| {
            let digest = format!("sha256:{}", view.sha256);
            let mut descriptor = json!({ "mediaType": manifest.media_type, "digest": digest, "size": view.size });
            manifest.artifact_type.into_iter().for_each(|kind| descriptor["artifactType"] = json!(kind));
            if !manifest.annotations.is_empty() {
                descriptor["annotations"] = json!(manifest.annotations);
            }
            descriptor
        });
        let index =
            json!({ "schemaVersion": 2, "mediaType": INDEX_TYPE, "manifests": descriptors.collect::<Vec<_>>() });
        let applied = filter.map(|_| ("oci-filters-applied", "artifactType".to_owned()));
        Ok(with_headers(json(&index)?, applied.into_iter().chain([("content-type", INDEX_TYPE.to_owned())])))
    }

    pub(super) fn tags(&self, place: &Place<'_>) -> Result<Reply, Refused> {
        let (after, limit) = self.page()?;
        let lacks = || ConnectError::not_found(format!("the mesh has no repository {}", place.repository));
        let tags = match &self.delivered {
            Some(delivered) => delivered.tags(&place.repository, &after),
            None => self.contents.tags(&place.repository, &after, limit.saturating_add(1)),
        };
        let (tags, link) = self.cut(tags.ok_or_else(|| Refused::new("NAME_UNKNOWN", lacks()))?, limit);
        Ok(with_headers(json(&json!({ "name": place.name, "tags": tags }))?, link))
    }

    pub(super) fn catalog(&self) -> Result<Reply, Refused> {
        let (after, limit) = self.page()?;
        let names = match &self.delivered {
            Some(delivered) => delivered.repositories(&after),
            None => {
                self.contents.repositories(&after, limit.saturating_add(1)).iter().map(ToString::to_string).collect()
            }
        };
        let (names, link) = self.cut(names, limit);
        Ok(with_headers(json(&json!({ "repositories": names }))?, link))
    }

    /// The name after which a page begins, and its length.
    fn page(&self) -> Result<(String, usize), Refused> {
        let limit = self.parameter("n").map_or(Ok(usize::MAX), |text| text.parse());
        let limit = limit
            .map_err(|_| Refused::invalid("PAGINATION_NUMBER_INVALID", "n: write a whole number, 0 or greater"))?;
        Ok((self.parameter("last").unwrap_or_default(), limit))
    }

    /// A page, and the header that leads to the next if there are more names.
    fn cut(&self, mut names: Vec<String>, limit: usize) -> (Vec<String>, Option<(&'static str, String)>) {
        let has_more = names.len() > limit;
        names.truncate(limit);
        if !has_more {
            return (names, None);
        }
        let link = names.last().map(|last| {
            let mut query = url::form_urlencoded::Serializer::new(String::new());
            query
                .append_pair("n", &limit.to_string())
                .append_pair("last", last)
                .extend_pairs(self.parameter("ns").map(|ns| ("ns", ns)));
            ("link", format!("<{}?{}>; rel=\"next\"", self.request.uri.path(), query.finish()))
        });
        (names, link)
    }
}
