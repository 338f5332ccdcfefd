//! Reads files and folders below the folder of a compose project, within the limit of an order.

use super::Sources;
use glob::{MatchOptions, Pattern};
use peat_agent_core::spec::{MAX_PROJECT_BYTES, ProjectFile};
use peat_proto::agent::persys::agent::v1 as proto;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Component, Path, PathBuf};

/// If files can travel apart, a file that the compose file names stays in the order up to this size.
const NAMED_BYTES: u64 = 64 << 10;

/// A file within a folder stays up to this size, while the order has less than [`SMALL_ORDER_BYTES`].
const SMALL_BYTES: u64 = 16 << 10;
const SMALL_ORDER_BYTES: usize = 128 << 10;

/// How a file may travel.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Transport {
    /// In the order, since it is read here.
    Order,
    /// In the order unless it is large, since compose may read it.
    OrderIfSmall,
    Any,
}

/// A file of a workload that cannot be sent.
#[derive(Debug, thiserror::Error)]
#[error("{}: {reason}", path.display())]
pub struct FileError {
    pub(super) path: PathBuf,
    pub(super) reason: String,
}

/// The files that are sent with a compose file.
pub(super) struct Bundle<'a> {
    /// The project's folder, without links.
    root: PathBuf,
    pub(super) files: BTreeMap<PathBuf, proto::ProjectFile>,
    bytes: usize,
    /// Takes the files that travel through the mesh. None: none can.
    sources: Option<&'a mut Sources>,
}

impl<'a> Bundle<'a> {
    /// `bytes`: the size of the compose file.
    pub(super) fn new(folder: &Path, bytes: usize, sources: Option<&'a mut Sources>) -> Result<Self, FileError> {
        let root = folder
            .join(".")
            .canonicalize()
            .map_err(|error| FileError { path: folder.to_owned(), reason: error.to_string() })?;
        Ok(Self { root, files: BTreeMap::new(), bytes, sources })
    }

    pub(super) fn absolute(&self, path: &Path) -> PathBuf {
        self.root.join(path)
    }

    pub(super) fn error(&self, path: &Path, reason: impl ToString) -> FileError {
        FileError { path: self.absolute(path), reason: reason.to_string() }
    }

    /// Whether there is anything at a path, even a broken link.
    pub(super) fn has(&self, path: &Path) -> bool {
        !self.absolute(path).symlink_metadata().is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
    }

    /// The path in the project for a reference in the folder `base`. None if it names the agent's machine.
    pub(super) fn resolve(&self, base: &Path, reference: &str) -> Result<Option<PathBuf>, FileError> {
        if reference.starts_with(['/', '~']) {
            return Ok(None);
        }
        let mut path = base.to_owned();
        for component in Path::new(reference).components() {
            match component {
                Component::ParentDir if !path.pop() => return Err(self.error(&base.join(reference), OUTSIDE)),
                Component::Normal(name) => path.push(name),
                _ => {}
            }
        }
        Ok(Some(path))
    }

    /// Adds a file, and returns its content.
    pub(super) fn read(&mut self, path: &Path) -> Result<Vec<u8>, FileError> {
        if self.add_entry(path, Transport::Order)? {
            return Err(self.error(path, "it is a directory, and must be a file"));
        }
        Ok(self.files[path].content.clone())
    }

    /// Adds a file, or a folder with all that it has.
    pub(super) fn add(&mut self, path: &Path) -> Result<(), FileError> {
        self.add_tree(path, &Ignored::default(), Transport::OrderIfSmall)
    }

    /// Whether images are built here and travel through the mesh, so that no context is needed on the machine.
    pub(super) fn sends_images(&self) -> bool {
        self.sources.as_ref().is_some_and(|sources| !sources.is_direct)
    }

    /// Adds the context of a build, without what its `.dockerignore` excludes.
    pub(super) fn add_context(&mut self, context: &Path, dockerfile: Option<&Path>) -> Result<(), FileError> {
        // Older versions of compose still look for the folder.
        if self.sends_images() {
            return self.add_entry(context, Transport::Any).map(drop);
        }
        let own = dockerfile.map(|file| file.with_added_extension("dockerignore"));
        let list = own.into_iter().chain([context.join(".dockerignore")]).find(|list| self.has(list));
        let list = list.map(|list| self.read(&list)).transpose()?.unwrap_or_default();
        self.add_tree(context, &Ignored::parse(context, &String::from_utf8_lossy(&list)), Transport::Any)
    }

    fn add_tree(&mut self, path: &Path, ignored: &Ignored, transport: Transport) -> Result<(), FileError> {
        let is_folder = match ignored.has(path) {
            true => {
                ignored.has_exception_below(path) && self.absolute(path).symlink_metadata().is_ok_and(|it| it.is_dir())
            }
            false => self.add_entry(path, transport)?,
        };
        if is_folder {
            let names = fs::read_dir(self.absolute(path))
                .and_then(|entries| entries.map(|entry| Ok(entry?.file_name())).collect());
            let names: BTreeSet<_> = names.map_err(|error| self.error(path, error))?;
            names.iter().try_for_each(|name| self.add_tree(&path.join(name), ignored, Transport::Any))?;
        }
        Ok(())
    }

