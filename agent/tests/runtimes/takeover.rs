//! The agent takes over containers and projects that already run, with their data.

use crate::projects::Site;
use peat_cluster::packages;
use peat_test_kit::daemons::BUSYBOX;

/// Applies `app.yaml`, which must fail, and returns why.
async fn refusal(site: &Site) -> String {
    let output = site.try_run("apply -f app.yaml --wait --timeout=90s").await;
    assert!(!output.status.success(), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

#[tokio::test]
async fn a_container_is_taken_over_only_on_request_and_with_all_its_data() {
    let Some(mut site) = Site::start(&["--compose-enabled=false", "--trial-time=4s"]).await else { return };
    let host = site.0.path("host").display().to_string();
    site.docker(&format!(
        "run -d --init --name=app --restart=always -v db:/db -v /anonymous -v {host}:/host {BUSYBOX} sleep 1000"
    ))
    .await;
    site.shell("app", "for folder in db anonymous host; do echo $folder > /$folder/data; done").await;
    let state = "inspect --format={{.Id}},{{.State.Running}},{{.HostConfig.RestartPolicy.Name}} app";
    let before = site.docker(state).await;
    let write = |script: &str, more: &str| {
        let fields =
            format!(r#"image: "IMAGE", command: [sh, -c, "{script}"], volumes: ["{host}:/host"], deadline_seconds: 8"#);
        site.write("app.yaml", &format!("{{id: app, container: {{{fields}, {more}}}}}"));
    };
    write("SERVE", "");
    site.try_run("apply -f app.yaml").await;
    site.0.wait_until("app", |status| status.is_some_and(|it| it.message.contains("write `take_over: true`"))).await;
    write("SERVE", "take_over: true");
    assert!(refusal(&site).await.contains("it has db at /db"));
    write("SERVE", "take_over: true, managed_volumes: [{name: db, mount_path: /elsewhere}]");
    assert!(refusal(&site).await.contains("it has db at /db"));
    let whole = "take_over: true, managed_volumes: [{name: db, mount_path: /db}]";
    write("exit 3", whole);
    assert!(refusal(&site).await.contains("runs again"));
    assert_eq!(site.try_run("stop app --wait --timeout 15s").await.status.code(), Some(1));
    site.run("delete app").await;
    assert_eq!(site.docker(state).await, before);

    write("SERVE", whole);
    site.try_run("apply -f app.yaml").await;
    site.wait_for("ps --filter=label=peat.workload --format={{.Names}}", "app").await;
    site.0.restart().await;
    site.wait_for("ps --all --format={{.Names}}", "app").await;
    assert_ne!(site.docker(state).await, before);
    assert_eq!(site.shell("app", "cat /db/data /anonymous/data /host/data").await, "db anonymous host");

    site.docker("rm --force app").await;
    site.wait_for("ps --format={{.Names}}", "app").await;
    assert_eq!(site.shell("app", "cat /anonymous/data").await, "anonymous");
    site.run("delete app").await;
    assert_eq!(site.docker("volume ls --quiet").await, "db");
}

#[tokio::test]
async fn a_takeover_keeps_networks_addresses_and_aliases_or_names_them() {
    let Some(site) = Site::start(&[]).await else { return };
    for command in ["network create --subnet=10.213.7.0/24 lan", "network create back"] {
        site.docker(command).await;
    }
    let run = "run -d --init --name=app --restart=always --network=lan --ip=10.213.7.53 --network-alias=dns";
    site.docker(&format!("{run} {BUSYBOX} sleep 1000")).await;
    site.docker("network connect back app").await;
    let fields = r#"image: "IMAGE", command: [sh, -c, "SERVE"]"#;
    site.write("app.yaml", &format!("{{id: app, container: {{{fields}, networks: [lan], take_over: true}}}}"));
    let said = refusal(&site).await;
    assert!(said.contains("the address 10.213.7.53 in lan, the alias dns in lan, the network back"), "{said}");
    let manifest = site.try_run(&format!("manifest -- docker {run} --network=back {BUSYBOX} sleep 1000")).await;
    site.write("app.yaml", &format!("{}  take_over: true", String::from_utf8_lossy(&manifest.stdout)));
    site.run("apply -f app.yaml").await;
    assert_eq!(
        site.shell("app", "ping -c 1 dns | grep -o '(10.*)'; ls /sys/class/net | grep -c eth").await,
        "(10.213.7.53) 2"
    );

    site.write("compose.yaml", &format!("{{name: shop, services: {{web: {{{fields}}}}}}}"));
    let compose = format!("{} -f project/compose.yaml up --detach", packages::compose().await.unwrap());
    site.0.run("sh", &["-c", &compose]).await;
    site.docker("network connect back shop-web-1").await;
    site.write("app.yaml", "{id: shop, compose: {file: compose.yaml, take_over: true}}");
    assert!(refusal(&site).await.contains("its service web has the network back: "));
}

#[tokio::test]
async fn a_takeover_that_is_deleted_or_cannot_be_undone_loses_no_data() {
    let Some(site) = Site::start(&["--compose-enabled=false", "--trial-time=60s"]).await else { return };
    let write = |id: &str, script: &str| {
        let fields = format!(r#"image: "IMAGE", command: [sh, -c, "{script}"], take_over: true, restart: no"#);
        site.write("app.yaml", &format!("{{id: {id}, container: {{{fields}}}}}"));
    };
    for (id, flag) in [("kept", "--restart=always"), ("gone", "--rm")] {
        site.docker(&format!("run -d --init --name={id} {flag} -v /anonymous {BUSYBOX} sleep 1000")).await;
        site.shell(id, "echo anonymous > /anonymous/data").await;
    }
    let before = site.docker("inspect --format={{.Id}},{{.State.Running}} kept").await;
    write("kept", "SERVE");
    site.try_run("apply -f app.yaml").await;
    site.wait_for("ps --filter=label=peat.workload --format={{.Names}}", "kept").await;
    site.run("delete kept").await;
    assert_eq!(site.docker("inspect --format={{.Id}},{{.State.Running}} kept").await, before);

    write("gone", "exit 3");
    assert!(refusal(&site).await.contains("exit code 3"));
    write("gone", "SERVE");
    site.start_without_health_check_period("app.yaml", &["gone"]).await;
    for id in ["kept", "gone"] {
        assert_eq!(site.shell(id, "cat /anonymous/data").await, "anonymous", "{id}");
    }
}

#[tokio::test]
async fn a_container_of_the_persys_agent_keeps_the_folder_of_its_managed_volume() {
    let Some(site) = Site::start(&["--compose-enabled=false"]).await else { return };
    site.write("volumes/db/data", "kept");
    let mount = format!("--mount=type=bind,source={},target=/db", site.0.path("project/volumes/db").display());
    site.docker(&format!("run -d --init --name=app --label=persys.workload_id=app {mount} {BUSYBOX} sleep 1000")).await;
    for revision in [1, 2] {
        let fields = r#"image: "IMAGE", command: [sh, -c, "SERVE"], managed_volumes: [{name: db, mount_path: /db}]"#;
        site.write("app.yaml", &format!("{{id: app, container: {{{fields}, env: {{R: {revision}}}}}}}"));
        site.run("apply -f app.yaml").await;
        assert_eq!(site.shell("app", "echo $R; cat /db/data").await, format!("{revision} kept"));
    }
}

#[tokio::test]
async fn a_project_is_taken_over_only_with_all_its_data() {
    let Some(site) = Site::start(&[]).await else { return };
    let write = |data: &str| {
        let volumes = format!(r#"["db:/db", /anonymous, "./web.conf:/web.conf", "{data}:/data"]"#);
        let service = format!(r#"{{image: "IMAGE", command: [sh, -c, "SERVE"], volumes: {volumes}}}"#);
        site.write("compose.yaml", &format!("{{name: shop, services: {{web: {service}}}, volumes: {{db: }}}}"));
    };
    write("./data");
    site.write("web.conf", "conf");
    let compose = format!("{} -f project/compose.yaml up --detach", packages::compose().await.unwrap());
    site.0.run("sh", &["-c", &compose]).await;
    site.shell("shop-web-1", "echo db > /db/data; echo anonymous > /anonymous/data").await;
    site.write("app.yaml", "{id: app, compose: {file: compose.yaml, take_over: true}}");
    // The running service writes after the sender has read the folder.
    let request = site.try_run("apply -f app.yaml --dry-run -o json").await.stdout;
    site.shell("shop-web-1", "echo late > /data/data").await;
    let before = site.docker("ps --quiet").await;
    site.0.order(serde_json::from_slice(&request).unwrap()).await;
    site.0.wait_until("app", |status| status.is_some_and(|it| it.message.contains("project/data at /data"))).await;
    site.run("delete app").await;
    assert_eq!(site.docker("ps --quiet").await, before);

    site.docker(&format!(
        "create --name=hook -l com.docker.compose.project=shop -l com.docker.compose.hook=pre_start {BUSYBOX} true"
    ))
    .await;
    write(&site.0.path("project/data").display().to_string());
    site.run("apply -f app.yaml").await;
    assert_ne!(site.docker("ps --quiet").await, before);
    assert_eq!(
        site.shell("shop-web-1", "cat /db/data /anonymous/data /data/data /web.conf").await,
        "db anonymous late conf"
    );
    site.run("delete app").await;
    assert_eq!(site.docker("ps --quiet").await, "");
}
