//! The form in which the files of workloads lie in the mesh: a random nonce, and the file compressed by gzip and encrypted
//! by ChaCha20. The key is the file's SHA-256, which only its spec has, and which also detects any change.

use flate2::Compression;
use flate2::read::{GzDecoder, GzEncoder};
use futures::Stream;
use orion::hazardous::stream::chacha20::{self, IETF_CHACHA_NONCESIZE, Nonce, SecretKey};
use peat_agent_core::spec::MeshFile;
use sha2::{Digest as _, Sha256};
use std::fs::File;
use std::io::{self, Cursor, ErrorKind, Read};
use std::path::Path;

/// A whole number of ChaCha20's blocks.
const PART_BYTES: u64 = 1 << 18;
const BLOCK_BYTES: u64 = 64;

/// Reads a file, and returns how a spec names it.
pub(crate) fn describe(path: &Path) -> io::Result<MeshFile> {
    let mut hash = Sha256::new();
    let size = io::copy(&mut File::open(path)?, &mut hash)?;
    Ok(MeshFile { sha256: hex::encode(hash.finalize()), size })
}

/// Fails at the end unless `plain` is that file.
pub(crate) fn pack<R: Read>(plain: R, file: &MeshFile) -> io::Result<impl Read + use<R>> {
    let mut nonce = [0; IETF_CHACHA_NONCESIZE];
    orion::util::secure_rand_bytes(&mut nonce).map_err(io::Error::other)?;
    let compressed = GzEncoder::new(Verified::new(plain, file.clone()), Compression::default());
    Ok(Cursor::new(nonce).chain(cipher(compressed, file, nonce)?))
}

/// The caller checks the result by [`Verified`].
pub(super) fn unpack<R: Read>(mut packed: R, file: &MeshFile) -> io::Result<impl Read + use<R>> {
    let mut nonce = [0; IETF_CHACHA_NONCESIZE];
    packed.read_exact(&mut nonce)?;
    Ok(GzDecoder::new(cipher(packed, file, nonce)?))
}

/// Encrypts or decrypts.
fn cipher<R: Read>(
    mut input: R,
    file: &MeshFile,
    nonce: [u8; IETF_CHACHA_NONCESIZE],
) -> io::Result<impl Read + use<R>> {
    let key = SecretKey::from_slice(&hex::decode(&file.sha256).map_err(io::Error::other)?).map_err(io::Error::other)?;
    let mut blocks = (0..=u32::MAX).step_by((PART_BYTES / BLOCK_BYTES) as usize);
    Ok(Parts::new(move || {
        let Some(part) = read_part(&mut input)? else { return Ok(None) };
        let mut output = vec![0; part.len()];
        let block = blocks.next().ok_or(ErrorKind::FileTooLarge)?;
        chacha20::encrypt(&key, &Nonce::from(nonce), block, &part, &mut output).map_err(io::Error::other)?;
        Ok(Some(output))
    }))
}

fn read_part(input: &mut impl Read) -> io::Result<Option<Vec<u8>>> {
    let mut part = Vec::with_capacity(PART_BYTES as usize);
    Ok((input.take(PART_BYTES).read_to_end(&mut part)? > 0).then_some(part))
}

/// The bytes of a reader that blocks, as the body of a request.
pub(crate) fn stream(
    input: impl Read + Send + Sync + 'static,
) -> impl Stream<Item = io::Result<bytes::Bytes>> + Send + Sync + 'static {
    futures::stream::try_unfold(input, async |mut input| {
        tokio::task::spawn_blocking(move || Ok(read_part(&mut input)?.map(|part| (part.into(), input)))).await?
    })
}

/// Reads what a function returns part by part, until None.
pub(super) struct Parts<F> {
    next: F,
    part: Cursor<Vec<u8>>,
}

impl<F: FnMut() -> io::Result<Option<Vec<u8>>>> Parts<F> {
    pub(super) const fn new(next: F) -> Self {
        Self { next, part: Cursor::new(Vec::new()) }
    }
}

impl<F: FnMut() -> io::Result<Option<Vec<u8>>>> Read for Parts<F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.part.position() == self.part.get_ref().len() as u64 {
            let Some(part) = (self.next)()? else { return Ok(0) };
            self.part = Cursor::new(part);
        }
        self.part.read(buffer)
    }
}

/// Fails as soon as the bytes that pass cannot be a certain file.
pub(super) struct Verified<R> {
    input: R,
    expected: MeshFile,
    hash: Sha256,
    size: u64,
}

impl<R> Verified<R> {
    pub(super) fn new(input: R, expected: MeshFile) -> Self {
        Self { input, expected, hash: Sha256::new(), size: 0 }
    }
}

impl<R: Read> Read for Verified<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.input.read(buffer)?;
        self.hash.update(&buffer[..count]);
        self.size += count as u64;
        let is_end = count == 0 && !buffer.is_empty();
        if self.size > self.expected.size || is_end && hex::encode(self.hash.clone().finalize()) != self.expected.sha256
        {
            return Err(io::Error::new(ErrorKind::InvalidData, "it is not the content that the order names"));
        }
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngCore as _, SeedableRng as _};

    fn read(mut input: impl Read) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        input.read_to_end(&mut bytes).map(|_| bytes)
    }

    #[test]
    fn packed_file_is_smaller_hidden_and_checked() {
        let mut long = vec![0; 4 * PART_BYTES as usize];
        rand::rngs::SmallRng::seed_from_u64(1).fill_bytes(&mut long[..2 * PART_BYTES as usize + 5]);
        for plain in [&long[..], b""] {
            let file = MeshFile { sha256: hex::encode(Sha256::digest(plain)), size: plain.len() as u64 };
            let open = |packed: &[u8]| read(Verified::new(unpack(packed, &file)?, file.clone()));
            let mut packed = read(pack(plain, &file).unwrap()).unwrap();
            assert_eq!(open(&packed).unwrap(), plain);
            assert!(packed.len() < plain.len() / 2 + 2000 && !packed.windows(16).any(|part| part == &long[..16]));
            *packed.last_mut().unwrap() ^= 1;
            assert!(open(&packed).is_err() && open(&packed[..20]).is_err());
            assert!(read(pack(&b"changed"[..], &file).unwrap()).is_err());
        }
    }
}
