//! The terms of one TEXT or TAG field, and the documents that have each of them.

use std::borrow::Cow;
use std::sync::atomic::{AtomicU64, Ordering};

use super::column::Slab;
use super::directory::{Directory, Name};
use super::heap;
use super::limits::PAGE_LEN;
use super::postings::Postings;
use super::walk::{Flow, Walk};
use crate::text::{self, Language};

#[derive(Default)]
struct Term {
    /// The term, followed by its stem if that differs.
    spelling: Box<[u8]>,
    len: u32,
    /// The low bits of [`Terms::added`] when it was added.
    stamp: u32,
    postings: Postings,
}

impl Term {
    fn text(&self) -> &[u8] {
        &self.spelling[..self.len as usize]
    }

    fn stem(&self) -> &[u8] {
        &self.spelling[self.len as usize..]
    }
}

/// A term has a number for as long as a document contains it.
#[derive(Default)]
pub(crate) struct Terms {
    terms: Slab<Term>,
    by_hash: Directory,
    by_text: Directory,
    /// The terms that differ from their stems.
    by_stem: Directory,
    term_bytes: usize,
    posting_count: usize,
    /// Tells these terms from those of an earlier index, whose numbers meant something else.
    serial: u64,
    /// The number of terms that were ever added, …
    added: u64,
    /// … and what it was when each page last got a new term.
    stamps: Vec<u64>,
}

impl Terms {
    pub(super) fn new() -> Terms {
        static CREATED: AtomicU64 = AtomicU64::new(1);
        Terms { serial: CREATED.fetch_add(1, Ordering::Relaxed), ..Terms::default() }
    }

    /// The serial number and the latest stamp.
    pub(crate) fn version(&self) -> (u64, u64) {
        (self.serial, self.added)
    }

    pub(crate) fn stamps(&self) -> &[u64] {
        &self.stamps
    }

    /// Whether a term may have been added after this stamp.
    pub(crate) fn is_newer(&self, term: u32, stamp: u64) -> bool {
        let age = (self.added as u32).wrapping_sub(self.terms[term].stamp);
        u64::from(age) < self.added - stamp
    }

    /// The bits of the numbers in a page that have a term.
    pub(crate) fn used(&self, page: usize) -> u64 {
        self.terms.column().used(page)
    }

    pub(super) fn len(&self) -> usize {
        self.by_hash.len()
    }

    pub(crate) fn posting_count(&self) -> usize {
        self.posting_count
    }

    pub(super) fn bytes(&self) -> usize {
        let directories = self.by_hash.bytes() + self.by_text.bytes() + self.by_stem.bytes();
        self.terms.bytes() + directories + self.term_bytes + heap::buffer(&self.stamps)
    }

    pub(crate) fn text(&self, term: u32) -> &[u8] {
        self.terms[term].text()
    }

    pub(crate) fn postings(&self, term: u32) -> &Postings {
        &self.terms[term].postings
    }

    pub(crate) fn find(&self, text: &[u8]) -> Option<u32> {
        self.by_hash.find(Name::hashed(text), |it| self.text(it)).next()
    }

    pub(crate) fn with_prefix(&self, prefix: &[u8]) -> impl Iterator<Item = u32> {
        self.by_text.with_prefix(prefix, |it| self.text(it))
    }

    pub(crate) fn with_stem(&self, stem: &[u8]) -> impl Iterator<Item = u32> {
        let itself = self.find(stem).filter(|it| self.terms[*it].stem().is_empty());
        self.by_stem.find(Name::hashed(stem), |it| self.terms[it].stem()).chain(itself)
    }

    /// Finds or adds a term, which the caller must then pass to [`Terms::replace`].
    pub(super) fn intern(&mut self, text: Cow<'_, [u8]>, stemming: Option<Language>) -> u32 {
        if let Some(number) = self.find(&text) {
            return number;
        }
        let stem = stemming.map(|language| text::stem(&text, language));
        let with_stem = stem.filter(|it| *it != text).map(|stem| [&*text, &*stem].concat());
        let len = text.len();
        let spelling = with_stem.unwrap_or_else(|| text.into_owned()).into_boxed_slice();
        self.term_bytes += heap::allocation(spelling.len());
        self.added += 1;
        let (len, stamp) = (len as u32, self.added as u32);
        let number = self.terms.add(Term { spelling, len, stamp, postings: Postings::Empty });
        self.stamps.resize(self.terms.column().page_count(), 0);
        self.stamps[number as usize / PAGE_LEN] = self.added;
        let terms = &self.terms;
        let (text, stem) = (terms[number].text(), terms[number].stem());
        self.by_hash.insert(Name::hashed(text), number, |it| terms[it].text());
        self.by_text.insert(Name::lexical(text), number, |it| terms[it].text());
        if !stem.is_empty() {
            self.by_stem.insert(Name::hashed(stem), number, |it| terms[it].stem());
        }
        number
    }

    /// Changes the terms of a document. Both lists are sorted and distinct.
    pub(super) fn replace(&mut self, document: u32, old: &[u32], new: &[u32]) {
        self.posting_count = self.posting_count + new.len() - old.len();
        for term in new.iter().filter(|it| old.binary_search(it).is_err()) {
            self.edit(*term, |postings| postings.insert(document));
        }
        for term in old.iter().filter(|it| new.binary_search(it).is_err()) {
            self.edit(*term, |postings| postings.remove(document));
        }
    }

    pub(super) fn compact(&mut self, walk: &mut Walk<'_>) -> Flow {
        walk.vec(&mut self.stamps);
        walk.parts(4, |walk, part| match part {
            0 => self.by_hash.compact(walk),
            1 => self.by_text.compact(walk),
            2 => self.by_stem.compact(walk),
            _ => self.terms.compact(walk, |walk, term| {
                walk.bytes(&mut term.spelling);
                self.term_bytes -= term.postings.bytes();
                let flow = term.postings.compact(walk);
                self.term_bytes += term.postings.bytes();
                flow
            }),
        })
    }

    fn edit(&mut self, number: u32, change: impl FnOnce(&mut Postings)) {
        let postings = &mut self.terms[number].postings;
        self.term_bytes -= postings.bytes();
        change(postings);
        self.term_bytes += postings.bytes();
        if postings.is_empty() {
            self.forget(number);
        }
    }

    fn forget(&mut self, number: u32) {
        let (terms, term) = (&self.terms, &self.terms[number]);
        self.by_hash.remove(Name::hashed(term.text()), number, |it| terms[it].text());
        self.by_text.remove(Name::lexical(term.text()), number, |it| terms[it].text());
        if !term.stem().is_empty() {
            self.by_stem.remove(Name::hashed(term.stem()), number, |it| terms[it].stem());
        }
        self.term_bytes -= heap::allocation(term.spelling.len());
        self.terms.remove(number);
        self.stamps.truncate(self.terms.column().page_count());
        heap::trim(&mut self.stamps);
    }
}
