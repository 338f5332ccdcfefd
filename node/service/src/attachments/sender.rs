//! Sends bundles, and keeps [`SentBundles`] in step with the store.

use super::copies::{self, TRIM_INTERVAL};
use super::documents::{Bundle, Distribution, LIFETIME, Status, Subject, follow, short};
use super::folders::open_below;
use super::request::{AttachmentError, FileRequest, Request, at_most, require};
use super::sent_bundles::{Report, SentBundles, ended};
use crate::attachments::AttachmentConfig;
use crate::changes::{Change, FeedEvent};
use crate::handle::{FileError, HandleError, NewFile, NodeHandle};
use futures::stream::{self, Stream, TryStreamExt as _};
use peat_content::{Hash, Lease, PutError, Upload, View};
use peat_node_core::docs::lifecycle::Ttl;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncReadExt as _;
use tokio::sync::{Mutex, MutexGuard, Semaphore, watch};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

/// Most bundles that are read at a time, each with about a MiB of memory.
const MAX_READS: usize = 4;

const READ_BYTES: usize = 256 * 1024;

/// The sender checks all bundles after a change, but not more often than this.
const MIN_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Without a change it checks them after this time, because a status also depends on the clock.
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
struct Shared {
    node: NodeHandle,
    endpoint: String,
    config: AttachmentConfig,
    sent: watch::Sender<SentBundles>,
    /// Held from a decision about a bundle until the store and `sent` have its result.
    changing: Mutex<()>,
    reads: Semaphore,
}

/// The sending side of attachments. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Sender(Arc<Shared>);

impl Sender {
    /// None if the node has no root. Calls wait until [`super::start`].
    pub fn new(config: &AttachmentConfig, node: &NodeHandle) -> Option<Self> {
        let node = node.clone();
        let endpoint = node.status().endpoint.to_string();
        let config = config.clone();
        let sent = watch::Sender::default();
        let changing = Mutex::default();
        let reads = Semaphore::new(MAX_READS);
        (!config.roots.is_empty()).then(|| Self(Arc::new(Shared { node, endpoint, config, sent, changing, reads })))
    }

    pub(super) fn config(&self) -> &AttachmentConfig {
        &self.0.config
    }

    /// Stores the files of a request and offers them to their receivers: all, or none.
    pub async fn send(&self, request: Request) -> Result<Bundle, AttachmentError> {
        self.send_within(request, self.0.config.queues).await
    }

    /// `queues`: whether it may wait behind `--attachment-max-concurrent-distributions` others.
    pub(super) async fn send_within(&self, request: Request, queues: bool) -> Result<Bundle, AttachmentError> {
        let targets = request.check(&self.0.config)?;
        let identity = request.identity();
        let _permit = self.0.reads.acquire().await;
        self.loaded().await;
        if let Some(earlier) = self.admit(&request.bundle_id, identity, queues)? {
            return Ok(earlier);
        }
        let mut files = Vec::new();
        let mut contents = Vec::new();
        for (index, file) in request.files.iter().enumerate() {
            let (view, lease) = self.read(index, file).await?;
            let name = file.display_name.as_ref().unwrap_or(&file.path);
            files.push(Distribution::new(short(&self.0.endpoint), name, view.size, view.sha256));
            contents.push((view, lease));
        }
        let sender = self.clone();
        let bundle = Bundle { identity, targets, sent: self.now(), files };
        // A caller that gives up must not leave half a bundle.
        let publish = tokio::spawn(async move {
            let _changing = sender.0.changing.lock().await;
            if let Some(earlier) = sender.admit(&request.bundle_id, identity, queues)? {
                return Ok(earlier);
            }
            sender.forget(&request.bundle_id).await?;
            if let Err(error) = sender.publish(&request, &bundle, &contents).await {
                let _ = sender.forget(&request.bundle_id).await;
                return Err(error.into());
            }
            Ok(bundle)
        });
        publish.await.map_err(|_| HandleError::Stopped)?
    }

