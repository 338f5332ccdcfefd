//! Authentication of the commands of `peat-node`, and checks of access files at the start.

use super::{ONE, flag, start};
use crate::support::{
    peat_node,
    pki::{Authority, Files, Pair},
};
use peat_test_kit::node::wait_until;
use std::process::{Child, Output};
use std::time::Duration;

/// A process that is killed at the end of the test.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn api_auth_all_includes_loopback_and_unix_socket() {
    let files = Files::new();
    let (tokens, socket) = (files.write("tokens", ONE), files.path("peat.sock"));
    let listen = format!("unix://{socket}");
    let args =
        ["--data-dir", &files.path("data"), "--listen", &listen, "--api-auth", "all", "--api-token-file", &tokens];
    let log = std::fs::File::create(files.path("log")).unwrap();
    let _node = Process(peat_node(&args).stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap());
    let status =
        |more: &[&str]| peat_node(&["status", "--api", &listen, "--timeout", "5"]).args(more).output().unwrap();
    wait_until("the node to answer a token", async || status(&["--api-token-file", &tokens]).status.success()).await;
    let refused = status(&[]);
    assert_eq!(refused.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&refused.stderr).contains("unauthenticated"), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_authenticate_by_flags_or_variables() {
    let (files, ours, theirs) = (Files::new(), Authority::new("ours"), Authority::new("theirs"));
    let ca = files.write("ca.crt", &ours.pem());
    let tokens = files.write("tokens", &format!("# tokens\n{ONE}\n"));
    let api =
        start(&[files.server(&ours), flag("--api-tls-client-ca", &ca), flag("--api-token-file", &tokens)].concat())
            .await;
    let Pair { chain, key } = ours.client(Some(Duration::from_secs(3600)));
    let (chain, key) = (files.write("me.crt", &chain), files.write("me.key", &key));
    let other = files.write("other.crt", &theirs.pem());
    let url = format!("https://localhost:{}", api.tcp.port());
    let by_ip = format!("https://{}", api.tcp);
    // Not a loopback address, but the same server.
    let plain_text = format!("http://0.0.0.0:{}", api.tcp.port());
    let run = |args: &[&str]| peat_node(&[&["doc", "put", "f", "a", "{}", "--timeout", "20"], args].concat()).output();
    let run = |args: &[&str]| run(args).unwrap();
    let outcome = |output: &Output| (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned());
    for credentials in [
        &["--api", &url, "--api-ca", &ca, "--api-token-file", &tokens][..],
        &["--api", &url, "--api-ca", &ca, "--api-cert", &chain, "--api-key", &key],
        &["--api", &by_ip, "--api-ca", &ca, "--api-token-file", &tokens],
    ] {
        assert_eq!(outcome(&run(credentials)), (Some(0), String::new()), "{credentials:?}");
    }
    for (args, code, reason) in [
        (&["--api", &url, "--api-ca", &ca][..], 1, "unauthenticated"),
        (&["--api", &url, "--api-ca", &other, "--api-token-file", &tokens], 69, "certificate"),
        (&["--api", &url.replace("https", "http")], 69, "write https://"),
        (&["--api", &url], 64, "--api-ca"),
        (&["--api", &url, "--api-ca", "/no/such"], 64, "--api-ca"),
        (&["--api", &url, "--api-ca", &ca, "--api-cert", &chain], 64, "--api-key"),
        (&["--api", &url, "--api-ca", &ca, "--api-cert", &chain, "--api-key", &tokens], 64, "--api-key"),
        (&["--api", &url, "--api-ca", &ca, "--api-token-file", &ca], 64, "--api-token-file"),
        (&["--api", &plain_text, "--api-token-file", &tokens], 64, "--api-token-file"),
    ] {
        let (got, text) = outcome(&run(args));
        assert_eq!(got, Some(code), "{args:?}: {text}");
        assert!(text.contains(reason) && text.lines().count() == 1 && !text.contains(ONE), "{args:?}: {text}");
    }
    let mut by_variables = peat_node(&["doc", "list", "f"]);
    by_variables.env("PEAT_NODE_API", &url).env("PEAT_NODE_API_CA", &ca).env("PEAT_NODE_API_TOKEN_FILE", &tokens);
    let output = by_variables.output().unwrap();
    assert_eq!(output.stdout, b"a\n", "{}", String::from_utf8_lossy(&output.stderr));
    let mut by_variables = peat_node(&["doc", "list", "f"]);
    by_variables.env("PEAT_NODE_API", &url).env("PEAT_NODE_API_CA", &ca);
    by_variables.env("PEAT_NODE_API_CERT", &chain).env("PEAT_NODE_API_KEY", &key);
    assert_eq!(by_variables.output().unwrap().stdout, b"a\n");
}

#[test]
fn invalid_access_files_exit_with_64_and_one_line() {
    let (files, ours) = (Files::new(), Authority::new("ours"));
    let [Pair { chain, key }, Pair { key: other, .. }] = [ours.server(), ours.server()];
    let leaf = files.write("leaf.crt", &chain);
    let (chain, key, other) =
        (files.write("tls.crt", &chain), files.write("tls.key", &key), files.write("o.key", &other));
    let (tokens, short) = (files.write("tokens", ONE), files.write("short", "secret\n"));
    let beyond = "tcp://0.0.0.0:0";
    let tls = ["--api-tls-cert", &chain, "--api-tls-key", &key];
    let data = files.path("data");
    for (args, start) in [
        (&["--api-tls-cert", &chain][..], "--api-tls-key: "),
        (&["--api-tls-cert", "/no/such", "--api-tls-key", &key], "--api-tls-cert: read /no/such: "),
        (&["--api-tls-cert", &chain, "--api-tls-key", &other], "--api-tls-key: "),
        (&["--api-tls-cert", &key, "--api-tls-key", &key], "--api-tls-cert: "),
        (&[&tls[..], &["--api-tls-client-ca", &leaf]].concat(), "--api-tls-client-ca: "),
        (&["--api-tls-client-ca", &leaf], "--api-tls-client-ca: "),
        (&["--api-token-file", &short], "--api-token-file: "),
        (&["--api-token-file", "/no/such"], "--api-token-file: "),
        (&["--api-auth", "required", "--listen", beyond], "--api-auth: "),
        (&[&tls[..], &["--api-auth", "required", "--listen", beyond]].concat(), "--api-auth: "),
        (&["--api-auth", "required", "--listen", beyond, "--api-token-file", &tokens], "--api-auth: "),
        (&["--api-auth", "all"], "--api-auth: "),
        (&["--api-auth", "some"], "--api-auth: "),
    ] {
        let output = peat_node(args).env("PEAT_NODE_DATA_DIR", &data).output().unwrap();
        let text = String::from_utf8(output.stderr).unwrap();
        assert_eq!((output.status.code(), text.lines().count()), (Some(64), 1), "{args:?}: {text}");
        assert!(text.starts_with(&format!("peat-node: {start}")) && !text.contains("secret"), "{args:?}: {text}");
    }
    assert!(!std::fs::exists(&data).unwrap());
    let args = [&tls[..], &["--api-token-file", &tokens, "--api-auth", "all", "--print-config"]].concat();
    let printed = peat_node(&args).output().unwrap();
    let text = String::from_utf8(printed.stdout).unwrap();
    assert!(
        printed.status.success() && text.contains(&format!("api-token-file: {tokens} # --api-token-file")),
        "{text}"
    );
    assert!(text.contains("api-auth: all # --api-auth") && !text.contains(ONE), "{text}");
}
