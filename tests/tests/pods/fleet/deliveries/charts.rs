//! One command takes charts to a site that has consented once. The hub's registry also plays that of their images.

use anyhow::{Result, ensure};

use super::{Story, tell};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn one_command_takes_charts_with_their_images_and_values_to_a_site() -> Result<()> {
    tell(async |story| {
        story.deliver_a_chart().await?;
        story.deliver_two_charts().await?;
        story.fail_safely().await?;
        story.deliver_a_zarf_package().await
    })
    .await
}

impl Story<'_> {
    pub(super) fn verify_mirror(&mut self) -> Result<()> {
        let verify = "aboard registry verify --registry a.invalid,b.invalid:5000";
        self.ship.set_registry_hosts("server = 'http://127.0.0.1:1'\n[host.'http://127.0.0.1:1']")?;
        self.run(&format!("! {verify} > table && grep 'a.invalid .*Pull' table"))?;
        let hosts = self.run("aboard registry setup containerd")?;
        self.ship.set_registry_hosts(&hosts)?;
        ensure!(self.run(verify)?.matches("from the site").count() == 2);
        Ok(())
    }

    async fn deliver_a_chart(&mut self) -> Result<()> {
        self.run(
            r#"LAYER=1000 && image upstream/web 1 && image upstream/web 2 && chart shop &&
               echo 'site: { name: "${site.name}", text: "${site.labels.cranes}", number: ${site.labels.cranes}, other: "${HOME} $$1" }' > values.yaml &&
               deliver() { hub peat deliver shop ./shop -f values.yaml --to '*' --soak 1s --progress-deadline 60s "$@"; } &&
               has() { ship get -n shop configmap/shop -o jsonpath={.data.site} | grep -F "$1"; } &&
               ! deliver 2> error && grep 'label cranes, for which site aurora has no value' error &&
               hub label peatpeer aurora cranes=3 && deliver"#,
        )?;
        self.until("shows shop 'Staged.*has not consented'").await?;
        self.run("aboard registry setup flux | ship apply -f-")?;
        self.until("shows shop Complete").await?;
        self.run(r#"has '{"name":"aurora","number":3,"other":"${HOME} $$1","text":"3"}'"#)?;
        self.run("ship get -n shop deployment/shop -o jsonpath={.metadata.labels.version} | grep -x 1.0.0")?;

        // The same files are the same release. Another label, or a changed chart of the same version, is a new one.
        let release = "hub get peatdelivery shop -o jsonpath={.status.release.id}";
        let first = self.run(release)?;
        self.run("touch shop/Chart.yaml && deliver --wait")?;
        ensure!(self.run(release)? == first);
        self.run("hub label --overwrite peatpeer aurora cranes=4 && deliver --wait && has '\"number\":4'")?;
        self.run("sed -i 's/toJson .Values.site/upper (toJson .Values.site)/' shop/templates/all.yaml && deliver --wait && has AURORA")?;

        self.run("echo 'command: \"false\"' > bad.yaml && deliver -f bad.yaml")?;
        self.until("shows shop 'Halted: aurora'").await?;
        self.run("hub peat rollout undo shop --wait --timeout 5m && ship get -n shop deployment/shop -o yaml | grep 'sleep 9999'")?;
        Ok(())
    }

    async fn deliver_two_charts(&mut self) -> Result<()> {
        self.run(
            "chart db && echo \"image: $HUB/upstream/web:2\" > new.yaml &&
             kubectl create configmap extra --from-literal='a=${b}' --dry-run=client -o yaml > extra.yaml &&
             kubectl create secret generic plain --dry-run=client -o yaml > secret.yaml &&
             both() { hub peat deliver shop db=./db shop=./shop -f shop=new.yaml \"$@\"; } &&
             ! both --manifest secret.yaml 2> error && grep SOPS error &&
             both --manifest extra.yaml --wait --timeout 5m &&
             ship get -n shop configmap/extra -o jsonpath={.data.a} | grep -Fx '${b}'",
        )?;

        // The second chart waits for the first, also in an upgrade.
        self.run("echo 'command: sleep 7777' >> new.yaml && both -f db=bad.yaml")?;
        self.until("shows shop 'Halted: aurora'").await?;
        self.run("ship get -n shop deployment/shop -o yaml | grep 'sleep 9999'")?;

        // Neither a release without a chart nor a delete uninstalls it.
        self.run("hub peat deliver shop ./shop -f new.yaml --manifest /dev/null --wait --timeout 5m 2> notes && grep 'shop/db stays installed' notes")?;
        self.run(
            "hub peat delivery delete shop --wait && ship get -n shop deployment/db helmrelease/db configmap/extra",
        )?;
        self.run("ship get -n shop deployment/shop -o yaml | grep 'sleep 7777'").map(drop)
    }

    async fn fail_safely(&mut self) -> Result<()> {
        // A hook of a failed installation runs again, and the claim of that installation stays.
        self.run(
            "chart till && claim > till/templates/claim.yaml && install_hook > till/templates/hook.yaml &&
             hub peat deliver till ./till --to '*' --waves 1 --soak 1s",
        )?;
        self.until("shows till 'Halted: aurora: HelmRelease till/till.*post-install'").await?;
        let claim = "ship get -n till pvc/data -o 'jsonpath={.metadata.uid} {.metadata.deletionTimestamp}'";
        let before = self.run(claim)?;
        self.run("ship create configmap gate -n till --from-literal=open=yes && hub peat rollout resume till --wait --timeout 5m")?;
        self.run("ship get -n till job/hook -o jsonpath={.status.succeeded} | grep 1")?;
        ensure!(self.run(claim)? == before);

        // After a typo in the namespace, Helm takes no object from the real installation.
        self.run("hub peat deliver till ./till --target-namespace tilll")?;
        self.until("shows till 'Halted.*invalid ownership'").await?;
        self.run("hub peat rollout undo till --wait --timeout 5m")?;

        // Flux would uninstall a chart that gets another name, and takes a suspended one for healthy.
        self.run(
            "cp -r till renamed && sed -i 's/^name: .*/name: acme-till/' renamed/Chart.yaml &&
             (! hub peat deliver till ./renamed 2> refusal) && grep 'keep the name' refusal &&
             (! hub peat deliver till charts/tlil 2> refusal) && grep 'no directory' refusal",
        )?;
        let suspend = |value| {
            format!(
                "ship patch -n till helmrelease/till --field-manager flux --type merge -p 'spec: {{suspend: {value}}}'"
            )
        };
        self.run(&suspend(true))?;
        self.run(
            r#"echo '{"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "till-data"}}' > till/templates/namespace.yaml &&
               hub peat deliver till ./till"#,
        )?;
        self.until("shows till 'Staged.*HelmRelease till/till: it is suspended'").await?;
        self.run(&suspend(false))?;
        self.run("hub peat rollout status till --timeout 5m && ship get namespace/till-data")?;

        // A chart without templates uninstalls all but the claim and the namespace, with no command at the site.
        self.run(
            r"mkdir empty && printf 'apiVersion: v2\nname: empty\nversion: 1.0.0\n' > empty/Chart.yaml &&
              hub peat deliver till ./empty --wait --timeout 5m && ! ship get -n till deployment/till",
        )?;
        ensure!(self.run(claim)? == before);
        self.run("ship get namespace/till-data -o jsonpath={.status.phase} | grep Active")?;

        // Flux would apply the ciphertext.
        self.run(
            r#"echo '{"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "a"}, "stringData": {"a": "ENC[a]"}, "sops": {"mac": "a"}}' > secret.yaml &&
               hub peat deliver till ./till --manifest secret.yaml"#,
        )?;
        self.until("shows till 'Halted.*(--sops-secret|peat_sops)' && ! ship get -n till secret/a").await
    }

    /// A script stands in for Zarf, in an image without an entrypoint like Zarf's own.
    async fn deliver_a_zarf_package(&mut self) -> Result<()> {
        self.run(
            r#"printf '#!/bin/sh\necho "$@"\n' > zarf && chmod +x zarf && tar -cf zarf.tar zarf &&
               crane mutate $HUB/upstream/web:1 --append zarf.tar --cmd /zarf,internal,agent -t $HUB/upstream/zarf:1 &&
               oras push --plain-http=false $HUB/packages/radar:1 zarf.tar &&
               hub peat deliver radar packages/radar:1 --zarf $HUB/upstream/zarf:1 --to '*' --waves none"#,
        )?;
        self.until("shows radar 'Failed.*zarf-deploy'").await?;
        self.run("aboard registry setup zarf | ship apply -f-")?;
        self.until("shows radar 'no site fails any more'").await?;
        self.run("hub peat rollout resume radar --wait --timeout 5m")?;
        let log = "ship logs -n zarf-deploy -l batch.kubernetes.io/job-name";
        self.run(&format!(
            "{log} | grep 'package deploy oci://peat-registry-aurora.*/packages/radar@sha256:.*--plain-http=true'"
        ))
        .map(drop)
    }

    /// The images of this cluster are in no registry, so a pod with another one stands for them.
    pub(super) async fn make_bootstrap_archive(&mut self) -> Result<()> {
        let own = self.run(
            "ship get nodes -o jsonpath='{.items[*].status.images[*].names[*]}' | tr ' ' '\\n' | grep -v upstream",
        )?;
        let own = Vec::from_iter(own.lines()).join(",");
        let path = self.run(&format!(
            "image upstream/boot 1 > /dev/null 2>&1 &&
             aboard registry bootstrap boot.tar --include $HUB/upstream/boot:1 --exclude 'peat.local/*,{own}' > /dev/null 2>&1 &&
             realpath boot.tar"
        ))?;
        self.ship.load_image(path.trim().as_ref()).await?;
        self.run("ship run boot -n default --image $HUB/upstream/boot:1 --image-pull-policy Never --restart Never -- cat /version")?;
        self.until("ship logs -n default boot | grep -x 1").await
    }
}
