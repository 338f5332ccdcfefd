//! One connection to a NATS server, which reports what the library would hide behind a reconnect.

use crate::config::brokers::Broker;
use crate::credentials::secret;
use crate::health::Status;
use crate::topics::Syntax;
use anyhow::{Context as _, Result, anyhow, bail, ensure};
use async_nats::jetstream::{self, response::Response};
use async_nats::{Client, ConnectOptions, Event, Message, RequestErrorKind};
use futures::{Stream, StreamExt as _, stream};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Messages that wait while the node is slow. Core NATS cannot be asked to pause, so further ones are lost.
const MAX_WAITING: usize = 32_768;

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
    /// `password`: one that is in no file.
    pub(super) async fn open(broker: &Broker, password: Option<&str>, status: &Status) -> Result<Self> {
        let url = broker.url(Syntax::Nats)?;
        let fault = watch::Sender::new(None);
        let faults = fault.clone();
        let route = std::sync::Arc::clone(&status.route);
        let report = move |event| {
            match event {
                Event::SlowConsumer(_) => route.lose(1, "Core NATS sends faster than the node stores: use `jetstream`"),
                Event::Disconnected | Event::Closed | Event::ServerError(_) => {
                    faults.send_modify(|fault| *fault = fault.take().or_else(|| Some(event.to_string())));
                }
                Event::Connected | Event::LameDuckMode | Event::Draining | Event::ClientError(_) => {}
            }
            std::future::ready(())
        };
        let mut options =
            ConnectOptions::new().name("peat-bridge").subscription_capacity(MAX_WAITING).event_callback(report);
        if url.scheme() == "tls" {
            options = options.require_tls(true).tls_client_config(broker.tls.client_config()?);
        }
        let password = secret("password_file", broker.password_file.as_ref())?.or_else(|| password.map(str::to_owned));
        options = match (broker.username.clone(), password) {
            (Some(username), password) => options.user_and_password(username, password.unwrap_or_default()),
            (None, Some(token)) => options.token(token),
            (None, None) => options,
        };
        if let Some(credentials) = secret("credentials_file", broker.credentials_file.as_ref())? {
            options = options.credentials(&format!("{credentials}\n")).context("credentials_file")?;
        }
        let client = options.connect(url.as_str()).await.with_context(|| format!("connect to {url}"))?;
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

    /// The messages of Core NATS. Nobody else has them, so those that have arrived still follow a stop or a fault.
    pub(super) async fn subscribe<'a>(
        &'a self,
        subject: String,
        stop: &'a CancellationToken,
    ) -> Result<impl Stream<Item = Result<Message>> + 'a> {
        let subscriber = self.client.subscribe(subject).await?;
        self.confirm().await?;
        Ok(stream::try_unfold(subscriber, move |mut subscriber| async move {
            tokio::select! {
                biased;
                // Without it, a busy task would see no message although one is there.
                message = tokio::task::unconstrained(subscriber.next()) => {
                    Ok(Some((message.context("the subscription has ended")?, subscriber)))
                }
                () = stop.cancelled() => Ok(None),
                fault = self.fault() => Err(fault),
            }
        }))
    }
}
