//! The charts keep the values of earlier releases, and render with them.
#![allow(clippy::unwrap_used, reason = "a test suite")]

use std::{fs, path::Path, process::Command};

use peat_cluster::binaries::{Binary, BinaryCache};
use serde_json::Value;

/// Each chart, its file in a release that had it, and the values without a default.
const CHARTS: [(&str, &str, &[&str]); 4] = [
    ("peat-operator", "values.yaml", &[]),
    ("peat-node", "node-values.yaml", &[]),
    ("peat-agent", "agent-values.yaml", &["--set=api.tlsSecretName=agent"]),
    ("peat-bridge", "bridge-values.yaml", &["--set=mesh=coast", "--set=config.otlp.receive.url=http://collector"]),
];

#[tokio::test]
async fn charts_render_with_values_of_earlier_releases() {
    let helm = BinaryCache::from_env().unwrap().ensure(&[Binary::Helm]).await.unwrap().path(Binary::Helm);
    let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
    for (name, file, required) in CHARTS {
        let chart = tests.join("../charts").join(name);
        let releases = fs::read_dir(tests.join("released")).unwrap().map(|release| release.unwrap().path());
        let files: Vec<_> =
            releases.map(|release| release.join("interfaces").join(file)).filter(|file| file.exists()).collect();
        assert!(!files.is_empty(), "no release has {file}");
        for values in files {
            let [earlier, current]: [Value; 2] = [&values, &chart.join("values.yaml")]
                .map(|file| serde_yaml::from_str(&fs::read_to_string(file).unwrap()).unwrap());
            let gone = missing_keys(&earlier, &current);
            assert!(gone.is_empty(), "{}: {name} no longer has {gone:?}", values.display());
            let mut template = Command::new(&helm);
            template.args(["template", "harbour"]).arg(&chart).arg("--values").arg(&values).args(required);
            // `helm upgrade --reuse-values` uses the defaults of the earlier release, which lack what was added since.
            template.args(missing_keys(&current, &earlier).iter().map(|added| format!("--set={added}=null")));
            let output = template.output().unwrap();
            assert!(output.status.success(), "{}: {}", values.display(), String::from_utf8_lossy(&output.stderr));
        }
    }
}

/// The keys of `values` that `other` lacks, at any depth, as `--set` names them.
fn missing_keys(values: &Value, other: &Value) -> Vec<String> {
    let missing = |(key, value): (&String, &Value)| {
        let name = key.replace('.', r"\.");
        match other.get(key) {
            Some(other) => missing_keys(value, other).iter().map(|below| format!("{name}.{below}")).collect(),
            None => vec![name],
        }
    };
    values.as_object().into_iter().flatten().flat_map(missing).collect()
}
