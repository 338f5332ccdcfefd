//! A shared invitation admits a batch of machines. Each becomes a site with its own key, name and record.

use super::{MAX_SITES, Site, SiteError, SiteTable, SiteTerms, to_hex};
use crate::signed::Key;
use crate::statements::short_hash;

/// Longest name of a site.
pub const MAX_NAME: usize = 63;

impl SiteTable {
    /// How many machines have used the shared invitation with these terms.
    pub fn enrolled(&self, terms: &SiteTerms) -> u32 {
        self.enrolled.get(&short_hash(&terms.admits)).copied().unwrap_or(0)
    }

    /// Admits `key` by the shared invitation `batch`, if possible under the name of its `wish`. Returns its name.
    pub(super) fn enrol(&mut self, batch: &str, key: Key, wish: &str, now: u64) -> Result<String, SiteError> {
        let shared = self.sites.get(batch).ok_or(SiteError::Unknown)?.terms.clone();
        if Some(self.enrolled(&shared)) >= shared.count {
            return Err(SiteError::Exhausted(batch.to_owned()));
        }
        if self.sites.len() >= MAX_SITES {
            return Err(SiteError::Full);
        }
        let name = self.free_name(batch, wish, &key)?;
        let terms = SiteTerms { admits: key.clone(), invited_until: None, count: None, renewal: 0, ..shared };
        self.check_grants(&name, &terms)?;
        let known_until = self.hub.number;
        let site = Site { terms, key, known_until, unlisted_since: now, batch: batch.to_owned(), ..Site::default() };
        self.sites.insert(name.clone(), site);
        *self.enrolled.entry(short_hash(&shared.admits)).or_default() += 1;
        Ok(name)
    }

    /// A name is a right to the documents of that partition. So it begins with that of the batch, and is none that a
    /// site has had.
    fn free_name(&self, batch: &str, wish: &str, key: &[u8]) -> Result<String, SiteError> {
        let is_allowed = wish.strip_prefix(batch).and_then(|rest| rest.strip_prefix('-')).is_some_and(is_suffix);
        if is_allowed && wish.len() <= MAX_NAME && !self.sites.contains_key(wish) {
            return Ok(wish.to_owned());
        }
        let digits = to_hex(&key[..key.len().min(4)]);
        let start: String = if is_allowed { wish } else { batch }.chars().take(MAX_NAME - digits.len() - 1).collect();
        let name = format!("{}-{digits}", start.trim_end_matches('.'));
        if self.sites.contains_key(&name) { Err(SiteError::Taken(name)) } else { Ok(name) }
    }
}

/// Whether `text` may follow the name of a batch and a dash.
pub fn is_suffix(text: &str) -> bool {
    !text.is_empty() && !text.ends_with('-') && text.bytes().all(is_label_byte)
}

/// Whether a DNS label may have this byte.
const fn is_label_byte(byte: u8) -> bool {
    byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-'
}
