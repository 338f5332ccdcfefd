//! What a sender knows about its bundles, and the status that follows from it. No I/O.

use super::documents::{Bundle, Distribution, Receipt, Status, Subject, short};
use peat_content::names_node;
use std::collections::BTreeMap;
use std::time::SystemTime;

/// Receipts by the endpoint id of their writer.
type Receipts = BTreeMap<String, Receipt>;

/// The state of a distribution at one receiver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeReport {
    /// As the request named it, or the first digits of its endpoint id.
    pub node: String,
    /// The status at this receiver.
    pub status: Status,
    /// Bytes that it has received.
    pub bytes: u64,
    error: Option<String>,
    /// Whether it needs the file no longer, or has no inbox.
    is_done: bool,
}

/// The state of a distribution.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    /// The status over all receivers.
    pub status: Status,
    /// The mean of the nodes that count for the status.
    pub bytes: u64,
    /// Bytes of the file.
    pub size: u64,
    /// The receivers.
    pub nodes: Vec<NodeReport>,
    /// Why it waits or has failed.
    pub error: Option<String>,
}

/// The bundles that this node has sent, and the receipts that their receivers have written.
#[derive(Debug, Default)]
pub(super) struct SentBundles {
    /// The endpoint id of this node.
    endpoint: String,
    /// Seconds after a send in which a node may still turn up.
    grace: u64,
    pub(super) bundles: BTreeMap<String, Bundle>,
    /// The distributions that have a description, with its timestamp once the feed has reported that.
    pub(super) described: BTreeMap<String, Option<SystemTime>>,
    /// By distribution.
    receipts: BTreeMap<String, Receipts>,
    inboxes: Receipts,
    /// From then on the sender changes `bundles` itself, and the feed would only repeat older states.
    pub(super) is_loaded: bool,
}

impl SentBundles {
    pub(super) fn new(endpoint: String, grace: u64) -> Self {
        Self { endpoint, grace, ..Self::default() }
    }

    /// A document has changed, or is gone. Returns whether that concerns this sender.
    pub(super) fn apply(&mut self, subject: Subject<'_>, json: Option<&str>, written: SystemTime) -> bool {
        let own = short(&self.endpoint);
        match subject {
            Subject::File { id, .. } if id.starts_with(own) && json.is_some() => {
                self.described.insert(id.into(), Some(written));
            }
            Subject::File { id, .. } => return self.described.remove(id).is_some(),
            Subject::Receipt { id, endpoint } if id.starts_with(own) => {
                let receipts = self.receipts.entry(id.to_owned()).or_default();
                set_receipt(receipts, endpoint, json);
                if receipts.is_empty() {
                    self.receipts.remove(id);
                }
            }
            Subject::Inbox { endpoint } => set_receipt(&mut self.inboxes, endpoint, json),
            Subject::Bundle { sender, id } if sender == own && !self.is_loaded => {
                let bundle = json.and_then(|json| serde_json::from_str(json).ok());
                self.bundles.extend(bundle.map(|bundle| (id.to_owned(), bundle)));
            }
            Subject::Receipt { .. } | Subject::Bundle { .. } => return false,
        }
        true
    }

    /// The id of the bundle with a distribution, that bundle, and the index in it.
    pub(super) fn find(&self, distribution: &str) -> Option<(&str, &Bundle, usize)> {
        self.bundles.iter().find_map(|(id, bundle)| {
            Some((id.as_str(), bundle, bundle.files.iter().position(|file| file.id == distribution)?))
        })
    }

    /// The number of bundles with a distribution that has not ended.
    pub(super) fn unfinished(&self) -> u64 {
        self.bundles.values().filter(|bundle| ended(bundle).is_none()).count() as u64
    }

    /// The state for callers. Its status is final only once that is stored.
    pub(super) fn report(&self, bundle: &Bundle, file: &Distribution, now: u64) -> Report {
        let mut report = self.assess(bundle, file, now);
        // Receipts are deleted with the file, so an inbox without a receipt may have received it nevertheless.
        if file.end.is_some() && !self.described.contains_key(&file.id) {
            report.nodes.retain(|node| node.status != Status::Pending);
        }
        match file.end {
            Some((status @ Status::Completed, _)) => Report { status, bytes: file.size, error: None, ..report },
            Some((status @ Status::Cancelled, _)) => Report { status, error: None, ..report },
            Some((status, _)) => {
                let late = || Some("it has arrived after this status was final".to_owned());
                Report { status, error: report.error.or_else(late), ..report }
            }
            None if report.status.is_final() => Report { status: Status::InProgress, ..report },
            None => report,
        }
    }

