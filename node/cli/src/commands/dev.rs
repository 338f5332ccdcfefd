//! `peat-node dev`: a throwaway mesh on this machine, whose links are cut and restored by lines of standard input.

mod mesh;

use super::CommandError;
use super::output::Printer;
use crate::{DevArgs, Format};
use mesh::Mesh;
use serde_json::json;
use std::io::{self, IsTerminal as _};
use std::os::unix::fs::FileTypeExt as _;
use tokio::sync::mpsc;

const USAGE: &str = "write `cut 2`, `cut 1 2`, `restore`, `restore 2`, `restore 1 2` or `sync`";

/// The two nodes of a link, counted from 0. The lower one is first.
type Link = (usize, usize);

#[derive(Debug, PartialEq, Eq)]
enum Action {
    Cut(Vec<Link>),
    Restore(Vec<Link>),
    Sync,
}

pub(super) async fn run(args: DevArgs) -> Result<(), CommandError> {
    let mut mesh = Mesh::start(args.nodes.into(), args.first_port).await?;
    let mut printer = Printer::new(args.output);
    let addresses = mesh.addresses();
    let rows = addresses.iter().zip(1..).map(|(address, number)| format!("node {number}: {address}\n"));
    printer.line(&format!("{}ready: {USAGE}", String::from_iter(rows)), || json!({"nodes": addresses}))?;
    let mut lines = read_lines();
    while let Some(line) = lines.recv().await {
        match parse(&line, addresses.len()) {
            Ok(Action::Cut(links)) => mesh.cut(&links).await?,
            Ok(Action::Restore(links)) => mesh.restore(&links).await?,
            Ok(Action::Sync) => mesh.await_sync().await?,
            // A test must not go on as if its link were cut.
            Err(fault) if matches!(args.output, Format::Json) || !io::stdin().is_terminal() => {
                return Err(CommandError::Usage(fault));
            }
            Err(fault) => {
                printer.line(&fault, || json!(null))?;
                continue;
            }
        }
        printer.line("done", || json!({"done": line.trim()}))?;
    }
    // The end of a pipe or of a terminal is that of the mesh. In the background there is no input at all.
    if !io::stdin().is_terminal() && !is_input_a_pipe() {
        std::future::pending::<()>().await;
    }
    Ok(())
}

fn is_input_a_pipe() -> bool {
    let Ok(input) = std::fs::metadata("/dev/stdin") else { return false };
    input.file_type().is_fifo() || input.file_type().is_socket()
}

/// The lines of standard input that are not blank.
fn read_lines() -> mpsc::Receiver<String> {
    let (sender, receiver) = mpsc::channel(1);
    // A thread of its own does not keep the process from ending while it waits for a line.
    std::thread::spawn(move || {
        let lines = io::stdin().lines().map_while(Result::ok);
        lines.filter(|line| !line.trim().is_empty()).try_for_each(|line| sender.blocking_send(line))
    });
    receiver
}

/// Parses a line for a mesh of so many `nodes`.
fn parse(line: &str, nodes: usize) -> Result<Action, String> {
    let mut words = line.split_whitespace();
    let verb = words.next().unwrap_or_default();
    let named = words.map(|word| parse_node(word, nodes)).collect::<Result<Vec<usize>, String>>()?;
    let links = all_links(nodes).filter(|link| ends_at_all(*link, &named)).collect();
    match (verb, &named[..]) {
        (_, [one, other]) if one == other => Err("a link needs two different nodes".to_owned()),
        ("cut", [] | [_] | [_, _]) => Ok(Action::Cut(links)),
        ("restore", [] | [_] | [_, _]) => Ok(Action::Restore(links)),
        ("sync", []) => Ok(Action::Sync),
        _ => Err(format!("`{}` is unknown: {USAGE}", line.trim().escape_debug())),
    }
}

/// The index of a node. Users count them from 1.
fn parse_node(word: &str, nodes: usize) -> Result<usize, String> {
    match word.parse::<usize>() {
        Ok(number) if (1..=nodes).contains(&number) => Ok(number - 1),
        _ => Err(format!("`{}` names no node: the nodes have the numbers 1 to {nodes}", word.escape_debug())),
    }
}

/// Whether each of `nodes` is an end of the link.
///
/// So two nodes select the link between them, one selects all its links, and none selects every link.
fn ends_at_all((one, other): Link, nodes: &[usize]) -> bool {
    nodes.iter().all(|node| *node == one || *node == other)
}

fn all_links(nodes: usize) -> impl Iterator<Item = Link> {
    (0..nodes).flat_map(move |one| (one + 1..nodes).map(move |other| (one, other)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_names_all_links_those_of_a_node_or_one() {
        assert_eq!(parse("restore", 3), Ok(Action::Restore(vec![(0, 1), (0, 2), (1, 2)])));
        assert_eq!(parse(" cut 2\r", 3), Ok(Action::Cut(vec![(0, 1), (1, 2)])));
        assert_eq!(parse("cut 3 1", 3), Ok(Action::Cut(vec![(0, 2)])));
        for (line, fault) in
            [("cut 0", "no node"), ("cut 2 2", "different"), ("cut 1 2 3", "unknown"), ("x", "unknown")]
        {
            assert!(parse(line, 3).is_err_and(|error| error.contains(fault)), "{line}");
        }
    }
}
