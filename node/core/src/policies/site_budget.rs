//! How much of a hub's disk each of its sites may take.
//!
//! A site is charged for its partition. One that is over its budget is treated as if the disk were full: it pauses, its
//! deletes still arrive, and it goes on receiving.
//!
//! The default budget follows the free space, like a dynamic threshold in the shared buffer of a switch. So one large
//! site can use most of a disk, and always leaves room for the others, whatever their number.

use crate::base::ids::{FILE_COLLECTION, Key};
use crate::docs::row::{self, RowView};
use peat_names::disk::Threshold;
use std::collections::{BTreeMap, BTreeSet};

/// By default, a site may take so many times the space that is free.
const TIMES_FREE: u64 = 4;

/// The most bytes of disk that one byte of a document is taken to need. Very small documents come close.
const MAX_OVERHEAD: f64 = 16.0;

/// The disk budget counts each byte up to so often, for the space to compact it.
const DISK_COPIES: u64 = 3;

/// The budgets that the hub's administrator has set, in bytes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Limits {
    /// For the sites that have none of their own. None: the default.
    pub of_all: Option<u64>,
    /// By the name of the site.
    pub of_sites: BTreeMap<String, u64>,
}

/// What some rows take.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Stored {
    /// Bytes of live documents and their histories.
    pub documents: u64,
    /// Bytes of the files that they describe.
    pub files: u64,
}

impl Stored {
    /// A delete frees all at once, although its tombstone stays. A disk that runs short collects those early.
    pub fn of_row(key: &Key, row: &[u8]) -> Self {
        let Some((true, documents)) = row::live_and_size(row) else { return Self::default() };
        let files = if key.collection() == FILE_COLLECTION { file_size(row) } else { None };
        Self { documents, files: files.unwrap_or(0) }
    }

    /// Accounts for rows that took `before`, and take `after` now.
    pub const fn replace(&mut self, before: Self, after: Self) {
        self.documents = self.documents.saturating_add(after.documents).saturating_sub(before.documents);
        self.files = self.files.saturating_add(after.files).saturating_sub(before.files);
    }
}

fn file_size(row: &[u8]) -> Option<u64> {
    #[derive(serde::Deserialize)]
    struct Description {
        size: u64,
    }
    let text = RowView::parse(row).ok()?.text()?;
    serde_json::from_str::<Description>(text).ok().map(|description| description.size)
}

/// The disk of the hub's node, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DiskSpace {
    /// At so many, the node refuses puts. 0 until the disk is measured.
    pub budget: u64,
    /// How many of them are used.
    pub used: u64,
    /// The part of those for documents, with the space to compact them.
    pub for_documents: u64,
    /// The size of these documents and their histories.
    pub documents: u64,
    /// Whether the node fetches every file. Otherwise files give way, and are not counted.
    pub keeps_files: bool,
}

impl DiskSpace {
    fn has_reached(&self, threshold: Threshold) -> bool {
        self.budget > 0 && threshold.is_reached(self.used, self.budget)
    }

    /// The bytes of disk for one byte of a document. In a store that is nearly empty, the usual figure prevails.
    fn overhead(&self) -> f64 {
        const MIB: f64 = (1 << 20) as f64;
        ((self.for_documents as f64 + 3.0 * MIB) / (self.documents as f64 + MIB)).min(MAX_OVERHEAD)
    }

    /// The default budget for data of the same kind as `stored`.
    fn share(&self, stored: Stored) -> u64 {
        if self.budget == 0 {
            return u64::MAX;
        }
        let free = self.budget.saturating_sub(self.used);
        // The second limit holds back descriptions of files, whose content takes its space only later.
        let of_disk = free.saturating_mul(TIMES_FREE).min(Threshold::NearlyFull.bytes(self.budget));
        // A site that has less than this is not the cause of a full disk.
        let of_disk = of_disk.max(self.budget / 100);
        let documents = stored.documents.max(1) as f64;
        let files = stored.files as f64;
        let overhead = (documents * self.overhead() + files) / (documents + files);
        (of_disk as f64 / overhead) as u64
    }
}

/// The use of a site's budget, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct BudgetUse {
    /// What the site is charged for.
    pub stored: u64,
    /// Its budget.
    pub limit: u64,
    /// Whether it must pause.
    pub is_over: bool,
}

/// The space for deferred documents.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Headroom {
    /// The rest is for documents.
    Short,
    /// Too little for a peer to resume, which costs its link a comparison.
    Modest,
    Ample,
}

