//! The configuration from command lines.

use super::*;
use clap::CommandFactory as _;
use peat_names::flags::Form;
use peat_names::flags::Number;
use peat_node_api::Listen;
use std::net::Ipv4Addr;
use std::path::Path;

pub(super) const KEY: &str = "KioqKioqKioqKioqKioqKioqKioqKioqKioqKioqKio=";
pub(super) const ID: &str = "4229afe8d9c12d0acfd98cb56d4e2edd0e844442651a70a6995c2ed7ef100684";

/// The configuration from arguments.
pub(super) fn read(args: &[&str]) -> Result<Config, ConfigError> {
    read_with(args, &[])
}

/// The error about arguments that cannot be used.
pub(super) fn refusal(args: &[&str]) -> String {
    read(args).unwrap_err().to_string()
}

fn read_with(args: &[&str], variables: &[(&str, &str)]) -> Result<Config, ConfigError> {
    Config::read(parse(args, variables))
}

fn parse(args: &[&str], variables: &[(&str, &str)]) -> peat_node_cli::Parsed {
    let args = std::iter::once("peat-node").chain(args.iter().copied()).map(Into::into).collect();
    let env = |name: &str| variables.iter().find(|(key, _)| *key == name).map(|(_, value)| value.into());
    peat_node_cli::parse(args, env).unwrap()
}

/// The configuration without the origins of its values.
fn meaning(config: &Config) -> String {
    format!("{:?}", Config { settings: Settings::default(), ..config.clone() })
}

#[test]
fn node_without_flags_listens_on_loopback_and_has_no_peers() {
    let config = read(&[]).unwrap();
    assert_eq!(config.api.listen, [Listen::Tcp((Ipv4Addr::LOCALHOST, 50051).into())]);
    assert!(!config.api.is_exposed);
    assert!(matches!(config.mode, Mode::Unmanaged(UnmanagedMesh { key: MeshKey::Absent, .. })));
    assert_eq!(config.key_dir, Path::new(DEFAULT_DATA_DIR));
    assert_eq!(config.node_id, None);
    assert!(config.mesh.auto_sync);
    assert_eq!(config.admin_listen, None);
}

/// `cli::parse` leaves a flag with an empty value in place if no other source has one.
#[test]
fn empty_values_are_unset() {
    let flags = [
        "listen",
        "data-dir",
        "node-id",
        "app-id",
        "shared-key",
        "shared-key-file",
        "auto-sync",
        "iroh-udp-port",
        "peer",
        "mesh-uid",
        "membership-url",
        "encryption-key",
        "rpc-max-timeout-secs",
        "quota-bytes",
    ];
    let args = flags.map(|flag| format!("--{flag}="));
    let config = read(&args.each_ref().map(String::as_str)).unwrap();
    assert_eq!(meaning(&config), meaning(&read(&[]).unwrap()));
}

#[test]
fn invalid_value_is_one_line_that_names_the_flag() {
    let (peer, peer_without_port) = (format!("{ID}@1.2.3.4:5"), format!("{ID}@1.2.3.4"));
    let long_name = "n".repeat(254);
    for (flag, value) in [
        ("listen", "localhost:1"),
        ("listen", "unix://relative"),
        ("listen", "http://1.2.3.4:5"),
        ("socket-mode", "999"),
        ("api-auth", "maybe"),
        ("max-document-bytes", "1"),
        ("rpc-default-timeout-secs", "301"),
        ("rpc-max-timeout-secs", "86401"),
        ("http-header-read-timeout-secs", "0"),
        ("http2-max-concurrent-streams", "65536"),
        ("auto-sync", "perhaps"),
        ("document-format", "3"),
        ("iroh-udp-port", "70000"),
        ("mesh-listen", "eth0"),
        ("admin-listen", "11205"),
        ("log-level", "peat=loud=very"),
        ("log-level", "verbose"),
        ("otlp-endpoint", "https://collector:4317"),
        ("otlp-endpoint", "collector:4317"),
        ("otlp-endpoint", "http://collector"),
        ("otlp-endpoint", "http://collector:4318/v1/traces"),
        ("otlp-endpoint", "http://user:word@collector:4317"),
        ("log-format", "xml"),
        ("encryption-key", "c2hvcnQ="),
        ("encryption-key-file", "/nowhere/key"),
        ("shared-key", "c2hvcnQ="),
        ("peer", &peer),
        ("peer", "abc@1.2.3.4:5"),
        ("peer", &peer_without_port),
        ("node-id", &long_name),
        ("app-id", "a\nb"),
        ("latest-collections", "tracks,a:b"),
        ("quota-bytes", "1GiBs"),
        ("quota-documents", "0"),
        ("quota-put-rate", "-5"),
    ] {
        let error = refusal(&[&format!("--{flag}={value}")]);
        assert!(error.starts_with(&format!("--{flag}: ")) && !error.contains('\n'), "{error}");
    }
    assert!(refusal(&["--latest-collections=tracks,a:b"]).starts_with("--latest-collections: `a:b`: "));
    assert_eq!(refusal(&["--encryption-key-file=/nowhere/key"]), "--encryption-key-file: read /nowhere/key");
}

