//! PeatDeliveries, with real registry tools. The tests write the status of Flux's objects; `pods` runs Flux itself.

mod admission;
mod cases;
mod changes;
mod dashboard;
mod histories;
mod many_sites;
mod running;
mod values;
mod without_crd;

use std::net::SocketAddr;
use std::process::Command;

use anyhow::{Context as _, Result};
use k8s_openapi::api::core::v1::Pod;
use peat_cluster::{packages, wait_for, wait_for_object};
use peat_test_kit::node::Node;
use peat_test_kit::pki::{Authority, Files};
use peat_test_kit::shell::Shell;
use serde_json::{Value, json};

use super::place::{LOOPBACK, MESH, Place, TIMEOUT, refusal};

/// `image NAME BYTES` pushes one with a new layer, and `artifact NAME` a new Flux artifact.
const FUNCTIONS: &str = r#"
    layer() { head -c $1 /dev/urandom > random && tar -cf layer.tar random; }
    image() { layer $2 && crane append --oci-empty-base -f layer.tar -t $HUB/$1; }
    artifact() { layer 100 && oras push $HUB/$1 layer.tar:application/vnd.cncf.flux.content.v1.tar+gzip; }"#;

/// A hub with one store that takes pushes, and a shell that is logged in there.
struct Hub {
    place: Place<'static>,
    store: Node,
    shell: Shell,
    files: Files,
}

/// A cluster that has joined.
struct Ship {
    place: Place<'static>,
    stores: Vec<Node>,
}

impl Hub {
    async fn start(flags: &[&str]) -> Result<Self> {
        let (tools, files, authority) = (packages::registry_tools().await?, Files::new(), Authority::new("hub"));
        let (pair, mut store) = (authority.server(), Node::prepare(flags));
        for (flag, text) in
            [("tls-cert", &*pair.chain), ("tls-key", &pair.key), ("token-file", "secret-of-the-pipeline")]
        {
            store.add_flags(&[&format!("--registry-{flag}={}", files.write(flag, text))]);
        }
        let place = Place::new(json!({
            "profile": "Production", "persistence": { "replicas": 1 },
            "expose": { "addresses": [format!("127.0.0.1:{}", store.port)] },
            "registry": { "host": "hub.example", "pushSecretName": "push", "tlsSecretName": "tls" },
        }));
        let place = place.await?;
        run_store(&place, 0, &mut store).await?;
        place.wait_for_reason("Exposed", "Announced").await?;
        let mut bash = Command::new("bash");
        bash.env_clear().env("PATH", format!("{}:/usr/bin:/bin", tools.display())).env("HOME", files.path(""));
        bash.env("SSL_CERT_FILE", files.write("ca", &authority.pem())).env("COSIGN_PASSWORD", "");
        let mut shell = Shell::start(bash.current_dir(files.path("")).args(["-o", "pipefail"]));
        shell.run(FUNCTIONS);
        let mut hub = Self { place, store, shell, files };
        hub.log_in();
        Ok(hub)
    }

    fn log_in(&mut self) {
        // Clients take any name but localhost for one with TLS, and try TLS there too.
        self.shell.run(&format!("HUB={}", registry(&self.store)));
        self.shell.run("crane auth login $HUB -u ci -p secret-of-the-pipeline && oras() { command oras \"$@\" --plain-http=false; }");
    }

    async fn restart(&mut self) -> Result<()> {
        self.store.kill();
        self.place.run_store(0, &mut self.store, LOOPBACK).await?;
        self.log_in();
        Ok(())
    }

    /// Runs `kubectl peat`.
    async fn peat(&self, args: &str) -> Result<String> {
        self.place.peat(&Vec::from_iter(args.split(' '))).await
    }

    /// The same, and returns what it has written to standard error.
    async fn notes(&self, args: &str) -> Result<String> {
        self.place.notes(&Vec::from_iter(args.split(' '))).await
    }

    /// Waits until the table of a delivery has a text, with single blanks. Returns the table.
    async fn sees(&self, name: &str, text: &str) -> Result<String> {
        wait_for(TIMEOUT, text, async || {
            let table = self.peat(&format!("deliveries {name}")).await.map_err(|error| error.to_string())?;
            let table = Vec::from_iter(table.split(' ').filter(|word| !word.is_empty())).join(" ");
            if table.contains(text) { Ok(table) } else { Err(table) }
        })
        .await
    }

    async fn ship(&self, name: &str, stores: usize, flags: &[&str]) -> Result<Ship> {
        let (place, invitation) =
            (Place::new(json!({})).await?, self.peat(&format!("invite {name} --type=cluster")).await?);
        // The stores come afterwards, because no kubelet would restart them as those of a site.
        refusal(place.join(&invitation, &["--timeout=1s"]).await);
        place.patch(json!({ "profile": "Production", "persistence": { "replicas": stores }, "registry": {} })).await?;
        let mut stores = Vec::from_iter((0..stores).map(|_| Node::prepare(flags)));
        for (index, store) in stores.iter_mut().enumerate() {
            run_store(&place, index, store).await?;
        }
        self.place.wait_for_site(name, "Connected").await?;
        Ok(Ship { place, stores })
    }

