//! The reading half of the OCI distribution API, for the images among the files.
//!
//! See <https://github.com/opencontainers/distribution-spec/blob/main/spec.md#pull>. It serves no other files.

use super::{FileApi, Reply, WAIT, is_under, json, json_response};
use crate::status::OrStatus as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use connectrpc::{ConnectError, ConnectRpcBody, ErrorCode};
use http::header::{AUTHORIZATION, ETAG, WWW_AUTHENTICATE};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode};
use peat_content::State;
use peat_images::{Entry, Reference, Repository, Version};
use peat_node_core::ids::Key;
use peat_node_service::handle::{FileError, file_key};
use serde_json::json;
use tokio_util::sync::CancellationToken;

/// Whether a request is for the registry.
pub(crate) fn is_for<B>(request: &Request<B>) -> bool {
    is_under(request, "/v2")
}

/// Takes the password of `docker login` as a token of the API.
pub(crate) fn accept_password(headers: &mut HeaderMap) {
    let token = |value: &HeaderValue| {
        let login = String::from_utf8(STANDARD.decode(value.to_str().ok()?.strip_prefix("Basic ")?).ok()?).ok()?;
        HeaderValue::try_from(format!("Bearer {}", login.split_once(':')?.1)).ok()
    };
    if let Some(token) = headers.get(AUTHORIZATION).and_then(token) {
        headers.insert(AUTHORIZATION, token);
    }
}

/// An error in the form that clients of registries show.
pub(crate) fn refuse(error: &ConnectError) -> Response<ConnectRpcBody> {
    let (code, status) = match error.code {
        ErrorCode::NotFound => ("MANIFEST_UNKNOWN", StatusCode::NOT_FOUND),
        ErrorCode::InvalidArgument => ("NAME_INVALID", StatusCode::BAD_REQUEST),
        ErrorCode::Unauthenticated => ("UNAUTHORIZED", StatusCode::UNAUTHORIZED),
        ErrorCode::Unimplemented | ErrorCode::FailedPrecondition => ("UNSUPPORTED", StatusCode::METHOD_NOT_ALLOWED),
        _ => ("UNAVAILABLE", error.http_status()),
    };
    let body = json!({ "errors": [{ "code": code, "message": error.message }] });
    let mut response = json_response(body.to_string());
    *response.status_mut() = status;
    if status == StatusCode::UNAUTHORIZED {
        response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static(r#"Basic realm="peat""#));
    }
    response
}

impl FileApi {
    pub(super) async fn pull(&self, request: &Parts, revoked: CancellationToken) -> Result<Reply, ConnectError> {
        let path = request.uri.path().get("/v2/".len()..).unwrap_or_default();
        // Clients show no reason if this first request fails.
        if path.is_empty() {
            let (mut response, _) = json(&json!({}))?;
            response.headers_mut().insert("docker-distribution-api-version", HeaderValue::from_static("registry/2.0"));
            return Ok((response, None));
        }
        if !self.has_registry {
            return Err(ConnectError::unimplemented("this node serves no images: start it with --registry"));
        }
        if !request.method.is_safe() {
            return Err(ConnectError::unimplemented(
                "images are not pushed: use `docker save IMAGE | peat-node image put -`",
            ));
        }
        let unknown = || ConnectError::not_found("the node answers only for manifests, blobs and tags");
        let (rest, last) = path.rsplit_once('/').ok_or_else(unknown)?;
        let (name, kind) = rest.rsplit_once('/').ok_or_else(unknown)?;
        // containerd tells a mirror the registry of the image.
        let mut query = url::form_urlencoded::parse(request.uri.query().unwrap_or_default().as_bytes());
        let full_name =
            query.find(|(key, _)| key == "ns").map_or_else(|| name.to_owned(), |(_, host)| format!("{host}/{name}"));
        let repository: Repository = full_name.parse().map_err(ConnectError::invalid_argument)?;
        let version = match (kind, last.replace("%3A", ":").parse().map_err(ConnectError::invalid_argument)?) {
            ("tags", _) => return self.tags(name, &repository).await,
            ("manifests", version) | ("blobs", version @ Version::Digest(_)) => version,
            _ => return Err(unknown()),
        };
        let image = Reference { repository, version };
        let lacks = || ConnectError::not_found(format!("the mesh has no {image}: see `peat-node image list`"));
        let key = self.find(&image).await.or_status()?.ok_or_else(lacks)?;
        let is_get = request.method == Method::GET;
        // Clients try only a few times, so a request lasts while bytes may come.
        let mut state = State::Fetching;
        while is_get && state == State::Fetching {
            state = self.node.fetch_file(&key, WAIT).await.or_status()?.0.status.state;
        }
        let wait = is_get.then_some(std::time::Duration::ZERO);
        let (mut response, body) = self.get(&key, wait, (&request.method, &request.headers), revoked).await?;
        let hash = response.headers().get(ETAG).and_then(|tag| tag.to_str().ok()).unwrap_or_default().replace('"', "");
        if matches!(&image.version, Version::Digest(asked) if *asked != hash) {
            return Err(lacks());
        }
        let digest = HeaderValue::try_from(format!("sha256:{hash}")).map_err(|_| lacks())?;
        response.headers_mut().insert("docker-content-digest", digest);
        Ok((response, body))
    }

    /// The file of a tag, or one with the blob of a digest.
    async fn find(&self, image: &Reference) -> Result<Option<Key>, FileError> {
        let Version::Digest(hash) = &image.version else {
            let key = file_key(&image.path())?;
            return Ok(self.node.get(key.clone()).await?.map(|_| key));
        };
        let keys =
            self.node.list_files(&image.repository.blobs(), "", usize::MAX).await?.into_iter().map(|(key, _)| key);
        Ok(keys.rev().find(|key| key.doc_id().ends_with(hash) && Entry::parse(key.doc_id()).is_some()))
    }

    async fn tags(&self, name: &str, repository: &Repository) -> Result<Reply, ConnectError> {
        let prefix = repository.tags();
        let files = self.node.list_files(&prefix, "", usize::MAX).await.or_status()?;
        let names = files.iter().map(|(key, _)| key.doc_id()).filter(|name| Entry::parse(name).is_some());
        json(&json!({ "name": name, "tags": names.filter_map(|name| name.strip_prefix(&prefix)).collect::<Vec<_>>() }))
    }
}