    /// The state of a distribution.
    pub async fn report(&self, distribution: &str) -> Result<Report, AttachmentError> {
        self.loaded().await;
        let sent = self.0.sent.borrow();
        let (_, bundle, index) = sent.find(distribution).ok_or_else(|| not_found("distribution", distribution))?;
        Ok(sent.report(bundle, &bundle.files[index], self.now()))
    }

    /// The states of a bundle's distributions: now, and whenever they may have changed, until all are final.
    pub async fn watch(
        &self,
        id: String,
    ) -> impl Stream<Item = Result<Vec<(Distribution, Report)>, AttachmentError>> + use<> {
        self.loaded().await;
        let mut sent = self.0.sent.subscribe();
        sent.mark_changed();
        stream::try_unfold(Some((sent, id, self.clone())), async |state| {
            let Some((mut receiver, id, sender)) = state else { return Ok(None) };
            // Time changes a status too.
            let _ = timeout(MAX_CHECK_INTERVAL, receiver.changed()).await;
            let sent = receiver.borrow_and_update();
            let bundle = sent.bundles.get(&id).ok_or_else(|| not_found("bundle", &id))?;
            let reports =
                bundle.files.iter().map(|file| (file.clone(), sent.report(bundle, file, sender.now()))).collect();
            let is_open = ended(bundle).is_none();
            drop(sent);
            Ok(Some((reports, is_open.then_some((receiver, id, sender)))))
        })
    }

    /// Withdraws a distribution. Returns false if it has ended before.
    pub async fn cancel(&self, distribution: String) -> Result<bool, AttachmentError> {
        let sender = self.clone();
        let cancel = tokio::spawn(async move {
            sender.loaded().await;
            let changing = sender.0.changing.lock().await;
            sender.store_ends(&changing).await?;
            let found =
                sender.0.sent.borrow().find(&distribution).map(|(id, all, at)| (id.to_owned(), all.clone(), at));
            let (id, mut bundle, index) = found.ok_or_else(|| not_found("distribution", &distribution))?;
            if bundle.files[index].end.is_some() {
                return Ok(false);
            }
            sender.withdraw(&bundle.files[index]).await?;
            bundle.files[index].end = Some((Status::Cancelled, sender.now()));
            sender.store(id, bundle).await?;
            Ok(true)
        });
        cancel.await.map_err(|_| HandleError::Stopped)?
    }

    /// Loads the sent bundles and watches the store. Records what has ended, and forgets old bundles.
    pub(super) async fn run(self) -> Result<(), FileError> {
        let Shared { node, endpoint, config, sent, changing, .. } = &*self.0;
        let apply = |sent: &mut SentBundles, Change { key, json, written, .. }: Change| {
            Subject::of(&key).is_some_and(|subject| sent.apply(subject, json.as_deref(), written))
        };
        let guard = changing.lock().await;
        let mut events = follow(node)?;
        let mut loaded = SentBundles::new(endpoint.clone(), config.grace.as_secs());
        while let FeedEvent::Change(change) = events.try_next().await?.ok_or(HandleError::Stopped)? {
            apply(&mut loaded, change);
        }
        sent.send_replace(loaded);
        // A bundle that a crash has left without its files must fail before a repeated request finds it.
        let stored = self.store_ends(&guard).await;
        sent.send_modify(|sent| sent.is_loaded = true);
        drop(guard);
        stored?;
        let follow = async {
            while let Some(event) = events.try_next().await? {
                if let FeedEvent::Change(change) = event {
                    sent.send_if_modified(|sent| apply(sent, change));
                }
            }
            Ok(())
        };
        tokio::select! {
            result = follow => result,
            result = self.reconcile() => result,
            result = self.trim() => result,
        }
    }

