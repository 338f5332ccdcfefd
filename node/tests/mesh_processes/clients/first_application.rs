//! Follows docs/apps/first-application.md: saves its programs, types its commands and compares what they print.

use super::{installed, run};
use peat_cluster::{apt, or_skip, packages::Packages};
use peat_test_kit::node::network::Network;
use peat_test_kit::node::within;
use std::fs::{self, File};
use std::io::{BufReader, Read as _, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};

const PAGE: &str = include_str!("../../../../docs/apps/first-application.md");

const TYPESCRIPT: Packages = Packages {
    name: "npm-typescript",
    files: &[
        ("package.json", include_str!("typescript/package.json")),
        ("package-lock.json", include_str!("typescript/package-lock.json")),
    ],
    install: Packages::NPM,
};

/// The code blocks of the page in one language.
fn code(language: &str) -> Vec<&'static str> {
    let begin = format!("```{language}\n");
    PAGE.split(begin.as_str()).skip(1).map(|rest| rest.split("```").next().unwrap()).collect()
}

/// Runs the commands of the page in a network of their own, since it names ports. `app` replaces `python3 app.py`.
fn follow(folder: &Path, app: &str) {
    let network = Network::new();
    let programs = Path::new(env!("CARGO_BIN_EXE_peat-node")).parent().unwrap().display();
    let messages = folder.join("messages");
    let mut shell = within(network.pid());
    // Everything that the shell has started ends with its PID namespace.
    shell.args(["unshare", "--pid", "--fork", "--kill-child", "timeout", "300", "bash"]).current_dir(folder);
    shell.env("PATH", format!("{programs}:{}", std::env::var("PATH").unwrap()));
    shell.envs(std::env::var_os("HOME").map(|home| ("HOME", home)));
    shell.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(File::create(&messages).unwrap());
    let mut shell = shell.spawn().unwrap();
    let mut input = shell.stdin.take().unwrap();
    let mut output = BufReader::new(shell.stdout.take().unwrap());
    for line in code("console").into_iter().flat_map(str::lines) {
        if let Some(command) = line.strip_prefix("$ ") {
            writeln!(input, "{}", command.replace("python3 app.py", app)).unwrap();
            continue;
        }
        // The page shortens ids: `5f0c2a…`.
        let expected = line.rsplit('…').next().unwrap().as_bytes();
        let (mut printed, mut byte) = (Vec::new(), [0]);
        while !printed.ends_with(expected) && output.read(&mut byte).unwrap() == 1 {
            printed.extend(byte);
        }
        let printed = String::from_utf8(printed).unwrap();
        let is_expected = printed.as_bytes().ends_with(expected) && printed.trim().lines().count() == 1;
        assert!(is_expected, "expected {line}\nfound {printed}\n{}", fs::read_to_string(&messages).unwrap());
    }
    drop(input);
    let mut rest = String::new();
    output.read_to_string(&mut rest).unwrap();
    assert_eq!(rest.trim(), "", "printed after the last line of the page");
    assert!(shell.wait().unwrap().success());
}

#[tokio::test]
async fn python_application_works_as_printed() {
    let Some(_) = or_skip(apt::tool("python3").await) else { return };
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("app.py"), code("python").concat()).unwrap();
    follow(folder.path(), "python3 app.py");
}

#[tokio::test(flavor = "multi_thread")]
async fn typescript_application_works_as_printed() {
    let Some(packages) = installed(&TYPESCRIPT).await else { return };
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("app.ts"), code("typescript").concat()).unwrap();
    std::os::unix::fs::symlink(packages.join("node_modules"), folder.path().join("node_modules")).unwrap();
    // Node.js removes the types and runs the rest, so they must be erasable.
    let mut check = Command::new("npx");
    check.args(["tsc", "--noEmit", "--strict", "--erasableSyntaxOnly", "--target", "esnext", "--module", "nodenext"]);
    run(check.args(["--types", "node", "app.ts"]).current_dir(folder.path()));
    // What the page names for versions of Node.js that do not run TypeScript.
    follow(folder.path(), "npx tsx app.ts");
}
