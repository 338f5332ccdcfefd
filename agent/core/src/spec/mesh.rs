//! How a spec names images and files that travel through the mesh. Each name has a hash, so a signature covers the content.

use super::Spec;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::fmt::{self, Display, Formatter};

/// No registry on the internet has this name.
const REGISTRY: &str = "peat.internal/";

const FILE_PREFIX: &str = "peat:";

/// What a tag of 128 characters leaves beside a hash.
const MAX_LABEL: usize = 63;

fn is_hash(text: &str) -> bool {
    text.len() == 64 && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

/// An image of the mesh: `peat.internal/REPOSITORY:LABEL-DIGEST`. The digest is in the tag, because an image that Docker
/// loads has no other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MeshImage<'a> {
    /// Its repository in the mesh.
    pub repository: &'a str,
    /// For people: the tag that it had.
    pub label: &'a str,
    /// The SHA-256 of its manifest, in hexadecimal.
    pub digest: &'a str,
}

impl<'a> MeshImage<'a> {
    /// None for any other image.
    pub fn parse(name: &'a str) -> Option<Self> {
        let (repository, tag) = name.strip_prefix(REGISTRY)?.split_once(':')?;
        let (label, digest) = tag.rsplit_once('-').filter(|(_, digest)| is_hash(digest))?;
        Some(Self { repository, label, digest })
    }
}

impl Display for MeshImage<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{REGISTRY}{}:{:.MAX_LABEL$}-{}", self.repository, self.label, self.digest)
    }
}

/// A file of the mesh: `peat:SHA256:SIZE`. Its hash is also the key that encrypts it there, so it belongs in no report.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MeshFile {
    /// In hexadecimal.
    pub sha256: String,
    /// Its bytes.
    pub size: u64,
}

impl MeshFile {
    /// None for any other text.
    pub fn parse(text: &str) -> Option<Self> {
        let (sha256, size) = text.strip_prefix(FILE_PREFIX)?.split_once(':').filter(|(hash, _)| is_hash(hash))?;
        Some(Self { sha256: sha256.to_owned(), size: size.parse().ok()? })
    }

    /// Its name in the mesh and on the agent's disk, which does not reveal the key.
    pub fn id(&self) -> String {
        hex::encode(Sha256::digest(format!("peat-agent file {}", self.sha256)))
    }
}

impl Display for MeshFile {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{FILE_PREFIX}{}:{}", self.sha256, self.size)
    }
}

impl Spec {
    /// The images that it needs from the mesh.
    pub fn mesh_images(&self) -> Vec<MeshImage<'_>> {
        match self {
            Self::Container(container) => MeshImage::parse(&container.image).into_iter().collect(),
            Self::Compose(compose) => compose.images.values().filter_map(|image| MeshImage::parse(image)).collect(),
            Self::Vm(_) | Self::System(_) => Vec::new(),
        }
    }

    /// The files that it needs from the mesh, each with a name for people.
    pub fn mesh_files(&self) -> Vec<(String, MeshFile)> {
        match self {
            Self::Container(_) => Vec::new(),
            Self::Compose(compose) => {
                compose.files.iter().filter_map(|(path, file)| Some((path.clone(), file.in_mesh.clone()?))).collect()
            }
            Self::System(system) => system.binaries().map(|(name, file)| (name.to_owned(), file.clone())).collect(),
            Self::Vm(vm) => {
                let disks = vm.disks.iter().map(|disk| (format!("the disk {}", disk.device), &disk.path));
                let boot = vm.kernel.iter().flat_map(|it| [("the kernel", &it.image), ("the initrd", &it.initrd)]);
                let paths = disks.chain(boot.map(|(name, path)| (name.to_owned(), path)));
                paths.filter_map(|(name, path)| Some((name, MeshFile::parse(path)?))).collect()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_have_their_hash() {
        let (hash, label) = ("a".repeat(64), "v-".repeat(60));
        let name = MeshImage { repository: "registry.example_5000/app", label: &label, digest: &hash }.to_string();
        let image = MeshImage::parse(&name).unwrap();
        assert_eq!((image.repository, image.digest), ("registry.example_5000/app", hash.as_str()));
        assert_eq!(name.split_once(':').unwrap().1.len(), 128);
        for other in ["peat.internal/app:1-2", &format!("app:1-{hash}"), &format!("peat.internal/app@sha256:{hash}")] {
            assert_eq!(MeshImage::parse(other), None, "{other}");
        }
        let file = MeshFile { sha256: hash, size: 7 };
        assert_eq!((MeshFile::parse(&file.to_string()).as_ref(), MeshFile::parse("peat:../a:7")), (Some(&file), None));
        assert_ne!(file.id(), file.sha256);
    }
}
