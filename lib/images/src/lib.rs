//! Container images and other OCI artifacts: their names in a mesh, their manifests, and the archives that they come in.

mod archive;
mod manifest;
mod name;
mod packed;
pub mod platform;
pub mod trial;

pub use archive::{Archive, Blob, Image};
pub use manifest::{
    INDEX_TYPE, Link, LinkKind, MANIFEST_AND_INDEX_TYPES, MAX_DEPTH, MAX_JSON_BYTES, Manifest, is_manifest_type,
};
pub use name::{Entry, FOLDER, Reference, Repository, Version, digest_hex};
pub use packed::{Packed, Part};
