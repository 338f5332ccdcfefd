//! `docs/reference/metrics.md`, from the places in the source that register metrics.
//!
//! A registry does not print metrics with labels before they have a value, and does not know the names of their labels.

use peat_node_messages::NoTraffic;
use std::sync::Arc;
use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use peat_node_core::ids::PeerId;
use regex::Regex;

use super::{code, page, table};

#[test]
fn reference_of_metrics_is_current() {
    let [node, operator, agent] = ["node", "operator", "agent"].map(|name| {
        let source = Source::read(&Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(name));
        source.metrics(&format!("peat_{name}_"))
    });
    let starting = peat_node_service::handle::NodeHandle::starting(PeerId([1; 32]), Arc::new(NoTraffic));
    let served = peat_node::metrics::Metrics::default().encode(&starting).unwrap();
    assert_listed(&node, &served);
    assert!(!served.contains("peat_node_unsent_documents") && !served.contains("peat_node_files_unconfirmed"));
    assert_listed(&operator, &peat_operator::metrics::Metrics::default().text([], [], []).unwrap());
    let text = format!(
        "# Metrics\n\nMetrics with labels appear with their first value. Those of a node about files, unsent writes and damage appear once it has read its disk.\n\n## peat-node\n\n{}## peat-operator\n\n{}## peat-agent\n\n{}## peat-bridge\n\n{}",
        rows(node),
        rows(operator),
        rows(agent),
        rows(of_bridge())
    );
    page("metrics", "the source of the binaries", &text);
}

/// The bridge serves all its metrics from the start, each with the one label `route`.
fn of_bridge() -> BTreeMap<String, Metric> {
    let text = peat_bridge::sample_metrics().unwrap();
    let declaration = Regex::new(r"# HELP (?<name>\w+) (?<help>.+)\.\n# TYPE \w+ (?<type>\w+)").unwrap();
    let metric = |found: regex::Captures<'_>| {
        let (kind, suffix) = if &found["type"] == "counter" { ("counter", "_total") } else { ("gauge", "") };
        let metric = Metric { kind, labels: vec!["route".to_owned()], help: found["help"].to_owned() };
        (format!("{}{suffix}", &found["name"]), metric)
    };
    declaration.captures_iter(&text).map(metric).collect()
}

/// Fails if a metric that a new process serves was not found in the source.
fn assert_listed(metrics: &BTreeMap<String, Metric>, served: &str) {
    for line in served.lines().filter(|line| !line.starts_with('#')) {
        let name = line.split(['{', ' ']).next().unwrap_or_default();
        let is_listed = metrics.iter().any(|(listed, metric)| match metric.kind {
            "histogram" => name.starts_with(listed.as_str()),
            _ => name == listed,
        });
        assert!(is_listed, "{name} is served, and its registration was not found in the source");
    }
}

fn rows(metrics: BTreeMap<String, Metric>) -> String {
    let rows = metrics.into_iter().map(|(name, metric)| {
        let labels: Vec<String> = metric.labels.iter().map(|label| code(label)).collect();
        [code(&name), metric.kind.to_owned(), labels.join(", "), metric.help]
    });
    table(["metric", "type", "labels", "description"], rows)
}

struct Metric {
    kind: &'static str,
    labels: Vec<String>,
    help: String,
}

/// The source files of a binary that use the metrics library.
struct Source(Vec<String>);

impl Source {
    fn read(folder: &Path) -> Self {
        let texts = files(folder).into_iter().map(|file| fs::read_to_string(file).unwrap());
        Self(texts.filter(|text| text.contains("prometheus_client")).collect())
    }

    /// Every metric by its full name.
    fn metrics(&self, prefix: &str) -> BTreeMap<String, Metric> {
        // `"name", "help", metric`, or `help` for a text that was set in the line before.
        let registration = Regex::new(
            r#"(?x) (?: let\ help\ =\s* "(?<text>[^"]+)"; \s* registry\.\w+\( )?
            "(?<name>[a-z_]+)",\s* (?: "(?<help>[^"]+)" | help ),\s* (?<seconds> Unit::Seconds,\s* )?
            (?: \| | &? (?: (?:self|metrics)\. )? (?<value>\w+) )"#,
        );
        let registration = registration.unwrap();
        let mut metrics = BTreeMap::new();
        for file in &self.0 {
            for found in registration.captures_iter(file) {
                let Some(help) = found.name("help").or_else(|| found.name("text")) else { continue };
                let (kind, mut labels) = self.type_of(file, found.name("value").map_or("none", |it| it.as_str()));
                labels.extend(
                    found["name"].starts_with("peer_").then(|| "peer".to_owned()).filter(|_| prefix == "peat_node_"),
                );
                let has_prefix = ["process_", "peat_"].iter().any(|prefix| found["name"].starts_with(prefix));
                let prefix = if has_prefix { "" } else { prefix };
                let suffix = match kind {
                    "counter" => "_total",
                    "info" => "_info",
                    _ if found.name("seconds").is_some() => "_seconds",
                    _ => "",
                };
                let help = help.as_str().trim_end_matches('.').split("\\\n").map(str::trim_start).collect();
                metrics.insert(format!("{prefix}{}{suffix}", &found["name"]), Metric { kind, labels, help });
            }
        }
        metrics
    }

    /// Type and labels of the metric that a field or variable of `file` holds.
    fn type_of(&self, file: &str, name: &str) -> (&'static str, Vec<String>) {
        let declaration =
            format!(r"\b{name}(?:: (?:Family<(?<labels>\w+), )?| = )(?<type>Counter|Histogram|Gauge|Info)\b");
        let Some(found) = Regex::new(&declaration).unwrap().captures(file) else { return ("gauge", Vec::new()) };
        let labels = found.name("labels").map(|labels| self.labels(labels.as_str())).unwrap_or_default();
        match &found["type"] {
            "Counter" => ("counter", labels),
            "Histogram" => ("histogram", labels),
            "Info" => ("info", vec!["version".to_owned()]),
            _ => ("gauge", labels),
        }
    }

    /// The fields of the struct `name`, each of which is a label.
    fn labels(&self, name: &str) -> Vec<String> {
        let definition = Regex::new(&format!(r"struct {name} \{{([^}}]+)\}}")).unwrap();
        let fields =
            self.0.iter().find_map(|file| Some(definition.captures(file)?.get(1)?.as_str())).unwrap_or_default();
        let field = Regex::new(r"(\w+): (?:&'static str|String)").unwrap();
        field.captures_iter(fields).map(|field| field[1].to_owned()).collect()
    }
}

/// The source files below `folder`, without those of tests.
fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let entries = entries.filter(|path| path.file_stem().is_none_or(|name| name != "tests"));
    let files = entries.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] });
    files.filter(|file| file.extension().is_some_and(|extension| extension == "rs")).collect()
}
