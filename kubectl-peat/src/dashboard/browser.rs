//! Opens the dashboard in the user's browser.
//!
//! Other users of a machine can read the arguments of its processes. So the browser does not get the address with the
//! token, but the name of a private file that redirects to it.

use std::env;
use std::io::{self, IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use tempfile::TempPath;
use tokio::process::Command;

use crate::output;

/// Returns the file that redirects to `url`, which is removed when it is dropped. None if no browser was started.
pub(crate) fn open(url: &str) -> Option<TempPath> {
    for opener in openers() {
        match start(&opener, url) {
            Ok(redirect) => return Some(redirect),
            Err(error) => output::note(&format!("kubectl peat: cannot start {}: {error}", opener.display())),
        }
    }
    None
}

/// The commands that may open a file. There is none in a script, or without a desktop.
fn openers() -> Vec<PathBuf> {
    if let Some(browsers) = env::var_os("BROWSER") {
        return env::split_paths(&browsers).filter(|browser| !browser.as_os_str().is_empty()).collect();
    }
    let has_desktop = env::var_os("DISPLAY").is_some() || env::var_os("WAYLAND_DISPLAY").is_some();
    match env::consts::OS {
        _ if !io::stdout().is_terminal() => Vec::new(),
        "macos" => vec!["open".into()],
        "windows" => vec!["explorer".into()],
        _ if has_desktop => vec!["xdg-open".into()],
        _ => Vec::new(),
    }
}

fn start(opener: &Path, url: &str) -> io::Result<TempPath> {
    // Only its owner may read a temporary file.
    let mut redirect = tempfile::Builder::new().prefix("peat-dashboard-").suffix(".html").tempfile()?;
    writeln!(redirect, r#"<!doctype html><meta http-equiv="refresh" content="0; url={url}"><title>Peat</title>"#)?;
    let mut command = command(opener, &redirect.path().to_string_lossy());
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    // Otherwise Ctrl-C would also end a browser that this command has started, with all its windows.
    #[cfg(unix)]
    command.process_group(0);
    command.spawn()?;
    Ok(redirect.into_temp_path())
}

/// `opener`: the path of a binary, or a command with arguments. In those, `%s` stands for the file.
fn command(opener: &Path, file: &str) -> Command {
    let line = opener.to_string_lossy();
    let words = if opener.is_file() { vec![&*line] } else { line.split_whitespace().collect() };
    let mut command = Command::new(words.first().copied().unwrap_or_default());
    command.args(words.iter().skip(1).map(|word| word.replace("%s", file)));
    if !line.contains("%s") {
        command.arg(file);
    }
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn browser_may_have_arguments_or_a_path_with_spaces() {
        let binary = tempfile::Builder::new().prefix("my browser").tempfile().unwrap();
        for (opener, arguments) in [
            (Path::new("firefox --new-window"), &["--new-window", "page.html"][..]),
            (Path::new("firefox --url=%s -P"), &["--url=page.html", "-P"]),
            (binary.path(), &["page.html"]),
        ] {
            assert_eq!(Vec::from_iter(command(opener, "page.html").as_std().get_args()), arguments);
        }
    }
}
