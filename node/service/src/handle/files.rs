//! Files of a node: their descriptions in the store, and their content.

use super::{Backend, HandleError, NodeHandle};
use crate::changes::blocking;
use peat_content::{
    ContentKey, Contents, Description, DescriptionError, Hash, Lease, Priority, PutError, State, Status, Upload, View,
};
use peat_images::{Entry, Version};
use peat_node_core::docs::lifecycle::Ttl;
use peat_node_core::event::{Edit, RequestError, UnsentKind, UnsentQuery, WriteOptions};
use peat_node_core::ids::{Collection, FILE_COLLECTION, Key};
use peat_store::Position;
use peat_store::encryption::documents::DocumentCipher;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::Duration;
use tokio::time::Instant;

/// The key of a listed file, with the file or the reason why it cannot be read.
type ListedFile = (Key, Result<File, FileError>);

/// How often a caller that waits for content looks whether the file was replaced or deleted.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Why an operation on a file failed.
#[expect(missing_docs, reason = "the messages describe the variants")]
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    #[error("this node stores no files: start it with `--files wanted` or `--files all`")]
    Off,
    #[error("the node has started, but is still reading its catalog of files: try again")]
    Loading,
    #[error("the name of the file {0}")]
    Name(&'static str),
    #[error("there is no such file")]
    NotFound,
    #[error(transparent)]
    Description(#[from] DescriptionError),
    #[error(transparent)]
    Put(#[from] PutError),
    #[error(transparent)]
    Node(#[from] HandleError),
}

/// What a caller says about a file that it puts.
#[derive(Debug, Clone)]
pub struct NewFile {
    /// Its media type.
    pub content_type: String,
    /// Its priority on links.
    pub priority: Priority,
    /// The nodes that fetch it without being asked.
    pub targets: Vec<String>,
    /// When it expires.
    pub ttl: Option<Ttl>,
    /// The hash that it must have.
    pub sha256: Option<Hash>,
}

/// A file, seen from this node.
#[derive(Debug)]
pub struct File {
    /// Its document in `peat.files`.
    pub description: Description,
    /// None if this node cannot decrypt it.
    pub view: Option<View>,
    /// How much of the content is here.
    pub status: Status,
}

/// The key of the description of a file.
pub fn file_key(name: &str) -> Result<Key, FileError> {
    peat_client::files::check_name(name).map_err(FileError::Name)?;
    peat_content::file_key(name).ok_or(FileError::Name("is not valid"))
}

fn collection() -> Result<Collection, FileError> {
    Collection::parse(FILE_COLLECTION).map_err(|_| FileError::Off)
}

impl NodeHandle {
    /// The content of files. Fails with `--files none`, and until [`Self::wait_for_files`] has resolved.
    pub fn contents(&self) -> Result<&Contents, FileError> {
        let contents = self.backend()?.contents.as_ref().ok_or(FileError::Off)?;
        if contents.is_available() { Ok(contents) } else { Err(FileError::Loading) }
    }

    /// Resolves when the node has started, and has read its catalog of files if it has one.
    pub async fn wait_for_files(&self) {
        self.wait_until_started().await;
        if let Ok(Backend { contents: Some(contents), .. }) = self.backend() {
            contents.wait_until_available().await;
        }
    }

    /// Begins a put of `size` bytes, or of an unknown number (0).
    pub fn upload(&self, size: u64) -> Result<Upload, FileError> {
        Ok(self.contents()?.upload(size, ContentKey::of(&self.backend()?.document_cipher))?)
    }

    /// Ends a put. Returns when content and description are durable.
    pub async fn put_file(&self, key: Key, upload: Upload, new: NewFile) -> Result<File, FileError> {
        let (view, _lease) = upload.finish(new.content_type.clone(), new.sha256).await?;
        self.describe_file(key, view, new).await
    }

    /// A put of the bytes that the file has already. None unless it is here, with the hash of `new` and the present key.
    pub async fn keep_file(&self, key: &Key, new: NewFile) -> Result<Option<File>, FileError> {
        let contents = self.contents()?;
        let cipher = &self.backend()?.document_cipher;
        let found = self.file(key).await.ok().filter(|file| file.status.state == State::Here);
        let Some(view) = found.and_then(|file| file.view).filter(|view| has_same_bytes(view, &new, cipher)) else {
            return Ok(None);
        };
        let _lease = contents.request(view.content);
        self.describe_file(key.clone(), View { content_type: new.content_type.clone(), ..view }, new).await.map(Some)
    }

    /// Writes the description of a content that is here.
    pub(crate) async fn describe_file(&self, key: Key, view: View, new: NewFile) -> Result<File, FileError> {
        let mut description = Description::new(&key, &view, &self.backend()?.document_cipher)?;
        description.priority = new.priority;
        description.targets = new.targets;
        // Even an unchanged description must win over an earlier put or delete that has not arrived yet.
        let options = WriteOptions { ttl: new.ttl, asserts: true, ..WriteOptions::default() };
        self.write(key, Edit::Put(description.to_document()?), options).await?;
        // Another writer may replace the description first.
        self.contents()?.wait_until_described(&view.content, POLL_INTERVAL).await;
        Ok(File { description, status: self.contents()?.status(&view.content), view: Some(view) })
    }

    /// The file as it is now.
    pub async fn file(&self, key: &Key) -> Result<File, FileError> {
        let failure = match self.get(key.clone()).await {
            Ok(Some(document)) => return self.read_file(key, &document.to_json()),
            Ok(None) => FileError::NotFound,
            // An image may still list the file.
            Err(lost @ HandleError::Request(RequestError::Lost(_))) => lost.into(),
            Err(error) => return Err(error.into()),
        };
        if let Some(json) = self.refused_description(key).await? {
            return self.read_file(key, &json);
        }
        let directory = key.doc_id().rfind('/').map_or("", |at| &key.doc_id()[..=at]);
        self.files_of_image(directory)?.and_then(|mut files| files.remove(key)).ok_or(failure)
    }

    /// The description of a hidden file that the hub has refused. This may be the only copy, so users can still get it.
    async fn refused_description(&self, key: &Key) -> Result<Option<String>, FileError> {
        if !self.backend()?.hides(key) {
            return Ok(None);
        }
        let mut after = None;
        loop {
            let query = UnsentQuery { which: UnsentKind::Refused, collection: Some(collection()?), after, most: 1000 };
            let page = self.list_unsent(query).await?;
            if page.keys.contains(key) {
                break;
            }
            after = page.last.filter(|last| last < key);
            if after.is_none() {
                return Ok(None);
            }
        }
        let node = self.clone();
        let key = key.clone();
        let stored = blocking(move || Ok(node.read_stored(&key))).await.map_err(HandleError::from)??;
        Ok(stored.and_then(|change| change.json))
    }

    /// The files in the directory of an image, as its tags and its pin list them. A concurrent delete may have removed
    /// their own descriptions. None if `directory` is none, or nothing lists them.
    pub fn files_of_image(&self, directory: &str) -> Result<Option<BTreeMap<Key, File>>, FileError> {
        let image = directory.strip_suffix('/').and_then(Entry::parse).filter(|entry| entry.image.path() == directory);
        let (Some(Entry { image, .. }), Ok(contents)) = (image, self.contents()) else { return Ok(None) };
        let Version::Digest(digest) = image.version else { return Ok(None) };
        let file = |(hash, view): (Hash, View)| {
            let key = file_key(&format!("{directory}{hash}"))?;
            let description = Description::new(&key, &view, &self.backend()?.document_cipher)?;
            Ok((key, File { description, status: contents.status(&view.content), view: Some(view) }))
        };
        let blobs = Hash::try_from(digest).ok().and_then(|digest| contents.blobs_of(&image.repository, digest));
        blobs.map(|blobs| blobs.into_iter().map(file).collect()).transpose()
    }

    /// Fetches a file, and waits at most `limit` for it. The lease keeps it if it is here.
    pub async fn fetch_file(&self, key: &Key, limit: Duration) -> Result<(File, Lease), FileError> {
        let end = Instant::now() + limit;
        loop {
            let mut file = self.file(key).await?;
            let content = file.view.as_ref().ok_or(DescriptionError::NoKey)?.content;
            let contents = self.contents()?;
            let lease = contents.request(content);
            contents.wait(&lease, POLL_INTERVAL.min(end.saturating_duration_since(Instant::now()))).await;
            file.status = contents.status(&content);
            if !matches!(file.status.state, State::Fetching | State::Searching) || Instant::now() >= end {
                return Ok((file, lease));
            }
        }
    }

    /// Up to `limit` files whose names have a prefix, in byte order after the name `after`.
    pub async fn list_files(&self, prefix: &str, after: &str, limit: usize) -> Result<Vec<ListedFile>, FileError> {
        let collection = collection()?;
        let node = self.clone();
        let start = Position::with_prefix(&collection, prefix);
        let rest = Some(match Key::new(&collection, after) {
            Ok(key) if after >= prefix => start.after(key.as_bytes()),
            _ => start,
        });
        blocking(move || Ok(node.scan_files(rest, limit))).await.map_err(HandleError::from)?
    }

    /// Reads up to `limit` files from `rest` on, except those that are garbage-collected. Blocks the thread.
    fn scan_files(&self, mut rest: Option<Position>, limit: usize) -> Result<Vec<ListedFile>, FileError> {
        let mut files = Vec::new();
        while let Some(position) = rest.take()
            && files.len() < limit
        {
            let scan = self.scan(&position, |found| {
                let file = |key: Key| (key.clone(), self.read_file(&key, found.json));
                let is_collected = |file: &File| file.description.is_collected();
                files.extend(
                    Key::decode(found.key).ok().map(file).filter(|(_, it)| !it.as_ref().is_ok_and(is_collected)),
                );
                if files.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            })?;
            rest = scan.rest;
        }
        Ok(files)
    }

    fn read_file(&self, key: &Key, json: &str) -> Result<File, FileError> {
        let backend = self.backend()?;
        let description = Description::parse(json)?;
        let view = match description.view(key, &backend.document_cipher) {
            Err(DescriptionError::NoKey) => None,
            view => Some(view?),
        };
        let status = match self.contents() {
            Err(FileError::Off) => Status::ELSEWHERE,
            contents => contents?.status(&description.content),
        };
        Ok(File { description, view, status })
    }
}

/// Whether a put of `new` would store the same bytes as `view` has. With another key, they would differ.
fn has_same_bytes(view: &View, new: &NewFile, cipher: &DocumentCipher) -> bool {
    Some(view.sha256) == new.sha256 && view.key == ContentKey::of(cipher)
}
