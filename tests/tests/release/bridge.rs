//! The bridge as a service on the machine, and from its chart at the hub.

use peat_test_kit::shell;
use peat_test_kit::wait_for;

use crate::site::Site;

/// The hub's server is the listener of a second bridge in the cluster, whose stream the test then reads.
const AT_THE_HUB: &str = r#"helm install out peat-bridge-*.tgz --wait --set mesh=coast,config.site=loop \
  --set config.otlp.send.listen=0.0.0.0:4318,config.otlp.send.stream=arrived
helm install in peat-bridge-*.tgz --wait --set mesh=coast,config.otlp.receive.url=http://out-peat-bridge.default:4318"#;

pub(crate) async fn carries_from_a_machine_to_the_hub(site: &mut Site) {
    site.follow(&shell::steps(&shell::read("docs/bridge/operate.md"), "## On a machine")).await;
    let post = r#"curl --fail-with-body -sS -H 'content-type: application/json' -d '{"from":"tablet"}' http://127.0.0.1:4318/v1/logs"#;
    wait_for("the machine's bridge", async || site.user.try_run(post)).await;
    site.user.run(AT_THE_HUB);
    let arrived = "kubectl exec deployment/out-peat-bridge -c bridge -- peat-bridge status | grep -E '^arrived +loop .* 0 +0 +1 '";
    wait_for("the request at the hub", async || site.user.try_run(arrived)).await;
    wait_for("the receipt", async || site.root.try_run("peat-bridge status | grep -E '^otlp +tablet .* 1 +0 +0 '"))
        .await;
    site.user.run("helm uninstall in out --wait");
    site.root.run("dpkg -r peat-bridge && ! systemctl is-active peat-bridge");
}
