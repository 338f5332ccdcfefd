//! Third-party clients against a real node: Python's grpcio, connect-go, connect-es, grpc-web, grpcurl, curl,
//! Chromium, and the clients of OCI registries.
//!
//! Each language has a folder with a client program and its pinned packages, which are cached between runs. Client code
//! is generated from the protos during the test. Without the language, its test is skipped.

mod browser;
mod curl;
mod first_application;
mod go;
mod go_module;
mod javascript;
mod packages;
mod python;
mod registry_tools;

use peat_cluster::packages::Packages;
use peat_test_kit::node::Node;
use peat_test_kit::run;
use std::path::PathBuf;

/// The node's `--node-id`, which every client reads.
const NODE_ID: &str = "aurora";
/// Integers that a double cannot represent, in canonical JSON.
const EXACT: &str = r#"{"big":9223372036854775807,"odd":9007199254740993,"small":-9223372036854775808,"unsigned":18446744073709551615}"#;

/// A node with a TCP and a Unix listener.
struct Api {
    node: Node,
    /// `127.0.0.1:port`.
    authority: String,
}

impl Api {
    async fn start() -> Self {
        let node = Node::started(&["--listen", "tcp://127.0.0.1:0", "--node-id", NODE_ID]).await;
        let authority = node.api_address().to_string();
        Self { node, authority }
    }

    /// Path of the Unix socket.
    fn socket(&self) -> String {
        self.node.socket().display().to_string()
    }
}

/// Installs `packages` and returns their folder. None if the test is skipped.
async fn installed(packages: &Packages) -> Option<PathBuf> {
    peat_cluster::or_skip(packages.ensure().await)
}
