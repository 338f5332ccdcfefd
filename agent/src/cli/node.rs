//! The connection of a command to a node of the mesh.

use super::CommandError;
use peat_client::{Client, Options};

/// Variables of `peat-node`, so that its commands and this one reach the node alike.
const NODE_VARIABLES: [&str; 4] =
    ["PEAT_NODE_API_CA", "PEAT_NODE_API_CERT", "PEAT_NODE_API_KEY", "PEAT_NODE_API_TOKEN_FILE"];

/// `url`: the value of `--node`.
pub(super) fn options(url: Option<String>) -> Options {
    let [ca, certificate, key, token_file] = NODE_VARIABLES.map(|name| std::env::var(name).ok());
    Options { api: url, api_source: "--node".to_owned(), ca, certificate, key, token_file, ..Default::default() }
}

pub(super) fn client(url: Option<String>) -> Result<Client, CommandError> {
    Client::new(&options(url)).map_err(|error| {
        CommandError::Usage(format!("PEAT_NODE_{}: {}", error.flag.to_uppercase().replace('-', "_"), error.reason))
    })
}
