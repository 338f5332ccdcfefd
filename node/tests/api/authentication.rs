//! Authentication by tokens and client certificates, and what happens when their files change.

mod command_line;

use crate::Api;
use crate::support::{
    Caller, Failure, Frames, JsonClient,
    mesh::SHARED,
    metrics::{free_admin_port, scrape, wait_for_metric},
    pki::{Authority, Files, Pair, client, connect},
    wait_until_closed,
};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use connectrpc::Protocol;
use connectrpc::client::{ClientConfig, Http2Connection};
use http_body_util::BodyExt as _;
use hyper_util::rt::TokioIo;
use peat_cluster::{apt, or_skip};
use peat_proto::sidecar::peat::sidecar::v1::{GetStatusRequest, PeatSidecarClient};
use peat_test_kit::node::{Node, TIMEOUT, peat_node, wait_for, wait_until};
use peat_test_kit::run;
use serde_json::{Value, json};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;

const ONE: &str = "token-one-0123456789abcdef";
const TWO: &str = "token-two-0123456789abcdef";
const SUBSCRIBE: &str = "/peat.sidecar.v1.PeatSidecar/Subscribe";
const STATUS: &str = "/peat.sidecar.v1.PeatSidecar/GetStatus";

/// Starts a node that listens on all interfaces, where authentication applies, and on a Unix socket.
async fn start(args: &[String]) -> Api {
    let args: Vec<&str> = ["--listen", "tcp://0.0.0.0:0"].into_iter().chain(args.iter().map(String::as_str)).collect();
    let node = Node::started(&args).await;
    let tcp = SocketAddr::from(([127, 0, 0, 1], node.api_address().port()));
    Api { node, tcp }
}

fn flag(name: &str, value: &str) -> Vec<String> {
    [name, value].map(str::to_owned).into()
}

fn bearer(token: &str) -> [(&'static str, String); 1] {
    [("authorization", format!("Bearer {token}"))]
}

/// Makes one HTTP/1.1 call on a new connection. Returns the status and the body.
async fn call(mut stream: impl AsyncRead + AsyncWrite + Unpin, token: Option<&str>) -> io::Result<(u16, String)> {
    let token = token.map_or_else(String::new, |token| format!("authorization: Bearer {token}\r\n"));
    let request = format!(
        "POST {STATUS} HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n{token}\
         content-length: 2\r\nconnection: close\r\n\r\n{{}}"
    );
    stream.write_all(request.as_bytes()).await?;
    let mut answer = String::new();
    tokio::time::timeout(TIMEOUT, stream.read_to_string(&mut answer)).await.unwrap()?;
    let (head, body) = answer.split_once("\r\n\r\n").ok_or(io::ErrorKind::UnexpectedEof)?;
    Ok((head.split(' ').nth(1).unwrap().parse().unwrap(), body.to_owned()))
}

/// As [`call`], over TLS.
async fn call_tls(api: &Api, config: &Arc<rustls::ClientConfig>, token: Option<&str>) -> io::Result<(u16, String)> {
    call(connect(api.tcp, config).await?, token).await
}

/// A gRPC client over TLS.
fn grpc(api: &Api, mut tls: rustls::ClientConfig, token: Option<&str>) -> peat_test_kit::node::Client {
    tls.alpn_protocols = vec![b"h2".to_vec()];
    let (to, tls) = (api.tcp, Arc::new(tls));
    let connector = tower::service_fn(move |_: http::Uri| {
        let tls = Arc::clone(&tls);
        async move { connect(to, &tls).await.map(TokioIo::new) }
    });
    let uri = http::Uri::from_static("https://localhost");
    let mut config = ClientConfig::new(uri.clone()).with_protocol(Protocol::Grpc);
    if let Some(token) = token {
        config = config.with_default_header("authorization", format!("Bearer {token}"));
    }
    PeatSidecarClient::new(Http2Connection::lazy_with_connector(connector, uri).shared(4), config)
}

async fn code(client: &peat_test_kit::node::Client) -> &'static str {
    client.get_status(GetStatusRequest::default()).await.map_or_else(|error| error.code.as_str(), |_| "ok")
}

/// Calls `Subscribe` over Connect JSON. Returns after the response headers.
async fn subscribe(http: &mut JsonClient, token: Option<&str>) -> Frames {
    let token = token.map(bearer);
    let headers: Vec<(&str, &str)> = token.iter().flatten().map(|(name, value)| (*name, value.as_str())).collect();
    let headers = [&[("content-type", "application/connect+json")], headers.as_slice()].concat();
    let response = http.post(SUBSCRIBE, &headers, b"\0\0\0\0\x02{}").await;
    assert_eq!(response.status(), 200);
    Frames::new(response)
}

