//! Everything that a neighbour sends passes this filter.

use crate::base::ids::Key;
use crate::neighbour::local::Local;
use crate::replica::batch::PendingRows;
use crate::sync::flow::Flow;
use crate::sync::frame::{Frame, Transaction};
use crate::sync::send_queue::{SendQueue, Since};

/// Removes everything from a frame that its sender may not say, because the document does not flow that way.
pub(super) fn filter(
    mut frame: Frame,
    flow: &Flow,
    queue: &mut SendQueue,
    local: &mut Local,
    batch: &PendingRows<'_>,
) -> Frame {
    if flow.is_all() {
        return frame;
    }
    match &mut frame {
        Frame::Docs(docs) => {
            let all = docs.len();
            docs.retain(|(key, _, _)| flow.may_write(key));
            local.counters.docs_refused += (all - docs.len()) as u64;
        }
        Frame::Keys { rows, .. } => rows.retain(|(key, _)| flow.shares(key)),
        Frame::Want(keys) => {
            keys.retain(|(key, _)| flow.sends(key));
            // This node may not request the peer's document in return, so it sends its collected tombstone at once.
            for (key, theirs) in keys.iter().filter(|(key, _)| flow.sends_only(key)) {
                if theirs.is_some() && local.replica.collected_version(key, batch).is_some() {
                    queue.set(key, Since::Start);
                }
            }
        }
        Frame::Announce(rows) | Frame::Collected(rows) | Frame::CollectedEarly(rows) | Frame::Discarded(rows) => {
            rows.retain(|(key, _)| flow.receives(key));
        }
        Frame::AckRequest(requests) => requests.retain(|(key, _, _)| flow.may_answer(key)),
        Frame::Ack(acks) => acks.retain(|(key, _)| flow.may_ask(key)),
        Frame::Refusal(refusals) => refusals.retain(|(key, _, _)| flow.may_ask(key)),
        // The buckets are not confirmed, because some of their deletes are not stored.
        Frame::Deletes { buckets, tombstones } if tombstones.iter().any(|(key, _)| !flow.may_write(key)) => {
            tombstones.retain(|(key, _)| flow.may_write(key));
            buckets.clear();
        }
        Frame::Transactions(transactions) => {
            for Transaction { edits, awaited, .. } in transactions {
                awaited.extend(edits.extract_if(.., |(key, _)| !may_edit_in_transaction(flow, key)));
            }
        }
        Frame::EditsWanted(wanted) => wanted.retain(|(key, _)| flow.sends(key)),
        Frame::EditsFound(found) => found.retain(|(key, ..)| flow.receives(key)),
        // A receipt confirms only documents that this node has sent.
        Frame::Deletes { .. } | Frame::Receipt { .. } => {}
        // These name no documents.
        Frame::ReceiptRequest(_) | Frame::Disk(_) | Frame::HubReport(_) => {}
        Frame::ProbeDeletes(_) | Frame::DeletesResult(_) | Frame::Newest(_) => {}
        Frame::Root(_) | Frame::Children(_) | Frame::SetPushMode(_) | Frame::PartialRoot(..) => {}
        Frame::KnownPermissions(_) | Frame::Permissions(_) | Frame::Terms(_) => {}
        Frame::Probe(_)
        | Frame::ProbeAll(_)
        | Frame::ProbeResult(_)
        | Frame::Leave
        | Frame::FormatHeldBack
        | Frame::Clock(_)
        | Frame::ClockReport(_)
        | Frame::DiskHistory(_)
        | Frame::Commit(_)
        | Frame::FirstSync { .. }
        | Frame::Paused => {}
        // The frame that pieces make is filtered when it is complete.
        Frame::Piece(_) | Frame::PiecesReceived(..) => {}
    }
    frame
}

/// Whether the peer may send an edit of `key` in a transaction. Only its permission counts: this node also accepts
/// documents that it does not hold, because a further node may hold them.
fn may_edit_in_transaction(flow: &Flow, key: &Key) -> bool {
    flow.ours().permissions.at(key.collection(), key.partition()).write
}
