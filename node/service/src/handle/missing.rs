//! Documents that the node knows of and lacks: those in quarantine, and those that damage has cost.

use super::{Backend, HandleError, NodeHandle};
use crate::changes::{CollectionFilter, blocking};
use peat_node_core::event::RequestError;
use peat_node_core::ids::{Collection, Key};
use peat_node_core::quarantine::{Cause, record_name};
use peat_store::{Moment, StoreError};
use std::ops::ControlFlow;

impl NodeHandle {
    /// Whether a list of the ids with this prefix may lack documents, or have outdated ones.
    ///
    /// # Errors
    /// As [`NodeHandle::holds_part_of`] and [`NodeHandle::lacks_any`].
    pub async fn is_partial(&self, collection: &Collection, id_prefix: &str) -> Result<bool, HandleError> {
        if self.holds_part_of(collection.as_str(), id_prefix)? {
            return Ok(true);
        }
        self.lacks_any(&CollectionFilter::new([collection.clone()], id_prefix)).await
    }

    /// Whether one of these documents is quarantined or lost. Ask before reading them: one may arrive meanwhile.
    ///
    /// # Errors
    /// [`HandleError::Store`]; `Starting`.
    pub async fn lacks_any(&self, filter: &CollectionFilter) -> Result<bool, HandleError> {
        let backend = self.backend()?;
        if !backend.read_view.borrow().has_quarantined && backend.store.losses().documents.is_empty() {
            return Ok(false);
        }
        let node = self.clone();
        let filter = filter.clone();
        Ok(blocking(move || node.backend().map_or(Ok(false), |backend| backend.lacks_any(&filter))).await?)
    }

    /// Resolves when [`NodeHandle::lacks_any`] is no longer `before`.
    ///
    /// # Errors
    /// The same.
    pub async fn lack_changed(&self, filter: &CollectionFilter, before: bool) -> Result<(), HandleError> {
        let mut views = self.backend()?.read_view.clone();
        views.mark_unchanged();
        while self.lacks_any(filter).await? == before {
            if views.changed().await.is_err() {
                // The driver has ended, which a feed reports after its last changes.
                std::future::pending::<()>().await;
            }
        }
        Ok(())
    }
}

impl Backend {
    /// Fails if the node knows that it lacks the latest version of `key`. `has_row`: whether `store` has an earlier one.
    pub(super) fn check_not_missing(&self, store: &dyn Moment, key: &Key, has_row: bool) -> Result<(), HandleError> {
        let has_quarantined = self.read_view.borrow().has_quarantined;
        let record = if has_quarantined { store.ledger_record(&record_name(key.as_bytes()))? } else { None };
        let error = match record {
            Some(record) => RequestError::Quarantined { key: key.clone(), cause: Cause::of_record(&record) },
            None if !has_row && self.store.losses().documents.contains(key) => RequestError::Lost(key.clone()),
            None => return Ok(()),
        };
        // Applications must not learn the names of hidden documents.
        if self.hides(key) { Ok(()) } else { Err(error.into()) }
    }

    fn lacks_any(&self, filter: &CollectionFilter) -> Result<bool, StoreError> {
        let mut is_found = self.store.losses().documents.iter().any(|key| self.would_show(key, filter));
        let table = record_name(&[]);
        for range in filter.positions() {
            if is_found {
                break;
            }
            let first = record_name(range.prefix());
            // No key has this byte, because keys are UTF-8.
            let end = [&first[..], &[0xff]].concat();
            self.store.ledger_records(&first, &end, &mut |name, _| {
                is_found = Key::decode(&name[table.len()..]).is_ok_and(|key| self.would_show(&key, filter));
                if is_found { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            })?;
        }
        Ok(is_found)
    }

    /// Whether a reader with `filter` would get the document `key` if the node had it. Only then does its loss matter.
    fn would_show(&self, key: &Key, filter: &CollectionFilter) -> bool {
        filter.matches(key) && self.hold.has(key) && !self.hides(key)
    }
}
