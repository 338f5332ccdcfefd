//! The rows that a feed has read and its subscriber has not taken yet.

use super::{FeedError, FeedEvent, Item};
use crate::call_memory::{Reservation, Shortage};
use peat_node_core::ids::Key;
use peat_store::encryption::documents::DocumentCipher;
use peat_store::{Row, Seq};
use std::collections::BTreeSet;

/// Some events of a feed. Each returns its memory when it is taken.
#[derive(Debug)]
pub struct FeedPage {
    items: std::vec::IntoIter<Item>,
    incomplete: BTreeSet<Key>,
    reservation: Reservation,
    cipher: DocumentCipher,
    /// Whether a snapshot has the deleted documents.
    has_deletes: bool,
    /// The number from which the feed can be resumed after this page. None within the snapshot.
    pub read_up_to: Option<Seq>,
}

impl FeedPage {
    pub(super) fn new(
        items: Vec<Item>,
        incomplete: BTreeSet<Key>,
        reservation: Reservation,
        cipher: DocumentCipher,
        has_deletes: bool,
        read_up_to: Option<Seq>,
    ) -> Self {
        Self { items: items.into_iter(), incomplete, reservation, cipher, has_deletes, read_up_to }
    }
}

impl Iterator for FeedPage {
    type Item = Result<FeedEvent, FeedError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.items.find_map(|item| {
            if let Item::Stored(key, row) | Item::Changed(key, row, _) = &item {
                self.reservation.shrink(self.reservation.bytes().saturating_sub(cost(key, row)));
            }
            let mut event = item.decode(&self.cipher, self.has_deletes).map_err(FeedError::from).transpose();
            if let Some(Ok(FeedEvent::Change(change))) = &mut event {
                change.is_incomplete |= self.incomplete.contains(&change.key);
            }
            event
        })
    }
}

/// Makes `reservation` as large as `rows` need it.
pub(super) fn cover(mut reservation: Reservation, rows: &[(Key, Row)]) -> Result<Reservation, Shortage> {
    let bytes = rows.iter().map(|(key, row)| cost(key, row)).sum();
    reservation.try_grow(bytes)?;
    reservation.shrink(bytes);
    Ok(reservation)
}

/// A document takes up to twice its size as a string in JSON.
fn cost(key: &Key, row: &Row) -> usize {
    size_of::<Item>() + key.as_bytes().len() + 2 * row.bytes.len()
}
