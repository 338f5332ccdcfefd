//! What the command lines of all programs share: configuration in layers, the log, values, suggestions and output.

pub mod config;
pub mod consent;
pub mod hidden;
pub mod log;
pub mod output;
pub mod recent;
pub mod selector;
#[cfg(unix)]
pub mod setup;
pub mod suggest;
pub mod usage;
pub mod value;

/// What `--version` prints after the name of a program: the version, and the commit of an optimised build.
pub const VERSION_LINE: &str = env!("PEAT_VERSION_LINE");

/// Exit code for flags and configuration that cannot be used (`EX_USAGE` of sysexits.h): a restart does not help.
pub const EXIT_USAGE: u8 = 64;