#[derive(Debug, Default)]
struct Account {
    partition: Stored,
    /// What it has added to other partitions since the disk became nearly full. Those have no owner who could be
    /// credited with a delete or an expiry, so the sum is not kept for longer.
    elsewhere: Stored,
}

/// The accounts of the sites that have connected to this process.
#[derive(Debug, Default)]
pub(crate) struct SiteBudgets {
    limits: Limits,
    space: DiskSpace,
    /// The space with which all accounts were judged last.
    judged_with: DiskSpace,
    accounts: BTreeMap<Box<str>, Account>,
    over: BTreeSet<Box<str>>,
    /// The sites that must be notified, because they have to pause or may resume.
    changed: BTreeSet<Box<str>>,
    /// The sites whose partitions the driver has yet to count.
    opened: Vec<Box<str>>,
}

impl SiteBudgets {
    pub(crate) fn open(&mut self, site: &str) {
        if !self.accounts.contains_key(site) {
            self.accounts.insert(site.into(), Account::default());
            self.opened.push(site.into());
        }
    }

    pub(crate) fn has(&self, site: &str) -> bool {
        self.accounts.contains_key(site)
    }

    pub(crate) fn is_over(&self, site: &str) -> bool {
        self.over.contains(site)
    }

    pub(crate) fn use_of(&self, site: &str) -> Option<BudgetUse> {
        let account = self.accounts.get(site)?;
        let mut stored = account.partition;
        stored.replace(Stored::default(), account.elsewhere);
        if !self.space.keeps_files {
            stored.files = 0;
        }
        let configured = self.limits.of_sites.get(site).copied().or(self.limits.of_all);
        Some(BudgetUse {
            stored: stored.documents.saturating_add(stored.files),
            limit: configured.unwrap_or_else(|| self.space.share(stored)),
            is_over: self.is_over(site),
        })
    }

    /// That of the disk, and of the budget if the peer is of a `site`.
    pub(crate) fn headroom(&self, site: Option<&str>) -> Headroom {
        let BudgetUse { stored, limit, .. } = site.and_then(|site| self.use_of(site)).unwrap_or_default();
        if self.space.has_reached(Threshold::RefuseDeferred) || stored > limit / 2 {
            Headroom::Short
        } else if self.space.has_reached(Threshold::HalfFull) || stored > limit / 4 {
            Headroom::Modest
        } else {
            Headroom::Ample
        }
    }

    /// Counts a document before the driver reports it. One commit may have more than a small disk has left.
    pub(crate) const fn anticipate(&mut self, bytes: usize) {
        if self.space.budget > 0 {
            self.space.used += DISK_COPIES * bytes as u64;
        }
    }

    /// `site` has changed the row of `key`. The next document of the same frame may be over its budget.
    pub(crate) fn charge(&mut self, site: &str, key: &Key, before: Stored, after: Stored) {
        let Some(account) = self.accounts.get_mut(site) else { return };
        if key.partition() == site {
            account.partition.replace(before, after);
        } else if self.space.has_reached(Threshold::NearlyFull) {
            account.elsewhere.replace(before, after);
        }
        self.judge(site, Resume::WithMargin);
    }

    /// Replaces the figure of the charges by that of the store.
    pub(crate) fn set_partition(&mut self, site: &str, stored: Stored) {
        if let Some(account) = self.accounts.get_mut(site) {
            account.partition = stored;
            self.judge(site, Resume::WithMargin);
        }
    }

    pub(crate) fn set_limits(&mut self, limits: &Limits) {
        if self.limits != *limits {
            self.limits = limits.clone();
            self.judge_all(Resume::AtOnce);
        }
    }

    pub(crate) fn set_space(&mut self, space: DiskSpace) {
        self.space = space;
        let earlier = self.judged_with;
        let step = space.budget / 1024;
        let has_moved = space.used.abs_diff(earlier.used) > step || space.budget.abs_diff(earlier.budget) > step;
        if !has_moved {
            // Nearly every commit changes the figures, and there may be thousands of accounts.
            return;
        }
        self.judged_with = space;
        if !space.has_reached(Threshold::NearlyFull) {
            for account in self.accounts.values_mut() {
                account.elsewhere = Stored::default();
            }
        }
        self.judge_all(Resume::WithMargin);
    }