    /// Adds one file or folder, and returns whether it is a folder. A link is sent as a copy of its target.
    fn add_entry(&mut self, path: &Path, transport: Transport) -> Result<bool, FileError> {
        if let Some(known) =
            self.files.get(path).filter(|known| transport == Transport::Any || known.mesh_file.is_empty())
        {
            return Ok(known.is_folder);
        }
        let file = self.read_entry(path, transport).map_err(|error| self.error(path, error))?;
        self.bytes += file.path.len() + file.content.len() + file.mesh_file.len() + ProjectFile::OVERHEAD;
        if self.bytes > MAX_PROJECT_BYTES {
            let reason = match self.sources {
                Some(_) => "with it the project has more files than an order can list: put them into an image",
                None => {
                    "with it the project has more than the 1 MiB that can be sent: add `--with-images`, or put it \
                     into an image, or on the agent's machine under an absolute path"
                }
            };
            return Err(self.error(path, reason));
        }
        let is_folder = file.is_folder;
        self.files.insert(path.to_owned(), file);
        Ok(is_folder)
    }

    fn read_entry(&mut self, path: &Path, transport: Transport) -> io::Result<proto::ProjectFile> {
        let name = path.to_str().ok_or_else(|| io::Error::other("its name is not UTF-8"))?;
        let target = self.absolute(path).canonicalize()?;
        if !target.starts_with(&self.root) {
            return Err(io::Error::other(format!("it links to {}, and {OUTSIDE}", target.display())));
        }
        let metadata = target.metadata()?;
        let mut content = Vec::new();
        let mut mesh_file = String::new();
        let stays = match transport {
            Transport::Order => true,
            Transport::OrderIfSmall => metadata.len() <= NAMED_BYTES,
            Transport::Any => metadata.len() == 0 || metadata.len() <= SMALL_BYTES && self.bytes < SMALL_ORDER_BYTES,
        };
        if metadata.is_file()
            && !stays
            && let Some(sources) = self.sources.as_mut()
        {
            mesh_file = sources.add(&target)?;
        } else if metadata.is_file() {
            File::open(target)?.take(MAX_PROJECT_BYTES as u64).read_to_end(&mut content)?;
        } else if !metadata.is_dir() {
            return Err(io::Error::other("it is neither a file nor a directory"));
        }
        Ok(proto::ProjectFile {
            path: if name.is_empty() { "." } else { name }.to_owned(),
            content,
            mesh_file,
            mode: (metadata.permissions().mode() & 0o777).cast_signed(),
            is_folder: metadata.is_dir(),
            uid: metadata.uid(),
            gid: metadata.gid(),
            ..Default::default()
        })
    }
}

const OUTSIDE: &str = "only files below the directory of the compose file are sent: move it there, or write an \
                       absolute path of the agent's machine";

/// The patterns of a `.dockerignore`, each with whether it excludes.
#[derive(Default)]
struct Ignored {
    context: PathBuf,
    patterns: Vec<(Pattern, bool)>,
}

impl Ignored {
    fn parse(context: &Path, list: &str) -> Self {
        let lines = list.trim_start_matches('\u{feff}').lines().filter(|line| !line.starts_with('#')).map(str::trim);
        let patterns = lines.filter_map(|line| {
            let text =
                line.trim_start_matches('!').trim().trim_start_matches("./").trim_matches('/').replace("[^", "[!");
            // Docker also takes `**` as a part of a name.
            let pattern = Pattern::new(&text).or_else(|_| Pattern::new(&text.replace("**", "**/*")));
            Some((pattern.ok()?, !line.starts_with('!')))
        });
        Self { context: context.to_owned(), patterns: patterns.collect() }
    }

    /// The last pattern that matches a path, or a folder above it, decides.
    fn has(&self, path: &Path) -> bool {
        let path = path.strip_prefix(&self.context).unwrap_or(path);
        self.patterns
            .iter()
            .rfind(|(pattern, _)| matches_path_or_parent(pattern, path))
            .is_some_and(|(_, excludes)| *excludes)
    }

    fn has_exception_below(&self, folder: &Path) -> bool {
        let folder = folder.strip_prefix(&self.context).unwrap_or(folder);
        let mut exceptions =
            self.patterns.iter().filter(|(_, excludes)| !excludes).map(|(pattern, _)| pattern.as_str());
        exceptions.any(|text| text.contains(['*', '?', '[']) || Path::new(text).starts_with(folder))
    }
}

/// A pattern that matches a directory also applies to everything in it.
fn matches_path_or_parent(pattern: &Pattern, path: &Path) -> bool {
    let options = MatchOptions { require_literal_separator: true, ..MatchOptions::new() };
    path.ancestors().any(|path| path != "" && pattern.matches_path_with(path, options))
}
