//! Container images as files of a mesh: their names, and the archives that they come in.

mod archive;
mod name;

pub use archive::{Archive, Blob, Image};
pub use name::{Entry, FOLDER, Reference, Repository, Version, digest_hex};
