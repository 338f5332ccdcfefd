//! Writes an archive.

use crate::{Cipher, FORMAT, Key, MAGIC, RECORD_BYTES, SALT_BYTES, failed};
use ring::aead::Aad;
use ring::rand::{SecureRandom as _, SystemRandom};
use std::io::{self, Read, Write};

/// Writes the parts of an archive. It is complete only after [`Writer::finish`].
pub struct Writer<W> {
    out: W,
    cipher: Cipher,
}

impl<W> std::fmt::Debug for Writer<W> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Writer").finish_non_exhaustive()
    }
}

impl<W: Write> Writer<W> {
    /// Begins an archive, which is encrypted if there is a `key`.
    ///
    /// # Errors
    /// Those of `out`.
    pub fn new(mut out: W, key: Option<&Key>) -> io::Result<Self> {
        let mut salt = [0; SALT_BYTES];
        SystemRandom::new().fill(&mut salt).map_err(|_| failed())?;
        let cipher = Cipher::new(key, &salt)?;
        out.write_all(&[&MAGIC[..], &[FORMAT, key.is_some().into()], &salt, &cipher.check].concat())?;
        Ok(Self { out, cipher })
    }

    /// Appends all of `data` to the part `name`, which begins unless it was the last one.
    ///
    /// # Errors
    /// Those of `data` and of the output.
    pub fn append(&mut self, name: &str, mut data: impl Read) -> io::Result<()> {
        let length = u8::try_from(name.len()).map_err(io::Error::other)?;
        loop {
            let mut record = Vec::with_capacity(RECORD_BYTES + 512);
            record.push(length);
            record.extend(name.as_bytes());
            let read = data.by_ref().take(RECORD_BYTES as u64).read_to_end(&mut record)?;
            let nonce = self.cipher.next_nonce();
            self.cipher.key.seal_in_place_append_tag(nonce, Aad::empty(), &mut record).map_err(|_| failed())?;
            self.out.write_all(&(record.len() as u32).to_be_bytes())?;
            self.out.write_all(&record)?;
            if read < RECORD_BYTES {
                return Ok(());
            }
        }
    }

    /// Ends the archive, and returns the flushed output.
    ///
    /// # Errors
    /// Those of the output.
    pub fn finish(mut self) -> io::Result<W> {
        self.append("", io::empty())?;
        self.out.flush()?;
        Ok(self.out)
    }
}
