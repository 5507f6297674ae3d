//! The codes of one vector field, stored without gaps.

use super::code::{HEADER_BYTES, encode};
use super::kernel::prefetch;
use super::limits::{CENTRE_VECTORS, CHUNK_BYTES_MAX, PREFETCH_BYTES_MAX};
use super::rows::{Place, Rows};
use super::signs::{SignQuery, Signs};
use crate::index::{Column, Flow, Walk};
use crate::schema::VectorField;

/// A row is the number of its document, followed by the code.
const OWNER_BYTES: usize = size_of::<u32>();

/// The last row fills the place of a removed one. Queries go by document number, so such a move
/// hides nothing from them.
pub(crate) struct Vectors {
    places: Column<Place>,
    codes: Rows,
    is_approximate: bool,
    /// An approximate field has these once it has enough vectors to find their centre.
    signs: Option<Signs>,
}

impl Vectors {
    pub(crate) fn new(field: VectorField) -> Vectors {
        let row_bytes = OWNER_BYTES + HEADER_BYTES + field.dimensions;
        let codes = Rows::new(row_bytes, (CHUNK_BYTES_MAX / row_bytes).max(1));
        let is_approximate = field.is_approximate();
        Vectors { places: Column::default(), codes, is_approximate, signs: None }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.codes.bytes() + self.places.bytes() + self.signs.as_ref().map_or(0, Signs::bytes)
    }

    /// The bits of the documents in a page that have a vector.
    pub(crate) fn present(&self, page: usize) -> u64 {
        self.places.used(page)
    }

    #[inline]
    pub(crate) fn code(&self, document: u32) -> Option<&[u8]> {
        Some(&self.codes.get(*self.places.get(document)?)[OWNER_BYTES..])
    }

    #[inline]
    pub(crate) fn prefetch(&self, document: u32) {
        if let Some(code) = self.code(document) {
            prefetch(&code[..code.len().min(PREFETCH_BYTES_MAX)]);
        }
    }

    /// Clears the bits of the documents that are probably further from the query than `cutoff`.
    /// The bits are those of the pages from `first_page` on. Returns the bytes that it has read.
    pub(crate) fn keep_near(
        &self,
        (query, cutoff): (&SignQuery, f64),
        first_page: usize,
        bits: &mut [u64],
    ) -> usize {
        let Some(signs) = &self.signs else { return 0 };
        let (filter, mut tested) = (signs.filter(query, cutoff), 0);
        for (page, bits) in (first_page..).zip(bits).filter(|(_, bits)| **bits != 0) {
            let Some(page) = self.places.page(page) else { continue };
            tested += bits.count_ones() as usize;
            *bits = filter.keep(page, *bits & page.used);
        }
        tested * signs.row_bytes()
    }

    /// Stores a document's vector. With an empty one, queries always read the document.
    pub(crate) fn set(&mut self, document: u32, vector: &[f64]) {
        let place = self.places.get(document).copied().unwrap_or_else(|| {
            self.signs.iter_mut().for_each(|signs| _ = signs.rows.push());
            self.codes.push()
        });
        self.places.set(document, place);
        let (owner, code) = self.codes.get_mut(place).split_at_mut(OWNER_BYTES);
        owner.copy_from_slice(&document.to_ne_bytes());
        encode(vector, code);
        if let Some(signs) = &mut self.signs {
            signs.set(place, code);
        } else if self.is_approximate && self.codes.len() >= CENTRE_VECTORS {
            let codes = self.codes.iter().map(|row| &row[OWNER_BYTES..]);
            self.signs = Some(Signs::of(codes, &self.codes));
        }
    }

    pub(crate) fn compact(&mut self, walk: &mut Walk<'_>) -> Flow {
        walk.parts(3, |walk, part| match (part, &mut self.signs) {
            (0, _) => self.places.compact(walk),
            (1, _) => self.codes.compact(walk),
            (_, Some(signs)) => signs.compact(walk),
            (_, None) => Flow::Continue(()),
        })
    }

    pub(crate) fn remove(&mut self, document: u32) {
        let Some(hole) = self.places.take(document) else { return };
        self.signs.iter_mut().for_each(|signs| _ = signs.rows.swap_remove(hole));
        if let Some(moved) = self.codes.swap_remove(hole) {
            self.places.set(u32::from_ne_bytes(moved.as_chunks().0[0]), hole);
        }
        // Later vectors may have another centre.
        self.signs.take_if(|_| self.codes.len() < CENTRE_VECTORS / 2);
    }
}