    pub(crate) fn has_changes(&self) -> bool {
        !self.changed.is_empty()
    }

    pub(crate) fn take_changed(&mut self) -> BTreeSet<Box<str>> {
        std::mem::take(&mut self.changed)
    }

    pub(crate) fn take_opened(&mut self) -> Vec<Box<str>> {
        std::mem::take(&mut self.opened)
    }

    fn judge_all(&mut self, resume: Resume) {
        for site in Vec::from_iter(self.accounts.keys().cloned()) {
            self.judge(&site, resume);
        }
    }

    fn judge(&mut self, site: &str, resume: Resume) {
        let Some(BudgetUse { stored, limit, is_over: was_over }) = self.use_of(site) else { return };
        let threshold = if was_over && resume == Resume::WithMargin { limit - limit / 10 } else { limit };
        let is_over = stored > threshold;
        if is_over == was_over {
            return;
        }
        if is_over {
            self.over.insert(site.into());
        } else {
            self.over.remove(site);
        }
        self.changed.insert(site.into());
    }
}

/// When a site that pauses may go on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Resume {
    /// Once a tenth of its budget is free. Each attempt costs its link a comparison and a window of documents.
    WithMargin,
    /// As soon as it is within its budget.
    AtOnce,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ids::Collection;

    const MIB: u64 = 1 << 20;

    fn documents(mebibytes: u64) -> Stored {
        Stored { documents: mebibytes * MIB, files: 0 }
    }

    /// A disk of 3,000 MiB, on which each byte of a document takes three.
    fn space(mebibytes: u64) -> DiskSpace {
        let used = 3 * mebibytes * MIB;
        DiskSpace { budget: 3000 * MIB, used, for_documents: used, documents: mebibytes * MIB, keeps_files: true }
    }

    fn budgets(sites: &[&str]) -> SiteBudgets {
        let mut budgets = SiteBudgets::default();
        sites.iter().for_each(|site| budgets.open(site));
        budgets.set_space(space(0));
        budgets
    }

    /// Lets `site` write under `id` until it must pause. Returns the mebibytes on the disk then.
    fn flood(budgets: &mut SiteBudgets, site: &str, id: &str, mut total: u64) -> u64 {
        let key = Key::new(&Collection::parse("logs").unwrap(), id).unwrap();
        while !budgets.is_over(site) {
            budgets.charge(site, &key, Stored::default(), documents(1));
            total += 1;
            budgets.set_space(space(total));
        }
        total
    }

    #[test]
    fn each_site_that_floods_leaves_room_for_the_others() {
        let mut budgets = budgets(&["first", "second", "quiet"]);
        budgets.set_partition("quiet", documents(10));
        let after_first = flood(&mut budgets, "first", "first:1", 10);
        let after_second = flood(&mut budgets, "second", "second:1", after_first);
        assert_eq!([after_first, after_second], [803, 961]);
        assert!(!budgets.is_over("quiet"));
    }

    #[test]
    fn site_that_floods_other_partitions_pauses_until_the_disk_has_space_again() {
        let mut budgets = budgets(&["loud", "quiet"]);
        assert_eq!(flood(&mut budgets, "loud", "shared", 0), 961);
        assert!(!budgets.is_over("quiet"));
        budgets.set_space(space(700));
        assert!(!budgets.is_over("loud"));
    }

    #[test]
    fn site_resumes_with_a_tenth_free_or_when_its_budget_is_raised() {
        let mut budgets = budgets(&["ship"]);
        let limits = |own: u64| Limits { of_all: Some(MIB), of_sites: [("ship".to_owned(), own * MIB)].into() };
        budgets.set_limits(&limits(100));
        let mut is_over_at = |mebibytes| {
            budgets.set_partition("ship", documents(mebibytes));
            budgets.is_over("ship")
        };
        assert_eq!([100, 101, 91, 90, 101].map(&mut is_over_at), [false, true, true, false, true]);
        budgets.set_limits(&limits(102));
        assert!(!budgets.is_over("ship"));
    }

    #[test]
    fn files_count_before_their_content_is_here_if_the_node_keeps_them() {
        for keeps_files in [true, false] {
            let mut budgets = budgets(&["ship"]);
            budgets.set_space(DiskSpace { keeps_files, ..space(0) });
            budgets.set_partition("ship", Stored { documents: 1000, files: 2500 * MIB });
            assert_eq!(budgets.is_over("ship"), keeps_files);
        }
    }
}
