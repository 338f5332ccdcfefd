//! The OCI distribution API: <https://github.com/opencontainers/distribution-spec/blob/main/spec.md>.
//!
//! It is at `/v2/` for nodes with `--registry`. `peat-node image` uses the same requests at `/images/`, where they take
//! more parameters and belong to the node's API.

mod error;
mod images;
mod pull;
mod push;
mod uploads;

pub(super) use error::Refused;
pub(super) use uploads::Uploads;

use super::{FileApi, Reply, WAIT, empty, is_under, json};
use crate::Surface;
use crate::access::Scope;
use crate::status::OrStatus as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use connectrpc::{ConnectError, ConnectRpcBody};
use http::header::AUTHORIZATION;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode};
use hyper::body::{Body, Bytes};
use peat_content::{Contents, Delivered, Hash};
use peat_images::{FOLDER, Reference, Repository, Version, digest_hex};
use peat_node_core::ids::FILE_COLLECTION;
use percent_encoding::percent_decode_str;
use serde_json::json;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

const PATH: &str = "/v2";
const DIGEST_HEADER: &str = "docker-content-digest";

/// Whether a request is for the registry at `/v2/`.
pub(crate) fn is_for<B>(request: &Request<B>) -> bool {
    is_under(request, PATH)
}

/// Takes the password of `docker login` as a token of the API.
pub(crate) fn accept_password(headers: &mut HeaderMap) {
    if let Some(token) = headers.get(AUTHORIZATION).and_then(bearer_of_basic) {
        headers.insert(AUTHORIZATION, token);
    }
}

/// The password of a `Basic` login as a `Bearer` token. The user name is ignored.
fn bearer_of_basic(value: &HeaderValue) -> Option<HeaderValue> {
    let login = String::from_utf8(STANDARD.decode(value.to_str().ok()?.strip_prefix("Basic ")?).ok()?).ok()?;
    HeaderValue::try_from(format!("Bearer {}", login.split_once(':')?.1)).ok()
}

/// An error in the form that clients of registries show.
pub(crate) fn refuse(error: ConnectError) -> Response<ConnectRpcBody> {
    Refused::from(error).into_response()
}

