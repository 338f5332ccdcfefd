//! Makes an artifact of the output of `helm package`, as `helm push` does.

use super::{Archive, Image, hashed, invalid, parse_name};
use crate::manifest::MAX_JSON_BYTES;
use serde_json::Value;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::Path;

impl Archive {
    /// The chart in `package`, which is unpacked in this archive. None if it is no chart.
    pub(super) fn chart(&self, package: &Path) -> io::Result<Option<Image>> {
        let folders = fs::read_dir(&self.root)?.flatten().map(|entry| entry.file_name());
        let mut found = folders.filter_map(|name| self.file(&format!("{}/Chart.yaml", name.to_str()?)).ok());
        let Some(path) = found.next() else { return Ok(None) };
        let mut chart: serde_yaml::Mapping = serde_yaml::from_reader(File::open(path)?.take(MAX_JSON_BYTES))
            .map_err(|error| invalid(format!("Chart.yaml is not valid: {error}")))?;
        // Helm reads these as text, also without quotes.
        for field in ["version", "appVersion"] {
            if let Some(value) = chart.get_mut(field)
                && let serde_yaml::Value::Number(number) = value
            {
                *value = number.to_string().into();
            }
        }
        let chart: Value = serde_json::to_value(chart)?;
        let fields = chart["name"].as_str().zip(chart["version"].as_str());
        let (name, version) = fields.ok_or_else(|| invalid("Chart.yaml lacks `name` or `version`"))?;
        let blobs = vec![
            self.write_json(&chart, "application/vnd.cncf.helm.config.v1+json".to_owned())?,
            hashed(package.to_owned(), "application/vnd.cncf.helm.chart.content.v1.tar+gzip".to_owned())?,
        ];
        let names = parse_name(&format!("{name}:{}", version.replace('+', "_"))).into_iter().collect();
        Ok(Some(Image { names, ..self.image_of(blobs)? }))
    }
}
