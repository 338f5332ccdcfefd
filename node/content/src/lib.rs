//! The content of files: how a node stores it, and how it travels between neighbours.
//!
//! A file is a document of the collection `peat.files`, its [`Description`], which replicates like any other. The bytes
//! follow only to nodes that want them. `library`, `catalog` and `exchange` decide without I/O, and [`Contents`] runs them.

mod catalog;
mod delta;
mod description;
mod disk;
mod encryption;
mod exchange;
mod library;
#[cfg(feature = "sim")]
pub mod memory;
mod platforms;
mod release;
mod service;
mod spec;
mod values;
mod wire;

pub use catalog::{ContentRef, Mode, Totals};
pub use description::{ATTACHMENTS, Description, DescriptionError, Priority, Usage, View, file_key, names_node};
pub use disk::backup::{ContentFolder, restore_content};
pub use disk::{HAS_FILES_FILE, OpenError, has_content, is_in_use, is_outdated, quarantined_files};
pub use encryption::ContentKey;
pub use exchange::{Conditions, State, Status, Violation};
pub use library::{Holder, ImageError, ImageOptions, LOCKS, Listed, NewImage, Plan, Removal, Write};
pub use release::{Delivered, Lock, Locked, Role};
pub use service::{Config, Contents, Draining, Lease, Link, Progress, PutError, Reader, Upload};
pub use spec::{Hash, MAX_BYTES, Spec};
pub use values::Recipients;

/// The folder of the content, in the data folder.
pub const FOLDER: &str = "files";
