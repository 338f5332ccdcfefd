use super::*;
use std::env::temp_dir;

const CONFIG: &str = r#"{"os":"linux","architecture":"amd64"}"#;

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
        self.add("manifest.v1+json", json!({ "config": self.add("config.v1+json", CONFIG), "layers": [layer] }))
    }

    fn path(&self, descriptor: &Value) -> PathBuf {
        self.0.path().join("blobs").join(descriptor["digest"].as_str().unwrap().replace(':', "/"))
    }

    fn read_all(&self, entries: &[Value]) -> io::Result<Vec<Image>> {
        fs::write(self.0.path().join("index.json"), json!({ "manifests": entries }).to_string())?;
        Archive::open(self.0.path(), &temp_dir())?.images()
    }

    fn read(&self, root: &Value) -> io::Result<Image> {
        Ok(self.read_all(std::slice::from_ref(root))?.remove(0))
    }

    /// Makes it look like the output of `docker save`.
    fn mark_saved(&self) {
        fs::write(self.0.path().join("manifest.json"), "[]").unwrap();
    }
}

fn with(mut descriptor: Value, field: &str, value: Value) -> Value {
    descriptor[field] = value;
    descriptor
}

fn digest(image: &Image) -> Value {
    json!(format!("sha256:{}", image.manifest.sha256))
}

#[test]
fn index_keeps_its_digest_and_may_lack_platforms_but_not_all() {
    let layout = Layout::new();
    let layers = ["amd64", "arm64"].map(|text| layout.add("layer.v1.tar+gzip", text));
    let images = [("amd64", &layers[0]), ("arm64", &layers[1])].map(|(architecture, layer)| {
        with(layout.image(layer.clone()), "platform", json!({ "os": "linux", "architecture": architecture }))
    });
    let mut index = layout.add("index.v1+json", json!({ "manifests": images }));
    assert_eq!(digest(&layout.read(&index).unwrap().for_platform("linux/arm64/v8").unwrap()), images[1]["digest"]);
    index["annotations"] = json!({ "org.opencontainers.image.ref.name": "1.0" });
    fs::remove_file(layout.path(&layers[1])).unwrap();
    let image = layout.read(&index).unwrap();
    assert_eq!((digest(&image), image.blobs().len()), (index["digest"].clone(), 3));
    assert!(image.names.is_empty() && image.lacks == ["linux/arm64"] && image.for_platform("linux/arm64").is_none());
    fs::remove_file(layout.path(&layers[0])).unwrap();
    assert!(layout.read(&index).unwrap_err().to_string().contains("it lacks"));
}

#[test]
fn attestation_beside_its_image_is_no_second_image() {
    let layout = Layout::new();
    let image = layout.image(layout.add("layer.v1.tar+gzip", "program"));
    let image = with(image, "platform", json!({ "os": "linux", "architecture": "amd64" }));
    let attestation = layout.image(layout.add("layer.v1.tar+gzip", "statement"));
    let attestation = with(attestation, "annotations", json!({ crate::manifest::ATTESTED: image["digest"] }));
    let [index] = &layout.read_all(&[image.clone(), attestation.clone()]).unwrap()[..] else { panic!("two images") };
    assert_eq!(
        Vec::from_iter(index.children.iter().map(digest)),
        [&image, &attestation].map(|it| it["digest"].clone())
    );
    assert_eq!(digest(&index.clone().for_platform("linux/amd64").unwrap()), image["digest"]);

    let named = with(image.clone(), "annotations", json!({ "org.opencontainers.image.ref.name": "1.0" }));
    let [found] = &layout.read_all(&[attestation, named]).unwrap()[..] else { panic!("two images") };
    assert_eq!((digest(found), found.attachments.len()), (image["digest"].clone(), 1));
}

#[test]
fn layer_compresses_equally_from_both_formats() {
    let layout = Layout::new();
    let layer = layout.add("layer.v1.tar", "a layer ".repeat(1000));
    let plain = layout.image(layer.clone());
    assert_eq!(digest(&layout.read(&plain).unwrap()), plain["digest"], "only Docker's archives are compressed");
    layout.mark_saved();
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
    layout.mark_saved();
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

#[test]
fn signatures_of_all_kinds_go_with_their_image_whose_digest_stays() {
    let layout = Layout::new();
    layout.mark_saved();
    let tagged =
        |descriptor, tag: &str| with(descriptor, "annotations", json!({ "org.opencontainers.image.ref.name": tag }));
    let [image, other, sig, att] = ["1", "2", "3", "4"].map(|text| layout.image(layout.add("layer.v1.tar", text)));
    let about = |subject: &Value| {
        layout.add("manifest.v1+json", json!({ "config": layout.add("a", "{}"), "subject": subject }))
    };
    let (sbom, tag) = (about(&image), image["digest"].as_str().unwrap().replace(':', "-"));
    let entries = [
        tagged(image.clone(), "1.0"),
        about(&sbom),
        sbom,
        tagged(sig, &format!("{tag}.sig")),
        with(att, "annotations", json!({ "kind": "dev.cosignproject.cosign/atts" })),
        tagged(other, "2.0"),
    ];
    let [signed, unsigned] = &layout.read_all(&entries).unwrap()[..] else { unreachable!() };
    assert_eq!(
        (digest(signed), unsigned.tag.as_deref(), unsigned.attachments.len()),
        (image["digest"].clone(), Some("2.0"), 0)
    );
    let tags: Vec<_> = signed.attachments.iter().map(|it| it.tag.clone()).collect();
    assert_eq!(tags, [None, None, Some(format!("{tag}.sig")), Some(format!("{tag}.att"))]);
}

#[test]
fn chart_from_a_pipe_keeps_its_bytes() {
    let (text, mut header) = (b"name: web\nversion: 1.0.0+2\n", tar::Header::new_gnu());
    let mut tar = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
    header.set_size(text.len() as u64);
    header.set_mode(0o644);
    tar.append_data(&mut header, "web/Chart.yaml", &text[..]).unwrap();
    let package = tar.into_inner().unwrap().finish().unwrap();
    let mut archive = Archive::unpack(&package[..], &temp_dir()).unwrap();
    let chart = archive.images().unwrap().remove(0);
    assert_eq!(
        (chart.names[0].to_string(), fs::read(&chart.blobs[1].path).unwrap()),
        ("web:1.0.0_2".to_owned(), package)
    );
}
