//! Repeats the requests of sites at the hub's server, one at a time for each writer.

use super::{HEADERS, body, paths};
use crate::config::telemetry::{Protocol, Server};
use crate::credentials::secret;
use crate::health::Route;
use crate::stream::consumer::{Delivery, Failure, MAX_DELIVERIES, Outcome};
use crate::stream::format::Message;
use anyhow::{Context as _, Result};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::StreamExt as _;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use peat_cli::output::ErrorChain;
use prost::Message as _;
use serde_json::Value;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};
use tokio::sync::mpsc;

const TIMEOUT: Duration = Duration::from_secs(60);

/// The longest `Retry-After` that is honoured.
const MAX_PAUSE: Duration = Duration::from_secs(300);

/// How much of an answer is read, and how much of that is shown.
const ANSWER_BYTES: usize = 1 << 20;
const SHOWN_CHARS: usize = 300;

/// Shorter values are no credentials, and hiding them would garble an answer.
const MIN_SECRET_BYTES: usize = 4;

/// The answer of all three signals of OTLP.
#[derive(prost::Message)]
struct OtlpAnswer {
    #[prost(message, optional, tag = "1")]
    partial_success: Option<PartialSuccess>,
}

#[derive(prost::Message)]
struct PartialSuccess {
    #[prost(int64, tag = "1")]
    rejected: i64,
    #[prost(string, tag = "2")]
    error_message: String,
}

pub(crate) struct Forwarder {
    protocol: Protocol,
    server: Server,
    /// With the contents of the certificate files that it was built from.
    client: Mutex<(reqwest::Client, Vec<Vec<u8>>)>,
    route: Arc<Route>,
}

/// How much of a successful request the server has kept.
enum Taken {
    Whole,
    InPart,
}

/// Why a request has failed.
struct Refusal {
    failure: Failure,
    is_too_large: bool,
}

impl From<Failure> for Refusal {
    fn from(failure: Failure) -> Self {
        Self { failure, is_too_large: false }
    }
}

impl Forwarder {
    pub(crate) fn new(protocol: Protocol, server: Server, route: Arc<Route>) -> Result<Self> {
        let contents = server.tls.contents();
        Ok(Self { protocol, client: Mutex::new((build_client(&server)?, contents)), server, route })
    }

    /// A new one after a certificate was renewed.
    fn client(&self) -> Result<reqwest::Client> {
        let mut client = self.client.lock().unwrap_or_else(PoisonError::into_inner);
        let contents = self.server.tls.contents();
        if client.1 != contents {
            *client = (build_client(&self.server)?, contents);
        }
        Ok(client.0.clone())
    }

    /// Runs until the consumer ends.
    pub(crate) async fn run(self, mut deliveries: mpsc::Receiver<Delivery>) {
        let deliveries = futures::stream::poll_fn(|context| deliveries.poll_recv(context));
        deliveries.for_each_concurrent(MAX_DELIVERIES, |delivery| self.deliver(delivery)).await;
    }

    async fn deliver(&self, Delivery { site, messages, outcome: answer, .. }: Delivery) {
        let mut outcome = Outcome::default();
        for message in messages {
            match self.forward(&site, message).await {
                Ok(Taken::Whole) => {}
                Ok(Taken::InPart) => outcome.incomplete += 1,
                Err(failure) => outcome.failure = Some(failure),
            }
            if outcome.failure.is_some() || answer.is_closed() {
                break;
            }
            outcome.taken += 1;
        }
        let _ = answer.send(outcome);
    }

    /// Halves a request that is too large for the server, until it takes the parts. They keep their order.
    async fn forward(&self, site: &str, message: Message) -> Result<Taken, Failure> {
        let mut parts = vec![body::in_standard_encoding(self.protocol, message)];
        let mut result = Ok(Taken::Whole);
        while let Some(part) = parts.pop() {
            let Refusal { failure, is_too_large } = match self.post(site, part.clone()).await {
                Ok(Taken::Whole) => continue,
                Ok(Taken::InPart) => {
                    result = result.and(Ok(Taken::InPart));
                    continue;
                }
                Err(refusal) => refusal,
            };
            match if is_too_large { body::halve(self.protocol, &part) } else { None } {
                Some([first, second]) => parts.extend([second, first]),
                // The other parts still go, and the quarantine then gets the whole request.
                None if matches!(failure, Failure::Rejected(_)) => result = Err(failure),
                None => return Err(failure),
            }
        }
        result
    }

