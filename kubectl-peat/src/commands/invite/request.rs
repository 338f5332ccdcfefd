//! Checks the flags of `kubectl peat invite`, and decides what they ask of a mesh.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use peat_crds::PeatMesh;
use peat_crds::names::hold;
use peat_crds::peer::site::{InvitationSpec, SiteSpec, SiteType};
use peat_federation::{MAX_NAME, SecretKey, Signer as _};
use peat_operator_core::names::{EndpointId, is_dns_subdomain};

use crate::cli::{InviteArgs, SiteKind};
use crate::error::Error;
use crate::objects::mesh_key;

/// Leaves room for the names of its machines.
const MAX_BATCH_NAME: usize = 30;

/// Valid flags.
pub(super) struct Request {
    /// The entries of `--hold`.
    pub(super) hold: Vec<String>,
    /// The site, without what it may read and write.
    site: SiteSpec,
    /// The secret of the invitation. Empty with `--key`.
    pub(super) secret: Vec<u8>,
}

impl Request {
    /// `seed`: random bytes for the secret of an invitation.
    pub(super) fn parse(args: &InviteArgs, seed: Vec<u8>, now: Timestamp) -> Result<Self, Error> {
        check_name(args)?;
        let hold = list(&args.hold);
        hold::entries(hold.iter().map(String::as_str)).map_err(|error| Error::Usage(format!("--hold: {error}")))?;
        let kind = if args.kind == SiteKind::Cluster { SiteType::Cluster } else { SiteType::Machine };
        let mut site = SiteSpec { kind, may_order: args.may_order, member: args.member, ..SiteSpec::default() };
        if let Some(key) = &args.key {
            let key = peat_files::text::trim(key).to_lowercase().parse::<EndpointId>();
            site.key = Some(key.map_err(|error| Error::Usage(format!("--key: {error}")))?.to_string());
            if args.replace {
                // The site may have had this key before. The time is above the number of any earlier PeatPeer.
                site.renewal = Some(now.as_second());
            }
            return Ok(Self { hold, site, secret: Vec::new() });
        }
        site.invitation = Some(invitation(args, &seed, now)?);
        Ok(Self { hold, site, secret: seed })
    }

    /// The site with its rights.
    pub(super) fn site(&self, args: &InviteArgs, mesh: &PeatMesh) -> SiteSpec {
        let mut read = list(&args.read);
        // A site that may not read what it holds would wait for that for ever.
        if is_restricted(args, mesh) {
            read.extend(self.hold.iter().cloned());
        }
        let write = list(&args.write);
        SiteSpec { read: non_empty(read), write: non_empty(write), ..self.site.clone() }
    }

    /// Whether `--hold` leaves out the only partition that the site may write by default.
    pub(super) fn omits_own_partition(&self, args: &InviteArgs, mesh: &PeatMesh) -> bool {
        let own = format!(":{}", args.name);
        let holds_own = self.hold.is_empty() || self.hold.iter().any(|entry| entry == "*" || entry.ends_with(&own));
        is_restricted(args, mesh) && !holds_own
    }
}

/// Whether the site gets only the rights that its PeatPeer lists. A member has those of its cluster.
pub(super) fn is_restricted(args: &InviteArgs, mesh: &PeatMesh) -> bool {
    mesh.spec.is_production() && !args.member
}

/// A hub admits only sites, and a site only members.
pub(super) fn check_role(args: &InviteArgs, mesh: &PeatMesh) -> Result<(), Error> {
    let key = mesh_key(mesh);
    let is_site = mesh.spec.join.is_some();
    if is_site && !args.member {
        let advice = "invite other sites at its hub, or add --member to give a machine the rights of this site";
        return Err(Error::No(format!("PeatMesh {key} is a site itself: {advice}")));
    }
    if !is_site && args.member {
        let advice = "leave out --member, or select the site's cluster with --context";
        return Err(Error::No(format!("PeatMesh {key} has not joined a hub: {advice}")));
    }
    Ok(())
}

fn check_name(args: &InviteArgs) -> Result<(), Error> {
    let name = &args.name;
    if name.len() > MAX_NAME || !is_dns_subdomain(name) {
        return Err(Error::Usage(format!(
            "{name:?} is not a valid site name: use up to {MAX_NAME} lower-case letters, digits, dashes and dots"
        )));
    }
    if args.count.is_some() && name.len() > MAX_BATCH_NAME {
        return Err(Error::Usage(format!("with --count, the name has at most {MAX_BATCH_NAME} characters")));
    }
    Ok(())
}

fn invitation(args: &InviteArgs, seed: &[u8], now: Timestamp) -> Result<InvitationSpec, Error> {
    // The API server keeps whole seconds.
    let not_after = match now.checked_add(args.valid_for).and_then(|end| Timestamp::from_second(end.as_second())) {
        Ok(end) if !args.valid_for.is_zero() => Time(end),
        Ok(_) | Err(_) => return Err(Error::Usage("--valid-for: write a time such as 168h".to_owned())),
    };
    let secret = SecretKey::from_seed(seed)
        .ok_or_else(|| Error::No("cannot get random numbers from the operating system".to_owned()))?;
    Ok(InvitationSpec { public_key: hex::encode(secret.key()), not_after, count: args.count })
}

fn list(values: &[String]) -> Vec<String> {
    peat_cli::value::list(values).map(str::to_owned).collect()
}

fn non_empty(entries: Vec<String>) -> Option<Vec<String>> {
    if entries.is_empty() { None } else { Some(entries) }
}
