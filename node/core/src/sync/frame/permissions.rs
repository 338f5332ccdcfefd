//! Encoding of permissions, and of buckets that flow one way.

use super::wire::{put_bucket, put_list, take_bucket, take_list, take_u8, take_u64};
use super::{FrameError, ProbeOutcome};
use crate::access::{MAX_NAMED, Permission, Permissions};
use crate::ids::Collection;
use crate::sync::digest::Bucket;
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use sha2::{Digest as _, Sha256};

/// Fingerprint by which neighbours refer to permissions: the start of their SHA-256.
pub(crate) fn fingerprint(permissions: &Permissions) -> u64 {
    let mut encoded = BytesMut::new();
    put_permissions(&mut encoded, permissions);
    Sha256::digest(&encoded).iter().take(8).fold(0, |number, byte| number << 8 | u64::from(*byte))
}

fn put_permission(out: &mut BytesMut, permission: Permission) {
    out.put_u8(u8::from(permission.read) | u8::from(permission.write) << 1);
}

fn take_permission(input: &mut Bytes) -> Result<Permission, FrameError> {
    match take_u8(input)? {
        bits @ 0..4 => Ok(Permission { read: bits & 1 != 0, write: bits & 2 != 0 }),
        _ => Err(FrameError::Field("permission")),
    }
}

pub(super) fn put_permissions(out: &mut BytesMut, permissions: &Permissions) {
    put_permission(out, permissions.rest());
    put_list(out, &permissions.named().collect::<Vec<_>>(), |out, (name, permission)| {
        out.put_u8(name.len() as u8);
        out.put_slice(name.as_bytes());
        put_permission(out, *permission);
    });
}

pub(super) fn take_permissions(input: &mut Bytes) -> Result<Permissions, FrameError> {
    let rest = take_permission(input)?;
    let named: Vec<(Collection, Permission)> =
        take_list(input, 3, |input| Ok((take_name(input)?, take_permission(input)?)))?;
    if named.len() > MAX_NAMED {
        return Err(FrameError::Field("permissions"));
    }
    Ok(Permissions::new(rest, named.iter().map(|(name, permission)| (name.as_str(), *permission))))
}

fn take_name(input: &mut Bytes) -> Result<Collection, FrameError> {
    let length = usize::from(take_u8(input)?);
    if input.remaining() < length {
        return Err(FrameError::Short);
    }
    let name = input.split_to(length);
    let name = std::str::from_utf8(&name).map_err(|_| FrameError::Field("collection"))?;
    Collection::parse(name).map_err(|_| FrameError::Field("collection"))
}

pub(super) fn put_probe(out: &mut BytesMut, bucket: Bucket, digest: u64) {
    put_bucket(out, bucket);
    out.put_u64(digest);
}

pub(super) fn take_probe(input: &mut Bytes) -> Result<(Bucket, u64), FrameError> {
    Ok((take_bucket(input)?, take_u64(input)?))
}

pub(super) fn take_outcome(input: &mut Bytes) -> Result<ProbeOutcome, FrameError> {
    match take_u8(input)? {
        0 => Ok(ProbeOutcome::Same),
        1 => Ok(ProbeOutcome::Differs),
        2 => Ok(ProbeOutcome::Empty),
        _ => Err(FrameError::Field("outcome")),
    }
}
