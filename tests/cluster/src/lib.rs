//! Real Kubernetes clusters on demand, for tests, the demo and development.
//!
//! | flavor | what runs | needs |
//! |---|---|---|
//! | `envtest` | etcd, kube-apiserver, kube-controller-manager on loopback; no nodes | a Go toolchain or `KUBEBUILDER_ASSETS` |
//! | `local` | the same, a scheduler and one node with real pods, Services and DNS | root on Linux |
//! | `kind` | three nodes in containers | a Docker engine that can pull, or root on Debian |
//! | `kubeconfig` | the user's own cluster, only when `PEAT_CLUSTER` names it | a kubeconfig |
//!
//! Tests without pods share one control plane. Each creates its own namespace; `Cluster::namespace` has an
//! example.
//!
//! Tests with real pods use [`cluster_for_pods`], and [`image::Image`] with [`Cluster::load_image`]. [`ClusterId`]
//! brings up clusters that outlive the process.

pub mod apt;
pub mod argocd;
pub mod binaries;
#[cfg(feature = "client")]
mod client;
mod cluster;
mod command;
mod control_plane;
pub mod debian;
pub mod docker;
pub mod earlier;
mod envtest;
mod files;
pub mod flux;
pub mod image;
pub mod kind;
mod kubeconfig;
mod launcher;
mod lifecycle;
pub mod local;
mod lock;
#[cfg(feature = "client")]
mod namespace;
pub mod packages;
mod pki;
mod prebuilt;
mod process;
mod progress;
mod retry;
mod skip;
mod state;
mod uplink;
mod wait;

#[cfg(feature = "client")]
pub use client::{is_ready, wait_for_deletion, wait_for_object};
pub use cluster::Cluster;
pub use envtest::EnvtestOptions;
pub use files::cache_root;
pub use lifecycle::{ClusterId, DEFAULT_NAME, Status, cluster_for_pods, publish_kubeconfig};
pub use lock::TestLock;
#[cfg(feature = "client")]
pub use namespace::{RESTRICTED, TestNamespace};
pub use process::GO_MEMORY;
pub use retry::{Retryable, SEED_LINE, seed};
pub use skip::{SKIPPED, Unsupported, or_skip, skip, unless_unsupported};
pub use state::{Flavor, default_root};
pub use uplink::Uplink;
pub use wait::wait_for;
