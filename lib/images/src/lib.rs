//! Container images as files of a mesh: their names, and the archives that they come in.

mod archive;
mod name;

pub use archive::{Archive, Blob, Image, MAX_DEPTH, MAX_JSON_BYTES};
pub use name::{Entry, FOLDER, Reference, Repository, Version, digest_hex};
