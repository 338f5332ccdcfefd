//! The guides for deliveries. Hub and site share a cluster, and `flux_cli.sh` takes the steps of Flux's controllers.

use anyhow::{Context as _, Result};
use peat_cluster::{Cluster, apt, default_root, or_skip, packages};
use peat_test_kit::node::Node;
use peat_test_kit::port::Port;
use peat_test_kit::shell::{Step, block, steps};
use regex::Regex;

use super::super::fleet::deliveries::flux_cli::{FLUX_CLI, install_definitions};
use super::super::reader::Reader;
use super::super::volumes;
use super::{NODE_IMAGE, create_first_mesh, guide, in_own_cluster, package_operator};

const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/pods/fleet/deliveries");

/// The site `aurora` at the hub `coast`, and a registry that stands for `ghcr.io`.
struct Fleet<'a> {
    cluster: &'a Cluster,
    reader: &'a mut Reader,
    upstream: Port,
}

/// Runs `test` after the first block of the guide, which prepares the site.
async fn with_fleet(name: &str, test: impl AsyncFnOnce(&mut Fleet<'_>) -> Result<()>) -> Result<()> {
    let Some(flux) = or_skip(FLUX_CLI.ensure().await) else { return Ok(()) };
    let Some(_) = or_skip(apt::tool("jq").await.and(apt::tool("openssl").await)) else { return Ok(()) };
    let flux = flux.join("env/bin");
    let tools = packages::registry_tools().await?;
    in_own_cluster(name, async |cluster, reader| {
        reader.run(&format!("PATH={}:{}:$PATH", tools.display(), flux.display()));
        package_operator(reader, NODE_IMAGE)?;
        reader.run("helm install peat-operator peat-operator-*.tgz -n peat-system --create-namespace --wait");
        install_definitions(cluster, &flux).await?;
        create_first_mesh(cluster, reader).await?;
        volumes::provide(cluster, "ship", &["data-peat-store-aurora-0", "data-peat-store-aurora-1"]).await?;
        for start in ["## Expose the hub", "## Add a cluster", "In the other cluster"] {
            reader.follow(&steps(&guide("kubernetes/sites"), start)).await;
        }
        let mut fleet = Fleet { cluster, reader, upstream: Port::reserve() };
        fleet.start_upstream().await;
        fleet.prepare_site()?;
        test(&mut fleet).await
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn chart_is_delivered_preloaded_held_and_approved() -> Result<()> {
    with_fleet("charts", async |fleet| {
        fleet.deliver_chart().await?;
        fleet.prepare_to_go_offline()?;
        fleet.hold_and_approve().await;
        fleet.deliver_operator().await
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn pipeline_pushes_and_delivers_artifacts_and_a_machine_joins_the_site() -> Result<()> {
    with_fleet("artifacts", async |fleet| {
        let port = Port::reserve();
        fleet.let_pipeline_push(port.number).await;
        fleet.deliver_manifests().await?;
        fleet.deliver_zarf_package().await?;
        fleet.add_member().await
    })
    .await
}

/// The words of a line of output. Those with a digit are versions, sizes or times, and differ from run to run.
fn shape(line: &str) -> Result<String> {
    let figure = Regex::new(r"\S*\d\S*( ([kMG]?B|s|min)\b)?")?;
    Ok(Vec::from_iter(figure.replace_all(line, "#").split_whitespace()).join(" "))
}

fn assert_shows(printed: &str, shown: &str) -> Result<()> {
    let shapes = printed.lines().map(shape).collect::<Result<Vec<_>>>()?;
    assert!(shapes.contains(&shape(shown)?), "no line like {shown:?} in\n{printed}");
    Ok(())
}

impl Fleet<'_> {
    fn upstream(&self) -> String {
        format!("127.0.0.1:{}", self.upstream.number)
    }

    /// The commands after `start`. In the hub's registry, an underscore stands for the colon before a port.
    fn steps(&self, page: &str, start: &str) -> Vec<Step> {
        let in_hub = format!("$HUB/{}", self.upstream().replace(':', "_"));
        steps(&guide(page).replace("$HUB/ghcr.io", &in_hub).replace("ghcr.io", &self.upstream()), start)
    }

    async fn start_upstream(&mut self) {
        let upstream = self.upstream();
        self.reader.run(&format!("UPSTREAM={upstream}; crane registry serve --address $UPSTREAM &> upstream.log &"));
        self.reader.until("crane catalog $UPSTREAM").await;
        self.reader.run(&format!(
            r#". {SCRIPTS}/functions.sh && reconcile() {{ bash {SCRIPTS}/flux_cli.sh "$1"; }} && base_image $UPSTREAM"#
        ));
        self.reader.run("for it in 1.4.0 1.4.1; do HUB=$UPSTREAM LAYER=1000 image acme/web $it; done");
    }

    fn prepare_site(&mut self) -> Result<()> {
        let steps = self.steps("kubernetes/deliveries", "## Deliver a chart");
        let [registry, containerd, flux] = &steps[..] else { unreachable!("{steps:?}") };
        self.reader.run(&registry.command);
        // With this line, which the file offers, containerd asks no other registry.
        let hosts = self.reader.run(&containerd.command);
        assert!(hosts.contains("\n# server = "));
        self.cluster.set_registry_hosts(&hosts.replace("\n# server = ", "\nserver = "))?;
        self.reader.run(&flux.command);
        Ok(())
    }

    /// Runs a command that waits for a rollout, while Flux applies these Kustomizations as soon as it can.
    fn run_beside_flux(&mut self, command: &str, kustomizations: &str) -> String {
        let flux = format!("for it in {kustomizations}; do until reconcile $it; do sleep 2; done; done");
        self.reader.run(&format!("{flux} &> flux.log &"));
        self.reader.run(&format!("timeout 10m {command} || {{ tail -n 30 flux.log; false; }}"))
    }

    async fn deliver_chart(&mut self) -> Result<()> {
        self.reader.run(
            "mkdir charts && (cd charts && chart web) && sed -i 's/^version: .*/version: 1.4.0/' charts/web/Chart.yaml &&
             echo \"image: $UPSTREAM/acme/web:1.4.0\" > values.yaml",
        );
        let steps = self.steps("kubernetes/deliveries", "At the hub, turn on");
        let [registry, deliver] = &steps[..] else { unreachable!("{steps:?}") };
        self.reader.run(&registry.command);
        let printed = self.run_beside_flux(&deliver.command, "peat.mesh peat.mesh.web");
        // The lines between these two depend on timing.
        assert_shows(&printed, &deliver.output[0])?;
        assert_shows(&printed, deliver.output.last().context("no output")?)?;
        assert_eq!(self.reader.run("kubectl exec -n web deployment/web -- cat /version"), "1.4.0\n");

        // The guide has more sites than this fleet. Its first one is ready too.
        let describe = self.steps("kubernetes/deliveries", "## Follow the rollout").remove(0);
        let printed = self.reader.until(&describe.command).await;
        describe.output[2..4].iter().try_for_each(|shown| assert_shows(&printed, shown))
    }

    fn prepare_to_go_offline(&mut self) -> Result<()> {
        let verify = self.steps("kubernetes/deliveries", "## Before a site goes offline").remove(0);
        let printed = self.reader.run(&verify.command);
        verify.output.iter().try_for_each(|shown| assert_shows(&printed, shown))?;

        // The images of this cluster are in no registry, so another one stands for them.
        let bootstrap = self.steps("kubernetes/deliveries", "Write them into an archive").remove(0);
        self.reader.run(&format!("{} --exclude 'peat.local/*' --include $UPSTREAM/acme/web:1.4.1", bootstrap.command));
        let init = default_root().join(self.cluster.name().context("no name")?).join("node.init");
        let init = std::fs::read_to_string(init)?;
        self.reader
            .run(&format!("export CONTAINERD_ADDRESS=/proc/{}/root/run/containerd/containerd.sock", init.trim()));
        for step in self.steps("kubernetes/deliveries", "With plain containerd") {
            self.reader.run(&step.command);
        }
        self.reader.run("ctr -n k8s.io images list | grep \"^$UPSTREAM/acme/web:1.4.1 .*pinned=pinned\"");
        Ok(())
    }

    async fn hold_and_approve(&mut self) {
        let steps = self.steps("kubernetes/deliveries", "## Decide at the site");
        let [hold, list, approve] = &steps[..] else { unreachable!("{steps:?}") };
        self.reader.run(&hold.command);
        self.reader.run("sed -i s/1.4.0/1.4.1/ values.yaml charts/web/Chart.yaml");
        self.reader.run("kubectl peat deliver web ./charts/web -f values.yaml -n harbour");
        self.reader.until(&format!("{} | grep 'web .*Held'", list.command)).await;
        self.reader.run(&approve.command);
        let version = "kubectl exec -n web deployment/web -- cat /version | grep -x 1.4.1";
        self.reader
            .until(&format!("reconcile peat.mesh > /dev/null && reconcile peat.mesh.web > /dev/null && {version}"))
            .await;
        self.reader.run("kubectl peat updates hold --off -n ship");
    }

    /// `fleet::deliveries::upgrade` has the upgrades that fail.
    async fn deliver_operator(&mut self) -> Result<()> {
        self.reader.save("values.yaml", "podAnnotations: { delivered: 'yes' }\n")?;
        let deliver = self.steps("upgrading", "### At a site that nobody visits").remove(0);
        self.reader.run(&format!("{} --exclude 'peat.local/*'", deliver.command));
        self.reader.until("reconcile peat.mesh > /dev/null && reconcile peat.mesh.peat-operator > /dev/null").await;
        self.reader.run("kubectl get pods -n peat-system -o jsonpath='{..annotations.delivered}' | grep yes");
        self.reader.until("kubectl peat delivery describe peat-operator -n harbour | grep 'aurora .* Ready '").await;
        Ok(())
    }

    async fn let_pipeline_push(&mut self, port: u16) {
        self.reader.follow(&self.steps("kubernetes/artifacts", "## Let a pipeline push")).await;
        for step in self.steps("kubernetes/artifacts", "or forward its port") {
            self.reader
                .run(&step.command.replace(":5000", &format!(":{port}")).replace(" 5000", &format!(" {port}:5000")));
        }
        self.reader.until("crane catalog $HUB").await;
    }

    async fn deliver_manifests(&mut self) -> Result<()> {
        self.reader.follow(&self.steps("kubernetes/artifacts", "## Deliver manifests")).await;
        self.reader.run(
            "mkdir web && echo 'resources: [app.yaml]' > web/kustomization.yaml &&
             kubectl create deployment web -n default --image $UPSTREAM/acme/web:1.4.0 --dry-run=client -o yaml \
               -- sleep 9999 > web/app.yaml",
        );
        let steps = self.steps("kubernetes/artifacts", "Push the manifests");
        let (deliver, push) = steps.split_last().context("no commands")?;
        self.reader.follow(push).await;
        self.run_beside_flux(&deliver.command, "apps-web");
        assert_eq!(self.reader.until("kubectl exec -n default deployment/web -- cat /version").await, "1.4.0\n");
        Ok(())
    }

    /// No package has Zarf. oras publishes the package instead, and a script in the Job's image prints its arguments.
    async fn deliver_zarf_package(&mut self) -> Result<()> {
        self.reader.follow(&self.steps("kubernetes/artifacts", "## Deliver a Zarf package")).await;
        let steps = self.steps("kubernetes/artifacts", "At the hub, deliver the package");
        let [publish, deliver] = &steps[..] else { unreachable!("{steps:?}") };
        assert!(publish.command.starts_with("zarf package publish "));
        self.reader.run(
            r#"printf '#!/bin/sh\necho "$@"\n' > zarf && chmod +x zarf && tar -cf zarf.tar zarf &&
               crane mutate $UPSTREAM/acme/web:1.4.0 --append zarf.tar --cmd /zarf -t $UPSTREAM/acme/zarf:0.84.0 &&
               oras push --plain-http=false $HUB/packages/web:1.4.0 zarf.tar"#,
        );
        self.reader.run(&deliver.command);
        self.reader.until("reconcile peat.mesh > /dev/null && reconcile peat.mesh.web-package > /dev/null").await;
        let log = "kubectl logs -n zarf-deploy -l batch.kubernetes.io/job-name";
        self.reader.until(&format!("{log} | grep 'package deploy oci://.*/packages/web@sha256:'")).await;
        Ok(())
    }

    async fn add_member(&mut self) -> Result<()> {
        for command in block(&guide("kubernetes/sites"), "### Add a machine behind a cluster", "sh").lines() {
            self.reader.run(command);
        }
        let invitation = self.reader.home.path().join("scanner.invite");
        let scanner = Node::started(&["--join-file", &invitation.to_string_lossy()]).await;
        // A member has the rights of its cluster.
        self.reader.until(&format!("peat-node doc merge logs aurora:1 '{{}}' --api {}", scanner.api_url())).await;
        self.reader.until("kubectl exec -n harbour peat-store-coast-0 -- peat-node doc get logs aurora:1").await;
        Ok(())
    }
}
