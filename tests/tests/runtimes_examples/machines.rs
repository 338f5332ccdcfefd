//! The guides for machines, on a Debian with systemd and the packages of this build.

use crate::guide::{Guide, follow, save};
use peat_cluster::packages::NFPM;
use peat_cluster::{apt, debian, or_skip};
use peat_test_kit::daemons::{BUSYBOX, Docker};
use peat_test_kit::pki::Authority;
use peat_test_kit::shell::{Shell, Step};
use peat_test_kit::{machine, program, wait_for};
use std::fs::File;
use std::os::unix::fs::FileExt as _;

/// The images that the guides name, each with what its example needs. No registry can be reached.
const IMAGES: [(&str, &str); 4] = [
    ("nginx:1.29", "echo '<title>Welcome to nginx!</title>' > /index.html && echo exec httpd -f -h / > /start"),
    ("redis:7", "echo true > /bin/redis-cli && chmod +x /bin/redis-cli && echo exec sleep 9999 > /start"),
    ("postgres:17", "echo exec sleep 9999 > /start"),
    ("logger:1.4", "echo exec sleep 9999 > /start"),
];

/// The machine `aurora`, and a user beside it. They share a network, a Docker, and root's directory `~/root`.
struct Site {
    user: Shell,
    root: Shell,
    _docker: Docker,
}

impl Site {
    async fn start() -> Option<Self> {
        let debian = or_skip(debian::machine().await)?;
        let nfpm = or_skip(NFPM.ensure().await)?.join("nfpm");
        or_skip(apt::tool("curl").await.and(apt::tool("systemd-nspawn").await))?;
        let docker = Docker::own().await?;
        let shell = || {
            let mut bash = docker.sandbox.command("bash");
            bash.env("HOME", docker.sandbox.folder()).env("PATH", &docker.path).env("DOCKER_HOST", docker.host());
            Shell::start(&mut bash)
        };
        let mut user = shell();
        user.run(&format!("cd && PATH={}:$PATH", program("peat-node").with_file_name("").display()));
        machine::package(&mut user, &nfpm, "root");
        // No version of another project's package of this name may count as an upgrade.
        user.run("dpkg --compare-versions $(dpkg-deb --field root/peat-node_*.deb Version) gt 999");
        user.run("cd root");
        let mut root = shell();
        let flags = "--bind ~/root:/root --bind ~/docker.sock:/run/docker.sock";
        machine::boot(&mut root, &debian, flags).await;
        root.run("hostname aurora && dpkg -i peat-node_*.deb");
        Some(Self { user, root, _docker: docker })
    }

