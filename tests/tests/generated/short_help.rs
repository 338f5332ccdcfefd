//! The short help of each program is written by hand. It must fit a screen, and name only what exists.

use std::process::Command;

use peat_test_kit::{program, run};

#[test]
fn short_help_fits_a_screen_and_agrees_with_the_long_one() {
    for name in ["peat-node", "peat-agent", "peat-operator", "kubectl-peat"] {
        let [short, long] = ["-h", "--help"].map(|flag| run(Command::new(program(name)).arg(flag)));
        assert!(short.lines().count() <= 50 && short.contains("\nExample:\n"), "{short}");
        let (lists, _) = short.split_once("\nExample:\n").unwrap();
        let entries = lists.lines().filter(|line| line.starts_with("  ") && !line.trim_start().starts_with(name));
        let words = entries.filter_map(|line| line.split_whitespace().find(|word| !word.ends_with(',')));
        for word in words {
            let has_word = |line: &str| line.starts_with("  ") && line.split([' ', '[']).take(9).any(|it| it == word);
            assert!(long.lines().any(has_word), "{name} --help does not list {word}");
        }
    }
}

#[test]
fn short_help_of_every_subcommand_fits_a_screen() {
    let mut rest: Vec<_> = ["peat-node", "peat-agent", "kubectl-peat"].map(|name| vec![name.to_owned()]).into();
    let mut count = 0;
    while let Some(path) = rest.pop() {
        let [short, long] =
            ["-h", "--help"].map(|flag| run(Command::new(program(&path[0])).args(&path[1..]).arg(flag)));
        assert!(short.lines().count() <= 50, "{path:?} -h has {} lines", short.lines().count());
        let commands = long.lines().skip_while(|line| *line != "Commands:").skip(1).take_while(|line| !line.is_empty());
        let names = commands.filter(|line| !line.starts_with("   ")).filter_map(|line| line.split_whitespace().next());
        rest.extend(names.filter(|name| *name != "help").map(|name| [&path[..], &[name.to_owned()]].concat()));
        count += 1;
    }
    assert!(count > 60, "only {count} commands were found");
}
