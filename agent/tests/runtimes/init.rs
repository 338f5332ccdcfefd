//! From `peat-node init` and `peat-agent init` to a container.

use peat_test_kit::agent::SERVE;
use peat_test_kit::daemons::{BUSYBOX, Docker};
use peat_test_kit::shell::Shell;
use peat_test_kit::{program, wait_for};
use std::process::Stdio;
use tokio::process::Command;

#[tokio::test(flavor = "multi_thread")]
async fn machine_runs_signed_and_sealed_orders_and_no_others() {
    let Some(docker) = Docker::own().await else { return };
    let home = tempfile::tempdir().unwrap();
    let mut bash = std::process::Command::new("bash");
    let mut bash = Shell::start(bash.env_clear().env("PATH", &docker.path).env("HOME", home.path()).current_dir(&home));
    bash.run(&format!("PATH={}:$PATH && set -o pipefail", program("peat-node").with_file_name("").display()));
    assert!(bash.try_run("peat-agent init --dir .config/peat-agent").unwrap_err().contains("peat-node init"));
    bash.run("peat-node init --dir .config/peat-node && peat-agent init --dir .config/peat-agent");
    assert!(bash.try_run("peat-agent init --dir .config/peat-node").unwrap_err().contains("of another program"));
    // The orders below need the issuer that this file has.
    bash.run("(cd .config/peat-agent && iconv -t UTF-16 issuers > saved && mv saved issuers)");
    bash.run("peat-agent init --dir .config/peat-agent");
    let add = |folder: &str| {
        format!(
            "mkdir {folder} && peat-agent init --dir .config/peat-agent --issuer \"$(peat-agent issuer-key {folder}/hq.key)\""
        )
    };
    assert!(!bash.run(&add("one")).contains("has replaced") && bash.run(&add("two")).contains("has replaced"));
    bash.run("peat-node init --dir ship && peat-agent issuer-key hq.key > issuer");
    let join = "peat-agent init --dir agent --node-config ship/config.yaml --issuer \"$(cat issuer)\"";
    let advice = bash.run(join).split_once("To spare its link: ").unwrap().1.trim().to_owned();
    bash.run(&format!("{advice} --dir ship && grep \"^hold: '.:$(hostname),.:all'\" ship/config.yaml"));
    assert!(!bash.run(join).contains("--hold"));
    let start = |name: &str, flags: &[&str]| {
        let mut command = Command::new(program(name));
        command.arg("--config").arg(home.path().join(format!(".config/{name}/config.yaml"))).args(flags);
        command.stderr(Stdio::null()).kill_on_drop(true).spawn().unwrap()
    };
    let _node = start("peat-node", &["--discovery-mode=none"]);
    let runtimes = ["--compose-enabled=false", "--vm-enabled=false", "--metrics-port=0", "--trial-time=1s"];
    let _agent = start("peat-agent", &[&runtimes[..], &["--docker-host", &docker.host()]].concat());
    wait_for("the agent", async || bash.try_run("peat-agent fleet | grep ready")).await;

    let container =
        serde_json::json!({"image": BUSYBOX, "command": ["sh", "-c", SERVE], "env": {"PASSWORD": "hunter2"}});
    std::fs::write(home.path().join("web.yaml"), format!("{{id: web, container: {container}}}")).unwrap();
    assert!(bash.run("peat-agent order -f web.yaml --to '*' --wait").contains("COMPLETED"));
    assert!(bash.run("peat-agent ps").contains("running"));
    assert!(!bash.run("peat-node export").contains("hunter2"));

    assert!(bash.run("peat-agent deploy -f web.yaml --to '*' --soak 1s --wait").contains("complete: 1 healthy"));
    assert!(!bash.run("peat-node export").contains("hunter2"));
    for (action, expires) in [("restart", true), ("start", false)] {
        let order = bash.run(&format!("peat-agent order {action} web --to '*' -o json"));
        assert_eq!(order.contains(r#""expires_at":0"#), !expires, "{order}");
    }

    let unsigned =
        bash.try_run("peat-agent order stop web --to '*' --wait --node unix://$HOME/.config/peat-node/api.sock");
    assert!(unsigned.unwrap_err().contains("issuer: missing"));
    bash.run(&format!("sed -i 's| .*| {}=|' .config/peat-agent/agents.keys", "A".repeat(43)));
    assert!(bash.try_run("peat-agent order -f web.yaml --to '*'").unwrap_err().contains("reports another key"));
    bash.run("peat-agent delete web --wait");
}
