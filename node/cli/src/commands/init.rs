//! `peat-node init`.

use super::CommandError;
use super::output::note;
use super::sync_state::seconds_ago;
use crate::InitArgs;
use peat_cli::setup::Folders;
use peat_federation::{Invitation, MAX_NAME, SecretKey, is_suffix};
use peat_files::text;
use peat_node_identity::site_state::SiteState;
use peat_node_identity::{SharedKey, SharedKeys};
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::time::UNIX_EPOCH;

/// The socket of the service. Its unit has the folder.
const SOCKET: &str = "/run/peat-node/api.sock";

/// The names of the files, by which the service finds them too.
const INVITATION: &str = "invite";
const KEY: &str = "key";

pub(super) fn run(args: InitArgs) -> Result<(), CommandError> {
    let InitArgs { invitation, name, shared_key_file, hold, peer, dir } = args;
    peer.iter().try_for_each(|peer| check_peer(peer))?;
    let failed = |error: io::Error| CommandError::Failed(error.to_string());
    let folders = Folders::new("peat-node", SOCKET, dir.as_deref()).map_err(failed)?;
    folders.check_is_own("state-path").map_err(failed)?;
    let has = |name: &str| folders.config.join(name).exists();
    let mut settings = vec![
        ("data-dir", folders.state.display().to_string(), "The documents, and the key of this node."),
        (
            "listen",
            format!("unix://{}", folders.socket.display()),
            "Only root and the node's user can open the socket.",
        ),
        ("files", "wanted".to_owned(), "It fetches the files that are read here, or sent to it."),
        ("protect-tags", "true".to_owned(), "It does not move or delete the tags of images that other nodes have set."),
        (
            "latest-collections",
            peat_names::REPLACED_WHOLE.to_owned(),
            "Documents of all other collections merge by field.",
        ),
    ];
    if let Some(hold) = hold {
        let entries = peat_names::hold::entries(peat_names::hold::split(&hold));
        entries.map_err(|error| CommandError::Usage(format!("--hold: {error}")))?;
        settings.push(("hold", hold, "It stores only these documents, and needs a peer that has them all."));
    }
    let joined = match (invitation, shared_key_file) {
        (Some(_), _) if has(KEY) => {
            let advice = "A node cannot have both a shared key and an invitation: see docs/kubernetes/sites.md";
            return Err(CommandError::Failed(format!("{} has a shared key. {advice}", folders.config.display())));
        }
        (Some(file), _) => {
            let mut invitation = read_invitation(&file, &folders)?;
            invitation.name = site_name(&invitation, name, &folders)?;
            let path = folders.write(INVITATION, 0o600, &(invitation.to_text() + "\n")).map_err(failed)?;
            settings.push(("join-file", path.display().to_string(), "The invitation of the hub."));
            format!("It joins its hub as site {}; `peat-node status` shows whether it has.", invitation.name)
        }
        (None, _) if has(INVITATION) || folders.setting("join-file").is_some() => {
            return Err(CommandError::Failed(format!(
                "{} is the configuration of a site: name an invitation",
                folders.config.display()
            )));
        }
        (None, file) => {
            let path = folders.config.join(KEY);
            let given = file.as_deref().map(read_key).transpose()?;
            match given {
                Some(key) if has(KEY) && read_key(&path.to_string_lossy())? != key => {
                    let advice = "to change it, see docs/security.md#change-the-shared-key";
                    return Err(CommandError::Failed(format!("{} has another key: {advice}", path.display())));
                }
                // The node would refuse to start with a damaged key.
                _ if has(KEY) => drop(read_key(&path.to_string_lossy())?),
                key => drop(folders.write(KEY, 0o600, &key.unwrap_or_else(SharedKey::random_line)).map_err(failed)?),
            }
            settings.push(("shared-key-file", path.display().to_string(), "The key of the mesh."));
            settings.push(("discovery-mode", "mdns".to_owned(), "Nodes of one network find each other."));
            // Nodes in other directories may share a machine, and beside an existing node the port may be in use.
            if folders.is_system && !folders.file().exists() {
                let comment = "Firewalls must admit this UDP port and mDNS. firewalld has the service peat-node.";
                settings.push(("iroh-udp-port", peat_names::port::MESH.to_string(), comment));
            }
            format!(
                "To add a machine, copy {} to it, and run there: peat-node init --shared-key-file key",
                path.display()
            )
        }
    };
    if !peer.is_empty() {
        folders.unset("peer").map_err(failed)?;
        settings.push(("peer", peer.join(","), "It stays connected to these nodes."));
    }
    for key in folders.configure(&settings).map_err(failed)? {
        note(&format!("{} has its own value for `{key}`, which stays", folders.file().display()));
    }
    let started = folders.start("peat-node").map_err(failed)?;
    Ok(writeln!(io::stdout(), "Wrote {}. {started}\n{joined}", folders.file().display())?)
}

