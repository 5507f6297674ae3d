//! A buffer and a hash table that move to a temporary file once they exceed a fixed size.

use super::sorter::unnamed_file;
use crate::limits::{IMPORT_SPILL_BYTES, IMPORT_UNSPILL_BYTES_MAX};
use std::fs::File;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::os::unix::fs::FileExt;

/// Bytes that are read and written at any offset. They stay in memory if `TMPDIR` is read-only, as
/// it may be in a container, and return there if it becomes full while they are few.
#[derive(Default)]
pub(super) struct SpillBuffer {
    /// Empty while there is a file.
    memory: Vec<u8>,
    file: Option<File>,
    len: u64,
}

impl SpillBuffer {
    pub(super) fn len(&self) -> u64 {
        self.len
    }

    pub(super) fn read(&self, offset: u64, bytes: &mut [u8]) -> io::Result<()> {
        match &self.file {
            Some(file) => file.read_exact_at(bytes, offset)?,
            None => bytes.copy_from_slice(&self.memory[offset as usize..][..bytes.len()]),
        }
        Ok(())
    }

    /// Overwrites bytes, or appends them if `offset` is the length.
    pub(super) fn write(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let len = self.len.max(offset + bytes.len() as u64);
        if (self.len..len).contains(&IMPORT_SPILL_BYTES)
            && let Ok(file) = unnamed_file(&std::env::temp_dir())
            && file.write_all_at(&self.memory, 0).is_ok()
        {
            (self.file, self.memory) = (Some(file), Vec::new());
        }
        if let Some(file) = &self.file
            && let Err(error) = file.write_all_at(bytes, offset)
        {
            if self.len > IMPORT_UNSPILL_BYTES_MAX {
                return Err(io::Error::other(format!(
                    "TMPDIR is full or not writable ({error}): set it to a directory with more \
                     free space than {}",
                    std::env::temp_dir().display()
                )));
            }
            self.memory = vec![0; self.len as usize];
            file.read_exact_at(&mut self.memory, 0)?;
            self.file = None;
        }
        if self.file.is_none() {
            self.memory.resize(len as usize, 0);
            self.memory[offset as usize..][..bytes.len()].copy_from_slice(bytes);
        }
        self.len = len;
        Ok(())
    }
}

/// A hash table of numbers, in which a lookup reads one page. It doubles when a page is full.
///
/// All methods fail if the temporary file cannot be read, or is large and cannot be written.
#[derive(Default)]
pub struct SpillMap {
    pages: SpillBuffer,
    /// Random, so that no choice of keys fills one page.
    hasher: RandomState,
    entries: u64,
}

impl SpillMap {
    /// The number of entries.
    pub fn entries(&self) -> u64 {
        self.entries
    }

    /// The value of a key.
    pub fn get(&self, key: u64) -> io::Result<Option<u64>> {
        if self.entries == 0 {
            return Ok(None);
        }
        let page = self.read(self.page_of(key))?;
        Ok(page.position(key).map(|at| page.entry(at)[1]))
    }

    /// Sets the value of a key, or removes it.
    pub fn set(&mut self, key: u64, value: Option<u64>) -> io::Result<()> {
        if self.page_count() == 0 {
            self.write(0, &Page::EMPTY)?;
        }
        let number = self.page_of(key);
        let mut page = self.read(number)?;
        match (page.position(key), value) {
            (None, None) => return Ok(()),
            (Some(at), Some(value)) => page.set_entry(at, [key, value]),
            (Some(at), None) => {
                page.remove(at);
                self.entries -= 1;
            }
            (None, Some(_)) if page.len() == Page::ENTRIES => {
                self.double()?;
                return self.set(key, value);
            }
            (None, Some(value)) => {
                page.push([key, value]);
                self.entries += 1;
            }
        }
        self.write(number, &page)
    }

    /// Removes the entries whose values are less than `least`.
    pub fn remove_below(&mut self, least: u64) -> io::Result<()> {
        for number in 0..self.page_count() {
            let [kept, removed] = self.read(number)?.split(|[_, value]| value < least);
            if removed.len() > 0 {
                self.entries -= removed.len() as u64;
                self.write(number, &kept)?;
            }
        }
        Ok(())
    }

