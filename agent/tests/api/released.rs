//! The agent takes over the state, containers, manifests and signed orders of earlier releases.
//!
//! `tests/released` has a folder for each release; its README says what belongs there.

mod deployment;
mod machine;

use super::TIMEOUT;
use super::program::program;
use hyper::{Method, Request, Response, body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use peat_issuers::Issuers;
use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::net::UnixListener;
use tokio::process::{Child, Command};

/// The folder `agent` of every release that had the agent.
fn releases() -> Vec<PathBuf> {
    let released = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/released")).unwrap();
    let releases: Vec<_> =
        released.map(|entry| entry.unwrap().path().join("agent")).filter(|path| path.is_dir()).collect();
    assert!(!releases.is_empty(), "no release has an agent");
    releases
}

fn read(release: &Path, file: &str) -> String {
    fs::read_to_string(release.join(file)).unwrap()
}

#[tokio::test]
async fn state_of_earlier_releases_opens_whole_and_no_container_changes() {
    for release in releases() {
        let agent = Upgraded::start(&release, &[], &[]).await;
        let project = fs::read_dir(agent.folder.path().join("data/compose/shop")).unwrap();
        assert_eq!(Vec::from_iter(project.map(|file| file.unwrap().file_name())), ["compose.yaml"]);
        // Every spec in a record has this text in JSON.
        for file in ["state.db", "compose/.state/shop/record.json"] {
            let content = fs::read(agent.folder.path().join("data").join(file)).unwrap();
            assert!(!String::from_utf8_lossy(&content).contains(r#""spec":"#), "{file} is readable");
        }
        let actions: Value = serde_json::from_str(&read(&release, "actions.json")).unwrap();
        assert_eq!(agent.call(&["actions", "--limit=0"]).await.unwrap(), [actions]);
        // An order without a spec is refused unless the stored spec still has the stored hash.
        for workload in &agent.workloads {
            let verb = if workload["desiredState"] == "DESIRED_STATE_RUNNING" { "start" } else { "stop" };
            let answers = agent.call(&[verb, workload["id"].as_str().unwrap()]).await.unwrap();
            assert_eq!(answers[0]["skipped"], true, "{answers:?}");
        }
        // A manifest is skipped only if its spec has that hash too.
        let answers = agent.call(&["apply", "-f", release.join("manifests").to_str().unwrap()]).await.unwrap();
        assert_eq!(
            answers.iter().filter(|answer| answer["skipped"] == true).count(),
            agent.workloads.len(),
            "{answers:?}"
        );
        agent.assert_no_change();
    }
}

#[tokio::test]
async fn containers_of_earlier_releases_are_adopted_without_the_state_file() {
    for release in releases() {
        Upgraded::start(&release, &["--exclude=state.db"], &[]).await.assert_no_change();
    }
}

#[test]
fn signatures_of_earlier_releases_verify() {
    for release in releases() {
        let (issuers, orders) = (Issuers::parse(&read(&release, "issuers")).unwrap(), read(&release, "orders.jsonl"));
        assert!(!orders.is_empty());
        for line in orders.lines() {
            let order: Value = serde_json::from_str(line).unwrap();
            let [collection, id] = ["collection", "docId"].map(|field| order[field].as_str().unwrap());
            assert_eq!(issuers.check(collection, id, order["document"].as_object().unwrap()), Ok(()), "{line}");
        }
    }
}

/// Today's program on the state of a release, with a fake of Docker's API that has the containers of that release.
struct Upgraded {
    _process: Child,
    folder: tempfile::TempDir,
    /// As the release listed them.
    workloads: Vec<Value>,
    /// The requests to Docker that would change something.
    changes: Arc<Mutex<Vec<String>>>,
}

impl Upgraded {
    /// Returns when the agent lists the workloads as the release did.
    async fn start(release: &Path, tar_flags: &[&str], agent_flags: &[&str]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let (data, docker) = (folder.path().join("data"), folder.path().join("docker.sock"));
        fs::create_dir(&data).unwrap();
        let mut tar = Command::new("tar");
        tar.args(tar_flags).arg("-xzf").arg(release.join("state.tar.gz")).arg("-C").arg(&data);
        assert!(tar.status().await.unwrap().success());
        let containers = read(release, "containers.json").replace("STATE/", &format!("{}/", data.display()));
        let changes = Arc::default();
        tokio::spawn(serve_docker(
            UnixListener::bind(&docker).unwrap(),
            serde_json::from_str(&containers).unwrap(),
            Arc::clone(&changes),
        ));
        let mut command = program(folder.path());
        command.args(["--node-id=sample", "--tls-enabled=false", "--docker-enabled=true", "--compose-enabled=true"]);
        command
            .args(["--log-level=error", "--compose-binary=true"])
            .arg(format!("--docker-host=unix://{}", docker.display()));
        command.args(agent_flags);
        let workloads = workloads(&serde_json::from_str(&read(release, "ps.json")).unwrap());
        let agent = Self { _process: command.spawn().unwrap(), folder, workloads, changes };
        let started = Instant::now();
        loop {
            let listed = agent.call(&["ps"]).await.map(|answers| self::workloads(&answers[0]));
            agent.assert_no_change();
            if listed.as_ref() == Ok(&agent.workloads) {
                return agent;
            }
            assert!(started.elapsed() < TIMEOUT, "{}: {listed:?} is not {:?}", release.display(), agent.workloads);
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// The answers that a command prints, or its error.
    async fn call(&self, args: &[&str]) -> Result<Vec<Value>, String> {
        let api = format!("--api=unix://{}", self.folder.path().join("agent.sock").display());
        let output = program(self.folder.path()).args(args).args([&api, "--output=json"]).output().await.unwrap();
        if !output.status.success() {
            return Err(String::from_utf8_lossy(&output.stderr).into_owned());
        }
        Ok(serde_json::Deserializer::from_slice(&output.stdout).into_iter().map(Result::unwrap).collect())
    }

    fn assert_no_change(&self) {
        assert_eq!(*self.changes.lock().unwrap(), [""; 0]);
    }
}

/// The fields of `peat-agent ps` that an upgrade must keep.
fn workloads(list: &Value) -> Vec<Value> {
    let kept = |workload: &Value| {
        let own = ["id", "type", "revisionId", "desiredState", "actualState", "createdAt"]
            .map(|name| (name, &workload[name]));
        let metadata = ["generation", "spec_hash", "reason"].map(|name| (name, &workload["metadata"][name]));
        own.into_iter().chain(metadata).map(|(name, value)| (name, value.clone())).collect()
    };
    list["workloads"].as_array().into_iter().flatten().map(kept).collect()
}

async fn serve_docker(listener: UnixListener, containers: Vec<Value>, changes: Arc<Mutex<Vec<String>>>) {
    while let Ok((stream, _)) = listener.accept().await {
        let (containers, changes) = (containers.clone(), Arc::clone(&changes));
        let service = service_fn(move |request: Request<Incoming>| {
            if request.method() != Method::GET {
                changes.lock().unwrap().push(format!("{} {}", request.method(), request.uri()));
            }
            let answer = docker_answer(&containers, request.uri());
            async move {
                if request.uri().path().ends_with("/events") {
                    std::future::pending::<()>().await;
                }
                Ok::<_, hyper::Error>(Response::new(answer.to_string()))
            }
        });
        tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
    }
}

/// Lists containers by their labels, or inspects one. Everything else is an empty object.
fn docker_answer(containers: &[Value], uri: &http::Uri) -> Value {
    let state = |container: &Value| if container["running"] == true { "running" } else { "created" };
    if uri.path().ends_with("/containers/json") {
        let filters = form_urlencoded::parse(uri.query().unwrap().as_bytes()).find(|(name, _)| name == "filters");
        let filters: Value = serde_json::from_str(&filters.unwrap().1).unwrap();
        let wanted = filters["label"].as_array().unwrap().iter().filter_map(Value::as_str);
        let has = |labels: &Value, label: &str| {
            label.split_once('=').map_or_else(|| labels[label].is_string(), |(name, value)| labels[name] == value)
        };
        let listed = containers.iter().filter(|it| wanted.clone().all(|label| has(&it["labels"], label)));
        return listed
            .map(|it| json!({ "Id": it["name"], "Names": [format!("/{}", it["name"].as_str().unwrap())], "State": state(it), "Labels": it["labels"] }))
            .collect();
    }
    let inspected = containers.iter().find(|it| uri.path().split('/').any(|part| it["name"] == part));
    inspected.map_or_else(
        || json!({}),
        |it| json!({ "State": { "Status": state(it) }, "Config": { "Labels": it["labels"], "Env": it["env"] } }),
    )
}
