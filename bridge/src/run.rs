//! Starts the tasks of each route, and stops them in order: first the sources, and then the writers with what is left.

use crate::config::brokers::Broker;
use crate::config::telemetry::{Protocol, Telemetry};
use crate::config::{Config, Direction, Limit};
use crate::health::{Health, Route};
use crate::mqtt::retained::Retained;
use crate::nats::documents::Mapper;
use crate::node::{Node, NodeFlags};
use crate::postgres::export::Exporter;
use crate::postgres::import::Importer;
use crate::stream::consumer::{Consumer, Delivery, MAX_DELIVERIES};
use crate::stream::format::REJECTED;
use crate::stream::writer::{self, WhenFull, Writer, WriterHandle};
use crate::subscription::{Rule, Subscription};
use crate::telemetry::forwarder::Forwarder;
use crate::topics::Syntax;
use crate::{mqtt, nats, telemetry};
use anyhow::{Context as _, Result};
use peat_serve::shutdown::{AbortOn, on_signals};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

/// By default, a stream may take this part of the node's disk budget, and all streams together half of it.
const DISK_SHARES: u64 = 10;

pub(crate) async fn run(
    config: Config,
    node_flags: &NodeFlags,
    admin: Option<SocketAddr>,
    shutdown_timeout: Duration,
) -> Result<()> {
    let shutdown = on_signals(AbortOn::AnySignal).context("listen for signals")?;
    config.doubts().iter().for_each(|doubt| warn!("{doubt}"));
    let mut bridge = Bridge {
        config: &config,
        node_flags,
        health: Health::default(),
        tasks: JoinSet::new(),
        stop: shutdown.stop.clone(),
    };
    for (syntax, broker) in config.brokers() {
        bridge.add_broker(syntax, broker)?;
    }
    for (protocol, section) in config.telemetry() {
        bridge.add_telemetry(protocol, section).await?;
    }
    bridge.add_postgres()?;
    bridge.add_nats_documents()?;
    let Bridge { health, mut tasks, .. } = bridge;
    if let Some(address) = admin {
        let listener = listen("--admin-listen", address).await?;
        tasks.spawn(peat_serve::admin::serve(listener, peat_serve::admin::routes(health), shutdown.stop.clone()));
    }
    let deadline = async {
        shutdown.stop.cancelled().await;
        shutdown.abort.run_until_cancelled(tokio::time::sleep(shutdown_timeout)).await;
    };
    let ends = async {
        while let Some(ended) = tasks.join_next().await {
            ended.context("a task has failed")?;
        }
        Ok(())
    };
    tokio::select! {
        result = ends => result,
        () = deadline => {
            warn!("stopping before all messages are stored: those of Core NATS or QoS 0 are lost, and other senders keep theirs");
            Ok(())
        }
    }
}

async fn listen(field: &str, address: SocketAddr) -> Result<TcpListener> {
    let listener = TcpListener::bind(address).await.with_context(|| format!("{field}: listen on {address}"))?;
    info!("{field}: listening on {}", listener.local_addr()?);
    Ok(listener)
}

struct Bridge<'a> {
    config: &'a Config,
    /// Each route has its own connection. On a shared one, the unread changes of a route that hangs would block all.
    node_flags: &'a NodeFlags,
    health: Health,
    tasks: JoinSet<()>,
    stop: CancellationToken,
}

