//! The requests that write: uploads of blobs, manifests, and deletes.

use super::super::query::Query;
use super::super::{CHUNK_BYTES, Reply, json, next_bytes, receive, reserve_upload};
use super::uploads::Session;
use super::{Call, DIGEST_HEADER, Place, Refused, hash, images, repository, status, with_headers};
use crate::memory::RequestMemory;
use crate::status::OrStatus as _;
use connectrpc::{ConnectError, ErrorCode};
use http::header::{CONTENT_RANGE, CONTENT_TYPE};
use http::{Method, StatusCode};
use hyper::body::{Body, Bytes};
use peat_content::{Hash, ImageOptions};
use peat_images::MAX_JSON_BYTES;
use peat_node_core::memory::JsonShape;
use peat_node_service::call_memory::Purpose;
use peat_node_service::handle::{FileError, NewManifest};

impl Call<'_> {
    /// The usual advice for a site, to write below its own name, does not fit an image.
    pub(super) async fn check_may_write(&self) -> Result<(), ConnectError> {
        let advice = "do that at the hub, or add `peat.files:all` to spec.site.write in the site's PeatPeer";
        self.api.node.check_may_put_images().await.or_status().map_err(|error| match error.code {
            ErrorCode::PermissionDenied => {
                ConnectError::permission_denied(format!("this site may not change images: {advice}"))
            }
            _ => error,
        })
    }

    pub(super) async fn begin_upload(
        &self,
        place: &Place<'_>,
        body: impl Body<Data = Bytes> + Unpin,
    ) -> Result<Reply, Refused> {
        self.check_may_write().await?;
        let mut session = Session::new(place.repository.clone());
        if let Some(digest) = self.parameter("mount").and_then(|digest| hash(&digest).ok()) {
            let from = self.parameter("from").and_then(|name| repository(&name).ok());
            let view = from
                .map_or_else(|| self.contents.blob_anywhere(digest), |from| self.contents.blob(&from, digest, false));
            if view.is_some_and(|view| self.contents.stage(&place.repository, view)) {
                return Ok(self.created(place, "blobs", digest));
            }
        } else if let Some(digest) = self.parameter("digest") {
            let digest = hash(&digest)?;
            session = self.receive(session, body).await?;
            return self.finish(place, session, digest).await;
        }
        self.suspend(place, session, StatusCode::ACCEPTED)
    }

    pub(super) async fn continue_upload(
        &self,
        place: &Place<'_>,
        id: &str,
        body: impl Body<Data = Bytes> + Unpin,
    ) -> Result<Reply, Refused> {
        let method = &self.request.method;
        let digest =
            (method == Method::PUT).then(|| hash(&self.parameter("digest").unwrap_or_default())).transpose()?;
        let unknown = || ConnectError::not_found("the upload has ended, or was idle for too long: start it again");
        let session = self.api.uploads.take(&place.repository, id);
        let session = session.ok_or_else(|| Refused::new("BLOB_UPLOAD_UNKNOWN", unknown()))?;
        match *method {
            Method::GET => return self.suspend(place, session, StatusCode::NO_CONTENT),
            Method::DELETE => return Ok(status(StatusCode::NO_CONTENT)),
            _ => {}
        }
        let size = session.size();
        let start = |range: &str| {
            range.trim_start_matches("bytes").trim_start_matches([' ', '=']).split('-').next()?.parse().ok()
        };
        if self.header(&CONTENT_RANGE).is_some_and(|range| start(range) != Some(size)) {
            let progress = self.suspend(place, session, StatusCode::ACCEPTED)?.0.into_parts().0.headers;
            let error = ConnectError::out_of_range(format!("the next chunk of this upload begins at byte {size}"));
            let refused =
                Refused::new("BLOB_UPLOAD_INVALID", error.with_http_status(StatusCode::RANGE_NOT_SATISFIABLE));
            let mut response = refused.into_response();
            response.headers_mut().extend(progress);
            return Ok((response, None));
        }
        let session = self.receive(session, body).await?;
        match digest {
            Some(digest) => self.finish(place, session, digest).await,
            None => self.suspend(place, session, StatusCode::ACCEPTED),
        }
    }

    /// Adds a body to an upload. An error ends the upload, and frees its space.
    async fn receive(&self, mut session: Session, body: impl Body<Data = Bytes> + Unpin) -> Result<Session, Refused> {
        let upload = session.upload.take().map_or_else(|| self.api.node.upload(body.size_hint().lower()), Ok)?;
        let length = body.size_hint().exact().map(|length| length.saturating_add(upload.size()));
        session.memory = Some(reserve_upload(self.request, length).await?);
        session.upload = Some(receive(upload, body).await?);
        Ok(session)
    }

    async fn finish(&self, place: &Place<'_>, session: Session, digest: Hash) -> Result<Reply, Refused> {
        let upload = session.upload.map_or_else(|| self.api.node.upload(0), Ok)?;
        let (view, _lease) = upload.finish(String::new(), Some(digest)).await.map_err(FileError::from)?;
        self.contents.stage(&place.repository, view);
        Ok(self.created(place, "blobs", digest))
    }

    /// Keeps an upload for its next request.
    fn suspend(&self, place: &Place<'_>, mut session: Session, code: StatusCode) -> Result<Reply, Refused> {
        session.memory = None;
        let chunk = self.api.memory.try_reserve(Purpose::Session, session.size().min(CHUNK_BYTES) as usize);
        session.memory = Some(chunk.or_status().map_err(|error| Refused::new("TOOMANYREQUESTS", error))?);
        let id = session.id.clone();
        let last = session.size().saturating_sub(1);
        let busy = || {
            Refused::new(
                "TOOMANYREQUESTS",
                ConnectError::resource_exhausted("too many uploads are open: try again when others have finished"),
            )
        };
        self.api.uploads.keep(session).then_some(()).ok_or_else(busy)?;
        let location = self.location(place, &format!("blobs/uploads/{id}"));
        Ok(with_headers(
            status(code),
            [("location", location), ("range", format!("0-{last}")), ("docker-upload-uuid", id)],
        ))
    }

    fn created(&self, place: &Place<'_>, kind: &str, digest: Hash) -> Reply {
        let location = self.location(place, &format!("{kind}/sha256:{digest}"));
        with_headers(status(StatusCode::CREATED), [("location", location), (DIGEST_HEADER, format!("sha256:{digest}"))])
    }

    pub(super) async fn put_manifest(
        &self,
        place: &Place<'_>,
        version: &str,
        mut body: impl Body<Data = Bytes> + Unpin,
    ) -> Result<Reply, Refused> {
        let name = place.image(version)?;
        let mut from = place.repository.clone();
        let mut options = ImageOptions::default();
        if self.is_own {
            let query = Query::parse(self.query(), &["priority", "to", "ttl", "pin", "from"])?;
            options = query.image_options()?;
            from = self.parameter("from").map_or(Ok(from), |name| repository(&name))?;
        }
        self.check_may_write().await?;
        let length = body.size_hint().exact().unwrap_or(MAX_JSON_BYTES).min(MAX_JSON_BYTES) as usize;
        let _text = RequestMemory::of(&self.request.extensions).reserve_transfer(length).await.or_status()?;
        let mut bytes = Vec::new();
        let announced = body.size_hint().lower();
        while announced.max(bytes.len() as u64) <= MAX_JSON_BYTES
            && let Some(more) = next_bytes(&mut body).await?
        {
            bytes.extend(more);
        }
        if announced.max(bytes.len() as u64) > MAX_JSON_BYTES {
            let error = ConnectError::invalid_argument("the manifest is larger than the limit of 4 MiB");
            return Err(Refused::new("MANIFEST_INVALID", error.with_http_status(StatusCode::PAYLOAD_TOO_LARGE)));
        }
        let _parsed =
            self.api.memory.reserve(Purpose::Documents, JsonShape::of(&bytes).parsed_bytes()).await.or_status()?;
        let media_type = self.header(&CONTENT_TYPE).and_then(|text| text.split(';').next()).unwrap_or_default().trim();
        let new = NewManifest { name, media_type, bytes: &bytes, from, is_strict: !self.is_own, options };
        let (digest, subject) = self.api.node.put_manifest(new).await?;
        Ok(with_headers(
            self.created(place, "manifests", digest),
            subject.map(|hash| ("oci-subject", format!("sha256:{hash}"))),
        ))
    }

    pub(super) async fn delete_manifest(&self, place: &Place<'_>, version: &str) -> Result<Reply, Refused> {
        self.check_may_write().await?;
        let removal = self.contents.plan_delete(&place.image(version)?, self.is_own)?;
        self.api.node.apply(&removal.plan).await?;
        Ok(if self.is_own { json(&images::removed([removal]))? } else { status(StatusCode::ACCEPTED) })
    }

    /// Only an upload that no manifest names can be deleted on its own.
    pub(super) fn delete_blob(&self, place: &Place<'_>, digest: Hash) -> Result<Reply, Refused> {
        let was_staged =
            self.contents.unstage(|repository, hash, _| (repository, hash) == (&place.repository, digest)) > 0;
        match self.contents.blob(&place.repository, digest, false) {
            Some(_) => {
                Err(ConnectError::failed_precondition("an image needs this blob: delete its manifest instead").into())
            }
            None if was_staged => Ok(status(StatusCode::ACCEPTED)),
            None => Err(Refused::new("BLOB_UNKNOWN", ConnectError::not_found("the repository has no such blob"))),
        }
    }
}
