//! Builds container images without an engine: one layer in a docker-archive.
//!
//! Shared libraries of the programs are included, and equal inputs give equal bytes. Load the archive with
//! [`Cluster::load_image`](crate::Cluster::load_image), `ctr images import`, `docker load` or `kind load image-archive`.
//! Format: <https://github.com/moby/docker-image-spec/blob/v1.3.1/v1.2.md>.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow};
use serde_json::json;
use sha2::{Digest as _, Sha256};

use crate::command::Run;
use crate::files;

/// User and group, the same as in distroless images.
const NONROOT: u32 = 65_532;
const FOLDERS: [&str; 7] = ["bin", "dev", "etc", "proc", "sys", "tmp", "var"];
const PASSWD: &str = "root:x:0:0:root:/:/sbin/nologin\nnonroot:x:65532:65532:nonroot:/:/sbin/nologin\n";
const GROUP: &str = "root:x:0:\nnonroot:x:65532:\n";
/// Without this file, some versions of the C library look up names in /etc/hosts only.
const NSSWITCH: &str = "hosts: files dns\n";

/// An image to build.
#[derive(Debug, Clone)]
pub struct Image {
    name: String,
    files: BTreeMap<String, PathBuf>,
    links: BTreeMap<String, String>,
    entrypoint: Vec<String>,
    env: Vec<String>,
    user: u32,
    data: Option<String>,
}

impl Image {
    /// An image `name`, with repository and tag, such as `peat.local/peat-node:dev`. With the domain of no registry, a
    /// node that lacks the image fails at once instead of pulling.
    pub fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            files: BTreeMap::new(),
            links: BTreeMap::new(),
            entrypoint: Vec::new(),
            env: Vec::new(),
            user: NONROOT,
            data: None,
        }
    }

    /// Changes the name.
    #[must_use]
    pub fn name(mut self, name: &str) -> Self {
        name.clone_into(&mut self.name);
        self
    }

    /// Adds the file `source` at the absolute path `target`, executable, with its shared libraries.
    #[must_use]
    pub fn file(mut self, target: &str, source: &Path) -> Self {
        self.files.insert(relative(target), source.to_owned());
        self
    }

    /// Adds a symbolic link to `to` at `target`.
    #[must_use]
    pub fn link(mut self, target: &str, to: &str) -> Self {
        self.links.insert(relative(target), to.to_owned());
        self
    }

    /// Sets the entry point.
    #[must_use]
    pub fn entrypoint<S: Into<String>>(mut self, entrypoint: impl IntoIterator<Item = S>) -> Self {
        self.entrypoint = entrypoint.into_iter().map(Into::into).collect();
        self
    }

    /// Sets an environment variable.
    #[must_use]
    pub fn env(mut self, name: &str, value: &str) -> Self {
        self.env.push(format!("{name}={value}"));
        self
    }

    /// Runs as root.
    #[must_use]
    pub fn root(mut self) -> Self {
        self.user = 0;
        self
    }

    /// Adds the folder `target`, which belongs to the user. So does a new volume of Docker that is mounted there.
    #[must_use]
    pub fn data(mut self, target: &str) -> Self {
        self.data = Some(relative(target));
        self
    }

    /// Writes the image to the docker-archive `path`.
    pub async fn write(&self, path: &Path) -> Result<()> {
        let mut contents = self.files.clone();
        for source in self.files.values() {
            contents.extend(self.libraries(source).await?);
        }
        let layer = self.layer(&contents).with_context(|| format!("build image {}", self.name))?;
        files::write(path, self.archive(&layer)?)
    }

    /// The shared libraries of `program` by their paths in the image; none for a static program.
    async fn libraries(&self, program: &Path) -> Result<BTreeMap<String, PathBuf>> {
        // ldd fails for static programs. A missing file is reported when it is read.
        let listing = Run::new("ldd").args([program]).output().await.unwrap_or_default();
        parse_ldd(&listing).map_err(|library| {
            let image = &self.name;
            let program = program.display();
            anyhow!("build image {image}: {program} needs {library}, which is missing on this machine")
        })
    }

    fn layer(&self, contents: &BTreeMap<String, PathBuf>) -> Result<Vec<u8>> {
        let mut layer = Layer::default();
        layer.folders(FOLDERS.into_iter())?;
        layer.text("etc/passwd", PASSWD)?;
        layer.text("etc/group", GROUP)?;
        layer.text("etc/nsswitch.conf", NSSWITCH)?;
        for (target, source) in contents {
            layer.program(target, source)?;
        }
        for (target, to) in &self.links {
            layer.link(target, to)?;
        }
        if let Some(folder) = &self.data {
            layer.parents(folder)?;
            let mut header = header(tar::EntryType::Directory, 0o755, 0);
            header.set_uid(self.user.into());
            layer.tar.append_data(&mut header, folder, std::io::empty())?;
        }
        layer.finish()
    }

    fn archive(&self, layer: &[u8]) -> std::io::Result<Vec<u8>> {
        let config = json!({
            "architecture": architecture(),
            "os": "linux",
            "config": {"Entrypoint": self.entrypoint, "Env": self.env, "User": format!("{0}:{0}", self.user), "WorkingDir": "/"},
            "rootfs": {"type": "layers", "diff_ids": [format!("sha256:{}", hex::encode(Sha256::digest(layer)))]},
        })
        .to_string();
        let config_name = format!("{}.json", hex::encode(Sha256::digest(&config)));
        let manifest = json!([{"Config": config_name, "RepoTags": [self.name], "Layers": ["layer.tar"]}]).to_string();
        let mut archive = tar::Builder::new(Vec::with_capacity(layer.len() + 8_192));
        for (name, content) in
            [("layer.tar", layer), (config_name.as_str(), config.as_bytes()), ("manifest.json", manifest.as_bytes())]
        {
            archive.append_data(&mut header(tar::EntryType::Regular, 0o644, content.len()), name, content)?;
        }
        archive.into_inner()
    }
}

