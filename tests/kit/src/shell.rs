//! Types the commands of a page or an example into a shell, as a reader would.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};

/// Ends the output of a command, before its exit code.
const END: &str = "end of the command: ";

/// A command of a `console` block.
#[derive(Debug, Clone, Default)]
pub struct Step {
    /// Whether its prompt is `#`.
    pub is_root: bool,
    pub command: String,
    /// Lines that it prints.
    pub output: Vec<String>,
}

/// Reads a file of the repository.
pub fn read(path: &str) -> String {
    std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)).unwrap()
}

/// The first block in `language` after the text `start`, such as a heading.
pub fn block<'a>(page: &'a str, start: &str, language: &str) -> &'a str {
    let rest = page.split_once(start).and_then(|(_, rest)| rest.split_once(&format!("```{language}\n")));
    rest.unwrap_or_else(|| panic!("no {language} block follows {start:?}")).1.split("```").next().unwrap()
}

/// The commands of the first `console` block after `start`.
pub fn steps(page: &str, start: &str) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    for line in block(page, start, "console").lines() {
        match (steps.last_mut(), line.split_at_checked(2)) {
            (Some(step), _) if is_open(&step.command) => step.command += &format!("\n{line}"),
            (_, Some((prompt @ ("$ " | "# "), command))) => {
                steps.push(Step { is_root: prompt == "# ", command: command.to_owned(), output: Vec::new() });
            }
            (step, _) => step.unwrap().output.push(line.to_owned()),
        }
    }
    steps
}

/// Whether a command continues on the next line: after a backslash, or within a here-document.
fn is_open(text: &str) -> bool {
    text.ends_with('\\') || text.contains("<<END") && !text.ends_with("\nEND")
}

/// The commands that the first comment of an example shows, indented.
pub fn commented_steps(example: &str) -> Vec<Step> {
    let commands =
        example.lines().take_while(|line| line.starts_with('#')).filter_map(|line| line.strip_prefix("#   "));
    commands.map(|command| Step { command: command.to_owned(), ..Step::default() }).collect()
}

/// A running bash, which keeps its variables and folder between commands.
pub struct Shell {
    bash: Child,
    output: BufReader<ChildStdout>,
}

impl Shell {
    /// Takes a command that starts bash.
    pub fn start(bash: &mut Command) -> Self {
        let mut bash = bash.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        Self { output: BufReader::new(bash.stdout.take().unwrap()), bash }
    }

    /// Standard output and error of `command`; `Err` if it fails.
    pub fn try_run(&mut self, command: &str) -> Result<String, String> {
        writeln!(self.bash.stdin.as_ref().unwrap(), "{{ {command}\n}} < /dev/null 2>&1; echo \"{END}$?\"").unwrap();
        let mut text = String::new();
        loop {
            assert!(self.output.read_line(&mut text).unwrap() > 0, "the shell ended at {command}\n{text}");
            match text.split_once(END) {
                Some((output, "0\n")) => return Ok(output.to_owned()),
                Some((output, code)) => return Err(format!("{command}\n{output}exit code {code}")),
                None => {}
            }
        }
    }

    /// The output of `command`. Panics if it fails.
    pub fn run(&mut self, command: &str) -> String {
        self.try_run(command).unwrap_or_else(|error| panic!("{error}"))
    }

    /// Continues in the bash that `command` starts.
    pub fn replace(&mut self, command: &str) {
        writeln!(self.bash.stdin.as_ref().unwrap(), "exec {command}").unwrap();
    }

    /// Runs a step. One that shows output is repeated until it prints that, since a reader types slower than nodes sync.
    pub async fn follow(&mut self, step: &Step) {
        self.follow_until(step, |printed| step.output.iter().all(|line| printed.contains(line))).await;
    }

    /// Like [`Shell::follow`], but `is_as_shown` judges the output.
    pub async fn follow_until(&mut self, step: &Step, is_as_shown: impl Fn(&str) -> bool) {
        eprintln!("$ {}", step.command);
        if step.output.is_empty() {
            return drop(self.run(&step.command));
        }
        crate::wait_for(&step.command, async || {
            let printed = self.try_run(&step.command)?;
            if is_as_shown(&printed) { Ok(()) } else { Err(printed) }
        })
        .await;
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        // Closes standard input first.
        let _ = self.bash.wait();
    }
}
