//! Looks up the DNS name of a mesh.
//!
//! SRV records of `_peat._tcp.NAME` give hosts and ports. Kubernetes creates them for the port named `peat` of a
//! headless Service. Without SRV records, the A and AAAA records of the name are used with the port of
//! `--discovery-service`.

use super::candidates::MAX_ENTRIES;
use crate::config::DnsService;
use futures::future::join;
use futures::stream::{self, StreamExt as _};
use n0_dns_resolver::{DnsResolver, Error, SrvRecordData};
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::time::timeout;

/// Timeout of all queries together. The resolver retries and asks other servers within it.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Hosts of SRV records that are looked up concurrently.
const MAX_QUERIES: usize = 8;

/// The result of a lookup.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Lookup {
    /// At most [`MAX_ENTRIES`].
    pub(super) addresses: BTreeSet<SocketAddr>,
    /// Whether there were SRV records.
    pub(super) has_srv: bool,
    failed: FailedFamilies,
}

/// Address families for which a query failed, for one host at least. They are separate because some DNS servers never
/// answer queries for IPv6.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct FailedFamilies {
    ipv4: bool,
    ipv6: bool,
}

impl Lookup {
    /// Adds the addresses of `previous` in those families for which a query failed.
    pub(super) fn or_previous(mut self, previous: &Self) -> Self {
        let FailedFamilies { ipv4, ipv6 } = self.failed;
        for address in previous.addresses.iter().filter(|address| if address.is_ipv4() { ipv4 } else { ipv6 }) {
            if self.addresses.len() < MAX_ENTRIES {
                self.addresses.insert(*address);
            }
        }
        self
    }
}

#[derive(Debug, thiserror::Error)]
pub(super) enum LookupError {
    #[error("look up {name}")]
    Failed { name: String, source: Error },
    #[error("look up {name}: no answer within {} s", TIMEOUT.as_secs())]
    Timeout { name: String },
}

/// Looks up the name of `service`. A name that does not exist is an empty result.
///
/// `had_srv`: whether the previous lookup found SRV records. Then a failed query for them is an error, not their
/// absence.
pub(super) async fn lookup(service: &DnsService, had_srv: bool) -> Result<Lookup, LookupError> {
    let name = || service.name.clone();
    match timeout(TIMEOUT, query(service, had_srv)).await {
        Ok(Ok(found)) => Ok(found),
        Ok(Err(source)) => Err(LookupError::Failed { name: name(), source }),
        Err(_) => Err(LookupError::Timeout { name: name() }),
    }
}

async fn query(DnsService { name, port }: &DnsService, had_srv: bool) -> Result<Lookup, Error> {
    // A new resolver reads resolv.conf and the hosts file again, and has no cache.
    let resolver = DnsResolver::builder().use_system_config().build();
    match empty_if_missing(resolver.lookup_srv(format!("_peat._tcp.{name}")).await) {
        Ok(records) if !records.is_empty() => query_srv_hosts(&resolver, records).await,
        Err(error) if had_srv => Err(error),
        srv => {
            let (hosts, failed) = query_host(&resolver, name).await?;
            // Some servers fail for SRV records that do not exist. That is no error if there are address records.
            if hosts.is_empty() {
                srv?;
            }
            let addresses = hosts.into_iter().map(|ip| SocketAddr::new(ip, *port)).take(MAX_ENTRIES).collect();
            Ok(Lookup { addresses, has_srv: false, failed })
        }
    }
}

async fn query_srv_hosts(resolver: &DnsResolver, records: Vec<SrvRecordData>) -> Result<Lookup, Error> {
    // The target `.` means that the service is not available (RFC 2782).
    let records = records.into_iter().filter(|record| !matches!(record.target.as_str(), "" | ".")).take(MAX_ENTRIES);
    let queries = records.map(async |record| (query_host(resolver, &record.target).await, record.port));
    let found: Vec<_> = stream::iter(queries).buffer_unordered(MAX_QUERIES).collect().await;
    let mut addresses = BTreeSet::new();
    let mut failed = FailedFamilies::default();
    let mut last_error = None;
    for (hosts, port) in found {
        match hosts {
            Ok((hosts, FailedFamilies { ipv4, ipv6 })) => {
                addresses.extend(hosts.into_iter().map(|ip| SocketAddr::new(ip, port)));
                failed = FailedFamilies { ipv4: failed.ipv4 || ipv4, ipv6: failed.ipv6 || ipv6 };
            }
            Err(error) => (failed, last_error) = (FailedFamilies { ipv4: true, ipv6: true }, Some(error)),
        }
    }
    while addresses.len() > MAX_ENTRIES {
        addresses.pop_last();
    }
    match last_error {
        Some(error) if addresses.is_empty() => Err(error),
        Some(_) | None => Ok(Lookup { addresses, has_srv: true, failed }),
    }
}

