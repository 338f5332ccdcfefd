//! A place without internet: a kind cluster, and in the network of its Docker engine a registry and a machine with systemd.

use std::path::Path;
use std::process::{Command, Stdio};

use peat_cluster::binaries::{Binary, BinaryCache};
use peat_cluster::image::Image;
use peat_cluster::packages::Packages;
use peat_cluster::{Cluster, ClusterId, Flavor, apt};
use peat_test_kit::daemons::Sandbox;
use peat_test_kit::shell::{self, Shell, Step};
use peat_test_kit::{machine, wait_for};

/// The network belongs to this test, so the port is free. Clients need no TLS for loopback.
pub(crate) const REGISTRY: &str = "127.0.0.1:5000";

/// Debian's registry, unpacked because its package starts a service, and the files of a Debian 12 with systemd.
const DEBIAN: Packages = Packages {
    name: "debian-site",
    files: &[],
    install: &[&[
        "sh",
        "-ec",
        "apt-get update --quiet && apt-get download docker-registry mmdebstrap
         for package in *.deb; do dpkg-deb --extract $package .; rm $package; done
         usr/bin/mmdebstrap --variant=essential --include=systemd,rpm --keyring=/usr/share/keyrings bookworm machine \
           http://deb.debian.org/debian",
    ]],
};

/// Volumes for the stores, one on each worker, in place of a StorageClass. Each mesh gets new ones.
const VOLUMES: &str = r#"kubectl delete pvc,pv --all --wait=false && kubectl wait --for=delete pv --all --timeout=3m
for worker in release-worker release-worker2; do
  kubectl apply -f - <<END
apiVersion: v1
kind: PersistentVolume
metadata: { name: $worker }
spec:
  capacity: { storage: 1Gi }
  accessModes: [ReadWriteOnce]
  local: { path: /var/store }
  nodeAffinity:
    required: { nodeSelectorTerms: [{ matchExpressions: [{ key: kubernetes.io/hostname, operator: In, values: [$worker] }] }] }
END
done"#;

/// The commands under these headings of the page on installing.
pub(crate) fn sections(headings: &[&str]) -> Vec<Step> {
    let page = shell::read("docs/install.md");
    headings.iter().flat_map(|heading| shell::steps(&page, &format!("# {heading}\n"))).collect()
}

pub(crate) struct Site {
    /// Has kubectl, helm and cosign, and is in a copy of the release.
    pub(crate) user: Shell,
    /// Root on the machine, in the same folder.
    pub(crate) root: Shell,
    id: ClusterId,
    pub(crate) cluster: Cluster,
    /// Ends registry and machine.
    _sandbox: Sandbox,
}

impl Site {
    pub(crate) async fn start(release: &Path, tools: &Path) -> Self {
        let debian = DEBIAN.ensure().await.unwrap();
        let machine = debian.join("machine");
        apt::tool("curl").await.unwrap();
        let sandbox = Sandbox::new().await.unwrap();
        let home = sandbox.folder();
        let id = ClusterId::new("release").unwrap();
        // A failed run leaves its cluster, for a look at it.
        id.down().await.unwrap();
        let cluster = id.up(Flavor::Kind).await.unwrap();
        // The application of the manual.
        let busybox =
            Image::new("docker.io/library/busybox:1.37").file("/bin/sleep", &apt::tool("busybox").await.unwrap());
        busybox.write(&home.join("busybox.tar")).await.unwrap();
        cluster.load_image(&home.join("busybox.tar")).await.unwrap();

        let clients = BinaryCache::from_env().unwrap().ensure(&[Binary::Kubectl, Binary::Helm]).await.unwrap();
        let folders = [tools.to_owned(), clients.path(Binary::Helm).with_file_name("")];
        let path = std::env::var_os("PATH").unwrap();
        let path = std::env::join_paths(folders.into_iter().chain(std::env::split_paths(&path))).unwrap();
        // The sandbox has a /run of its own, so the cluster's network comes as an open file.
        // Its number is in the address of the API server.
        let number = cluster.server().split('.').nth(2).unwrap();
        let network = std::fs::File::open(format!("/run/netns/peat-{number}")).unwrap();
        // The workers reach the registry at the address of the API server.
        let (hosts, address) =
            (format!("/etc/containerd/certs.d/{REGISTRY}"), cluster.server().replace("6443", "5000"));
        let mirror = format!(r#"[host."{}"]"#, address.replace("https", "http"));
        cluster.run_on_workers(&format!("mkdir -p {hosts} && echo '{mirror}' > {hosts}/hosts.toml")).await.unwrap();
        let mut enter = sandbox.command("sh");
        enter.args(["-c", "touch /run/net && mount -n --no-canonicalize --bind /proc/self/fd/0 /run/net"]);
        assert!(enter.stdin(Stdio::from(network)).status().unwrap().success());
        let bash = || {
            let mut bash: Command = sandbox.command("nsenter");
            bash.args(["--net=/run/net", "bash"]).env("PATH", &path).env("KUBECONFIG", cluster.kubeconfig());
            Shell::start(bash.env("HOME", home))
        };

        let (mut user, mut root) = (bash(), bash());
        let debian = debian.display();
        let release = release.display();
        user.run(&format!("cp -r {release} ~/release && cd ~/release"));
        let config = r#"{version: 0.1, http: {addr: ":5000"}, storage: {filesystem: {rootdirectory: .}}}"#;
        user.run(&format!("(cd && echo '{config}' > registry.yaml && {debian}/usr/bin/docker-registry serve registry.yaml) &> ~/registry.log &"));
        wait_for("the registry", async || user.try_run(&format!("curl --fail http://{REGISTRY}/v2/"))).await;

        machine::boot(&mut root, &machine, "--bind ~/release:/root").await;
        Self { user, root, id, cluster, _sandbox: sandbox }
    }

    pub(crate) async fn follow(&mut self, steps: &[Step]) {
        for step in steps {
            if step.command.contains("kind: PeatMesh") {
                self.user.run(VOLUMES);
                self.cluster.run_on_workers("rm -rf /var/store && mkdir /var/store").await.unwrap();
            }
            if step.is_root { &mut self.root } else { &mut self.user }.follow(step).await;
        }
    }

    pub(crate) async fn stop(self) {
        self.id.down().await.unwrap();
    }
}
