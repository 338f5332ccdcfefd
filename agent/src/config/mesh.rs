//! The flags for the connection to a Peat node.

use super::interval;
use crate::mesh;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use peat_cli::hidden;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

/// The connection to the mesh.
#[derive(Debug, Clone, Args)]
pub struct MeshConfig {
    /// API of the Peat node that connects this machine to the mesh: `http://HOST:PORT`, `https://HOST:PORT` or
    /// `unix:///PATH` [default: no mesh]
    #[arg(long, value_name = "URL", value_parser = NonEmptyStringValueParser::new())]
    pub node_api: Option<String>,
    /// CA certificates of the node, PEM; required with `https://`
    #[arg(long, value_name = "FILE")]
    pub node_api_ca: Option<String>,
    /// Certificate that the agent presents to the node, PEM
    #[arg(long, value_name = "FILE")]
    pub node_api_cert: Option<String>,
    /// Private key of --node-api-cert, PEM
    #[arg(long, value_name = "FILE")]
    pub node_api_key: Option<String>,
    /// File with a bearer token for the node
    #[arg(long, value_name = "FILE")]
    pub node_api_token_file: Option<String>,
    /// File of trusted signers, with `NAME PUBLIC-KEY` on each line. The agent follows only their orders [default:
    /// everybody who may write documents of the mesh]
    #[arg(long, value_name = "FILE", hide = true, help_heading = hidden::NAME_SIGNERS)]
    pub mesh_issuers: Option<PathBuf>,
    /// Signing key of headquarters, and the default of --key for `deploy` and `order`. With it, this agent runs the
    /// controller that advances rollouts
    #[arg(long, value_name = "FILE")]
    pub order_key: Option<PathBuf>,
    /// File in which headquarters records the keys of machines: the default of --known-agents
    #[arg(long, value_name = "FILE")]
    pub order_agent_keys: Option<PathBuf>,
    /// For `peat-agent order drain` and `restart` on this machine: the default of --valid-for [default: no limit]
    #[arg(long, value_name = "TIME", value_parser = interval)]
    pub order_valid_for: Option<Duration>,
    /// Time between two heartbeats while nothing changes. Each is sent to every node of the mesh
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = interval)]
    pub mesh_heartbeat: Duration,
    /// Region of this machine. It becomes the label `region`, by which orders can select the machine
    #[arg(long, value_name = "TEXT")]
    pub node_region: Option<String>,
    /// Environment of this machine, such as `production`. It becomes the label `env`
    #[arg(long, value_name = "TEXT")]
    pub node_env: Option<String>,
    /// Further labels: `NAME=VALUE`, separated by commas
    #[arg(long, value_name = "LABEL", value_delimiter = ',', value_parser = label)]
    pub node_labels: Vec<Option<(String, String)>>,
}

impl MeshConfig {
    /// The labels of this machine, with its region and environment.
    pub fn labels(&self) -> BTreeMap<String, String> {
        let named = [("region", &self.node_region), ("env", &self.node_env)];
        let named = named.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value.clone()?)));
        self.node_labels.iter().flatten().cloned().chain(named).collect()
    }

    /// The connection of the agent with this name. None without a node.
    pub fn connection(self, agent_id: String) -> Option<mesh::Config> {
        let labels = self.labels();
        let options = peat_client::Options {
            api: Some(self.node_api?),
            api_source: "--node-api".to_owned(),
            ca: self.node_api_ca,
            certificate: self.node_api_cert,
            key: self.node_api_key,
            token_file: self.node_api_token_file,
            ..Default::default()
        };
        Some(mesh::Config {
            options,
            agent_id,
            labels,
            heartbeat: self.mesh_heartbeat,
            issuers: self.mesh_issuers,
            order_key: self.order_key,
            known_agents: self.order_agent_keys,
            metrics: Default::default(),
            contact: Default::default(),
        })
    }
}

/// None for the empty item beside a spare comma.
fn label(text: &str) -> Result<Option<(String, String)>, &'static str> {
    let parts = peat_files::text::given(text).map(|text| text.split_once('=').ok_or("write NAME=VALUE")).transpose()?;
    Ok(parts.map(|(name, value)| (name.trim().to_owned(), value.trim().to_owned())))
}
