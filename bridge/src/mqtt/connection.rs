//! One connection to a broker, with the same calls for MQTT 3.1.1 and 5.

use super::relay::Relay;
use crate::config::brokers::Broker;
use crate::credentials::secret;
use crate::queue;
use crate::stream::consumer::Failure;
use crate::stream::format::{self, EXPIRES_HEADER, MAX_MESSAGE_BYTES, Message};
use crate::topics::{Syntax, is_noncharacter};
use anyhow::{Context as _, Result, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rumqttc::v5::mqttbytes::QoS as QoS5;
use rumqttc::v5::mqttbytes::v5::{self as packets5, PubAckReason, PublishProperties};
use rumqttc::{Outgoing, Packet, QoS, Transport, v5};
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

const KEEP_ALIVE: Duration = Duration::from_secs(30);

/// How long a broker may take to close the connection after a DISCONNECT.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// More than there are packet ids. So a request never waits for the event loop, which may be waiting for its caller.
const MAX_REQUESTS: usize = 1 << 16;

/// The limit of the protocol. With a lower one, a broker would drop larger messages without a word, or repeat them.
const MAX_PACKET_BYTES: u32 = 268_435_455;

/// Unacknowledged messages that the broker may send: enough for a batch while the previous one is written.
const RECEIVE_MAXIMUM: u16 = 2000;

/// Unacknowledged messages that the bridge sends, unless a broker of MQTT 5 allows fewer.
const SEND_MAXIMUM: u16 = 100;

/// The fixed header, the packet id, and the lengths of topic and properties.
const PACKET_OVERHEAD: usize = 16;

/// The properties of MQTT 5 that cross as headers, besides the user's.
const CONTENT_TYPE: &str = "mqtt-content-type";
const PAYLOAD_FORMAT: &str = "mqtt-payload-format";
const RESPONSE_TOPIC: &str = "mqtt-response-topic";
const CORRELATION_DATA: &str = "mqtt-correlation-data";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Session {
    Clean,
    Persistent,
}

struct Login {
    username: String,
    password: String,
}

pub(super) enum Event {
    Subscribed,
    /// With its packet id, unless it has QoS 0.
    Message(Message, Option<u16>),
    /// The next message of [`Client::publish`] has left with this packet id.
    Sent(u16),
    Acknowledged {
        id: u16,
        failure: Option<Failure>,
    },
    /// The broker has refused a message without naming it, and the connection ends.
    TooLarge,
}

pub(super) enum Client {
    V3(rumqttc::AsyncClient),
    V5 { client: v5::AsyncClient, max_packet_bytes: usize, allows_retain: bool },
}

pub(super) struct Events {
    /// Whether the broker still had the session.
    pub(super) is_resumed: bool,
    /// For how many seconds it keeps a session without a connection, if it has a limit and says so.
    pub(super) session_lifetime: Option<u32>,
    queue: queue::Receiver<Event>,
    event_loop: AbortOnDropHandle<Result<Infallible>>,
}

impl Events {
    /// Safe to cancel. Do not call it again after an error.
    pub(super) async fn next(&mut self) -> Result<Event> {
        if let Some(event) = self.queue.receive().await {
            return Ok(event);
        }
        let Err(error) = (&mut self.event_loop).await?;
        Err(error)
    }
}

/// Returns once the broker has accepted the connection.
pub(super) async fn open(broker: &Broker, client_id: &str, session: Session) -> Result<(Client, Events)> {
    let url = broker.url(Syntax::Mqtt)?;
    let tls = (url.scheme() == "mqtts").then_some(&broker.tls);
    let host = url.host_str().unwrap_or_default();
    let default_port = if tls.is_some() { 8883 } else { 1883 };
    let port = url.port().unwrap_or(default_port);
    let password = secret("password_file", broker.password_file.as_ref())?.unwrap_or_default();
    let login = broker.username.clone().map(|username| Login { username, password });
    let open = async {
        let relay = Relay::connect(host, port, tls).await?;
        if broker.is_mqtt_5() {
            open_5(relay, client_id, session, login).await
        } else {
            open_3(relay, client_id, session, login).await
        }
    };
    open.await.with_context(|| format!("connect to {host}:{port}"))
}

async fn open_3(relay: Relay, client_id: &str, session: Session, login: Option<Login>) -> Result<(Client, Events)> {
    let mut options = rumqttc::MqttOptions::new(client_id, &relay.address, 0);
    options.set_transport(Transport::Unix).set_keep_alive(KEEP_ALIVE).set_manual_acks(true).set_inflight(SEND_MAXIMUM);
    options.set_max_packet_size(MAX_PACKET_BYTES as usize, MAX_PACKET_BYTES as usize);
    options.set_clean_session(session == Session::Clean);
    if let Some(Login { username, password }) = login {
        options.set_credentials(username, password);
    }
    let (client, mut event_loop) = rumqttc::AsyncClient::new(options, MAX_REQUESTS);
    let first = event_loop.poll().await.map_err(|error| relay.explain(error))?;
    let rumqttc::Event::Incoming(Packet::ConnAck(answer)) = first else { bail!(NO_CONNACK) };
    let (sender, queue) = queue::channel();
    let event_loop = AbortOnDropHandle::new(tokio::spawn(poll_3(event_loop, relay, sender)));
    Ok((Client::V3(client), Events { is_resumed: answer.session_present, session_lifetime: None, queue, event_loop }))
}

async fn open_5(relay: Relay, client_id: &str, session: Session, login: Option<Login>) -> Result<(Client, Events)> {
    let mut options = v5::MqttOptions::new(client_id, &relay.address, 0);
    options.set_transport(Transport::Unix).set_keep_alive(KEEP_ALIVE).set_manual_acks(true);
    options.set_max_packet_size(Some(MAX_PACKET_BYTES)).set_receive_maximum(Some(RECEIVE_MAXIMUM));
    options.set_outgoing_inflight_upper_limit(SEND_MAXIMUM).set_clean_start(session == Session::Clean);
    if session == Session::Persistent {
        options.set_session_expiry_interval(Some(u32::MAX));
    }
    if let Some(Login { username, password }) = login {
        options.set_credentials(username, password);
    }
    let (client, mut event_loop) = v5::AsyncClient::new(options, MAX_REQUESTS);
    let first = event_loop.poll().await.map_err(|error| relay.explain(error))?;
    let v5::Event::Incoming(packets5::Packet::ConnAck(answer)) = first else { bail!(NO_CONNACK) };
    let mut max_packet_bytes = MAX_PACKET_BYTES as usize;
    let mut allows_retain = true;
    let mut session_lifetime = None;
    if let Some(limits) = answer.properties {
        ensure!(limits.max_qos != Some(0), "the broker allows only QoS 0, and the bridge needs QoS 1");
        max_packet_bytes = limits.max_packet_size.unwrap_or(MAX_PACKET_BYTES) as usize;
        allows_retain = limits.retain_available != Some(0);
        session_lifetime = limits.session_expiry_interval.filter(|seconds| *seconds < u32::MAX);
    }
    let (sender, queue) = queue::channel();
    let event_loop = AbortOnDropHandle::new(tokio::spawn(poll_5(event_loop, relay, sender)));
    let client = Client::V5 { client, max_packet_bytes, allows_retain };
    Ok((client, Events { is_resumed: answer.session_present, session_lifetime, queue, event_loop }))
}

const ENDED: &str = "the connection has ended";
const NO_CONNACK: &str = "the broker has not answered with CONNACK";
const NO_QOS_1: &str = "the broker refuses the subscription with QoS 1: check its access rules";

async fn poll_3(mut event_loop: rumqttc::EventLoop, relay: Relay, events: queue::Sender<Event>) -> Result<Infallible> {
    loop {
        let event = match event_loop.poll().await.map_err(|error| relay.explain(error)).context(ENDED)? {
            rumqttc::Event::Incoming(Packet::SubAck(answer)) => {
                let granted = rumqttc::SubscribeReasonCode::Success(QoS::AtLeastOnce);
                ensure!(answer.return_codes.iter().all(|code| *code == granted), NO_QOS_1);
                Event::Subscribed
            }
            rumqttc::Event::Incoming(Packet::Publish(rumqttc::Publish { topic, payload, qos, pkid, .. })) => {
                // This version shows the retain flag only of a first value, which the far broker would retain for ever.
                let message = Message { topic, payload, ..Message::default() };
                Event::Message(message, (qos != QoS::AtMostOnce).then_some(pkid))
            }
            rumqttc::Event::Incoming(Packet::PubAck(answer)) => Event::Acknowledged { id: answer.pkid, failure: None },
            rumqttc::Event::Outgoing(Outgoing::Publish(id)) => Event::Sent(id),
            _ => continue,
        };
        pass_on(&events, event).await;
    }
}

async fn poll_5(mut event_loop: v5::EventLoop, relay: Relay, events: queue::Sender<Event>) -> Result<Infallible> {
    let error = loop {
        match event_loop.poll().await {
            Ok(event) => pass_on_5(&events, event).await?,
            Err(error) => break error,
        }
    };
    // The library holds back what came just before the end, such as a refusal.
    // After a PUBACK for no message, these events have that one too, and it must not count.
    if !matches!(error, v5::ConnectionError::MqttState(v5::StateError::Unsolicited(_))) {
        for event in std::mem::take(&mut event_loop.state.events) {
            pass_on_5(&events, event).await?;
        }
    }
    if is_too_large(&error) {
        pass_on(&events, Event::TooLarge).await;
    }
    Err(relay.explain(error).context(ENDED))
}

async fn pass_on_5(events: &queue::Sender<Event>, event: v5::Event) -> Result<()> {
    let event = match event {
        v5::Event::Incoming(packets5::Packet::SubAck(answer)) => {
            let granted = packets5::SubscribeReasonCode::Success(QoS5::AtLeastOnce);
            ensure!(answer.return_codes.iter().all(|code| *code == granted), NO_QOS_1);
            Event::Subscribed
        }
        v5::Event::Incoming(packets5::Packet::Publish(publish)) => {
            let packets5::Publish { topic, payload, retain, qos, pkid, properties, .. } = publish;
            let topic = String::from_utf8_lossy(&topic).into_owned();
            let lifetime = properties.as_ref().and_then(|properties| properties.message_expiry_interval);
            let headers = properties.map(to_headers).unwrap_or_default();
            let mut message = Message { topic, payload, retain, headers, is_placeholder: false };
            if let Some(seconds) = lifetime {
                message.expire_after(seconds, format::now());
            }
            Event::Message(message, (qos != QoS5::AtMostOnce).then_some(pkid))
        }
        v5::Event::Incoming(packets5::Packet::PubAck(answer)) => {
            Event::Acknowledged { id: answer.pkid, failure: failure(answer.reason) }
        }
        v5::Event::Outgoing(Outgoing::Publish(id)) => Event::Sent(id),
        _ => return Ok(()),
    };
    pass_on(events, event).await;
    Ok(())
}

async fn pass_on(events: &queue::Sender<Event>, mut event: Event) {
    let mut bytes = 0;
    if let Event::Message(message, _) = &mut event {
        if message.size() > MAX_MESSAGE_BYTES {
            // Otherwise each queue on its way could hold such a message.
            *message = Message::placeholder(&message.topic);
        }
        bytes = message.size();
    }
    events.send(event, bytes).await;
}

fn failure(reason: PubAckReason) -> Option<Failure> {
    let text = || format!("the broker answers {reason:?}");
    match reason {
        PubAckReason::Success | PubAckReason::NoMatchingSubscribers => None,
        PubAckReason::QuotaExceeded => Some(Failure::unavailable(text())),
        PubAckReason::NotAuthorized | PubAckReason::TopicNameInvalid | PubAckReason::PayloadFormatInvalid => {
            Some(Failure::Rejected(text()))
        }
        PubAckReason::UnspecifiedError
        | PubAckReason::ImplementationSpecificError
        | PubAckReason::PacketIdentifierInUse => Some(Failure::Doubtful(text())),
    }
}

/// Mosquitto answers with "Packet too large" at its `message_size_limit`. No PUBACK may have that, so the library fails.
const fn is_too_large(error: &v5::ConnectionError) -> bool {
    let v5::ConnectionError::MqttState(cause) = error else { return false };
    matches!(cause, v5::StateError::Deserialization(v5::mqttbytes::Error::InvalidConnectReturnCode(0x95)))
}

fn to_headers(properties: PublishProperties) -> Vec<(String, String)> {
    let mut headers = Vec::new();
    headers.extend(properties.content_type.map(|text| (CONTENT_TYPE.to_owned(), text)));
    headers.extend(properties.payload_format_indicator.map(|code| (PAYLOAD_FORMAT.to_owned(), code.to_string())));
    headers.extend(properties.response_topic.map(|text| (RESPONSE_TOPIC.to_owned(), text)));
    headers.extend(properties.correlation_data.map(|data| (CORRELATION_DATA.to_owned(), STANDARD.encode(data))));
    headers.extend(properties.user_properties);
    headers
}

fn take_properties(message: &mut Message) -> PublishProperties {
    // Mosquitto takes 0 for no expiry.
    let message_expiry_interval = message.time_to_live(format::now()).map(|seconds| seconds.max(1));
    message.take_header(EXPIRES_HEADER);
    PublishProperties {
        message_expiry_interval,
        content_type: message.take_header(CONTENT_TYPE),
        payload_format_indicator: message.take_header(PAYLOAD_FORMAT).map(|code| u8::from(code == "1")),
        response_topic: message.take_header(RESPONSE_TOPIC).filter(|topic| Syntax::Mqtt.is_topic(topic)),
        correlation_data: message
            .take_header(CORRELATION_DATA)
            .and_then(|text| STANDARD.decode(text).ok())
            .map(Into::into),
        user_properties: std::mem::take(&mut message.headers),
        ..PublishProperties::default()
    }
}

impl Client {
    pub(super) async fn subscribe(&self, filters: &[String]) -> Result<()> {
        match self {
            Self::V3(client) => {
                let filter = |path: &String| rumqttc::SubscribeFilter::new(path.clone(), QoS::AtLeastOnce);
                client.subscribe_many(filters.iter().map(filter)).await?;
            }
            Self::V5 { client, .. } => {
                let filter = |path: &String| packets5::Filter {
                    preserve_retain: true,
                    retain_forward_rule: packets5::RetainForwardRule::OnNewSubscribe,
                    ..packets5::Filter::new(path, QoS5::AtLeastOnce)
                };
                client.subscribe_many(filters.iter().map(filter)).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn unsubscribe(&self, filter: String) -> Result<()> {
        match self {
            Self::V3(client) => client.unsubscribe(filter).await?,
            Self::V5 { client, .. } => client.unsubscribe(filter).await?,
        }
        Ok(())
    }

    pub(super) async fn acknowledge(&self, pkid: u16) -> Result<()> {
        match self {
            Self::V3(client) => {
                client.ack(&rumqttc::Publish { pkid, ..rumqttc::Publish::new("", QoS::AtLeastOnce, "") }).await?
            }
            Self::V5 { client, .. } => {
                client.ack(&packets5::Publish { pkid, qos: QoS5::AtLeastOnce, ..Default::default() }).await?
            }
        }
        Ok(())
    }

    /// The error says why the broker would close the connection over `message`.
    pub(super) fn check(&self, message: Message) -> Result<Message, String> {
        let Self::V5 { max_packet_bytes, allows_retain, .. } = self else { return Ok(message) };
        if message.retain && !allows_retain {
            return Err("it has the retain flag, which the broker does not allow".to_owned());
        }
        if !message.headers.iter().all(|(name, value)| is_mqtt_string(name) && is_mqtt_string(value)) {
            return Err("a property is too long, or has a control character".to_owned());
        }
        if message.size() + 5 * message.headers.len() + PACKET_OVERHEAD > *max_packet_bytes {
            return Err(format!("it is above the broker's limit of {max_packet_bytes} bytes"));
        }
        Ok(message)
    }

    /// False if the connection has ended. Its events then say why, and how far the broker has come.
    pub(super) async fn publish(&self, mut message: Message) -> bool {
        match self {
            Self::V3(client) => {
                client.publish_bytes(message.topic, QoS::AtLeastOnce, message.retain, message.payload).await.is_ok()
            }
            Self::V5 { client, .. } => {
                let properties = take_properties(&mut message);
                let Message { topic, retain, payload, .. } = message;
                client
                    .publish_bytes_with_properties(topic, QoS5::AtLeastOnce, retain, payload, properties)
                    .await
                    .is_ok()
            }
        }
    }

    /// Sends what is queued, and closes the connection. The broker repeats the messages that arrive meanwhile.
    pub(super) async fn disconnect(&self, mut events: Events) {
        let is_queued = match self {
            Self::V3(client) => client.disconnect().await.is_ok(),
            Self::V5 { client, .. } => client.disconnect().await.is_ok(),
        };
        let _ = timeout(CLOSE_TIMEOUT, async { while is_queued && events.next().await.is_ok() {} }).await;
    }
}

/// Whether MQTT can carry a text. Its length has 16 bits, and a broker may refuse control characters and noncharacters.
fn is_mqtt_string(text: &str) -> bool {
    text.len() <= u16::MAX.into() && !text.contains(|c: char| c.is_control() || is_noncharacter(c))
}
