//! `peat-agent init`.

use super::CommandError;
use super::args::InitArgs;
use super::output::warn;
use crate::config::{DEFAULT_SOCKET, deployed_signers};
use crate::mesh::agent::forget_identity;
use crate::mesh::issue::Issuer;
use peat_cli::setup::{self, Folders};
use peat_federation::Invitation;
use peat_files::text;
use peat_issuers::Issuers;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

const ISSUERS: &str = "issuers";
const AGENT_KEYS: &str = "agents.keys";

pub(super) fn run(args: InitArgs) -> Result<(), CommandError> {
    let InitArgs { invitation, issuer: mut lines, label, name: wish, node_config, dir } = args;
    let failed = |error: io::Error| CommandError::Failed(error.to_string());
    let folders = Folders::new("peat-agent", DEFAULT_SOCKET, dir.as_deref()).map_err(failed)?;
    folders.check_is_own("data-dir").map_err(failed)?;
    let node_config =
        node_config.or_else(|| peat_cli::config::existing_file("peat-node", &|name| std::env::var_os(name)));
    let of_node = |key| setup::setting(node_config.as_ref()?, key);
    let node_api = of_node("listen").and_then(|listen| peat_cli::value::api_of(&listen, false));
    let node_api = node_api.ok_or_else(|| {
        CommandError::Failed(
            "the agent needs a node: run `peat-node init` first, or name its configuration file with --node-config"
                .into(),
        )
    })?;
    let is_invited = invitation.is_some();
    let invitation = invitation.or_else(|| of_node("join-file").map(PathBuf::from));
    let invitation = invitation.as_deref().map(read_invitation).transpose()?;
    // Two first runs would each create a signing key, and one would print a key that the other replaces.
    let _lock = folders.lock().map_err(failed)?;
    let is_new = !folders.config.join(ISSUERS).exists();
    // The invitation of the node may name an issuer that was removed since.
    let learns_issuers = is_new || is_invited;
    let state = folders.setting("state-path").map_or_else(|| folders.state.join("state.db"), PathBuf::from);
    // Workloads are found by the name of their agent.
    let earlier = fs::read_to_string(state.with_file_name("node-id")).ok().map(|name| name.trim().to_owned());
    let earlier = earlier.filter(|name| !name.is_empty());
    let earlier = folders.setting("node-id").or(earlier);
    let host = fs::read_to_string("/proc/sys/kernel/hostname").map_err(failed)?.trim().to_owned();
    let node_id = match (earlier.clone().or_else(|| wish.clone()), &invitation) {
        (Some(name), _) => name,
        (None, Some(invitation)) if !invitation.batch.is_empty() && invitation.name == invitation.batch => {
            let advice = "run `peat-node init` with the invitation, and then this command without it";
            return Err(CommandError::Usage(format!("a shared invitation does not name this machine: {advice}")));
        }
        (None, Some(invitation)) => invitation.name.clone(),
        (None, None) => host.clone(),
    };
    let old_name = folders.setting("node-name").unwrap_or_else(|| node_id.clone());
    let name = wish.clone().unwrap_or_else(|| old_name.clone());
    if earlier.is_some() && wish.is_none() && invitation.is_none() && !name.starts_with(&host) {
        warn(format_args!("the agent keeps its name {name}. If this disk is a copy, add `--name {host}`"));
    }
    if let Some(hold) =
        of_node("hold").filter(|hold| !hold.split(',').any(|part| part.trim().ends_with(&format!(":{name}"))))
    {
        warn(format_args!("its node holds {hold}: write `hold: '*:{name},*:all'` into the node's configuration"));
    }
    let named = invitation.as_ref().filter(|invitation| invitation.name != invitation.batch);
    if let Some(site) = named.map(|invitation| &invitation.name).filter(|site| **site != name) {
        warn(format_args!("the agent keeps its name {name}: add '*:{name}' to spec.site.write of the PeatPeer {site}"));
    }
    let path = |name: &str| folders.config.join(name).display().to_string();
    let mut settings = vec![
        ("node-id", node_id, "The name by which orders address this machine."),
        ("state-path", state.display().to_string(), "The orders that it has stored."),
        ("socket", folders.socket.display().to_string(), "For commands on this machine."),
        ("grpc-enabled", "false".to_owned(), "No port for schedulers, and so no certificates."),
        ("metrics-addr", "127.0.0.1".to_owned(), "Metrics are for this machine only."),
        ("node-api", node_api, "The node that connects it to the mesh."),
        ("mesh-issuers", path(ISSUERS), "It follows only orders that one of these has signed."),
    ];
    let mut next = String::new();
    let is_first = invitation.is_none() && lines.is_empty() && is_new;
    if learns_issuers && let Some(invitation) = invitation {
        lines.extend(invitation.issuers);
    }
    if is_first {
        let issuer = Issuer::generate(&name)?;
        let file = format!("{name}.key");
        folders.write(&file, 0o600, &issuer.private_key()).map_err(failed)?;
        let spare = Issuer::generate(&format!("{name}-spare"))?;
        let spare_file = format!("{name}-spare.key");
        folders.write(&spare_file, 0o600, &spare.private_key()).map_err(failed)?;
        lines.extend([issuer.line(), spare.line()]);
        settings.push((
            "order-key",
            path(&file),
            "It signs deployments and orders. The agent advances their rollouts.",
        ));
        settings.push(("order-valid-for", "1d".to_owned(), "Later, machines ignore a `drain` or a `restart`."));
        settings.push((
            "order-agent-keys",
            path(AGENT_KEYS),
            "It seals each spec to the keys that agents have first reported.",
        ));
        next += &format!(
            "\nMove {} to a safe place away from this machine: it replaces {file} if that is lost.\n\
             To deploy to other machines from here, run there: peat-agent init --issuer '{}' --issuer '{}'",
            path(&spare_file),
            issuer.line(),
            spare.line()
        );
    } else if folders.setting("order-key").or_else(|| of_node("hold")).or_else(|| of_node("join-file")).is_none() {
        next += &format!(
            "\nIts node holds the documents of all machines. To spare its link: peat-node init --hold '*:{name},*:all'"
        );
    }
    let own_file = folders.setting("mesh-issuers").filter(|file| Path::new(file) != folders.config.join(ISSUERS));
    let follows = match (add_issuers(&folders, &lines)?.join(", "), own_file) {
        _ if deployed_signers(&state).is_some() => {
            "It follows only the `signers` that were deployed with peat-system.".to_owned()
        }
        (_, Some(file)) => format!(
            "It follows only the signers in {file}. To follow those in {}, remove `mesh-issuers` and run this again.",
            path(ISSUERS)
        ),
        (nobody, None) if nobody.is_empty() => {
            "It refuses all orders until you add a trusted signer with `peat-agent init --issuer`.".into()
        }
        (issuers, None) => format!("It follows orders to {name} that one of these has signed: {issuers}."),
    };
    if name != old_name {
        // With the key of its original, a copy could read what is sealed to that.
        forget_identity(state.parent().unwrap_or(&folders.state)).map_err(failed)?;
        folders.unset("node-name").map_err(failed)?;
        settings.push(("node-name", name, "It replaces `node-id` in the mesh. The workloads keep that."));
    }
    if !label.is_empty() {
        folders.unset("node-labels").map_err(failed)?;
        let labels = Vec::from_iter(label.iter().map(|(name, value)| format!("{name}={value}"))).join(",");
        settings.push(("node-labels", labels, "Deployments and orders select it by these."));
    }
    for key in folders.configure(&settings).map_err(failed)? {
        warn(format_args!("{} has its own value for `{key}`, which stays", folders.file().display()));
    }
    let started = folders.start("peat-agent").map_err(failed)?;
    Ok(writeln!(io::stdout(), "Wrote {}. {started}\n{follows}{next}", folders.file().display())?)
}

