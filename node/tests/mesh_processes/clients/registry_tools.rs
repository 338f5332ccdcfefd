//! The node's OCI registry with crane, oras, helm, cosign, skopeo and the conformance suite of the specification.

mod refusals;

use super::{installed, run};
use peat_cluster::packages::{self, Packages};
use peat_cluster::{apt, or_skip};
use peat_test_kit::go::INSTALL;
use peat_test_kit::node::{KEY, Node};
use peat_test_kit::shell::Shell;
use peat_test_kit::{program, wait_for};
use std::process::Command;

const CONFORMANCE: Packages = Packages {
    name: "go-oci-conformance",
    files: &[("go.mod", include_str!("registry_tools/go.mod")), ("go.sum", include_str!("registry_tools/go.sum"))],
    install: INSTALL,
};

/// Pushes `app:1`, an index of `app:amd64` and `app:arm64`, with an attachment and both kinds of signature. cosign
/// needs no network, since its configuration names no services.
const PUSH_APP: &str = r#"
    head -c 600000 /dev/urandom > random && tar -cf layer.tar random && echo parts > sbom.txt
    crane append --oci-empty-base -f layer.tar -t $HUB/app:amd64 && crane mutate --set-platform linux/amd64 $HUB/app:amd64
    crane mutate --set-platform linux/arm64 $HUB/app:amd64 -t $HUB/app:arm64
    crane index append -m $HUB/app:amd64 -m $HUB/app:arm64 -t $HUB/app:1
    oras attach --plain-http --artifact-type example/sbom $HUB/app:1 sbom.txt
    cosign generate-key-pair && cosign signing-config create --out signing.json && cosign trusted-root create --out root.json
    cosign sign --key cosign.key --signing-config signing.json --trusted-root root.json $HUB/app:1
    cosign sign --key cosign.key --new-bundle-format=false --use-signing-config=false --tlog-upload=false $HUB/app:amd64
    crane pull --format oci $HUB/app:1 app
    helm create web && helm package web --version 1.0.0+build"#;

