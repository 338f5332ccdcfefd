//! What subcommands take from the configuration of the node: its folders, its keys, and how to reach its API.

use peat_cli::config::{Inheritance, ServerSettings};

pub(crate) const INHERITANCE: Inheritance = Inheritance { selectors: &["api", "data_dir"], values };

fn values(node: &ServerSettings<'_>, is_set: &dyn Fn(&str) -> bool) -> Vec<(&'static str, String)> {
    let mut flags = vec![("data_dir", "data-dir"), ("key_dir", "key-dir"), ("store_key_file", "store-key-file")];
    flags.push(("join_file", "join-file"));
    // Only one of both may be given.
    if !is_set("encryption_key") && !is_set("encryption_key_file") {
        flags.extend([("encryption_key", "encryption-key"), ("encryption_key_file", "encryption-key-file")]);
    }
    // The token is for this node, and for no other that the user names.
    let api = node.get("listen").and_then(|listen| peat_cli::value::api_of(listen, node.contains_key("api-tls-cert")));
    let needs_token = !is_set("api") && node.get("api-auth").is_some_and(|mode| mode == "all");
    flags.extend(needs_token.then_some(("api_token_file", "api-token-file")));
    let same = flags.into_iter().filter_map(|(id, flag)| Some((id, node.get(flag)?.clone())));
    same.chain(api.map(|api| ("api", api))).collect()
}
