//! Defaults: documents that lose, whole, against anything that somebody wrote or deleted under their id.
//!
//! A default is a `latest` row with a timestamp before all others, so earlier releases merge it in the same way. The real
//! time stands inverted in front of its writer, which decides at equal timestamps: of two defaults the earlier one stays.
//! Its time to live counts from that timestamp too, and is never absent, or a policy would expire it at once.

use super::budget::Content;
use super::expiry::{LastWrite, lifetime};
use super::loaded::Latest;
use super::{Changed, Replica, ReplicaError, check_size};
use crate::base::ids::{Key, PeerId};
use crate::base::timestamp::{Timestamp, is_unset};
use crate::docs::full::{Encoding, FullError};
use crate::docs::lifecycle::{Lifecycle, Ttl};
use crate::docs::{Document, Kind, initial_change};
use crate::event::{Condition, Edit, WriteOptions};
use crate::replica::batch::PendingRows;
use crate::sync::send_queue::Since;

impl Latest {
    pub(super) fn is_default(&self) -> bool {
        self.revision().is_default()
    }

    /// Whether this is a default that a put of `text` would not change.
    pub(super) fn is_same_default(&self, text: &[u8], ttl: Option<Ttl>) -> bool {
        self.is_default() && self.text.as_deref() == Some(text) && ttl.is_none() && self.ttl == Some(Ttl::LONGEST)
    }
}

impl Replica {
    /// Makes `edit` a default if its condition asks for that. None: make it as usual.
    pub(super) fn create_default(
        &mut self,
        key: &Key,
        edit: &Edit,
        WriteOptions { condition, ttl, .. }: WriteOptions,
        encoding: &Encoding<'_>,
        batch: &mut PendingRows<'_>,
    ) -> Result<Changed, ReplicaError> {
        if !matches!(condition, Condition::AsDefault | Condition::AbsentOrDefault) {
            return Ok(None);
        }
        let text = match edit {
            Edit::Put(document) => self.checked_text(key, document, usize::MAX)?,
            Edit::Merge { patch, limit } => {
                let mut document = Document::default();
                document.merge(patch);
                self.checked_text(key, &document, *limit)?
            }
            Edit::Update { update, limit } => {
                let document = update.apply(Document::default(), &encoding.rules).map_err(FullError::Rule)?;
                self.checked_text(key, &document, *limit)?
            }
            Edit::Encrypt(encrypted) => encrypted.to_text(),
            Edit::Delete => return Ok(None),
        };
        check_size(text.as_bytes())?;
        if self.row(key, batch)?.is_some() {
            return if condition == Condition::AsDefault { Err(ReplicaError::Deleted) } else { Ok(None) };
        }
        let policy = self.expiry.policy(key.collection(), &self.index, batch)?;
        let ttl = match lifetime(&policy, LastWrite { newest: Timestamp::at(self.clock.time()), ttl }) {
            None => Ttl::LONGEST,
            // Only a usual write is dated later.
            Some(_) if is_unset(self.clock.time()) && condition == Condition::AbsentOrDefault => return Ok(None),
            Some(lifetime) => {
                let seconds =
                    (self.clock.time().saturating_sub(Timestamp::DEFAULT.wall()) + lifetime).as_millis().div_ceil(1000);
                Ttl::from_secs(u64::try_from(seconds).unwrap_or(u64::MAX)).unwrap_or(Ttl::LONGEST)
            }
        };
        let mut writer = self.me.0;
        // Without a clock, this one counts as the later of any two.
        let inverted = if is_unset(self.clock.time()) { 0 } else { !self.next_timestamp(None)?.0 };
        writer[..8].copy_from_slice(&inverted.to_be_bytes());
        // Two of them under one id must differ, also after the store was lost.
        writer[8..16].copy_from_slice(&self.actor[8..]);
        let default =
            Latest { timestamp: Timestamp::DEFAULT, writer: PeerId(writer), ttl: Some(ttl), text: Some(text.into()) };
        self.save_latest(key, default, true, batch);
        Ok(Some(Since::Start))
    }

    /// How the history of a default begins: without rules, so that nodes which know different ones begin it alike.
    fn first_encoding(&self) -> Encoding<'static> {
        Encoding { may_use_format_2: self.begins_format_2, ..Encoding::default() }
    }

    /// The text of a default, with which its first edit must be able to begin a history.
    fn checked_text(&self, key: &Key, document: &Document, limit: usize) -> Result<String, ReplicaError> {
        let is_full = self.kinds.of(key.collection()) == Kind::Full;
        if is_full {
            self.memory.check_write(Content::of(document, &self.first_encoding(), false)?.weight)?;
        }
        if is_full && !self.first_encoding().uses_format_2(document, false) {
            let change = initial_change::encode(document, self.actor, Timestamp::DEFAULT).map_err(FullError::Shape)?;
            change.iter().try_for_each(|change| check_size(&change.bytes))?;
        }
        let text = document.to_json();
        if text.len() > limit { Err(ReplicaError::OverLimit { size: text.len(), limit }) } else { Ok(text) }
    }

    /// Turns a default into a `full` document, if its collection has those, before an application changes it. Its fields
    /// keep the timestamp, so only what the application changes wins elsewhere. Returns whether it did.
    /// `ttl`: that of the default, if the write keeps it.
    pub(super) fn begin_history(
        &mut self,
        key: &Key,
        ttl: Option<Ttl>,
        batch: &mut PendingRows<'_>,
    ) -> Result<bool, ReplicaError> {
        if self.kinds.of(key.collection()) != Kind::Full || self.is_encrypted(key, batch)? {
            return Ok(false);
        }
        let document = self.document(key, batch)?.unwrap_or_default();
        let lifecycle = Lifecycle { edited: Some(Timestamp::DEFAULT), ttl, ..Lifecycle::default() };
        let encoding = self.first_encoding();
        if encoding.uses_format_2(&document, false) {
            self.put_new(key, &document, lifecycle, &encoding, batch)?;
            return Ok(true);
        }
        self.memory.check_write(Content::of(&document, &encoding, false)?.weight)?;
        let encode = |actor| initial_change::encode(&document, actor, Timestamp::DEFAULT).map_err(FullError::Shape);
        // The actor follows from the content. So nodes that edit the same default apart begin with the same change.
        let actor = encode([0; 16])?.and_then(|change| change.hash.0.first_chunk().copied());
        match actor.map(encode).transpose()?.flatten() {
            Some(change) => self.save_initial(key, change, lifecycle, document.to_json(), false, batch),
            None => drop(self.put_new(key, &document, lifecycle, &encoding, batch)?),
        }
        Ok(true)
    }
}
