//! The commands in the code blocks of the guides parse, and use nothing that `--help` hides.

use std::{fs, path::Path};

use clap::parser::ValueSource;
use clap::{ArgMatches, Command};
use regex::Regex;

use super::flags::programs;

/// These pages describe hidden ways too.
const NO_GUIDES: [&str; 3] = ["docs/reference/", "docs/adr/", "docs/internals/"];

#[test]
fn commands_of_the_guides_parse_and_are_the_taught_ones() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut list = std::process::Command::new("git");
    let pages = peat_test_kit::run(list.args(["ls-files", "README.md", "docs/*.md"]).current_dir(&root));
    let programs = programs();
    let command = Regex::new(r"(?:^|sudo |\| |-- |&& |\$\()(peat-node|peat-agent|peat-bridge|kubectl peat) ").unwrap();
    let mut checked = 0;
    let mut faults = Vec::new();
    for page in pages.lines().filter(|page| !NO_GUIDES.iter().any(|folder| page.starts_with(folder))) {
        let text = fs::read_to_string(root.join(page)).unwrap().replace("\\\n", " ");
        let blocks = text.split("```").skip(1).step_by(2);
        for line in blocks.flat_map(str::lines).filter_map(|line| line.strip_prefix("$ ")) {
            for found in command.captures_iter(line) {
                let program = programs.iter().find(|program| program.name == &found[1]).unwrap();
                let args = &line[found.get(0).unwrap().end()..];
                checked += 1;
                let fault = match program.command.clone().try_get_matches_from(words(program.name, args)) {
                    Ok(matches) => hidden_word(&program.command, &matches).map(|word| format!("{word} is hidden")),
                    // clap also returns the help and the version as errors.
                    Err(error) => error.use_stderr().then(|| error.to_string()),
                };
                faults.extend(fault.map(|fault| format!("{page}: {line}: {fault}")));
            }
        }
    }
    // The guides have about 90. Far fewer would mean that this test no longer finds them.
    assert!(checked > 60 && faults.is_empty(), "of {checked} commands: {faults:#?}");
}

/// The program and its arguments, without quotes, up to a pipe, a redirection or a comment.
fn words(program: &str, args: &str) -> Vec<String> {
    let word = Regex::new(r#"(?:'[^']*'|"[^"]*"|\$\([^)]*\)|\S)+"#).unwrap();
    let mut words = vec![program.to_owned()];
    for found in word.find_iter(args).map(|found| found.as_str()) {
        if found.starts_with(['|', '>', '<', '&', ';', '#']) || found.starts_with("2>") {
            break;
        }
        words.push(found.replace(['\'', '"'], ""));
    }
    words
}

/// The first hidden flag or subcommand that was given.
fn hidden_word(command: &Command, matches: &ArgMatches) -> Option<String> {
    if command.is_hide_set() {
        return Some(command.get_name().to_owned());
    }
    for arg in command.get_arguments().filter(|arg| arg.is_hide_set()) {
        if matches.value_source(arg.get_id().as_str()) == Some(ValueSource::CommandLine) {
            return Some(arg.get_id().to_string());
        }
    }
    let (name, inner) = matches.subcommand()?;
    hidden_word(command.find_subcommand(name)?, inner)
}
