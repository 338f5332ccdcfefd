//! One connection to a NATS server, which reports what the library would hide behind a reconnect.

use super::login::Login;
use super::wire::NO_GREETING;
use crate::config::brokers::Broker;
use crate::topics::Syntax;
use anyhow::{Context as _, Result, anyhow, bail, ensure};
use async_nats::jetstream::{self, response::Response};
use async_nats::{AuthError, Client, ConnectOptions, Event, RequestErrorKind};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use tokio::sync::watch;

/// Nobody subscribes to it, so the server answers at once. The name is upstream's, which users' access rules allow.
const PROBE: &str = "_PEAT.NATS_BRIDGE.READINESS";

/// Precedes the quoted subject in an error after which the server keeps the connection.
const DENIED: &str = "Permissions Violation for Publish to ";

#[derive(Deserialize)]
struct StreamNames {
    streams: Option<BTreeSet<String>>,
}

pub(super) struct Connection {
    pub(super) client: Client,
    pub(super) jetstream: jetstream::Context,
    /// The first disconnect, or error of the server.
    fault: watch::Sender<Option<String>>,
}

impl Connection {
    pub(super) async fn open(broker: &Broker, login: Login) -> Result<Self> {
        let url = broker.url(Syntax::Nats)?;
        let fault = watch::Sender::new(None);
        let faults = fault.clone();
        let report = move |event| {
            record_fault(&faults, &event);
            std::future::ready(())
        };
        let answer = move |nonce: Vec<u8>| std::future::ready(login.answer(&nonce).map_err(AuthError::new));
        let mut options = ConnectOptions::with_auth_callback(answer).name("peat-bridge").event_callback(report);
        if url.scheme() == "tls" {
            options = options.require_tls(true).tls_client_config(broker.tls.client_config()?);
        }
        if broker.handshake_first {
            options = options.tls_first();
        }
        let client = match options.connect(url.as_str()).await {
            Err(error) if error.to_string().contains("expected INFO") && !broker.handshake_first => {
                Err(error).context(NO_GREETING)
            }
            connected => connected.map_err(Into::into),
        };
        let client = client.with_context(|| format!("connect to {url}"))?;
        Ok(Self { jetstream: jetstream::new(client.clone()), client, fault })
    }

    /// Resolves when the connection is lost, or the server has refused something.
    pub(super) async fn fault(&self) -> anyhow::Error {
        let mut faults = self.fault.subscribe();
        let fault = faults.wait_for(Option::is_some).await.ok().and_then(|fault| fault.clone());
        anyhow!("the connection has failed: {}", fault.unwrap_or_default())
    }

    /// Succeeds if the server has handled, and not refused, everything that was sent.
    pub(super) async fn confirm(&self) -> Result<()> {
        self.first_denied(&[]).await.map(drop)
    }

    /// The same, but the server may have denied messages. `subjects`: of those that were published since the last call.
    pub(super) async fn first_denied(&self, subjects: &[String]) -> Result<Option<usize>> {
        let place = |fault: &str| {
            let (_, quoted) = fault.split_once(DENIED)?;
            let denied: String = serde_json::from_str(quoted).ok()?;
            subjects.iter().position(|subject| *subject == denied)
        };
        let is_fatal = |fault: &Option<String>| fault.as_deref().is_some_and(|fault| place(fault).is_none());
        let mut faults = self.fault.subscribe();
        tokio::select! {
            answer = self.client.request(PROBE, "".into()) => {
                if let Err(error) = answer
                    && error.kind() != RequestErrorKind::NoResponders
                {
                    bail!("the server does not answer: {error}");
                }
            }
            _ = faults.wait_for(is_fatal) => {}
        }
        // The task that reports events is woken before this one, but let it finish.
        tokio::task::yield_now().await;
        if is_fatal(&self.fault.borrow()) {
            return Err(self.fault().await);
        }
        ensure!(self.client.statistics().connects.load(Ordering::Relaxed) == 1, "the connection was lost");
        Ok(self.fault.send_replace(None).as_deref().and_then(place))
    }

    /// Calls the API of JetStream.
    pub(super) async fn request<T: DeserializeOwned>(&self, subject: &str, request: &Value) -> Result<T> {
        let call = || format!("$JS.API.{subject}");
        match self.jetstream.request(subject.to_owned(), request).await.with_context(call)? {
            Response::Ok(answer) => Ok(answer),
            Response::Err { error } => Err(error).with_context(call),
        }
    }

    /// The streams of JetStream that have a subject of `filter`.
    pub(super) async fn streams_with(&self, filter: &str) -> Result<BTreeSet<String>> {
        let StreamNames { streams } = self.request("STREAM.NAMES", &json!({"subject": filter})).await?;
        Ok(streams.unwrap_or_default())
    }
}

/// Records an event after which messages may be missing. The first one stays, because it is the cause.
fn record_fault(faults: &watch::Sender<Option<String>>, event: &Event) {
    match event {
        Event::SlowConsumer(_) | Event::Disconnected | Event::Closed | Event::ServerError(_) => {
            faults.send_modify(|fault| *fault = fault.take().or_else(|| Some(event.to_string())));
        }
        Event::Connected | Event::LameDuckMode | Event::Draining | Event::ClientError(_) => {}
    }
}
