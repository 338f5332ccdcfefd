use super::*;
use std::env::temp_dir;

/// A layout that is being written.
struct Layout(TempDir);

impl Layout {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        fs::create_dir_all(folder.path().join("blobs/sha256")).unwrap();
        Self(folder)
    }

    fn add(&self, kind: &str, bytes: impl ToString) -> Value {
        let (text, media_type) = (bytes.to_string(), format!("{OCI}.{kind}"));
        let path = self.0.path().join("blobs/sha256").join(hex::encode(Sha256::digest(&text)));
        fs::write(&path, text).unwrap();
        describe(json!({}), &hashed(path, media_type).unwrap())
    }

    fn image(&self, layer: Value) -> Value {
        self.add("manifest.v1+json", json!({ "config": self.add("config.v1+json", "{}"), "layers": [layer] }))
    }

    fn path(&self, descriptor: &Value) -> PathBuf {
        self.0.path().join("blobs").join(descriptor["digest"].as_str().unwrap().replace(':', "/"))
    }

    fn read(&self, root: &Value) -> io::Result<Image> {
        fs::write(self.0.path().join("index.json"), json!({ "manifests": [root] }).to_string())?;
        Ok(Archive::open(self.0.path(), &temp_dir())?.images()?.remove(0))
    }
}

#[test]
fn index_keeps_its_digest_and_may_lack_platforms_but_not_all() {
    let layout = Layout::new();
    let layers = ["amd64", "arm64"].map(|text| layout.add("layer.v1.tar+gzip", text));
    let mut index =
        layout.add("index.v1+json", json!({ "manifests": layers.clone().map(|layer| layout.image(layer)) }));
    index["annotations"] = json!({ "org.opencontainers.image.ref.name": "1.0" });
    fs::remove_file(layout.path(&layers[1])).unwrap();
    let image = layout.read(&index).unwrap();
    assert_eq!((json!(format!("sha256:{}", image.manifest.sha256)), image.blobs.len()), (index["digest"].clone(), 3));
    assert!(image.names.is_empty(), "a tag is no name");
    fs::remove_file(layout.path(&layers[0])).unwrap();
    assert!(layout.read(&index).unwrap_err().to_string().contains("it lacks"));
}

#[test]
fn layer_compresses_equally_from_both_formats() {
    let layout = Layout::new();
    let layer = layout.add("layer.v1.tar", "a layer ".repeat(1000));
    let from_layout = layout.read(&layout.image(layer.clone())).unwrap().blobs.remove(1);
    assert!(from_layout.size < 200 && from_layout.media_type.ends_with("+gzip"), "{from_layout:?}");

    fs::remove_file(layout.0.path().join("index.json")).unwrap();
    let saved = json!([{ "Config": layout.path(&layout.add("", "{}")), "RepoTags": ["app:1"], "Layers": [layout.path(&layer)] }]);
    fs::write(layout.0.path().join("manifest.json"), saved.to_string()).unwrap();
    let image = Archive::open(layout.0.path(), &temp_dir()).unwrap().images().unwrap().remove(0);
    assert_eq!((&image.blobs[1].sha256, image.names[0].to_string()), (&from_layout.sha256, "app:1".to_owned()));
}

#[test]
fn damage_links_and_other_files_are_refused() {
    let layout = Layout::new();
    let layer = layout.add("layer.v1.tar", "a layer");
    let (image, outside) = (layout.image(layer.clone()), tempfile::NamedTempFile::new().unwrap());
    fs::write(layout.path(&layer), "another").unwrap();
    assert!(layout.read(&image).unwrap_err().to_string().contains("damaged"));
    fs::remove_file(layout.path(&layer)).unwrap();
    std::os::unix::fs::symlink(outside.path(), layout.path(&layer)).unwrap();
    assert!(layout.read(&image).unwrap_err().to_string().contains("no file inside"));
    for wrong in [json!(null), json!({ "digest": 1 }), layout.add("manifest.v1+json", "[1]")] {
        assert_eq!(layout.read(&wrong).unwrap_err().kind(), ErrorKind::InvalidData, "{wrong}");
    }
    assert!(Archive::unpack(&[7; 1024][..], &temp_dir()).unwrap_err().to_string().contains("no whole tar"));
    assert!(
        Archive::unpack(io::empty(), &temp_dir()).unwrap().images().unwrap_err().to_string().contains("docker save")
    );
    let skopeo = TempDir::new().unwrap();
    fs::write(skopeo.path().join("manifest.json"), r#"{"schemaVersion":2}"#).unwrap();
    assert!(Archive::open(skopeo.path(), &temp_dir()).unwrap().images().unwrap_err().to_string().contains("`oci:`"));
}