impl Bridge<'_> {
    fn add_writer(&mut self, stream: &str, site: Option<String>, limit: Limit) -> Result<(Arc<Route>, WriterHandle)> {
        let route = self.health.add_route(format!("send/{stream}"));
        let settings = writer::Settings {
            stream: stream.to_owned(),
            name: self.config.name().to_owned(),
            site,
            limit: limit.bytes,
            disk_shares: DISK_SHARES.max(2 * self.config.streams().len() as u64),
            when_full: limit.when_full,
        };
        let (writer, handle) = Writer::new(settings, &Node::new(self.node_flags)?, route.status("node"));
        self.tasks.spawn(writer.run(self.stop.clone()));
        Ok((route, handle))
    }

    fn add_consumer(&mut self, stream: &str) -> Result<(Arc<Route>, mpsc::Receiver<Delivery>)> {
        let route = self.health.add_route(format!("receive/{stream}"));
        let limit = Limit { bytes: None, when_full: WhenFull::Refuse };
        let (_, quarantine) =
            self.add_writer(&format!("{stream}{REJECTED}"), Some(self.config.partition().to_owned()), limit)?;
        let (destination, deliveries) = mpsc::channel(MAX_DELIVERIES);
        let consumer = Consumer {
            stream: stream.to_owned(),
            name: self.config.name().to_owned(),
            // The messages of a quarantine name their sites, so no site may add any.
            site: if stream.ends_with(REJECTED) {
                Some(self.config.partition().to_owned())
            } else {
                self.config.site.clone()
            },
            node: Node::new(self.node_flags)?,
            status: route.status("delivery"),
            destination,
            quarantine,
            quarantine_full_at: Mutex::default(),
            quarantine_site: self.config.partition().to_owned(),
        };
        self.tasks.spawn(consumer.run(self.stop.clone()));
        Ok((route, deliveries))
    }

    fn add_broker(&mut self, syntax: Syntax, broker: &Broker) -> Result<()> {
        let site = &self.config.site;
        for rule in &broker.send {
            let (route, writer_handle) = self.add_writer(&rule.stream, site.clone(), rule.limit())?;
            let subscription = Subscription {
                syntax,
                rules: rule
                    .topics
                    .iter()
                    .map(|topics| Rule { prefix: rule.prefix.clone(), topics: topics.clone() })
                    .collect(),
                stream: rule.stream.clone(),
                writer: self.config.name().to_owned(),
                site: site.clone(),
                node: Node::new(self.node_flags)?,
                writer_handle,
                status: route.status("broker"),
            };
            let name = self.config.client_name(Direction::Send, rule);
            let durable = rule.jetstream.then(|| name.replace('.', "_"));
            match syntax {
                Syntax::Mqtt => {
                    self.tasks.spawn(mqtt::subscribe(broker.clone(), name, subscription, self.stop.clone()))
                }
                Syntax::Nats => {
                    self.tasks.spawn(nats::subscribe(broker.clone(), durable, subscription, self.stop.clone()))
                }
            };
        }
        for rule in &broker.receive {
            let (route, deliveries) = self.add_consumer(&rule.stream)?;
            let mut topics = rule.topics(syntax, site.as_deref())?;
            let broker = broker.clone();
            let status = route.status("broker");
            match syntax {
                Syntax::Mqtt => {
                    let node = Node::new(self.node_flags)?;
                    let retained = Retained::new(node, &rule.stream, self.config.partition(), self.config.name());
                    let client_id = self.config.client_name(Direction::Receive, rule);
                    let publisher = mqtt::publisher::Publisher { broker, client_id, topics, retained, status };
                    self.tasks.spawn(publisher.run(deliveries, self.stop.clone()))
                }
                Syntax::Nats => {
                    let topics = topics.remove(0);
                    let publisher = nats::publisher::Publisher { broker, topics, jetstream: rule.jetstream, status };
                    self.tasks.spawn(publisher.run(deliveries, self.stop.clone()))
                }
            };
        }
        Ok(())
    }

    async fn add_telemetry(&mut self, protocol: Protocol, section: &Telemetry) -> Result<()> {
        if let Some(send) = &section.send {
            let listener = listen(protocol.section(), send.listen).await?;
            let (_, writer) = self.add_writer(
                protocol.stream(send.stream.as_ref()),
                Some(self.config.partition().to_owned()),
                send.limit(),
            )?;
            let routes = telemetry::listener::routes(protocol, self.config.partition().to_owned(), writer);
            let server = axum::serve(listener, routes).with_graceful_shutdown(self.stop.clone().cancelled_owned());
            // It handles the errors of connections itself.
            self.tasks.spawn(async { drop(server.await) });
        }
        for server in &section.receive {
            let (route, deliveries) = self.add_consumer(protocol.stream(server.stream.as_ref()))?;
            self.tasks.spawn(Forwarder::new(protocol, server.clone(), route)?.run(deliveries));
        }
        Ok(())
    }

    fn add_postgres(&mut self) -> Result<()> {
        let Some(postgres) = &self.config.postgres else { return Ok(()) };
        for export in &postgres.export {
            let status = self.health.add_route(format!("export/{}", export.table)).status("database");
            let exporter = Exporter {
                postgres: postgres.clone(),
                export: export.clone(),
                node: Node::new(self.node_flags)?,
                status,
            };
            self.tasks.spawn(exporter.run(self.stop.clone()));
        }
        if !postgres.import.is_empty() {
            let importer = Importer {
                postgres: postgres.clone(),
                name: self.config.name().to_owned(),
                partition: self.config.partition().to_owned(),
                node: Node::new(self.node_flags)?,
                status: self.health.add_route("import".to_owned()).status("database"),
            };
            self.tasks.spawn(importer.run(self.stop.clone()));
        }
        Ok(())
    }

    fn add_nats_documents(&mut self) -> Result<()> {
        let Some(bridge) = &self.config.documents else { return Ok(()) };
        for mapping in &bridge.mappings {
            let route = self.health.add_route(format!("documents/{}", mapping.collection));
            let mapper = Mapper {
                bridge: bridge.clone(),
                mapping: mapping.clone(),
                partition: self.config.partition().to_owned(),
                site: self.config.site.clone(),
                node: Node::new(self.node_flags)?,
                subscriber: route.status("subscriber"),
                writer: route.status("node"),
                publisher: route.status("publisher"),
            };
            self.tasks.spawn(mapper.run(self.stop.clone()));
        }
        Ok(())
    }
}
