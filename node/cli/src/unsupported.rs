//! Flags of peat-node 0.4.15 for features that this node does not have.
//!
//! They are accepted, and hidden in the help, so that an existing command line keeps working.
//! `config::unsupported` decides which of them are errors.

use clap::Args;

/// A group of hidden flags with the same help.
macro_rules! hidden_flags {
    ($(#[$doc:meta])* $name:ident, $help:literal, { $($flag:ident),* }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Default, Args)]
        #[allow(missing_docs, reason = "the names say it all")]
        pub struct $name {
            $(#[arg(long, value_name = "VALUE", hide = true, help = $help)]
            pub $flag: Option<String>,)*
        }

        impl $name {
            /// Whether any flag of the group has a value.
            pub fn is_set(&self) -> bool {
                let texts = [$(&self.$flag,)*];
                texts.into_iter().flatten().any(|text| !text.trim().is_empty())
            }
        }
    };
}

hidden_flags! {
    /// A bridge to NATS.
    NatsFlags,
    "This belongs to `peat-bridge`. The node does not start if this has a value",
    { nats_url, nats_mapping, nats_shutdown_timeout_secs }
}

hidden_flags! {
    /// Selection of pods for `--enable-kubernetes-discovery`.
    PodDiscoveryFlags,
    "Ignored with a warning: the node does not find pods by their labels",
    { discovery_namespace, discovery_label_selector, discovery_annotation_prefix }
}

/// Flags of features that this node does not have.
#[derive(Debug, Clone, Default, Args)]
#[allow(missing_docs, reason = "the names say it all")]
pub struct UnsupportedFlags {
    #[command(flatten)]
    pub nats: NatsFlags,
    #[command(flatten)]
    pub pod_discovery: PodDiscoveryFlags,
    /// The node does not start if this is true. Use the operator, or `--discovery-mode dns`
    #[arg(long, value_name = "BOOL", hide = true, num_args = 0..=1, default_missing_value = "true")]
    pub enable_kubernetes_discovery: Option<String>,
    /// Ignored
    #[arg(long, value_name = "SECONDS", hide = true)]
    pub allocator_stats_interval_secs: Option<String>,
    /// Ignored with a warning: a stalled transfer resumes by itself
    #[arg(long, value_name = "SECONDS", hide = true)]
    pub blob_stall_timeout_secs: Option<String>,
}
