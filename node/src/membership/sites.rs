//! What a node tells its operator about hub and sites, and the requests that a gateway passes on.

use super::site_links::LinkReports;
use crate::federation::Federation;
use crate::health;
use crate::throttle::Throttle;
use peat_federation::{Answer, MAX_ANSWER_BYTES, Message as _, TrustState};
use peat_node_identity::site_state::SiteState;
use peat_node_messages::Svid;
use peat_node_service::handle::{NodeHandle, PeerDetail};
use peat_node_transport::{Exhibit, MAX_REQUESTS_AT_ONCE, SiteRequest};
use peat_proto::membership::join_request::Message as Request;
use peat_proto::membership::{self as proto, HubLink};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedMutexGuard, mpsc, oneshot};
use tokio::time::{Instant, sleep_until};

/// Least time between two reports. The operator accepts one message per second on average.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);

/// The part of a session that is about hub and sites.
pub(super) struct SiteSession {
    federation: Federation,
    node: NodeHandle,
    requests: OwnedMutexGuard<mpsc::Receiver<SiteRequest>>,
    /// The sites that wait for the operator's answer.
    asking: Vec<oneshot::Sender<Vec<u8>>>,
    next_report: Instant,
    /// What the operator has, for each role of the cluster.
    news: Vec<Answer>,
    /// The number of the last exhibit that it has.
    evidence: u64,
    /// The same for the reports of sites, and whether those were sent last.
    health: u64,
    has_sent_health: bool,
    hub_link: Throttle<HubLink>,
    links: LinkReports,
}

impl SiteSession {
    pub(super) async fn new(federation: &Federation, node: &NodeHandle) -> Self {
        Self {
            requests: Arc::clone(&federation.sites.requests).lock_owned().await,
            federation: federation.clone(),
            node: node.clone(),
            asking: Vec::new(),
            next_report: Instant::now(),
            news: Vec::new(),
            evidence: 0,
            health: 0,
            has_sent_health: false,
            hub_link: Throttle::default(),
            links: LinkReports::new(),
        }
    }

    pub(super) async fn install(&mut self, federation: proto::Federation) {
        let state = SiteState::from_wire(federation);
        self.news = state.iter().flat_map(|state| state.trust.roles()).map(TrustState::news).collect();
        self.federation.install(state).await;
    }

    pub(super) fn answer(&mut self, proto::SiteAnswer { answer, more }: proto::SiteAnswer) {
        for (site, answer) in self.asking.drain(..).zip(std::iter::once(answer).chain(more)) {
            // The site may have given up.
            let _ = site.send(answer);
        }
    }

    /// The next message to the operator. It is safe to cancel.
    pub(super) async fn next(&mut self) -> Request {
        loop {
            let mut waiting = Vec::new();
            tokio::select! {
                1.. = self.requests.recv_many(&mut waiting, MAX_REQUESTS_AT_ONCE), if self.asking.is_empty() => {
                    if let Some(request) = self.pass_on(waiting) {
                        return Request::SiteRequest(request);
                    }
                }
                () = sleep_until(self.next_report), if self.federation.sites.current().is_some() => {
                    self.next_report = Instant::now() + REPORT_INTERVAL;
                    if let Some(report) = self.report() {
                        return report;
                    }
                }
                else => std::future::pending().await,
            }
        }
    }

    /// None if all these sites have given up.
    fn pass_on(&mut self, waiting: Vec<SiteRequest>) -> Option<proto::SiteRequest> {
        let (requests, sites): (Vec<_>, Vec<_>) = waiting.into_iter().filter(|(_, site)| !site.is_closed()).unzip();
        self.asking = sites;
        let mut requests = requests.into_iter();
        Some(proto::SiteRequest { request: requests.next()?, more: requests.collect() })
    }

    fn report(&mut self) -> Option<Request> {
        let state = self.federation.sites.current()?;
        let report = self.report_news(&state.trust).or_else(|| self.report_hub_link());
        if report.is_some() || state.trust.role_of_gateway(&self.node.status().endpoint.0).is_none() {
            return report;
        }
        self.report_evidence().or_else(|| self.report_in_turn())
    }

    fn report_news(&mut self, trust: &TrustState) -> Option<Request> {
        self.news.resize(trust.roles().count(), Answer::default());
        let mut pairs = trust.roles().map(TrustState::news).zip(&mut self.news);
        let (news, known) = pairs.find(|(news, known)| news != *known)?;
        *known = news;
        Some(Request::HubNews(proto::HubNews { answer: known.encode_to_vec() }))
    }

    fn report_hub_link(&mut self) -> Option<Request> {
        let Some(link) = self.federation.sites.hub_link.borrow().clone() else {
            // Another node connects the site.
            self.hub_link = Throttle::default();
            return None;
        };
        let not_at_hub = self.node.view().and_then(|view| view.stats.not_at_hub).map(health::not_at_hub);
        let link = HubLink { not_at_hub, ..link };
        self.hub_link.is_due(&link, Instant::now()).then_some(Request::HubLink(link))
    }

    fn report_evidence(&mut self) -> Option<Request> {
        let mut report = proto::Evidence::default();
        while let Some((number, exhibit)) = self.federation.sites.evidence.next(self.evidence) {
            let size = report.encoded_len();
            let (list, bytes) = match exhibit {
                Exhibit::RevocationList(notice) => (&mut report.notices, notice.encode_to_vec()),
                Exhibit::Passport(passport) => (&mut report.passports, passport.encode_to_vec()),
            };
            if size > 0 && size + bytes.len() > MAX_ANSWER_BYTES / 2 {
                break;
            }
            list.push(bytes);
            self.evidence = number;
        }
        (report != proto::Evidence::default()).then_some(Request::Evidence(report))
    }

    /// In a large fleet, both connections and health change all the time.
    fn report_in_turn(&mut self) -> Option<Request> {
        let report = if self.has_sent_health {
            self.report_sites().or_else(|| self.report_health())
        } else {
            self.report_health().or_else(|| self.report_sites())
        };
        self.has_sent_health = matches!(report, Some(Request::SiteReports(_)));
        report
    }

    fn report_health(&mut self) -> Option<Request> {
        let mut sites = Vec::new();
        let mut bytes = 0;
        while bytes < MAX_ANSWER_BYTES / 2
            && let Some((number, (name, health))) = self.federation.sites.reports.next(self.health)
        {
            let report = proto::SiteReport { name, health: Some(health), ..Default::default() };
            bytes += report.encoded_len();
            sites.push(report);
            self.health = number;
        }
        (!sites.is_empty()).then_some(Request::SiteReports(proto::SiteReports { sites }))
    }

    fn report_sites(&mut self) -> Option<Request> {
        let observe = || (reported_peers(&self.node, &self.federation), self.federation.sites.clocks.take());
        self.links.next(observe).map(Request::SiteLinks)
    }
}

/// The peers whose links the node reports to the operator.
fn reported_peers(node: &NodeHandle, federation: &Federation) -> Vec<PeerDetail> {
    let mut peers = node.peer_details();
    // The sites that a site meets are not its own.
    if federation.sites.current().is_some_and(|state| !state.trust.is_hub()) {
        peers.retain(|peer| peer.link.iter().flat_map(|link| &link.certificate).any(Svid::is_of_member));
    }
    peers
}
