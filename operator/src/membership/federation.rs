//! Handles the messages that nodes send to the operator about a hub and its sites: the certificate requests that a
//! gateway forwards, *notices* (the hub's signed revocation lists), and the state of a site's link to its hub.

use peat_crds::PeatMeshStatus;
use peat_crds::mesh::federation::ExchangeSpec;
use peat_federation::{Answer, Message as _, Passport, Request, Signed};
use peat_operator_core::conditions;
use peat_operator_core::federation::{join, members, not_at_hub};
use peat_operator_core::mesh::ValidatedMesh;
use peat_proto::membership as wire;

use super::context::Context;
use crate::authority::CertificateAuthority;
use crate::authority::secret::SecretError;
use crate::error::ErrorChain;
use crate::records::MeshState;
use crate::status::{CONNECTION_MANAGER, apply_status, link_conditions, now};

/// The settings that the nodes of `mesh` get: the hub's keys, notice and site certificate, and the collections that may
/// enter and leave the cluster. None if the mesh is neither a hub nor a site.
pub(super) fn state(mesh: &ValidatedMesh, authority: &CertificateAuthority) -> Option<wire::Federation> {
    let list = |names: &Option<Vec<String>>| names.clone().map(|names| wire::Collections { names });
    let trust = authority.federation.trust_state()?.encode_to_vec();
    let ExchangeSpec { send, receive, .. } = &mesh.exchange;
    let local = members::local_collections(mesh);
    let radio_silence = mesh.join.as_ref().is_some_and(|join| join.radio_silence) || has_timed_silence(mesh);
    Some(wire::Federation { standing: trust, send: list(send), receive: list(receive), local, radio_silence })
}

/// Whether `spec.join.radioSilenceUntil` lies ahead.
pub(super) fn has_timed_silence(mesh: &ValidatedMesh) -> bool {
    mesh.join.as_ref().and_then(|join| join.radio_silence_until.as_ref()).is_some_and(|end| now().0 < end.0)
}

/// Applies `change` to the content of the CA's Secret, and stores the result. `change` runs again if another replica of
/// the operator has written the Secret first.
async fn update<T>(
    context: &Context,
    mesh: &ValidatedMesh,
    change: impl Fn(&mut CertificateAuthority) -> T,
) -> Result<T, SecretError> {
    let version = context.caches.authority_version(&mesh.uid.0);
    context.authorities.update(mesh, version.as_deref(), |authority| Ok(change(authority))).await
}

/// Answers the certificate requests that a gateway has forwarded, with one write of the Secret for all of them.
///
/// The operator stores the keys of the requesting sites before it sends any answer. Two sites may present the same
/// invitation to two replicas of the operator at once. The API server accepts only one of the two writes, so only one
/// site gets a certificate.
pub(super) async fn answer(context: &Context, mesh: &ValidatedMesh, asked: &wire::SiteRequest) -> wire::SiteAnswer {
    let encoded = std::iter::once(&asked.request).chain(&asked.more);
    // The gateway matches answers to requests by position. So a malformed request becomes an empty one, which is
    // refused.
    let requests: Vec<Request> = encoded.map(|bytes| Request::decode(&bytes[..]).unwrap_or_default()).collect();
    let answer_all = |authority: &mut CertificateAuthority| {
        authority.with_site_table(mesh, now().0, |site_table, issuer| {
            requests.iter().map(|request| site_table.answer(request, issuer)).collect()
        })
    };
    let later = |reason| vec![Answer::later(reason); requests.len()];
    let answers: Vec<Answer> = match update(context, mesh, answer_all).await {
        Ok(Some(answers)) => answers,
        Ok(None) => later("the mesh at that address is not a hub"),
        Err(error) => {
            tracing::warn!(mesh = %mesh.key, error = %ErrorChain(&error), "cannot answer a site");
            later("the hub's operator cannot store the certificate")
        }
    };
    for answer in &answers {
        context.metrics.site_request(if answer.certificate.is_some() { "certified" } else { "refused" });
    }
    let mut encoded = answers.iter().map(Answer::encode_to_vec);
    wire::SiteAnswer { answer: encoded.next().unwrap_or_default(), more: encoded.collect() }
}

/// Stores a newer certificate or notice that a node has sent. The operator does not trust the node, and verifies the
/// signatures again.
pub(super) async fn store_news(context: &Context, mesh: &ValidatedMesh, news: &[u8]) -> Result<(), SecretError> {
    let news = Answer::decode(news).unwrap_or_default();
    update(context, mesh, |authority| learn_news(authority, mesh, &news)).await
}

/// Applies `news` to both roles that a mesh can have. As a site, the mesh stores a newer certificate or notice. As a
/// hub, it recovers revocations that its site table has lost.
fn learn_news(authority: &mut CertificateAuthority, mesh: &ValidatedMesh, news: &Answer) {
    if let Some(joined) = &mut authority.federation.joined.present {
        // This fails if the certificate is not for this site, and the certificate is then ignored.
        let _ = joined.trust.learn(news);
    }
    authority.with_site_table(mesh, now().0, |site_table, issuer| {
        if let Some(notice) = &news.notice {
            site_table.recover(notice, issuer);
        }
    });
}

