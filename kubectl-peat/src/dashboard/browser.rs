//! Opens the dashboard in the user's browser.
//!
//! Other users of a machine can read the arguments of its processes. So the browser does not get the address with the
//! token, but the name of a private file that redirects to it.

use std::env;
use std::ffi::OsString;
use std::io::{self, IsTerminal as _, Write as _};
use std::process::Stdio;

use tempfile::TempPath;
use tokio::process::Command;

use crate::output;

/// Returns the file that redirects to `url`, which is removed when it is dropped. None if no browser was started.
pub(crate) fn open(url: &str) -> Option<TempPath> {
    let opener = opener()?;
    match start(&opener, url) {
        Ok(redirect) => Some(redirect),
        Err(error) => {
            output::note(&format!("Open the address yourself: cannot start {}: {error}", opener.display()));
            None
        }
    }
}

/// The command that opens a file. None in a script, or without a desktop.
fn opener() -> Option<OsString> {
    if let Some(browser) = env::var_os("BROWSER") {
        return (!browser.is_empty()).then_some(browser);
    }
    if !io::stdout().is_terminal() {
        return None;
    }
    let has_desktop = env::var_os("DISPLAY").is_some() || env::var_os("WAYLAND_DISPLAY").is_some();
    match env::consts::OS {
        "macos" => Some("open".into()),
        "windows" => Some("explorer".into()),
        _ => has_desktop.then(|| "xdg-open".into()),
    }
}

fn start(opener: &OsString, url: &str) -> io::Result<TempPath> {
    // Only its owner may read a temporary file.
    let mut redirect = tempfile::Builder::new().prefix("peat-dashboard-").suffix(".html").tempfile()?;
    writeln!(redirect, r#"<!doctype html><meta http-equiv="refresh" content="0; url={url}"><title>Peat</title>"#)?;
    let mut command = Command::new(opener);
    command.arg(redirect.path()).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    // Otherwise Ctrl-C would also end a browser that this command has started, with all its windows.
    #[cfg(unix)]
    command.process_group(0);
    command.spawn()?;
    Ok(redirect.into_temp_path())
}
