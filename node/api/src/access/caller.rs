//! The identity of the caller of a connection, and the authentication of its calls.

use super::tokens::TokenError;
use super::{Access, Authenticated, Revocation, Scope};
use connectrpc::ConnectError;
use http::header::{AUTHORIZATION, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderValue};
use rustls_pki_types::CertificateDer;
use std::sync::Arc;
use std::time::Duration;

/// A certificate is verified at least this often, in case the system clock is set.
const VERIFY_INTERVAL: Duration = Duration::from_secs(60);

/// Why a connection or a call was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// The call has no token.
    TokenMissing,
    /// The token of the call is not valid.
    TokenInvalid,
    /// The token or certificate was valid and is not any more.
    Revoked,
    /// The client certificate is missing or not valid.
    Certificate,
    /// The TLS handshake failed for another reason.
    Handshake,
    /// The TLS handshake took too long.
    HandshakeTimeout,
    /// The TLS handshake was the oldest of too many.
    TooManyHandshakes,
    /// The caller does not use TLS.
    PlainText,
}

impl Refusal {
    /// The name in metrics and in the log.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::TokenMissing => "token_missing",
            Self::TokenInvalid => "token_wrong",
            Self::Revoked => "withdrawn",
            Self::Certificate => "certificate",
            Self::Handshake => "handshake",
            Self::HandshakeTimeout => "handshake_slow",
            Self::TooManyHandshakes => "handshake_crowded",
            Self::PlainText => "plain_text",
        }
    }

    /// The UNAUTHENTICATED error for the caller.
    pub(crate) fn into_status(self) -> ConnectError {
        let text = match self {
            Self::TokenMissing => "this listener requires a token: send `authorization: Bearer TOKEN`",
            Self::TokenInvalid => "the bearer token is not valid",
            Self::Revoked => "the token or certificate of the caller was revoked or has expired",
            Self::Certificate
            | Self::Handshake
            | Self::HandshakeTimeout
            | Self::TooManyHandshakes
            | Self::PlainText => "the connection has no valid TLS session",
        };
        // RFC 9110, 11.6.1: a 401 response names the scheme to use.
        let scheme = (WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        ConnectError::unauthenticated(text).with_headers(HeaderMap::from_iter([scheme]))
    }
}

/// How the caller of a connection authenticates.
#[derive(Debug, Clone)]
pub(crate) enum Caller {
    /// Not at all.
    Anonymous,
    /// By a token in each call.
    Bearer(Arc<Access>),
    /// By the certificate of the connection.
    Certificate(Arc<CertifiedCaller>),
}

/// A caller with a verified certificate.
#[derive(Debug)]
pub(crate) struct CertifiedCaller {
    access: Arc<Access>,
    chain: Vec<CertificateDer<'static>>,
    not_after: Duration,
    revocation: Revocation,
}

impl CertifiedCaller {
    /// `chain`: the verified chain, leaf first. `not_after`: the end of the leaf, since the Unix epoch.
    pub(super) fn new(access: Arc<Access>, chain: Vec<CertificateDer<'static>>, not_after: Duration) -> Self {
        Self { access, chain, not_after, revocation: Revocation::new() }
    }

    /// Returns when the chain expires or its authority is removed.
    async fn revoked(&self) {
        let mut credentials = self.access.credentials.subscribe();
        loop {
            credentials.mark_unchanged();
            let now = self.access.now();
            if !self.access.accepts(&self.chain) {
                self.revocation.cancel();
                return;
            }
            // A certificate is valid in its last second.
            let left = self.not_after.saturating_sub(Duration::from_secs(now.as_secs())) + Duration::from_secs(1);
            // Verify again after the timeout or a change. The sender lives as long as `self.access`.
            let _ = tokio::time::timeout(left.min(VERIFY_INTERVAL), credentials.changed()).await;
        }
    }
}

impl Caller {
    /// Authenticates a call and removes the token from its headers, so that no later code sees it.
    ///
    /// Returns `None` for an anonymous caller, who has no credential to revoke.
    pub(crate) fn authenticate(&self, headers: &mut HeaderMap) -> Result<Option<Authenticated>, Refusal> {
        let result = match self {
            Self::Anonymous => Ok(None),
            Self::Bearer(access) => access.authenticate_token(headers).map(Some),
            Self::Certificate(caller) if caller.revocation.is_cancelled() => {
                Err(caller.access.count_refusal(Refusal::Revoked))
            }
            Self::Certificate(caller) => Ok(Some(Authenticated(caller.revocation.clone(), Scope::All))),
        };
        headers.remove(AUTHORIZATION);
        result
    }

    /// Returns when the connection must be closed because its certificate is no longer valid.
    pub(crate) async fn revoked(&self) {
        match self {
            Self::Anonymous | Self::Bearer(_) => std::future::pending().await,
            Self::Certificate(caller) => caller.revoked().await,
        }
    }
}

impl Access {
    fn authenticate_token(&self, headers: &HeaderMap) -> Result<Authenticated, Refusal> {
        // Always set for a bearer caller: a reload never removes the tokens.
        let tokens = self.credentials.borrow().tokens.clone();
        let result = tokens.ok_or(TokenError::Invalid).and_then(|tokens| tokens.authenticate(headers));
        result.map_err(|error| match error {
            TokenError::Missing => self.count_refusal(Refusal::TokenMissing),
            TokenError::Invalid => self.count_refusal(Refusal::TokenInvalid),
        })
    }
}