    async fn post(&self, site: &str, message: Message) -> Result<Taken, Refusal> {
        let unavailable = |error: reqwest::Error| {
            // The path and the query may have a token.
            let origin = error.url().map(|url| url.origin().ascii_serialization());
            Failure::unavailable(format!(
                "{}: {}",
                origin.as_deref().unwrap_or("the server"),
                ErrorChain(&error.without_url())
            ))
        };
        let path = message.topic.clone();
        let (request, secrets) = self.request(site, message)?;
        let mut response = request.send().await.map_err(unavailable)?;
        let mut body = Vec::new();
        while body.len() < ANSWER_BYTES
            && let Some(chunk) = response.chunk().await.map_err(unavailable)?
        {
            body.extend_from_slice(&chunk);
        }
        let status = response.status();
        if status.is_success() {
            if let Some(what) = other_service(response.headers(), &body) {
                return Err(
                    Failure::unavailable(format!("the server answers {status} with {what}: check `url`")).into()
                );
            }
            if let (Protocol::Otlp, Some(PartialSuccess { rejected: count @ 1.., error_message })) =
                (self.protocol, partial_success(&body))
            {
                self.route.lose(
                    count.unsigned_abs(),
                    format_args!("the server has refused items of {site}: {}", shown(&error_message, &secrets)),
                );
                return Ok(Taken::InPart);
            }
            return Ok(Taken::Whole);
        }
        if status == StatusCode::NOT_FOUND && self.takes_another_signal(site, &path).await {
            return Err(
                Failure::Rejected(format!("the server answers {status} to {path}, and takes other signals")).into()
            );
        }
        let pause = retry_after(response.headers(), SystemTime::now()).unwrap_or_default().min(MAX_PAUSE);
        let failure = failure(self.protocol, status, &shown(&String::from_utf8_lossy(&body), &secrets), pause);
        Err(Refusal { failure, is_too_large: status == StatusCode::PAYLOAD_TOO_LARGE })
    }

    /// Tells a server of only metrics or only logs from a wrong URL, by empty requests.
    async fn takes_another_signal(&self, site: &str, refused: &str) -> bool {
        for path in paths(self.protocol).iter().filter(|path| **path != refused) {
            let headers = vec![("content-type".to_owned(), "application/json".to_owned())];
            let empty = Message { topic: (*path).to_owned(), payload: "{}".into(), headers, ..Message::default() };
            let Ok((request, _)) = self.request(site, empty) else { return false };
            // Some servers refuse a request without items.
            if request.send().await.is_ok_and(|answer| matches!(answer.status().as_u16(), 200..=299 | 400 | 415 | 422))
            {
                return true;
            }
        }
        false
    }

    /// Only the path among a few, three headers and the body come from the site. Also returns what may be secret in it.
    fn request(&self, site: &str, message: Message) -> Result<(reqwest::RequestBuilder, Vec<String>), Failure> {
        let unavailable = |error: anyhow::Error| Failure::unavailable(format!("{error:#}"));
        if !paths(self.protocol).contains(&message.topic.as_str()) {
            return Err(Failure::Rejected(format!("its path is none of {}", self.protocol.section())));
        }
        let mut url = self.server.url().map_err(unavailable)?;
        if self.protocol == Protocol::Otlp {
            url.set_path(&format!("{}{}", url.path().trim_end_matches('/'), message.topic));
        }
        let mut secrets = Vec::from_iter(url.query().map(str::to_owned));
        secrets.extend(url.query_pairs().map(|(_, value)| value.into_owned()));
        let mut request = self.client().map_err(unavailable)?.post(url).header(header::ACCEPT_ENCODING, "identity");
        let value =
            |text: &str| HeaderValue::try_from(text).map_err(|_| Failure::Rejected("a header is invalid".to_owned()));
        for name in HEADERS {
            if let Some(text) = message.header(name) {
                request = request.header(name, value(text)?);
            }
        }
        for (name, text) in &self.server.headers {
            request = request.header(name, value(&text.replace("{site}", site))?);
            secrets.extend(text.split_whitespace().map(str::to_owned));
        }
        let password = secret("password_file", self.server.password_file.as_ref()).map_err(unavailable)?;
        secrets.extend(password.clone());
        request = match (&self.server.username, password) {
            (Some(username), password) => {
                secrets.push(STANDARD.encode(format!("{username}:{}", password.as_deref().unwrap_or_default())));
                request.basic_auth(username, password)
            }
            (None, Some(token)) => request.bearer_auth(token),
            (None, None) => request,
        };
        secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
        Ok((request.body(message.payload), secrets))
    }
}

fn build_client(server: &Server) -> Result<reqwest::Client> {
    let client = reqwest::Client::builder().tls_backend_preconfigured(server.tls.client_config()?).timeout(TIMEOUT);
    // A redirect would turn the request into one without a body, which may succeed.
    let client = client.redirect(reqwest::redirect::Policy::none());
    client.user_agent(concat!("peat-bridge/", env!("CARGO_PKG_VERSION"))).build().context("set up HTTP")
}

/// The header has seconds or a date.
fn retry_after(headers: &HeaderMap, now: SystemTime) -> Option<Duration> {
    let text = headers.get(header::RETRY_AFTER)?.to_str().ok()?;
    let seconds = text.parse().ok().map(Duration::from_secs);
    seconds.or_else(|| httpdate::parse_http_date(text).ok()?.duration_since(now).ok())
}

