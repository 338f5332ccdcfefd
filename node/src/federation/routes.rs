//! Checks the addresses that the hub announces, while the site is connected by one that works.

use futures::future::join_all;
use peat_backoff::Backoff;
use peat_federation::Gateway;
use peat_node_core::ids::PeerId;
use peat_node_transport::{Reach, Transport};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

/// While a gateway answers at none of its addresses, the check is repeated with exponential back-off.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(10), Duration::from_secs(2 * 3600));

/// The result of a check.
#[derive(Debug, Clone, Default)]
pub(super) struct Findings {
    /// The announced address of the present connection. None if the connection uses an address that is not announced.
    pub(super) in_use: Option<String>,
    /// The addresses that answer, including the one in use.
    pub(super) reached: Vec<String>,
    pub(super) silent: Vec<String>,
}

impl Findings {
    /// Whether `gateway` answers at none of its addresses.
    fn is_silent(&self, gateway: &Gateway) -> bool {
        gateway.addresses.iter().all(|address| self.silent.contains(address))
    }
}

/// The addresses and the connection that a check covers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Subject {
    pub(super) announced: Vec<Gateway>,
    /// The connected gateway, and its socket.
    pub(super) gateway: PeerId,
    pub(super) socket: SocketAddr,
}

/// The checks of one subject.
#[derive(Debug)]
pub(super) struct AddressCheck {
    pub(super) subject: Subject,
    /// Empty until the first check ends.
    pub(super) findings: Findings,
    running: Option<AbortOnDropHandle<Findings>>,
    /// None: all gateways have answered.
    next: Option<Instant>,
    backoff: Backoff,
}

impl AddressCheck {
    pub(super) fn new(subject: Subject) -> Self {
        // Probes of silent addresses take a while, so the address in use is reported without waiting for them.
        let mut addresses = subject.announced.iter().flat_map(|gateway| &gateway.addresses);
        let in_use = addresses.find(|address| address.parse() == Ok(subject.socket)).cloned();
        let findings = Findings { in_use, ..Findings::default() };
        Self { subject, findings, running: None, next: Some(Instant::now()), backoff: BACKOFF }
    }

    /// Begins a check that is due, and takes the result of one that has ended. It does not wait for one.
    pub(super) async fn advance(&mut self, transport: &Transport) {
        if self.next.take_if(|next| *next <= Instant::now()).is_some() {
            let task = tokio::spawn(check(transport.clone(), self.subject.clone()));
            self.running = Some(AbortOnDropHandle::new(task));
        }
        let Some(ended) = self.running.take_if(|task| task.is_finished()) else { return };
        self.findings = ended.await.unwrap_or_default();
        if self.subject.announced.iter().any(|gateway| self.findings.is_silent(gateway)) {
            self.next = Some(Instant::now() + self.backoff.next_delay());
        }
    }
}

async fn check(transport: Transport, Subject { announced, gateway, socket }: Subject) -> Findings {
    let addresses: Vec<String> = announced.into_iter().flat_map(|gateway| gateway.addresses).collect();
    let results = join_all(addresses.iter().map(|address| transport.probe(gateway, address, socket))).await;
    let mut findings = Findings::default();
    for (address, reach) in addresses.into_iter().zip(results) {
        match reach {
            Reach::InUse => {
                findings.in_use.get_or_insert_with(|| address.clone());
                findings.reached.push(address);
            }
            Reach::Answers => findings.reached.push(address),
            Reach::Silent => findings.silent.push(address),
        }
    }
    findings
}