    fn digest(&mut self, name: &str) -> String {
        self.shell.run(&format!("crane digest $HUB/{name}")).trim().to_owned()
    }

    /// The digest that each store of a ship serves for a name, after a whole pull. Empty if that fails.
    fn pull(&mut self, ship: &Ship, name: &str) -> Vec<String> {
        let pull = |store| {
            let name = format!("{}/{name}", registry(store));
            let script = format!("rm -rf copy && crane pull --format oci {name} copy && crane digest {name}");
            self.shell.try_run(&script).unwrap_or_default().trim().to_owned()
        };
        ship.stores.iter().map(pull).collect()
    }
}

impl Ship {
    async fn restart(&mut self) -> Result<()> {
        self.stores.iter_mut().for_each(Node::kill);
        for (index, store) in self.stores.iter_mut().enumerate() {
            self.place.run_store(index, store, LOOPBACK).await?;
        }
        Ok(())
    }

    /// Plays Flux: it has fetched this digest, and says this about it.
    async fn flux(&self, repository: &str, digest: &str, (ready, message): (&str, &str)) -> Result<()> {
        let revision = format!("current@{digest}");
        let ready = json!({ "type": "Ready", "status": ready, "message": message, "observedGeneration": 1 });
        let source = json!({ "url": format!("oci://registry:5000/{repository}"), "ref": { "tag": "current" } });
        let inventory =
            json!({ "entries": [{ "id": format!("{}_web_apps_Deployment", self.place.namespace.name()) }] });
        for (group, kind, plural, spec, status) in [
            ("source", "OCIRepository", "ocirepositories", source, json!({ "artifact": { "revision": revision } })),
            (
                "kustomize",
                "Kustomization",
                "kustomizations",
                json!({ "sourceRef": { "kind": "OCIRepository", "name": "web" }, "wait": true }),
                json!({
                    "lastAttemptedRevision": revision, "lastAppliedRevision": revision, "conditions": [ready],
                    "inventory": inventory,
                }),
            ),
        ] {
            let group = format!("{group}.toolkit.fluxcd.io");
            self.place.cluster.apply(&definition(&group, kind, plural).to_string()).await?;
            // Until its names are accepted, a CRD has no conditions, and a wait for one fails.
            let is_accepted = format!("--for=jsonpath={{.status.acceptedNames.plural}}={plural}");
            self.place.kubectl(&["wait", &format!("crd/{plural}.{group}"), &is_accepted]).await?;
            self.place.kubectl(&["wait", &format!("crd/{plural}.{group}"), "--for=condition=Established"]).await?;
            let metadata = json!({ "name": "web", "namespace": self.place.namespace.name() });
            let object =
                json!({ "apiVersion": format!("{group}/v1"), "kind": kind, "metadata": metadata, "spec": spec });
            self.place.cluster.apply(&object.to_string()).await?;
            let patch = json!({ "status": status }).to_string();
            self.place.kubectl(&["patch", plural, "web", "--subresource=status", "--type=merge", "-p", &patch]).await?;
        }
        Ok(())
    }
}

fn definition(group: &str, kind: &str, plural: &str) -> Value {
    let schema = json!({ "openAPIV3Schema": { "type": "object", "x-kubernetes-preserve-unknown-fields": true } });
    let version =
        json!({ "name": "v1", "served": true, "storage": true, "schema": schema, "subresources": { "status": {} } });
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": { "name": format!("{plural}.{group}") },
        "spec": { "group": group, "scope": "Namespaced", "names": { "kind": kind, "plural": plural }, "versions": [version] },
    })
}

/// Starts a store with the settings for images that the operator has given its pod.
pub(super) async fn run_store(place: &Place<'_>, index: usize, store: &mut Node) -> Result<()> {
    let name = format!("peat-store-{MESH}-{index}");
    let pod = wait_for_object(TIMEOUT, "the store", &place.api::<Pod>(), &name, |_| true).await?;
    for variable in pod.spec.and_then(|mut spec| spec.containers.pop()?.env).context("no variables")? {
        let flag = variable.name.trim_start_matches("PEAT_NODE_").to_lowercase().replace('_', "-");
        if ["files", "deliveries", "image-platforms"].contains(&flag.as_str()) {
            store.add_flags(&[&format!("--{flag}={}", variable.value.unwrap_or_default())]);
        } else if flag == "registry-listen" {
            store.add_flags(&["--registry-listen=127.0.0.1:0"]);
        }
    }
    place.run_store(index, store, LOOPBACK).await
}

/// The address of the registry of a store's last process.
pub(super) fn registry(store: &Node) -> SocketAddr {
    let log = store.log();
    let address = log.rsplit_once("serves a registry listen=[Tcp(").and_then(|(_, rest)| rest.split(')').next());
    address.and_then(|address| address.parse().ok()).expect("the store logs its registry")
}

/// The bytes of the files of all contents that a store has or has begun.
fn content_bytes(store: &Node) -> u64 {
    let files = std::fs::read_dir(store.data().join("files")).into_iter().flatten().flatten();
    files.filter_map(|file| file.metadata().ok()).filter(std::fs::Metadata::is_file).map(|file| file.len()).sum()
}
