//! Pages in the blocks of a file, behind a small cache.
//!
//! A block that a checkpoint needs is never written again: its page moves to another one. So a crash leaves the last
//! checkpoint whole.

use crate::file::{BLOCK_BYTES, BlockFile, CAPACITY, Place};
use crate::key::SetKey;
use ring::aead::NONCE_LEN;
use serde::{Deserialize, Serialize};
use std::collections::{HashMap, VecDeque};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

/// A set of so many pages never touches the disk. The page cache of the system has more of a larger one.
pub(crate) const CACHED_PAGES: usize = 64;

pub(crate) type PageId = u32;

/// Finds a state of a set in its file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint {
    /// The first block of the directory. Each but the last begins with the place of the next.
    first: Place,
    blocks: u32,
}

/// Where the file is, or will be.
#[derive(Debug, Default)]
pub(crate) enum Home {
    #[default]
    Memory,
    /// In this folder, with a key that only this process has. A page that cannot be written stays in memory.
    Unnamed(PathBuf),
    /// At this path. A page that cannot be written is an error.
    Named(PathBuf, Box<SetKey>),
}

/// Where the file has a page.
#[derive(Debug, Clone, Copy)]
enum Stored {
    Nowhere,
    /// In a block that may be written again.
    Loose(Place),
    /// In a block of a checkpoint.
    Fixed(Place),
}

#[derive(Debug, Default)]
pub(crate) struct Pages {
    home: Home,
    file: Option<BlockFile>,
    /// By page.
    stored: Vec<Stored>,
    free_pages: Vec<PageId>,
    /// Each with whether the file lacks its content.
    cache: HashMap<PageId, (Vec<u8>, bool)>,
    /// The cached pages, the oldest first.
    queue: VecDeque<PageId>,
    /// The size of the file.
    blocks: u32,
    free_blocks: Vec<u32>,
    /// Blocks that no page has any more: those that the last checkpoint needs, and those that only earlier ones do.
    of_last_checkpoint: Vec<u32>,
    of_earlier_checkpoints: Vec<u32>,
}

impl Pages {
    pub(crate) fn new(home: Home) -> Self {
        Self { home, ..Self::default() }
    }

    /// The number of pages, free ones included.
    pub(crate) const fn count(&self) -> usize {
        self.stored.len()
    }

    /// Cached pages count as written, once there is a file.
    pub(crate) fn disk_bytes(&self) -> u64 {
        self.file.as_ref().map_or(0, |_| self.count().max(self.blocks as usize) as u64 * BLOCK_BYTES as u64)
    }

    pub(crate) fn add(&mut self, content: Vec<u8>) -> io::Result<PageId> {
        let id = self.free_pages.pop().unwrap_or_else(|| {
            self.stored.push(Stored::Nowhere);
            self.stored.len() as PageId - 1
        });
        if !self.cache.contains_key(&id) {
            self.make_room_for(id)?;
        }
        self.cache.insert(id, (content, true));
        Ok(id)
    }

