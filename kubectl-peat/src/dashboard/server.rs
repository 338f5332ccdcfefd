//! Serves the dashboard on loopback: the document at `/`, and the current view at `/view`.
//!
//! The view needs the token from the fragment of the printed address, because other users of the machine can reach the
//! port too. The script sends it in a header. A cookie would also go to every other port of this host.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use axum::extract::{Request, State};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use http::header::{AUTHORIZATION, CACHE_CONTROL};
use http::{HeaderMap, HeaderValue, StatusCode, Uri};
use jiff::Timestamp;
use peat_serve::{admin, origin, page};
use ring::rand::{SecureRandom as _, SystemRandom};
use sha2::{Digest as _, Sha256};
use tokio::net::TcpListener;
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;

use super::document;
use super::mirror::Mirror;
use super::view::{Source, View};
use crate::error::Error;

/// Some findings begin with time alone, so a view is built again after this even if no object has changed.
const MAX_VIEW_AGE: Duration = Duration::from_secs(5);

/// A port on loopback, and the address of the page there.
pub(crate) struct Server {
    listener: TcpListener,
    url: String,
    shared: Arc<Shared>,
}

struct Shared {
    mirror: Mirror,
    source: Source,
    /// The SHA-256 of the header that has the token. The time that a comparison of hashes takes gives no token away.
    authorization: [u8; 32],
    document: String,
    policy: HeaderValue,
    /// The lock lets one request at a time build a view.
    latest: Mutex<Option<Built>>,
}

/// A view as JSON.
struct Built {
    json: String,
    /// Counts the views that differed, so that a page fetches each only once.
    version: u64,
    /// [`Mirror::changes`] before it was built.
    changes: u64,
    at: Instant,
}

impl Server {
    /// Opens a free port, and draws the token.
    pub(crate) async fn bind(mirror: Mirror, source: Source) -> Result<Self, Error> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.map_err(Error::Port)?;
        let address = listener.local_addr().map_err(Error::Port)?;
        let mut token = [0; 16];
        SystemRandom::new().fill(&mut token).map_err(|_| Error::Failed("the system gives no random numbers".into()))?;
        let token = hex::encode(token);
        let policy = HeaderValue::try_from(document::policy() + "; frame-ancestors 'none'");
        let shared = Shared {
            mirror,
            source,
            authorization: Sha256::digest(format!("Bearer {token}")).into(),
            document: document::live(),
            policy: policy.map_err(|error| Error::Failed(format!("build the policy of the page: {error}")))?,
            latest: Mutex::default(),
        };
        Ok(Self { listener, url: format!("http://{address}/#{token}"), shared: Arc::new(shared) })
    }

    /// The address of the page, with the token.
    pub(crate) fn url(&self) -> &str {
        &self.url
    }

    /// Serves until it is dropped.
    pub(crate) async fn serve(self) {
        let routes = Router::new().route("/", get(send_document)).route("/view", get(send_view));
        let routes = routes.layer(middleware::from_fn(refuse_other_pages)).with_state(self.shared);
        admin::serve(self.listener, routes, CancellationToken::new()).await;
    }
}

async fn refuse_other_pages(request: Request, next: Next) -> Response {
    if !origin::is_for_loopback(&request) || origin::check(&request, &[]).is_err() {
        return (StatusCode::FORBIDDEN, "open the address that kubectl peat dashboard has printed\n").into_response();
    }
    next.run(request).await
}

async fn send_document(State(shared): State<Arc<Shared>>) -> Response {
    (page::headers("text/html; charset=utf-8", shared.policy.clone()), shared.document.clone()).into_response()
}

/// The query `known=VERSION` leaves out a view that the page has.
async fn send_view(State(shared): State<Arc<Shared>>, uri: Uri, headers: HeaderMap) -> Response {
    let authorization = headers.get(AUTHORIZATION).map_or(&[][..], HeaderValue::as_bytes);
    if Sha256::digest(authorization)[..] != shared.authorization {
        return (StatusCode::UNAUTHORIZED, "the token is missing or wrong\n").into_response();
    }
    let known = uri.query().and_then(|query| query.strip_prefix("known=")?.parse().ok());
    let Ok(Ok(answer)) = tokio::task::spawn_blocking(move || shared.answer(known)).await else {
        return StatusCode::INTERNAL_SERVER_ERROR.into_response();
    };
    let mut response = (page::headers("application/json", HeaderValue::from_static("sandbox")), answer).into_response();
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

impl Shared {
    fn answer(&self, known: Option<u64>) -> serde_json::Result<String> {
        let mut latest = self.latest.blocking_lock();
        // Before the objects are read, so that a view is never older than the answer says.
        let contact = self.mirror.contact(Timestamp::now());
        let changes = self.mirror.changes();
        let is_current = latest.as_ref().is_some_and(|it| it.changes == changes && it.at.elapsed() < MAX_VIEW_AGE);
        if !is_current && let Some(objects) = self.mirror.objects() {
            let json = serde_json::to_string(&View::new(objects, &self.source, Timestamp::now()))?;
            let version = latest.as_ref().map_or(1, |last| last.version + u64::from(last.json != json));
            *latest = Some(Built { json, version, changes, at: Instant::now() });
        }
        let contact = serde_json::to_string(&contact)?;
        Ok(match latest.as_ref().filter(|built| Some(built.version) != known) {
            Some(Built { json, version, .. }) => {
                format!(r#"{{"contact":{contact},"version":{version},"view":{json}}}"#)
            }
            None => format!(r#"{{"contact":{contact}}}"#),
        })
    }
}