/// The node would refuse to start with another form.
fn check_peer(peer: &str) -> Result<(), CommandError> {
    let (id, address) = peer.split_once('@').unwrap_or_default();
    let is_id = id.len() == 64 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    let has_port = address.rsplit_once(':').is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok());
    if is_id && has_port {
        return Ok(());
    }
    Err(CommandError::Usage(format!(
        "--peer: {peer:?}: write ID@HOST:PORT, with the ID that `peat-node id` prints there"
    )))
}

/// The name of the invitation. With a shared one: that for which this machine asks.
fn site_name(invitation: &Invitation, wish: Option<String>, folders: &Folders) -> Result<String, CommandError> {
    let batch = &invitation.batch;
    let refuse = |reason: String| Err(CommandError::Usage(format!("--name: {reason}")));
    match wish {
        None if batch.is_empty() => Ok(invitation.name.clone()),
        Some(_) if batch.is_empty() => refuse(format!("this invitation is only for site {}", invitation.name)),
        Some(wish) if !is_suffix(&wish) || batch.len() + 1 + wish.len() > MAX_NAME => {
            let most = MAX_NAME.saturating_sub(batch.len() + 1);
            refuse(format!("use up to {most} lower-case letters, digits and dashes, and do not end with a dash"))
        }
        Some(wish) => Ok(format!("{batch}-{wish}")),
        None => {
            let earlier = fs::read_to_string(folders.config.join(INVITATION)).unwrap_or_default();
            let earlier =
                Invitation::parse(&earlier).ok().filter(|earlier| earlier.name.starts_with(&format!("{batch}-")));
            Ok(earlier.map_or_else(|| format!("{batch}-{}", default_suffix()), |earlier| earlier.name))
        }
    }
}

/// The host name and some random digits, because machines of one image often have the same host name.
fn default_suffix() -> String {
    let host = fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default().to_lowercase();
    let host: String = host.chars().take_while(|it| it.is_ascii_alphanumeric() || *it == '-').take(24).collect();
    let digits: String = SecretKey::random_seed().iter().flatten().take(3).map(|byte| format!("{byte:02x}")).collect();
    format!("{host}-{digits}").trim_matches('-').to_owned()
}

fn read(file: &str) -> Result<String, CommandError> {
    let content = if file == "-" { text::read_start(io::stdin()) } else { File::open(file).and_then(text::read_start) };
    content.map_err(|source| CommandError::Read { from: file.to_owned(), source })
}

fn read_key(file: &str) -> Result<String, CommandError> {
    let text = read(file)?;
    SharedKeys::parse(&text).map_err(|reason| CommandError::Usage(format!("--shared-key-file: {file} {reason}")))?;
    Ok(format!("{}\n", text.trim()))
}

fn read_invitation(file: &str, folders: &Folders) -> Result<Invitation, CommandError> {
    if file.starts_with("peat-invitation-1.") || file.starts_with("peat-invitation-2.") {
        return Err(CommandError::Usage("name a file with the invitation, or `-` for standard input".to_owned()));
    }
    let invitation = Invitation::parse(&read(file)?).map_err(|error| CommandError::Usage(format!("{file} {error}")))?;
    let key_dir = folders.setting("key-dir").or_else(|| folders.setting("data-dir")).map(Into::into);
    let saved = SiteState::load(&key_dir.unwrap_or_else(|| folders.state.clone())).ok().flatten();
    let saved = saved.map(|state| state.trust).filter(|saved| saved.site().is_some());
    let has_joined = saved
        .as_ref()
        .and_then(|saved| saved.site())
        .is_some_and(|site| site.name == invitation.name || !invitation.batch.is_empty());
    let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    if invitation.is_cluster {
        Err(CommandError::Usage(format!("{file} invites a cluster: use `kubectl peat join`, or invite a machine")))
    } else if saved.is_some_and(|saved| saved.hub.lineage.first != invitation.hub.lineage.first) {
        let advice = "To move it, and give all its documents to the new hub, stop it and run `peat-node reset site`";
        Err(CommandError::Failed(format!("this node is a site of another hub. {advice}")))
    } else if let Some(end) = invitation.not_after.filter(|end| *end < now && !has_joined) {
        let advice = "Run `kubectl peat invite` at the hub again, or correct the clock if `date` is wrong";
        Err(CommandError::Failed(format!(
            "{file} expired {} by this machine's clock. {advice}",
            seconds_ago(now - end)
        )))
    } else {
        Ok(invitation)
    }
}