    /// The bundles in which a distribution has just ended, with that end.
    pub(super) fn newly_ended(&self, now: u64) -> Vec<(String, Bundle)> {
        self.bundles
            .iter()
            .filter_map(|(id, bundle)| self.with_new_ends(bundle, now).map(|bundle| (id.clone(), bundle)))
            .collect()
    }

    /// A copy of `bundle` that records the distributions whose status has just become final. None if there are none.
    fn with_new_ends(&self, bundle: &Bundle, now: u64) -> Option<Bundle> {
        let mut updated = None;
        for (index, file) in bundle.files.iter().enumerate().filter(|(_, file)| file.end.is_none()) {
            let status = self.assess(bundle, file, now).status;
            if status.is_final() {
                updated.get_or_insert_with(|| bundle.clone()).files[index].end = Some((status, now));
            }
        }
        updated
    }

    /// The bundles to forget: those that ended `retention` seconds ago, and the oldest beyond `limit`. One that an inbox
    /// still waits for stays, since its files would go with it.
    pub(super) fn obsolete(&self, retention: u64, limit: u64, now: u64) -> Vec<String> {
        let mut all: Vec<_> =
            self.bundles.iter().filter_map(|(id, bundle)| Some((ended(bundle)?, id, bundle))).collect();
        all.sort_unstable_by_key(|(at, ..)| *at);
        let excess = self.bundles.len().saturating_sub(limit as usize);
        let due = all.iter().enumerate().take_while(|(index, (at, ..))| now > at + retention || *index < excess);
        let is_needed = |bundle: &Bundle| bundle.files.iter().any(|file| self.is_needed(bundle, file, now));
        due.filter(|(_, (.., bundle))| !is_needed(bundle)).map(|(_, (_, id, _))| (*id).clone()).collect()
    }

    /// The files that are still offered. Their content is on this node.
    pub(super) fn offered(&self) -> impl Iterator<Item = (&Bundle, &Distribution)> {
        let files = self.bundles.values().flat_map(|bundle| bundle.files.iter().map(move |file| (bundle, file)));
        files.filter(|(_, file)| self.described.contains_key(&file.id))
    }

    /// The offered files that no known inbox needs, the oldest first. Either all are done with such a file, or it has a
    /// later version and none is fetching it.
    pub(super) fn spare(&self, now: u64) -> Vec<Distribution> {
        let mut files: Vec<_> =
            self.offered().filter_map(|(bundle, file)| Some((self.described[&file.id]?, bundle, file))).collect();
        // An inbox orders the versions of a path in the same way.
        files.sort_unstable_by_key(|&(written, _, file)| (written, &file.id));
        let latest: BTreeMap<_, _> =
            files.iter().map(|&(_, bundle, file)| ((&file.path, &bundle.targets), file.sha256)).collect();
        let spare = files.iter().filter(|(_, bundle, file)| {
            let is_replaced = latest[&(&file.path, &bundle.targets)] != file.sha256;
            self.is_spare(bundle, file, is_replaced, now)
        });
        spare.map(|&(.., file)| file.clone()).collect()
    }

    /// Whether the sender may withdraw `file`. `is_replaced`: it has sent a later version to the same targets.
    fn is_spare(&self, bundle: &Bundle, file: &Distribution, is_replaced: bool, now: u64) -> bool {
        let receipts = self.receipts.get(&file.id);
        let is_being_fetched = receipts.into_iter().flatten().any(|(_, receipt)| receipt.status == Status::InProgress);
        if is_replaced && !is_being_fetched {
            return true;
        }
        file.end.is_some() && receipts.is_some() && !self.is_needed(bundle, file, now)
    }

    /// Whether `file` is still offered, and a known inbox has yet to receive it.
    fn is_needed(&self, bundle: &Bundle, file: &Distribution, now: u64) -> bool {
        self.described.contains_key(&file.id) && self.nodes(bundle, file, now).iter().any(|node| !node.is_done)
    }

