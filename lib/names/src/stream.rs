//! What nodes know of the documents of the bridge's streams, whose ids are `SITE:WRITER:EPOCH:PART`. See ADR 57.

/// Begins the name of a stream's collection.
pub const COLLECTION_PREFIX: &str = "peat.bridge.stream.";

/// The part that says where a writer's backlog begins.
pub const HEAD: &str = "head";

/// The part that says how far the consumer has come.
pub const RECEIPT: &str = "receipt";

/// The batches in the slots below this number are the *window*, and travel like other documents.
pub const WINDOW_SLOTS: u32 = 16;

/// Whether the document is a batch outside the window. It is sent last, and not to a node that runs short of space.
pub fn is_spooled(collection: &str, id: &str) -> bool {
    part(collection, id).and_then(|slot| slot.parse::<u32>().ok()).is_some_and(|slot| slot >= WINDOW_SLOTS)
}

/// Whether the document is a head or a receipt, without which no batch is freed.
pub(crate) fn is_cursor(collection: &str, id: &str) -> bool {
    matches!(part(collection, id), Some(HEAD | RECEIPT))
}

fn part<'a>(collection: &str, id: &'a str) -> Option<&'a str> {
    if collection.starts_with(COLLECTION_PREFIX) { id.splitn(4, ':').nth(3) } else { None }
}