/// Shell functions that check an image on the ship.
const CHECKS: &str = r#"
    verify() { cosign verify --key cosign.pub --insecure-ignore-tlog "$@"; }
    is_app() { rm -rf copy && crane pull --format oci $SHIP/$1 copy && diff -r app copy; }
    sbom() { oras discover --plain-http --artifact-type example/sbom --format 'go-template={{(index .manifests 0).reference}}' $1; }
    has_sbom() { rm -rf copy && oras pull --plain-http -o copy $(sbom $SHIP/$1) && cmp sbom.txt copy/sbom.txt; }
    has_chart() { rm -rf copy && mkdir copy && helm pull --plain-http -d copy oci://$SHIP/$1 --version 1.0.0+build && cmp web-*.tgz copy/*; }
    digests() { for name in $(crane catalog $1); do for tag in $(crane ls $1/$name); do echo $name:$tag $(crane digest $1/$name:$tag); done; done; }"#;

async fn node(flags: &[&str]) -> Node {
    Node::started(&[&["--shared-key", KEY, "--files", "wanted", "--listen", "tcp://127.0.0.1:0"], flags].concat()).await
}

/// A shell in the directory of `ship`, with the tools, `$HUB` and `$SHIP`. Its `peat-node` calls the ship.
async fn shell(hub: &Node, ship: &Node) -> Option<Shell> {
    let tools = or_skip(packages::registry_tools().await)?;
    or_skip(apt::tool("skopeo").await)?;
    let programs = program("peat-node").with_file_name("");
    let path = format!("{}:{}:{}", tools.display(), programs.display(), apt::PROGRAM_DIRS.join(":"));
    let mut bash = Command::new("bash");
    bash.env_clear().env("PATH", path).env("HOME", ship.dir()).env("COSIGN_PASSWORD", "").current_dir(ship.dir());
    bash.env("HUB", hub.api_address().to_string()).env("SHIP", ship.api_address().to_string());
    let mut bash = Shell::start(bash.env("PEAT_NODE_API", ship.api_url()).args(["-o", "pipefail"]));
    bash.run(CHECKS);
    Some(bash)
}

/// Runs each line on its own, so that each must succeed.
fn run_lines(bash: &mut Shell, script: &str) {
    script.trim().lines().for_each(|line| drop(bash.run(line)));
}

async fn wait_for_sync(bash: &mut Shell) {
    let compare = "diff <(peat-node doc list peat.files) <(peat-node doc list peat.files --api http://$HUB)";
    wait_for("the descriptions of the hub", async || bash.try_run(compare)).await;
}

#[tokio::test]
async fn pushed_artifacts_keep_digests_and_signatures_at_a_site_also_without_the_hub() {
    let mut hub = node(&["--registry-push"]).await;
    let ship = node(&["--registry", "--peer", &hub.address()]).await;
    let Some(mut bash) = shell(&hub, &ship).await else { return };
    run_lines(&mut bash, PUSH_APP);
    run_lines(
        &mut bash,
        "helm push --plain-http web-*.tgz oci://$HUB/charts
         oras push --plain-http $HUB/files:1 random:example/bytes
         skopeo copy --preserve-digests --dest-tls-verify=false oci:app docker://$HUB/team/app:1",
    );
    let digests = bash.run("digests $HUB");
    assert!(digests.lines().count() == 7 && digests.contains(".sig "), "no tag lists referrers: {digests}");
    wait_for_sync(&mut bash).await;
    for _ in ["with the hub", "without"] {
        assert_eq!(bash.run("digests $SHIP"), digests);
        run_lines(
            &mut bash,
            "is_app app:1 && crane validate --remote $SHIP/team/app:1 && has_sbom app:1 && has_chart charts/web
             verify --trusted-root root.json $SHIP/app:1
             verify --new-bundle-format=false $SHIP/app:amd64
             rm -rf copy && oras pull --plain-http -o copy $SHIP/files:1 && cmp random copy/random
             skopeo copy --src-tls-verify=false docker://$SHIP/app:1 dir:skopeo",
        );
        hub.kill();
    }
}

#[tokio::test]
async fn image_put_keeps_digests_and_bytes_of_the_layouts_that_tools_write() {
    // Not peers: only the layouts reach the ship.
    let (hub, ship) = tokio::join!(node(&["--registry-push"]), node(&["--registry"]));
    let Some(mut bash) = shell(&hub, &ship).await else { return };
    run_lines(&mut bash, PUSH_APP);
    run_lines(
        &mut bash,
        r#"peat-node image put app crane:1 && is_app crane:1
           crane pull $HUB/app:amd64 crane.tar && peat-node image put crane.tar crane:tar
           cmp <(crane export $SHIP/crane:tar -) <(crane export $HUB/app:amd64 -)
           oras cp --recursive --from-plain-http $HUB/app:1 --to-oci-layout oras:1 && peat-node image put oras oras:1
           is_app oras:1 && has_sbom oras:1 && verify --trusted-root root.json $SHIP/oras:1
           oras push --oci-layout files:1 layer.tar && tar -cC files . | peat-node image put - files:1
           test $(crane digest $SHIP/files:1) = $(oras resolve --oci-layout files:1)
           oras pull --plain-http -o pulled $SHIP/files:1 && cmp layer.tar pulled/layer.tar
           cosign save --dir cosign $HUB/app:amd64 && peat-node image put cosign cosign:1
           verify --new-bundle-format=false $SHIP/cosign:1
           peat-node image put web-*.tgz && has_chart web"#,
    );
    for tag in ["amd64", "arm64"] {
        bash.run(&format!("skopeo copy --src-tls-verify=false docker://$HUB/app:{tag} oci:skopeo:{tag}"));
    }
    assert!(bash.try_run("peat-node image put skopeo skopeo:1").unwrap_err().contains("amd64, arm64"));
    for tag in ["amd64", "arm64"] {
        bash.run(&format!("peat-node image put skopeo skopeo:{tag} && crane validate --remote $SHIP/skopeo:{tag}"));
        bash.run(&format!("test $(crane digest $SHIP/skopeo:{tag}) = $(crane digest $HUB/app:{tag})"));
    }
}

#[tokio::test]
async fn tags_and_catalog_come_in_pages_and_a_delete_reaches_a_site() {
    let hub = node(&["--registry-push"]).await;
    let ship = node(&["--registry", "--peer", &hub.address()]).await;
    let Some(_) = or_skip(apt::tool("curl").await) else { return };
    let Some(mut bash) = shell(&hub, &ship).await else { return };
    bash.run("echo text > file && oras push --plain-http $HUB/app:c,a,b file && crane copy $HUB/app:a $HUB/team/app:1");
    wait_for_sync(&mut bash).await;
    for (path, first, second) in
        [("app/tags/list?n=2", r#"["a","b"]"#, r#"["c"]"#), ("_catalog?n=1", r#"["app"]"#, r#"["team/app"]"#)]
    {
        let page = bash.run(&format!("curl -sSfi $SHIP/v2/{path}"));
        let link = page.split(['<', '>']).nth(1).unwrap();
        let last = bash.run(&format!("curl -sSfi $SHIP'{link}'"));
        assert!(page.contains(first) && last.contains(second) && !last.contains("link:"), "{page}\n{last}");
    }
    assert_eq!(bash.run("oras repo tags --plain-http --last a $SHIP/app"), "b\nc\n");

    bash.run("crane delete $HUB/app:b");
    wait_for_sync(&mut bash).await;
    assert_eq!(bash.run("crane ls $SHIP/app"), "a\nc\n");
    bash.run("skopeo delete --tls-verify=false docker://$HUB/app:a");
    wait_for_sync(&mut bash).await;
    assert_eq!(bash.run("crane catalog $SHIP"), "team/app\n");
    bash.run("oras pull --plain-http -o copy $SHIP/team/app:1 && cmp file copy/file");
}

#[tokio::test]
#[ignore = "long"]
async fn conformance_suite_passes_in_all_groups() {
    let Some(tools) = installed(&CONFORMANCE).await else { return };
    let hub = node(&["--registry-push"]).await;
    let mut suite = Command::new(tools.join("bin/conformance"));
    suite.env_clear().current_dir(hub.dir()).env("OCI_REGISTRY", hub.api_address().to_string());
    suite.envs([("OCI_TLS", "disabled"), ("OCI_DATA_SHA512", "false")]);
    // These are off by default.
    let options = ["BLOBS_UPLOAD_CANCEL", "BLOBS_DIGEST_HEADER", "MANIFESTS_DIGEST_HEADER"];
    let report = run(suite.envs(options.map(|name| (format!("OCI_API_{name}"), "true"))));
    // The suite also succeeds if the registry does not support a request.
    let groups = report.split_once("API conformance:").unwrap().1.lines().filter(|line| line.starts_with("  "));
    // Tag parameters are newer than 1.1, and a registry may refuse a manifest without its blobs.
    let optional = ["sha512", "tag params", "Tag Param", "Sparse Manifests"];
    let is_optional = |line: &str| line.ends_with(" Disabled") && optional.iter().any(|name| line.contains(name));
    let mut others: Vec<_> = groups.filter(|line| !line.ends_with(" Pass") && !is_optional(line)).collect();
    others.extend(report.lines().filter(|line| line.ends_with(": Skip")));
    assert!(others.is_empty(), "{others:#?}");
}