    /// The state that the receipts show.
    fn assess(&self, bundle: &Bundle, file: &Distribution, now: u64) -> Report {
        let nodes = self.nodes(bundle, file, now);
        let has = |status| nodes.iter().any(|node| node.status == status);
        // A send to all nodes does not wait for a silent inbox after the grace period, because its node may never return.
        let skips_silent = is_for_all(bundle) && now > bundle.sent + self.grace && has(Status::Completed);
        let counted: Vec<_> = nodes.iter().filter(|node| !skips_silent || node.status != Status::Pending).collect();
        let is_described = self.described.contains_key(&file.id);
        let is_open = counted.is_empty() || counted.iter().any(|node| !node.status.is_final());
        let status = match (is_open && is_described, has(Status::Completed)) {
            (true, _) if nodes.iter().all(|node| node.status == Status::Pending) => Status::Pending,
            (true, _) => Status::InProgress,
            (false, false) => Status::Failed,
            (false, true) if is_open || has(Status::Failed) => Status::Partial,
            (false, true) => Status::Completed,
        };
        let failure = nodes.iter().find_map(|node| Some(format!("{}: {}", node.node, node.error.as_ref()?)));
        let error = match status {
            _ if is_open && !is_described => Some("the file was deleted or has expired before it arrived".to_owned()),
            Status::Pending if nodes.is_empty() => Some("no other node with --attachment-inbox is known".to_owned()),
            Status::Pending => Some("no receiver has answered yet".to_owned()),
            _ => failure,
        };
        let bytes = counted.iter().map(|node| node.bytes.min(file.size)).sum::<u64>() / counted.len().max(1) as u64;
        Report { status, bytes, size: file.size, nodes, error }
    }

    fn nodes(&self, bundle: &Bundle, file: &Distribution, now: u64) -> Vec<NodeReport> {
        let mut known: BTreeMap<_, _> = self.inboxes.iter().collect();
        known.extend(self.receipts.get(&file.id).into_iter().flatten());
        let report = |node: &str, receipt: &Receipt| NodeReport {
            node: node.to_owned(),
            status: receipt.status,
            bytes: receipt.bytes,
            error: receipt.error.clone(),
            is_done: receipt.is_done(),
        };
        if is_for_all(bundle) {
            known.remove(&self.endpoint);
            return known.into_iter().map(|(endpoint, receipt)| report(short(endpoint), receipt)).collect();
        }
        let of_target = |target: &String| {
            // A pod that was replaced has left its node id with an older key.
            let named = known.iter().filter(|(endpoint, receipt)| names_node(target, &receipt.node, endpoint));
            let best = named.max_by_key(|(_, receipt)| (receipt.is_done(), receipt.status != Status::Pending));
            best.map(|(_, receipt)| report(target, receipt)).unwrap_or_else(|| self.report_unknown(target, bundle, now))
        };
        bundle.targets.iter().map(of_target).collect()
    }

    /// The report of a target that has sent no receipt. It fails only after the grace period, as one may yet arrive.
    fn report_unknown(&self, target: &str, bundle: &Bundle, now: u64) -> NodeReport {
        let is_late = now > bundle.sent + self.grace;
        let error = is_late.then(|| "no node of this id is known to have --attachment-inbox".to_owned());
        let status = if is_late { Status::Failed } else { Status::Pending };
        NodeReport { node: target.to_owned(), status, bytes: 0, error, is_done: true }
    }
}

/// Records the receipt of a node. A document that is gone or invalid removes it.
fn set_receipt(receipts: &mut Receipts, endpoint: &str, json: Option<&str>) {
    match json.and_then(|json| serde_json::from_str(json).ok()) {
        Some(receipt) => drop(receipts.insert(endpoint.to_owned(), receipt)),
        None => drop(receipts.remove(endpoint)),
    }
}

fn is_for_all(bundle: &Bundle) -> bool {
    bundle.targets == ["*"]
}

/// When the last distribution of a bundle has ended.
pub(super) fn ended(bundle: &Bundle) -> Option<u64> {
    bundle.files.iter().try_fold(0, |last, file| Some(file.end?.1.max(last)))
}

#[cfg(test)]
mod tests;