/// A server may repeat the request in its answer. `secrets`: the longest first, because one may be part of another.
fn shown(text: &str, secrets: &[String]) -> String {
    let mut text = text.to_owned();
    for secret in secrets.iter().filter(|secret| secret.len() >= MIN_SECRET_BYTES) {
        text = text.replace(secret, "***");
    }
    text.trim().chars().take(SHOWN_CHARS).collect()
}

/// What a successful answer is, if it shows that the request went to something else, which has not stored it.
fn other_service(headers: &HeaderMap, body: &[u8]) -> Option<&'static str> {
    let has = |name, start: &str| headers.get(name).is_some_and(|it| it.as_bytes().starts_with(start.as_bytes()));
    // Some servers call an empty answer HTML.
    if has(header::CONTENT_TYPE, "text/html") && body.contains(&b'<') {
        Some("a web page, such as a login")
    } else if has(header::CONTENT_ENCODING, "snappy") || serde_json::from_slice(body).is_ok_and(is_query_result) {
        Some("the result of a query")
    } else {
        None
    }
}

/// Whether `json` is a list as the query API of Prometheus returns it.
fn is_query_result(json: Value) -> bool {
    json["status"] == "success" && json["data"].is_array()
}

fn failure(protocol: Protocol, status: StatusCode, body: &str, pause: Duration) -> Failure {
    let reason = format!("the server answers {status}: {body}");
    match status.as_u16() {
        // The server may repeat credentials that it refuses.
        401 | 403 | 407 => Failure::Unavailable { reason: format!("the server answers {status}"), pause },
        300..=399 => Failure::Unavailable {
            reason: format!("the server answers {status}: set `url` to its final address"),
            pause,
        },
        // It is busy, or the hub's settings are wrong.
        404 | 405 | 408 | 429 | 502..=504 => Failure::Unavailable { reason, pause },
        400..=499 if protocol == Protocol::RemoteWrite && body.contains("future") => {
            Failure::Rejected(format!("{reason}. Correct the clock of the site"))
        }
        400..=499
            if protocol == Protocol::RemoteWrite && ["out of", "too old"].iter().any(|text| body.contains(text)) =>
        {
            Failure::Rejected(format!("{reason}. Set its out_of_order_time_window above the longest outage"))
        }
        400..=499 => Failure::Rejected(reason),
        // Remote write demands that a sender repeats each 5xx, and OTLP forbids it for the others.
        _ if protocol == Protocol::RemoteWrite => Failure::Undecided(reason),
        _ => Failure::Doubtful(reason),
    }
}

fn partial_success(body: &[u8]) -> Option<PartialSuccess> {
    let Ok(json) = serde_json::from_slice::<Value>(body) else { return OtlpAnswer::decode(body).ok()?.partial_success };
    let fields = json["partialSuccess"].as_object()?;
    let (_, count) = fields.iter().find(|(name, _)| name.starts_with("rejected"))?;
    // The JSON of protobuf has large numbers as strings.
    let rejected = count.as_i64().or_else(|| count.as_str()?.parse().ok())?;
    let error_message = fields.get("errorMessage").and_then(Value::as_str).unwrap_or_default().to_owned();
    Some(PartialSuccess { rejected, error_message })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answer_of_remote_read_is_no_delivery_and_that_of_a_vendor_is_one() {
        let snappy = HeaderMap::from_iter([(header::CONTENT_ENCODING, HeaderValue::from_static("snappy"))]);
        assert_eq!(other_service(&snappy, b"\0"), Some("the result of a query"));
        assert_eq!(other_service(&HeaderMap::new(), br#"{"status":"success","data":null}"#), None);
    }

    #[test]
    fn pause_is_read_as_seconds_and_as_a_date() {
        let pause = |text| {
            let headers = HeaderMap::from_iter([(header::RETRY_AFTER, HeaderValue::from_static(text))]);
            retry_after(&headers, SystemTime::UNIX_EPOCH).map(|pause| pause.as_secs())
        };
        assert_eq!(["7", "Thu, 01 Jan 1970 00:01:00 GMT", "soon"].map(pause), [Some(7), Some(60), None]);
    }

    #[test]
    fn sample_from_the_future_gets_no_advice_about_the_window() {
        let body = "out of bounds: timestamp is too far in the future";
        assert!(
            failure(Protocol::RemoteWrite, StatusCode::BAD_REQUEST, body, Duration::ZERO).to_string().contains("clock")
        );
    }

    #[test]
    fn refused_items_are_read_in_both_encodings() {
        let rejected = |body: &[u8]| partial_success(body).map(|partial| partial.rejected);
        assert_eq!(rejected(b"\x0a\x06\x08\x07\x12\x02no"), Some(7));
        assert_eq!(rejected(br#"{"partialSuccess":{"rejectedSpans":"3"}}"#), Some(3));
        assert_eq!(rejected(br#"{"partialSuccess":{}}"#), None);
        assert_eq!(rejected(b""), None);
    }
}
