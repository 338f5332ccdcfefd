//! Who can read the data of the page, and what becomes of texts and secrets in it.

use std::net::Ipv4Addr;
use std::os::unix::fs::PermissionsExt as _;

use anyhow::{Context as _, Result};
use peat_cluster::wait_for;
use peat_crds::PeatPeer;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use super::super::place::TIMEOUT;
use super::example::{Fleet, condition};
use super::page::{Dashboard, Page, plugin};

const MARKUP: &str = "</script><!-- data --><img src=x onerror=document.title='changed'>";
const SECRET: &str = "hunter2";

#[tokio::test(flavor = "multi_thread")]
async fn only_the_own_page_with_the_token_gets_data() -> Result<()> {
    let fleet = Fleet::start(5).await?;
    let dashboard = Dashboard::start(&fleet.cluster, &[]).await?;
    assert!(dashboard.url.starts_with("http://127.0.0.1:"), "{}", dashboard.url);
    wait_for(TIMEOUT, "the view", async || dashboard.view().await).await?;
    let host = &*format!("host: {}", dashboard.authority());
    let token = &*format!("authorization: Bearer {}", dashboard.token());
    for (path, headers, status, has_data) in [
        ("/view", &[host, token][..], 200, true),
        // A tunnel may have another port.
        ("/view", &["host: localhost:1", token], 200, true),
        ("/", &[host], 200, false),
        ("/view", &[host], 401, false),
        ("/view", &[host, "authorization: Bearer "], 401, false),
        ("/view", &[host, &token[..token.len() - 1]], 401, false),
        ("/view", &["host: rebound.example", token], 403, false),
        ("/", &["host: rebound.example"], 403, false),
        ("/view", &[host, token, "origin: http://other.example"], 403, false),
        ("/view", &[host, token, "sec-fetch-site: same-site"], 403, false),
    ] {
        let response = dashboard.get(path, headers).await?;
        assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{path} {headers:?}: {response}");
        assert_eq!(response.contains("aurora"), has_data, "{path} {headers:?}");
        assert!(!response.contains("access-control-") && !response.contains(dashboard.token()), "{response}");
    }

    let Some(mut page) = Page::open(&format!("http://{}/", dashboard.authority())).await else { return Ok(()) };
    page.sees("This address lacks the right token");
    page.go_to(&other_page().await?);
    page.sees("Another page");
    let view = json!(format!("http://{}/view", dashboard.authority()));
    let with_token = json!({"headers": {"authorization": format!("Bearer {}", dashboard.token())}});
    let read = page.run(&format!("fetch({view}, {with_token}).then((answer) => answer.text(), () => 'refused')"));
    assert_eq!(read, "refused", "even with the token");
    Ok(())
}

/// Serves a page at another port of loopback, and returns its address.
async fn other_page() -> Result<String> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let url = format!("http://{}/", listener.local_addr()?);
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let response = "HTTP/1.1 200 OK\r\ncontent-type: text/html\r\ncontent-length: 12\r\n\r\nAnother page";
                while stream.read(&mut [0; 4096]).await? > 0 {
                    stream.write_all(response.as_bytes()).await?;
                }
                anyhow::Ok(())
            });
        }
    });
    Ok(url)
}

#[tokio::test(flavor = "multi_thread")]
async fn texts_stay_text_and_secrets_stay_out_of_page_and_file() -> Result<()> {
    let fleet = Fleet::start(5).await?;
    let relay = format!("https://pilot:{SECRET}@relay.example/?token={SECRET}");
    let message = format!("{MARKUP} {relay}");
    let delivery = json!({"name": MARKUP, "state": MARKUP, "serving": MARKUP, "pending": "<b>", "message": message});
    let status = json!({
        "conditions": [condition("Ready", "False", "Revoked", &message)], "relayURL": relay,
        "health": {"version": MARKUP}, "connection": {"gateway": MARKUP}, "deliveries": [delivery],
    });
    fleet.report::<PeatPeer>("aurora", &status).await?;
    let kubectl = async |line: String| fleet.cluster.kubectl(line.split(' ').chain(["-n", "harbour"])).await;
    kubectl(format!("annotate peatmesh/coast peatpeer/aurora pod/pilot-0 note={SECRET}")).await?;
    kubectl(format!("label pod/pilot-0 token={SECRET}")).await?;

    let folder = tempfile::tempdir()?;
    let file = folder.path().join("fleet.html");
    assert!(fleet.peat(&["dashboard", "--token", SECRET, "-o", &file.to_string_lossy()]).await?.status.success());
    assert!(!std::fs::read_to_string(&file)?.contains(SECRET));
    let dashboard = Dashboard::start(&fleet.cluster, &["--token", SECRET]).await?;
    let view = wait_for(TIMEOUT, "the view", async || dashboard.view().await).await?.to_string();
    assert!(view.contains("relay.example") && !view.contains(SECRET), "{view}");

    for url in [dashboard.url.clone(), format!("file://{}", file.display())] {
        let Some(mut page) = Page::open(&url).await else { return Ok(()) };
        page.sees(&format!("PeatPeer harbour/aurora: Revoked: {MARKUP}"));
        page.sees_row("aurora", &format!("{MARKUP} → <b>"));
        let counts = page.run("[document.images.length, document.scripts.length, document.title]");
        assert_eq!(counts, json!([1, 2, "3 findings · Peat"]), "text became markup");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn browser_gets_the_token_through_a_private_file() -> Result<()> {
    let fleet = Fleet::start(5).await?;
    let folder = tempfile::tempdir()?;
    let opener = folder.path().join("opener");
    std::fs::write(&opener, "#!/bin/sh\necho \"$@\" > \"$0.new\" && mv \"$0.new\" \"$0.arguments\"\n")?;
    std::fs::set_permissions(&opener, std::fs::Permissions::from_mode(0o700))?;
    let mut dashboard = Dashboard::spawn(plugin(&fleet.cluster).env("BROWSER", &opener).arg("dashboard")).await?;
    let read = async || std::fs::read_to_string(opener.with_extension("arguments"));
    let arguments = wait_for(TIMEOUT, "the browser", read).await?;
    assert!(!arguments.contains(dashboard.token()), "other users can read arguments");
    let redirect = std::path::Path::new(arguments.trim());
    assert_eq!(redirect.metadata()?.permissions().mode() & 0o077, 0);

    let Some(mut page) = Page::open(&format!("file://{}", redirect.display())).await else { return Ok(()) };
    // A script that waits within the page would end with the redirection.
    wait_for(TIMEOUT, "the redirection", async || {
        let target = page.send("Target.getTargetInfo", json!({}));
        if target["targetInfo"]["title"] == "2 findings · Peat" { Ok(()) } else { Err(target) }
    })
    .await?;

    let process = dashboard.process.id().context("it has ended")?.to_string();
    peat_test_kit::run(std::process::Command::new("kill").args(["-INT", &process]));
    assert!(dashboard.process.wait().await?.success());
    assert!(!redirect.exists());
    Ok(())
}