/// Expects the end of a stream and returns its error code.
async fn end_code(frames: &mut Frames) -> Value {
    let (flags, end) = tokio::time::timeout(TIMEOUT, frames.next()).await.unwrap().unwrap();
    assert_eq!(flags, 2, "{end}");
    end["error"]["code"].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn tcp_requires_a_token_and_unix_socket_does_not() {
    let files = Files::new();
    let (admin_flags, admin) = free_admin_port();
    let tokens = files.write("tokens", &format!("# tokens\n{ONE}\n{TWO}\n"));
    let api = start(&[flag("--api-token-file", &tokens), admin_flags].concat()).await;
    for (transport, mut caller) in Caller::all(&api).await {
        let answer = caller.call("GetStatus", json!({})).await;
        match answer {
            Ok(_) => assert!(transport.contains("Unix"), "{transport}"),
            Err(Failure { code, message }) => {
                assert_eq!(code, "unauthenticated", "{transport}: {message}");
                assert!(
                    !transport.contains("Unix") && message.contains("authorization: Bearer"),
                    "{transport}: {message}"
                );
            }
        }
    }
    let body = json!({}).to_string();
    let mut http = JsonClient::tcp(&api).await;
    for (authorization, status) in [
        (format!("Bearer {ONE}"), 200),
        (format!("bearer {TWO}"), 200),
        (format!("Bearer {ONE}0"), 401),
        (format!("Basic {}", STANDARD.encode(ONE)), 401),
        (ONE.to_owned(), 401),
    ] {
        let (got, answer) = http.json(STATUS, &[("authorization", &authorization)], body.as_bytes()).await;
        assert_eq!(got, status, "{authorization}: {answer}");
        assert!(status == 200 || answer["code"] == "unauthenticated", "{answer}");
    }
    let response = http.post(STATUS, &[("content-type", "application/json")], b"{}").await;
    assert_eq!(response.headers()["www-authenticate"], "Bearer");
    drop(response.into_body().collect().await);
    assert_eq!(end_code(&mut subscribe(&mut http, None).await).await, "unauthenticated");
    let text =
        JsonClient::tcp(&api).await.post(STATUS, &[("content-type", "application/grpc-web-text")], b"AAAAAAA=").await;
    let text = text.into_body().collect().await.unwrap().to_bytes();
    let trailers = STANDARD.decode(&text).unwrap();
    let trailers = String::from_utf8_lossy(&trailers);
    assert!(trailers.contains("grpc-status: 16") || trailers.contains("grpc-status:16"), "{trailers}");
    let health = "/grpc.health.v1.Health/Check";
    assert_eq!(JsonClient::tcp(&api).await.json(health, &[], b"{}").await.0, 401, "health checks need a token too");
    assert_eq!(JsonClient::unix(&api).await.json(health, &[], b"{}").await.0, 200);
    wait_for_metric(admin, r#"peat_node_api_refusals_total{reason="token_wrong"} 3"#).await;
    wait_for_metric(admin, "peat_node_api_exposed 0").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_token_is_revoked_without_a_restart() {
    let files = Files::new();
    let (admin_flags, admin) = free_admin_port();
    files.mount(1, &[("tokens", &format!("{ONE}\n{TWO}\n"))]);
    let api = start(&[flag("--api-token-file", &files.path("tokens")), admin_flags].concat()).await;
    let (mut first, mut second) = (JsonClient::tcp(&api).await, JsonClient::tcp(&api).await);
    let mut revoked = subscribe(&mut first, Some(ONE)).await;
    let mut kept = subscribe(&mut second, Some(TWO)).await;
    // A file without a token is reported, and the old tokens stay valid.
    files.mount(2, &[("tokens", "# all tokens were here\n")]);
    wait_for_metric(admin, r#"peat_node_api_access_stale{files="tokens"} 1"#).await;
    for token in [ONE, TWO] {
        assert_eq!(call(TcpStream::connect(api.tcp).await.unwrap(), Some(token)).await.unwrap().0, 200);
    }
    files.mount(3, &[("tokens", &format!("{TWO}\n"))]);
    assert_eq!(end_code(&mut revoked).await, "unauthenticated", "the stream of the removed token ends");
    for (token, status) in [(ONE, 401), (TWO, 200)] {
        assert_eq!(call(TcpStream::connect(api.tcp).await.unwrap(), Some(token)).await.unwrap().0, status);
    }
    let mut same_connection = first;
    let (name, value) = &bearer(ONE)[0];
    assert_eq!(same_connection.json(STATUS, &[(name, value)], b"{}").await.0, 401);
    api.node.put("ferries", "one", "{}").await;
    let (flags, event) = tokio::time::timeout(TIMEOUT, kept.next()).await.unwrap().unwrap();
    assert_eq!((flags, &event["docId"]), (0, &json!("one")), "the stream of the other token continues");
    wait_for_metric(admin, r#"peat_node_api_access_stale{files="tokens"} 0"#).await;
    let log = api.node.log();
    assert!(log.contains("has no token") && !log.contains(ONE) && !log.contains(TWO), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_valid_client_certificates_pass_the_handshake() {
    let (files, ours, theirs) = (Files::new(), Authority::new("ours"), Authority::new("theirs"));
    let (admin_flags, admin) = free_admin_port();
    let ca = flag("--api-tls-client-ca", &files.write("ca.crt", &ours.pem()));
    let required = flag("--api-auth", "required");
    let api = start(&[files.server(&ours), ca, required, admin_flags].concat()).await;
    let hour = Some(Duration::from_secs(3600));
    let good = client(&[&ours], Some(&ours.client(hour)));
    assert_eq!(code(&grpc(&api, good.clone(), None)).await, "ok");
    let (status, answer) = call_tls(&api, &Arc::new(good), None).await.unwrap();
    assert!(status == 200 && answer.contains(&api.node.id), "{answer}");
    for (name, pair) in [
        ("no certificate", None),
        ("another authority", Some(theirs.client(hour))),
        ("expired", Some(ours.client(None))),
        ("server certificate", Some(ours.server())),
    ] {
        let config = client(&[&ours], pair.as_ref());
        assert_eq!(code(&grpc(&api, config.clone(), Some(ONE))).await, "unavailable", "{name}");
        assert!(call_tls(&api, &Arc::new(config), Some(ONE)).await.is_err(), "{name}");
    }
    wait_for_metric(admin, r#"peat_node_api_refusals_total{reason="certificate"} 8"#).await;
    assert_eq!(
        JsonClient::unix(&api).await.call("GetStatus", &json!({})).await.0,
        200,
        "the Unix socket needs no authentication"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn token_or_certificate_suffices_if_both_are_configured() {
    let (files, ours, theirs) = (Files::new(), Authority::new("ours"), Authority::new("theirs"));
    let ca = flag("--api-tls-client-ca", &files.write("ca.crt", &ours.pem()));
    let tokens = flag("--api-token-file", &files.write("tokens", ONE));
    let api = start(&[files.server(&ours), ca, tokens].concat()).await;
    let hour = Some(Duration::from_secs(3600));
    let (bare, known) = (client(&[&ours], None), client(&[&ours], Some(&ours.client(hour))));
    assert_eq!(code(&grpc(&api, bare.clone(), None)).await, "unauthenticated");
    assert_eq!(code(&grpc(&api, bare.clone(), Some(TWO))).await, "unauthenticated");
    assert_eq!(code(&grpc(&api, bare.clone(), Some(ONE))).await, "ok");
    assert_eq!(code(&grpc(&api, known.clone(), None)).await, "ok");
    assert_eq!(call_tls(&api, &Arc::new(bare.clone()), None).await.unwrap().0, 401);
    assert_eq!(call_tls(&api, &Arc::new(bare), Some(ONE)).await.unwrap().0, 200);
    assert_eq!(call_tls(&api, &Arc::new(known), Some(TWO)).await.unwrap().0, 200, "the certificate suffices");
    let unknown = client(&[&ours], Some(&theirs.client(hour)));
    assert!(
        call_tls(&api, &Arc::new(unknown), Some(ONE)).await.is_err(),
        "an invalid certificate is refused in spite of the token"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_authority_revokes_its_clients() {
    let (files, old, new) = (Files::new(), Authority::new("old"), Authority::new("new"));
    let Pair { chain, key } = old.server();
    let mounted = |generation, ca: &str| {
        files.mount(generation, &[("tls.crt", &chain), ("tls.key", &key), ("ca.crt", ca)]);
    };
    mounted(1, &old.pem());
    let flags = [
        flag("--api-tls-cert", &files.path("tls.crt")),
        flag("--api-tls-key", &files.path("tls.key")),
        flag("--api-tls-client-ca", &files.path("ca.crt")),
    ];
    let api = start(&flags.concat()).await;
    let hour = Some(Duration::from_secs(3600));
    // One configuration for all connections, so that the client could resume its session.
    let config = Arc::new(client(&[&old], Some(&old.client(hour))));
    let mut watching = JsonClient::over(connect(api.tcp, &config).await.unwrap()).await;
    let mut stream = subscribe(&mut watching, None).await;
    let idle = connect(api.tcp, &config).await.unwrap();
    assert_eq!(call_tls(&api, &config, None).await.unwrap().0, 200);
    let again = connect(api.tcp, &config).await.unwrap();
    assert_eq!(again.get_ref().1.handshake_kind(), Some(rustls::HandshakeKind::Full), "sessions cannot be resumed");
    assert_eq!(call(again, None).await.unwrap().0, 200);
    mounted(2, &format!("{}{}", old.pem(), new.pem()));
    let new_client = Arc::new(client(&[&old], Some(&new.client(hour))));
    wait_for("the new authority beside the old one", || async { call_tls(&api, &new_client, None).await.ok() }).await;
    assert_eq!(call_tls(&api, &config, None).await.unwrap().0, 200, "both authorities are valid");
    mounted(3, &new.pem());
    assert_eq!(end_code(&mut stream).await, "unauthenticated");
    wait_until_closed(idle).await;
    assert!(call_tls(&api, &config, None).await.is_err());
    assert_eq!(call_tls(&api, &new_client, None).await.unwrap().0, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn renewed_server_certificate_is_used_and_a_broken_one_is_not() {
    let (files, old, new) = (Files::new(), Authority::new("old"), Authority::new("new"));
    let (admin_flags, admin) = free_admin_port();
    let api =
        start(&[files.server(&old), flag("--api-token-file", &files.write("tokens", ONE)), admin_flags].concat()).await;
    let (before, after) = (Arc::new(client(&[&old], None)), Arc::new(client(&[&new], None)));
    let mut open = JsonClient::over(connect(api.tcp, &before).await.unwrap()).await;
    files.write("tls.crt", &new.server().chain);
    wait_for_metric(admin, r#"peat_node_api_access_stale{files="certificate"} 1"#).await;
    assert_eq!(call_tls(&api, &before, Some(ONE)).await.unwrap().0, 200, "a certificate without its key is not used");
    // Tokens are reloaded while the certificate is broken.
    files.write("tokens", TWO);
    wait_until("the old token to be refused", async || call_tls(&api, &before, Some(ONE)).await.unwrap().0 == 401)
        .await;
    files.server(&new);
    wait_for("the new certificate", || async { call_tls(&api, &after, Some(TWO)).await.ok() }).await;
    assert!(connect(api.tcp, &before).await.is_err());
    let (name, value) = &bearer(TWO)[0];
    assert_eq!(open.json(STATUS, &[(name, value)], b"{}").await.0, 200, "an open connection is kept");
    wait_for_metric(admin, r#"peat_node_api_access_reloads_total{files="certificate",outcome="used"} 1"#).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn connection_ends_when_its_certificate_expires() {
    let files = Files::new();
    let ours = Authority::new("ours");
    let ca = flag("--api-tls-client-ca", &files.write("ca.crt", &ours.pem()));
    let api = start(&[files.server(&ours), ca].concat()).await;
    let began = Instant::now();
    let left = Duration::from_secs(10);
    let config = Arc::new(client(&[&ours], Some(&ours.client(Some(left)))));
    let mut watching = JsonClient::over(connect(api.tcp, &config).await.unwrap()).await;
    let mut stream = subscribe(&mut watching, None).await;
    let idle = connect(api.tcp, &config).await.unwrap();
    assert_eq!(end_code(&mut stream).await, "unauthenticated");
    // Certificate dates have whole seconds.
    assert!(began.elapsed() > left - Duration::from_secs(1), "{:?}", began.elapsed());
    wait_until_closed(idle).await;
    assert!(call_tls(&api, &config, None).await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn clock_that_is_set_back_revives_no_certificate() {
    let Some(library) = or_skip(apt::tool("faketime/libfaketimeMT.so.1").await) else { return };
    let files = Files::new();
    let ours = Authority::new("ours");
    let flags = [files.server(&ours), flag("--api-tls-client-ca", &files.write("ca.crt", &ours.pem()))].concat();
    let witness = Node::started(&SHARED).await;
    let mut node = Node::prepare(&SHARED);
    node.add_flags(&["--peer", &witness.address(), "--listen", "tcp://0.0.0.0:0"]);
    node.add_flags(&Vec::from_iter(flags.iter().map(String::as_str)));
    node.with_clock(&library);
    node.set_clock("+0");
    node.start(&[]).await;
    let status = || run(&mut peat_node(&["status", "--api", &format!("unix://{}", node.socket().display())]));
    wait_until("a confirmed clock", async || ["confirmed", "time server"].iter().any(|it| status().contains(it))).await;

    node.set_clock("-20m");
    let tcp = SocketAddr::from(([127, 0, 0, 1], node.api_address().port()));
    let api = Api { node, tcp };
    for (left, is_admitted) in [(None, false), (Some(TIMEOUT), true)] {
        let config = Arc::new(client(&[&ours], Some(&ours.client(left))));
        assert_eq!(call_tls(&api, &config, None).await.is_ok(), is_admitted);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn plain_text_on_a_tls_port_gets_an_explanation() {
    let files = Files::new();
    let ours = Authority::new("ours");
    let tokens = flag("--api-token-file", &files.write("tokens", ONE));
    let (admin_flags, admin) = free_admin_port();
    let api = start(&[files.server(&ours), tokens, admin_flags].concat()).await;
    let (status, text) = call(TcpStream::connect(api.tcp).await.unwrap(), Some(ONE)).await.unwrap();
    assert!(status == 400 && text.contains("https"), "{text}");
    for bytes in [&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], b"\0\0\0\0", &[22, 3, 1, 0xff, 0xff, 0, 0, 0], &[22; 4096]]
    {
        let mut stream = TcpStream::connect(api.tcp).await.unwrap();
        stream.write_all(bytes).await.unwrap();
        stream.shutdown().await.unwrap();
        wait_until_closed(stream).await;
    }
    drop(TcpStream::connect(api.tcp).await.unwrap());
    assert_eq!(code(&grpc(&api, client(&[&ours], None), Some(ONE))).await, "ok");
    wait_for_metric(admin, r#"peat_node_api_refusals_total{reason="plain_text"} 3"#).await;
    wait_for_metric(admin, r#"peat_node_api_refusals_total{reason="handshake"} 2"#).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_handshakes_do_not_block_others() {
    let files = Files::new();
    let ours = Authority::new("ours");
    let tokens = flag("--api-token-file", &files.write("tokens", ONE));
    let (admin_flags, admin) = free_admin_port();
    let bounds = [flag("--http-max-connections", "8"), flag("--http-header-read-timeout-secs", "5")].concat();
    let api = start(&[files.server(&ours), tokens, admin_flags, bounds].concat()).await;
    let began = Instant::now();
    let mut stalled = Vec::new();
    // Half of them send nothing, the others a part of a handshake. There are more than the connection limit allows.
    for n in 0..24 {
        let mut stream = TcpStream::connect(api.tcp).await.unwrap();
        if n % 2 == 0 {
            stream.write_all(&[22, 3, 1, 2, 0, 1, 0]).await.unwrap();
        }
        stalled.push(stream);
    }
    let config = Arc::new(client(&[&ours], None));
    for _ in 0..5 {
        assert_eq!(call_tls(&api, &config, Some(ONE)).await.unwrap().0, 200);
    }
    assert!(began.elapsed() < Duration::from_secs(5), "calls waited for stalled handshakes: {:?}", began.elapsed());
    for stream in stalled {
        wait_until_closed(stream).await;
    }
    assert!(began.elapsed() < Duration::from_secs(20), "{:?}", began.elapsed());
    let count = |text: &str, reason: &str| -> u32 {
        let start = format!("peat_node_api_refusals_total{{reason=\"{reason}\"}} ");
        text.lines().find_map(|line| line.strip_prefix(&start)).map_or(0, |count| count.parse().unwrap())
    };
    wait_for("all of them to be counted", || async {
        let text = scrape(admin).await?;
        let (cancelled, timed_out) = (count(&text, "handshake_crowded"), count(&text, "handshake_slow"));
        (cancelled >= 22 && cancelled + timed_out == 24).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn exposed_listener_is_logged_and_has_a_metric() {
    let files = Files::new();
    let ours = Authority::new("ours");
    let (admin_flags, admin) = free_admin_port();
    // TLS without authentication.
    let api = start(&[files.server(&ours), admin_flags].concat()).await;
    assert_eq!(call_tls(&api, &Arc::new(client(&[&ours], None)), None).await.unwrap().0, 200);
    wait_for_metric(admin, "peat_node_api_exposed 1").await;
    assert!(api.node.log().contains("beyond loopback without authentication"), "{}", api.node.log());
}