#[test]
fn values_mean_the_same_in_every_form_that_tools_write() {
    for (flag, forms) in [
        ("socket-mode", &["0640", "640", "0o640"][..]),
        ("quota-bytes", &["1073741824", "1.073741824e+09", "1073741824.0", "\u{feff}1073741824\u{a0}\r\n"]),
        ("auto-sync", &["false", "False", "no", "off", "0", "f"]),
        ("gc-interval-secs", &["90", "1m30s"]),
        ("tombstone-ttl-hours", &["48", "48h", "2d"]),
        ("latest-collections", &["a,b", "a, b", "a,,b,"]),
    ] {
        let meaning = |form: &&str| meaning(&read(&[&format!("--{flag}={form}")]).unwrap());
        let first = meaning(&forms[0]);
        assert_ne!(first, meaning(&""), "--{flag}={} is the default", forms[0]);
        forms.iter().for_each(|form| assert_eq!(meaning(form), first, "--{flag}={form}"));
    }
}

/// Ansible and PyYAML write `0640` again as `416`, which must not become a mode of 0416.
#[test]
fn decimal_socket_mode_is_refused() {
    for mode in 1..=0o777 {
        let error = refusal(&[&format!("--socket-mode={mode}")]);
        assert!(
            error.starts_with(&format!("--socket-mode: `{mode}` ")) && error.contains(&format!("0{mode:03o}")),
            "{error}"
        );
    }
}

#[test]
fn unsupported_features_are_refused() {
    assert!(refusal(&["--nats-url", "nats://x"]).starts_with("--nats-url is not available"));
}

#[test]
fn attachments_turn_files_on_and_wrong_values_only_warn() {
    let config = read(&["--attachment-root", r#"a=/,b=/no/folder,a=/tmp,{"c":"/"}"#, "--allow-empty-key"]).unwrap();
    assert_eq!(config.attachments.roots.keys().collect::<Vec<_>>(), ["a", "b"]);
    let warnings = config.warnings.iter().filter(|line| line.starts_with("--attachment-root"));
    assert_eq!((warnings.count(), config.files.unwrap().mode), (3, peat_content::Mode::Wanted));
    assert!(refusal(&["--attachment-inbox", "/in", "--files", "none"]).contains("attachments"));
    let config =
        read(&["--attachment-default-priority=1", "--attachment-max-file-bytes=x", "--allow-empty-key"]).unwrap();
    assert_eq!(config.warnings.iter().filter(|line| line.ends_with("; the default holds")).count(), 2);
}

#[test]
fn printed_configuration_is_a_file_with_the_same_meaning() {
    let args =
        ["--data-dir", "a: b", "--listen", "[::1]:0,unix:///x", "--socket-mode", "0640", "--app-id", "\"#'\u{e9}"];
    let variables = [("PEAT_NODE_NODE_ID", "ferry")];
    let config = read_with(&args, &variables).unwrap();
    let printed = config.to_string();
    assert!(printed.starts_with("data-dir: \"a: b\" # --data-dir\n"), "{printed}");
    assert!(printed.contains("\nnode-id: ferry # PEAT_NODE_NODE_ID\n"), "{printed}");
    assert!(printed.contains("\n# iroh-udp-port: 0 (default)\n"), "{printed}");
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), &printed).unwrap();
    let path = file.path().to_str().unwrap();
    let again = read(&["--config", path]).unwrap();
    assert_eq!(meaning(&again), meaning(&config));
    assert!(again.to_string().contains(&format!("\nsocket-mode: \"0640\" # {path}\n")), "{again}");
}

