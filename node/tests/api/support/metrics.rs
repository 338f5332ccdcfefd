//! Metrics of a node, read from its admin port.

use peat_test_kit::node::{admin_get, wait_for};
use peat_test_kit::port::free_address;
use std::net::SocketAddr;

/// Flags for an admin port that is free now, and its address.
pub(crate) fn free_admin_port() -> (Vec<String>, SocketAddr) {
    let address = free_address();
    (vec!["--admin-listen".to_owned(), address.to_string()], address)
}

pub(crate) async fn scrape(admin: SocketAddr) -> Option<String> {
    admin_get(admin, "/metrics").await
}

/// The value of a metric, by its name with all labels.
pub(crate) async fn metric(admin: SocketAddr, name: &str) -> Option<f64> {
    scrape(admin).await?.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok())
}

pub(crate) async fn wait_for_metric(admin: SocketAddr, line: &str) {
    wait_for(line, || async { scrape(admin).await.filter(|text| text.lines().any(|have| have == line)) }).await;
}