async fn query_host(resolver: &DnsResolver, name: &str) -> Result<(Vec<IpAddr>, FailedFamilies), Error> {
    let (ipv4, ipv6) = join(resolver.lookup_ipv4(name), resolver.lookup_ipv6(name)).await;
    merge_families(empty_if_missing(ipv4), empty_if_missing(ipv6))
}

/// Joins the addresses of both families. One family may fail if the other has addresses.
fn merge_families<A: Into<IpAddr>, B: Into<IpAddr>, E>(
    ipv4: Result<Vec<A>, E>,
    ipv6: Result<Vec<B>, E>,
) -> Result<(Vec<IpAddr>, FailedFamilies), E> {
    let ipv4 = ipv4.map(|found| found.into_iter().map(Into::into).collect::<Vec<_>>());
    let ipv6 = ipv6.map(|found| found.into_iter().map(Into::into).collect::<Vec<_>>());
    match (ipv4, ipv6) {
        (Ok(ipv4), Ok(ipv6)) => Ok(([ipv4, ipv6].concat(), FailedFamilies::default())),
        (Ok(ipv4), Err(_)) if !ipv4.is_empty() => Ok((ipv4, FailedFamilies { ipv4: false, ipv6: true })),
        (Err(_), Ok(ipv6)) if !ipv6.is_empty() => Ok((ipv6, FailedFamilies { ipv4: true, ipv6: false })),
        (Err(error), _) | (_, Err(error)) => Err(error),
    }
}

fn empty_if_missing<T>(answer: Result<Vec<T>, Error>) -> Result<Vec<T>, Error> {
    match answer {
        Err(Error::NxDomain { .. }) => Ok(Vec::new()),
        answer => answer,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{Ipv4Addr, Ipv6Addr};

    #[test]
    fn failed_family_does_not_hide_addresses_of_the_other() {
        let (ipv4, ipv6) = (Ipv4Addr::LOCALHOST, Ipv6Addr::LOCALHOST);
        let none = Vec::<Ipv6Addr>::new;
        let failed = |ipv4, ipv6| FailedFamilies { ipv4, ipv6 };
        let all: Vec<IpAddr> = vec![ipv4.into(), ipv6.into()];
        assert_eq!(merge_families::<_, _, ()>(Ok(vec![ipv4]), Ok(vec![ipv6])), Ok((all, failed(false, false))));
        let only_ipv4 = merge_families::<_, Ipv6Addr, _>(Ok(vec![ipv4]), Err(1));
        assert_eq!(only_ipv4, Ok((vec![ipv4.into()], failed(false, true))));
        let only_ipv6 = merge_families::<Ipv4Addr, _, _>(Err(1), Ok(vec![ipv6]));
        assert_eq!(only_ipv6, Ok((vec![ipv6.into()], failed(true, false))));
        assert_eq!(merge_families::<Ipv4Addr, _, _>(Err(1), Ok(none())), Err(1));
        assert_eq!(merge_families::<Ipv4Addr, _, u8>(Ok(vec![]), Ok(none())), Ok((vec![], failed(false, false))));
    }

    #[test]
    fn failed_families_keep_their_previous_addresses() {
        let found = |texts: &str, ipv4, ipv6| Lookup {
            addresses: texts.split(' ').map(|text| text.parse().unwrap()).collect(),
            has_srv: true,
            failed: FailedFamilies { ipv4, ipv6 },
        };
        let previous = found("10.0.0.1:7 10.0.0.2:7 [fd00::1]:7", false, false);
        for (ipv4, ipv6, expected) in [
            (false, false, "10.0.0.2:7"),
            (true, false, "10.0.0.1:7 10.0.0.2:7"),
            (false, true, "10.0.0.2:7 [fd00::1]:7"),
            (true, true, "10.0.0.1:7 10.0.0.2:7 [fd00::1]:7"),
        ] {
            assert_eq!(found("10.0.0.2:7", ipv4, ipv6).or_previous(&previous), found(expected, ipv4, ipv6));
        }
    }
}
