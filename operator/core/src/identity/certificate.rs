//! The content of a node's certificate, an X.509-SVID.

use std::time::{Duration, SystemTime};

use super::{PodIdentity, SpiffeError, SpiffeId};
use crate::{mesh::ValidatedMesh, names::EndpointId};

/// Node certificates are valid from this long before they are issued. The clocks of nodes may be behind the operator's.
const CLOCK_SKEW: Duration = Duration::from_secs(300);

/// A certificate to sign for a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateRequest {
    /// Its subject alternative name, a URI.
    pub spiffe_id: SpiffeId,
    /// Whether it also has [`RESTRICTED_NAME`](peat_federation::RESTRICTED_NAME).
    pub is_restricted: bool,
    /// Public key of the node.
    pub endpoint_id: EndpointId,
    /// Start of validity.
    pub not_before: SystemTime,
    /// End of validity.
    pub not_after: SystemTime,
}

impl CertificateRequest {
    /// The certificate of a pod in `mesh`, valid for the mesh's `certificateTTL` but not beyond `ca_not_after`.
    pub fn new(
        mesh: &ValidatedMesh,
        pod: &PodIdentity,
        endpoint_id: EndpointId,
        now: SystemTime,
        ca_not_after: SystemTime,
    ) -> Result<Self, SpiffeError> {
        Ok(Self {
            spiffe_id: SpiffeId::for_pod(&mesh.id, pod)?,
            is_restricted: pod.restriction(&mesh.pod_rights).is_some(),
            endpoint_id,
            not_before: now - CLOCK_SKEW,
            not_after: (now + mesh.certificate_ttl).min(ca_not_after),
        })
    }
}

/// Time until the renewal of a new certificate: a third of its `lifetime`, minus up to a tenth of that.
///
/// `jitter`, uniform in `0.0..1.0`, spreads the renewals of nodes that started together.
pub fn renewal_delay(lifetime: Duration, jitter: f64) -> Duration {
    (lifetime / 3).mul_f64(1.0 - jitter.clamp(0.0, 1.0) / 10.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mesh::validate;

    fn request(ca_lifetime: Duration) -> (CertificateRequest, SystemTime) {
        let text = "{apiVersion: peat.mesh/v1alpha1, kind: PeatMesh, metadata: {name: harbour, namespace: coast, \
                    uid: 0f9a3c5d-1}, spec: {identity: {certificateTTL: 3h}}}";
        let mesh = validate(&serde_yaml::from_str(text).unwrap()).unwrap();
        let pod = PodIdentity { namespace: "coast".into(), service_account: "sailor".into(), name: "ferry-0".into() };
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1_000_000);
        let request = CertificateRequest::new(&mesh, &pod, EndpointId([9; 32]), now, now + ca_lifetime).unwrap();
        (request, now)
    }

    #[test]
    fn certificate_names_the_pod_and_has_the_ttl_of_the_mesh() {
        let (request, now) = request(Duration::from_secs(1 << 30));
        assert_eq!(request.spiffe_id.as_str(), "spiffe://0f9a3c5d-1/ns/coast/sa/sailor/pod/ferry-0");
        assert_eq!(request.not_after, now + Duration::from_secs(3 * 3600));
        assert_eq!(request.not_before, now - Duration::from_secs(300));
    }

    #[test]
    fn certificate_does_not_outlive_its_ca() {
        let (request, now) = request(Duration::from_secs(60));
        assert_eq!(request.not_after, now + Duration::from_secs(60));
    }

    #[test]
    fn renewal_is_due_just_before_a_third_of_the_lifetime() {
        let lifetime = Duration::from_secs(3000);
        assert_eq!(renewal_delay(lifetime, 0.0), Duration::from_secs(1000));
        assert_eq!(renewal_delay(lifetime, 1.0), Duration::from_secs(900));
    }
}