fn read_invitation(path: &Path) -> Result<Invitation, CommandError> {
    let text = File::open(path).and_then(text::read_start);
    let text = text.map_err(|error| CommandError::Usage(format!("read {}: {error}", path.display())))?;
    Invitation::parse(&text).map_err(|error| CommandError::Usage(format!("{} {error}", path.display())))
}

/// Adds `lines` to the file of issuers. Each replaces that of the same name. Returns all names.
fn add_issuers(folders: &Folders, lines: &[String]) -> Result<Vec<String>, CommandError> {
    let path = folders.config.join(ISSUERS);
    let name = |line: &str| text::trim(line).split_whitespace().next().map(str::to_owned);
    let old = match File::open(&path).and_then(text::read) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        read => read.map_err(|error| CommandError::Failed(format!("read {}: {error}", path.display())))?,
    };
    let kept = old.lines().filter(|old| lines.iter().all(|new| name(new) != name(old)));
    let text: String = kept.chain(lines.iter().map(|line| text::trim(line))).map(|line| format!("{line}\n")).collect();
    Issuers::parse(&text).map_err(|reason| CommandError::Usage(format!("--issuer: the list of issuers {reason}")))?;
    folders.write(ISSUERS, 0o644, &text).map_err(|error| CommandError::Failed(error.to_string()))?;
    for replaced in old.lines().filter(|old| text.lines().all(|new| new.trim() != old.trim())) {
        warn(format_args!("a new line has replaced this issuer of the same name: {replaced}"));
    }
    Ok(text.lines().filter_map(name).filter(|name| !name.starts_with('#')).collect())
}
