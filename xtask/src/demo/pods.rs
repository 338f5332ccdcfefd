//! The pods of the demo, and commands in them.

use anyhow::{Context as _, Result};
use peat_cluster::Cluster;
use serde_json::Value;

/// A pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Pod {
    pub(super) namespace: String,
    pub(super) name: String,
}

impl std::fmt::Display for Pod {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

impl Pod {
    /// The ready pods with the label `app=<app>`, by name, without those that are terminating.
    pub(super) async fn list_ready(cluster: &Cluster, namespace: &str, app: &str) -> Result<Vec<Self>> {
        let pods = cluster.kubectl(["get", "pods", "-n", namespace, "-l", &format!("app={app}"), "-o=json"]).await?;
        let pods: Value = serde_json::from_str(&pods).context("parse the list of pods")?;
        let ready = pods["items"].as_array().into_iter().flatten().filter(|pod| is_ready(pod));
        let names = ready.filter_map(|pod| pod["metadata"]["name"].as_str());
        // kubectl lists pods by name.
        Ok(names.map(|name| Self { namespace: namespace.to_owned(), name: name.to_owned() }).collect())
    }

    /// Runs `peat-node` in the application container and returns its output.
    pub(super) async fn peat_node(&self, cluster: &Cluster, args: &[&str]) -> Result<String> {
        let exec = ["exec", "-n", &self.namespace, &self.name, "-c", "app", "--", "peat-node"];
        let output = cluster.kubectl(exec.iter().chain(args)).await;
        output.map(|text| text.trim().to_owned()).with_context(|| format!("peat-node {} in {self}", args.join(" ")))
    }

    /// When the application logged a line that contains `text`, by the clock of the container runtime: seconds of the day.
    pub(super) async fn logged_at(&self, cluster: &Cluster, text: &str) -> Result<Option<f64>> {
        let logs = ["logs", "-n", &self.namespace, &self.name, "-c", "app", "--timestamps", "--tail=200"];
        let logs = cluster.kubectl(logs).await.with_context(|| format!("read the log of {self}"))?;
        let line = logs.lines().find(|line| line.contains(text));
        let time = line.and_then(|line| line.split_whitespace().next());
        time.map(|time| seconds_of_day(time).with_context(|| format!("parse the time {time}"))).transpose()
    }
}

fn is_ready(pod: &Value) -> bool {
    let conditions = pod["status"]["conditions"].as_array();
    let mut ready = conditions.into_iter().flatten().filter(|condition| condition["type"] == "Ready");
    pod["metadata"]["deletionTimestamp"].is_null() && ready.any(|condition| condition["status"] == "True")
}

/// The time of day in a timestamp such as `2026-05-01T10:20:30.123456789Z`.
fn seconds_of_day(timestamp: &str) -> Option<f64> {
    let (_, time) = timestamp.trim_end_matches('Z').split_once('T')?;
    let parts: Vec<f64> = time.split(':').map(str::parse).collect::<Result<_, _>>().ok()?;
    let &[hours, minutes, seconds] = parts.as_slice() else { return None };
    Some((hours * 60.0 + minutes) * 60.0 + seconds)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_of_a_log_line_has_fractions_of_seconds() {
        assert_eq!(seconds_of_day("2026-05-01T10:20:30.25Z"), Some(37_230.25));
        assert_eq!(seconds_of_day("yesterday"), None);
    }
}
