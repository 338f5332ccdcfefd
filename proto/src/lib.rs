//! Generated code of the Peat protocol buffers, one module per package.
//!
//! Each module has a feature of its name. `sidecar` and `agent` are by connectrpc and buffa, `membership` by tonic and
//! prost.
#![allow(
    missing_docs,
    unreachable_pub,
    missing_debug_implementations,
    clippy::all,
    clippy::pedantic,
    clippy::nursery,
    clippy::restriction
)]

/// `peat.sidecar.v1`, `peat.node.v1` and `grpc.health.v1`: applications to their node, over gRPC, gRPC-Web and Connect.
#[cfg(feature = "sidecar")]
pub mod sidecar {
    include!(concat!(env!("OUT_DIR"), "/sidecar/_connectrpc.rs"));

    /// The encoded `FileDescriptorSet`, for gRPC reflection.
    pub const DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/sidecar/descriptors.bin"));
}

/// `persys.agent.v1` and `peat.agent.v1`: the API of the workload agent.
#[cfg(feature = "agent")]
pub mod agent {
    include!(concat!(env!("OUT_DIR"), "/agent/_connectrpc.rs"));

    /// The encoded `FileDescriptorSet`, for gRPC reflection.
    pub const DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/agent/descriptors.bin"));
}

/// `persys.control.v1`: the workload agent to a scheduler of Persys Cloud.
#[cfg(feature = "agent")]
pub mod control {
    include!(concat!(env!("OUT_DIR"), "/control/_connectrpc.rs"));
}

/// `peat.membership.v1`: nodes to the operator, over gRPC.
#[cfg(feature = "membership")]
pub mod membership {
    tonic::include_proto!("peat.membership.v1");

    /// Begins the termination message of a sidecar that ended with data which no peer had confirmed.
    pub const UNCONFIRMED_PREFIX: &str = "UnconfirmedWrites: ";
}

/// The `api_revision` of this release: see `GetStatusResponse`.
pub const API_REVISION: u32 = 3;
