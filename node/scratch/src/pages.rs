//! Pages in a file without a name, behind a small cache.
//!
//! They are encrypted with a key that only this process has, so the disk shows nothing of the documents, not even their
//! order. Nothing is synced: the file ends with the process.

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, MAX_TAG_LEN, NONCE_LEN, Nonce, UnboundKey};
use std::collections::{HashMap, VecDeque};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;

/// On disk, a page is its length (2 bytes) and its padded content, both encrypted, and their tag.
const PAGE_BYTES: usize = 4096;

/// Most content of a page.
pub(crate) const CAPACITY: usize = PAGE_BYTES - 2 - MAX_TAG_LEN;

/// A set of so many pages never touches the disk. The page cache of the system has more of a larger one.
const CACHED_PAGES: usize = 64;

pub(crate) type PageId = u32;

#[derive(Debug, Default)]
pub(crate) struct Pages {
    /// None: there is no disk.
    folder: Option<PathBuf>,
    /// Whether a page that cannot be written stays in memory. Otherwise that is an error.
    may_use_memory: bool,
    file: Option<(File, LessSafeKey)>,
    /// How often each page was written. That is part of its nonce, so a write that the disk has lost is noticed.
    writes: Vec<u64>,
    /// Each with whether the file lacks its content.
    cache: HashMap<PageId, (Vec<u8>, bool)>,
    /// The cached pages, the oldest first.
    queue: VecDeque<PageId>,
    free: Vec<PageId>,
}

impl Pages {
    pub(crate) fn new(folder: PathBuf) -> Self {
        Self { folder: Some(folder), ..Self::default() }
    }

    pub(crate) fn or_memory(folder: Option<PathBuf>) -> Self {
        Self { folder, may_use_memory: true, ..Self::default() }
    }

    pub(crate) fn disk_bytes(&self) -> u64 {
        self.file.as_ref().map_or(0, |_| offset(self.writes.len() as PageId))
    }

    pub(crate) fn add(&mut self, content: Vec<u8>) -> io::Result<PageId> {
        let id = self.free.pop().unwrap_or_else(|| {
            self.writes.push(0);
            self.writes.len() as PageId - 1
        });
        if !self.cache.contains_key(&id) {
            self.make_room_for(id)?;
        }
        self.cache.insert(id, (content, true));
        Ok(id)
    }

    pub(crate) fn remove(&mut self, id: PageId) {
        self.free.push(id);
    }

    pub(crate) fn get(&mut self, id: PageId) -> io::Result<&[u8]> {
        Ok(&self.load(id)?.0)
    }

    /// The caller leaves at most [`CAPACITY`] bytes in it.
    pub(crate) fn get_mut(&mut self, id: PageId) -> io::Result<&mut Vec<u8>> {
        let (content, is_dirty) = self.load(id)?;
        *is_dirty = true;
        Ok(content)
    }

    fn load(&mut self, id: PageId) -> io::Result<&mut (Vec<u8>, bool)> {
        let mut content = Vec::new();
        if !self.cache.contains_key(&id) {
            content = self.read(id)?;
            self.make_room_for(id)?;
        }
        Ok(self.cache.entry(id).or_insert((content, false)))
    }

    fn make_room_for(&mut self, id: PageId) -> io::Result<()> {
        while self.queue.len() >= CACHED_PAGES
            && let Some(oldest) = self.queue.pop_front()
        {
            let Some((content, true)) = self.cache.remove(&oldest) else { continue };
            match self.write(oldest, &content) {
                Err(_) if self.may_use_memory => {
                    self.cache.insert(oldest, (content, true));
                    self.queue.push_back(oldest);
                    break;
                }
                written => written?,
            }
        }
        self.queue.push_back(id);
        Ok(())
    }

    fn write(&mut self, id: PageId, content: &[u8]) -> io::Result<()> {
        let (file, key) = match &mut self.file {
            Some(open) => open,
            none => {
                let file = tempfile::tempfile_in(self.folder.as_ref().ok_or(io::ErrorKind::NotFound)?)?;
                let key = UnboundKey::new(&AES_256_GCM, &rand::random::<[u8; 32]>()).map_err(damaged)?;
                none.insert((file, LessSafeKey::new(key)))
            }
        };
        self.writes[id as usize] += 1;
        let (mut page, count) = ([0; PAGE_BYTES], self.writes[id as usize]);
        let (plain, end) = page.split_at_mut(2 + CAPACITY);
        plain[..2].copy_from_slice(&(content.len() as u16).to_be_bytes());
        plain[2..][..content.len()].copy_from_slice(content);
        let tag = key.seal_in_place_separate_tag(nonce(count, id), Aad::empty(), plain).map_err(damaged)?;
        end.copy_from_slice(tag.as_ref());
        file.write_all_at(&page, offset(id))
    }

    fn read(&self, id: PageId) -> io::Result<Vec<u8>> {
        let ((file, key), mut page) = (self.file.as_ref().ok_or(io::ErrorKind::NotFound)?, [0; PAGE_BYTES]);
        file.read_exact_at(&mut page, offset(id))?;
        let plain = key.open_in_place(nonce(self.writes[id as usize], id), Aad::empty(), &mut page).map_err(damaged)?;
        let mut content = Vec::with_capacity(PAGE_BYTES);
        content.extend_from_slice(&plain[2..][..usize::from(u16::from_be_bytes([plain[0], plain[1]]))]);
        Ok(content)
    }

    #[cfg(test)]
    pub(crate) fn file(&self) -> File {
        self.file.as_ref().unwrap().0.try_clone().unwrap()
    }
}

fn offset(id: PageId) -> u64 {
    u64::from(id) * PAGE_BYTES as u64
}

/// With the id in it, a page cannot be read in another place.
fn nonce(count: u64, id: PageId) -> Nonce {
    let mut nonce = [0; NONCE_LEN];
    nonce[..8].copy_from_slice(&count.to_be_bytes());
    nonce[8..].copy_from_slice(&id.to_be_bytes());
    Nonce::assume_unique_for_key(nonce)
}

fn damaged(_: ring::error::Unspecified) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "a page is damaged")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_shows_nothing_of_its_pages_and_damage_is_noticed() {
        let folder = tempfile::tempdir().unwrap();
        let mut pages = Pages::new(folder.path().to_owned());
        (0..3 * CACHED_PAGES).for_each(|_| _ = pages.add(b"Ingrid".repeat(600)).unwrap());
        let (file, mut stored) = (pages.file(), vec![0; 2 * PAGE_BYTES]);
        file.read_exact_at(&mut stored, 0).unwrap();
        assert!(!stored.windows(6).any(|bytes| bytes == b"Ingrid"));
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
        file.write_all_at(&stored[..PAGE_BYTES], offset(1)).unwrap();
        assert_eq!(pages.get(0).unwrap(), b"Ingrid".repeat(600));
        assert_eq!(pages.get(1).unwrap_err().kind(), io::ErrorKind::InvalidData);

        // The disk loses a write.
        pages.get_mut(0).unwrap().clear();
        (0..CACHED_PAGES).for_each(|_| _ = pages.add(Vec::new()).unwrap());
        file.write_all_at(&stored[..PAGE_BYTES], offset(0)).unwrap();
        assert_eq!(pages.get(0).unwrap_err().kind(), io::ErrorKind::InvalidData);
    }
}
