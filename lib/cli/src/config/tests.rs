//! Configuration files of a small program.

use super::*;
use clap::{CommandFactory as _, Parser};

#[derive(Debug, Default, PartialEq, Parser)]
#[command(name = "ferry")]
struct Cli {
    #[arg(long)]
    config: Option<String>,
    #[arg(long)]
    data_dir: Option<String>,
    #[arg(long)]
    port: Option<u16>,
    #[arg(long, value_name = "LABEL", value_delimiter = ',')]
    listen: Vec<String>,
}

const STRICT: Layers = Layers {
    prefixes: ["FERRY_", "BOAT_"],
    variables: |arg| vec![format!("FERRY_{}", variable_part(arg.get_id().as_str()))],
    replacement: |name| (name == "BOAT_SAIL").then_some("there is an engine"),
    empty_flag_is_unset: true,
    refuses_doubtful_lines: true,
    show: |_, values| values.join(","),
    show_default: |_| None,
    subcommands: Inheritance { selectors: &[], values: |_, _| Vec::new() },
};

#[expect(clippy::unwrap_in_result, reason = "the result is that of the file")]
fn read(layers: &Layers, content: impl AsRef<[u8]>) -> Result<(Cli, Vec<String>), String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), content).unwrap();
    let args = vec!["ferry".into(), "--config".into(), file.path().into()];
    let loaded = load::<Cli>(layers, Cli::command(), args, |_| None).map_err(|error| error.to_string());
    assert!(loaded.as_ref().err().is_none_or(|error| error.starts_with(&format!("in {}: ", file.path().display()))));
    loaded.map(|Loaded { cli, warnings, .. }| (Cli { config: None, ..cli }, warnings))
}

#[test]
fn list_with_the_brackets_of_yaml_in_its_text_gives_a_warning() {
    let warnings =
        ["'[a,b]'", "[a,b]", "'[::1]'"].map(|list| read(&STRICT, format!("listen: {list}")).unwrap().1.len());
    assert_eq!(warnings, [1, 0, 0]);
}

#[test]
fn every_way_to_write_a_file_means_the_same() {
    let copied = "\u{feff}data-dir:\u{a0}fähre\u{a0}\r\nport: 16\r\nlisten:\r\n- a=1.10\t\r\n- b=2";
    for content in [
        "data-dir: fähre\nport: 16\nlisten: a=1.10,b=2\n".into(),
        "data_dir: 'fähre'\nPORT: 0x10\nlisten: [a=1.10, ~, b=2]\n".into(),
        r#"{"DATA_DIR": "fähre", "port": "16", "listen": {"a": 1.10, "b": 2}}"#.into(),
        copied.into(),
        copied.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>(),
    ] {
        let listen = vec!["a=1.10".into(), "b=2".into()];
        let cli = Cli { config: None, data_dir: Some("fähre".into()), port: Some(16), listen };
        assert_eq!(read(&STRICT, content), Ok((cli, Vec::new())));
    }
}

#[test]
fn values_keep_their_text() {
    for text in ["0640", "1.10", "1e3", "True", "123456789012345678901234567890"] {
        let (cli, _) = read(&STRICT, format!("data-dir: {text}\nlisten: {text}")).unwrap();
        assert_eq!((cli.data_dir.as_deref(), cli.listen), (Some(text), vec![text.to_owned()]));
    }
}

#[test]
fn empty_values_are_unset() {
    for text in ["", "# only a comment\n", "---\n", "null", "{}", "data-dir:\nport: ''\nlisten: []\n"] {
        assert_eq!(read(&STRICT, text), Ok((Cli::default(), Vec::new())), "{text}");
    }
}

#[test]
fn invalid_content_is_one_line_with_the_key() {
    for (text, words) in [
        ("data-dir: x\nlisen: x\n", &["lisen", "did you mean `listen`?"][..]),
        ("frobnicate: x\n", &["frobnicate", "ferry --help"]),
        ("config: x\n", &["config", "--help"]),
        ("help: x\n", &["help"]),
        ("\"a\\nb\": x\n", &["unknown key"]),
        ("port: x\n", &["--port: `x`: write a whole number"]),
        ("listen: [[a]]\n", &["listen", "string", "line 1"]),
        ("port: 1\nport: 2\n", &["port", "twice"]),
        ("- a\n", &["FLAG: VALUE"]),
        ("just text\n", &["FLAG: VALUE"]),
        ("data-dir: b: c\n", &["line 1"]),
        ("listen:\n\t- a\n", &["line 2", "by tabs"]),
        ("listen: *\n", &["line 1", "`*` in quotes"]),
        ("data-dir: @a\n", &["line 1", "`@` in quotes"]),
        ("port: 1\n---\nlisten: d\n", &["more than one document"]),
    ] {
        let line = read(&STRICT, text).unwrap_err();
        assert!(line.lines().count() == 1 && words.iter().all(|word| line.contains(word)), "{text}: {line}");
    }
}

#[test]
fn doubtful_line_is_an_error_or_a_warning() {
    for (text, value, words) in [
        ("data-dir: [a, b]", "a,b", "not a list"),
        ("data-dir: {a: b}", "a=b", "not a list"),
        ("data-dir: \u{201c}a\u{201d}", "\u{201c}a\u{201d}", "quotes"),
        ("data-dir: a\ndata_dir: b", "b", "twice"),
    ] {
        let error = read(&STRICT, text).unwrap_err();
        let (cli, warnings) = read(&Layers { refuses_doubtful_lines: false, ..STRICT }, text).unwrap();
        assert_eq!(cli.data_dir.as_deref(), Some(value));
        assert!(error.contains(words) && warnings.concat().contains(words), "{error} {warnings:?}");
    }
    assert!(read(&STRICT, "sail: up").unwrap().1.concat().ends_with("key `sail` is ignored: there is an engine"));
}
