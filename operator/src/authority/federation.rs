//! What the Secret of a mesh's authority has besides its keys. One object, so that a backup of it is consistent.

use std::collections::BTreeMap;

use k8s_openapi::ByteString;
use peat_crds::names::secret::{LEDGER, LINEAGE};
use peat_federation::{Lineage, Message, Site, SiteTable, TrustState};
use peat_operator_core::federation::invitation::{Membership, Memberships};

const JOINED: &str = "hub";
const INVITATION_NAME: &str = "invitation-name";
const FORMER: &str = "former-hub";
const FORMER_INVITATION_NAME: &str = "former-invitation-name";
/// The keys of the Secret that [`Federation`] owns.
pub(super) const KEYS: [&str; 6] = [LINEAGE, LEDGER, JOINED, INVITATION_NAME, FORMER, FORMER_INVITATION_NAME];

/// The sites of a mesh, or its hub.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Federation {
    /// All keys that the authority has had.
    pub lineage: Lineage,
    /// The sites of a hub, or the members of a site.
    pub site_table: Option<SiteTable>,
    /// The hub, if the mesh is or was a site.
    pub joined: Memberships,
}

impl Federation {
    /// The error is the key with an invalid value.
    pub(super) fn from_data(data: &BTreeMap<String, ByteString>) -> Result<Self, &'static str> {
        Ok(Self {
            lineage: read(data, LINEAGE)?.unwrap_or_default(),
            site_table: data.get(LEDGER).map(|bytes| SiteTable::from_stored(&bytes.0).ok_or(LEDGER)).transpose()?,
            joined: Memberships {
                present: read_membership(data, JOINED, INVITATION_NAME)?,
                former: read_membership(data, FORMER, FORMER_INVITATION_NAME)?,
            },
        })
    }

    pub(super) fn to_data(&self) -> impl Iterator<Item = (String, ByteString)> {
        let Memberships { present, former } = &self.joined;
        let values = [
            (!self.lineage.links.is_empty()).then(|| self.lineage.encode_to_vec()),
            self.site_table.as_ref().map(SiteTable::to_stored),
            present.as_ref().map(|it| it.trust.encode_to_vec()),
            present.as_ref().map(|it| it.invitation_name.clone().into_bytes()),
            former.as_ref().map(|it| it.trust.encode_to_vec()),
            former.as_ref().map(|it| it.invitation_name.clone().into_bytes()),
        ];
        KEYS.into_iter().zip(values).filter_map(|(key, value)| Some((key.to_owned(), ByteString(value?))))
    }

    /// What the nodes of the mesh get.
    pub fn trust_state(&self) -> Option<TrustState> {
        let as_hub = self.site_table.as_ref().and_then(SiteTable::trust_state);
        match &self.joined.present {
            Some(joined) => {
                let members = as_hub.filter(|trust| trust.hub.host.is_some()).map(Box::new);
                Some(TrustState { members, ..joined.trust.clone() })
            }
            None => as_hub,
        }
    }

    /// Whether a site has joined this CA, or a hub has certified it. PeatPeers alone may be those of a backup.
    pub(super) fn is_relied_on(&self) -> bool {
        let is_certified = self.joined.iter().any(|membership| membership.trust.certificate.is_some());
        is_certified || self.site_table.iter().flat_map(|site_table| site_table.sites.values()).any(Site::has_joined)
    }

    /// Whether sites or a hub know the key of the authority.
    pub(super) fn is_known_outside(&self) -> bool {
        self.joined.iter().next().is_some()
            || self.site_table.as_ref().is_some_and(|site_table| !site_table.sites.is_empty())
    }
}

fn read<T: Message + Default>(
    data: &BTreeMap<String, ByteString>,
    key: &'static str,
) -> Result<Option<T>, &'static str> {
    data.get(key).map(|bytes| T::decode(&bytes.0[..]).map_err(|_| key)).transpose()
}

fn read_membership(
    data: &BTreeMap<String, ByteString>,
    trust_key: &'static str,
    name_key: &'static str,
) -> Result<Option<Membership>, &'static str> {
    let invitation_name = data.get(name_key).map(|bytes| String::from_utf8_lossy(&bytes.0).into_owned());
    let invitation_name = invitation_name.unwrap_or_default();
    Ok(read(data, trust_key)?.map(|trust| Membership { trust, invitation_name }))
}