/// The archive of `image`, such as `peat-node`, for this machine's architecture, if `PEAT_RELEASE` names a folder that
/// `cargo xtask release` wrote.
pub fn of_release(image: &str) -> Option<PathBuf> {
    let folder = std::env::var_os("PEAT_RELEASE").filter(|folder| !folder.is_empty())?;
    Some(Path::new(&folder).join(format!("image-{image}-{}-{}.tar", env!("CARGO_PKG_VERSION"), architecture())))
}

/// Copies the archive of an image to `target`, under another `name`. Configuration and layers stay the same bytes.
pub fn copy_as(archive: &Path, name: &str, target: &Path) -> Result<()> {
    let source = files::at("open", archive, std::fs::File::open(archive))?;
    let mut copy = tar::Builder::new(Vec::new());
    for entry in tar::Archive::new(source).entries()? {
        let mut entry = entry?;
        let path = entry.path()?.into_owned();
        let mut header = entry.header().clone();
        let mut content = Vec::new();
        entry.read_to_end(&mut content)?;
        let pointer = match path.to_str() {
            Some("manifest.json") => Some("/0/RepoTags/0"),
            Some("index.json") => Some("/manifests/0/annotations/io.containerd.image.name"),
            _ => None,
        };
        if let Some(pointer) = pointer {
            let mut document: serde_json::Value = serde_json::from_slice(&content)?;
            *document.pointer_mut(pointer).with_context(|| format!("{} names no image", archive.display()))? =
                name.into();
            content = document.to_string().into_bytes();
        }
        header.set_size(content.len() as u64);
        copy.append_data(&mut header, path, content.as_slice())?;
    }
    files::write(target, copy.into_inner()?)
}

/// Builds a layer. Each folder is written once, before its content.
struct Layer {
    tar: tar::Builder<Vec<u8>>,
    made: BTreeSet<String>,
}

impl Default for Layer {
    fn default() -> Self {
        Self { tar: tar::Builder::new(Vec::new()), made: BTreeSet::new() }
    }
}

impl Layer {
    fn folders<'a>(&mut self, paths: impl Iterator<Item = &'a str>) -> Result<()> {
        for path in paths {
            self.parents(path)?;
            if self.made.insert(path.to_owned()) {
                let mode = if path == "tmp" { 0o1777 } else { 0o755 };
                self.append(tar::EntryType::Directory, mode, &format!("{path}/"), &[])?;
            }
        }
        Ok(())
    }

    fn parents(&mut self, path: &str) -> Result<()> {
        match path.rsplit_once('/') {
            Some((parent, _)) => self.folders(std::iter::once(parent)),
            None => Ok(()),
        }
    }

    fn text(&mut self, path: &str, content: &str) -> Result<()> {
        self.parents(path)?;
        self.append(tar::EntryType::Regular, 0o644, path, content.as_bytes())
    }

    fn program(&mut self, path: &str, source: &Path) -> Result<()> {
        let content = files::at("read", source, std::fs::read(source))?;
        self.parents(path)?;
        self.append(tar::EntryType::Regular, 0o755, path, &content)
    }

    fn link(&mut self, path: &str, to: &str) -> Result<()> {
        self.parents(path)?;
        let mut header = header(tar::EntryType::Symlink, 0o777, 0);
        files::at("archive", Path::new(path), self.tar.append_link(&mut header, path, to))
    }

    fn append(&mut self, kind: tar::EntryType, mode: u32, path: &str, content: &[u8]) -> Result<()> {
        let appended = self.tar.append_data(&mut header(kind, mode, content.len()), path, content);
        files::at("archive", Path::new(path), appended)
    }

    fn finish(self) -> Result<Vec<u8>> {
        files::at("archive", Path::new("layer.tar"), self.tar.into_inner())
    }
}

