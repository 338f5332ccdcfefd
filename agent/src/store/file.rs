//! Opens the state file, and migrates one of an earlier format. A damaged one is quarantined: it gets another name.

use super::StoreError;
use super::key::Key;
use super::tables::{self, FORMAT, State};
use peat_agent_core::upgrade::Step;
use peat_files::durable::{self, DEFAULT_FOLDER_MODE};
use redb::backends::{FileBackend, InMemoryBackend};
use redb::{Builder, Database, Error, StorageBackend};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

/// The state is small, and mostly written.
const CACHE_BYTES: usize = 2 << 20;

/// The number at byte 16 of a bbolt file, which the Persys compute agent has.
const BBOLT_MAGIC: u32 = 0xED0C_DAED;

/// Opens or creates the state file, and reads it. Returns no database if the file cannot be written at the moment.
pub(super) fn open(path: &Path) -> Result<(Option<Database>, State), StoreError> {
    let failed = |error: &dyn std::fmt::Display| StoreError(format!("{}: {error}", path.display()));
    let folder = folder(path);
    durable::create_folder(folder, DEFAULT_FOLDER_MODE).map_err(|error| failed(&error.source))?;
    if is_bbolt(path).map_err(|error| failed(&error))? {
        return Err(failed(
            &"the Persys compute agent wrote this file: stop that agent, set --state-path to another file of this \
              directory, and apply its workloads again, which keeps their volumes",
        ));
    }
    let mut opened = load(path);
    if let Err(error) = &opened
        && is_damage(error)
    {
        let time = crate::clock::now().seconds();
        let quarantined = format!("{}.damaged-{time}", path.display());
        fs::rename(path, &quarantined).map_err(|error| failed(&error))?;
        tracing::error!(%error, "the state of the agent is damaged: it is kept as {quarantined}, and read from the runtimes");
        opened = load(path);
    }
    let (database, state) = match opened {
        Ok((database, state)) => (Some(database), state),
        Err(Error::DatabaseAlreadyOpen) => {
            return Err(failed(&"another agent uses this file: stop it, or choose another file"));
        }
        Err(error) => {
            tracing::warn!(%error, "cannot write the state of the agent: orders are refused until that works");
            (None, load_copy(path).map_err(|error| failed(&error))?)
        }
    };
    if state.format > FORMAT {
        return Err(failed(&"a newer agent wrote this file: install that version again, or move the file elsewhere"));
    }
    // Sync the folder, or a crash of the machine could lose a new file.
    durable::sync_folder(folder).map_err(|error| failed(&error.source))?;
    Ok((database, state))
}

pub(super) fn folder(path: &Path) -> &Path {
    path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or_else(|| Path::new("."))
}

/// The folder with the keys of the records.
pub(super) fn keys(path: &Path) -> PathBuf {
    path.with_added_extension("keys")
}

fn builder() -> Builder {
    let mut builder = Database::builder();
    builder.set_cache_size(CACHE_BYTES).set_check_integrity_on_open(true);
    builder
}

/// Opens or creates a file that can be written.
pub(super) fn load(path: &Path) -> Result<(Database, State), Error> {
    let mut database = create(path)?;
    let keys = keys(path);
    let state = tables::load(&database, &keys)?;
    if state.format < FORMAT {
        // The agent that takes over after a failed trial could not read the new format.
        if path.with_file_name("system").join(Step::Switched.name()).exists() {
            return Err(io::Error::other("its format stays until this revision of Peat is confirmed").into());
        }
        // Into a new file, because the free pages of the old one have secrets.
        let new = path.with_added_extension("new");
        let _ = fs::remove_file(&new);
        let migrated = create(&new)?;
        tables::migrate(&database, &migrated, &keys)?;
        durable::rename(&new, path).map_err(|error| error.source)?;
        database = migrated;
    }
    // A crash after a delete leaves a key, and so does a lost file.
    if state.format <= FORMAT {
        for entry in fs::read_dir(keys).into_iter().flatten().flatten() {
            if !state.records.iter().any(|record| entry.file_name() == record.id.as_str()) {
                Key::destroy(&entry.path())?;
            }
        }
    }
    Ok((database, state))
}

fn create(path: &Path) -> Result<Database, Error> {
    let file = OpenOptions::new().read(true).write(true).create(true).truncate(false).mode(0o600).open(path)?;
    Ok(builder().create_with_backend(FileBackend::new(file)?)?)
}

/// Reads a file that cannot be written, through a copy in memory.
fn load_copy(path: &Path) -> Result<State, Error> {
    let content = fs::read(path)?;
    let memory = InMemoryBackend::new();
    memory.set_len(content.len() as u64)?;
    memory.write(0, &content)?;
    tables::load(&builder().create_with_backend(memory)?, &keys(path))
}

fn is_bbolt(path: &Path) -> io::Result<bool> {
    let mut start = [0; 20];
    match File::open(path).and_then(|mut file| file.read_exact(&mut start)) {
        Ok(()) => Ok(start.ends_with(&BBOLT_MAGIC.to_le_bytes())),
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof) => Ok(false),
        Err(error) => Err(error),
    }
}

fn is_damage(error: &Error) -> bool {
    match error {
        Error::Corrupted(_) | Error::UpgradeRequired(_) => true,
        Error::Io(error) => matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof),
        _ => false,
    }
}
