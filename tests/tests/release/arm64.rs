//! The arm64 image of the node under qemu-user, beside the amd64 one.

use std::process::Command;

use peat_cluster::apt;
use peat_cluster::packages::Packages;
use peat_test_kit::daemons::Sandbox;
use peat_test_kit::node::KEY;
use peat_test_kit::shell::Shell;
use peat_test_kit::wait_for;

/// Unpacked, since its package would register it with the kernel.
const QEMU: Packages = Packages {
    name: "qemu-user",
    files: &[],
    install: &[&[
        "sh",
        "-ec",
        "apt-get update --quiet && apt-get download qemu-user-static && dpkg-deb --extract *.deb . && rm *.deb",
    ]],
};

/// Unpacks the images into `amd64` and `arm64`, and defines commands of these names that run their programs.
const PROGRAMS: &str = r#"for arch in amd64 arm64; do
  mkdir $arch && image=$(ls "$PEAT_RELEASE"/image-peat-node-*-$arch.tar)
  for layer in $(tar -xOf $image manifest.json | jq -r '.[0].Layers[]'); do tar -xOf $image $layer | tar -xzC $arch; done
done
amd64="amd64/usr/bin/peat-node" arm64="$QEMU/usr/bin/qemu-aarch64-static -L arm64 arm64/usr/bin/peat-node"
ARM=http://127.0.0.1:50052"#;

#[tokio::test]
async fn arm64_node_syncs_with_an_amd64_one_and_each_opens_the_other_store() {
    apt::tool("jq").await.unwrap();
    let (qemu, sandbox) = (QEMU.ensure().await.unwrap(), Sandbox::new().await.unwrap());
    let mut bash: Command = sandbox.command("bash");
    let mut bash = Shell::start(bash.env("QEMU", qemu).env("PEAT_NODE_SHARED_KEY", KEY).env("PEAT_NODE_FILES", "all"));
    bash.run(&format!("cd {} && set -o pipefail\n{PROGRAMS}", sandbox.folder().display()));
    bash.run("ID=$($amd64 id --data-dir one) && head -c 1000000 /dev/urandom > photo");
    bash.run("$amd64 --data-dir one --iroh-udp-port 11204 &> one.log & ONE=$!");
    bash.run("$arm64 --data-dir two --listen tcp://127.0.0.1:50052 --peer $ID@127.0.0.1:11204 &> two.log & TWO=$!");
    let has_all = |api: &str| {
        format!(
            r#"$amd64 doc get ferries one {api} | grep '"amd64":1,"arm64":1' && $amd64 file get photo - {api} | cmp photo"#
        )
    };
    for command in [
        r#"$amd64 doc merge ferries one '{"amd64":1}'"#,
        r#"$arm64 doc merge ferries one '{"arm64":1}' --api $ARM && $arm64 file put photo --api $ARM"#,
        &has_all(""),
        &has_all("--api $ARM"),
    ] {
        wait_for(command, async || bash.try_run(command)).await;
    }
    bash.run("kill $ONE && wait $ONE && kill $TWO && wait $TWO && unset PEAT_NODE_SHARED_KEY");
    bash.run("$amd64 --data-dir two &> two.log & $arm64 --data-dir one --listen tcp://127.0.0.1:50052 &> one.log &");
    for command in [has_all(""), has_all("--api $ARM")] {
        wait_for(&command, async || bash.try_run(&command)).await;
    }
}
