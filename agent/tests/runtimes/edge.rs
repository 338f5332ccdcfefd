//! Containers with devices, privileges, networks, files and secrets, through `peat-agent` and a real agent.

use crate::projects::Site;
use peat_test_kit::daemons::BUSYBOX;
use serde_json::Value;
use std::fs;
use std::os::unix::fs::symlink;

async fn inspect(site: &Site, name: &str) -> Value {
    serde_json::from_str::<Value>(&site.docker(&format!("inspect {name}")).await).unwrap()[0].take()
}

#[tokio::test]
async fn the_manifest_of_a_docker_run_line_creates_the_same_container() {
    let Some(site) = Site::start(&["--compose-enabled=false"]).await else { return };
    let common = format!("--restart=always --stop-timeout=1 -v {}:/host:ro,rprivate", site.0.path("project").display());
    let started = "--device=/dev/zero:/dev/sensor:r --cap-add=CAP_NET_ADMIN --cap-drop=CAP_MKNOD -u 1000:1001 --group-add=20 \
        --tmpfs=/cache:size=1m --shm-size=32m --init --cpus=0.5 -p 7000-7002:8000-8002/udp --add-host=hub:192.0.2.7 \
        --dns=192.0.2.53 -h sensor -w /tmp --read-only --security-opt=no-new-privileges --ulimit=nofile=100:200 \
        --sysctl=net.ipv4.ip_default_ttl=42 --health-cmd=true --health-interval=1s --health-retries=2 --stop-signal=SIGINT";
    // This machine may have no GPU, and may not allow these.
    let created = "--privileged --gpus=all --network=host --pid=host --ipc=host --runtime=runc --no-healthcheck -it";
    for (name, options, desired) in [("started", started, "running"), ("created", created, "stopped")] {
        let line = format!("{common} {options} {BUSYBOX} sleep 1000");
        let manifest = site.try_run(&format!("manifest -- docker run --name={name} {line}")).await;
        site.write("one.yaml", &format!("desired: {desired}\n{}", String::from_utf8_lossy(&manifest.stdout)));
        site.run("apply -f one.yaml").await;
        site.docker(&format!("create --name=by-hand {line}")).await;
        let (ours, theirs) = (inspect(&site, name).await, inspect(&site, "by-hand").await);
        let host = "Binds Devices CapAdd CapDrop GroupAdd Tmpfs ShmSize Init NanoCpus PortBindings ExtraHosts ReadonlyRootfs \
                    SecurityOpt Sysctls Ulimits Privileged PidMode IpcMode Runtime";
        let config = "User WorkingDir Healthcheck StopSignal StopTimeout Tty OpenStdin ExposedPorts Cmd";
        let fields = host.split_whitespace().map(|field| format!("/HostConfig/{field}"));
        let gpus = ["Count", "Capabilities"].map(|field| format!("/HostConfig/DeviceRequests/0/{field}"));
        for field in fields.chain(gpus).chain(config.split(' ').map(|field| format!("/Config/{field}"))) {
            let [ours, theirs] = [&ours, &theirs].map(|container| {
                container.pointer(&field).map(Value::to_string).filter(|text| !matches!(&**text, "null" | "[]" | "{}"))
            });
            assert_eq!(ours, theirs, "{name}: {field}");
        }
        site.docker("rm by-hand").await;
    }
    // The hard limit, because `docker exec` can raise the soft one.
    let script =
        "id -u; id -G; hostname; head -c 3 /dev/sensor | wc -c; grep -c 192.0.2.53 /etc/resolv.conf; ulimit -Hn";
    assert_eq!(site.shell("started", script).await, "1000 1001 20 sensor 3 1 200");
    assert!(
        !String::from_utf8_lossy(&site.try_run("actions").await.stdout).contains("reconcile"),
        "nothing has drifted"
    );
}

#[tokio::test]
async fn networks_are_created_shared_and_removed_with_their_last_container() {
    let Some(site) = Site::start(&["--compose-enabled=false"]).await else { return };
    site.docker("network create theirs").await;
    let manifest = |id, networks| {
        format!(r#"{{id: {id}, container: {{image: "IMAGE", command: [sh, -c, "SERVE"], networks: {networks}}}}}"#)
    };
    site.write("two.yaml", &format!("{}\n---\n{}", manifest("db", "[theirs, plant]"), manifest("web", "[plant]")));
    site.run("apply -f two.yaml").await;
    site.shell("web", "ping -c 1 db").await;
    let networks = async || site.docker("network ls --filter=type=custom --format={{.Name}}").await;
    site.run("stop db").await;
    site.run("delete web").await;
    assert_eq!(networks().await, "plant\ntheirs", "a stopped container has it");
    site.docker("network rm plant").await;
    site.run("start db").await;
    assert_eq!(networks().await, "plant\ntheirs");
    site.run("delete db").await;
    assert_eq!(networks().await, "theirs");
}

#[tokio::test]
async fn files_and_secrets_reach_the_container_and_a_restart_reads_secrets_again() {
    let Some(site) = Site::start(&["--compose-enabled=false", "--secrets-dir=project/secrets"]).await else { return };
    let write = |secret: &str, script: &str| {
        let files = "[{container_path: /etc/a, file: conf.yaml}, {container_path: /b, text: inline}, \
                     {container_path: /key, secret: token, mode: 0400, uid: 7}]";
        let fields = format!(
            r#"image: "IMAGE", command: [sh, -c, "{script}"], read_only: true, files: {files}, deadline_seconds: 6"#
        );
        site.write("app.yaml", &format!("{{id: app, container: {{{fields}, secret_env: {{TOKEN: {secret}}}}}}}"));
    };
    write("token", "SERVE");
    site.write("conf.yaml", "sent\n");
    site.write("secrets/..data/token", "first-word\n");
    symlink("..data/token", site.0.path("project/secrets/token")).unwrap();
    site.run("apply -f .").await;
    let seen = async || site.shell("app", r#"echo "$TOKEN."; cat /etc/a /key; stat -c %a:%u /key; cat /b"#).await;
    assert_eq!(seen().await, "first-word. sent first-word 400:7 inline");
    site.write("secrets/..data/token", "second-word\n");
    site.run("restart app").await;
    assert_eq!(seen().await, "second-word. sent second-word 400:7 inline");

    site.write("conf.yaml", "changed\n");
    write("token", "echo $TOKEN >&2; exit 1");
    let failed = String::from_utf8(site.try_run("apply -f . --wait").await.stderr).unwrap();
    assert!(failed.contains("${TOKEN}") && !failed.contains("-word"), "{failed}");
    assert_eq!(seen().await, "second-word. sent second-word 400:7 inline", "the previous revision has its own files");

    symlink("../conf.yaml", site.0.path("project/secrets/outside")).unwrap();
    write("outside", "SERVE");
    site.try_run("apply -f .").await;
    site.0.wait_until("app", |status| status.is_some_and(|it| it.message.contains("outside --secrets-dir"))).await;
    assert_eq!(fs::read_dir(site.0.path("agent/files/app")).unwrap().count(), 1);
    site.run("delete app").await;
    assert!(!site.0.path("agent/files/app").exists());
    let state = fs::read(site.0.path("agent/state.db")).unwrap();
    assert!(!String::from_utf8_lossy(&state).contains("-word"));
}
