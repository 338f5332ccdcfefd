//! The flags by which the operator gives a store the registry of `spec.registry`.

use peat_content::Role;
use peat_names::flags::Choice;
use peat_node_api::{AccessConfig, ApiConfig, AuthRule, Listen, Surface};
use peat_node_cli::ManagedFlags;
use peat_node_cli::value::{ConfigError, choice, invalid, parsed, path, tls_files};

const DELIVERIES: Choice<3> = Choice { flag: "deliveries", words: ["none", "hub", "site"] };

/// The part of the store in deliveries, and a second API that serves only the registry.
pub(super) fn parse(flags: &ManagedFlags, api: &ApiConfig) -> Result<(Option<Role>, Option<ApiConfig>), ConfigError> {
    let role = choice(DELIVERIES, &flags.deliveries, [None, Some(Role::Hub), Some(Role::Site)])?;
    let address = parsed("registry-listen", &flags.registry_listen, "IP:PORT, such as 0.0.0.0:11206")?;
    let Some(address) = address else { return Ok((role, None)) };
    let files = [&flags.registry_tls_cert, &flags.registry_tls_key, &None];
    let tls = tls_files(["registry-tls-cert", "registry-tls-key", ""], files)?;
    let token_file = path(&flags.registry_token_file);
    let surface = match role {
        Some(Role::Hub) => Surface::Registry,
        Some(Role::Site) => Surface::Deliveries,
        None => return Err(invalid("registry-listen", "needs --deliveries; without the operator, use --registry")),
    };
    let config = ApiConfig {
        listen: vec![Listen::Tcp(address)],
        surface,
        is_exposed: false,
        has_registry: true,
        accepts_pushes: surface == Surface::Registry && token_file.is_some(),
        // A port-forward comes from loopback.
        access: AccessConfig { rule: AuthRule::All, tls, token_file },
        cors_origins: Vec::new(),
        ..api.clone()
    };
    Ok((role, Some(config)))
}
