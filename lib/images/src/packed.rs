//! Small artifacts that are made in memory. The same input gives the same digest on every machine.

use crate::manifest::MANIFEST_TYPE;
use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use std::io;

/// A manifest or a blob.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Part {
    /// Its media type.
    pub media_type: &'static str,
    /// Its hash in hexadecimal.
    pub sha256: String,
    /// Its content.
    pub bytes: Vec<u8>,
}

/// An artifact with one layer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Packed {
    /// Its manifest.
    pub manifest: Part,
    /// Its configuration and its layer.
    pub blobs: [Part; 2],
}

impl Part {
    fn new(media_type: &'static str, bytes: Vec<u8>) -> Self {
        Self { media_type, sha256: hex::encode(Sha256::digest(&bytes)), bytes }
    }

    fn json(media_type: &'static str, value: &Value) -> Self {
        Self::new(media_type, value.to_string().into_bytes())
    }

    fn descriptor(&self) -> Value {
        json!({ "mediaType": self.media_type, "digest": format!("sha256:{}", self.sha256), "size": self.bytes.len() })
    }
}

impl Packed {
    fn new(config: Part, layer: Part) -> Self {
        let manifest = json!({
            "schemaVersion": 2, "mediaType": MANIFEST_TYPE, "config": config.descriptor(), "layers": [layer.descriptor()],
        });
        Self { manifest: Part::json(MANIFEST_TYPE, &manifest), blobs: [config, layer] }
    }

    /// An artifact for Flux with these files, by their paths.
    ///
    /// # Errors
    /// A path is absolute, or has `..`.
    pub fn of_files(files: &BTreeMap<String, Vec<u8>>) -> io::Result<Self> {
        // The result of a compression may depend on the CPU.
        let layer = tar_gz(files, Compression::none())?;
        let config = Part::json("application/vnd.cncf.flux.config.v1+json", &json!({}));
        Ok(Self::new(config, Part::new("application/vnd.cncf.flux.content.v1.tar+gzip", layer)))
    }

    /// A Helm chart with these files, each below the chart's name. `metadata`: its Chart.yaml.
    ///
    /// # Errors
    /// A path is absolute, or has `..`.
    pub fn of_chart(metadata: &Value, files: &BTreeMap<String, Vec<u8>>) -> io::Result<Self> {
        let layer = tar_gz(files, Compression::default())?;
        let config = Part::json("application/vnd.cncf.helm.config.v1+json", metadata);
        Ok(Self::new(config, Part::new("application/vnd.cncf.helm.chart.content.v1.tar+gzip", layer)))
    }

    /// An image for Linux without any file.
    pub fn empty_image(architecture: &str) -> Self {
        // Two empty blocks end a tar file.
        let layer = Part::new("application/vnd.oci.image.layer.v1.tar", vec![0; 1024]);
        let rootfs = json!({ "type": "layers", "diff_ids": [format!("sha256:{}", layer.sha256)] });
        let config = json!({ "os": "linux", "architecture": architecture, "config": {}, "rootfs": rootfs });
        Self::new(Part::json("application/vnd.oci.image.config.v1+json", &config), layer)
    }

    /// Its manifest or blob with this hash.
    pub fn part(&self, sha256: &str) -> Option<&Part> {
        self.blobs.iter().chain([&self.manifest]).find(|part| part.sha256 == sha256)
    }
}

/// Without times and owners.
fn tar_gz(files: &BTreeMap<String, Vec<u8>>, level: Compression) -> io::Result<Vec<u8>> {
    let mut tar = tar::Builder::new(GzEncoder::new(Vec::new(), level));
    for (path, content) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o644);
        tar.append_data(&mut header, path, &content[..])?;
    }
    tar.into_inner()?.finish()
}
