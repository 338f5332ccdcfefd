//! Why the operator rejects a node or closes its stream.

use peat_operator_core::identity::SpiffeError;
use tonic::Status;

use super::hello::ProtocolError;
use super::token::TokenError;
use crate::authority::LeafError;
use crate::authority::secret::SecretError;
use crate::error::ErrorChain;
use crate::peers::KeyConflict;
use crate::peers::peat_peer::PeerObjectError;

/// Why the operator rejects a node or closes its stream.
#[derive(Debug, thiserror::Error)]
pub(super) enum JoinError {
    #[error("invalid message from the node")]
    Protocol(#[from] ProtocolError),
    #[error("timeout while waiting for the {0}")]
    Timeout(&'static str),
    #[error("cannot receive from the node")]
    Transport(#[source] Status),
    #[error("the node sent more than {0} messages at once: send only changes")]
    TooManyMessages(u32),
    #[error("cannot verify the service account token")]
    Token(#[from] TokenError),
    #[error("the token is bound to another pod than the one in the hello")]
    WrongPod,
    #[error("the signature does not prove possession of the private key")]
    InvalidSignature,
    #[error("the pod or its PeatPeer is gone")]
    PodDeleted,
    #[error("the pod belongs to no mesh or to another one: request a sidecar with the annotation peat.mesh/inject")]
    WrongMesh,
    #[error("the PeatMesh cannot be used: {0}")]
    InvalidMesh(String),
    #[error("the mesh does not admit namespace {0}: select it in spec.injection.allowedNamespaces")]
    NamespaceNotAdmitted(String),
    #[error("the pod has no IP yet")]
    PodHasNoIp,
    #[error("address {0} is not the pod's")]
    ForeignAddress(std::net::SocketAddr),
    #[error(transparent)]
    KeyConflict(#[from] KeyConflict),
    #[error(transparent)]
    PeerObject(#[from] PeerObjectError),
    #[error("cannot load the CA of the mesh")]
    Authority(#[from] SecretError),
    #[error("cannot issue the certificate")]
    Certificate(#[from] LeafError),
    #[error("cannot build the SPIFFE ID of the node")]
    SpiffeId(#[from] SpiffeError),
    #[error("cannot read the pod from the API server")]
    Api(#[source] kube::Error),
    #[error("the operator is shutting down")]
    ShuttingDown,
    #[error("a newer stream of this pod replaced this one")]
    Replaced,
    #[error("the node reads too slowly")]
    SlowReader,
}

impl JoinError {
    /// Value of the metric label `outcome`, from a fixed set.
    pub(super) fn category(&self) -> &'static str {
        match self {
            Self::Protocol(_) | Self::TooManyMessages(_) => "malformed",
            Self::Timeout(_) | Self::Transport(_) | Self::SlowReader => "lost",
            Self::Token(TokenError::Review(_)) | Self::Api(_) => "api_error",
            Self::Token(_) => "token",
            Self::WrongPod => "other_pod",
            Self::InvalidSignature => "proof",
            Self::PodDeleted => "no_pod",
            Self::WrongMesh | Self::InvalidMesh(_) | Self::NamespaceNotAdmitted(_) => "mesh",
            Self::PodHasNoIp => "no_address",
            Self::ForeignAddress(_) => "address",
            Self::KeyConflict(_) => "second_key",
            Self::PeerObject(_) | Self::Authority(_) | Self::Certificate(_) | Self::SpiffeId(_) => "internal",
            Self::ShuttingDown => "shutdown",
            Self::Replaced => "replaced",
        }
    }
}

/// The description of the service in the protocol explains the codes. The node retries after every one.
impl From<JoinError> for Status {
    fn from(error: JoinError) -> Self {
        let message = ErrorChain(&error).to_string();
        match error {
            JoinError::Protocol(_) => Self::invalid_argument(message),
            JoinError::TooManyMessages(_) => Self::resource_exhausted(message),
            JoinError::Timeout(_) | JoinError::SlowReader => Self::deadline_exceeded(message),
            JoinError::Transport(status) => status,
            JoinError::Token(TokenError::Invalid(_) | TokenError::Unbound) | JoinError::PodDeleted => {
                Self::unauthenticated(message)
            }
            JoinError::WrongPod
            | JoinError::InvalidSignature
            | JoinError::WrongMesh
            | JoinError::NamespaceNotAdmitted(_)
            | JoinError::ForeignAddress(_)
            | JoinError::KeyConflict(KeyConflict::KeyInUse(_)) => Self::permission_denied(message),
            JoinError::KeyConflict(KeyConflict::PodHasOtherKey) => Self::failed_precondition(message),
            JoinError::Replaced => Self::aborted(message),
            JoinError::Token(TokenError::Review(_))
            | JoinError::InvalidMesh(_)
            | JoinError::PodHasNoIp
            | JoinError::PeerObject(_)
            | JoinError::Authority(_)
            | JoinError::Certificate(_)
            | JoinError::SpiffeId(_)
            | JoinError::Api(_)
            | JoinError::ShuttingDown => Self::unavailable(message),
        }
    }
}