    fn make_images(&mut self) {
        for (image, script) in IMAGES {
            self.user.run(&format!("docker run --network none --name draft {BUSYBOX} sh -c \"{script}\""));
            self.user
                .run(&format!(r#"docker commit --change 'CMD ["sh", "/start"]' draft {image} && docker rm draft"#));
        }
    }

    /// Runs the first code block of `guide` that contains `text`. The machine has no curl.
    async fn follow(&mut self, guide: &Guide, text: &str) {
        for mut step in guide.steps(text) {
            if step.command == "peat-node status" {
                // The service may still be starting.
                step.output.push("…".to_owned());
            }
            let shell = if step.command.starts_with("curl") { &mut self.user } else { &mut self.root };
            follow(shell, &step).await;
        }
    }

    /// Starts a node of the user, with the machine's key. Returns its address.
    fn start_harbour(&mut self) -> String {
        self.root.run("cp /etc/peat-node/key key");
        let id = self.user.run("peat-node id --data-dir harbour 2> /dev/null");
        self.user.run("peat-node --data-dir harbour --shared-key-file key --iroh-udp-port 4000 &> harbour.log &");
        format!("{}@127.0.0.1:4000", id.trim())
    }

    /// Flips a bit where `text` first occurs in one of these files of the machine's node.
    fn damage(&mut self, files: &str, text: &str) {
        let found = self.user.run(&format!("grep -rabHoF -m1 '{text}' ~/machine/var/lib/private/peat-node/{files}"));
        let mut fields = found.split(':');
        let file = File::options().write(true).open(fields.next().unwrap()).unwrap();
        file.write_all_at(&[text.as_bytes()[0] ^ 1], fields.next().unwrap().parse().unwrap()).unwrap();
    }

    async fn wait_for_output(&mut self, command: &str, text: &str) {
        let step = Step { command: command.to_owned(), output: vec![text.to_owned()], is_root: true };
        follow(&mut self.root, &step).await;
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let journal =
                self.root.try_run("journalctl --no-pager --lines 40 --unit 'peat-*'; tail --lines 20 ./*.log");
            eprintln!("{}", journal.unwrap_or_else(|printed| printed));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn guides_for_a_node_work_on_a_machine() {
    let Some(mut site) = Site::start().await else { return };
    let configuration = Guide::read("operate/configuration");
    for block in ["peat-node init", "log-level"] {
        site.follow(&configuration, block).await;
    }
    site.wait_for_output("peat-node doc put logs one '{}'", "stored logs/one").await;
    site.follow(&Guide::read("operate/memory"), "grep memory").await;
    let storage = Guide::read("operate/storage");
    site.follow(&storage, "grep disk").await;

    let peer = site.start_harbour();
    site.follow(&Guide::read("operate/discovery").with("ID@harbour.example:11204", &peer), "peer: [").await;
    site.follow(&Guide::read("operate/guarantees"), "peat-node drain").await;
    assert_eq!(site.user.run("peat-node doc get logs one"), "{}\n");

    let mut steps = Guide::read("operate/thin-links").steps("metered: true");
    // The guide shows the figures of a radio link.
    steps.last_mut().unwrap().output = vec![format!("{}… 127.0.0.1:4000  round trip … spent", &peer[..8])];
    for step in &steps {
        follow(&mut site.root, step).await;
    }
    let paths = Guide::read("operate/paths");
    site.root.run("sed -i '/^metered: /d' /etc/peat-node/config.yaml");
    save(&mut site.root, "paths.yaml", paths.block("billing-day"));
    site.root.run("cat paths.yaml >> /etc/peat-node/config.yaml && systemctl restart peat-node");
    site.wait_for_output("peat-node status", "500 MB").await;
    site.follow(&paths, "radio-silence on").await;
    site.user.run("kill %1");

    let backup = Guide::read("operate/backup");
    site.root.run(&backup.steps("> backup.key")[0].command);
    site.follow(&backup, "peat-node backup").await;
    let id = site.root.run("peat-node id");
    site.root.run("systemctl disable --now peat-node && find /var/lib/peat-node/ -mindepth 1 -delete");
    site.follow(&backup, "peat-node restore").await;
    site.wait_for_output("peat-node doc get logs one", "{}").await;
    assert_eq!(site.root.run("peat-node id"), id);

    site.follow(&storage, "reset identity").await;
    // The service must be able to read a key that root has created.
    let new_id = site.root.run("peat-node id 2> /dev/null");
    site.root.run("systemctl start peat-node");
    site.wait_for_output("peat-node status", new_id.trim()).await;
    assert_ne!(new_id, id);
}

#[tokio::test(flavor = "multi_thread")]
async fn guide_to_disks_salvages_a_lost_document_and_drains_a_read_only_disk() {
    let Some(mut site) = Site::start().await else { return };
    let guide = Guide::read("operate/storage");
    site.root.run("peat-node init");
    site.wait_for_output(r#"peat-node doc put logs 1207 '{"entry":"earlier"}'"#, "stored").await;
    site.root.run(r#"peat-node doc put logs 1207 '{"entry":"latest"}'"#);
    site.root.run("{ echo pixels; head -c 600000 /dev/urandom; } | peat-node file put - photos/bow.jpg");
    // After a kill, the documents are still in the journal, which is not compressed.
    site.root.run("systemctl kill --signal KILL peat-node && systemctl stop peat-node");
    site.damage("store/*.jnl", r#"{"entry":"latest"}"#);
    site.damage("files", "pixels");
    site.root.run("systemctl start peat-node");
    site.wait_for_output("peat-node status", "is lost").await;
    // The background scrub would take a minute to find it.
    site.root.try_run("peat-node file get photos/bow.jpg copy --wait 1").unwrap_err();
    site.follow(&guide, "grep damage").await;
    let [stop, salvage, start, import] = &guide.steps("peat-node salvage")[..] else { unreachable!() };
    site.root.follow(stop).await;
    // It prints the readable documents, but exits with 1 because of the damage.
    let report = site.root.try_run(&salvage.command).unwrap_err();
    assert!(report.contains("could not be read completely"), "{report}");
    site.root.follow(start).await;
    site.wait_for_output(&import.command, "imported").await;
    assert_eq!(site.root.run("peat-node doc get logs 1207"), "{\"entry\":\"earlier\"}\n");
    site.root.run("peat-node file delete photos/bow.jpg && peat-node reset quarantine");
    site.root.run("! peat-node status | grep damage");

    let peer = site.start_harbour();
    site.root.run(&format!("systemctl stop peat-node && echo 'peer: [{peer}]' >> /etc/peat-node/config.yaml"));
    site.root.run("mount --bind -o ro /var/lib/private/peat-node{,} && systemctl start peat-node");
    site.follow(&guide, "grep readOnly").await;
    assert_eq!(site.user.run("peat-node doc get logs 1207"), "{\"entry\":\"earlier\"}\n");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn service_finds_a_peer_by_mdns_and_reads_the_files_of_the_guides() {
    let Some(mut site) = Site::start().await else { return };
    // mDNS needs an interface other than loopback.
    site.user.run("ip link add lan type veth peer name switch && ip address add 10.0.0.1/24 dev lan");
    site.user.run("ip link set switch up && ip link set lan up");
    // A node of the user stands in for the first machine.
    site.user.run("peat-node init --dir first && cp first/key key");
    site.user.run("peat-node --config first/config.yaml --discovery-mode mdns --iroh-udp-port 4000 &> first.log &");
    wait_for("the first node", async || site.user.try_run("test -e first/data/endpoint.key")).await;
    let id = site.user.run("peat-node id --data-dir first/data");
    let mut steps = Guide::read("operate/discovery").steps("--shared-key-file key");
    steps.last_mut().unwrap().output.push(id[..8].to_owned());
    for step in &steps {
        follow(&mut site.root, step).await;
    }

    // Nothing listens at either address, so the status names the proxy that the node has tried.
    let proxy = Guide::read("operate/proxy").with("proxy.example", "127.0.0.1");
    save(&mut site.root, "/etc/default/peat-node", proxy.block("HTTPS_PROXY"));
    save(&mut site.root, "/etc/peat-node/proxy-ca.pem", &Authority::new("proxy").pem());
    site.root.run("echo 'relay: https://10.0.0.1' >> /etc/peat-node/config.yaml && systemctl restart peat-node");
    site.wait_for_output("peat-node status", "proxy …127.0.0.1:3128").await;

    let unit = "/etc/systemd/system/peat-node.service.d";
    site.root
        .run(&format!("mkdir -p {unit} && (umask 77 && head -c 24 /dev/urandom | base64 > /etc/peat-node/tokens)"));
    save(
        &mut site.root,
        &format!("{unit}/override.conf"),
        Guide::read("operate/configuration").block("LoadCredential"),
    );
    let settings = "api-auth: all\napi-token-file: /run/credentials/peat-node.service/tokens";
    site.root.run(&format!("echo '{settings}' >> /etc/peat-node/config.yaml"));
    site.root.run("systemctl daemon-reload && systemctl restart peat-node");
    site.wait_for_output("peat-node doc put logs one '{}' --api-token-file /etc/peat-node/tokens", "stored").await;
    site.root.run("head -c 24 /dev/urandom | base64 > other");
    let refusal = site.root.try_run("peat-node doc get logs one --api-token-file other").unwrap_err();
    assert!(refusal.contains("token"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn agent_without_a_mesh_answers_a_workstation() {
    let Some(mut site) = Site::start().await else { return };
    site.make_images();
    let guide = Guide::read("workloads/peat-agent").with("edge-7", "localhost");
    site.root.run("dpkg -i peat-agent_*.deb");
    site.follow(&guide, "peat-agent certs").await;
    site.root.run("cp /etc/peat-agent/certs/{ca.crt,operator.crt,operator.key} .");
    let mut steps = guide.steps("PEAT_AGENT_API=");
    let list = steps.pop().unwrap();
    for step in &steps {
        follow(&mut site.user, step).await;
    }
    wait_for("the agent", async || site.user.try_run(&list.command)).await;
    save(&mut site.user, "web.yaml", guide.block("id: web"));
    site.user.run("peat-agent apply -f web.yaml");
    follow(&mut site.user, &Step { output: vec!["web  ".to_owned()], ..list }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn guides_for_the_agent_run_their_workloads() {
    let Some(mut site) = Site::start().await else { return };
    site.make_images();
    site.root.run("peat-node init");
    let guide = Guide::read("workloads/peat-agent");
    site.follow(&guide, "dpkg -i").await;
    save(&mut site.root, "web.yaml", guide.block("id: web"));
    site.follow(&guide, "apply -f web.yaml").await;
    site.follow(&Guide::read("workloads/monitoring"), "/metrics").await;

    let manifests = Guide::read("workloads/manifests");
    save(&mut site.root, "db.yaml", manifests.block("id: db"));
    site.follow(&manifests, "apply -f db.yaml").await;
    site.root.run("peat-agent delete db");
    wait_for("the removal", async || site.user.try_run("! docker container inspect db")).await;

    let takeover = Guide::read("workloads/takeover");
    let convert = takeover.steps("take_over").remove(0).command;
    let docker_run = convert.split_once(" -- ").unwrap().1.split_once(" > ").unwrap().0;
    site.user.run(&format!("{docker_run} && docker exec db sh -c 'echo kept > /var/lib/postgresql/data/row'"));
    site.follow(&takeover, "take_over").await;
    site.wait_for_output("peat-agent ps | grep db", "running").await;
    assert_eq!(site.user.run("docker exec db cat /var/lib/postgresql/data/row"), "kept\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn guides_for_a_fleet_deploy_to_a_machine() {
    let Some(mut site) = Site::start().await else { return };
    site.make_images();
    let headquarters = &mut site.user;
    headquarters.run("peat-node init --dir hq/node && peat-agent init --dir hq/agent --node-config hq/node/config.yaml --name harbour");
    let id = headquarters.run("peat-node id --data-dir hq/node/data 2> /dev/null");
    headquarters.run("cp hq/node/key key && export PEAT_AGENT_CONFIG=$PWD/hq/agent/config.yaml");
    headquarters.run("peat-node --config hq/node/config.yaml --iroh-udp-port 4000 &> node.log &");
    headquarters.run(
        "peat-agent --metrics-port 0 --docker-enabled=false --compose-enabled=false --vm-enabled=false &> agent.log &",
    );
    let issuers = headquarters.run("cat hq/agent/issuers");

    // The guide's fleet has three machines, and a reader waits for the default soak time.
    let mut fleet = Guide::read("workloads/fleet").with("harbour.example:11204", "127.0.0.1:4000");
    fleet = fleet.with("--to kind=ship --wait", "--to kind=ship --wait --soak 1s");
    fleet = fleet
        .with("web 795e22999718: rolling in wave 1 of 3: 1 soaking, 2 waiting", "…")
        .with("1 away, 2 healthy", "1 healthy");
    let shown_issuers = fleet.block("--issuer").to_owned();
    for (shown, real) in shown_issuers.split('\'').skip(1).step_by(2).zip(issuers.lines()) {
        fleet = fleet.with(shown, real);
    }
    site.root.run(&format!("HARBOUR={} && dpkg -i peat-agent_*.deb", id.trim()));
    site.follow(&fleet, "--issuer").await;

    let headquarters = &mut site.user;
    wait_for("the ship", async || headquarters.try_run("peat-agent fleet kind=ship | grep aurora")).await;
    save(headquarters, "web.yaml", Guide::read("workloads/peat-agent").block("id: web"));
    fleet.follow(headquarters, "--soak 1s").await;
    let machines = Guide::read("workloads/machines");
    headquarters.run("echo secret > token.txt");
    machines.follow(headquarters, "machine set").await;
    fleet.follow(headquarters, "order inspect").await;
    save(headquarters, "logger.yaml", machines.block("id: logger"));
    headquarters.run("peat-agent deploy -f logger.yaml --to aurora --dry-run");
    for block in ["--waves", "--recorded-only"] {
        fleet.follow(headquarters, block).await;
    }
    let table = Step {
        command: "peat-agent fleet".to_owned(),
        output: vec!["aurora  … web  running".to_owned()],
        is_root: false,
    };
    follow(headquarters, &table).await;

    // The machine now plays a copy of its own disk.
    let started = "docker inspect --format '{{.State.Running}} {{.State.StartedAt}}' web";
    let before = site.user.run(started);
    site.follow(&Guide::read("operate/storage"), "reset identity").await;
    site.root.run("sed -i s/aurora/boreas/ /etc/peat-node/config.yaml && systemctl start peat-node");
    site.follow(&machines, "--name boreas").await;
    follow(&mut site.user, &Step { output: vec!["boreas  … web  running".to_owned()], ..table }).await;
    assert_eq!(site.user.run(started), before);
}