    fn double(&mut self) -> io::Result<()> {
        let count = self.page_count();
        for number in 0..count {
            let moves = |[key, _]: [u64; 2]| self.hasher.hash_one(key) & count != 0;
            let [kept, moved] = self.read(number)?.split(moves);
            self.write(number, &kept)?;
            self.write(count + number, &moved)?;
        }
        Ok(())
    }

    fn page_count(&self) -> u64 {
        self.pages.len() / Page::BYTES
    }

    fn page_of(&self, key: u64) -> u64 {
        self.hasher.hash_one(key) % self.page_count()
    }

    fn read(&self, number: u64) -> io::Result<Page> {
        let mut page = Page::EMPTY;
        self.pages.read(number * Page::BYTES, page.0.as_flattened_mut().as_flattened_mut())?;
        Ok(page)
    }

    fn write(&mut self, number: u64, page: &Page) -> io::Result<()> {
        self.pages.write(number * Page::BYTES, page.0.as_flattened().as_flattened())
    }
}

/// Pairs of a key and a value. One more pair has their number.
struct Page([[[u8; 8]; 2]; Page::ENTRIES + 1]);

impl Page {
    const ENTRIES: usize = 127;
    const BYTES: u64 = size_of::<Page>() as u64;
    const EMPTY: Page = Page([[[0; 8]; 2]; Page::ENTRIES + 1]);

    fn entry(&self, at: usize) -> [u64; 2] {
        self.0[at].map(u64::from_le_bytes)
    }

    fn set_entry(&mut self, at: usize, entry: [u64; 2]) {
        self.0[at] = entry.map(u64::to_le_bytes);
    }

    fn len(&self) -> usize {
        self.entry(Page::ENTRIES)[0] as usize
    }

    fn set_len(&mut self, len: usize) {
        self.set_entry(Page::ENTRIES, [len as u64, 0]);
    }

    fn position(&self, key: u64) -> Option<usize> {
        self.0[..self.len()].iter().position(|[found, _]| u64::from_le_bytes(*found) == key)
    }

    fn push(&mut self, entry: [u64; 2]) {
        self.set_entry(self.len(), entry);
        self.set_len(self.len() + 1);
    }

    fn remove(&mut self, at: usize) {
        self.set_len(self.len() - 1);
        self.0[at] = self.0[self.len()];
    }

    /// The entries that fail the test, and those that pass it.
    fn split(&self, test: impl Fn([u64; 2]) -> bool) -> [Page; 2] {
        let mut halves = [Page::EMPTY; 2];
        for entry in (0..self.len()).map(|at| self.entry(at)) {
            halves[usize::from(test(entry))].push(entry);
        }
        halves
    }
}

#[cfg(test)]
mod tests {
    use super::{File, IMPORT_SPILL_BYTES, IMPORT_UNSPILL_BYTES_MAX, SpillBuffer, SpillMap};

    #[test]
    fn large_map_keeps_its_entries_outside_memory() {
        let (mut map, count) = (SpillMap::default(), IMPORT_SPILL_BYTES / 16);
        (0..count).for_each(|key| map.set(key, Some(key)).unwrap());
        assert_eq!(map.pages.memory.capacity(), 0);
        let changed = |key: u64| [None, Some(key), Some(key * 2)][key as usize % 3];
        (0..count).filter(|key| key % 3 != 1).for_each(|key| map.set(key, changed(key)).unwrap());
        map.remove_below(1000).unwrap();
        let expected = |key| changed(key).filter(|value| *value >= 1000);
        (0..count).for_each(|key| assert_eq!(map.get(key).unwrap(), expected(key)));
        assert_eq!(map.entries(), (0..count).filter_map(expected).count() as u64);
    }

    #[test]
    fn bytes_return_to_memory_if_the_file_cannot_be_written() {
        let path = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&path, "old").unwrap();
        let mut buffer = SpillBuffer { memory: Vec::new(), file: File::open(&path).ok(), len: 3 };
        buffer.write(3, b"new").unwrap();
        assert_eq!(buffer.memory, b"oldnew");
    }

    #[test]
    fn large_file_that_cannot_be_written_is_not_loaded() {
        let (path, len) = (tempfile::NamedTempFile::new().unwrap(), IMPORT_UNSPILL_BYTES_MAX + 1);
        let mut buffer = SpillBuffer { memory: Vec::new(), file: File::open(&path).ok(), len };
        assert!(buffer.write(len, b"new").unwrap_err().to_string().contains("TMPDIR is full"));
        assert!(buffer.memory.is_empty());
    }
}
