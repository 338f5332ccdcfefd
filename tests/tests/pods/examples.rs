//! The manifests of `examples/kubernetes` and of the README, and the tutorials, with an image that the cluster has.

use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use peat_cluster::{Cluster, wait_for};
use peat_test_kit::program;
use peat_test_kit::shell::{Shell, Step, block, read, steps};
use peat_tests::e2e::{Release, TIMEOUT, shell_image};

use super::reader::Reader;
use super::volumes;

/// The cells of a line of a table. A cell may contain single spaces.
fn columns(line: &str) -> Vec<&str> {
    line.split("  ").map(str::trim).filter(|cell| !cell.is_empty()).collect()
}

/// Applies `manifests`, writes a document in the pod of `deployment`, and reads it in a store of `mesh`. Also checks
/// the README's list of peers against the real one.
async fn share_a_document(manifests: &str, mesh: &str, deployment: &str) -> Result<()> {
    let (Release { cluster }, _operator) = Release::shared().await?;
    let namespace = cluster.namespace("examples").await?;
    let kubectl = async |line: &str| cluster.kubectl(["-n", namespace.name()].into_iter().chain(line.split(' '))).await;
    let claims = [0, 1].map(|index| format!("data-peat-store-{mesh}-{index}"));
    let volumes = volumes::provide(cluster, namespace.name(), &[&claims[0], &claims[1]]).await?;
    let manifests = manifests.replace("namespace: default", &format!("namespace: {}", namespace.name()));
    cluster.kubectl_with_input(["apply", "-n", namespace.name(), "-f", "-"], &manifests).await?;
    let merge = format!("exec deployment/{deployment} -c peat-node -- peat-node doc merge ferries one {{\"a\":1}}");
    wait_for(TIMEOUT, "a sidecar", async || kubectl(&merge).await).await?;
    let get = format!("exec peat-store-{mesh}-1 -- peat-node doc get ferries one");
    let document = wait_for(TIMEOUT, "the document in a store", async || kubectl(&get).await).await?;
    ensure!(document.trim() == "{\"a\":1}", "{document}");
    let (printed, shown) = (kubectl("get peatpeers").await?, steps(&read("README.md"), "as a PeatPeer").remove(0));
    ensure!(shown.command == "kubectl get peatpeers -n harbour", "{shown:?}");
    let header = printed.lines().next().unwrap_or_default();
    ensure!(columns(&shown.output[0]) == columns(header), "the README has other columns than\n{printed}");
    namespace.delete().await?;
    volumes::remove(cluster, volumes).await
}

#[tokio::test]
async fn samples_make_a_mesh() -> Result<()> {
    let samples =
        ["peatmesh", "peatpeer-external", "deployment"].map(|name| read(&format!("examples/kubernetes/{name}.yaml")));
    share_a_document(&samples.join("---\n").replace("busybox:1.37", &shell_image()), "harbour", "ferry").await
}

#[tokio::test]
async fn manifests_of_the_readme_make_a_mesh() -> Result<()> {
    let application = format!("{}\n          command: [sh, -c, 'trap exit TERM; sleep 3600 & wait']", shell_image());
    let manifests = block(&read("README.md"), "Create a mesh", "yaml").replace("your-application", &application);
    share_a_document(&manifests, "coast", "lighthouse").await
}

#[tokio::test(flavor = "multi_thread")]
async fn tutorials_of_the_first_mesh_and_its_sites_work() -> Result<()> {
    let (Release { cluster }, _operator) = Release::shared().await?;
    let volumes = tokio::try_join!(
        volumes::provide(cluster, "tutorial", &["data-peat-store-coast-0", "data-peat-store-coast-1"]),
        volumes::provide(cluster, "tutorial-ship", &["data-peat-store-aurora-0", "data-peat-store-aurora-1"])
    )?;
    let Reader { mut shell, home } = Reader::of(cluster).await?;
    let page =
        read("docs/kubernetes/first-mesh.md").replace("harbour", "tutorial").replace("busybox:1.37", &shell_image());
    let (tutorial, clean_up) = page.split_once("\n## Clean up").context("the tutorial does not clean up")?;
    for section in tutorial.split("\n## ").filter(|section| section.contains("```console")) {
        follow(&mut shell, &steps(section, "")).await;
    }
    add_sites(cluster, &mut shell, home.path()).await?;
    follow_guides(&mut shell).await;
    shell.run("kubectl delete namespace tutorial-ship --wait=false");
    follow(&mut shell, &steps(clean_up, "")).await;
    volumes::remove(cluster, [volumes.0, volumes.1].concat()).await
}

