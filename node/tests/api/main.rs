//! The application API of a real node process, over every protocol, encoding and socket that clients use.
#![allow(clippy::unwrap_used, clippy::panic, missing_docs, reason = "a test suite")]

mod access_policy;
mod agent_sync;
mod authentication;
mod cancellation;
mod collection_config;
mod command_issuers;
mod command_line;
mod configuration;
mod consistency;
mod contract;
mod deletes;
mod doc_list;
mod document_encryption;
mod durability;
mod export_import;
mod first_sync;
mod grpc_web_text;
mod import_formats;
mod indexes;
mod intent;
mod invalid_requests;
mod key_rotation;
mod keyed_lists;
mod lifecycle;
mod limits;
mod list;
mod merge_rules;
mod mirror;
mod missing;
mod operations;
mod peers;
mod plain_http;
mod queries;
mod quota;
mod salvage;
mod saved_indexes;
mod setup;
mod store_encryption;
mod subscribe;
mod support;
mod traces;
mod unknown_fields;
mod watch;
mod web_pages;
mod write;
mod write_concern;

use peat_test_kit::node::Node;
use serde_json::Value;
use std::net::SocketAddr;
use std::path::PathBuf;
use support::JsonClient;

/// A running node with a TCP and a Unix listener.
struct Api {
    node: Node,
    tcp: SocketAddr,
}

impl Api {
    async fn start(args: &[&str]) -> Self {
        let node = Node::started(&[&["--listen", "tcp://127.0.0.1:0", "--node-id", "aurora"], args].concat()).await;
        Self { tcp: node.api_address(), node }
    }

    /// As [`Api::start`], with an admin port, whose address is returned too.
    async fn start_with_admin(args: &[&str]) -> (Self, SocketAddr) {
        let (flags, admin) = support::metrics::free_admin_port();
        (Self::start(&[args, &[&flags[0], &flags[1]]].concat()).await, admin)
    }

    /// Calls a method with JSON on a new TCP connection. Returns the HTTP status and the body.
    async fn call(&self, method: &str, request: &Value) -> (u16, Value) {
        JsonClient::tcp(self).await.call(method, request).await
    }

    /// The URL of the TCP listener.
    fn url(&self) -> String {
        format!("http://{}", self.tcp)
    }

    fn socket(&self) -> PathBuf {
        self.node.socket()
    }
}
