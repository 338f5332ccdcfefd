//! A site upgrades Peat itself, and stays in reach of its hub if that fails.

use anyhow::Result;
use peat_tests::CHART;

use super::{Story, tell};

const NODE_ARCHIVE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/images/peat-node.tar");

/// Helm has installed the chart at the site, so Flux knows no release to roll back to.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn site_whose_first_upgrade_of_peat_fails_goes_on_and_takes_the_correction() -> Result<()> {
    tell(async |story| {
        story.run(&format!(
            r#"LAYER=1000 && image upstream/broken 1 && aboard registry setup flux | ship apply -f- &&
               helm get values peat-operator -n peat-system --kubeconfig $SHIP_CONFIG -o yaml > installed.yaml &&
               echo "image: {{repository: $HUB/upstream/broken, tag: '1'}}" > broken.yaml &&
               echo 'logLevel: warn' > corrected.yaml &&
               upgrade() {{
                 hub peat deliver peat-operator {CHART} --target-namespace peat-system --exclude 'peat.local/*' \
                   --to '*' --waves 1 --soak 1s --progress-deadline 90s -f installed.yaml -f "$@"
               }} && upgrade broken.yaml"#
        ))?;
        story.until("shows peat-operator 'Halted: aurora'").await?;
        story.until("ship get -n peat-system helmrelease/peat-operator -o yaml | grep MissingRollbackTarget").await?;

        // As after a power cut. The earlier ReplicaSet brings the earlier operator back.
        story.run("ship delete pods -n peat-system -l app.kubernetes.io/name=peat-operator")?;
        story.until("ship get pods -n peat-system | grep 'peat-operator.* 1/1 .*Running'").await?;
        story.run("upgrade corrected.yaml")?;
        story.until("shows peat-operator Complete && aboard status --wait --timeout 10s").await?;

        // An operator that was ready and then fails reports nothing. The store serves the next release without it.
        story.run("ship scale -n peat-system deployment/peat-operator --replicas 0")?;
        story.until("! ship get pods -n peat-system | grep peat-operator").await?;
        story.run("echo 'logLevel: debug' > repaired.yaml && upgrade repaired.yaml")?;
        // Nobody asks Flux to look at once, so the annotation stands for its interval of ten minutes.
        story
            .until(
                "ship annotate ocirepositories --all -A --overwrite reconcile.fluxcd.io/requestedAt=$((SECONDS / 10)) &&
                 ship get -n peat-system deployment/peat-operator -o yaml | grep debug",
            )
            .await?;
        story.until("shows peat-operator Complete").await?;

        // From now on, Flux rolls back.
        story.run("upgrade broken.yaml")?;
        story.until("shows peat-operator 'Halted: aurora'").await?;
        story
            .until("ship get -n peat-system deployment/peat-operator -o yaml | grep 'image: peat.local/peat-operator'")
            .await
    })
    .await
}

impl Story<'_> {
    /// A site's only store gets its own new image from itself, and gives up one that fails.
    pub(super) async fn upgrade(&mut self) -> Result<()> {
        self.run(&format!(
            r#"patch() {{ ship patch -n ship peatmesh aurora --type merge -p "spec: {{$1}}"; }} &&
               store() {{ ship get -n ship pod/peat-store-aurora-0 -o jsonpath='{{.spec.containers[0].image}} {{.status.containerStatuses[0].ready}}'; }} &&
               phase() {{ ship get -n ship peatmesh aurora -o jsonpath={{.status.upgrade.phase}} | grep -x $1; }} &&
               crane push {NODE_ARCHIVE} $HUB/a.invalid/node:2 &&
               crane mutate $HUB/a.invalid/node:2 --env PEAT_NODE_GC_BATCH_SIZE=wrong -t $HUB/a.invalid/node:3 &&
               kubectl create configmap peat -n default --dry-run=client -o yaml > web.yaml && artifact apps/web:1 &&
               patch 'persistence: {{replicas: 1}}'"#
        ))?;
        self.until("aboard status --wait --timeout 10s && ! ship get -n ship pod/peat-store-aurora-1").await?;

        // The image is named before it is delivered.
        self.run("patch 'sidecar: {image: a.invalid/node:2}'")?;
        self.until("phase Pulling && ship get -n ship pods | grep 'peat-images.*Pull'").await?;
        self.run("store | grep -v a.invalid | grep true")?;
        self.run("hub peat deliver web apps/web:1 --include a.invalid/node:2,a.invalid/node:3 --to '*' --soak 1s")?;
        self.until("store | grep 'node:2 true' && aboard status --wait --timeout 10s").await?;
        self.until("reconcile apps-web").await?;
        self.until("shows web Complete").await?;

        self.run("patch 'sidecar: {image: a.invalid/node:3}'")?;
        self.until("phase Trial && store | grep 'node:3 false'").await?;
        // Its ten minutes pass. This is repeated, because the operator may write the annotation again from its cache.
        self.run(
            r#"age_trial() {
                 ship get -n ship statefulset/peat-store-aurora \
                   -o jsonpath='{.metadata.resourceVersion} {.metadata.annotations.peat\.mesh/upgrade}{"\n"}' |
                   grep '"reverted":null' | sed 's/"since":[0-9]*/"since":1/' | while read -r version trial; do
                     ship annotate --overwrite --resource-version=$version -n ship statefulset/peat-store-aurora "peat.mesh/upgrade=$trial"
                   done
               }"#,
        )?;
        self.until("age_trial; phase Reverted").await?;
        self.until("store | grep 'node:2 true' && shows web 'Failed.*returned from a.invalid/node:3'").await?;
        self.run("patch 'sidecar: {image: a.invalid/node:2}'")?;
        self.until("shows web Complete").await
    }
}
