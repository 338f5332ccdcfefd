//! What the `init` commands share: where a program has its files, how settings get into its configuration file, and
//! how its service starts.

use crate::config::FILE;
use peat_files::durable::{self, Mode};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Longest path of a Unix socket.
const MAX_SOCKET_BYTES: usize = if cfg!(target_os = "macos") { 103 } else { 107 };

/// The folders of one program.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Folders {
    /// For its configuration and keys.
    pub config: PathBuf,
    /// For its data.
    pub state: PathBuf,
    /// Its socket.
    pub socket: PathBuf,
    /// Whether they are those of the system, which its service uses.
    pub is_system: bool,
}

impl Folders {
    /// All below `dir` if that is given. Otherwise those of the system for root, and of the home folder for other users.
    /// `socket`: that of the service.
    ///
    /// # Errors
    /// There is no home folder, or the path is too long for a socket.
    pub fn new(program: &str, socket: &str, dir: Option<&Path>) -> io::Result<Self> {
        let (config, state) = match dir {
            Some(dir) => std::path::absolute(dir).map(|dir| (dir.clone(), dir.join("data")))?,
            // Only Linux has a service.
            None if cfg!(target_os = "linux") && fs::metadata("/proc/self")?.uid() == 0 => {
                let [config, state] = ["/etc", "/var/lib"].map(|folder| Path::new(folder).join(program));
                return Ok(Self { config, state, socket: socket.into(), is_system: true });
            }
            None => {
                let home =
                    std::env::home_dir().ok_or_else(|| io::Error::other("there is no home directory: use --dir"))?;
                (home.join(".config").join(program), home.join(".local/state").join(program))
            }
        };
        let socket = config.join("api.sock");
        if socket.as_os_str().len() > MAX_SOCKET_BYTES {
            return Err(io::Error::other(format!(
                "{} is too long for a socket: use a shorter --dir",
                socket.display()
            )));
        }
        Ok(Self { config, state, socket, is_system: false })
    }

    /// The configuration file.
    pub fn file(&self) -> PathBuf {
        self.config.join(FILE)
    }

    /// The value of `key` in that file.
    pub fn setting(&self, key: &str) -> Option<String> {
        setting(&self.file(), key)
    }

    /// Checks that the configuration file is not that of another program, which would have the key `foreign`.
    ///
    /// # Errors
    /// It is.
    pub fn check_is_own(&self, foreign: &str) -> io::Result<()> {
        let refusal =
            |_| io::Error::other(format!("{} is of another program: use another --dir", self.file().display()));
        self.setting(foreign).map(refusal).map_or(Ok(()), Err)
    }

    /// Waits until no other process sets up these folders, and keeps others waiting until the result is dropped.
    ///
    /// # Errors
    /// Of the file system.
    pub fn lock(&self) -> io::Result<File> {
        durable::create_folder(&self.config, 0o755)?;
        let folder = File::open(&self.config)?;
        // A file system without locks must not prevent the set-up.
        let _ = folder.lock();
        Ok(folder)
    }

    /// Creates or replaces a file in the folder of the configuration. Returns its path.
    ///
    /// # Errors
    /// Of the file system, with the path.
    pub fn write(&self, name: &str, mode: u32, text: &str) -> io::Result<PathBuf> {
        let path = self.config.join(name);
        durable::create_folder(&self.config, 0o755)?;
        // A service with a user of its own must be able to read the configuration, whatever the umask is.
        durable::replace(&path, Mode::Exact(mode), text.as_bytes())?;
        Ok(path)
    }

