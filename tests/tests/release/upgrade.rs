//! Upgrades from earlier releases. Each has a folder with its sources, and its binaries in `bin`.

use std::path::Path;
use std::time::Duration;

use peat_cluster::image::Image;
use peat_cluster::packages::RELEASE_TOOLS;
use peat_test_kit::wait_for;

use crate::site::{REGISTRY, Site, sections};

const APPLICATION: &str = "kubectl apply -f - <<END
apiVersion: peat.mesh/v1alpha1
kind: PeatMesh
metadata: { name: coast }
---
apiVersion: apps/v1
kind: Deployment
metadata: { name: ferry }
spec:
  replicas: 2
  minReadySeconds: 5
  selector: { matchLabels: { app: ferry } }
  template:
    metadata: { labels: { app: ferry }, annotations: { peat.mesh/inject: coast } }
    spec:
      terminationGracePeriodSeconds: 5
      containers: [{ name: app, image: 'busybox:1.37', command: [sleep, '86400'] }]
END";

async fn install_operator(site: &mut Site, earlier: &Path) {
    let folder = tempfile::tempdir().unwrap();
    for program in ["peat-operator", "peat-node"] {
        let (path, archive) = (format!("/usr/bin/{program}"), folder.path().join(program));
        // The names that its chart has by default.
        let image =
            Image::new(&format!("docker.io/library/{program}:0.1.0")).entrypoint([&path]).env("PATH", "/usr/bin");
        image.file(&path, &earlier.join("bin").join(program)).write(&archive).await.unwrap();
        site.cluster.load_image(&archive).await.unwrap();
    }
    let chart = earlier.join("charts/peat-operator");
    site.user.run(&format!("helm install peat-operator {} -n peat-system --create-namespace --wait", chart.display()));
}

/// Upgrades a hub with stores, and then the machine that has joined it.
pub(crate) async fn keeps_a_site(site: &mut Site, earlier: &Path) {
    install_operator(site, earlier).await;
    let nfpm = RELEASE_TOOLS.ensure().await.unwrap().join("bin/nfpm");
    site.user.run(&format!("mkdir earlier && cd earlier && NEW_PATH=$PATH PATH={}/bin:$PATH", earlier.display()));
    site.user.run(&format!(
        "(out=$PWD && cd {} && mkdir -p target && ln -sfn ../bin target/release && VERSION=0.1.0 ARCH=$ARCH \
         {} package --config packaging/node/nfpm.yaml --packager deb --target $out)",
        earlier.display(),
        nfpm.display()
    ));
    site.root.run("rm -rf /var/lib/peat-node /var/lib/private/peat-node /etc/peat-node && cd earlier");
    let mut steps = sections(&["Create a mesh", "Add a machine"]);
    for step in &mut steps {
        // The CRDs of earlier releases serve no other version.
        step.command = step.command.replace("peat.mesh/v1\n", "peat.mesh/v1alpha1\n");
    }
    site.follow(&steps).await;
    site.user.run("cd .. && PATH=$NEW_PATH");
    site.root.run("cd .. && rm -r earlier");
    let old_binary = site.root.run("sha256sum < /usr/bin/peat-node");
    let id = site.root.run("peat-node id");
    exchange(site, "before").await;
    // A recursive JSONPath would list the containers in a random order.
    let application = "kubectl get pod lighthouse -o json | jq --compact-output \
        '[.metadata.uid, (.status | .initContainerStatuses[], .containerStatuses[] | .containerID, .restartCount)]'";
    let running = site.user.run(application);

    let upgrade = sections(&["Upgrade"]);
    let (hub, machine) = upgrade.split_at(1);
    site.follow(hub).await;
    wait_for_stores(site, &format!("{REGISTRY}/")).await;
    exchange(site, "between").await;

    site.follow(machine).await;
    assert_ne!(site.root.run("sha256sum < /proc/$(systemctl show --value -p MainPID peat-node)/exe"), old_binary);
    assert_eq!(site.root.run("peat-node id"), id);
    exchange(site, "after").await;
    let all = r#"{"after":1,"before":1,"between":1}"#;
    assert_eq!(site.user.run("kubectl peat doc get logs tablet:up").trim(), all);
    assert_eq!(site.root.run("peat-node doc get logs all:down").trim(), all);
    site.user.run("kubectl peat status --wait");
    assert_eq!(site.user.run(application), running, "the upgrade has restarted an application");
    let read = "kubectl exec lighthouse -c peat-node -- peat-node doc get logs tablet:up | grep after";
    wait_for("the machine's write in the earlier sidecar", async || site.user.try_run(read)).await;
    // The gateway reports the restart of the machine with a delay.
    wait_for("the state of the machine", async || {
        site.user.try_run("kubectl peat sites | tee /dev/stderr | grep 'tablet.*Connected'")
    })
    .await;
}

