//! Images between processes: versions, platforms and tags. `registry_tools` has the clients that users have.

use super::{CHUNK, content, file, info, node, put, received, refusal, stored, wait_for_state};
use peat_cluster::apt;
use peat_test_kit::node::{Node, OTHER_KEY, peat_node, wait_for, wait_until};
use peat_test_kit::run;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use std::fs;
use std::io::Read as _;
use std::process::{Command, Stdio};

const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";

fn digest(bytes: &[u8]) -> String {
    Sha256::digest(bytes).iter().fold("sha256:".to_owned(), |text, byte| format!("{text}{byte:02x}"))
}

/// Adds a blob to the layout in the folder of `node`, and returns its descriptor.
fn blob(node: &Node, media_type: &str, bytes: &[u8]) -> Value {
    let folder = node.dir().join("layout/blobs/sha256");
    fs::create_dir_all(&folder).unwrap();
    fs::write(folder.join(&digest(bytes)[7..]), bytes).unwrap();
    json!({ "mediaType": media_type, "digest": digest(bytes), "size": bytes.len() })
}

fn manifest(node: &Node, layer: &[u8]) -> Value {
    let (config, layer) = (blob(node, "a/config", b"{}"), blob(node, "a/layer", layer));
    blob(node, MANIFEST, json!({ "schemaVersion": 2, "config": config, "layers": [layer] }).to_string().as_bytes())
}

fn image(node: &Node, args: &[&str]) -> Command {
    let mut command = peat_node(&["image"]);
    command.args(args).args(["--api", &node.api_url()]).current_dir(node.dir());
    command
}

/// The command that puts a manifest of the layout.
fn put_image(node: &Node, manifest: &Value, args: &[&str]) -> Command {
    fs::write(node.dir().join("layout/index.json"), json!({ "manifests": [manifest] }).to_string()).unwrap();
    image(node, &[&["put", "layout"], args].concat())
}

