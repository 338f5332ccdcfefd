//! Encoding of terms, and of buckets that flow one way.

use super::wire::{put_bucket, put_list, take_array, take_bucket, take_list, take_u8, take_u64};
use super::{FrameError, ProbeOutcome};
use crate::base::ids::Collection;
use crate::policies::access::{MAX_NAMED, MAX_PARTITIONS, Permission, Permissions};
use crate::policies::hold::Hold;
use crate::sync::digest::Bucket;
use crate::sync::terms::Terms;
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use sha2::{Digest as _, Sha256};

/// Fingerprint by which neighbours refer to terms: the start of their SHA-256.
pub(crate) fn fingerprint(terms: &Terms) -> u64 {
    let mut encoded = BytesMut::new();
    if terms.are_plain() {
        put_permissions(&mut encoded, &terms.permissions)
    } else {
        put_terms(&mut encoded, terms)
    }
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

pub(super) fn put_terms(out: &mut BytesMut, Terms { permissions, hold, has_leftovers }: &Terms) {
    put_permissions(out, permissions);
    put_list(out, &permissions.partitions().collect::<Vec<_>>(), |out, (partition, own)| {
        put_text(out, partition);
        put_permissions(out, own);
    });
    put_list(out, &hold.entries(), |out, entry| put_text(out, entry));
    out.put_u8(u8::from(*has_leftovers));
}

pub(super) fn take_terms(input: &mut Bytes) -> Result<Terms, FrameError> {
    let permissions = take_permissions(input)?;
    let partitions = take_list(input, 7, |input| Ok((take_text(input)?, take_permissions(input)?)))?;
    if partitions.len() > MAX_PARTITIONS {
        return Err(FrameError::Field("permissions"));
    }
    let permissions = permissions.with_partitions(partitions.iter().map(|(name, own)| (name.as_str(), own.clone())));
    let entries = take_list(input, 3, take_text)?;
    let hold = Hold::parse(entries.iter().map(String::as_str)).map_err(|_| FrameError::Field("hold"))?;
    match take_u8(input)? {
        flag @ 0..=1 if flag == 0 || !hold.is_all() => {
            Ok(Terms { permissions, hold: hold.into(), has_leftovers: flag == 1 })
        }
        _ => Err(FrameError::Field("hold")),
    }
}

fn put_text(out: &mut BytesMut, text: &str) {
    out.put_u16(text.len() as u16);
    out.put_slice(text.as_bytes());
}

fn take_text(input: &mut Bytes) -> Result<String, FrameError> {
    let length = usize::from(u16::from_be_bytes(take_array(input)?));
    if input.remaining() < length {
        return Err(FrameError::Short);
    }
    String::from_utf8(input.split_to(length).into()).map_err(|_| FrameError::Field("partition"))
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