    pub(crate) fn remove(&mut self, id: PageId) {
        self.free_pages.push(id);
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

    /// Where a page was last written.
    pub(crate) fn place(&self, id: PageId) -> io::Result<Place> {
        match self.stored[id as usize] {
            Stored::Loose(place) | Stored::Fixed(place) => Ok(place),
            Stored::Nowhere => Err(io::ErrorKind::NotFound.into()),
        }
    }

    fn load(&mut self, id: PageId) -> io::Result<&mut (Vec<u8>, bool)> {
        let mut content = Vec::new();
        if !self.cache.contains_key(&id) {
            let place = self.place(id)?;
            content = self.file()?.read(place)?;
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
                Err(_) if !matches!(self.home, Home::Named(..)) => {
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
        let place = match self.stored[id as usize] {
            Stored::Loose(place) => self.file()?.write(place.block, content)?,
            Stored::Nowhere => self.write_to_free_block(content)?,
            Stored::Fixed(place) => {
                self.of_last_checkpoint.push(place.block);
                self.write_to_free_block(content)?
            }
        };
        self.stored[id as usize] = Stored::Loose(place);
        Ok(())
    }

    fn write_to_free_block(&mut self, content: &[u8]) -> io::Result<Place> {
        let block = self.free_blocks.last().copied().unwrap_or(self.blocks);
        let place = self.file()?.write(block, content)?;
        self.free_blocks.pop();
        self.blocks = self.blocks.max(block + 1);
        Ok(place)
    }

    /// Creates it if need be.
    pub(crate) fn file(&mut self) -> io::Result<&mut BlockFile> {
        match &mut self.file {
            Some(open) => Ok(open),
            none => Ok(none.insert(match &self.home {
                Home::Memory => return Err(io::ErrorKind::NotFound.into()),
                Home::Unnamed(folder) => BlockFile::new(tempfile::tempfile_in(folder)?, SetKey::new(&rand::random())?),
                Home::Named(path, key) => {
                    fs::create_dir_all(path.parent().unwrap_or(path))?;
                    let file = File::options().read(true).write(true).create_new(true).mode(0o600).open(path)?;
                    BlockFile::new(file, (**key).clone())
                }
            })),
        }
    }
}

/// Checkpoints. The *directory* is what the owner of the pages needs to find them again.
impl Pages {
    /// Gives each page a [place](Self::place) with its present content.
    pub(crate) fn write_all(&mut self) -> io::Result<()> {
        let mut cache = std::mem::take(&mut self.cache);
        for (id, (content, is_dirty)) in &mut cache {
            if std::mem::take(is_dirty) {
                self.write(*id, content)?;
            }
        }
        self.cache = cache;
        Ok(())
    }

    /// Keeps the blocks of all pages as they are, and writes the directory. Nothing is synced.
    pub(crate) fn checkpoint(&mut self, directory: &[u8]) -> io::Result<Checkpoint> {
        self.of_earlier_checkpoints.append(&mut self.of_last_checkpoint);
        for stored in &mut self.stored {
            if let Stored::Loose(place) = *stored {
                *stored = Stored::Fixed(place);
            }
        }
        let mut next: Option<Place> = None;
        for part in directory.chunks(CAPACITY - NONCE_LEN).rev() {
            let link = next.map(Place::encode).unwrap_or_default();
            let place = self.write_to_free_block(&[&link[..], part].concat())?;
            self.of_last_checkpoint.push(place.block);
            next = Some(place);
        }
        let first = next.ok_or(io::ErrorKind::InvalidInput)?;
        Ok(Checkpoint { first, blocks: self.of_last_checkpoint.len() as u32 })
    }

    pub(crate) fn forget_earlier_checkpoints(&mut self) {
        self.free_blocks.append(&mut self.of_earlier_checkpoints);
    }

    /// Returns no pages yet, and the directory. [`Self::adopt`] must follow.
    pub(crate) fn open(path: &Path, key: &SetKey, checkpoint: Checkpoint) -> io::Result<(Self, Vec<u8>)> {
        let file = BlockFile::new(File::options().read(true).write(true).open(path)?, key.clone());
        let mut pages = Self::new(Home::Named(path.to_owned(), Box::new(key.clone())));
        pages.blocks = u32::try_from(file.file.metadata()?.len() / BLOCK_BYTES as u64).map_err(io::Error::other)?;
        let mut directory = Vec::new();
        let mut place = checkpoint.first;
        for _ in 0..checkpoint.blocks {
            let content = file.read(place)?;
            let (next, part) = content.split_first_chunk().ok_or(io::ErrorKind::InvalidData)?;
            directory.extend_from_slice(part);
            pages.of_last_checkpoint.push(place.block);
            place = Place::decode(*next);
        }
        pages.file = Some(file);
        Ok((pages, directory))
    }

    /// Takes the pages of a checkpoint, and numbers them from 0. All other blocks are free.
    pub(crate) fn adopt(&mut self, places: Vec<Place>) -> io::Result<()> {
        let mut is_used = vec![false; self.blocks as usize];
        for block in places.iter().map(|place| place.block).chain(self.of_last_checkpoint.iter().copied()) {
            *is_used.get_mut(block as usize).ok_or(io::ErrorKind::UnexpectedEof)? = true;
        }
        self.free_blocks = (0..self.blocks).filter(|block| !is_used[*block as usize]).collect();
        self.stored = places.into_iter().map(Stored::Fixed).collect();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::FileExt as _;

    #[test]
    fn file_shows_nothing_of_its_pages_and_damage_is_noticed() {
        let folder = tempfile::tempdir().unwrap();
        let mut pages = Pages::new(Home::Unnamed(folder.path().to_owned()));
        (0..3 * CACHED_PAGES).for_each(|_| _ = pages.add(b"Ingrid".repeat(600)).unwrap());
        let file = pages.file().unwrap().file.try_clone().unwrap();
        let mut stored = vec![0; 2 * BLOCK_BYTES];
        file.read_exact_at(&mut stored, 0).unwrap();
        assert!(!stored.windows(6).any(|bytes| bytes == b"Ingrid"));
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);
        file.write_all_at(&stored[..BLOCK_BYTES], BLOCK_BYTES as u64).unwrap();
        assert_eq!(pages.get(0).unwrap(), b"Ingrid".repeat(600));
        assert_eq!(pages.get(1).unwrap_err().kind(), io::ErrorKind::InvalidData);

        // The disk loses a write.
        pages.get_mut(0).unwrap().clear();
        (0..CACHED_PAGES).for_each(|_| _ = pages.add(Vec::new()).unwrap());
        file.write_all_at(&stored[..BLOCK_BYTES], 0).unwrap();
        assert_eq!(pages.get(0).unwrap_err().kind(), io::ErrorKind::InvalidData);
    }
}
