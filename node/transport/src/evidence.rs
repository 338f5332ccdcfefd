//! What a hub needs to know if it was restored from a backup: the certificates of its sites, and revocations that its
//! own notice lacks. A site passes such notices to a gateway, and a gateway passes both to its operator.

use peat_federation::{MAX_SITES, Passport, Signed};
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Most notices that are kept. A later notice of one ledger has the revocations of the earlier ones.
const MAX_NOTICES: usize = 16;

/// One piece of evidence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Exhibit {
    /// A notice that this node has replaced or passed over.
    RevocationList(Signed),
    /// The passport with which a site has connected to this gateway.
    Passport(Passport),
}

/// The evidence of this process. Each piece has a number that grows, so that a reader can continue.
#[derive(Debug, Default)]
pub struct Evidence(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    last: u64,
    exhibits: BTreeMap<u64, Exhibit>,
    notices: VecDeque<u64>,
    /// By the name of the site.
    passports: BTreeMap<String, u64>,
    /// The last exhibit that was sent to the hub.
    at_hub: u64,
}

impl State {
    fn add(&mut self, exhibit: Exhibit) -> u64 {
        self.last += 1;
        self.exhibits.insert(self.last, exhibit);
        self.last
    }
}

impl Evidence {
    pub(super) fn add_notice(&self, notice: Signed) {
        let mut state = self.lock();
        let notice = Exhibit::RevocationList(notice);
        if state.notices.iter().all(|number| state.exhibits.get(number) != Some(&notice)) {
            let number = state.add(notice);
            state.notices.push_back(number);
        }
        if state.notices.len() > MAX_NOTICES
            && let Some(oldest) = state.notices.pop_front()
        {
            state.exhibits.remove(&oldest);
        }
    }

    pub(super) fn add_passport(&self, site: &str, passport: &Passport) {
        let mut state = self.lock();
        let passport = Exhibit::Passport(passport.clone());
        let earlier = state.passports.get(site).copied();
        if earlier.is_some_and(|number| state.exhibits.get(&number) == Some(&passport)) {
            return;
        }
        let number = state.add(passport);
        state.passports.insert(site.to_owned(), number);
        let surplus = (state.passports.len() > 2 * MAX_SITES).then(|| state.passports.pop_first()).flatten();
        earlier.into_iter().chain(surplus.map(|(_, number)| number)).for_each(|old| drop(state.exhibits.remove(&old)));
    }

    /// The first exhibit after the one with the number `after`.
    pub fn next(&self, after: u64) -> Option<(u64, Exhibit)> {
        self.lock().exhibits.range(after + 1..).next().map(|(number, exhibit)| (*number, exhibit.clone()))
    }

    /// The next exhibit that the hub was not sent.
    pub(super) fn next_for_hub(&self) -> Option<(u64, Exhibit)> {
        let after = self.lock().at_hub;
        self.next(after)
    }

    pub(super) fn mark_at_hub(&self, number: u64) {
        self.lock().at_hub = number;
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
