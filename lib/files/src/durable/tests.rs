//! What can be seen without a power cut. `agent/tests/api/program.rs` checks the order of the system calls.

use super::unix::open_unreadable_folder;
use super::*;
use std::fs::Permissions;
use std::io::ErrorKind;
use std::os::unix::fs::{PermissionsExt as _, symlink};

const FIRST_TEMPORARY: &str = ".peat-new.0";

fn names(folder: &Path) -> Vec<String> {
    let entries = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let mut names: Vec<_> = entries.collect();
    names.sort();
    names
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o7777
}

#[test]
fn old_content_stays_until_the_new_one_is_whole() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("file");
    replace(&path, Mode::DEFAULT, b"old").unwrap();
    let mut new = NewFile::begin(&path, Mode::DEFAULT).unwrap();
    new.file().write_all(b"new").unwrap();
    assert_eq!(fs::read(&path).unwrap(), b"old");
    new.replace().unwrap();
    assert_eq!(fs::read(&path).unwrap(), b"new");

    drop(NewFile::begin(&path, Mode::DEFAULT).unwrap());
    assert_eq!(fs::read(&path).unwrap(), b"new");
    assert_eq!(names(folder.path()), ["file"]);
}

#[test]
fn file_has_its_mode_before_its_content() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("key");
    // The mode of what a crash has left must not be inherited.
    let abandoned = folder.path().join(".peat-new.0");
    fs::write(&abandoned, "").unwrap();
    fs::set_permissions(&abandoned, Permissions::from_mode(0o666)).unwrap();
    for (wanted, bits) in [(Mode::PRIVATE, 0o600), (Mode::Exact(0o666), 0o666)] {
        let new = NewFile::begin(&path, wanted).unwrap();
        assert_eq!(mode(&folder.path().join(FIRST_TEMPORARY)), bits);
        new.replace().unwrap();
        assert_eq!(mode(&path), bits);
    }
}

#[test]
fn create_never_replaces_a_file() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("key");
    let slower = NewFile::begin(&path, Mode::PRIVATE).unwrap();
    create(&path, Mode::PRIVATE, b"first").unwrap();
    assert_eq!(slower.create().unwrap_err().source.kind(), ErrorKind::AlreadyExists);
    assert_eq!(fs::read(&path).unwrap(), b"first");
    assert_eq!(names(folder.path()), ["key"]);
}

#[test]
fn next_write_removes_what_a_crash_has_left() {
    let folder = tempfile::tempdir().unwrap();
    let new = NewFile::begin(&folder.path().join("a"), Mode::PRIVATE).unwrap();
    let abandoned = folder.path().join(FIRST_TEMPORARY);
    drop(new);
    fs::write(&abandoned, "half of a long file").unwrap();
    assert!(is_temporary(abandoned.file_name().unwrap()));
    replace(&folder.path().join("b"), Mode::PRIVATE, b"whole").unwrap();
    assert_eq!(names(folder.path()), ["b"]);
    assert_eq!(fs::read(folder.path().join("b")).unwrap(), b"whole");
}

#[test]
fn concurrent_writers_never_publish_each_others_files() {
    let folder = tempfile::tempdir().unwrap();
    std::thread::scope(|scope| {
        for writer in 0..4 {
            let path = folder.path().join(writer.to_string());
            scope.spawn(move || {
                for round in 0..50 {
                    let content = format!("{writer} {round}");
                    replace(&path, Mode::PRIVATE, content.as_bytes()).unwrap();
                    assert_eq!(fs::read_to_string(&path).unwrap(), content);
                }
            });
        }
    });
    assert_eq!(names(folder.path()), ["0", "1", "2", "3"]);
}

#[test]
fn writer_whose_file_was_removed_leaves_that_of_another_alone() {
    let folder = tempfile::tempdir().unwrap();
    let first = NewFile::begin(&folder.path().join("first"), Mode::PRIVATE).unwrap();
    fs::remove_file(folder.path().join(FIRST_TEMPORARY)).unwrap();
    let second = NewFile::begin(&folder.path().join("second"), Mode::PRIVATE).unwrap();
    assert_eq!(names(folder.path()), [FIRST_TEMPORARY]);
    assert_eq!(first.replace().unwrap_err().source.kind(), ErrorKind::NotFound);
    second.replace().unwrap();
    assert_eq!(names(folder.path()), ["second"]);
}

#[test]
fn path_of_a_folder_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    for name in ["new/", ".."] {
        let error = replace(&folder.path().join(name), Mode::PRIVATE, b"").unwrap_err();
        assert_eq!(error.source.kind(), ErrorKind::IsADirectory);
    }
}

#[test]
fn links_are_not_followed() {
    let folder = tempfile::tempdir().unwrap();
    let other = folder.path().join("other");
    fs::write(&other, "other").unwrap();
    for name in ["file", ".peat-new.0"] {
        symlink(&other, folder.path().join(name)).unwrap();
    }
    replace(&folder.path().join("file"), Mode::PRIVATE, b"new").unwrap();
    assert_eq!(fs::read(folder.path().join("file")).unwrap(), b"new");
    assert_eq!(fs::read(other).unwrap(), b"other");
}

#[test]
fn only_missing_folders_get_the_mode() {
    let folder = tempfile::tempdir().unwrap();
    fs::set_permissions(folder.path(), Permissions::from_mode(0o755)).unwrap();
    for _ in 0..2 {
        create_folder(&folder.path().join("a/b"), 0o700).unwrap();
    }
    assert_eq!(["", "a", "a/b"].map(|name| mode(&folder.path().join(name))), [0o755, 0o700, 0o700]);
}

#[test]
fn errors_name_the_path_and_keep_their_kind() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("missing/file");
    let error = io::Error::from(replace(&path, Mode::PRIVATE, b"").unwrap_err());
    assert_eq!(error.kind(), ErrorKind::NotFound);
    assert!(error.to_string().starts_with(&format!("write {}: No such file", path.display())), "{error}");
}

#[test]
fn bare_name_is_in_the_working_folder() {
    assert_eq!(parent(Path::new("key")), Path::new("."));
    assert_eq!(parent(Path::new("/key")), Path::new("/"));
}

#[test]
#[cfg(target_os = "linux")]
fn file_is_written_to_a_folder_that_may_not_be_read() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("report");
    // Root may read any folder, so the test opens it as others must.
    let mut new = NewFile::begin_in(open_unreadable_folder(folder.path()).unwrap(), &path, Mode::DEFAULT).unwrap();
    new.file().write_all(b"whole").unwrap();
    new.replace().unwrap();
    assert_eq!(fs::read(path).unwrap(), b"whole");
}

#[test]
fn name_of_a_temporary_file_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let error = replace(&folder.path().join(".peat-new.0"), Mode::DEFAULT, b"mine").unwrap_err();
    assert_eq!(error.source.kind(), ErrorKind::InvalidFilename);
    assert!(names(folder.path()).is_empty());
}
