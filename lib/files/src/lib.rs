//! Configuration files that are reloaded while a process runs: certificates, keys, tokens, policies. Also
//! [`durable`], which writes files so that they survive a power cut.
//!
//! ```no_run
//! # use peat_files::{FileError, FileSource, WatchedFiles};
//! # fn main() -> Result<(), FileError> {
//! let source = FileSource::new("motto-file", "/etc/motto".as_ref());
//! let parse = |[source]: [&FileSource; 1], [content]: [&[u8]; 1]| source.text(content).map(str::to_owned);
//! let (files, motto) = WatchedFiles::open([source], Box::new(parse))?;
//! # Ok(())
//! # }
//! ```

pub mod durable;
pub mod hkdf;
pub mod key_file;
pub mod pem;
pub mod portable;
pub mod text;
pub mod tls;
pub mod token;
mod watched;
pub mod x509;

pub use watched::{Checked, FileError, FileSource, Parse, WatchedFiles, follow};