/// Runs the examples of the guides that continue with the mesh of the tutorials.
async fn follow_guides(shell: &mut Shell) {
    let guide = |name: &str| read(&format!("docs/kubernetes/{name}.md")).replace("harbour", "tutorial");
    follow(shell, &steps(&guide("kubectl-peat"), "## Read and write documents")).await;

    let deployment = block(&guide("sidecars"), "", "yaml").replace("busybox:1.37", &shell_image());
    shell.run(&format!("kubectl apply -f - <<END\n{deployment}END"));
    let command =
        "kubectl exec -n tutorial deployment/ferry -c peat-node -- peat-node doc get ferries aurora".to_owned();
    shell.follow(&Step { command, output: vec![r#"{"lat":59.9}"#.to_owned()], is_root: false }).await;
    shell.run("kubectl delete -n tutorial deployment/ferry --wait=false");

    follow(shell, &steps(&guide("production"), "## The rights of a site")).await;
    let rights = shell.run("kubectl get -n tutorial peatpeer buoy -o 'jsonpath={.spec.site.read}{.spec.site.write}'");
    assert_eq!(rights, r#"["charts","tides"]["logs:fleet"]"#);
}

/// Follows `sites.md` with the mesh of the first tutorial as the hub. A second namespace stands in for the other cluster.
async fn add_sites(cluster: &Cluster, shell: &mut Shell, home: &Path) -> Result<()> {
    let page = read("docs/kubernetes/sites.md")
        .replace("harbour", "tutorial")
        .replace(" ship", " tutorial-ship")
        .replace("31204", &free_node_ports(cluster).await?.to_string());
    follow(shell, &steps(&page, "## Expose the hub")).await;

    follow(shell, &steps(&page, "## Add a machine")).await;
    let on_machine = steps(&page, "join as root");
    let _machine = start_machine(shell, &on_machine[0], home)?;
    follow(shell, &on_machine[1..]).await;
    follow(shell, &steps(&page, "Back at the hub")).await;

    follow(shell, &steps(&page, "## Add a cluster")).await;
    follow(shell, &steps(&page, "In the other cluster")).await;
    let command = "kubectl exec -n tutorial-ship peat-store-aurora-0 -- peat-node doc get ferries one".to_owned();
    shell.follow(&Step { command, ..on_machine[1].clone() }).await;

    // The columns after name, type and state have times and dates, which differ from run to run.
    let sites = steps(&page, "## Check the sites").remove(0);
    let table = sites.output.split(String::is_empty).nth(1).context("the page shows no table")?;
    wait_for(TIMEOUT, "the sites that the page lists", async || {
        let printed = shell.try_run(&sites.command)?;
        let has_line = |shown: &str, count: usize| {
            printed.lines().any(|line| columns(line).iter().take(count).eq(columns(shown).iter().take(count)))
        };
        let is_listed = has_line(&table[0], usize::MAX) && table.iter().all(|row| has_line(row, 3));
        if is_listed { Ok(()) } else { Err(printed) }
    })
    .await?;

    let peers = "peat-node peers --output=json";
    ensure!(shell.run(peers).contains("PEER_STATE_CONNECTED"), "the machine has no peer before its revocation");
    follow(shell, &steps(&page, "## Suspend a site")).await;
    follow(shell, &steps(&page, "To admit it again")).await;
    follow(shell, &steps(&page, "## Revoke a site")).await;
    wait_for(TIMEOUT, "the gateways to disconnect the machine", async || {
        let printed = shell.try_run(peers)?;
        if printed.contains("PEER_STATE_CONNECTED") { Err(printed) } else { Ok(()) }
    })
    .await?;
    // The revoked site keeps its documents.
    shell.follow(&on_machine[1]).await;
    Ok(())
}

/// Runs the step `init` and starts the node, which stops when the result is dropped. The shell's later `peat-node`
/// commands call that node.
fn start_machine(shell: &mut Shell, init: &Step, home: &Path) -> Result<tokio::process::Child> {
    // Without `--dir`, root would configure this host and start its service.
    ensure!(init.command.starts_with("peat-node init "), "{init:?}");
    let printed = shell.run(&init.command.replacen(" init ", " init --dir machine ", 1));
    let config = home.canonicalize()?.join("machine/config.yaml");
    ensure!(printed.contains(&format!("peat-node --config {}", config.display())), "no start command in: {printed}");
    shell.run(&format!("export PEAT_NODE_CONFIG={}", config.display()));
    let mut node = tokio::process::Command::new(program("peat-node"));
    Ok(node.arg("--config").arg(config).arg("--log-level=warn").kill_on_drop(true).spawn()?)
}

/// The first of two consecutive node ports that no Service has. They are from the low band of the range, which
/// Kubernetes assigns last, so the Services of other tests do not take them meanwhile.
async fn free_node_ports(cluster: &Cluster) -> Result<u16> {
    let taken = cluster.kubectl(["get", "services", "-A", "-o=jsonpath={..nodePort}"]).await?;
    let is_free = |port: u16| taken.split_whitespace().all(|other| other != port.to_string());
    (30_000..30_085).find(|&port| is_free(port) && is_free(port + 1)).context("no two node ports are free")
}

async fn follow(shell: &mut Shell, steps: &[Step]) {
    for step in steps {
        shell.follow(step).await;
    }
}
