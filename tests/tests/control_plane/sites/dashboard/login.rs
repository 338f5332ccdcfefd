//! Credentials that end while the page is open.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use anyhow::Result;
use serde_json::{Value, json};

use super::example::Fleet;
use super::page::{Dashboard, Page, plugin};

/// Prints the file `token` beside it as a credential that has expired, so that it runs for each request.
const CREDENTIAL_PLUGIN: &str = r#"#!/bin/sh
token=$(cat "$(dirname "$0")/token") || { echo "$PASSWORD"; echo 'please log in' >&2; exit 1; }
printf '{"status":{"token":"%s","expirationTimestamp":"2000-01-01T00:00:00Z"}}' "$token"
"#;

/// Creates the account `pilot`, which may do everything, and returns a token of it.
async fn log_in(fleet: &Fleet) -> Result<String> {
    fleet.cluster.kubectl(["create", "serviceaccount", "pilot"]).await?;
    let binding = "create clusterrolebinding pilot --clusterrole=cluster-admin --serviceaccount=default:pilot";
    let manifest = fleet.cluster.kubectl(binding.split(' ').chain(["--dry-run=client", "-o=json"])).await?;
    fleet.cluster.apply(&manifest).await?;
    Ok(fleet.cluster.kubectl(["create", "token", "pilot"]).await?.trim().to_owned())
}

fn write_kubeconfig(fleet: &Fleet, path: &Path, user: Value, context: &str) -> Result<()> {
    let mut config: Value = serde_json::from_slice(&std::fs::read(fleet.cluster.kubeconfig())?)?;
    config["users"][0]["user"] = user;
    config["current-context"] = json!(context);
    Ok(std::fs::write(path, config.to_string())?)
}

#[tokio::test(flavor = "multi_thread")]
async fn page_recovers_after_a_new_login_and_keeps_its_context() -> Result<()> {
    let fleet = Fleet::start(5).await?;
    let folder = tempfile::tempdir()?;
    let kubeconfig = folder.path().join("kubeconfig");
    write_kubeconfig(&fleet, &kubeconfig, json!({"token": log_in(&fleet).await?}), "peat")?;
    let dashboard = Dashboard::spawn(plugin(&fleet.cluster).env("KUBECONFIG", &kubeconfig).arg("dashboard")).await?;
    let Some(mut page) = Page::open(&dashboard.url).await else { return Ok(()) };
    page.sees("Live, data");

    fleet.cluster.kubectl(["delete", "serviceaccount", "pilot"]).await?;
    page.sees("no longer accepts your credentials");
    assert!(!page.has_green());
    write_kubeconfig(&fleet, &kubeconfig, json!({"token": log_in(&fleet).await?}), "another")?;
    page.follows("a new login", |page| page.sees("Live, data"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn failing_credential_plugin_is_named_without_its_secrets() -> Result<()> {
    let fleet = Fleet::start(5).await?;
    let folder = tempfile::tempdir()?;
    let [kubeconfig, script, token_file] = ["kubeconfig", "plugin", "token"].map(|name| folder.path().join(name));
    std::fs::write(&script, CREDENTIAL_PLUGIN)?;
    std::fs::set_permissions(&script, std::fs::Permissions::from_mode(0o700))?;
    let exec = json!({
        "apiVersion": "client.authentication.k8s.io/v1", "command": script, "interactiveMode": "Never",
        "env": [{"name": "PASSWORD", "value": "hunter2"}],
    });
    write_kubeconfig(&fleet, &kubeconfig, json!({"exec": exec}), "peat")?;
    let mut command = plugin(&fleet.cluster);
    command.env("KUBECONFIG", &kubeconfig).arg("dashboard");
    let error = String::from_utf8(command.output().await?.stderr)?;
    assert!(error.contains("please log in") && !error.contains("hunter2"), "{error}");

    let token = log_in(&fleet).await?;
    std::fs::write(&token_file, &token)?;
    let dashboard = Dashboard::spawn(&mut command).await?;
    let Some(mut page) = Page::open(&dashboard.url).await else { return Ok(()) };
    page.sees("Live, data");
    std::fs::remove_file(&token_file)?;
    page.sees("Your kubeconfig no longer gives credentials");
    assert!(!page.has_green());
    assert_eq!(page.run("document.body.innerText.includes('hunter2')"), false);
    std::fs::write(&token_file, &token)?;
    page.sees("Live, data");
    Ok(())
}
