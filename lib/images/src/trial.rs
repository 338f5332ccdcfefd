//! The image by which a Kubernetes node proves that it pulls from its site's registry.
//!
//! A site serves it below the host of any registry. Its tag is an architecture, `-` and any text. With a random text, no
//! other registry has it.

use crate::packed::{Packed, Part};
use std::sync::LazyLock;

/// Its repository, below a host.
pub const REPOSITORY: &str = "peat.mesh/trial";

const ARCHITECTURES: [&str; 6] = ["amd64", "arm64", "arm", "ppc64le", "riscv64", "s390x"];

static IMAGES: LazyLock<[Packed; 6]> = LazyLock::new(|| ARCHITECTURES.map(Packed::empty_image));

/// The manifest with this tag.
pub fn manifest(tag: &str) -> Option<&'static Part> {
    let (architecture, _) = tag.split_once('-')?;
    ARCHITECTURES.iter().position(|known| *known == architecture).map(|index| &IMAGES[index].manifest)
}

/// The manifest or blob with this hash.
pub fn part(sha256: &str) -> Option<&'static Part> {
    IMAGES.iter().find_map(|image| image.part(sha256))
}
