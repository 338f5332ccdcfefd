//! Makes a release of this build's programs, publishes it to a registry, and follows the manual word for word.
//!
//! `make test-release` runs it, as root. The release stays in `PEAT_RELEASE`, for the suites that run its images.
#![allow(clippy::unwrap_used, reason = "a test suite")]

mod arm64;
mod bridge;
mod site;
mod upgrade;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use peat_cluster::earlier;
use peat_cluster::packages::cosign_and_syft;
use peat_test_kit::shell::{self, Step};
use peat_test_kit::{program, run, wait_for};

use site::{REGISTRY, Site, sections};

const VERSION: &str = env!("CARGO_PKG_VERSION");

#[tokio::test]
async fn manual_installs_from_a_release() {
    let folder = PathBuf::from(std::env::var_os("PEAT_RELEASE").expect("run `make test-release`"));
    let tools = cosign_and_syft().await.unwrap();
    // The compiler must end before the cluster starts, whose API server would miss its probes.
    let before_sites = earlier::BEFORE_SITES.sources().await.unwrap();
    let before_upgrades = earlier::BEFORE_UPGRADES.sources().await.unwrap();
    let last = earlier::LAST.sources().await.unwrap();
    let keys = tempfile::tempdir().unwrap();
    let key = keys.path().join("cosign.key");
    run(Command::new(tools.join("cosign")).arg("generate-key-pair").current_dir(&keys).env("COSIGN_PASSWORD", ""));
    let mut release = Command::new(program("xtask"));
    release.args(["release", "--url=https://git.example/peat", &format!("--repository={REGISTRY}/peat")]);
    let programs = std::env::var_os("PEAT_PROGRAMS").unwrap_or_else(|| program("peat-node").with_file_name("").into());
    for programs in std::env::split_paths(&programs) {
        release.arg("--programs").arg(programs);
    }
    release.arg("--out").arg(&folder);
    run(release.arg("--key").arg(&key).env("COSIGN_PASSWORD", ""));

    let mut site = Site::start(&folder, &tools).await;
    publish(&mut site, &folder, &key);
    let page = shell::read("docs/install.md");
    let by_helm = [
        "Verify the files",
        "Install the programs",
        "By Helm",
        "Create a mesh",
        "Add a machine",
        "Add the workload agent",
        "Upgrade",
        "Uninstall",
        "Delete the mesh",
        "After Helm",
    ];
    let by_manifests = ["By plain manifests", "Create a mesh", "Delete the mesh", "After plain manifests"];
    assert_eq!(page.matches("```console").count(), by_helm.len() + by_manifests.len() - 2, "a block is not followed");
    let (install, uninstall) = by_helm.split_at(6);
    site.follow(&sections(install)).await;
    bridge::carries_from_a_machine_to_the_hub(&mut site).await;
    machine_is_restored(&mut site).await;
    site.follow(&sections(uninstall)).await;
    site.follow(&sections(&by_manifests)).await;
    upgrade::keeps_pods_and_documents(&mut site, &before_sites).await;
    site.follow(&sections(&["After Helm"])).await;
    upgrade::keeps_a_site(&mut site, &before_upgrades).await;
    site.follow(&sections(&["Uninstall", "Delete the mesh", "After Helm"])).await;
    upgrade::keeps_a_site(&mut site, &last).await;
    upgrade::rollback_keeps_a_site(&mut site).await;
    site.follow(&sections(&["Uninstall", "Delete the mesh", "After Helm"])).await;
    assert!(!site.user.run("kubectl get crd,mutatingwebhookconfigurations,clusterroles").contains("peat"));

    site.user.run(&format!("REGISTRY={REGISTRY}/site"));
    site.follow(&shell::steps(&shell::read("docs/kubernetes/air-gap.md"), "# From one archive\n")).await;
    site.follow(&sections(&["Create a mesh"])).await;
    let stores =
        "kubectl get pods -o jsonpath='{range .items[*]}{.metadata.name} {.spec.nodeName}{\"\\n\"}{end}' | grep store";
    let stores = site.user.run(stores);
    let stores: BTreeMap<&str, &str> =
        stores.lines().filter_map(|line| line.split_once(' ')).map(|(pod, node)| (node, pod)).collect();
    assert_eq!(stores.len(), 2, "a store on each worker: {stores:?}");
    for pod in stores.values() {
        let get = format!("kubectl exec {pod} -- peat-node doc get ferries one");
        wait_for("the document on each worker", async || site.user.try_run(&get)).await;
    }
    let images = site.user.run("kubectl get pods --all-namespaces -o jsonpath='{..image}'");
    assert!(images.contains("/site/peat-operator:") && images.contains("/site/peat-node:"), "{images}");

    example_unit_starts_a_node(&mut site).await;
    other_files_install(&mut site);
    site.stop().await;
}