    async fn reconcile(&self) -> Result<(), FileError> {
        let config = &self.0.config;
        let mut changes = self.0.sent.subscribe();
        loop {
            let changing = self.0.changing.lock().await;
            let obsolete =
                changes.borrow_and_update().obsolete(config.retention.as_secs(), config.max_bundles, self.now());
            for id in obsolete {
                self.forget(&id).await?;
            }
            self.store_ends(&changing).await?;
            drop(changing);
            sleep(MIN_CHECK_INTERVAL).await;
            let _ = timeout(MAX_CHECK_INTERVAL, changes.changed()).await;
        }
    }

    /// Withdraws the spare files that exceed [`copies::limit`]. Their status stays.
    async fn trim(&self) -> Result<(), FileError> {
        loop {
            sleep(TRIM_INTERVAL).await;
            let offered: u64 = self.0.sent.borrow().offered().map(|(_, file)| file.size).sum();
            if offered == 0 {
                continue;
            }
            let limit = copies::limit(self.0.node.contents()?.room());
            let spare = if offered > limit { self.0.sent.borrow().spare(self.now()) } else { Vec::new() };
            for file in copies::excess(&spare, |file| file.size, limit) {
                self.withdraw(file).await?;
            }
        }
    }

    async fn loaded(&self) {
        // Never fails: this has the sending end.
        let _ = self.0.sent.subscribe().wait_for(|sent| sent.is_loaded).await;
    }

    /// Returns the bundle that answers a repeated request, or None if the request may be sent.
    fn admit(&self, id: &str, identity: Hash, queues: bool) -> Result<Option<Bundle>, AttachmentError> {
        let sent = self.0.sent.borrow();
        let config = &self.0.config;
        if let Some(bundle) = sent.bundles.get(id).filter(|bundle| !may_send_again(bundle)) {
            return if bundle.identity == identity {
                Ok(Some(bundle.clone()))
            } else {
                Err(AttachmentError::Exists(id.into()))
            };
        }
        let (limit, flag) = match queues {
            true => (config.max_bundles, "--attachment-max-known-bundles"),
            false => (config.max_unfinished, "--attachment-max-concurrent-distributions"),
        };
        let count = sent.unfinished();
        if count < limit { Ok(None) } else { Err(AttachmentError::Busy { count, flag }) }
    }

    /// Stores the content of a file. The lease keeps it until it has a description.
    async fn read(&self, index: usize, request: &FileRequest) -> Result<(View, Lease), AttachmentError> {
        let unreadable = |error: io::Error| AttachmentError::Invalid(format!("files[{index}].relative_path: {error}"));
        let root = self.0.config.roots.get(&request.root).cloned().unwrap_or_default();
        let path = request.path.clone();
        let opened = spawn_blocking(move || open_below(&root, &path)).await.map_err(|_| HandleError::Stopped)?;
        let mut file = tokio::fs::File::from_std(opened.map_err(unreadable)?);
        let before = file.metadata().await.map_err(unreadable)?;
        let size = before.len();
        require(size == request.size, format_args!("files[{index}].size_bytes: the file has {size} bytes"))?;
        let field = format!("files[{index}].size_bytes is");
        at_most(size, self.0.config.max_file_bytes, field, "--attachment-max-file-bytes")?;
        let mut upload = self.upload(size).await?;
        let mut buffer = vec![0; READ_BYTES];
        let mut done = 0;
        while let count @ 1.. = file.read(&mut buffer).await.map_err(unreadable)?
            && done <= size
        {
            upload = upload.write(&buffer[..count]).await.map_err(FileError::from)?;
            done += count as u64;
        }
        let is_unchanged =
            done == size && file.metadata().await.map_err(unreadable)?.modified().ok() == before.modified().ok();
        require(is_unchanged, format_args!("files[{index}]: the file changed while it was read"))?;
        let expected = request.sha256.as_deref().and_then(|bytes| bytes.try_into().ok()).map(Hash);
        upload.finish(request.content_type.clone(), expected).await.map_err(|error| match error {
            PutError::WrongHash(_) => AttachmentError::Invalid(format!("files[{index}].sha256: {error}")),
            error => FileError::from(error).into(),
        })
    }

