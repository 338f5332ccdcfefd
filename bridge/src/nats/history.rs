//! What the earlier filters of a consumer of JetStream have carried.
//!
//! A consumer never returns to a message that its filter has left out. So after an edit it is created again, reads the
//! whole stream, and skips what was carried. This is its description, which ends with the stream, as its numbers do.

use crate::topics::{Syntax, Topics};
use async_nats::datetime::DateTime;
use async_nats::jetstream::consumer::Info;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;

/// The server's limit of a description.
const MAX_BYTES: usize = 4096;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct History {
    /// Each filter, with the sequence number up to which all its messages were carried.
    carried: BTreeMap<String, u64>,
    /// The consumer has a new filter, and is not created again yet.
    pub(super) must_restart: bool,
}

impl History {
    /// Any other description means that nothing is skipped.
    pub(super) fn of(consumer: &Info) -> Self {
        consumer.config.description.as_ref().and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
    }

    pub(super) fn description(&self) -> String {
        json!(self).to_string()
    }

    /// Forgets the oldest filters if it must, whose messages may then be repeated.
    pub(super) fn add(&mut self, filter: &str, up_to: u64) {
        let known = self.carried.entry(filter.to_owned()).or_default();
        *known = up_to.max(*known);
        while self.description().len() >= MAX_BYTES
            && let Some((oldest, _)) = self.carried.iter().min_by_key(|(_, up_to)| **up_to)
        {
            self.carried.remove(&oldest.clone());
        }
    }
}

/// The messages that a consumer skips.
pub(super) struct AlreadyForwarded {
    filters: Vec<(Topics, u64)>,
    /// A server that has lost its last messages in a power failure gives their numbers to later ones.
    before: DateTime,
}

impl AlreadyForwarded {
    pub(super) fn of(consumer: &Info) -> Self {
        let parse =
            |(filter, up_to): (String, u64)| Some((Topics::parse(Syntax::Nats, "", &filter, None).ok()?, up_to));
        Self {
            filters: History::of(consumer).carried.into_iter().filter_map(parse).collect(),
            before: consumer.created,
        }
    }

    pub(super) fn has(&self, subject: &str, sequence: u64, published: DateTime) -> bool {
        published <= self.before
            && self.filters.iter().any(|(filter, up_to)| sequence <= *up_to && filter.matches(subject).is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_edits_fit_into_a_description_and_none_goes_back() {
        let mut history = History::default();
        for number in 0..500 {
            history.add(&format!("sensors.deck-{number}.>"), number);
        }
        history.add("sensors.deck-499.>", 3);
        assert!(history.description().len() < MAX_BYTES);
        assert_eq!((history.carried.get("sensors.deck-0.>"), history.carried["sensors.deck-499.>"]), (None, 499));
    }
}
