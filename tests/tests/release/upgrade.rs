//! The upgrade of a cluster that runs the release `4a55359`.

use std::path::Path;

use peat_cluster::image::Image;
use peat_test_kit::shell::Step;
use peat_test_kit::wait_for;

use crate::site::{REGISTRY, Site};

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

/// `earlier`: its sources, with its programs in `target/debug`. `upgrade`: the command of the manual.
pub(crate) async fn keeps_pods_and_documents(site: &mut Site, earlier: &Path, upgrade: &Step) {
    let folder = tempfile::tempdir().unwrap();
    for program in ["peat-operator", "peat-node"] {
        let (path, archive) = (format!("/usr/bin/{program}"), folder.path().join(program));
        // The names that its chart has by default.
        let image =
            Image::new(&format!("docker.io/library/{program}:0.1.0")).entrypoint([&path]).env("PATH", "/usr/bin");
        image.file(&path, &earlier.join("target/debug").join(program)).write(&archive).await.unwrap();
        site.cluster.load_image(&archive).await.unwrap();
    }
    let chart = earlier.join("charts/peat-operator");
    site.user.run(&format!("helm install peat-operator {} -n peat-system --create-namespace --wait", chart.display()));
    site.user.run(APPLICATION);
    site.user.run("kubectl rollout status deployment/ferry --timeout=5m");
    let old = sidecars(site);
    assert!(old.len() == 2 && old.iter().all(|(_, state)| state == "peat-node:0.1.0 0"), "{old:?}");
    write(site, &old[0].0, "before");

    site.user.follow(upgrade).await;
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