/// Rolls the chart back after [`keeps_a_site`]. The machine stays on this build.
pub(crate) async fn rollback_keeps_a_site(site: &mut Site) {
    // kubectl writes in `v1`, which the earlier CRDs lack.
    site.user.run("kubectl label peatmesh/coast edited=true");
    site.user.run("helm rollback peat-operator --namespace peat-system --wait");
    wait_for_stores(site, ".*peat-node:0.1.0").await;
    let versions = site.user.run("kubectl get crd peatmeshes.peat.mesh -o jsonpath='{.spec.versions[*].name}'");
    assert_eq!(versions, "v1alpha1");
    exchange(site, "back").await;
    let all = r#"{"after":1,"back":1,"before":1,"between":1}"#;
    assert_eq!(site.user.run("kubectl peat doc get logs tablet:up").trim(), all);
    site.user.run("kubectl peat status --wait");
}

/// Waits until both stores are ready, with an image whose name begins with the pattern `image`.
async fn wait_for_stores(site: &mut Site, image: &str) {
    let stores = r#"kubectl get pods -o jsonpath='{range .items[*]}{.metadata.name} {.status.containerStatuses[0].ready} {.spec.containers[0].image}{"\n"}{end}'"#;
    let are_ready = format!("test $({stores} | grep -c 'store.* true {image}') = 2");
    let what = format!("both stores with the image {image}");
    peat_cluster::wait_for(Duration::from_secs(600), &what, async || site.user.try_run(&are_ready)).await.unwrap();
}

/// Writes `field` at the hub and on the machine, and waits until each has that of the other.
async fn exchange(site: &mut Site, field: &str) {
    let patch = format!(r#"'{{"{field}":1}}'"#);
    wait_for("a write at the hub", async || {
        site.user.try_run(&format!("kubectl peat doc merge logs all:down {patch}"))
    })
    .await;
    site.root.run(&format!("peat-node doc merge logs tablet:up {patch}"));
    wait_for("the machine's write", async || {
        site.user.try_run(&format!("kubectl peat doc get logs tablet:up | grep {field}"))
    })
    .await;
    wait_for("the hub's write", async || site.root.try_run(&format!("peat-node doc get logs all:down | grep {field}")))
        .await;
}

/// Upgrades the operator of a mesh without stores, and then replaces its pods.
pub(crate) async fn keeps_pods_and_documents(site: &mut Site, earlier: &Path) {
    install_operator(site, earlier).await;
    site.user.run(APPLICATION);
    site.user.run("kubectl rollout status deployment/ferry --timeout=5m");
    let old = sidecars(site);
    assert!(old.len() == 2 && old.iter().all(|(_, state)| state == "peat-node:0.1.0 0"), "{old:?}");
    write(site, &old[0].0, "before");

    site.user.follow(&sections(&["Upgrade"])[0]).await;
    let is_alone =
        "test $(kubectl get pods -n peat-system -l app.kubernetes.io/name=peat-operator -o name | wc -l) = 1";
    wait_for("the end of the old operator", async || site.user.try_run(is_alone)).await;
    site.user
        .run("kubectl scale deployment/ferry --replicas=3 && kubectl rollout status deployment/ferry --timeout=5m");
    let (new, kept): (Vec<_>, Vec<_>) = sidecars(site).into_iter().partition(|(_, state)| state.starts_with(REGISTRY));
    assert_eq!((new.len(), &kept), (1, &old), "running pods keep their sidecars, without a restart");
    write(site, &new[0].0, "after");
    read_everywhere(site).await;

    site.user.run("kubectl rollout restart deployment/ferry && kubectl rollout status deployment/ferry --timeout=5m");
    wait_for("the end of the old pods", async || site.user.try_run("test $(kubectl get pods -o name | wc -l) = 3"))
        .await;
    assert!(sidecars(site).iter().all(|(_, state)| state.starts_with(REGISTRY)));
    read_everywhere(site).await;
    site.user.run("kubectl peat status --wait && kubectl delete deployment/ferry peatmesh/coast --cascade=foreground");
}

/// Each pod, with the image of its sidecar and the number of its restarts.
fn sidecars(site: &mut Site) -> Vec<(String, String)> {
    let fields = "{.metadata.name} {.spec.initContainers[0].image} {.status.initContainerStatuses[0].restartCount}";
    let pods = site.user.run(&format!(r#"kubectl get pods -o jsonpath='{{range .items[*]}}{fields}{{"\n"}}{{end}}'"#));
    pods.lines().filter_map(|line| line.split_once(' ')).map(|(pod, state)| (pod.into(), state.into())).collect()
}

fn write(site: &mut Site, pod: &str, field: &str) {
    site.user.run(&format!(r#"kubectl exec {pod} -c peat-node -- peat-node doc merge ferries one '{{"{field}":1}}'"#));
}

async fn read_everywhere(site: &mut Site) {
    for (pod, _) in sidecars(site) {
        let read = format!(
            r#"kubectl exec {pod} -c peat-node -- peat-node doc get ferries one | grep '"after":1,"before":1'"#
        );
        wait_for("both fields in each pod", async || site.user.try_run(&read)).await;
    }
}
