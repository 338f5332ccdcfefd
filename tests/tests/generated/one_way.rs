//! `--help` teaches one way for each job. These tests read what the programs really print.

use std::process::Command;

use peat_test_kit::{program, run};

fn output(line: &str) -> String {
    let (name, args) = line.split_once(' ').unwrap();
    run(Command::new(program(name)).env_clear().args(args.split(' ')))
}

/// The long names of the flags that a command lists, including `--help`.
fn flags(command: &str) -> Vec<String> {
    let help = output(&format!("{command} --help"));
    // A flag begins in the seventh column, after its short name or blanks. Its description is indented further.
    let listed = help.lines().filter_map(|line| line.strip_prefix("  ")?.get(4..)?.strip_prefix("--"));
    listed.map(|rest| rest.split([' ', '[']).next().unwrap().to_owned()).collect()
}

fn subcommands(command: &str) -> Vec<String> {
    let help = output(&format!("{command} --help"));
    let list = help.lines().skip_while(|line| *line != "Commands:").skip(1).take_while(|line| !line.is_empty());
    let names = list.filter(|line| !line.starts_with("   ")).filter_map(|line| line.split_whitespace().next());
    names.filter(|name| *name != "help").map(str::to_owned).collect()
}

#[test]
fn node_shows_at_most_sixty_flags() {
    let shown = flags("peat-node");
    assert!(shown.len() <= 60, "{} flags: {shown:?}", shown.len());
    // The count would be too low if this test misread the help.
    let defined = super::flags::node().command.get_arguments().filter(|arg| !arg.is_hide_set()).count();
    assert_eq!(shown.len(), defined + ["help", "version"].len(), "{shown:?}");
}

#[test]
fn help_names_the_taught_ways_and_no_others() {
    for (command, taught, others) in [
        (
            "peat-node",
            "--hold --join-file --shared-key-file --disk-limit-bytes --files",
            "--access-policy-file --command-issuers-file --allow-empty-key --quota-bytes --quota-documents \
             --files-max-bytes --attachment- --agent-addr --http2- --membership-url",
        ),
        ("peat-agent", "apply deploy", "--mesh-issuers --register-with PERSYS_"),
        ("peat-agent order", "restart", "--filename --stages --prefetch"),
        ("peat-agent deploy", "kind=ship", "label:"),
        ("kubectl-peat invite", "--read --write --hold", "--may-order"),
    ] {
        let [short, long] = ["-h", "--help"].map(|flag| output(&format!("{command} {flag}")));
        for word in taught.split_whitespace() {
            assert!(long.contains(word), "{command} --help lacks {word}");
        }
        for word in others.split_whitespace() {
            assert!(!short.contains(word) && !long.contains(word), "the help of {command} has {word}");
        }
    }
    assert!(!subcommands("peat-node").contains(&"export".to_owned()));
    assert!(!subcommands("kubectl-peat").contains(&"deliveries".to_owned()));
}

#[test]
fn help_ends_with_the_page_of_other_ways() {
    for name in ["peat-node", "peat-agent", "kubectl-peat"] {
        let help = output(&format!("{name} --help"));
        assert!(help.trim_end().ends_with("docs/reference/other-ways.md"), "{help}");
    }
}

#[test]
fn hidden_flags_keep_their_variables_and_their_lines_in_the_printed_configuration() {
    let print = |name: &str, variable: &str| {
        run(Command::new(program(name)).env_clear().env(variable, "example:1").arg("--print-config"))
    };
    let node = print("peat-node", "PEAT_NODE_POD_NAMESPACE");
    assert!(node.contains("\npod-namespace: example:1 # PEAT_NODE_POD_NAMESPACE\n"), "{node}");
    assert!(node.contains("\n# quota-bytes: no limit (default)\n") && !node.contains("nats-url"), "{node}");
    let agent = print("peat-agent", "PERSYS_REGISTER_WITH");
    assert!(agent.contains("\nregister-with: example:1 # PERSYS_REGISTER_WITH\n"), "{agent}");
    assert!(agent.contains("\n# mesh-issuers: (not set)\n") && !agent.contains("standalone"), "{agent}");
}

#[test]
fn deployments_and_deliveries_have_the_same_verbs() {
    assert_eq!(subcommands("peat-agent deployment"), ["get", "describe", "delete"]);
    assert_eq!(subcommands("kubectl-peat delivery"), ["get", "describe", "delete"]);
    assert_eq!(subcommands("kubectl-peat rollout"), ["status", "history", "pause", "resume", "undo"]);
    // The operator is the controller of deliveries, so they need no `run`.
    assert_eq!(subcommands("peat-agent rollout"), ["status", "history", "pause", "resume", "undo", "run"]);
    for name in ["peat-agent", "kubectl-peat"] {
        let undo = flags(&format!("{name} rollout undo"));
        for flag in ["to-revision", "wait", "timeout"] {
            assert!(undo.contains(&flag.to_owned()), "{name}: {undo:?}");
        }
    }
}

#[test]
fn node_and_plugin_have_the_same_doc_command() {
    assert_eq!(subcommands("peat-node doc"), subcommands("kubectl-peat doc"));
    for verb in subcommands("peat-node doc") {
        let of_plugin = flags(&format!("kubectl-peat doc {verb}"));
        for flag in flags(&format!("peat-node doc {verb}")) {
            let chooses_node = flag.starts_with("api") || flag == "config";
            assert!(chooses_node || of_plugin.contains(&flag), "kubectl peat doc {verb} lacks --{flag}");
        }
    }
}

#[test]
fn completions_offer_nothing_hidden() {
    for (name, shown, hidden) in [("peat-node", "--hold", "--quota-bytes"), ("peat-agent", "--waves", "--stages")] {
        let script = output(&format!("{name} completions bash"));
        assert!(script.contains(shown) && !script.contains(hidden), "{script}");
    }
}
