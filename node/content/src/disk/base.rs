//! Reads the base of a content that is being fetched. Nothing of it is trusted: each piece is checked when it is written.

use super::{Blob, Disk};
use crate::delta::Base;
use crate::spec::{CHUNK_BYTES, Hash, Id, Spec};
use std::collections::{BTreeMap, BTreeSet};
use std::io;

impl Disk {
    /// Copies the `missing` chunks of `spec` that `base` has too, and returns them with the places of the other blocks.
    pub(crate) fn prepare(&self, spec: Spec, missing: &BTreeSet<u32>, base: Id) -> io::Result<(Vec<u32>, Base)> {
        let new = self.blob_or_create(spec)?;
        let old = self.blob(base)?;
        let mut wanted = BTreeMap::<Hash, Vec<u32>>::new();
        for piece in spec.piece_of(0)..spec.pieces() {
            wanted.entry(new.hash_of(piece)?).or_default().extend(missing.get(&piece));
        }
        let mut copied = Vec::new();
        let mut others = Vec::new();
        for chunk in 0..old.spec.chunks() {
            let Some(pieces) = wanted.get_mut(&old.hash_of(old.spec.piece_of(chunk))?) else {
                others.push(chunk);
                continue;
            };
            for piece in std::mem::take(pieces) {
                if let Some(bytes) = old.chunk(chunk)
                    && new.write(piece, bytes)?
                {
                    copied.push(piece);
                }
            }
        }
        let chunks = others.iter().filter_map(|chunk| Some((*chunk, old.chunk(*chunk)?)));
        Ok((copied, Base::new(base, others.len(), chunks)))
    }

    /// Reads parts of a content, which may be gone by now.
    pub(crate) fn parts_of(&self, id: Id) -> impl FnMut(u64, usize) -> Option<Vec<u8>> {
        let blob = self.blob(id).ok();
        let mut chunks = BTreeMap::new();
        move |place, length| {
            let blob = blob.as_ref()?;
            let mut part = Vec::with_capacity(length);
            while part.len() < length {
                let next = Some(place + part.len() as u64).filter(|next| *next < blob.spec.size)?;
                let number = (next / CHUNK_BYTES as u64) as u32;
                let offset = (next % CHUNK_BYTES as u64) as usize;
                if chunks.len() >= 4 && !chunks.contains_key(&number) {
                    chunks.clear();
                }
                let rest = &chunks.entry(number).or_insert_with(|| blob.chunk(number)).as_ref()?[offset..];
                part.extend_from_slice(&rest[..rest.len().min(length - part.len())]);
            }
            Some(part)
        }
    }
}

impl Blob {
    fn chunk(&self, number: u32) -> Option<Vec<u8>> {
        self.read_unchecked(self.spec.piece_of(number)).ok()
    }
}
