//! Reads the examples of a guide, and compares what they print with what the guide shows.

use peat_test_kit::shell::{self, Shell, Step};
use regex::Regex;

/// The text of a page in `docs`.
pub(crate) struct Guide(String);

impl Guide {
    pub(crate) fn read(page: &str) -> Self {
        Self(shell::read(&format!("docs/{page}.md")))
    }

    /// Puts a value of this test in place of one that the reader chooses.
    pub(crate) fn with(self, shown: &str, real: &str) -> Self {
        assert!(self.0.contains(shown), "the guide has no {shown:?}");
        Self(self.0.replace(shown, real))
    }

    /// The first code block that contains `text`, with its language in the first line.
    fn fenced(&self, text: &str) -> &str {
        let block = self.0.split("```").skip(1).step_by(2).find(|block| block.contains(text));
        assert!(block.is_some(), "no code block has {text:?}");
        block.unwrap()
    }

    /// The content of the first code block that contains `text`.
    pub(crate) fn block(&self, text: &str) -> &str {
        self.fenced(text).split_once('\n').unwrap().1
    }

    /// The contents of all YAML blocks.
    pub(crate) fn yaml_blocks(&self) -> impl Iterator<Item = &str> {
        self.0.split("```").skip(1).step_by(2).filter_map(|block| block.strip_prefix("yaml\n"))
    }

    /// The commands of the first code block that contains `text`.
    pub(crate) fn steps(&self, text: &str) -> Vec<Step> {
        shell::steps(&format!("```{}```", self.fenced(text)), "")
    }

    /// Runs the first code block that contains `text`.
    pub(crate) async fn follow(&self, shell: &mut Shell, text: &str) {
        for step in self.steps(text) {
            follow(shell, &step).await;
        }
    }
}

/// Like [`Shell::follow`], but each line of the output is a [`pattern`].
pub(crate) async fn follow(shell: &mut Shell, step: &Step) {
    let shown: Vec<Regex> = step.output.iter().map(|line| pattern(line)).collect();
    shell.follow_until(step, |printed| shown.iter().all(|line| line.is_match(printed))).await;
}

/// Matches a line of output. A guide abbreviates with `…`, and its sizes and column widths are those of another machine.
fn pattern(line: &str) -> Regex {
    let size = Regex::new(r"[0-9]+(\\\.[0-9]+)? [kMG]?i?B").unwrap();
    let spaces = Regex::new("  +").unwrap();
    let literal = regex::escape(line).replace('…', ".*");
    let any_size = size.replace_all(&literal, "[0-9.]+ [kMGT]?i?B");
    Regex::new(&spaces.replace_all(&any_size, " +")).unwrap()
}

/// Writes `content` to a file, as a reader does with an editor.
pub(crate) fn save(shell: &mut Shell, path: &str, content: &str) {
    shell.run(&format!("cat > {path} <<'END'\n{content}END"));
}

#[test]
fn only_sizes_widths_and_ellipses_may_differ() {
    let shown = pattern("disk     83.8 MB of 58.9 GB used by 2 … (today)");
    assert!(shown.is_match("disk  512 B of 1.2 TB used by 2 nodes (today)"));
    for printed in ["disk  1 MB of 2 GB used by 3 nodes (today)", "disk  1 MB of 2 GB free by 2 nodes (today)"] {
        assert!(!shown.is_match(printed), "{printed}");
    }
}
