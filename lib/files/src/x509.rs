//! Fields of X.509 certificates.

use std::time::Duration;
use x509_parser::oid_registry::OID_X509_EXT_BASIC_CONSTRAINTS;
use x509_parser::prelude::{FromDer as _, X509Certificate};

/// Begin and end of the validity of a certificate, since the Unix epoch. None if it cannot be parsed.
pub fn validity(certificate: &[u8]) -> Option<(Duration, Duration)> {
    parse(certificate).map(|(_, not_before, not_after)| (not_before, not_after))
}

/// The fields that webpki does not expose, and the [`validity`]. It checks no signature.
pub fn parse(certificate: &[u8]) -> Option<(X509Certificate<'_>, Duration, Duration)> {
    let (_, fields) = X509Certificate::from_der(certificate).ok()?;
    let times = [fields.validity().not_before, fields.validity().not_after];
    let [not_before, not_after] = times.map(|time| time.timestamp().try_into().ok().map(Duration::from_secs));
    Some((fields, not_before?, not_after?))
}

/// Whether the basic constraint `cA` is true in DER, as 0xff. x509-parser takes every byte but zero for true.
pub fn is_authority(fields: &X509Certificate<'_>) -> bool {
    let constraints = fields.get_extension_unique(&OID_X509_EXT_BASIC_CONSTRAINTS);
    matches!(constraints, Ok(Some(constraints)) if matches!(constraints.value, [0x30, _, 0x01, 0x01, 0xff, ..]))
}