    /// Begins a put. Where space lacks, spare files give way.
    async fn upload(&self, size: u64) -> Result<Upload, FileError> {
        let mut spare = None;
        loop {
            let upload = self.0.node.upload(size);
            if !matches!(upload, Err(FileError::Put(PutError::NoSpace(_)))) {
                return upload;
            }
            let oldest = spare.get_or_insert_with(|| self.0.sent.borrow().spare(self.now()).into_iter()).next();
            let Some(file) = oldest else { return upload };
            self.withdraw(&file).await?;
        }
    }

    /// Deletes the description of a file, and its content unless another file needs that.
    async fn withdraw(&self, file: &Distribution) -> Result<(), FileError> {
        let node = &self.0.node;
        let key = file.key()?;
        let content = node.file(&key).await.ok().map(|file| file.description.content);
        node.delete(key.clone()).await?;
        // The feeds will say the same, but later.
        node.contents()?.describe(key.doc_id(), None);
        self.0.sent.send_modify(|sent| _ = sent.described.remove(&file.id));
        if let Some(content) = content {
            node.contents()?.discard(&content);
        }
        Ok(())
    }

    /// Writes the bundle first, so that no file travels without a handle.
    async fn publish(&self, request: &Request, bundle: &Bundle, contents: &[(View, Lease)]) -> Result<(), FileError> {
        self.store(request.bundle_id.clone(), bundle.clone()).await?;
        for (file, (view, _)) in bundle.files.iter().zip(contents) {
            let new = NewFile {
                content_type: view.content_type.clone(),
                priority: request.priority.unwrap_or(self.0.config.priority),
                targets: bundle.targets.clone(),
                ttl: Ttl::from_secs(LIFETIME.as_secs()),
                sha256: None,
            };
            self.0.node.describe_file(file.key()?, view.clone(), new).await?;
            self.0.sent.send_modify(|sent| _ = sent.described.entry(file.id.clone()).or_default());
        }
        Ok(())
    }

    /// The time of the node, in seconds since the Unix epoch.
    fn now(&self) -> u64 {
        self.0.node.time().as_secs()
    }

    async fn store_ends(&self, _changing: &MutexGuard<'_, ()>) -> Result<(), FileError> {
        let ended = self.0.sent.borrow().newly_ended(self.now());
        for (id, bundle) in ended {
            self.store(id, bundle).await?;
        }
        Ok(())
    }

    async fn store(&self, id: String, bundle: Bundle) -> Result<(), FileError> {
        self.subject(&id).write(&self.0.node, &bundle, LIFETIME + self.0.config.retention).await?;
        self.0.sent.send_modify(|sent| drop(sent.bundles.insert(id, bundle)));
        Ok(())
    }

    /// Deletes a bundle with its files, if there is one.
    async fn forget(&self, id: &str) -> Result<(), FileError> {
        let Some(bundle) = self.0.sent.borrow().bundles.get(id).cloned() else { return Ok(()) };
        for file in &bundle.files {
            self.withdraw(file).await?;
        }
        self.0.node.delete(self.subject(id).key()?).await?;
        self.0.sent.send_modify(|sent| drop(sent.bundles.remove(id)));
        Ok(())
    }

    fn subject<'a>(&'a self, id: &'a str) -> Subject<'a> {
        Subject::Bundle { sender: short(&self.0.endpoint), id }
    }
}

/// Whether a request may reuse the id of `bundle`. That lets a caller retry a bundle that has ended with a failed or
/// cancelled file.
fn may_send_again(bundle: &Bundle) -> bool {
    let has_lost_file =
        bundle.files.iter().any(|file| matches!(file.end, Some((Status::Failed | Status::Cancelled, _))));
    ended(bundle).is_some() && has_lost_file
}

fn not_found(kind: &'static str, id: &str) -> AttachmentError {
    AttachmentError::NotFound { kind, id: id.chars().take(255).flat_map(char::escape_debug).collect() }
}