    /// Adds settings, each with a comment, to the configuration file. Keys that the file has already stay as they are.
    /// Returns those of them whose value differs.
    ///
    /// # Errors
    /// Of the file system.
    pub fn configure<'a>(&self, settings: &[(&'a str, String, &str)]) -> io::Result<Vec<&'a str>> {
        let mut text = match File::open(self.file()).and_then(peat_files::text::read) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            text => text?,
        };
        let mut kept = Vec::new();
        for (key, value, comment) in settings {
            match self.setting(key) {
                Some(old) => kept.extend((old != *value).then_some(*key)),
                None => {
                    let plain = serde_yaml::from_str::<bool>(value).is_ok();
                    let value = if plain {
                        format!("{value}\n")
                    } else {
                        serde_yaml::to_string(value).map_err(io::Error::other)?
                    };
                    text += &format!("\n# {comment}\n{key}: {value}");
                }
            }
        }
        let mode = fs::metadata(self.file()).map_or(0o644, |file| file.mode() & 0o777);
        self.write(FILE, mode, text.trim_start()).map(|_| kept)
    }

    /// Removes a setting, so that [`Self::configure`] can give it another value.
    ///
    /// # Errors
    /// Of the file system, or the file has the setting in a form that only a person can change.
    pub fn unset(&self, key: &str) -> io::Result<()> {
        if self.setting(key).is_none() {
            return Ok(());
        }
        let mut kept = String::new();
        let mut is_removed = false;
        for line in File::open(self.file()).and_then(peat_files::text::read)?.lines() {
            // A value may go on in further lines, such as a list.
            if !line.starts_with([' ', '-']) {
                is_removed = line.split_once(':').is_some_and(|(name, _)| crate::suggest::plain(name) == key);
            }
            if !is_removed {
                kept += &format!("{line}\n");
            }
        }
        if crate::config::value_in(&kept, key).is_some() || serde_yaml::from_str::<serde_yaml::Value>(&kept).is_err() {
            return Err(io::Error::other(format!("remove `{key}` from {} first", self.file().display())));
        }
        self.write(FILE, fs::metadata(self.file())?.mode() & 0o777, &kept).map(drop)
    }

    /// Enables and restarts the service of `program`, if these are its folders and systemd has it. Returns a sentence
    /// about that, or about how to start the program.
    ///
    /// # Errors
    /// systemd does not start it.
    pub fn start(&self, program: &str) -> io::Result<String> {
        let systemctl =
            |verb| Command::new("systemctl").args([verb, program]).output().ok().filter(|it| it.status.success());
        let has_systemd = self.is_system && Path::new("/run/systemd/system").exists();
        let unit = has_systemd.then(|| systemctl("cat")).flatten();
        // A unit that was copied from an earlier release does not read the file.
        if !unit.is_some_and(|unit| String::from_utf8_lossy(&unit.stdout).contains(FILE)) {
            return Ok(format!("Stop it if it runs. Start it with: {program} --config {}", self.file().display()));
        }
        if systemctl("enable").and_then(|_| systemctl("restart")).is_some() {
            return Ok(format!("The service {program} is enabled and started."));
        }
        Err(io::Error::other(format!("the service does not start: see journalctl -u {program}")))
    }
}

/// The value of `key` in a configuration file. Lists have commas.
pub fn setting(file: &Path, key: &str) -> Option<String> {
    crate::config::value_in(&File::open(file).and_then(peat_files::text::read).ok()?, key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_added_once_and_those_of_the_user_stay() {
        let dir = tempfile::tempdir().unwrap();
        let folders = Folders::new("ferry", "", Some(dir.path())).unwrap();
        fs::write(folders.file(), "# mine\nDECK_SIZE: 3").unwrap();
        let settings =
            [("deck-size", "4"), ("name", "a: #b"), ("on", "true")].map(|(key, it)| (key, it.to_owned(), "Why."));
        for _ in 0..2 {
            assert_eq!(folders.configure(&settings).unwrap(), ["deck-size"]);
            let text = "# mine\nDECK_SIZE: 3\n# Why.\nname: 'a: #b'\n\n# Why.\non: true\n";
            assert_eq!(fs::read_to_string(folders.file()).unwrap(), text);
        }
    }

    #[test]
    fn setting_is_removed_with_all_its_lines_or_not_at_all() {
        let dir = tempfile::tempdir().unwrap();
        let folders = Folders::new("ferry", "", Some(dir.path())).unwrap();
        fs::write(folders.file(), "a: 1\nDECK_CREW:\n- b\n- c\nd: 2\n").unwrap();
        folders.unset("deck-crew").unwrap();
        assert_eq!(fs::read_to_string(folders.file()).unwrap(), "a: 1\nd: 2\n");
        fs::write(folders.file(), "{a: 1, d: 2}").unwrap();
        folders.unset("d").unwrap_err();
    }
}