fn list(node: &Node) -> Vec<Value> {
    run(&mut image(node, &["list", "-o", "json"])).lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

async fn wait_for_image(node: &Node, holds: impl Fn(&Value) -> bool) -> Value {
    wait_for("the image", || async { list(node).into_iter().find(&holds) }).await
}

async fn curl(node: &Node, path: &str) -> Command {
    let mut curl = Command::new(apt::tool("curl").await.unwrap());
    curl.args(["-sSfN", "--unix-socket"]).arg(node.socket()).arg(format!("http://localhost/v2/app/{path}"));
    curl
}

/// The layer of a tag.
async fn pull(node: &Node, tag: &str) -> Vec<u8> {
    let manifest: Value = serde_json::from_str(&run(&mut curl(node, &format!("manifests/{tag}")).await)).unwrap();
    let output = curl(node, &format!("blobs/{}", manifest["layers"][0]["digest"].as_str().unwrap())).await.output();
    output.unwrap().stdout
}

#[tokio::test]
async fn encrypted_tag_and_file_stay_whole_through_an_outage_a_prune_and_a_restore() {
    let key = tempfile::NamedTempFile::new().unwrap();
    fs::write(&key, "BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc=\n").unwrap();
    let key = key.path().to_str().unwrap();
    let flags = ["--registry", "--store-key-file", key, "--encryption-key-file", key];
    let mut hub = node("wanted", &[], &[&flags[..], &["--node-id", "harbour"]].concat()).await;
    let mut ship = node("wanted", &[&hub], &flags).await;
    let (old, new) = (content(1000, 1), content(20 * CHUNK, 2));
    run(&mut put_image(&hub, &manifest(&hub, &old), &["app:stable"]));
    put(&hub, "chart", &old, &["--to", "*"]);
    wait_for_image(&ship, |image| image["state"] == "elsewhere").await;
    assert!(pull(&ship, "stable").await == old);
    // A client asks for the configuration too.
    run(&mut curl(&ship, &format!("blobs/{}", digest(b"{}"))).await);
    let first = wait_for_image(&ship, |image| image["state"] == "here").await;
    wait_for_state(&ship, "chart", "here").await;

    hub.kill();
    hub.start(&["--files-rate", "50kB", "--peer", &ship.address()]).await;
    run(&mut put_image(&hub, &manifest(&hub, &new), &["app:stable"]));
    put(&hub, "chart", &new, &["--to", "*"]);
    let prune = |more: &[&str]| run(image(&hub, &["prune", "--older-than", "0s"]).args(more));
    let name = format!("app@{}\n", first["digest"].as_str().unwrap());
    assert_eq!(
        [prune(&["--dry-run"]), prune(&[]), prune(&[])],
        [format!("would delete {name}"), format!("deleted {name}"), String::new()]
    );
    wait_until("the prune", async || ship.list("peat.files").await.len() == 5 && list(&ship).len() == 1).await;
    let second = wait_for_image(&ship, |image| image["bytesHere"].as_u64() > Some(20_000)).await;
    assert!(second["servedDigest"] == first["digest"] && second["setBy"] == "harbour", "{second}");
    wait_until("the new chart", async || info(&ship, "chart").unwrap()["previous"]["size"] == 1000).await;
    hub.kill();
    let (data, archive) = (ship.data(), ship.dir().join("archive"));
    let keys = ["--data-dir", data.to_str().unwrap(), "--store-key-file", key];
    run(peat_node(&["backup", "--complete", "--api", &ship.api_url()]).arg(&archive).args(keys));
    ship.kill();
    fs::remove_dir_all(&data).unwrap();
    run(peat_node(&["restore"]).arg(&archive).args(keys));
    ship.start(&[]).await;
    assert!(pull(&ship, "stable").await == old);
    assert!(refusal(file(&ship, &["get", "chart", "out", "--wait", "0"])).contains("--allow-stale"));
    run(&mut file(&ship, &["get", "chart", "out", "--allow-stale"]));
    assert!(fs::read(ship.dir().join("out")).unwrap() == old);
    for version in fs::read_dir(ship.data().join("files/versions")).unwrap() {
        assert!(!String::from_utf8_lossy(&fs::read(version.unwrap().path()).unwrap()).contains("sha256"));
    }

    hub.start(&["--peer", &ship.address()]).await;
    assert!(wait_for_image(&ship, |image| image["state"] == "here").await["servedDigest"].is_null());
    assert!(pull(&ship, "stable").await == new);
    assert!(wait_for_state(&ship, "chart", "here").await["previous"].is_null());
}

#[tokio::test]
async fn layer_is_sent_while_it_arrives() {
    let hub = node("wanted", &[], &["--files-rate", "300kB"]).await;
    let ship = node("wanted", &[&hub], &["--registry"]).await;
    let layer = content(80 * CHUNK, 1);
    run(&mut put_image(&hub, &manifest(&hub, &layer), &["app:1"]));
    wait_for_image(&ship, |image| image["name"] == "app:1").await;
    let mut curl = curl(&ship, &format!("blobs/{}", digest(&layer))).await.stdout(Stdio::piped()).spawn().unwrap();
    let mut start = vec![0; CHUNK];
    curl.stdout.as_mut().unwrap().read_exact(&mut start).unwrap();
    assert!(start == layer[..CHUNK] && list(&ship)[0]["state"] == "fetching");
    curl.kill().and_then(|()| curl.wait()).unwrap();
}

#[tokio::test]
async fn site_fetches_only_its_platform_and_keeps_it_when_another_tag_expires() {
    let hub = node("all", &[], &[]).await;
    let ship = node("wanted", &[&hub], &["--image-platforms", "linux/arm64"]).await;
    let store = node("all", &[&hub], &["--image-platforms", "linux/arm64"]).await;
    let images = [("amd64", 3), ("arm64", 1)].map(|(architecture, chunks)| {
        let mut image = manifest(&hub, &content(chunks * CHUNK, 1));
        image["platform"] = json!({ "os": "linux", "architecture": architecture });
        image
    });
    let index =
        blob(&hub, "application/vnd.oci.image.index.v1+json", json!({ "manifests": images }).to_string().as_bytes());
    run(&mut put_image(&hub, &index, &["app:1.0"]));
    run(&mut image(&hub, &["tag", "app:1.0", "--to", "*"]));
    run(&mut image(&hub, &["tag", "app:1.0", "--priority", "low"]));
    assert_eq!(list(&hub)[0]["targets"], json!(["*"]));
    run(&mut image(&hub, &["tag", "app:1.0", "app:preview", "--ttl", "1s"]));
    wait_until("the expiry", async || list(&hub).len() == 1).await;
    let listed = wait_for_image(&ship, |image| image["name"] == "app:1.0" && image["state"] == "here").await;
    assert_eq!(listed["platforms"], json!(["linux/amd64", "linux/arm64"]));
    wait_for_image(&store, |image| image["name"] == "app:1.0" && image["state"] == "here").await;
    for node in [&ship, &store] {
        let largest = stored(node).iter().map(|path| path.metadata().unwrap().len() as usize).max().unwrap();
        assert!((CHUNK..2 * CHUNK).contains(&largest) && hub.list("peat.files").await.len() == 7, "{largest}");
    }
    run(&mut image(&hub, &["delete", "app:1.0"]));
    assert_eq!(hub.list("peat.files").await, [""; 0]);
}

#[tokio::test]
async fn tag_that_is_put_again_wins_over_an_earlier_move() {
    let hub = node("all", &[], &[]).await;
    let ship = node("all", &[], &[]).await;
    let release = manifest(&hub, b"release");
    run(&mut put_image(&hub, &release, &["app:stable"]));
    run(&mut put_image(&ship, &manifest(&ship, b"trial"), &["app:stable"]));
    run(&mut put_image(&hub, &release, &["app:stable"]));
    ship.connect(&hub).await.unwrap();
    wait_for_image(&ship, |image| image["name"] == "app:stable" && image["digest"] == release["digest"]).await;
}

#[tokio::test]
async fn node_with_protected_tags_moves_only_its_own() {
    let hub = node("all", &[], &["--node-id", "harbour"]).await;
    let ship = node("wanted", &[&hub], &["--protect-tags"]).await;
    run(&mut put_image(&hub, &manifest(&hub, b"release"), &["app:stable"]));
    let release = wait_for_image(&ship, |image| image["name"] == "app:stable").await["digest"].clone();
    let trials = [b"one", b"two"].map(|layer| manifest(&ship, layer));
    trials.iter().for_each(|trial| drop(run(&mut put_image(&ship, trial, &["app:own"]))));
    run(&mut image(&ship, &["tag", "app:stable", "--to", "*"]));
    let by_digest = format!("app@{}", release.as_str().unwrap());
    for command in [
        put_image(&ship, &trials[0], &["app:stable"]),
        image(&ship, &["tag", "app:own", "app:stable"]),
        image(&ship, &["delete", "app:stable"]),
        image(&ship, &["delete", &by_digest]),
    ] {
        assert!(refusal(command).contains("app:stable was set by the node harbour"));
    }
    wait_for_image(&hub, |image| image["name"] == "app:own" && image["digest"] == trials[1]["digest"]).await;
    assert!(list(&hub).iter().any(|image| image["name"] == "app:stable" && image["digest"] == release));
}

#[tokio::test]
async fn tag_carries_signatures_into_another_repository_and_over_a_change_of_the_key() {
    let (keys, new_key) = (tempfile::NamedTempFile::new().unwrap(), format!("{}=\n", "A".repeat(43)));
    fs::write(&keys, OTHER_KEY).unwrap();
    let mut hub = node("all", &[], &["--registry", "--encryption-key-file", keys.path().to_str().unwrap()]).await;
    let signed = manifest(&hub, b"release");
    let signature = json!({ "config": blob(&hub, "a/signature", b"{}"), "subject": signed }).to_string();
    let signature = blob(&hub, MANIFEST, signature.as_bytes());
    run(&mut put_image(&hub, &manifest(&hub, b"forgotten"), &["app:old"]));
    fs::write(hub.dir().join("layout/index.json"), json!({ "manifests": [signed, signature] }).to_string()).unwrap();
    run(&mut image(&hub, &["put", "layout", "staging:1"]));
    for (content, args) in
        [(format!("{new_key}{OTHER_KEY}"), &["tag", "staging:1", "app:1"][..]), (new_key, &["delete", "staging:1"])]
    {
        hub.kill();
        fs::write(&keys, content).unwrap();
        hub.start(&[]).await;
        run(&mut image(&hub, args));
    }
    assert_eq!(run(&mut image(&hub, &["prune", "--older-than", "0s"])), "");
    let referrers = run(&mut curl(&hub, &format!("referrers/{}", signed["digest"].as_str().unwrap())).await);
    assert!(referrers.contains(signature["digest"].as_str().unwrap()) && pull(&hub, "1").await == b"release");
    assert!(run(&mut image(&hub, &["list"])).contains("encrypted with another key"));
    run(&mut image(&hub, &["delete", "app:old"]));
    assert_eq!(list(&hub).iter().map(|image| &image["name"]).collect::<Vec<_>>(), ["app:1"]);
}

#[tokio::test]
async fn blob_that_a_push_has_found_outlasts_the_delete_of_its_image() {
    let hub = node("all", &[], &["--registry-push"]).await;
    let pushed = manifest(&hub, b"layer");
    run(&mut put_image(&hub, &pushed, &["app:1"]));
    for blob in [&b"layer"[..], b"{}"] {
        run(curl(&hub, &format!("blobs/{}", digest(blob))).await.arg("--head"));
    }
    run(&mut image(&hub, &["delete", "app:1"]));
    let path = hub.dir().join("layout/blobs").join(pushed["digest"].as_str().unwrap().replace(':', "/"));
    run(curl(&hub, "manifests/2").await.arg("--upload-file").arg(path));
    assert_eq!(pull(&hub, "2").await, b"layer");
}

#[tokio::test]
async fn uncompressed_layer_of_a_moved_or_new_tag_costs_only_its_change() {
    let hub = node("all", &[], &[]).await;
    let ship = node("all", &[&hub], &["--registry"]).await;
    let (old, mut costs) = (content(8 * CHUNK, 1), Vec::new());
    for (tag, front) in [("1", ""), ("1", "new"), ("2", "newer")] {
        let layer = [front.as_bytes(), &old[..]].concat();
        let (before, manifest) = (received(&ship).await, manifest(&hub, &layer));
        run(&mut put_image(&hub, &manifest, &[&format!("app:{tag}")]));
        wait_for_image(&ship, |image| image["digest"] == manifest["digest"] && image["state"] == "here").await;
        assert!(pull(&ship, tag).await == layer);
        costs.push(received(&ship).await - before);
    }
    assert!(costs[0] > old.len() && costs[1].max(costs[2]) < CHUNK / 4, "{costs:?}");
}