/// A reproducible header: owner root, time zero.
fn header(kind: tar::EntryType, mode: u32, size: usize) -> tar::Header {
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(kind);
    header.set_mode(mode);
    header.set_size(size as u64);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    header
}

fn relative(path: &str) -> String {
    path.trim_start_matches('/').to_owned()
}

/// Go's name of this machine's architecture, as images have it.
fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

/// Parses ldd's lines `name => /path (address)` or, for the linker itself, `/path (address)`. The kernel's vDSO has no
/// path. `Err` is the name of a missing library.
fn parse_ldd(listing: &str) -> Result<BTreeMap<String, PathBuf>, &str> {
    let mut libraries = BTreeMap::new();
    for line in listing.lines().map(str::trim) {
        if let Some((name, "not found")) = line.split_once(" => ") {
            return Err(name);
        }
        let path = line.rsplit_once(" => ").map_or(line, |(_, path)| path);
        let path = path.split_once(" (").map_or(path, |(path, _)| path);
        if path.starts_with('/') {
            libraries.insert(relative(path), PathBuf::from(path));
        }
    }
    Ok(libraries)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LISTING: &str = "\tlinux-vdso.so.1 (0x00007ffd)\n\tlibc.so.6 => /lib/x86_64-linux-gnu/libc.so.6 (0x00007f1)\n\
                           \t/lib64/ld-linux-x86-64.so.2 (0x00007f2)\n";

    #[test]
    fn ldd_output_yields_libraries_and_linker() {
        let found: Vec<String> = parse_ldd(LISTING).unwrap().into_keys().collect();
        assert_eq!(found, ["lib/x86_64-linux-gnu/libc.so.6", "lib64/ld-linux-x86-64.so.2"]);
        assert!(parse_ldd("\tstatically linked\n").unwrap().is_empty());
        assert_eq!(parse_ldd("\tlibodd.so.1 => not found\n"), Err("libodd.so.1"));
    }

    #[tokio::test]
    async fn image_contains_program_and_libraries_and_is_reproducible() {
        let program = std::env::current_exe().unwrap();
        let dir = std::env::temp_dir().join(format!("peat-image-{}", std::process::id()));
        files::create_dir(&dir).unwrap();
        let image = Image::new("peat.local/test:1").file("/usr/bin/test", &program).link("/bin/t", "/usr/bin/test");
        image.write(&dir.join("a.tar")).await.unwrap();
        image.write(&dir.join("b.tar")).await.unwrap();
        let bytes = std::fs::read(dir.join("a.tar")).unwrap();
        assert!(bytes == std::fs::read(dir.join("b.tar")).unwrap(), "equal inputs give equal bytes");
        copy_as(&dir.join("a.tar"), "peat.local/other:2", &dir.join("b.tar")).unwrap();
        image.name("peat.local/other:2").write(&dir.join("c.tar")).await.unwrap();
        assert!(
            std::fs::read(dir.join("b.tar")).unwrap() == std::fs::read(dir.join("c.tar")).unwrap(),
            "only the name"
        );
        let mut layer = Vec::new();
        let mut archive = tar::Archive::new(bytes.as_slice());
        archive.entries().unwrap().next().unwrap().unwrap().read_to_end(&mut layer).unwrap();
        let mut archive = tar::Archive::new(layer.as_slice());
        let names: Vec<String> =
            archive.entries().unwrap().map(|entry| entry.unwrap().path().unwrap().display().to_string()).collect();
        for wanted in ["usr/", "usr/bin/", "usr/bin/test", "bin/t", "tmp/", "etc/passwd"] {
            assert!(names.iter().any(|name| name == wanted), "{wanted} in {names:?}");
        }
        assert!(names.iter().any(|name| name.contains("libc.so")), "{names:?}");
        files::remove_tree(&dir).unwrap();
    }

    #[tokio::test]
    async fn error_names_missing_program() {
        let image = Image::new("peat.local/test:1").file("/bin/x", Path::new("/no/such/program"));
        let error = image.write(&std::env::temp_dir().join("never.tar")).await.unwrap_err();
        assert!(format!("{error:?}").contains("/no/such/program"), "{error:?}");
    }
}