/// What a path names in its repository.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Resource<'a> {
    Manifest(&'a str),
    Blob(&'a str),
    /// Empty for a new one.
    Upload(&'a str),
    Referrers(&'a str),
    Tags,
}

/// Splits a path from its end, since the name of a repository may have any word in it.
fn split(path: &str) -> Option<(&str, Resource<'_>)> {
    let (rest, last) = path.rsplit_once('/')?;
    Some(match rest.rsplit_once('/')? {
        (name, "manifests") => (name, Resource::Manifest(last)),
        (name, "blobs") if last == "uploads" => (name, Resource::Upload("")),
        (name, "blobs") => (name, Resource::Blob(last)),
        (rest, "uploads") => (rest.strip_suffix("/blobs")?, Resource::Upload(last)),
        (name, "referrers") => (name, Resource::Referrers(last)),
        (name, "tags") if last == "list" => (name, Resource::Tags),
        _ => return None,
    })
}

/// One request.
struct Call<'a> {
    api: &'a FileApi,
    contents: &'a Contents,
    request: &'a Parts,
    /// Whether it came to `/images/`.
    is_own: bool,
    /// At the registry of a site: all that it serves.
    delivered: Option<Arc<Delivered>>,
    revoked: CancellationToken,
}

/// A repository, and its name in the request.
struct Place<'a> {
    repository: Repository,
    name: &'a str,
}

impl FileApi {
    pub(super) async fn registry(
        &self,
        request: Request<impl Body<Data = Bytes> + Unpin>,
        scope: Scope,
        revoked: CancellationToken,
    ) -> Result<Reply, Refused> {
        let is_own = !is_for(&request);
        let (request, body) = request.into_parts();
        let path = percent_decode_str(request.uri.path()[1..].split_once('/').map_or("", |(_, rest)| rest));
        let path = path.decode_utf8_lossy();
        if !is_own {
            // Clients show no reason if this first request fails.
            if path.is_empty() {
                return Ok(with_headers(
                    json(&json!({}))?,
                    [("docker-distribution-api-version", "registry/2.0".to_owned())],
                ));
            }
            self.check_right(&request.method, scope)?;
        }
        self.node.holds_part_of(FILE_COLLECTION, FOLDER).or_status()?;
        let contents = self.node.contents()?;
        let mut delivered = None;
        if self.config.surface == Surface::Deliveries {
            let unknown = || ConnectError::unavailable("this store has no certificate of its site yet");
            delivered = Some(contents.delivered(WAIT / 2).await.ok_or_else(unknown)?);
        }
        let call = Call { api: self, contents, request: &request, is_own, delivered, revoked };
        match (&request.method, &*path) {
            (&Method::GET, "") => return call.list(),
            (&Method::GET, "_catalog") => return call.catalog(),
            (&Method::POST, "_prune") if is_own => return call.prune().await,
            _ => {}
        }
        let unknown =
            || Refused::new("NAME_UNKNOWN", ConnectError::not_found("the OCI distribution API has no such path"));
        let (name, resource) = split(&path).ok_or_else(unknown)?;
        // containerd tells a mirror the registry of the image.
        let full_name = call.parameter("ns").map_or_else(|| name.to_owned(), |host| format!("{host}/{name}"));
        let place = Place { repository: repository(&full_name)?, name };
        if let (&Method::GET | &Method::HEAD, Resource::Manifest(version) | Resource::Blob(version)) =
            (&request.method, resource)
            && let Some(reply) = call.get_from_memory(&place, version)
        {
            return Ok(reply);
        }
        match (&request.method, resource) {
            (&Method::GET | &Method::HEAD, Resource::Manifest(version)) => call.get_manifest(&place, version).await,
            (&Method::GET | &Method::HEAD, Resource::Blob(digest)) => call.get_blob(&place, hash(digest)?, scope).await,
            (&Method::GET, Resource::Referrers(digest)) => call.referrers(&place, hash(digest)?).await,
            (&Method::GET, Resource::Tags) => call.tags(&place),
            (&Method::PUT, Resource::Manifest(version)) => call.put_manifest(&place, version, body).await,
            (&Method::DELETE, Resource::Manifest(version)) => call.delete_manifest(&place, version).await,
            (&Method::DELETE, Resource::Blob(digest)) => call.delete_blob(&place, hash(digest)?),
            (&Method::POST, Resource::Upload("")) => call.begin_upload(&place, body).await,
            (&Method::GET | &Method::PATCH | &Method::PUT | &Method::DELETE, Resource::Upload(id)) => {
                call.continue_upload(&place, id, body).await
            }
            (method, _) => Err(ConnectError::unimplemented(format!("this path does not take {method}")).into()),
        }
    }

    fn check_right(&self, method: &Method, scope: Scope) -> Result<(), ConnectError> {
        Err(if !self.config.has_registry {
            ConnectError::unimplemented("this node serves no images: start it with --registry")
        } else if method.is_safe() || self.may_push(scope) {
            return Ok(());
        } else if self.config.accepts_pushes {
            ConnectError::permission_denied("this token may only pull images")
        } else {
            let advice = match self.config.surface {
                Surface::All => "start it with --registry-push, or use `peat-node image put`",
                Surface::Registry => "set spec.registry.pushSecretName in its PeatMesh",
                Surface::Deliveries => "push to the hub, and name the image in a PeatDelivery",
            };
            ConnectError::unimplemented(format!("this node does not accept pushes and deletes: {advice}"))
        })
    }

    fn may_push(&self, scope: Scope) -> bool {
        self.config.accepts_pushes && scope != Scope::Pull
    }
}

impl Call<'_> {
    fn query(&self) -> &str {
        self.request.uri.query().unwrap_or_default()
    }

    fn parameter(&self, name: &str) -> Option<String> {
        let mut pairs = url::form_urlencoded::parse(self.query().as_bytes());
        pairs.find(|(key, _)| key == name).map(|(_, value)| value.into_owned())
    }

    fn header(&self, name: &HeaderName) -> Option<&str> {
        self.request.headers.get(name)?.to_str().ok()
    }

    /// The path of something in a repository.
    fn location(&self, place: &Place<'_>, rest: &str) -> String {
        format!("{}/{}/{rest}", if self.is_own { peat_client::images::PATH } else { PATH }, place.name)
    }
}

impl Place<'_> {
    fn image(&self, version: &str) -> Result<Reference, Refused> {
        let code = if version.contains(':') { "DIGEST_INVALID" } else { "MANIFEST_INVALID" };
        let version: Version = version.parse().map_err(|reason| Refused::invalid(code, reason))?;
        Ok(Reference { repository: self.repository.clone(), version })
    }
}

fn repository(name: &str) -> Result<Repository, Refused> {
    name.parse().map_err(|reason| Refused::invalid("NAME_INVALID", reason))
}

fn hash(digest: &str) -> Result<Hash, Refused> {
    let hash = digest_hex(digest).and_then(|hex| Hash::try_from(hex.to_owned()).ok());
    hash.ok_or_else(|| Refused::invalid("DIGEST_INVALID", "a digest is `sha256:` and 64 hexadecimal digits"))
}

fn status(status: StatusCode) -> Reply {
    (empty(status), None)
}

fn with_headers(mut reply: Reply, headers: impl IntoIterator<Item = (&'static str, String)>) -> Reply {
    let header = |(name, value): (_, String)| Some((HeaderName::from_static(name), HeaderValue::try_from(value).ok()?));
    // A map replaces the values that the reply has.
    reply.0.headers_mut().extend(headers.into_iter().filter_map(header).collect::<HeaderMap>());
    reply
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_may_have_the_words_of_the_api() {
        for (path, expected) in [
            ("a/blobs/manifests/uploads", Some(("a/blobs", Resource::Manifest("uploads")))),
            ("manifests/blobs/uploads/", Some(("manifests", Resource::Upload("")))),
            ("a/blobs/uploads", Some(("a", Resource::Upload("")))),
            ("a/blobs/uploads/blobs/uploads/1", Some(("a/blobs/uploads", Resource::Upload("1")))),
            ("tags/tags/list", Some(("tags", Resource::Tags))),
            ("a/uploads/1", None),
            ("manifests/1", None),
        ] {
            assert_eq!(split(path), expected, "{path}");
        }
    }
}
