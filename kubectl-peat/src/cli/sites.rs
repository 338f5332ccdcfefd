//! The arguments of the commands that list, resume and revoke the sites of a hub.

use clap::{Args, ValueEnum};

/// `kubectl peat sites`.
#[derive(Debug, Clone, Args)]
pub struct SitesArgs {
    /// The mesh, as MESH or NAMESPACE/MESH [default: the only one of the namespace]
    pub mesh: Option<String>,
    /// Only the sites that `kubectl peat check` reports
    #[arg(long)]
    pub needs_attention: bool,
    /// Only the sites in one of these states, such as Away,WritesBlocked
    #[arg(long, value_name = "STATE", value_delimiter = ',')]
    pub state: Vec<String>,
    /// Only the sites whose PeatPeers have these labels, such as kind=ship
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    pub selector: Option<String>,
    /// The order of the sites, the worst first
    #[arg(long, value_name = "COLUMN", default_value = "name")]
    pub sort_by: SiteOrder,
}

/// A column of `kubectl peat sites`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum SiteOrder {
    /// By name
    Name,
    /// Sites that need attention first, and then by state
    State,
    /// By time offline, the longest first
    LastSeen,
    /// By the number of writes that the hub lacks
    Unsent,
    /// By the bytes stored at the hub
    Stored,
    /// By release, the oldest first
    Version,
}

/// `kubectl peat resume`.
#[derive(Debug, Clone, Args)]
pub struct ResumeArgs {
    /// Names of suspended sites
    #[arg(required_unless_present = "all")]
    pub sites: Vec<String>,
    /// All suspended sites, except those that a restore has left waiting for a confirmation
    #[arg(long, conflicts_with = "sites")]
    pub all: bool,
    /// The mesh, as MESH or NAMESPACE/MESH [default: the only one of the namespace]
    #[arg(long, value_name = "MESH")]
    pub mesh: Option<String>,
}

/// `kubectl peat revoke`.
#[derive(Debug, Clone, Args)]
pub struct RevokeArgs {
    /// The name of a site, or a key in 64 hexadecimal digits
    pub site: String,
    /// Revoke it. Without this, the command only shows what it would revoke, and exits with 1
    #[arg(long)]
    pub yes: bool,
    /// The mesh, as MESH or NAMESPACE/MESH [default: the only one of the namespace]
    #[arg(long, value_name = "MESH")]
    pub mesh: Option<String>,
}
