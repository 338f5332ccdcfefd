//! Writes and merges the policies of collections, [setting by setting](crate::policy::settings).
//!
//! Peers send only the later of two `latest` rows. So the node with the earlier one joins both. If the result has more
//! than the later row, it becomes a row that beats both, and that is the same on every node that joins the same.

use super::loaded::{Latest, Loaded};
use super::{Changed, Replica, ReplicaError, check_size, is_policy};
use crate::base::ids::{Key, PeerId};
use crate::base::timestamp::Timestamp;
use crate::docs::Document;
use crate::policies::collection::Policy;
use crate::policies::collection::settings::{Settings, has_timestamps};
use crate::replica::batch::PendingRows;
use crate::sync::send_queue::Since;
use bytes::Bytes;
use sha2::{Digest as _, Sha256};

/// What an application does with a policy.
#[derive(Clone, Copy)]
pub(super) enum PolicyEdit<'a> {
    /// It names the settings that differ.
    Put(&'a Document),
    Merge(&'a Document),
}

impl Replica {
    /// Whether `key` is that of a policy. The other documents of its collection have a colon in their ids.
    pub(super) fn has_settings(&self, key: &Key) -> bool {
        is_policy(key) && !key.doc_id().contains(':') && self.corrects_merges
    }

    pub(super) fn write_settings(
        &mut self,
        key: &Key,
        edit: PolicyEdit<'_>,
        batch: &mut PendingRows<'_>,
    ) -> Result<Changed, ReplicaError> {
        let stored = match self.load_to_write(key, batch)? {
            Some(Loaded::Latest(stored)) => Some(stored),
            Some(Loaded::Full(_) | Loaded::Collected(_)) | None => None,
        };
        let before = stored.as_ref().and_then(settings_of);
        let mut settings = before.clone().unwrap_or_else(|| built_in(key));
        let stamp = self.next_timestamp(stored.map(|stored| stored.timestamp))?;
        match edit {
            PolicyEdit::Put(policy) => settings.set(policy, None, stamp),
            PolicyEdit::Merge(patch) => {
                let mut policy = settings.to_document();
                policy.merge(patch);
                settings.set(&policy, Some(patch), stamp);
            }
        }
        if before.as_ref() == Some(&settings) {
            return Ok(None);
        }
        let text = Bytes::from(settings.to_document().to_json());
        check_size(&text)?;
        self.save_latest(key, Latest { timestamp: stamp, writer: self.me, ttl: None, text: Some(text) }, true, batch);
        Ok(Some(Since::Start))
    }

    /// The row with the later value of each setting. None if that is the later of the two rows.
    pub(super) fn join_settings(&self, key: &Key, ours: Option<&Latest>, theirs: &Latest) -> Option<Latest> {
        let (earlier, later) = match ours {
            Some(ours) if ours.order() < theirs.order() => (Some(ours), theirs),
            Some(ours) => (Some(theirs), ours),
            None if is_of_earlier_release(theirs) && self.has_documents_in(key.doc_id()) => (None, theirs),
            // A new node has nothing to protect, and does not know the earlier settings.
            None => return None,
        };
        let of_later = settings_of(later)?;
        let of_earlier = earlier.map_or_else(|| Some(built_in(key)), settings_of)?;
        let mut settings = of_later.join(&of_earlier);
        if is_of_earlier_release(later) {
            settings = settings.join(&of_later.guarded(&of_earlier, self.expiry.now));
        } else if earlier.is_some_and(is_of_earlier_release) {
            settings = settings.join(&of_earlier.guarded(&of_later, self.expiry.now));
        }
        if settings == of_later {
            return None;
        }
        let text = settings.to_document().to_json();
        let writer = writer_of(&settings, &text);
        // No setting may be later than its row.
        let mut timestamp = later.timestamp.max(settings.last_change());
        if (timestamp, writer) <= (later.timestamp, later.writer) {
            timestamp = timestamp.next();
        }
        (timestamp <= Timestamp::MAX).then(|| Latest { timestamp, writer, ttl: None, text: Some(text.into()) })
    }

    fn has_documents_in(&self, collection: &str) -> bool {
        let before_all = Key::bound(&format!("{collection}\0"));
        self.index.keys(Some(&before_all)).next().is_some_and(|key| key.collection() == collection)
    }
}

/// The settings of a collection without a policy.
fn built_in(key: &Key) -> Settings {
    Settings::read(&Policy::built_in(key.doc_id()).to_document(), Timestamp::default())
}

/// The text of a policy whose settings have the timestamps of `corrected`.
pub(super) fn redated(row: &Latest, corrected: &dyn Fn(Timestamp) -> Option<Timestamp>) -> Option<Bytes> {
    let mut settings = settings_of(row)?;
    settings.redate(corrected);
    Some(settings.to_document().to_json().into())
}

fn settings_of(row: &Latest) -> Option<Settings> {
    Some(Settings::read(&policy_of(row)?, row.timestamp))
}

/// Whether a release that replaces all settings has written the row.
fn is_of_earlier_release(row: &Latest) -> bool {
    policy_of(row).is_some_and(|policy| !has_timestamps(&policy))
}

fn policy_of(row: &Latest) -> Option<Document> {
    Document::parse(std::str::from_utf8(row.text.as_deref()?).ok()?).ok()
}

/// Higher than the ids of nodes, and the higher the more was joined. So the hub's row also beats that of a site which
/// has joined only some changes, and may not write policies.
fn writer_of(settings: &Settings, text: &str) -> PeerId {
    let (others, sum) = settings.progress();
    let mut writer = [u8::MAX; 32];
    writer[4..12].copy_from_slice(&others.0.to_be_bytes());
    writer[12..22].copy_from_slice(&sum.to_be_bytes()[6..]);
    writer[22..].copy_from_slice(&Sha256::digest(text)[..10]);
    PeerId(writer)
}
