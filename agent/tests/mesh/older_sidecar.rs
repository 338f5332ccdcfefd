//! The agent beside a sidecar that has only `peat.sidecar.v1`, like those of the original project.

use crate::machine::{AGENT, Machine};
use crate::{apply, payload, result};
use http::Request;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use peat_client::Options;
use peat_test_kit::fleet::pair;
use peat_test_kit::wait_for;
use serde_json::json;
use std::path::PathBuf;
use tokio::net::{TcpListener, UnixStream};

/// Passes calls on to the node at `socket`, but under a name that it does not know if they are newer.
async fn start(socket: PathBuf) -> Options {
    // The node may still be starting, and a failed connection to it would end the proxy.
    wait_for("the node to listen", async || UnixStream::connect(&socket).await).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let api = Some(format!("http://{}", listener.local_addr().unwrap()));
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let node = TokioIo::new(UnixStream::connect(&socket).await.unwrap());
            let (node, connection) = hyper::client::conn::http2::handshake(TokioExecutor::new(), node).await.unwrap();
            tokio::spawn(connection);
            let pass_on = service_fn(move |mut request: Request<Incoming>| {
                let uri = request.uri().to_string().replace("/peat.node.v1.", "/peat.unknown.");
                *request.uri_mut() = uri.parse().unwrap();
                node.clone().send_request(request)
            });
            let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
            tokio::spawn(server.serve_connection(TokioIo::new(stream), pass_on));
        }
    });
    Options { api, ..Options::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn agent_works_beside_an_older_sidecar() {
    let (hub, edge) = pair();
    hub.put("commands", "early", &apply(1, "r1")).await;
    hub.put("desired", "aurora:db", &json!({ "deleted": true, "generation": 1 })).await;
    let machine = Machine::start(start(edge.socket()).await);
    result(&hub, "early", "COMPLETED").await;
    hub.put("commands", "late", &apply(2, "r2")).await;
    result(&hub, "late", "COMPLETED").await;
    hub.wait_for("commands", "late", json!({ "status": 3, "command_type": "workload.apply" })).await;
    hub.put("desired", "aurora:web", &payload(3, "r3")).await;
    hub.wait_for("deployments", "aurora:web", json!({ "version": "r3", "status": "running" })).await;
    hub.wait_for("platforms", AGENT, json!({ "hub_reachable": true })).await;
    assert_eq!(machine.deployed(), ["deploy web r1", "deploy web r2", "deploy web r3"]);
}
