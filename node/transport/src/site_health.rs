//! The health that the connected sites have reported to this gateway, for its operator.

use peat_proto::membership::SiteHealth;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The last report of each open connection. Reports have numbers that grow, so that a reader can continue.
#[derive(Debug, Default)]
pub struct SiteReports(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    last: u64,
    reports: BTreeMap<u64, (String, SiteHealth)>,
}

impl SiteReports {
    /// The first report after the one with the number `after`, and the name of its site.
    pub fn next(&self, after: u64) -> Option<(u64, (String, SiteHealth))> {
        self.lock().reports.range(after + 1..).next().map(|(number, report)| (*number, report.clone()))
    }

    /// Takes the reports of one connection.
    pub(super) fn reporter<'a>(&'a self, site: &'a str) -> Reporter<'a> {
        Reporter { all: self, site, number: 0 }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Its report ends with it, because the site may then send later ones to another gateway.
pub(super) struct Reporter<'a> {
    all: &'a SiteReports,
    site: &'a str,
    /// That of its report, or 0.
    number: u64,
}

impl Reporter<'_> {
    pub(super) fn set(&mut self, health: SiteHealth) {
        let mut state = self.all.lock();
        state.reports.remove(&self.number);
        state.last += 1;
        self.number = state.last;
        state.reports.insert(self.number, (self.site.to_owned(), health));
    }
}

impl Drop for Reporter<'_> {
    fn drop(&mut self) {
        self.all.lock().reports.remove(&self.number);
    }
}
