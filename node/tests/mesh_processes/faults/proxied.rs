//! A node whose only way out is a real Squid, with a password and with inspection of TLS.

use super::pair::{put_each, report, wait_until_equal};
use super::relayed::{HOST, Relay, URL, run, wait_for_route};
use peat_cluster::packages::RELAY;
use peat_cluster::{apt, or_skip};
use peat_test_kit::node::network::Network;
use peat_test_kit::node::{KEY, Node, wait_until, within};
use peat_test_kit::pki::{Authority, Pair};
use peat_test_kit::shell;
use std::fs;
use std::path::Path;
use tokio::process::{Child, Command};

/// It tunnels what arrives at the first port, and inspects what arrives at the second.
const SQUID: &str = "
http_port 10.91.0.1:3128
http_port 10.91.0.1:3129 ssl-bump generate-host-certificates=off tls-cert=FOLDER/proxy.pem
ssl_bump bump all
sslproxy_cert_error allow all
http_upgrade_request_protocols websocket allow all
auth_param basic program /bin/sh FOLDER/passwords.sh
acl known proxy_auth REQUIRED
http_access allow known
http_access deny all
visible_hostname proxy
dns_nameservers 127.0.0.1
pid_filename none
access_log none
cache_log /dev/null
cache deny all
pinger_enable off
";

const PASSWORDS: &str = r#"while read -r line; do [ "$line" = 'mate s3cr!t' ] && echo OK || echo ERR; done"#;

/// Writes the authority of the proxy into `folder`, as `inspection.pem`.
async fn start_squid(program: &Path, network: &Network, folder: &Path) -> Child {
    let authority = Authority::new("proxy");
    let Pair { chain, key } = authority.pair(rcgen::CertificateParams::new([HOST.to_owned()]).unwrap());
    fs::write(folder.join("inspection.pem"), authority.pem()).unwrap();
    fs::write(folder.join("proxy.pem"), chain + &key).unwrap();
    fs::write(folder.join("passwords.sh"), PASSWORDS).unwrap();
    fs::write(folder.join("squid.conf"), SQUID.replace("FOLDER", folder.to_str().unwrap())).unwrap();
    // As root, it would change to a user that the namespace lacks. When it is killed, it leaves its shared memory.
    let script = r#"mount -t tmpfs none /dev/shm && exec unshare --map-user=1 --map-group=1 "$0" -N -d1 -f "$1""#;
    let mut squid = Command::from(within(network.pid()));
    squid.args(["unshare", "--mount", "sh", "-c", script]).arg(program).arg(folder.join("squid.conf"));
    let log = folder.join("squid.log");
    let mut squid = squid.stderr(fs::File::create(&log).unwrap()).kill_on_drop(true).spawn().unwrap();
    let listens = async || {
        let log = fs::read_to_string(&log).unwrap();
        assert!(!log.contains("FATAL"), "{log}");
        log.matches("Accepting").count() == 2
    };
    wait_until("the proxy", listens).await;
    assert!(squid.try_wait().unwrap().is_none());
    squid
}

#[tokio::test(flavor = "multi_thread")]
async fn node_behind_a_proxy_syncs_through_the_relay_or_says_why_not() {
    let Some(relay_program) = or_skip(RELAY.ensure().await) else { return };
    // Only a build with OpenSSL has this helper, and can inspect TLS.
    let Some(_) = or_skip(apt::tool("/usr/lib/squid/security_file_certgen").await) else { return };
    let squid = apt::tool("squid").await.unwrap();
    let outside = Network::new();
    // It has no route to the relay or to the hub.
    let inside = outside.sibling();
    outside.run(&format!(
        "ip link add lan type veth peer name lan netns {}
         ip address add 10.91.0.1/24 dev lan && ip link set lan up",
        inside.pid()
    ));
    inside.run("ip address add 10.91.0.2/24 dev lan && ip link set lan up");
    let mut relay = Relay::prepare(&outside);
    relay.start(&relay_program, &outside);
    let _squid = start_squid(&squid, &outside, relay.folder.path()).await;
    let inspection = relay.folder.path().join("inspection.pem");

    let prepare = |network: &Network, flags: &[&str]| {
        let mut node = Node::prepare(&[&["--shared-key", KEY, "--log-level", "info,peat=trace"], flags].concat());
        node.in_network_of(network.pid());
        node.add_flags(&relay.flags().each_ref().map(String::as_str));
        node
    };
    let mut hub = prepare(&outside, &["--mesh-listen", HOST]);
    hub.start(&[]).await;
    put_each(&hub, "notes", (0..50).map(|n| (n.to_string(), report(n)))).await;
    let peer = format!("{}@{URL}", hub.id);
    let (tunnel, inspected) = ("http://mate:s3cr%21t@10.91.0.1:3128", "http://mate:s3cr%21t@10.91.0.1:3129");
    for (proxy, flags, problem) in [
        (tunnel, &["--unmetered=lan"][..], None),
        (inspected, &["--proxy-ca", inspection.to_str().unwrap()], None),
        (inspected, &[], Some("--proxy-ca")),
        ("http://10.91.0.1:3128", &[], Some("it needs credentials")),
        ("http://mate:s3cr#t@10.91.0.1:3128", &[], Some("HTTPS_PROXY is not used")),
        ("http://mate:s3cr3t@10.91.0.1:3128", &[], Some("it refuses the name or the password")),
    ] {
        let mut site = prepare(&inside, flags);
        site.with_variable("HTTPS_PROXY", proxy);
        site.start(&["--peer", &peer]).await;
        if let Some(problem) = problem {
            wait_until(problem, async || run(&site, &["status"]).contains(problem)).await;
        } else {
            wait_for_route(&site, URL).await;
            let is_metered = site.mesh().await.peers.iter().any(|peer| peer.connection.metered);
            assert_eq!(is_metered, flags == ["--unmetered=lan"], "the path behind the proxy is not known to be free");
            site.put("notes", &site.id.to_string(), "{}").await;
            assert!(wait_until_equal(&site, &hub, "notes").await.len() > 50);
        }
        // The second one is the name in Base64, as the header has it.
        let shown = site.log() + &run(&site, &["status"]);
        assert!(!shown.contains("s3cr") && !shown.contains("bWF0ZTp"), "{shown}");
    }

    let page = shell::read("docs/operate/proxy.md")
        .replace("http://proxy.example:3128", inspected)
        .replace("/etc/peat-node/proxy-ca.pem", inspection.to_str().unwrap());
    let mut site = prepare(&inside, &[]);
    for (name, value) in shell::block(&page, "## On a machine", "sh").lines().filter_map(|line| line.split_once('=')) {
        site.with_variable(name, value);
    }
    site.start(&["--peer", &peer]).await;
    wait_for_route(&site, URL).await;
    assert!(wait_until_equal(&site, &hub, "notes").await.len() > 50);
}