/// Passes the certificates and notices that a gateway has received from sites to the site table, which verifies them
/// again. A table that was restored from a backup recovers its missing sites and revocations from them.
pub(super) async fn store_evidence(
    context: &Context,
    mesh: &ValidatedMesh,
    evidence: wire::Evidence,
) -> Result<(), SecretError> {
    let passports: Vec<_> = evidence.passports.iter().filter_map(|bytes| Passport::decode(&bytes[..]).ok()).collect();
    let notices: Vec<_> = evidence.notices.iter().filter_map(|bytes| Signed::decode(&bytes[..]).ok()).collect();
    update(context, mesh, |authority| learn_evidence(authority, mesh, &passports, &notices)).await
}

/// Passes certificates and notices to the site table of a hub.
fn learn_evidence(
    authority: &mut CertificateAuthority,
    mesh: &ValidatedMesh,
    passports: &[Passport],
    notices: &[Signed],
) {
    authority.with_site_table(mesh, now().0, |site_table, issuer| {
        for passport in passports {
            site_table.witness(passport, issuer);
        }
        for notice in notices {
            site_table.recover(notice, issuer);
        }
    });
}

/// Writes `status.notAtHub` and the conditions `HubConnected` and `HubStoresWrites` as `pod` reports them.
/// `status.notAtHub` describes the site's writes that the hub has not confirmed yet.
pub(super) async fn write_hub_link(context: &Context, mesh: &ValidatedMesh, pod: &str, link: wire::HubLink) {
    let record = if mesh.join.is_some() { context.caches.mesh(&mesh.uid.0) } else { None };
    let Some(MeshState::Valid(object, _)) = record.as_ref().map(|record| &record.state) else { return };
    if !link.address.is_empty() {
        record_address(context, mesh, &link.address).await;
    }
    let old = object.status.clone().unwrap_or_default();
    let now = now();
    let is_live = |name: &str| has_live_pod(context, mesh, name);
    let writes = not_at_hub::reported(old.not_at_hub.as_ref(), pod, link.not_at_hub.map(to_report), is_live, &now);
    let new = vec![
        join::hub_connected(pod, link.connected, link.refused, &link.reason),
        not_at_hub::condition(writes.as_ref()),
    ];
    let conditions = conditions::merge(&old.conditions, new, None, &now);
    // `old` comes from a cache that may be behind, so skipping a write that looks unnecessary can leave a wrong status.
    // The operator takes that risk only for a report with `not_at_hub`, because the node repeats such reports, and a
    // later one repairs the status.
    if link.not_at_hub.is_some() && writes == old.not_at_hub && link_conditions(object).eq(&conditions) {
        return;
    }
    let status = PeatMeshStatus { conditions, not_at_hub: writes, ..PeatMeshStatus::default() };
    if let Err(error) = apply_status(&context.client, object.as_ref(), &status, CONNECTION_MANAGER).await {
        tracing::warn!(mesh = %mesh.key, error = %ErrorChain(&error), "cannot write the condition HubConnected");
    }
}

/// Whether `mesh` has a live pod of this name.
fn has_live_pod(context: &Context, mesh: &ValidatedMesh, name: &str) -> bool {
    context.caches.pods.by_index(&mesh.uid.0).iter().any(|pod| pod.name == name && pod.is_live())
}

/// Records an address at which a pod has reached the hub. The operator keeps it in the Secret, because a pod without a
/// volume would forget it.
async fn record_address(context: &Context, mesh: &ValidatedMesh, address: &str) {
    // A failed write needs no retry here, because the pod repeats its report.
    if let Err(error) = update(context, mesh, |authority| record_if_joined(authority, address)).await {
        tracing::warn!(mesh = %mesh.key, error = %ErrorChain(&error), "cannot record the address of the hub");
    }
}

/// Records an address of the hub. A mesh that has not joined a hub has no place for it.
fn record_if_joined(authority: &mut CertificateAuthority, address: &str) {
    if let Some(joined) = &mut authority.federation.joined.present {
        joined.trust.record_address(address);
    }
}

pub(super) fn to_report(writes: wire::NotAtHub) -> not_at_hub::Report {
    use not_at_hub::reason;
    use wire::UnsentReason;
    let reason = match writes.reason() {
        UnsentReason::InTransit => reason::IN_TRANSIT,
        UnsentReason::Offline => reason::OFFLINE,
        UnsentReason::SyncOff => reason::SYNC_OFF,
        UnsentReason::RefusedByPolicy => reason::REFUSED_BY_POLICY,
        UnsentReason::NotHeld => reason::NOT_HELD,
        UnsentReason::PeerMemory => reason::PEER_MEMORY,
        UnsentReason::OverBudget => reason::OVER_BUDGET,
        UnsentReason::PeerDiskFull => reason::PEER_DISK_FULL,
        UnsentReason::PeerDiskFailed => reason::PEER_DISK_FAILED,
        UnsentReason::LinkBudget => reason::LINK_BUDGET,
        UnsentReason::Clock => reason::CLOCK,
        UnsentReason::EarlierRelease => reason::EARLIER_RELEASE,
        // A value that only a later release knows is decoded as `Unspecified` too.
        UnsentReason::Unspecified => reason::OTHER,
    };
    not_at_hub::Report { documents: writes.documents, oldest: writes.oldest, reason }
}
