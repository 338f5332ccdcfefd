//! Which of the waiting messages go into the next batch. One for all sites goes into a batch of each.

use super::{Accepted, Request};
use crate::health::Route;
use crate::stream::format::{
    self, BATCH_BYTES, BATCH_MESSAGES, Extent, MAX_DOCUMENT_BYTES, MAX_MESSAGE_BYTES, TOO_LARGE,
};
use anyhow::Result;
use peat_names::command::EVERYBODY;
use std::collections::{BTreeSet, VecDeque};
use std::ops::Bound;

/// The sites whose bridges receive a stream.
#[derive(Default)]
pub(super) struct Receivers {
    /// Each site with the id of a document that says so.
    announcements: BTreeSet<(String, String)>,
}

impl Receivers {
    /// Takes the present state of any document of the stream.
    pub(super) fn apply(&mut self, id: &str, exists: bool) {
        let Some(site) = format::receiving_site(id).filter(|site| *site != EVERYBODY) else { return };
        let announcement = (site.to_owned(), id.to_owned());
        if exists {
            self.announcements.insert(announcement);
        } else {
            self.announcements.remove(&announcement);
        }
    }

    /// The first one whose name comes after `site`.
    fn after(&self, site: &str) -> Option<&String> {
        let later = self.announcements.range((Bound::Excluded((site.to_owned(), String::new())), Bound::Unbounded));
        later.map(|(name, _)| name).find(|name| *name != site)
    }
}

/// Gives each new message for all sites its first site.
pub(super) fn address(waiting: &mut VecDeque<Request>, receivers: &Receivers, route: &Route) {
    for mut request in std::mem::take(waiting) {
        match receivers.after("") {
            _ if request.site != EVERYBODY => waiting.push_back(request),
            Some(first) => {
                request.site.clone_from(first);
                waiting.push_back(request);
            }
            None => {
                let topic = &request.message.topic;
                route.lose_unstored(
                    1,
                    format_args!("`{topic:.200}` is for all sites, and no site has received this stream yet"),
                );
                let _ = request.answer.send(Accepted::Lost);
            }
        }
    }
}

/// Encodes as many of the first messages of `site` as fit into a batch. None if the first one alone is too large.
pub(super) fn encode_first(waiting: &VecDeque<Request>, site: &str, first: u64) -> Result<Option<(Extent, String)>> {
    let mut messages = Vec::new();
    let mut bytes = 0;
    // None may pass a message for all sites that has yet to come to this one.
    let in_order = waiting.iter().take_while(|request| !request.is_for_all || *request.site >= *site);
    for request in in_order.filter(|request| request.site == site).take(BATCH_MESSAGES) {
        bytes += request.message.size();
        if bytes > if messages.is_empty() { MAX_MESSAGE_BYTES } else { BATCH_BYTES } {
            break;
        }
        messages.push(&request.message);
    }
    while !messages.is_empty() {
        let (extent, json) = format::encode_batch(first, format::now(), &messages)?;
        if json.len() <= MAX_DOCUMENT_BYTES {
            return Ok(Some((extent, json)));
        }
        messages.truncate(messages.len() / 2);
    }
    Ok(None)
}

/// Counts the first `count` requests of `site`, which are stored, and answers those that go to no further site.
pub(super) fn answer(
    waiting: &mut VecDeque<Request>,
    site: &str,
    mut count: u64,
    receivers: &Receivers,
    route: &Route,
) {
    for mut request in std::mem::take(waiting) {
        if count == 0 || request.site != site {
            waiting.push_back(request);
            continue;
        }
        count -= 1;
        let accepted = if request.message.is_placeholder {
            route.lose(1, format_args!("a message for `{:.200}` {TOO_LARGE}", request.message.topic));
            Accepted::Lost
        } else {
            route.carried.inc();
            Accepted::Stored
        };
        match receivers.after(site) {
            Some(next) if request.is_for_all => {
                request.site.clone_from(next);
                waiting.push_back(request);
            }
            // A sender that has given up sends the message again.
            Some(_) | None => drop(request.answer.send(accepted)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stream::format::Message;
    use rand::rngs::StdRng;
    use rand::{Rng as _, SeedableRng as _};
    use std::collections::BTreeMap;

    #[test]
    fn each_site_gets_its_own_messages_and_those_for_all_in_their_order() {
        let sites = ["a", "a-1", "b"];
        let mut receivers = Receivers::default();
        for (site, bridge) in sites.iter().flat_map(|site| [(site, "one"), (site, "two")]) {
            receivers.apply(&format::receiver_id(site, bridge), true);
        }
        let mut random = StdRng::seed_from_u64(peat_cluster::seed());
        let mut waiting = VecDeque::new();
        let mut expected = BTreeMap::<String, Vec<String>>::new();
        for number in 0..200 {
            let site = *sites.get(random.random_range(0..4)).unwrap_or(&EVERYBODY);
            for receiver in sites.iter().filter(|receiver| [**receiver, EVERYBODY].contains(&site)) {
                expected.entry((*receiver).to_owned()).or_default().push(number.to_string());
            }
            let message = Message { topic: number.to_string(), ..Message::default() };
            let answer = tokio::sync::oneshot::channel().0;
            waiting.push_back(Request { site: site.to_owned(), is_for_all: site == EVERYBODY, message, answer });
        }
        address(&mut waiting, &receivers, &Route::default());
        let mut stored = BTreeMap::<String, Vec<String>>::new();
        while let Some(site) = waiting.front().map(|request| request.site.clone()) {
            let (extent, json) = encode_first(&waiting, &site, 0).unwrap().unwrap();
            answer(&mut waiting, &site, extent.count, &receivers, &Route::default());
            let topics = format::decode_batch(&json).unwrap().1.into_iter().map(|message| message.topic);
            stored.entry(site).or_default().extend(topics);
        }
        assert_eq!(stored, expected);
    }
}
