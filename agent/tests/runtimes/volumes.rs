//! The agent removes only the volumes that no other workload and no retaining revision has used.

use crate::projects::Site;

const DELETE: &str = "Delete";
const RETAIN: &str = "Retain";

async fn start() -> Option<Site> {
    Site::start(&["--trial-time=1s"]).await
}

/// Applies a container that mounts a managed volume for each name and retain policy.
async fn apply(site: &Site, id: &str, volumes: &[(&str, &str)]) {
    let mut list = String::new();
    for (index, (name, policy)) in volumes.iter().enumerate() {
        list += &format!(r#"{{name: "{name}", mount_path: /data{index}, retain_policy: {policy}}}, "#);
    }
    let fields = format!(r#"image: "IMAGE", command: [sh, -c, "SERVE"], networks: [none], managed_volumes: [{list}]"#);
    site.write("container.yaml", &format!("{{id: {id}, container: {{{fields}}}}}"));
    site.run("apply -f container.yaml").await;
}

async fn volumes(site: &Site) -> Vec<String> {
    let listed = site.docker("volume ls --quiet").await;
    let mut names: Vec<_> = listed.lines().map(str::to_owned).collect();
    names.sort();
    names
}

#[tokio::test]
async fn a_shared_volume_stays_in_every_order_of_creation_and_deletion() {
    let Some(mut site) = start().await else { return };
    // The name of a volume says whether `cache` creates it first or last, and then whether it is deleted first or last.
    apply(&site, "early", &[("last-last", RETAIN)]).await;
    apply(&site, "late", &[("last-first", RETAIN)]).await;
    let shared = ["both-delete", "first-first", "first-last", "last-first", "last-last"];
    let mut of_cache = shared.map(|name| (name, DELETE)).to_vec();
    of_cache.push(("unshared", DELETE));
    apply(&site, "cache", &of_cache).await;
    site.0.restart().await;
    apply(&site, "books", &[("first-last", RETAIN), ("both-delete", DELETE)]).await;
    apply(&site, "ledger", &[("first-first", RETAIN)]).await;
    site.shell("books", "echo precious > /data0/file").await;

    site.run("delete early books").await;
    site.0.restart().await;
    site.run("delete cache").await;
    site.run("delete late ledger").await;

    assert_eq!(volumes(&site).await, shared);
    apply(&site, "books", &[("first-last", RETAIN)]).await;
    assert_eq!(site.shell("books", "cat /data0/file").await, "precious");
}

#[tokio::test]
async fn a_volume_stays_once_a_revision_has_retained_it() {
    let Some(site) = start().await else { return };
    apply(&site, "app", &[("dropped", DELETE), ("reverted", DELETE), ("scratch", DELETE)]).await;
    apply(&site, "app", &[("dropped", RETAIN), ("reverted", RETAIN)]).await;
    apply(&site, "app", &[("reverted", DELETE)]).await;
    site.run("delete app").await;
    assert_eq!(volumes(&site).await, ["dropped", "reverted"]);
}

#[tokio::test]
async fn a_volume_stays_once_a_compose_project_has_used_it() {
    let Some(site) = start().await else { return };
    apply(&site, "cache", &[("data", DELETE)]).await;
    let service = r#"{image: "IMAGE", command: [sh, -c, "SERVE"], network_mode: none, volumes: ["data:/data"]}"#;
    site.write("compose.yaml", &format!("{{services: {{web: {service}}}, volumes: {{data: {{external: true}}}}}}"));
    site.run("apply -f app.yaml").await;
    site.run("delete app").await;
    site.run("delete cache").await;
    assert_eq!(volumes(&site).await, ["data"]);
}

#[tokio::test]
async fn a_volume_of_an_earlier_release_or_a_new_one_of_a_retained_name_follows_its_policy() {
    let Some(site) = start().await else { return };
    apply(&site, "app", &[("again", DELETE)]).await;
    apply(&site, "app", &[("again", RETAIN)]).await;
    site.run("delete app").await;
    site.docker("volume rm again").await;
    let labels = "--label=peat.node=site --label=peat.workload=app --label=peat.delete-with-workload=true";
    site.docker(&format!("volume create {labels} earlier")).await;
    site.docker("volume create foreign").await;
    apply(&site, "app", &[("again", DELETE), ("earlier", DELETE), ("foreign", DELETE)]).await;
    site.run("delete app").await;
    assert_eq!(volumes(&site).await, ["foreign"]);
}