/// Publishes the release. Its signatures in the registry verify, and the registry has the very images of the folder.
fn publish(site: &mut Site, folder: &Path, key: &Path) {
    let (xtask, home) = (program("xtask"), std::env::var("HOME").unwrap());
    let (xtask, folder, key) = (xtask.display(), folder.display(), key.display());
    site.user.run(&format!("HOME={home} COSIGN_PASSWORD= {xtask} publish {folder} --key {key}"));
    for name in ["peat-node", "charts/peat-operator"] {
        site.user
            .run(&format!("cosign verify --key cosign.pub --insecure-ignore-tlog {REGISTRY}/peat/{name}:{VERSION}"));
    }
    let digest = site
        .user
        .run("tar -xOf image-peat-node-*-$(dpkg --print-architecture).tar index.json | jq -j '.manifests[0].digest'");
    let index = format!("http://{REGISTRY}/v2/peat/peat-node/manifests/{VERSION}");
    let index = site.user.run(&format!("curl -sS -H 'accept: application/vnd.oci.image.index.v1+json' {index}"));
    assert!(index.contains(&digest), "{digest} in {index}");
}

/// The service runs as a user of its own, and must open what root has restored.
async fn machine_is_restored(site: &mut Site) {
    let page = shell::read("docs/operate/backup.md");
    let id = site.root.run("head -c 32 /dev/urandom | base64 > backup.key && peat-node id");
    site.follow(&shell::steps(&page, "## Back up a machine")).await;
    site.root.run("systemctl disable --now peat-node && rm -r /var/lib/peat-node /var/lib/private/peat-node");
    site.follow(&shell::steps(&page, "## Restore a machine")).await;
    let write = "peat-node doc merge --stored-by 1 logs tablet:restored '{}'";
    wait_for("a write that reaches the hub", async || site.root.try_run(write)).await;
    assert!(site.root.run("peat-node status").contains(id.trim()));
}

async fn example_unit_starts_a_node(site: &mut Site) {
    let unit = shell::read("examples/peat-node.service");
    site.user.run("mkdir -p examples target/release && cp ~/.local/bin/peat-node target/release");
    site.user.run(&format!("cp {}/../examples/peat-node.service examples", env!("CARGO_MANIFEST_DIR")));
    site.root.run("rm -r /var/lib/private/peat-node /etc/peat-node");
    let output = vec!["merged".to_owned()];
    let merge = Step { command: "peat-node doc merge a b '{}'".to_owned(), output, is_root: true };
    // bash remembers where the package had the program.
    site.root.run("hash -r");
    for step in shell::commented_steps(&unit).iter().chain([&merge]) {
        site.root.follow(step).await;
    }
    site.root.run(&format!("grep ':{:04X} ' /proc/net/udp", peat_crds::names::port::MESH));
}

fn other_files_install(site: &mut Site) {
    let mut run = |command: &str| site.user.run(command);
    run("python3 -m venv venv && venv/bin/pip install --no-index peat_mesh-*.whl && venv/bin/python -c 'import peat'");
    run("npm install --offline --prefix . ./peat-mesh-*.tgz && node --input-type=module -e 'import \"peat-mesh\"'");
    run(
        "ls ~/.local/share/{man/man1/{peat-node,kubectl-peat-check}.1.gz,bash-completion/completions/peat-node,doc/peat-node/LICENSE}",
    );
    run("grep \"$(cat kubectl-peat-*-linux-$ARCH.tar.gz | sha256sum | cut -c-64)\" krew-peat.yaml");
    // krew unpacks only files and directories.
    assert_eq!(run("tar -tvf kubectl-peat-*-linux-$ARCH.tar.gz | cut -c1 | LC_ALL=C sort -u"), "-\nd\n");
    run("kubectl_complete-peat chec | grep -x check");
    run("zgrep -c 'Permission is hereby granted' ~/.local/share/doc/peat-node/third-party-licences.gz");
    run("jq -e '[.packages[].name] | contains([\"automerge\", \"libc6\"])' image-peat-node-*-$ARCH.spdx.json");
    run("ls $(sed -n -E 's/###ZARF_PKG_ARCH###/*/; s/.* (localPath|path): (.*[.]t(ar|gz))$/\\2/p' zarf.yaml)");
    // The level is the default of RPM 6, which refuses an unsigned package without --nosignature.
    let install = "rpm --install --define '_pkgverify_level all' --nosignature --nodeps --force-debian";
    site.root.run(&format!("{install} ./*.$(uname -m).rpm && /usr/bin/peat-agent --version"));
    site.root.run("ls /usr/share/{man/man1/peat-{node,agent}.1.gz,bash-completion/completions/peat-agent}");
    site.root.run(&format!("grep {} /usr/lib/firewalld/services/peat-node.xml", peat_crds::names::port::MESH));
    site.root.run("rpm --erase --nodeps --force-debian peat-node peat-agent && ! test -e /usr/bin/peat-agent");
}
