//! Which blobs of an image a node needs for its platforms.

use crate::description::Usage;
use peat_images::platform;

/// What a blob of an image is to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Need {
    /// A layer for other platforms.
    None,
    /// Some clients ask for it: the manifests of other platforms, and attestations.
    Optional,
    /// No pull works without it.
    Required,
}

/// What each blob of an image is to a node with these platforms. If the image has none of them, the node needs all.
pub(crate) fn needs<'a>(
    blobs: impl Iterator<Item = &'a Usage> + Clone + 'a,
    platforms: &'a [String],
) -> impl Iterator<Item = Need> + 'a {
    let is_own =
        |usage: &Usage| usage.platforms.iter().any(|it| platforms.iter().any(|own| platform::matches(own, it)));
    let has_own = blobs.clone().any(is_own);
    blobs.map(move |usage| match !has_own || usage.platforms.is_empty() || is_own(usage) {
        true if !usage.is_attestation => Need::Required,
        false if usage.is_layer => Need::None,
        _ => Need::Optional,
    })
}
