//! What the callers of the listener for schedulers may do, by the role in their certificate.

use super::tls::Tls;
use connectrpc::interceptor::{PayloadStream, StreamRequest, StreamResponse, UnaryRequest, UnaryResponse};
use connectrpc::{ConnectError, Interceptor, Next, NextStream, RequestContext, async_trait};
use rustls_pki_types::CertificateDer;
use std::fmt;
use std::sync::Arc;
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::parse_x509_certificate;

/// The certificate of a caller, with those of its issuers. Part of each request; empty without TLS.
#[derive(Debug, Clone)]
pub(super) struct PeerCertificates(pub(super) Arc<[CertificateDer<'static>]>);

/// What a caller may do. Each role may do what those before it may.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Role {
    /// Read states and logs.
    Reader,
    /// Change workloads, and start maintenance.
    Operator,
    /// Delete workloads.
    Scheduler,
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Reader => "reader",
            Self::Operator => "operator",
            Self::Scheduler => "scheduler",
        })
    }
}

/// The least role for a method, given as `/SERVICE/METHOD`.
fn required_role(path: &str) -> Role {
    match path.trim_start_matches('/').rsplit_once('/') {
        Some((service, _)) if service.starts_with("grpc.") => Role::Reader,
        Some((_, "GetWorkloadStatus" | "ListWorkloads" | "ListActions" | "HealthCheck" | "Logs")) => Role::Reader,
        Some((_, "ApplyWorkload" | "CheckFields" | "Drain" | "PutFile" | "Redeploy")) => Role::Operator,
        _ => Role::Scheduler,
    }
}

/// The role in the URIs of a certificate, `spiffe://DOMAIN/role/ROLE`. `Err`: a role that does not exist.
fn role(certificate: &[u8]) -> Result<Option<Role>, String> {
    let Ok((_, certificate)) = parse_x509_certificate(certificate) else { return Ok(None) };
    let names = certificate.extensions().iter().filter_map(|extension| match extension.parsed_extension() {
        ParsedExtension::SubjectAlternativeName(names) => Some(&names.general_names),
        _ => None,
    });
    let mut roles = names.flatten().filter_map(|name| match name {
        GeneralName::URI(uri) => uri.strip_prefix("spiffe://")?.split_once("/role/").map(|(_, role)| role),
        _ => None,
    });
    match roles.next() {
        None => Ok(None),
        Some("reader") => Ok(Some(Role::Reader)),
        Some("operator") => Ok(Some(Role::Operator)),
        Some("scheduler") => Ok(Some(Role::Scheduler)),
        Some(other) => Err(other.to_owned()),
    }
}

/// Whether a call came to the port, from a caller with the role `scheduler` or with none.
pub(super) fn may_be_scheduler(context: &RequestContext) -> bool {
    context.extensions().get().is_some_and(|PeerCertificates(chain)| !chain.first().is_some_and(has_lower_role))
}

/// Whether a certificate names a role with fewer rights than a scheduler has.
fn has_lower_role(leaf: &CertificateDer<'_>) -> bool {
    matches!(role(leaf), Ok(Some(Role::Reader | Role::Operator)))
}

/// Checks each call.
#[derive(Debug)]
pub(super) struct Access {
    /// None: there are no certificates, and everybody may do everything.
    pub(super) tls: Option<Arc<Tls>>,
    /// Whether certificates without a role are refused. They were all that the older agent had.
    pub(super) is_role_required: bool,
}

impl Access {
    fn check(&self, context: &RequestContext) -> Result<(), ConnectError> {
        // Programs send none: a page in a browser on this machine tries to use the API.
        if context.header(http::header::ORIGIN).is_some() {
            return Err(ConnectError::permission_denied("the API is not for pages in a browser"));
        }
        let Some(tls) = &self.tls else { return Ok(()) };
        let chain = context.extensions().get().map(|PeerCertificates(chain)| &chain[..]).unwrap_or_default();
        // Again for each call, since a connection may outlive its certificate and the authority of that.
        tls.verify(chain).map_err(|error| ConnectError::unauthenticated(format!("client certificate: {error}")))?;
        let path = context.path().unwrap_or_default();
        let need = required_role(path);
        let refusal = match chain.first().map_or(Ok(None), |leaf| role(leaf)) {
            Ok(Some(role)) if role >= need => return Ok(()),
            Ok(None) if !self.is_role_required => return Ok(()),
            Ok(Some(role)) => format!("the role `{role}` may not call {path}: `{need}` may"),
            Ok(None) => format!("the certificate has no role: {path} needs the URI spiffe://DOMAIN/role/{need}"),
            Err(other) => format!("the role `{other}` does not exist: {path} needs `{need}`"),
        };
        tracing::warn!(caller = ?context.peer_addr(), "refused a call: {refusal}");
        Err(ConnectError::permission_denied(refusal))
    }
}

#[async_trait]
impl Interceptor for Access {
    async fn intercept_unary(&self, request: UnaryRequest, next: Next<'_>) -> Result<UnaryResponse, ConnectError> {
        self.check(&request.ctx)?;
        next.run(request).await
    }

    async fn intercept_streaming(
        &self,
        request: StreamRequest,
        inbound: PayloadStream,
        next: NextStream<'_>,
    ) -> Result<StreamResponse, ConnectError> {
        self.check(&request.ctx)?;
        next.run(request, inbound).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use peat_proto::agent::{peat, persys};

    #[test]
    fn only_methods_that_change_nothing_are_open_to_readers() {
        let role = |spec: connectrpc::Spec| required_role(spec.procedure);
        use persys::agent::v1 as older;
        for (spec, need) in [
            (older::AGENT_SERVICE_GET_WORKLOAD_STATUS_SPEC, Role::Reader),
            (older::AGENT_SERVICE_LIST_WORKLOADS_SPEC, Role::Reader),
            (older::AGENT_SERVICE_LIST_ACTIONS_SPEC, Role::Reader),
            (older::AGENT_SERVICE_HEALTH_CHECK_SPEC, Role::Reader),
            (peat::agent::v1::AGENT_LOGS_SPEC, Role::Reader),
            (older::AGENT_SERVICE_APPLY_WORKLOAD_SPEC, Role::Operator),
            (peat::agent::v1::AGENT_DRAIN_SPEC, Role::Operator),
            (older::AGENT_SERVICE_DELETE_WORKLOAD_SPEC, Role::Scheduler),
        ] {
            assert_eq!(role(spec), need, "{}", spec.procedure);
        }
        assert_eq!(required_role("/peat.agent.v1.Agent/Later"), Role::Scheduler);
    }
}