#[test]
fn documented_defaults_are_the_actual_ones() {
    let config = read(&[]).unwrap();
    let defaults: Vec<String> = config
        .to_string()
        .lines()
        .filter_map(|line| {
            let (flag, default) = line.strip_prefix("# ")?.strip_suffix(" (default)")?.split_once(": ")?;
            // The others are descriptions.
            (!default.contains(' ') && default != "off").then(|| format!("--{flag}={default}"))
        })
        .collect();
    assert!(defaults.len() > 15, "{defaults:?}");
    let args: Vec<&str> = defaults.iter().map(String::as_str).collect();
    assert_eq!(meaning(&read(&args).unwrap()), meaning(&config));
}

#[test]
fn error_names_the_origin_of_the_value() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "auto-sync: maybe\n").unwrap();
    let path = file.path().to_str().unwrap();
    let error = |args: &[&str]| format!("{:#}", anyhow::Error::from(read(args).unwrap_err()));
    assert_eq!(error(&["--config", path]), format!("in {path}: --auto-sync: `maybe` is neither `true` nor `false`"));
    assert_eq!(error(&["--auto-sync=maybe", "--config", path]), "--auto-sync: `maybe` is neither `true` nor `false`");
}

/// The flags that an operator always sets, apart from the name of the pod.
const MANAGED: [&str; 6] = [
    "--mesh-uid=u",
    "--membership-url=https://operator",
    "--membership-ca=-----BEGIN CERTIFICATE-----",
    "--token-file=/token",
    "--pod-namespace=n",
    "--pod-uid=u",
];

#[test]
fn name_of_the_pod_decides_whether_it_is_ephemeral_only_without_the_flag() {
    let is_ephemeral = |flags: &[&str]| read(&[&MANAGED, flags].concat()).unwrap().mode.is_ephemeral();
    assert!(is_ephemeral(&["--pod-name=ferry-0"]));
    assert!(!is_ephemeral(&["--pod-name=peat-store-coast-0"]));
    assert!(!is_ephemeral(&["--pod-name=ferry-0", "--ephemeral=false"]));
    assert!(is_ephemeral(&["--pod-name=peat-store-front", "--ephemeral=true"]));
    let without_operator = |flags: &[&str]| read(flags).unwrap().mode.is_ephemeral();
    assert!(without_operator(&["--ephemeral"]) && !without_operator(&["--pod-name=ferry-0"]));
}

/// The operator checks the variables of sidecars by the same table.
#[test]
fn table_of_flags_agrees_with_the_parser_and_the_help() {
    let command = peat_node_cli::Cli::command();
    let managed = [&MANAGED[..], &["--pod-name=p"]].concat();
    read(&managed).unwrap();
    for (flag, form) in flags::forms() {
        let arg = command.get_arguments().find(|arg| arg.get_long() == Some(flag)).unwrap();
        let refuses = |value: &str| {
            let config = read(&[&managed[..], &[&format!("--{flag}={value}")]].concat());
            config.map_or_else(|error| error.to_string().starts_with(&format!("--{flag}")), |config| config.print)
        };
        let holds = match form {
            Form::Number(Number { min, max, .. }) => {
                let is_documented = arg.get_help().unwrap().to_string().contains(&format!("{min} to {max}"));
                refuses(&(max + 1).to_string()) && (is_documented || min == 0 || max == i64::MAX as u64)
            }
            Form::Boolean | Form::OneOf(_) | Form::Url => refuses("other"),
            Form::Hold => refuses("*:"),
            Form::File => arg.get_value_names().unwrap()[0] == "FILE",
            Form::Unmanaged | Form::Unavailable => refuses("true"),
        };
        assert!(holds, "--{flag}: {form:?}");
    }
}
