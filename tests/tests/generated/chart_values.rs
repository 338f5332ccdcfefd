//! `docs/reference/chart-values.md`, from the comments in the `values.yaml` of the charts.

use super::{code, page, table};

#[test]
fn reference_of_chart_values_is_current() {
    let mut text = "# Chart values\n\nValues for `--set` or a file for `--values`.\n\n".to_owned();
    for (chart, values) in [
        ("peat-operator", include_str!("../../../charts/peat-operator/values.yaml")),
        ("peat-node", include_str!("../../../charts/peat-node/values.yaml")),
        ("peat-agent", include_str!("../../../charts/peat-agent/values.yaml")),
        ("peat-bridge", include_str!("../../../charts/peat-bridge/values.yaml")),
    ] {
        text += &format!("## {chart}\n\n{}", table(["value", "default", "description"], rows(values)));
    }
    page("chart-values", "`charts/*/values.yaml`", &text);
}

/// A row for each key that has a value or a comment. A comment belongs to the key below it.
fn rows(values: &str) -> Vec<[String; 3]> {
    let mut rows = Vec::new();
    // Each parent of the current line, with its indentation.
    let mut parents: Vec<(usize, &str)> = Vec::new();
    let mut comment = Vec::new();
    for line in values.lines() {
        let text = line.trim_start();
        if let Some(sentence) = text.strip_prefix('#') {
            comment.push(sentence.trim());
            continue;
        }
        if let Some((key, default)) = text.split_once(':') {
            let indentation = line.len() - text.len();
            parents.retain(|(parent, _)| *parent < indentation);
            parents.push((indentation, key));
            let path: Vec<&str> = parents.iter().map(|(_, key)| *key).collect();
            if !default.is_empty() || !comment.is_empty() {
                rows.push([code(&path.join(".")), code(default.trim()), comment.join(" ")]);
            }
        }
        comment.clear();
    }
    rows
}

#[test]
fn value_has_its_path_default_and_comment() {
    let values = "# An image.\nimage:\n  # Of it.\n  tag: \"\"\n\n# Alone.\n\nreplicas: 1\n";
    let expected = [["`image`", "", "An image."], ["`image.tag`", "`\"\"`", "Of it."], ["`replicas`", "`1`", ""]];
    assert_eq!(rows(values), expected);
}
