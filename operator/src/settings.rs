//! The operator's settings for nodes, which sidecars and ConfigMaps contain.

use std::net::Ipv6Addr;
use std::sync::Arc;

use peat_crds::mesh::federation::ProxySpec;
use peat_operator_core::inject::InjectConfig;
use tokio::sync::watch;

/// The operator's settings for nodes. The CA bundle changes when the certificate authority rotates.
#[derive(Debug, Clone)]
pub struct NodeSettings {
    /// Image of the sidecar, unless the mesh or the pod sets one.
    pub sidecar_image: String,
    /// Image of the operator itself, if it knows that.
    pub operator_image: Option<String>,
    /// `https://host:port` of the membership server.
    pub membership_url: String,
    /// PEM certificates of the operator's certificate authority.
    pub ca_bundle: watch::Receiver<Arc<str>>,
    /// All pods of the cluster have an IPv6 address.
    pub has_ipv6: bool,
    /// The web proxy of the cluster.
    pub proxy: Option<ProxySpec>,
    /// The operator evicts pods that can have their sidecar now.
    pub evict_pods: bool,
}

/// Whether all pods have an IPv6 address: they have the family of the Service whose address the kubelet sets.
pub(crate) fn has_ipv6() -> bool {
    std::env::var("KUBERNETES_SERVICE_HOST").is_ok_and(|host| host.parse::<Ipv6Addr>().is_ok())
}

impl NodeSettings {
    /// The current CA bundle.
    pub fn membership_ca(&self) -> String {
        self.ca_bundle.borrow().to_string()
    }

    /// The current settings for injection.
    pub fn inject_config(&self) -> InjectConfig {
        InjectConfig {
            image: self.sidecar_image.clone(),
            membership_url: self.membership_url.clone(),
            membership_ca: self.membership_ca(),
            has_ipv6: self.has_ipv6,
            proxy: self.proxy.clone(),
        }
    }
}
